//! Rules on what containers see of their pod's volumes: mounts and block devices.

use api::core::v1::{Container, Volume, VolumeDevice, VolumeMount};
use api::{FieldErrors, Path};

use super::volumes::{descending_path, no_backsteps};
use super::{one_of_present, required};

fn not_empty(text: Option<&String>) -> Option<&String> {
    text.filter(|text| !text.is_empty())
}

/// `volumes` are those of the pod that are right. Some of upstream's errors name the list, not the item.
pub fn mounts(errors: &mut FieldErrors, list_path: &Path, container: &Container, volumes: &[&Volume]) {
    let list: &[VolumeMount] = container.volume_mounts.as_deref().unwrap_or_default();
    let devices: &[VolumeDevice] = container.volume_devices.as_deref().unwrap_or_default();
    for (index, mount) in list.iter().enumerate() {
        let path = list_path.index(index);
        let (name_path, mount_path) = (path.child("name"), path.child("mountPath"));
        required(errors, &name_path, &mount.name, "");
        if !volumes.iter().any(|volume| volume.name == mount.name) {
            errors.not_found(&name_path, &mount.name);
        }
        required(errors, &mount_path, &mount.mount_path, "");
        if list.iter().take(index).any(|other| other.mount_path == mount.mount_path) {
            errors.invalid(&mount_path, &mount.mount_path, "must be unique");
        }
        if devices.iter().any(|device| device.name == mount.name) {
            errors.invalid(&name_path, &mount.name, "must not already exist in volumeDevices");
        }
        if devices.iter().any(|device| device.device_path == mount.mount_path) {
            errors.invalid(&mount_path, &mount.mount_path, "must not already exist as a path in volumeDevices");
        }
        sub_paths(errors, list_path, &path, mount);
        if let Some(options) = mount.bind_mount_options.as_deref() {
            let rule = |errors: &mut FieldErrors, path: &Path, option: &String| {
                one_of_present(errors, path, Some(option), &["nodev", "noexec", "nosuid"])
            };
            super::keyed(errors, &path.child("bindMountOptions"), Some(options), usize::MAX, |option| option, rule);
        }
        propagation(errors, &list_path.child("mountPropagation"), mount, container);
        read_only(errors, &list_path.child("recursiveReadOnly"), mount);
    }
}

fn sub_paths(errors: &mut FieldErrors, list_path: &Path, path: &Path, mount: &VolumeMount) {
    let sub_path = not_empty(mount.sub_path.as_ref());
    if let Some(sub_path) = sub_path {
        descending_path(errors, &list_path.child("subPath"), sub_path);
    }
    if let Some(expression) = not_empty(mount.sub_path_expr.as_ref()) {
        if sub_path.is_some() {
            errors.invalid(&path.child("subPathExpr"), expression, "subPathExpr and subPath are mutually exclusive");
        }
        descending_path(errors, &list_path.child("subPathExpr"), expression);
    }
}

fn propagation(errors: &mut FieldErrors, path: &Path, mount: &VolumeMount, container: &Container) {
    let is_privileged = container.security_context.as_ref().and_then(|context| context.privileged) == Some(true);
    let propagation = mount.mount_propagation.as_deref();
    one_of_present(errors, path, propagation, &["Bidirectional", "HostToContainer", "None"]);
    if propagation == Some("Bidirectional") && !is_privileged {
        errors.forbidden(path, "Bidirectional mount propagation is available only to privileged containers");
    }
}

fn read_only(errors: &mut FieldErrors, path: &Path, mount: &VolumeMount) {
    let recursive = mount.recursive_read_only.as_deref();
    one_of_present(errors, path, recursive, &["Disabled", "Enabled", "IfPossible"]);
    if !matches!(recursive, Some("Enabled" | "IfPossible")) {
        return;
    }
    if mount.read_only != Some(true) {
        errors.forbidden(path, "may only be specified when readOnly is true");
    }
    if mount.mount_propagation.as_deref().is_some_and(|propagation| propagation != "None") {
        errors.forbidden(path, "may only be specified when mountPropagation is None or not specified");
    }
}

pub fn devices(errors: &mut FieldErrors, path: &Path, container: &Container, volumes: &[&Volume]) {
    let list: &[VolumeDevice] = container.volume_devices.as_deref().unwrap_or_default();
    let mounts: &[VolumeMount] = container.volume_mounts.as_deref().unwrap_or_default();
    for (index, device) in list.iter().enumerate() {
        let path = path.index(index);
        let (name_path, device_path) = (path.child("name"), path.child("devicePath"));
        required(errors, &name_path, &device.name, "");
        if !device.name.is_empty() && list.iter().take(index).any(|other| other.name == device.name) {
            errors.invalid(&name_path, &device.name, "must be unique");
        }
        match volumes.iter().find(|volume| volume.name == device.name) {
            None => errors.not_found(&name_path, &device.name),
            Some(volume) if volume.persistent_volume_claim.is_none() && volume.ephemeral.is_none() => {
                let detail = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
                errors.invalid(&name_path, &device.name, detail);
            }
            Some(_) => {}
        }
        required(errors, &device_path, &device.device_path, "");
        if list.iter().take(index).any(|other| other.device_path == device.device_path) {
            errors.invalid(&device_path, &device.device_path, "must be unique");
        }
        let mut climbs = FieldErrors::default();
        no_backsteps(&mut climbs, &device_path, &device.device_path);
        if !climbs.is_empty() {
            errors.invalid(&device_path, &device.device_path, "can not contain backsteps ('..')");
        }
        if mounts.iter().any(|mount| mount.name == device.name) {
            errors.invalid(&name_path, &device.name, "must not already exist in volumeMounts");
        }
        if mounts.iter().any(|mount| mount.mount_path == device.device_path) {
            errors.invalid(&device_path, &device.device_path, "must not already exist as a path in volumeMounts");
        }
    }
}
