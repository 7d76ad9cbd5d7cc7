//! Decodes every object of a snapshot, and collects the facts that a migration depends on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::Result;
use api::release::Release;
use apiserver::{Inspector, Stored};
use etcd::snapshot::SnapshotFile;
use ipnet::IpNet;
use node_state::Installation;
use node_state::config::{Addon, Values};
use serde_json::{Value, json};
use steps::{components, say};

const PROGRESS_EVERY: usize = 20_000;
const EXAMINED: &[&str] =
    &["namespaces", "nodes", "configmaps", "services", "daemonsets.apps", "persistentvolumes", "apiservices.apiregistration.k8s.io"];
/// In-tree volume plugins that oxikube's kubelet does not have.
const UNSUPPORTED_VOLUMES: &str = "awsElasticBlockStore azureDisk azureFile cephfs cinder fc flexVolume gcePersistentDisk glusterfs iscsi \
    portworxVolume rbd vsphereVolume";

pub struct Node {
    pub name: String,
    pub is_control_plane: bool,
    pub pod_cidr: Option<IpNet>,
}

#[derive(Default)]
pub struct Survey {
    pub objects: usize,
    /// By cause: how many objects, and the key of the first.
    pub undecodable: BTreeMap<String, (usize, String)>,
    pub unserved: BTreeSet<String>,
    pub needs_kms: usize,
    pub foreign_keys: usize,
    pub cluster_id: Option<String>,
    pub root_ca: Option<String>,
    /// kubeadm's ClusterConfiguration.
    pub configuration: Option<Value>,
    pub nodes: Vec<Node>,
    pub unsupported_volumes: BTreeSet<&'static str>,
    /// Built-in add-ons for which the cluster runs its own.
    pub own_addons: Vec<Addon>,
    pub has_cni: bool,
}

impl Survey {
    pub fn of(snapshot: &SnapshotFile, node: &Installation) -> Result<Self> {
        let tasks = base::Tasks::new();
        let unused = Arc::new(store::Engine::in_memory(store::EngineOptions::default(), &tasks));
        tasks.stop();
        let (inspector, mut survey) = (Inspector::new(&components::apiserver(node)?, unused)?, Self::default());
        snapshot.for_each(&mut |key, value| match inspector.inspect(key, value) {
            Stored::Object { resource, json } => survey.count(&resource, &json),
            Stored::Undecodable(cause) => survey.undecodable.entry(cause).or_insert_with(|| (0, key.escape_ascii().to_string())).0 += 1,
            Stored::Unserved { resource } => _ = survey.unserved.insert(resource),
            Stored::NeedsKms => survey.needs_kms += 1,
            Stored::Foreign => survey.foreign_keys += 1,
            Stored::Bookkeeping => {}
        })?;
        Ok(survey)
    }

    fn count(&mut self, resource: &str, json: &[u8]) {
        self.objects += 1;
        if self.objects.is_multiple_of(PROGRESS_EVERY) {
            say!("Checked {} objects", self.objects);
        }
        if EXAMINED.contains(&resource) {
            self.examine(resource, &serde_json::from_slice(json).unwrap_or_default());
        }
    }

    fn examine(&mut self, resource: &str, object: &Value) {
        let (metadata, spec, data) = (&object["metadata"], &object["spec"], &object["data"]);
        let text = |value: &Value| value.as_str().map(str::to_owned);
        match (resource, metadata["namespace"].as_str().unwrap_or_default(), metadata["name"].as_str().unwrap_or_default()) {
            ("namespaces", _, "kube-system") => self.cluster_id = text(&metadata["uid"]),
            ("configmaps", "kube-system", "kube-root-ca.crt") => self.root_ca = text(&data["ca.crt"]),
            ("configmaps", "kube-system", "kubeadm-config") => {
                self.configuration = data["ClusterConfiguration"].as_str().and_then(|document| yaml::value(document).ok());
            }
            ("nodes", _, name) => self.nodes.push(Node {
                name: name.to_owned(),
                is_control_plane: metadata["labels"].get("node-role.kubernetes.io/control-plane").is_some(),
                pod_cidr: spec["podCIDR"].as_str().and_then(|cidr| cidr.parse().ok()),
            }),
            ("services", "kube-system", "kube-dns") if spec["selector"].is_object() => self.own_addons.push(Addon::Coredns),
            ("apiservices.apiregistration.k8s.io", _, "v1beta1.metrics.k8s.io") if spec["service"].is_object() => {
                self.own_addons.push(Addon::MetricsServer);
            }
            ("daemonsets.apps", "kube-system", "kube-proxy") => self.own_addons.push(Addon::KubeProxy),
            ("daemonsets.apps", ..) => {
                let volumes = spec["template"]["spec"]["volumes"].as_array().into_iter().flatten();
                self.has_cni |= volumes.filter_map(|volume| volume["hostPath"]["path"].as_str()).any(|path| path.contains("/cni/"));
            }
            ("persistentvolumes", ..) => {
                self.unsupported_volumes.extend(UNSUPPORTED_VOLUMES.split_whitespace().filter(|kind| spec.get(kind).is_some()))
            }
            _ => {}
        }
    }

    /// Turns off what would compete with the cluster's own add-ons, change its default StorageClass, or expose its LoadBalancer Services.
    pub fn settings(&self) -> Values {
        let mut settings = Values::default();
        settings.set("disable", json!([&[Addon::LocalStorage, Addon::Servicelb][..], &self.own_addons].concat()));
        if self.has_cni {
            settings.set("network", "none".into());
            // Without a kube-proxy DaemonSet, the CNI plugin implements Services.
            settings.set("disable", json!([Addon::KubeProxy, Addon::NetworkPolicy]));
        }
        let version =
            self.configuration.as_ref().and_then(|configuration| configuration["kubernetesVersion"].as_str()?.parse::<Release>().ok());
        if let Some(release) = version.filter(|release| *release > Release::DEFAULT) {
            settings.set(node_state::config::VERSION_KEY, json!(release));
        }
        if let Some(domain) = self.configuration.as_ref().and_then(|configuration| configuration["networking"].get("dnsDomain")) {
            settings.set("service-dns-domain", domain.clone());
        }
        settings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clusters_own_add_ons_stay_in_charge() {
        let mut survey = Survey::default();
        let object = |name: &str, spec| json!({"metadata": {"namespace": "kube-system", "name": name}, "spec": spec});
        survey.examine("services", &object("kube-dns", json!({"selector": {"k8s-app": "kube-dns"}})));
        survey.examine(
            "daemonsets.apps",
            &object("cni", json!({"template": {"spec": {"volumes": [{"hostPath": {"path": "/etc/cni/net.d"}}]}}})),
        );
        let disabled = ["local-storage", "servicelb", "coredns", "kube-proxy", "network-policy"];
        assert_eq!(json!(survey.settings()), json!({"disable": disabled, "network": "none"}));
    }
}
