//! A container in the runtime's terms: command, environment, mounts, and the files that the kubelet has to provide for it. Pure.

use std::collections::HashMap;
use std::path::Path;

use api::core::v1::{Container, Pod, VolumeMount};
use container_api::cri as pb;

use super::container_files::{FileJob, host_aliases, hosts_of_pod};
use super::env::Environment;
use super::{Slot, expand, resources, sandbox_config, security, spec, uid};
use crate::paths;
use crate::runtime::labels;
use crate::runtime::model::Mount;
use crate::volumes::Mounted;

/// What a container is made from besides its spec.
pub struct ContainerContext<'a> {
    pub root_dir: &'a Path,
    pub cluster_domain: &'a str,
    pub profiles: security::Profiles<'a>,
    pub rules: resources::Rules,
    pub mounted: &'a Mounted,
    pub pod_ips: &'a [String],
    pub image_ref: String,
    pub image_user: (Option<i64>, String),
    pub restart_count: i32,
    pub target_id: Option<String>,
    /// The pod's ids on the host, where it has its own.
    pub user_namespace: Option<pb::UserNamespace>,
    /// The runtime can make a mount read-only with all that is mounted below it.
    pub recursive_read_only: bool,
    /// The host labels files (SELinux), so the runtime must label what a container shall read.
    pub selinux: bool,
}

/// The configuration, and what must be done on disk before the runtime gets it. Errors are what CreateContainerConfigError says.
pub fn make(
    pod: &Pod,
    container: &Container,
    slot: Slot,
    env: Environment,
    context: &ContainerContext<'_>,
) -> Result<(pb::ContainerConfig, Vec<FileJob>), String> {
    let expand = |list: &Option<Vec<String>>| -> Vec<String> {
        list.iter().flatten().map(|text| expand::expand(text, |name| env.get(name))).collect()
    };
    let (command, args) = (expand(&container.command), expand(&container.args));
    let mut jobs = Vec::new();
    let mut mounts = volume_mounts(pod, container, &env, context, &mut jobs)?;
    mounts.extend(hosts_mount(pod, &mounts, context, &mut jobs));
    mounts.extend(termination_mount(pod, container, context, &mut jobs));
    if let Some(ids) = &context.user_namespace {
        // What the pod's files are to its users is what they are on disk: the kernel translates at the mount.
        for mount in &mut mounts {
            (mount.uid_mappings, mount.gid_mappings) = (ids.uids.clone(), ids.gids.clone());
        }
    }
    let attempt = u32::try_from(context.restart_count).unwrap_or(0);
    let mut security = security::container(
        pod,
        container,
        slot,
        context.target_id.as_deref(),
        (context.image_user.0, &context.image_user.1),
        &context.profiles,
    );
    if let Some(namespaces) = &mut security.namespace_options {
        namespaces.userns_options.clone_from(&context.user_namespace);
    }
    let config = pb::ContainerConfig {
        metadata: Some(pb::ContainerMetadata { name: container.name.clone(), attempt }),
        image: Some(pb::ImageSpec {
            image: context.image_ref.clone(),
            user_specified_image: container.image.clone().unwrap_or_default(),
            ..Default::default()
        }),
        command,
        args,
        working_dir: container.working_dir.clone().unwrap_or_default(),
        envs: env.into_list().into_iter().map(|(key, value)| pb::KeyValue { key, value }).collect(),
        mounts,
        devices: volume_devices(container, context)?,
        labels: labels::container_labels(pod, container),
        annotations: labels::container_annotations(pod, container, context.restart_count),
        log_path: format!("{}/{}.log", container.name, context.restart_count),
        stdin: container.stdin.unwrap_or(false),
        stdin_once: container.stdin_once.unwrap_or(false),
        tty: container.tty.unwrap_or(false),
        linux: Some(pb::LinuxContainerConfig {
            resources: Some(resources::to_cri(pod, container, &context.rules)),
            security_context: Some(security),
        }),
        ..Default::default()
    };
    Ok((config, jobs))
}

fn propagation(mount: &VolumeMount) -> pb::MountPropagation {
    match mount.mount_propagation.as_deref() {
        Some("HostToContainer") => pb::MountPropagation::PropagationHostToContainer,
        Some("Bidirectional") => pb::MountPropagation::PropagationBidirectional,
        _ => pb::MountPropagation::PropagationPrivate,
    }
}

