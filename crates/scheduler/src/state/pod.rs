//! A pod as the scheduler sees it: what plugins need, computed once.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::core::v1::Toleration;
use client::ObjectKey;
use client::known::KnownPod;

use super::affinity::NodeAffinity;
use super::pod_affinity::Between;
use super::resources::{self, Resources};
use super::spread::Spread;

/// A host port that the pod wants on its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// Empty or `0.0.0.0`: every address.
    pub address: String,
    pub protocol: String,
    pub port: i32,
}

impl HostPort {
    /// Two pods with these ports cannot share a node (pkg/scheduler/framework/types.go, HostPortInfo).
    pub fn conflicts(&self, other: &Self) -> bool {
        let wild = |address: &str| address.is_empty() || address == "0.0.0.0";
        self.port == other.port
            && self.protocol == other.protocol
            && (self.address == other.address || wild(&self.address) || wild(&other.address))
    }
}

#[derive(Clone, Debug)]
pub struct PodInfo {
    pub pod: Arc<KnownPod>,
    pub key: ObjectKey,
    pub uid: String,
    pub priority: i32,
    pub requests: Resources,
    /// With default amounts for containers that ask for nothing: only for scores.
    pub scored_requests: Resources,
    pub ports: Vec<HostPort>,
    pub affinity: NodeAffinity,
    /// What it says about other pods.
    pub between: Option<Box<Between>>,
    pub spread: Vec<Spread>,
    pub images: Box<[String]>,
    /// Names of the claims that it mounts; true for one that is made for this pod alone.
    pub claims: Vec<(String, bool)>,
}

impl PodInfo {
    pub fn new(pod: Arc<KnownPod>) -> Self {
        let key = client::key_of(pod.as_ref());
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        static NOTHING: std::sync::LazyLock<api::core::v1::PodSpec> = std::sync::LazyLock::new(Default::default);
        let spec = pod.spec.as_deref().unwrap_or(&NOTHING);
        let containers =
            || spec.init_containers.iter().flatten().filter(|c| c.restart_policy.as_deref() == Some("Always")).chain(&spec.containers);
        let ports = containers()
            .flat_map(|c| c.ports.iter().flatten())
            .filter_map(|p| {
                let port = p.host_port.filter(|port| *port > 0)?;
                let protocol = p.protocol.clone().unwrap_or_else(|| "TCP".into());
                Some(HostPort { address: p.host_ip.clone().unwrap_or_default(), protocol, port })
            })
            .collect();
        let of_containers = spec.init_containers.iter().flatten().chain(&spec.containers).filter_map(|c| c.image.clone());
        let of_volumes = spec.volumes.iter().flatten().filter_map(|volume| volume.image.as_ref()?.reference.clone());
        Self {
            priority: spec.priority.unwrap_or(0),
            requests: resources::of_pod(spec, pod.resizing()),
            scored_requests: resources::of_pod_for_scoring(spec, pod.resizing()),
            ports,
            affinity: NodeAffinity::new(spec),
            between: Between::new(&key.namespace, spec),
            spread: Spread::of_pod(&key.namespace, pod.metadata.labels.as_ref(), spec),
            images: of_containers.chain(of_volumes).collect(),
            claims: api::volumes::claims_among(&pod.metadata, spec.volumes.as_deref().unwrap_or_default()).collect(),
            key,
            uid,
            pod,
        }
    }

    /// The name of the scheduler that it is for.
    pub fn scheduler(&self) -> &str {
        scheduler(&self.pod)
    }

    pub fn node_name(&self) -> Option<&str> {
        self.pod.node_name()
    }

    pub fn labels(&self) -> Option<&BTreeMap<String, String>> {
        self.pod.metadata.labels.as_ref()
    }

    pub fn tolerations(&self) -> &[Toleration] {
        self.pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default()
    }

    pub fn is_terminating(&self) -> bool {
        self.pod.metadata.deletion_timestamp.is_some()
    }

