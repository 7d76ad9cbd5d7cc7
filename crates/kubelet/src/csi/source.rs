//! What a persistent volume or a pod says of a driver's volume, as the driver wants to hear it. Pure.

use std::collections::{BTreeMap, HashMap};

use api::core::v1::{CSIVolumeSource, PersistentVolume, PersistentVolumeClaim, Pod, SecretReference};
use api::storage::v1::CSIDriverSpec;
use api::volumes::volume_spec;
use plugins::csi::VolumeCapability;
use plugins::csi::volume_capability::access_mode::Mode;
use plugins::csi::volume_capability::{AccessMode, AccessType, BlockVolume, MountVolume};

use super::driver::Driver;
use super::expansion::Expansion;
use super::record::Record;
use crate::pod::{name, namespace, spec, uid};

/// A driver's volume that a pod mounts.
#[derive(Clone, Debug, Default)]
pub struct Source {
    pub record: Record,
    pub fs_type: String,
    pub mount_options: Vec<String>,
    pub access_modes: Vec<String>,
    pub read_only: bool,
    pub attributes: BTreeMap<String, String>,
    pub stage_secret: Option<SecretReference>,
    pub publish_secret: Option<SecretReference>,
    pub expand_secret: Option<SecretReference>,
    /// The claim whose volume was made bigger, and waits for its file system to follow.
    pub expansion: Option<Expansion>,
}

pub const EPHEMERAL: &str = "Ephemeral";

impl Source {
    /// `None`: the volume is no driver's.
    pub fn of_volume(claim: &PersistentVolumeClaim, volume: &PersistentVolume, read_only: bool) -> Option<Self> {
        let spec = volume_spec(volume);
        let source = spec.csi.as_ref()?;
        let record = Record {
            name: volume.metadata.name.clone().unwrap_or_default(),
            handle: source.volume_handle.clone(),
            driver: source.driver.clone(),
            mode: "Persistent".into(),
            is_block: spec.volume_mode.as_deref() == Some("Block"),
            ..Record::default()
        };
        let capacity = spec.capacity.as_ref().and_then(|capacity| capacity.get("storage"));
        Some(Self {
            record,
            fs_type: source.fs_type.clone().unwrap_or_default(),
            mount_options: spec.mount_options.clone().unwrap_or_default(),
            access_modes: spec.access_modes.clone().unwrap_or_default(),
            read_only,
            attributes: source.volume_attributes.clone().unwrap_or_default(),
            stage_secret: source.node_stage_secret_ref.clone(),
            publish_secret: source.node_publish_secret_ref.clone(),
            expand_secret: source.node_expand_secret_ref.clone(),
            expansion: capacity.and_then(|capacity| Expansion::of(claim, capacity)),
        })
    }

    /// A volume that lives and ends with the pod.
    pub fn of_pod(pod: &Pod, volume: &str, source: &CSIVolumeSource) -> Self {
        let record = Record {
            name: volume.to_owned(),
            handle: plugins::volumes::ephemeral_handle(uid(pod), volume),
            driver: source.driver.clone(),
            mode: EPHEMERAL.into(),
            ..Record::default()
        };
        let secret = source.node_publish_secret_ref.as_ref();
        Self {
            record,
            fs_type: source.fs_type.clone().unwrap_or_default(),
            read_only: source.read_only == Some(true),
            attributes: source.volume_attributes.clone().unwrap_or_default(),
            publish_secret: secret
                .map(|secret| SecretReference { name: Some(secret.name.clone()), namespace: Some(namespace(pod).to_owned()) }),
            ..Self::default()
        }
    }

    pub fn is_ephemeral(&self) -> bool {
        self.record.mode == EPHEMERAL
    }

    /// Whether the driver takes such volumes (csi_mounter.go, supportsVolumeLifecycleMode). `None`: the API knows nothing of the driver.
    pub fn check_mode(&self, driver: Option<&CSIDriverSpec>) -> Result<(), String> {
        let (wanted, name) = (&self.record.mode, &self.record.driver);
        let Some(driver) = driver else {
            let cause = format!("volume mode {wanted:?} not supported by driver {name} (no CSIDriver object)");
            return if self.is_ephemeral() { Err(cause) } else { Ok(()) };
        };
        let modes = driver.volume_lifecycle_modes.clone().filter(|modes| !modes.is_empty()).unwrap_or_else(|| vec!["Persistent".into()]);
        if modes.contains(wanted) {
            return Ok(());
        }
        Err(format!("volume mode {wanted:?} not supported by driver {name} (only supports {:?})", modes.join(", ")))
    }

    pub fn needs_attachment(&self, driver: Option<&CSIDriverSpec>) -> bool {
        !self.is_ephemeral() && driver.and_then(|driver| driver.attach_required) != Some(false)
    }

    /// Whether the pod's group shall own the files (csi_mounter.go, supportsFSGroup).
    pub fn takes_group(&self, driver: Option<&CSIDriverSpec>) -> bool {
        if self.read_only || self.record.is_block {
            return false;
        }
        match driver.and_then(|driver| driver.fs_group_policy.as_deref()).unwrap_or("ReadWriteOnceWithFSType") {
            "None" => false,
            "File" => true,
            _ if self.is_ephemeral() => !self.fs_type.is_empty(),
            _ => !self.fs_type.is_empty() && self.access_modes.iter().any(|mode| mode == "ReadWriteOnce" || mode == "ReadWriteOncePod"),
        }
    }

