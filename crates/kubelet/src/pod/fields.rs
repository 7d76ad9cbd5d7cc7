//! Fields of a pod that this node accepts and cannot act on. The pod runs, with an event that names them; fields that somebody relies on for safety
//! refuse the pod instead (`admission`, `start`). A test walks the schema, so that a new field is either made to act or listed here.

use api::core::v1::{Container, Pod};
use codec::Codec;
use serde_json::Value;

use super::{ephemeral_containers, init_containers, regular_containers, spec};

/// The paths of fields that are set and have no effect. All belong to alpha features.
pub fn without_effect(pod: &Pod) -> Vec<String> {
    let (ephemeral, mut found) = (ephemeral_containers(pod), Vec::new());
    for (list, containers) in
        [("initContainers", init_containers(pod)), ("containers", regular_containers(pod)), ("ephemeralContainers", &ephemeral)]
    {
        for container in containers {
            let fields = [".lifecycle.stopSignal", ".httpGet.protocol", ".grpc.mode"];
            find(&container.encode_value(), format!("spec.{list}{{{}}}", container.name), &fields, &mut found);
        }
    }
    // A CSI volume's attributes can have any name.
    for volume in spec(pod).volumes.iter().flatten().filter(|volume| volume.csi.is_none() && volume.ephemeral.is_none()) {
        find(&volume.encode_value(), format!("spec.volumes{{{}}}", volume.name), &[".emptyDir.mode", ".defaultUser", ".user"], &mut found);
    }
    found
}

fn find(value: &Value, path: String, suffixes: &[&str], found: &mut Vec<String>) {
    match value {
        Value::Object(fields) => fields.iter().for_each(|(name, value)| find(value, format!("{path}.{name}"), suffixes, found)),
        Value::Array(items) => items.iter().enumerate().for_each(|(at, value)| find(value, format!("{path}[{at}]"), suffixes, found)),
        _ => found.extend(suffixes.iter().any(|suffix| path.ends_with(suffix)).then_some(path)),
    }
}

/// A container must not start without the `noexec`, `nodev` or `nosuid` that it asks for.
pub fn check_mounts(container: &Container) -> Result<(), String> {
    let unsupported = container.volume_mounts.iter().flatten().find(|mount| mount.bind_mount_options.iter().any(|list| !list.is_empty()));
    unsupported.map_or(Ok(()), |mount| Err(format!("volume mount {:?}: this node does not support bindMountOptions", mount.name)))
}

#[cfg(test)]
mod tests;