fn volume_mounts(
    pod: &Pod,
    container: &Container,
    env: &Environment,
    context: &ContainerContext<'_>,
    jobs: &mut Vec<FileJob>,
) -> Result<Vec<pb::Mount>, String> {
    let mut out = Vec::new();
    for (index, mount) in container.volume_mounts.iter().flatten().enumerate() {
        let volume = context
            .mounted
            .get(&mount.name)
            .ok_or_else(|| format!("cannot find volume {:?} to mount into container {:?}", mount.name, container.name))?;
        let relative = match (mount.sub_path_expr.as_deref(), mount.sub_path.as_deref()) {
            (Some(text), _) if !text.is_empty() => strict_expand(text, env)?,
            (_, Some(path)) => path.to_owned(),
            _ => String::new(),
        };
        let host_path = if relative.is_empty() {
            volume.path.clone()
        } else {
            let target = paths::subpaths(context.root_dir, uid(pod)).join(&mount.name).join(&container.name).join(index.to_string());
            let what = format!("failed to prepare subPath for volumeMount {:?} of container {:?}", mount.name, container.name);
            if volume.path.as_os_str().is_empty() {
                return Err(format!("{what}: a volume of type image is mounted as a whole"));
            }
            jobs.push(FileJob::SubPath { volume: volume.path.clone(), relative, target: target.clone(), what });
            target
        };
        let container_path = if mount.mount_path.starts_with('/') { mount.mount_path.clone() } else { format!("/{}", mount.mount_path) };
        out.push(pb::Mount {
            container_path,
            host_path: host_path.to_string_lossy().into_owned(),
            readonly: volume.read_only || mount.read_only.unwrap_or(false),
            recursive_read_only: recursive_read_only(mount, context.recursive_read_only)?,
            selinux_relabel: context.selinux && volume.relabel,
            propagation: propagation(mount).into(),
            ..Default::default()
        });
    }
    Ok(out)
}

/// Volumes that the container has as devices (makeBlockVolumes in pkg/kubelet/kubelet_pods.go).
fn volume_devices(container: &Container, context: &ContainerContext<'_>) -> Result<Vec<pb::Device>, String> {
    let devices = container.volume_devices.iter().flatten().map(|device| {
        let volume = context.mounted.get(&device.name);
        let volume = volume.ok_or_else(|| format!("cannot find volume {:?} to pass into container {:?}", device.name, container.name))?;
        Ok(pb::Device {
            container_path: device.device_path.clone(),
            host_path: volume.path.to_string_lossy().into_owned(),
            permissions: if volume.read_only { "r".into() } else { "mrw".into() },
        })
    });
    devices.collect()
}

/// Whether everything below the mount is read-only too (resolveRecursiveReadOnly in pkg/kubelet/kubelet_pods.go).
fn recursive_read_only(mount: &VolumeMount, supported: bool) -> Result<bool, String> {
    let refused = |why: &str| Err(format!("volume {:?} requested recursive read-only mode, but it is {why}", mount.name));
    let mode = mount.recursive_read_only.as_deref().unwrap_or("Disabled");
    if mode == "Disabled" {
        return Ok(false);
    }
    if !mount.read_only.unwrap_or(false) {
        return refused("not read-only");
    }
    if let Some(propagation) = mount.mount_propagation.as_deref().filter(|propagation| *propagation != "None") {
        return refused(&format!("not compatible with propagation {propagation:?}"));
    }
    if mode == "Enabled" && !supported { refused("not supported by the runtime") } else { Ok(supported) }
}

/// subPathExpr: an unknown variable is an error, unlike in commands.
fn strict_expand(text: &str, env: &Environment) -> Result<String, String> {
    let missing = std::cell::RefCell::new(None);
    let out = expand::expand(text, |name| {
        let value = env.get(name);
        if value.is_none() {
            *missing.borrow_mut() = Some(name.to_owned());
        }
        value
    });
    match missing.into_inner() {
        Some(name) => Err(format!("missing value for {name:?}")),
        None => Ok(out),
    }
}

