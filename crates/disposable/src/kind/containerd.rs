//! `containerdConfigPatches`. Mirrors and credentials become `registries.yaml`, because containerd rejects them beside a `config_path`. The rest
//! becomes a drop-in.

use serde_json::{Value, json};

use super::config::Cluster;
use super::findings::Findings;
use super::patches::{leaves, take};
use crate::real_spec::RealSpec;

const FIELD: &str = "containerdConfigPatches";
const CRI: &str = "io.containerd.grpc.v1.cri";
/// The same tables in versions 1 and 3 of the syntax.
const CRI_ALIASES: [&str; 3] = ["cri", "io.containerd.cri.v1.images", "io.containerd.cri.v1.runtime"];
/// Nodes always search it.
const HOSTS_DIRECTORY: &str = "/etc/containerd/certs.d";
/// Where scripts attach their registry container.
const NETWORK: &str = "kind";

pub fn translate(cluster: &Cluster, spec: &mut RealSpec, findings: &mut Findings) {
    if !cluster.containerd_json_patches.is_empty() {
        findings.refuse("containerdConfigPatchesJSON6902", "is not supported; use containerdConfigPatches");
    }
    let mut config = merged(&cluster.containerd_config_patches, findings);
    if !config["plugins"][CRI]["registry"].is_null() || spec.mounts.iter().any(|mount| mount.value.node.starts_with(HOSTS_DIRECTORY)) {
        spec.container_network = Some(NETWORK.to_owned());
    }
    if let Some(registry) = config.pointer_mut(&format!("/plugins/{CRI}/registry")) {
        spec.registries_text = registries(registry, findings);
    }
    let runtimes = config.pointer_mut(&format!("/plugins/{CRI}/containerd/runtimes")).and_then(Value::as_object_mut);
    for (_, runtime) in runtimes.into_iter().flatten() {
        if take(runtime, "/options/SystemdCgroup") == true {
            findings.warn(FIELD, "SystemdCgroup has no effect: nodes have no systemd");
        }
    }
    for pointer in node_runtime::containerd::MANAGED.iter().filter(|pointer| config.pointer(pointer).is_some()) {
        findings.refuse(FIELD, format!("{} is managed by oxikube", pointer[1..].replace('/', ".")));
    }
    if !leaves("", &config).is_empty() {
        spec.containerd_config = findings.check(FIELD, toml::to_string(&config));
    }
}

fn merged(patches: &[String], findings: &mut Findings) -> Value {
    let mut config = json!({});
    for (index, text) in patches.iter().enumerate() {
        // Only the message: the full error quotes the line, which may hold a password.
        let parsed = toml::from_str(text).map_err(|error| error.message().to_owned());
        let Some(mut patch) = findings.check(&format!("{FIELD}[{index}]"), parsed) else { continue };
        take(&mut patch, "/version");
        for table in CRI_ALIASES.map(|alias| take(&mut patch, &format!("/plugins/{alias}"))).into_iter().filter(Value::is_object) {
            json_patch::merge(&mut patch, &json!({ "plugins": { CRI: table } }));
        }
        json_patch::merge(&mut config, &patch);
    }
    config
}

fn registries(registry: &mut Value, findings: &mut Findings) -> Option<String> {
    if registry["config_path"].as_str().is_some_and(|path| path.is_empty() || path.trim_end_matches('/') == HOSTS_DIRECTORY) {
        take(registry, "/config_path");
    }
    let (mirrors, mut configs) = (take(registry, "/mirrors"), take(registry, "/configs"));
    if mirrors.is_null() && configs.is_null() {
        return None;
    }
    if !mirrors.is_null() && !registry["config_path"].is_null() {
        findings.refuse(FIELD, "registry.mirrors cannot be combined with another registry.config_path");
    }
    for (_, config) in configs.as_object_mut().into_iter().flatten() {
        if let token @ Value::String(_) = take(config, "/auth/identitytoken") {
            config["auth"]["identity_token"] = token;
        }
    }
    Some(json!({ "mirrors": mirrors, "configs": configs }).to_string())
}