    /// `group` is for drivers that give the files to a group by themselves.
    pub fn capability(&self, driver: &Driver, group: Option<i64>) -> VolumeCapability {
        let access_type = if self.record.is_block {
            AccessType::Block(BlockVolume {})
        } else {
            AccessType::Mount(MountVolume {
                fs_type: self.fs_type.clone(),
                mount_flags: self.mount_options.clone(),
                volume_mount_group: group.map(|group| group.to_string()).unwrap_or_default(),
            })
        };
        let mode = match (self.access_modes.first().map(String::as_str), driver.knows_single_writers) {
            (Some("ReadOnlyMany"), _) => Mode::MultiNodeReaderOnly,
            (Some("ReadWriteMany"), _) => Mode::MultiNodeMultiWriter,
            (Some("ReadWriteOncePod"), true) => Mode::SingleNodeSingleWriter,
            (_, true) => Mode::SingleNodeMultiWriter,
            (_, false) => Mode::SingleNodeWriter,
        };
        VolumeCapability { access_mode: Some(AccessMode { mode: mode.into() }), access_type: Some(access_type) }
    }

    /// The attributes, with what the driver wants to know of the pod (podInfoOnMount).
    pub fn context(&self, pod: &Pod, driver: Option<&CSIDriverSpec>) -> HashMap<String, String> {
        let mut context: HashMap<String, String> = self.attributes.clone().into_iter().collect();
        if driver.is_some_and(|driver| driver.pod_info_on_mount == Some(true)) {
            let account = spec(pod).service_account_name.as_deref().unwrap_or_default();
            let known = [
                ("pod.name", name(pod)),
                ("pod.namespace", namespace(pod)),
                ("pod.uid", uid(pod)),
                ("serviceAccount.name", account),
                ("ephemeral", if self.is_ephemeral() { "true" } else { "false" }),
            ];
            context.extend(known.map(|(key, value)| (format!("csi.storage.k8s.io/{key}"), value.to_owned())));
        }
        context
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn source(spec: Value) -> Source {
        let mut volume = json!({"metadata": {"name": "pv"}, "spec": {"csi": {"driver": "d", "volumeHandle": "h"}}});
        for (key, value) in spec.as_object().unwrap() {
            volume["spec"][key] = value.clone();
        }
        Source::of_volume(&PersistentVolumeClaim::default(), &serde_json::from_value(volume).unwrap(), false).unwrap()
    }

    fn driver(spec: Value) -> CSIDriverSpec {
        serde_json::from_value(spec).unwrap()
    }

    #[test]
    fn whose_files_get_a_group() {
        let check = |policy: Value, modes: Value, fs_type: &str, wanted: bool| {
            let source = source(json!({"accessModes": modes, "csi": {"driver": "d", "volumeHandle": "h", "fsType": fs_type}}));
            assert_eq!(source.takes_group(Some(&driver(json!({"fsGroupPolicy": policy})))), wanted, "{policy} {modes} {fs_type}");
        };
        let (one, many) = (json!(["ReadWriteOnce"]), json!(["ReadWriteMany"]));
        check(Value::Null, one.clone(), "ext4", true);
        check(Value::Null, one.clone(), "", false);
        check(Value::Null, many.clone(), "ext4", false);
        check(json!("File"), many, "", true);
        check(json!("None"), one, "ext4", false);
    }

    #[test]
    fn modes_of_access() {
        let check = |mode: &str, knows_single_writers: bool, wanted: Mode| {
            let capability = source(json!({"accessModes": [mode]})).capability(&Driver::played(knows_single_writers), None);
            assert_eq!(capability.access_mode.unwrap().mode(), wanted);
        };
        check("ReadWriteOnce", false, Mode::SingleNodeWriter);
        check("ReadWriteOnce", true, Mode::SingleNodeMultiWriter);
        check("ReadWriteOncePod", false, Mode::SingleNodeWriter);
        check("ReadWriteOncePod", true, Mode::SingleNodeSingleWriter);
        check("ReadOnlyMany", true, Mode::MultiNodeReaderOnly);
        check("ReadWriteMany", false, Mode::MultiNodeMultiWriter);
    }

    #[test]
    fn volumes_of_pods_need_a_driver_that_says_so() {
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "n", "uid": "u"}})).unwrap();
        let own = Source::of_pod(&pod, "v", &serde_json::from_value(json!({"driver": "d"})).unwrap());
        let check = |driver: Option<Value>, wanted: Result<(), &str>| {
            let driver = driver.map(self::driver);
            assert_eq!(own.check_mode(driver.as_ref()), wanted.map_err(str::to_owned));
        };
        check(None, Err(r#"volume mode "Ephemeral" not supported by driver d (no CSIDriver object)"#));
        check(Some(json!({})), Err(r#"volume mode "Ephemeral" not supported by driver d (only supports "Persistent")"#));
        check(Some(json!({"volumeLifecycleModes": ["Persistent", "Ephemeral"]})), Ok(()));
        assert!(source(json!({})).check_mode(None).is_ok() && source(json!({})).needs_attachment(None) && !own.needs_attachment(None));
        let told = own.context(&pod, Some(&driver(json!({"podInfoOnMount": true}))));
        assert_eq!((told["csi.storage.k8s.io/pod.name"].as_str(), told["csi.storage.k8s.io/ephemeral"].as_str()), ("p", "true"));
    }
}
