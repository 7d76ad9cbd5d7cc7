//! Finds and verifies a cluster as `kubeadm join` does, and reads the settings that all its nodes share. Writes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use api::core::v1::{ConfigMap, Node};
use api::release::{Release, UnknownRelease};
use client::{Api, Client};
pub use kubeadm::discovery::url;
use kubeadm::discovery::{Advice, Believed, cluster_info, credentials, of_file};
use kubeadm::token::Token;
use node_state::Installation;
use node_state::config::{self, Config, Values};
use pki::Kubeconfig;
use serde_json::{Value, json};

use crate::probe;

const TIMEOUT: Duration = Duration::from_secs(10);
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);
const ADVICE: Advice = Advice { line: "oxikube token", status: "oxikube status" };
/// Cluster-wide settings that workers need besides kubeadm's. Every node and bootstrap token can read them.
const FOR_NODES: &[&str] = &["disable", "api-vip", "load-balancer-pool", "pod-encryption", "fast-failover"];

/// A verified cluster.
pub struct Found {
    pub endpoint: String,
    pub ca_pem: String,
    /// The bootstrap kubeconfig.
    pub credentials: Kubeconfig,
    pub settings: Settings,
    /// `None` from a release without epochs.
    pub epoch: Option<node_state::epoch::Epoch>,
}

/// The contents of the ConfigMap `kubeadm-config`.
pub struct Settings {
    /// `None` from a control plane of format 1.
    pub id: Option<String>,
    /// Only those that differ from the defaults.
    pub values: Values,
    /// The Kubernetes version of workers.
    pub release: Result<Release, UnknownRelease>,
}

impl Settings {
    /// The ConfigMap's data. `podNetwork` and `storePorts` are what nodes of format 1 read.
    pub fn encode(node: &Installation) -> Result<Value> {
        // As they were written: a joining control plane compares them with the shared settings by their spelling.
        let (config, all) = (&node.config, json!(node.sources.values()?));
        let kubeadm = json!({
            "apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "ClusterConfiguration", "clusterName": "kubernetes",
            "controlPlaneEndpoint": node.endpoint()?.trim_start_matches("https://"), "kubernetesVersion": node.release().git_version(),
            "networking": { "dnsDomain": config.service_dns_domain, "podSubnet": config.pod_network_cidr, "serviceSubnet": config.service_cidr },
        });
        Ok(json!({
            // Not JSON: Calico searches the text for `podSubnet: CIDR`.
            "ClusterConfiguration": yaml::text(&kubeadm).map_err(anyhow::Error::msg)?,
            "clusterID": node.identity.cluster_id,
            "podNetwork": config.network,
            "storePorts": json!({ "etcd_client_port": config.etcd_client_port, "etcd_peer_port": config.etcd_peer_port }).to_string(),
            "nodeSettings": FOR_NODES.iter().map(|key| (*key, all[key].clone())).collect::<Value>().to_string(),
        }))
    }

    fn decode(data: &BTreeMap<String, String>) -> Result<Self> {
        let parse = |key: &str| data.get(key).map_or(Ok(Value::Null), |text| yaml::value(text).with_context(|| key.to_owned()));
        let (kubeadm, ports, more) = (parse("ClusterConfiguration")?, parse("storePorts")?, parse("nodeSettings")?);
        let networking = |field: &str| kubeadm["networking"].get(field).cloned().with_context(|| format!("it has no networking.{field}"));
        let values = [
            ("service-dns-domain", networking("dnsDomain")?),
            ("pod-network-cidr", networking("podSubnet")?),
            ("service-cidr", networking("serviceSubnet")?),
            ("network", json!(data.get("podNetwork"))),
            ("etcd-client-port", ports["etcd_client_port"].clone()),
            ("etcd-peer-port", ports["etcd_peer_port"].clone()),
        ];
        let values = values.into_iter().chain(FOR_NODES.iter().map(|key| (*key, more[key].clone())));
        let set = values.filter(|(name, value)| !value.is_null() && config::key(name).is_some_and(|key| (key.default)() != *value));
        // A cluster that kubeadm has created may have any version.
        let version =
            kubeadm["kubernetesVersion"].as_str().filter(|text| data.contains_key("clusterID") || text.parse::<Release>().is_ok());
        let release = version.map_or(Ok(Release::UNRECORDED), str::parse);
        Ok(Self {
            id: data.get("clusterID").cloned(),
            release,
            values: Values(set.map(|(name, value)| (name.to_owned(), value)).collect()),
        })
    }
}

pub async fn settings(client: &Client) -> Result<Settings> {
    let map = tokio::time::timeout(TIMEOUT, Api::<ConfigMap>::namespaced(client.clone(), "kube-system").get("kubeadm-config")).await??;
    Settings::decode(&map.data.unwrap_or_default()).context("the ConfigMap kube-system/kubeadm-config")
}

