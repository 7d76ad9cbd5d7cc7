//! The labels and annotations by which sandboxes and containers are found again after a restart of this process
//! (pkg/kubelet/kuberuntime/labels.go, pkg/kubelet/types/labels.go). Names must stay upstream's.

use std::collections::HashMap;

use api::core::v1::{Container, Pod};
use codec::text::{write_name, write_text};
use serde_json::json;

pub const POD_NAME: &str = "io.kubernetes.pod.name";
pub const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
pub const POD_UID: &str = "io.kubernetes.pod.uid";
pub const CONTAINER_NAME: &str = "io.kubernetes.container.name";
pub const CONTAINER_HASH: &str = "io.kubernetes.container.hash";
pub const RESTART_COUNT: &str = "io.kubernetes.container.restartCount";
pub const MESSAGE_PATH: &str = "io.kubernetes.container.terminationMessagePath";
pub const MESSAGE_POLICY: &str = "io.kubernetes.container.terminationMessagePolicy";
pub const PRE_STOP: &str = "io.kubernetes.container.preStopHandler";
pub const PORTS: &str = "io.kubernetes.container.ports";
pub const GRACE_PERIOD: &str = "io.kubernetes.pod.terminationGracePeriod";
pub const DELETION_GRACE_PERIOD: &str = "io.kubernetes.pod.deletionGracePeriod";
/// Begins an annotation for each image that a container mounts, whose value is the image's id.
pub const MOUNTED_IMAGE: &str = "io.oxikube.container.image.";

/// Where a pod comes from: `api`, `file` (annotation of static pods).
pub const CONFIG_SOURCE: &str = "kubernetes.io/config.source";
pub const CONFIG_SEEN: &str = "kubernetes.io/config.seen";
pub const CONFIG_HASH: &str = "kubernetes.io/config.hash";
pub const CONFIG_MIRROR: &str = "kubernetes.io/config.mirror";

fn pod_identity(pod: &Pod) -> HashMap<String, String> {
    HashMap::from([
        (POD_NAME.to_owned(), pod.metadata.name.clone().unwrap_or_default()),
        (POD_NAMESPACE.to_owned(), pod.metadata.namespace.clone().unwrap_or_default()),
        (POD_UID.to_owned(), crate::pod::uid(pod).to_owned()),
    ])
}

/// A sandbox carries the pod's own labels and its identity.
pub fn sandbox_labels(pod: &Pod) -> HashMap<String, String> {
    let mut labels: HashMap<String, String> = pod.metadata.labels.clone().unwrap_or_default().into_iter().collect();
    labels.extend(pod_identity(pod));
    labels
}

pub fn sandbox_annotations(pod: &Pod) -> HashMap<String, String> {
    pod.metadata.annotations.clone().unwrap_or_default().into_iter().collect()
}

pub fn container_labels(pod: &Pod, container: &Container) -> HashMap<String, String> {
    let mut labels = pod_identity(pod);
    labels.insert(CONTAINER_NAME.to_owned(), container.name.clone());
    labels
}

pub fn container_annotations(pod: &Pod, container: &Container, restart_count: i32) -> HashMap<String, String> {
    let spec = pod.spec.as_ref();
    let mut out = HashMap::from([
        (CONTAINER_HASH.to_owned(), format!("{:x}", container_hash(container))),
        (RESTART_COUNT.to_owned(), restart_count.to_string()),
        (MESSAGE_PATH.to_owned(), container.termination_message_path.clone().unwrap_or_default()),
        (MESSAGE_POLICY.to_owned(), container.termination_message_policy.clone().unwrap_or_default()),
    ]);
    if let Some(seconds) = pod.metadata.deletion_grace_period_seconds {
        out.insert(DELETION_GRACE_PERIOD.to_owned(), seconds.to_string());
    }
    if let Some(seconds) = spec.and_then(|spec| spec.termination_grace_period_seconds) {
        out.insert(GRACE_PERIOD.to_owned(), seconds.to_string());
    }
    if let Some(handler) = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.as_ref()) {
        out.insert(PRE_STOP.to_owned(), json!(handler).to_string());
    }
    if let Some(ports) = container.ports.as_ref().filter(|ports| !ports.is_empty()) {
        out.insert(PORTS.to_owned(), json!(ports).to_string());
    }
    out
}

/// What upstream's kubelet of 1.31 and newer writes, so that a container may pass from one kubelet to the other (HashContainer in
/// pkg/kubelet/container/helpers.go): FNV-1a over how Go prints the bytes of a JSON object with name and image. What else a container is made from
/// either cannot change or is changed in place.
pub fn container_hash(container: &Container) -> u32 {
    let mut printed = Vec::with_capacity(1024);
    printed.extend_from_slice(b"([]uint8)[");
    for byte in identity(container).bytes() {
        let digits = [b'0' + byte / 100, b'0' + byte / 10 % 10, b'0' + byte % 10, b' '];
        printed.extend_from_slice(&digits[usize::from(byte < 100) + usize::from(byte < 10)..]);
    }
    printed.pop();
    printed.push(b']');
    fnv1a(&printed)
}

/// Whether a container with this hash was made from this definition, by whichever kubelet.
pub fn is_made_from(hash: u32, container: &Container) -> bool {
    // Ours wrote the plain object's hash first; such containers still run.
    hash == container_hash(container) || hash == fnv1a(identity(container).as_bytes())
}

/// Name and image as Go's encoding/json writes them.
fn identity(container: &Container) -> String {
    let mut text = String::with_capacity(256);
    text.push('{');
    write_text(write_name(&mut text, "image"), container.image.as_deref().unwrap_or_default());
    write_text(write_name(&mut text, "name"), &container.name);
    text.push('}');
    if !text.contains(['&', '<', '>']) {
        return text;
    }
    text.replace('&', "\\u0026").replace('<', "\\u003c").replace('>', "\\u003e")
}

pub fn fnv1a(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_depends_on_name_and_image_only() {
        let base = Container { name: "a".into(), image: Some("b".into()), ..Container::default() };
        let other_args = Container { args: Some(vec!["x".into()]), ..base.clone() };
        let other_image = Container { image: Some("c".into()), ..base.clone() };
        assert_eq!(container_hash(&base), container_hash(&other_args));
        assert_ne!(container_hash(&base), container_hash(&other_image));
    }

    #[test]
    fn hashes_of_both_kubelets_are_known() {
        let container = Container { name: "test_container".into(), image: Some("foo/image:v1".into()), ..Container::default() };
        // The value that upstream's own test holds fast (TestHashContainer).
        assert_eq!(container_hash(&container), 0x8e45_cbd0);
        assert!(is_made_from(0x8e45_cbd0, &container));
        // What our first kubelets wrote.
        assert!(is_made_from(0xcd18_53f2, &container));
        assert!(!is_made_from(0, &container));
    }

    #[test]
    fn fnv_of_known_text() {
        assert_eq!(fnv1a(b"a"), 0xe40c_292c);
    }
}