/// /etc/hosts is the kubelet's unless a volume is mounted there.
fn hosts_mount(pod: &Pod, mounts: &[pb::Mount], context: &ContainerContext<'_>, jobs: &mut Vec<FileJob>) -> Option<pb::Mount> {
    let host_network = spec(pod).host_network.unwrap_or(false);
    if mounts.iter().any(|mount| mount.container_path == "/etc/hosts") || (context.pod_ips.is_empty() && !host_network) {
        return None;
    }
    let path = paths::etc_hosts(context.root_dir, uid(pod));
    let mount = own_mount("/etc/hosts", &path, context);
    jobs.push(if host_network {
        FileJob::HostsOfNode { path, aliases: host_aliases(pod) }
    } else {
        let (host, domain) = sandbox_config::host_and_domain(pod, context.cluster_domain);
        FileJob::Write { path, bytes: hosts_of_pod(context.pod_ips, &host, &domain, pod).into_bytes(), mode: 0o644 }
    });
    Some(mount)
}

/// The file that the container leaves its last words in, one per start.
fn termination_mount(pod: &Pod, container: &Container, context: &ContainerContext<'_>, jobs: &mut Vec<FileJob>) -> Option<pb::Mount> {
    let inside = container.termination_message_path.as_deref().filter(|path| !path.is_empty())?;
    let path = paths::container(context.root_dir, uid(pod), &container.name).join(format!("{:08x}", rand::random::<u32>()));
    let mount = own_mount(inside, &path, context);
    jobs.push(FileJob::Write { path, bytes: Vec::new(), mode: 0o666 });
    Some(mount)
}

fn own_mount(inside: &str, path: &Path, context: &ContainerContext<'_>) -> pb::Mount {
    pb::Mount {
        container_path: inside.to_owned(),
        host_path: path.to_string_lossy().into_owned(),
        selinux_relabel: context.selinux,
        ..Default::default()
    }
}

/// The longest message that is kept of one container, in bytes, and what is kept of its log.
const MAX_MESSAGE: usize = 4096;
const MAX_LOG_BYTES: usize = 2048;
const MAX_LOG_LINES: usize = 80;

/// A dead container's last words: its message file, or, where its policy says so and it failed, the end of its log.
pub fn termination_message(annotations: &HashMap<String, String>, mounts: &[Mount], exit_code: i32, log_path: &str) -> String {
    let path = annotations.get(labels::MESSAGE_PATH).map(String::as_str).unwrap_or_default();
    let host = mounts.iter().find(|mount| mount.container_path == path && !path.is_empty()).map(|mount| &mount.host_path);
    let mut message = host.and_then(|host| read_limited(host, MAX_MESSAGE).ok()).unwrap_or_default();
    let fall_back = annotations.get(labels::MESSAGE_POLICY).map(String::as_str) == Some("FallbackToLogsOnError");
    if message.is_empty() && fall_back && exit_code != 0 {
        message = crate::server::logs::tail_text(Path::new(log_path), MAX_LOG_LINES, MAX_LOG_BYTES);
    }
    message
}

fn read_limited(path: &str, limit: usize) -> std::io::Result<String> {
    use std::io::Read;
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(limit as u64).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn recursive_read_only_mounts() {
        let check = |mount: Value, supported: bool, wanted: Result<bool, &str>| {
            let mut mount: VolumeMount = serde_json::from_value(mount).unwrap();
            (mount.name, mount.mount_path) = ("v".into(), "/v".into());
            let got = recursive_read_only(&mount, supported);
            assert_eq!(got.as_ref().map_err(|cause| cause.rsplit("it is ").next().unwrap()), wanted.as_ref().map_err(|text| *text));
        };
        let asked = |mode: &str| json!({"name": "", "mountPath": "", "readOnly": true, "recursiveReadOnly": mode});
        check(json!({"name": "", "mountPath": "", "readOnly": true}), true, Ok(false));
        check(asked("Disabled"), true, Ok(false));
        check(asked("IfPossible"), true, Ok(true));
        check(asked("IfPossible"), false, Ok(false));
        check(asked("Enabled"), true, Ok(true));
        check(asked("Enabled"), false, Err("not supported by the runtime"));
        check(json!({"name": "", "mountPath": "", "recursiveReadOnly": "Enabled"}), true, Err("not read-only"));
    }
}
