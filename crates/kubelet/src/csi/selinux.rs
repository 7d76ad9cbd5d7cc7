//! Mounting a CSI volume with `-o context=`, so that the runtime need not relabel each file (KEP-1710). Pure.

use api::core::v1::{Container, Pod};
use api::features::{Features, Gate};
use api::storage::v1::CSIDriverSpec;

use super::record::Record;
use super::source::Source;
use crate::pod::{init_containers, regular_containers, spec};

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "conflicting SELinux labels of volume {volume}: {mounted:?} and {wanted:?}; pods that share it need the same label, or seLinuxChangePolicy: Recursive"
)]
pub struct Conflict {
    volume: String,
    mounted: String,
    wanted: String,
}

impl Source {
    /// The label to mount the pod's volume with. All containers that mount it must agree on it.
    pub fn label(&self, pod: &Pod, volume: &str, driver: Option<&CSIDriverSpec>, features: &Features) -> Option<String> {
        let is_enabled = features.has(Gate::SELinuxMountReadWriteOncePod) && (self.is_exclusive() || features.has(Gate::SELinuxMount));
        let security = spec(pod).security_context.as_ref();
        let is_recursive = security.and_then(|security| security.se_linux_change_policy.as_deref()) == Some("Recursive");
        if !is_enabled || is_recursive || self.record.is_block || self.is_ephemeral() || driver?.se_linux_mount != Some(true) {
            return None;
        }
        // Of the process's options, only the user and the level apply to files.
        let label = |container: &Container| {
            let own = container.security_context.as_ref().and_then(|own| own.se_linux_options.as_ref());
            let options = own.or_else(|| security?.se_linux_options.as_ref())?;
            let level = options.level.as_deref().filter(|level| !level.is_empty())?;
            let user = options.user.as_deref().filter(|user| !user.is_empty()).unwrap_or("system_u");
            Some(format!("{user}:object_r:container_file_t:{level}"))
        };
        let mounts = |container: &&Container| container.volume_mounts.iter().flatten().any(|mount| mount.name == volume);
        let labels = init_containers(pod).iter().chain(regular_containers(pod)).filter(mounts).map(label);
        labels.reduce(|one, other| one.filter(|one| Some(one) == other.as_ref()))?
    }

    pub fn is_exclusive(&self) -> bool {
        self.access_modes == ["ReadWriteOncePod"]
    }
}

/// A mounted file system has one label, so a pod that wants another waits. `records` are this volume's, with their pods' UIDs.
pub fn check(wanted: &Record, pod_uid: &str, records: &[(String, Record)]) -> Result<(), Conflict> {
    let label = |record: &Record| record.label.clone().unwrap_or_default();
    match records.iter().find(|(_, record)| label(record) != label(wanted)) {
        Some((_, other)) if records.iter().all(|(uid, _)| uid != pod_uid) => {
            Err(Conflict { volume: wanted.name.clone(), mounted: label(other), wanted: label(wanted) })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use api::release::Release;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_gates_and_the_policy_decide_which_volumes_get_a_context() {
        let driver = CSIDriverSpec { se_linux_mount: Some(true), ..CSIDriverSpec::default() };
        let [old, new] = [36, 37].map(|minor| Features::of(Release::of(minor)));
        for (features, mode, policy, volume, expected) in [
            (&old, "ReadWriteOncePod", None, "own", true),
            (&old.clone().with(Gate::SELinuxMountReadWriteOncePod, false), "ReadWriteOncePod", None, "own", false),
            (&old, "ReadWriteMany", None, "own", false),
            (&new, "ReadWriteMany", None, "own", true),
            (&new, "ReadWriteMany", Some("Recursive"), "own", false),
            (&new, "ReadWriteMany", None, "both", false),
        ] {
            let other = json!({"volumeMounts": [{"name": "both"}], "securityContext": {"seLinuxOptions": {"level": "s0:c2"}}});
            let spec = json!({"containers": [{"volumeMounts": [{"name": "own"}, {"name": "both"}]}, other],
                "securityContext": {"seLinuxOptions": {"level": "s0:c1"}, "seLinuxChangePolicy": policy}});
            let source = Source { access_modes: vec![mode.into()], ..Source::default() };
            let label = source.label(&serde_json::from_value(json!({"spec": spec})).unwrap(), volume, Some(&driver), features);
            assert_eq!(label.as_deref(), expected.then_some("system_u:object_r:container_file_t:s0:c1"), "{features:?} {mode} {policy:?}");
        }
    }

    #[test]
    fn a_second_label_waits() {
        let record = |label: Option<&str>| Record { label: label.map(String::from), ..Record::default() };
        let allows = |(pod, label)| check(&record(label), pod, &[("first".into(), record(Some("a")))]).is_ok();
        assert_eq!([("next", Some("a")), ("next", Some("b")), ("next", None), ("first", None)].map(allows), [true, false, false, true]);
    }
}