    /// The node where an earlier attempt made room for it.
    pub fn nominated_node(&self) -> Option<&str> {
        self.pod.status.as_ref()?.nominated_node_name.as_deref().filter(|name| !name.is_empty())
    }

    /// The same pod with a newer state, where that changes nothing of what is worked out here.
    pub fn renewed(&self, pod: &Arc<KnownPod>) -> Option<Self> {
        let (old, new) = (&self.pod.metadata, &pod.metadata);
        let same = old.labels == new.labels && old.deletion_timestamp == new.deletion_timestamp && self.pod.has_size_of(pod);
        same.then(|| Self { pod: pod.clone(), ..self.clone() })
    }
}

/// The name of the scheduler that the pod is for.
pub fn scheduler(pod: &KnownPod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.scheduler_name.as_deref()).unwrap_or(crate::config::DEFAULT_SCHEDULER_NAME)
}

/// Succeeded or Failed: it takes nothing any more.
pub fn is_over(pod: &KnownPod) -> bool {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).is_some_and(|phase| phase == "Succeeded" || phase == "Failed")
}

#[cfg(test)]
mod tests {
    use api::core::v1::Pod;
    use client::known::KnownSpec;
    use serde_json::{Value, json};

    use super::*;

    fn pod(node: Option<&str>) -> Pod {
        let container = json!({"name": "c", "image": "i", "args": ["a"], "env": [{"name": "A", "value": "b"}], "ports": [{"containerPort": 80, "hostPort": 80}],
            "resources": {"requests": {"cpu": "100m"}, "limits": {"memory": "1Gi"}}, "volumeMounts": [{"name": "t", "mountPath": "/t"}]});
        let init = json!({"name": "i", "restartPolicy": "Always", "resources": {"requests": {"cpu": "1"}}});
        let term = json!({"labelSelector": {"matchLabels": {"a": "b"}}, "topologyKey": "zone"});
        let mut pod = json!({"metadata": {"name": "p", "namespace": "n", "uid": "u", "labels": {"a": "b"}}, "spec": {
            "containers": [container], "initContainers": [init], "overhead": {"cpu": "10m"}, "priority": 5, "schedulerName": "s",
            "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}, "tolerations": [{"operator": "Exists"}],
            "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}}],
            "volumes": [{"name": "t", "projected": {"sources": []}}, {"name": "v", "persistentVolumeClaim": {"claimName": "c"}},
                {"name": "d", "gcePersistentDisk": {"pdName": "d"}}]},
            "status": {"containerStatuses": [], "conditions": [{"type": "DisruptionTarget", "status": "True"}]}});
        if let Some(node) = node {
            pod["spec"]["nodeName"] = Value::from(node);
        }
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn what_counts_for_others_stays() {
        let whole = pod(Some("x"));
        let kept = KnownPod::from(&whole);
        let spec = kept.spec.as_ref().unwrap();
        assert_eq!((spec.volumes.as_ref().unwrap().len(), &spec.containers[0].env), (2, &None));
        let all = KnownPod { spec: whole.spec.map(|spec| KnownSpec { alike: Arc::new(spec), ..KnownSpec::default() }), ..kept.clone() };
        let [all, kept] = [all, kept].map(|pod| PodInfo { pod: Arc::default(), ..PodInfo::new(Arc::new(pod)) });
        assert_eq!(format!("{kept:?}"), format!("{all:?}"));
    }

    #[test]
    fn a_pod_is_known_again_when_it_gets_its_node() {
        let known = |pod: &Pod| Arc::new(KnownPod::from(pod));
        let (waiting, mut bound) = (PodInfo::new(known(&pod(None))), pod(Some("x")));
        assert!(waiting.renewed(&known(&bound)).is_some());
        bound.spec.as_mut().unwrap().priority = Some(6);
        assert!(waiting.renewed(&known(&bound)).is_none());
    }
}
