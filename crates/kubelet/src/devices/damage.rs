//! The effect of an unreadable device checkpoint. The runtime cannot tell us which devices a container has, so allocation waits instead of
//! giving one device to two pods.

use api::core::v1::Pod;

use super::choose::wishes;
use super::{Devices, GRACE, is_extended};
use crate::files::Damaged;
use crate::pod::uid;

#[derive(Debug, thiserror::Error)]
pub enum Blocked {
    #[error("{0}; this pod's devices are unknown, and no devices are allocated on this node until it is deleted")]
    Own(Damaged),
    #[error("{0}; no devices are allocated on this node until the pod with that UID is deleted")]
    OtherPod(Damaged),
    #[error("{0}; waiting for device plugins to register")]
    Plugins(Damaged),
}

impl Devices {
    /// Whether the checkpoints allow allocating devices to the pod. One with no running container holds none, and gets new ones.
    pub fn check_checkpoints(&self, pod: &Pod, is_running: bool) -> Result<(), Blocked> {
        let mut state = self.state.lock();
        if !is_running {
            state.damaged.remove(uid(pod));
        }
        if let Some(damaged) = state.damaged.get(uid(pod)) {
            return Err(Blocked::Own(damaged.clone()));
        }
        if is_running || state.given.contains_key(uid(pod)) {
            return Ok(());
        }
        let wanted = wishes(pod, |name| is_extended(name) && !crate::claims::stands_for(pod, name));
        let wants = |is_known: bool| wanted.iter().any(|wish| state.known.contains(&wish.resource) == is_known);
        match (state.damaged.values().next(), &state.known_lost) {
            (Some(damaged), _) if wants(true) => Err(Blocked::OtherPod(damaged.clone())),
            // Otherwise the resource would be taken for one without a plugin, and the pod would start without its devices.
            (_, Some((since, damaged))) if since.elapsed() < GRACE && wants(false) => Err(Blocked::Plugins(damaged.clone())),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::{FILE, KNOWN};
    use super::*;
    use crate::{files, paths};

    #[tokio::test(start_paused = true)]
    async fn damaged_checkpoints_hold_back_allocation() {
        let root = tempfile::tempdir().unwrap();
        for path in [paths::pod(root.path(), "old").join(FILE), root.path().join(KNOWN)] {
            files::checkpoint(&path, b"{\"trunc").unwrap();
        }
        let devices = Devices::load(root.path(), &files::pod_uids(root.path()).unwrap());
        devices.state.lock().known.insert("example.com/gpu".into());
        let check = |uid: &str, resource: &str, is_running: bool| {
            let pod = json!({"metadata": {"uid": uid}, "spec": {"containers": [{"name": "c", "resources": {"limits": {resource: "1"}}}]}});
            devices.check_checkpoints(&serde_json::from_value(pod).unwrap(), is_running)
        };
        assert!(matches!(check("old", "example.com/gpu", true), Err(Blocked::Own(_))));
        assert!(matches!(check("new", "example.com/gpu", false), Err(Blocked::OtherPod(_))));
        assert!(matches!(check("new", "example.com/nic", false), Err(Blocked::Plugins(_))));
        check("new", "cpu", false).unwrap();
        // As after a reboot.
        check("old", "example.com/gpu", false).unwrap();
        check("new", "example.com/gpu", false).unwrap();
        tokio::time::advance(GRACE).await;
        check("new", "example.com/nic", false).unwrap();
    }
}
