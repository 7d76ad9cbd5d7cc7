//! A manifest as a pod of this node, wherever it came from (pkg/kubelet/config/common.go).

use api::core::v1::Pod;
use codec::Codec;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::Source;
use crate::runtime::labels::{CONFIG_HASH, CONFIG_SEEN, CONFIG_SOURCE};

/// YAML or JSON.
pub fn value(text: &str) -> Result<Value, String> {
    yaml::object(text).map_err(|error| error.to_string())
}

/// Name with the node's, namespace, UID by its `text`, tolerating everything.
pub fn pod(value: &Value, text: &str, node_name: &str, source: Source) -> Result<Pod, String> {
    if value["kind"] != "Pod" || value["apiVersion"] != "v1" {
        return Err(format!("it is a {} of {}, not a Pod of v1", value["kind"], value["apiVersion"]));
    }
    let mut pod = Pod::decode_value(value).map_err(|error| codec::without_place(&error))?;
    let name = pod.metadata.name.clone().filter(|name| !name.is_empty()).ok_or("metadata.name: Required value")?;
    if pod.spec.as_ref().is_none_or(|spec| spec.containers.is_empty()) {
        return Err("spec.containers: Required value".into());
    }
    let hash = Sha256::digest(format!("{node_name}\n{text}"));
    let hash: String = hash.iter().take(16).map(|byte| format!("{byte:02x}")).collect();
    pod.metadata.uid = Some(hash.clone());
    pod.metadata.name = Some(format!("{name}-{node_name}"));
    pod.metadata.namespace.get_or_insert_with(|| "default".into());
    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(CONFIG_HASH.into(), hash);
    annotations.insert(CONFIG_SOURCE.into(), source.name().into());
    annotations.insert(CONFIG_SEEN.into(), base::clock::now().to_string());
    set_defaults(&mut pod, node_name);
    Ok(pod)
}

/// What the API server would have set; the kubelet must, because these pods never pass it.
fn set_defaults(pod: &mut Pod, node_name: &str) {
    let spec = pod.spec.get_or_insert_default();
    spec.node_name = Some(node_name.to_owned());
    spec.restart_policy.get_or_insert_with(|| "Always".into());
    spec.dns_policy.get_or_insert_with(|| "ClusterFirst".into());
    spec.termination_grace_period_seconds.get_or_insert(30);
    spec.enable_service_links.get_or_insert(true);
    spec.security_context.get_or_insert_default();
    spec.scheduler_name.get_or_insert_with(|| "default-scheduler".into());
    spec.tolerations.get_or_insert_default().push(api::core::v1::Toleration {
        operator: Some("Exists".into()),
        effect: Some("NoExecute".into()),
        ..Default::default()
    });
    let host_network = spec.host_network.unwrap_or(false);
    let init = spec.init_containers.iter_mut().flatten();
    for container in init.chain(spec.containers.iter_mut()) {
        let image = container.image.clone().unwrap_or_default();
        let latest = crate::pod::images::with_default_tag(&image).is_some_and(|name| name.ends_with(":latest"));
        container.image_pull_policy.get_or_insert_with(|| if latest { "Always" } else { "IfNotPresent" }.into());
        container.termination_message_path.get_or_insert_with(|| "/dev/termination-log".into());
        container.termination_message_policy.get_or_insert_with(|| "File".into());
        for port in container.ports.iter_mut().flatten() {
            port.protocol.get_or_insert_with(|| "TCP".into());
            if host_network {
                port.host_port.get_or_insert(port.container_port);
            }
        }
    }
}
