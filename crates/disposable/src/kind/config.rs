//! The schema of kind's configuration file. As in Go, an empty string or zero means the default.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use super::findings::Refusal;

const API_VERSION: &str = "kind.x-k8s.io/v1alpha4";

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Cluster {
    kind: String,
    api_version: String,
    pub name: String,
    pub nodes: Vec<Node>,
    pub networking: Networking,
    pub feature_gates: BTreeMap<String, bool>,
    pub runtime_config: BTreeMap<String, String>,
    pub kubeadm_config_patches: Vec<String>,
    #[serde(rename = "kubeadmConfigPatchesJSON6902")]
    pub kubeadm_json_patches: Vec<JsonPatch>,
    pub containerd_config_patches: Vec<String>,
    #[serde(rename = "containerdConfigPatchesJSON6902")]
    pub containerd_json_patches: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Node {
    pub role: Role,
    pub image: String,
    pub labels: BTreeMap<String, String>,
    pub extra_mounts: Vec<Mount>,
    pub extra_port_mappings: Vec<Port>,
    pub kubeadm_config_patches: Vec<String>,
    #[serde(rename = "kubeadmConfigPatchesJSON6902")]
    pub kubeadm_json_patches: Vec<JsonPatch>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    #[default]
    ControlPlane,
    Worker,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Networking {
    pub ip_family: String,
    pub api_server_port: Option<i32>,
    pub api_server_address: String,
    pub pod_subnet: String,
    pub service_subnet: String,
    #[serde(rename = "disableDefaultCNI")]
    pub disable_default_cni: Option<bool>,
    pub kube_proxy_mode: String,
    pub dns_search: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Mount {
    pub container_path: String,
    pub host_path: String,
    pub read_only: bool,
    pub selinux_relabel: bool,
    pub propagation: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Port {
    pub container_port: u16,
    pub host_port: Option<i32>,
    pub listen_address: String,
    pub protocol: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct JsonPatch {
    pub group: String,
    pub version: String,
    pub kind: String,
    pub patch: String,
}

/// kind does not read further documents, so people keep notes there that are not YAML.
fn first_document(text: &str) -> Result<Value, yaml::Error> {
    let first = |text| yaml::documents(text, yaml::Dialect::Typed).map(|all| all.into_iter().find(|document| !document.value.is_null()));
    // The first marker may open the document.
    let before_marker = || text.match_indices("\n---").take(2).find_map(|(at, _)| first(&text[..=at]).ok()?);
    first(text).or_else(|error| before_marker().map(Some).ok_or(error))?.unwrap_or_default().strict()
}

/// Whether this is kind's file, as opposed to one of `oxikube up`.
pub fn is_config(text: &str) -> bool {
    first_document(text).is_ok_and(|document| document["kind"] == "Cluster")
}

pub fn parse(text: &str) -> Result<Cluster, Refusal> {
    let document = first_document(text).map_err(|error| Refusal::Syntax(error.to_string()))?;
    let cluster: Cluster = yaml::leniently(&document).map_err(|fault| Refusal::Syntax(fault.to_string()))?;
    for (field, found, expected) in [("apiVersion", &cluster.api_version, API_VERSION), ("kind", &cluster.kind, "Cluster")] {
        if found != expected {
            return Err(Refusal::Syntax(format!("unknown {field}: {found:?}; expected {expected}")));
        }
    }
    Ok(cluster)
}
