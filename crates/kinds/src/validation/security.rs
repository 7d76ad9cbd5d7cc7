//! Rules on security contexts of pods and containers.

use api::core::v1::{AppArmorProfile, PodSecurityContext, PodSpec, SeccompProfile, SecurityContext};
use api::features::{Features, Gate};
use api::{FieldErrors, Path, names};

use super::{each_int, one_of_present, required, shown, windows};

/// The context of the pod itself.
pub fn pod(errors: &mut FieldErrors, path: &Path, spec: &PodSpec, features: &Features) {
    let Some(context) = &spec.security_context else { return };
    for (name, id) in [("fsGroup", context.fs_group), ("runAsUser", context.run_as_user), ("runAsGroup", context.run_as_group)] {
        id_number(errors, &path.child(name), id);
    }
    for (index, group) in context.supplemental_groups.iter().flatten().enumerate() {
        id_number(errors, &path.child("supplementalGroups").index(index), Some(*group));
    }
    sysctls(errors, &path.child("sysctls"), context, spec);
    one_of_present(errors, &path.child("fsGroupChangePolicy"), context.fs_group_change_policy.as_deref(), &["Always", "OnRootMismatch"]);
    seccomp(errors, &path.child("seccompProfile"), context.seccomp_profile.as_ref());
    windows::options(errors, &path.child("windowsOptions"), context.windows_options.as_ref());
    app_armor(errors, &path.child("appArmorProfile"), context.app_armor_profile.as_ref());
    one_of_present(errors, &path.child("supplementalGroupsPolicy"), context.supplemental_groups_policy.as_deref(), &["Merge", "Strict"]);
    // `uncontrolled` checks the gate for MountOption itself.
    let policy = context.se_linux_change_policy.as_deref().filter(|policy| *policy != "MountOption");
    let policies: &[&str] = if features.has(Gate::SELinuxMount) { &["MountOption", "Recursive"] } else { &["Recursive"] };
    one_of_present(errors, &path.child("seLinuxChangePolicy"), policy, policies);
}

fn sysctls(errors: &mut FieldErrors, path: &Path, context: &PodSecurityContext, spec: &PodSpec) {
    let mut seen = Vec::new();
    for (index, sysctl) in context.sysctls.iter().flatten().enumerate() {
        let (path, name) = (path.index(index).child("name"), sysctl.name.as_str());
        if name.is_empty() {
            errors.required(&path, "");
        } else if name.len() > 253 || !name.split(['.', '/']).all(is_sysctl_part) {
            let detail = "must have at most 253 characters and match regex \
                          ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
            errors.invalid(&path, name, detail);
        } else if seen.contains(&name) {
            errors.duplicate(&path, name);
        }
        seen.push(name);
        // The host's own settings are not the pod's to change.
        let dotted = name.replace('/', ".");
        if spec.host_network == Some(true) && dotted.starts_with("net.") {
            errors.invalid(&path, name, "may not be specified when 'hostNetwork' is true");
        } else if spec.host_ipc == Some(true) && is_ipc(&dotted) {
            errors.invalid(&path, name, "may not be specified when 'hostIPC' is true");
        }
    }
}

fn is_sysctl_part(part: &str) -> bool {
    let edge = |b: Option<&u8>| b.is_some_and(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    let bytes = part.as_bytes();
    let is_inner = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'_');
    edge(bytes.first()) && edge(bytes.last()) && bytes.iter().all(is_inner)
}

/// Settings of the IPC namespace.
fn is_ipc(sysctl: &str) -> bool {
    sysctl == "kernel.sem" || ["kernel.shm", "kernel.msg", "fs.mqueue."].iter().any(|start| sysctl.starts_with(start))
}

pub fn container(errors: &mut FieldErrors, path: &Path, context: Option<&SecurityContext>, host_users: bool) {
    let Some(context) = context else { return };
    id_number(errors, &path.child("runAsUser"), context.run_as_user);
    id_number(errors, &path.child("runAsGroup"), context.run_as_group);
    one_of_present(errors, &path.child("procMount"), context.proc_mount.as_deref(), &["Default", "Unmasked"]);
    if host_users && context.proc_mount.as_deref() == Some("Unmasked") {
        errors.invalid(&path.child("procMount"), "Unmasked", "`hostUsers` must be false to use `Unmasked`");
    }
    seccomp(errors, &path.child("seccompProfile"), context.seccomp_profile.as_ref());
    if context.allow_privilege_escalation == Some(false) {
        escalation(errors, path, context);
    }
    windows::options(errors, &path.child("windowsOptions"), context.windows_options.as_ref());
    app_armor(errors, &path.child("appArmorProfile"), context.app_armor_profile.as_ref());
}

fn escalation(errors: &mut FieldErrors, path: &Path, context: &SecurityContext) {
    if context.privileged == Some(true) {
        errors.invalid(path, &shown(context), "cannot set `allowPrivilegeEscalation` to false and `privileged` to true");
    }
    let added = context.capabilities.as_ref().and_then(|capabilities| capabilities.add.as_ref());
    if added.is_some_and(|list| list.iter().any(|capability| capability == "CAP_SYS_ADMIN")) {
        let detail = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
        errors.invalid(path, &shown(context), detail);
    }
}

fn id_number(errors: &mut FieldErrors, path: &Path, id: Option<i64>) {
    if let Some(id) = id {
        each_int(errors, path, id, names::id_number(id));
    }
}

const PROFILE_TYPES: &[&str] = &["Localhost", "RuntimeDefault", "Unconfined"];

fn seccomp(errors: &mut FieldErrors, path: &Path, profile: Option<&SeccompProfile>) {
    let Some(profile) = profile else { return };
    let local_path = path.child("localhostProfile");
    required(errors, &path.child("type"), &profile.type_, "type is required when seccompProfile is set");
    one_of_present(errors, &path.child("type"), Some(profile.type_.as_str()).filter(|type_| !type_.is_empty()), PROFILE_TYPES);
    match &profile.localhost_profile {
        None if profile.type_ == "Localhost" => errors.required(&local_path, "must be set when seccomp type is Localhost"),
        Some(local) if profile.type_ == "Localhost" => super::volumes::descending_path(errors, &local_path, local),
        Some(_) => errors.invalid(&local_path, &shown(profile), "can only be set when seccomp type is Localhost"),
        None => {}
    }
}

fn app_armor(errors: &mut FieldErrors, path: &Path, profile: Option<&AppArmorProfile>) {
    let Some(profile) = profile else { return };
    let local_path = path.child("localhostProfile");
    match (profile.type_.as_str(), profile.localhost_profile.as_deref()) {
        ("Localhost", None | Some("")) => errors.required(&local_path, "must be set when AppArmor type is Localhost"),
        ("Localhost", Some(local)) => {
            if local.trim() != local {
                errors.invalid(&local_path, local, "must not be padded with whitespace");
            }
            if local.len() > 4095 {
                errors.too_long(&local_path, 4095);
            }
        }
        ("RuntimeDefault" | "Unconfined", Some(local)) => {
            errors.invalid(&local_path, local, "can only be set when AppArmor type is Localhost");
        }
        ("RuntimeDefault" | "Unconfined", None) => {}
        ("", _) => errors.required(&path.child("type"), "type is required when appArmorProfile is set"),
        (other, _) => errors.not_supported(&path.child("type"), other, PROFILE_TYPES),
    }
}