/// `new_name`: a node name that must be free. All problems are returned at once.
pub async fn discover(request: &Config, url: &str, new_name: Option<&str>) -> Result<Found, Vec<anyhow::Error>> {
    let verified = match &request.discovery_file {
        Some(_) if request.server.is_some() || !request.discovery_token_ca_cert_hash.is_empty() => {
            return Err(vec![anyhow!("--discovery-file cannot be combined with a server address or a CA hash")]);
        }
        Some(path) => of_file(path, request.token.as_deref().unwrap_or_default()).map_err(|error| vec![error])?,
        None => by_token(request, url).await?,
    };
    inspect(verified, new_name).await.map_err(|error| vec![error])
}

/// The first control plane restarts when a second one begins to join. A repeated or a concurrent join must not fail on that.
pub(super) async fn wait_for_restart(request: &Config, url: &str) {
    let Some(token) = request.token.as_ref().and_then(|token| token.parse().ok()).filter(|_| request.control_plane) else { return };
    let (started, mut progress) = (base::clock::monotonic(), Some("Waiting for the API server, which may be restarting."));
    while cluster_info(url, &token, ADVICE).await.is_err() && started.elapsed() < RESTART_TIMEOUT {
        if let Some(text) = progress.take() {
            say!("{text}");
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

async fn by_token(request: &Config, url: &str) -> Result<Believed, Vec<anyhow::Error>> {
    const HINT: &str = "`oxikube token` on a control plane prints the whole command";
    let mut problems = Vec::new();
    if request.discovery_token_ca_cert_hash.is_empty() && !request.discovery_token_unsafe_skip_ca_verification {
        problems.push(anyhow!("--discovery-token-ca-cert-hash is required to verify the API server; {HINT}"));
    }
    let fetched = async {
        let token = request.token.as_ref().with_context(|| format!("--token is required; {HINT}"))?;
        let token = token.parse::<Token>().map_err(|cause| anyhow!("--token: {cause}; {HINT}"))?;
        anyhow::Ok((cluster_info(url, &token, ADVICE).await?, token))
    };
    let (info, token) = match fetched.await {
        Ok(fetched) => fetched,
        Err(error) => return Err(problems.into_iter().chain([error]).collect()),
    };
    problems.extend(info.faults(&token, url, &request.discovery_token_ca_cert_hash, ADVICE));
    if !problems.is_empty() {
        return Err(problems);
    }
    // The cluster's own endpoint may be gone or unreachable; the given address has just responded.
    client::servers::know(&info.endpoint, &[url.trim_start_matches("https://").to_owned()]);
    Ok(Believed { credentials: credentials(&info.endpoint, &info.ca_pem, &token), endpoint: info.endpoint, ca_pem: info.ca_pem })
}

async fn inspect(Believed { endpoint, ca_pem, credentials }: Believed, new_name: Option<&str>) -> Result<Found> {
    let client = kubeadm::discovery::connect(&credentials).await?;
    let settings = settings(&client).await.with_context(|| format!("reading the cluster's settings from {endpoint}"))?;
    let mut epoch = None;
    if let Some(id) = &settings.id {
        epoch = crate::epoch::peers::ask(&client, Some(id)).await.context("reading the cluster's epoch")?.map(|statement| statement.epoch);
    }
    if let Some(name) = new_name
        && let Some(node) = Api::<Node>::all(client).get_opt(name).await.context("checking whether the node name is free")?
        && probe::ready_since(&node).is_ok()
    {
        bail!(
            "the cluster has a node {name} already, and it is Ready. Choose another --node-name, or, if that node is gone: kubectl delete node {name}"
        );
    }
    Ok(Found { endpoint, ca_pem, credentials, settings, epoch })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pod_cidr_is_a_plain_yaml_line() {
        for (pods, services) in [("10.244.0.0/16", "10.96.0.0/16"), ("10.244.0.0/16,fd00:1::/56", "10.96.0.0/16,fd00:2::/112")] {
            let node = Installation::example("/".as_ref(), &format!("pod-network-cidr: {pods}\nservice-cidr: {services}"));
            let data = Settings::encode(&node).unwrap();
            assert!(data["ClusterConfiguration"].as_str().unwrap().contains(&format!(" podSubnet: {pods}\n")), "{data}");
        }
    }

    #[test]
    fn nodes_receive_shared_settings_and_no_component_flags() {
        let shared = json!({ "disable": ["coredns"], "etcd-client-port": 1, "network": "none", "service-cidr": "10.43.0.0/16" });
        let mut node = Installation::example("/".as_ref(), &format!("kube-apiserver-arg: a=b\n{}", yaml::text(&shared).unwrap()));
        node.identity.cluster_id = Some("id".into());
        let settings = Settings::decode(&serde_json::from_value(Settings::encode(&node).unwrap()).unwrap()).unwrap();
        assert_eq!((settings.id.as_deref(), json!(settings.values)), (Some("id"), shared));
    }
}
