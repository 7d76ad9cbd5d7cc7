//! The compiled rules against a slow and obvious model, and upstream's documented examples.

mod ingress_controller;
mod meaning;
mod model;
mod random;
mod recipes;
mod scale;

use std::net::{IpAddr, SocketAddr};

use api::core::v1::{Namespace, Pod};
use api::networking::v1::NetworkPolicy;
use client::key_of;
use codec::Codec;
use host::ruleset::Ruleset;
use serde_json::{Value, json};

use crate::Cluster;
use crate::model::{Pod as PodView, Policy, Protocol};
use crate::wide::WidePolicy;

/// Everything that decides who reaches whom, as the API has it.
#[derive(Clone, Default)]
pub struct World {
    pub namespaces: Vec<Namespace>,
    pub pods: Vec<Pod>,
    pub policies: Vec<NetworkPolicy>,
    /// Objects of the kind ClusterNetworkPolicy.
    pub wide: Vec<Value>,
}

pub const NODES: [&str; 2] = ["a", "b"];

pub fn namespace(name: &str, mut labels: Value) -> Namespace {
    labels["kubernetes.io/metadata.name"] = json!(name);
    Namespace::decode_value(&json!({ "metadata": { "name": name, "labels": labels } })).unwrap()
}

/// `place` is `namespace/name`.
pub fn pod(place: &str, labels: Value, ip: &str, node: &str) -> Pod {
    let (namespace, name) = place.split_once('/').unwrap();
    let ports = json!([{ "name": "web", "containerPort": 8080 }, { "name": "dns", "containerPort": 53, "protocol": "UDP" }]);
    Pod::decode_value(&json!({
        "metadata": { "namespace": namespace, "name": name, "labels": labels },
        "spec": { "nodeName": node, "containers": [{ "name": "c", "ports": ports }] },
        "status": { "phase": "Running", "podIP": ip, "podIPs": [{ "ip": ip }] },
    }))
    .unwrap()
}

pub fn policy(place: &str, spec: Value) -> NetworkPolicy {
    let (namespace, name) = place.split_once('/').unwrap();
    NetworkPolicy::decode_value(&json!({ "metadata": { "namespace": namespace, "name": name }, "spec": spec })).unwrap()
}

pub fn ip_of(pod: &Pod) -> IpAddr {
    pod.status.as_ref().unwrap().pod_ip.as_ref().unwrap().parse().unwrap()
}

/// What the nodes of a world do.
pub struct Nodes(Vec<(Cluster, Ruleset)>);

impl Nodes {
    /// Tells each node all objects in the order given.
    pub fn new(worlds: &[&World]) -> Self {
        let compile = |node: &str| {
            let mut cluster = Cluster::default();
            for world in worlds {
                for policy in &world.policies {
                    cluster.set_policy(&key_of(policy), Some(Policy::read(policy, &mut Vec::new())));
                }
                for policy in &world.wide {
                    let mut faults = Vec::new();
                    cluster
                        .set_wide(&policy["metadata"]["name"].to_string(), WidePolicy::read("ClusterNetworkPolicy", policy, &mut faults));
                    assert_eq!(faults, [] as [String; 0]);
                }
                for pod in &world.pods {
                    cluster.set_pod(&key_of(pod), PodView::read(pod, node));
                }
                // Half-way, so that later changes meet sets that exist.
                cluster.ruleset();
                for namespace in &world.namespaces {
                    cluster.set_namespace(&key_of(namespace).name, namespace.metadata.labels.clone());
                }
            }
            let gone = worlds.iter().flat_map(|world| &world.policies).map(key_of);
            let last = worlds.last().unwrap();
            for key in gone.filter(|key| !last.policies.iter().any(|policy| key_of(policy) == *key)) {
                cluster.set_policy(&key, None);
            }
            let gone = worlds.iter().flat_map(|world| &world.wide).map(|policy| &policy["metadata"]["name"]);
            for name in gone.filter(|name| !last.wide.iter().any(|policy| policy["metadata"]["name"] == **name)) {
                cluster.set_wide(&name.to_string(), None);
            }
            let ruleset = cluster.ruleset();
            (cluster, ruleset)
        };
        Self(NODES.map(compile).into())
    }

    /// Whether all nodes let a connection pass, by their rulesets.
    pub fn pass(&self, from: IpAddr, to: SocketAddr, protocol: Protocol) -> bool {
        self.0.iter().all(|(cluster, ruleset)| {
            let passes = meaning::passes(ruleset, from, to, protocol);
            assert_eq!(cluster.allows(from, to, protocol), passes, "of the open connection from {from} to {to}");
            passes
        })
    }
}
