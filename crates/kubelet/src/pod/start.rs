//! Starting one container in a ready sandbox: image, configuration, create, start, postStart hook (startContainer in
//! pkg/kubelet/kuberuntime/kuberuntime_container.go).

use std::path::{Path, PathBuf};

use api::core::v1::{Container, Pod, VolumeMount};
use api::features::Gate;
use client::EventType;
use container_api::cri as pb;

use super::container_config::{self, ContainerContext};
use super::container_files::FileJob;
use super::downward::Addresses;
use super::env::{self, EnvContext};
use super::features::Features;
use super::images::{Failure, Present};
use super::sandbox_config::{self, SandboxContext};
use super::{Slot, described, hooks, kill, name, namespace, resolver, rounds, security, spec, uid, user_namespace};
use crate::context::Context;
use crate::run_blocking;
use crate::runtime::{RuntimePod, labels, owner};
use crate::stop::order::StopOrder;
use crate::volumes::Mounted;

/// The sandbox a container is started in.
pub struct RunningSandbox<'a> {
    pub sandbox_id: &'a str,
    pub sandbox_config: &'a pb::PodSandboxConfig,
    pub pod_ips: &'a [String],
    pub mounted: &'a Mounted,
    pub runtime: &'a RuntimePod,
}

pub fn profiles(context: &Context) -> (std::path::PathBuf, bool) {
    (context.settings.root_dir.join("seccomp"), context.settings.config.seccomp_default)
}

/// The CRI configuration of the pod's sandbox.
pub async fn sandbox(context: &Context, pod: &Pod, attempt: u32) -> Result<pb::PodSandboxConfig, String> {
    let settings = &context.settings;
    let (seccomp_root, seccomp_default) = profiles(context);
    let sandbox_context = SandboxContext {
        cluster_dns: &settings.config.cluster_dns,
        cluster_domain: &settings.config.cluster_domain,
        host_dns: resolver::read(&settings.resolv_conf).await,
        logs_dir: &settings.config.pod_logs_dir,
        cgroup_parent: context.cgroups.pod_parent(pod),
        cpu_period_us: context.rules().cpu_period_us,
        profiles: security::Profiles { seccomp_root: &seccomp_root, seccomp_default },
        user_namespace: user_namespace(context, pod).await?,
    };
    let mut config = sandbox_config::make(pod, attempt, &sandbox_context)?;
    for note in config.dns_config.as_mut().map(resolver::fit).unwrap_or_default() {
        context.event(pod, None, EventType::Warning, "DNSConfigForming", note);
    }
    owner::mark(&mut config.labels, &settings.root_dir);
    Ok(config)
}

/// The name that the pod's RuntimeClass has for its runtime; empty is the default one.
pub async fn runtime_handler(context: &Context, pod: &Pod) -> Result<String, String> {
    match spec(pod).runtime_class_name.as_deref().filter(|name| !name.is_empty()) {
        None => Ok(String::new()),
        Some(name) => Ok(context.objects.runtime_class(name).await.map_err(|error| error.to_string())?.handler),
    }
}

/// The ids of a pod that wants its own. Where the runtime cannot separate them the pod does not run: its root would be the host's.
async fn user_namespace(context: &Context, pod: &Pod) -> Result<Option<pb::UserNamespace>, String> {
    if spec(pod).host_users != Some(false) {
        return Ok(None);
    }
    if !context.has(Gate::UserNamespacesSupport) {
        return Err("the feature gate \"UserNamespacesSupport\" is disabled: can't set spec.HostUsers".into());
    }
    let handler = runtime_handler(context, pod).await?;
    let features = Features::ask(&context.cri, &handler).await.map_err(|error| error.to_string())?;
    if !features.user_namespaces {
        let who = if handler.is_empty() { "runtime".to_owned() } else { format!("RuntimeClass handler {handler:?}") };
        return Err(format!("can't set `spec.hostUsers: false`, {who} does not support user namespaces"));
    }
    let _shield = context.shields.raise(uid(pod)).await;
    let (root, uid) = (context.settings.root_dir.clone(), uid(pod).to_owned());
    run_blocking(move || user_namespace::of_pod(&root, &uid)).await.map(Some)
}

/// Starts the container; a failure is its waiting reason and has been reported as an event.
pub async fn container(context: &Context, pod: &Pod, slot: Slot, place: &RunningSandbox<'_>) -> Result<(), Failure> {
    let Some((container, field)) = super::container_at(pod, slot) else {
        return Err(Failure::new("CreateContainerConfigError", "the container is not in the pod's spec"));
    };
    let result = try_container(context, pod, &container, &field, slot, place).await;
    if let Err(failure) = &result {
        let note = match failure.reason {
            "ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull" | "InvalidImageName" | "ImageInspectError" => failure.reason,
            "PostStartHookError" => return result,
            _ => failure.message.as_str(),
        };
        context.event(pod, Some(&field), EventType::Warning, "Failed", format!("Error: {note}"));
    }
    result
}

async fn try_container(
    context: &Context,
    pod: &Pod,
    container: &Container,
    field: &str,
    slot: Slot,
    place: &RunningSandbox<'_>,
) -> Result<(), Failure> {
    let image = context.images.ensure(context, pod, container, field, place.sandbox_config).await?;
    let mut config =
        configure(context, pod, container, slot, place, image).await.map_err(|cause| Failure::new("CreateContainerConfigError", cause))?;
    rounds::mark(&mut config.annotations, rounds::current(pod, place.runtime));
    // The container's own mounts are the first.
    for (wanted, mount) in container.volume_mounts.iter().flatten().zip(&mut config.mounts) {
        let volume = spec(pod).volumes.iter().flatten().find(|volume| volume.name == wanted.name);
        let Some(source) = volume.and_then(|volume| volume.image.as_ref()) else { continue };
        let like = Container { image: source.reference.clone(), image_pull_policy: source.pull_policy.clone(), ..Container::default() };
        let image = context.images.ensure(context, pod, &like, field, place.sandbox_config).await?.id;
        config.annotations.insert([labels::MOUNTED_IMAGE, &wanted.name].concat(), image.clone());
        mount.image = Some(pb::ImageSpec { image, user_specified_image: like.image.unwrap_or_default(), ..Default::default() });
    }
    let log_path = Path::new(&place.sandbox_config.log_directory).join(&config.log_path);
    if !config.cdi_devices.is_empty() && context.cri.is_containerd_1_6() {
        return Err(Failure::new("CreateContainerError", "the container has CDI devices, which need containerd 1.7 or newer"));
    }
    // An older runtime does not know that field, and stumbles over the mount without a path.
    let hint =
        if config.mounts.iter().any(|mount| mount.image.is_some()) { " (volumes of type image need containerd 2.1 or newer)" } else { "" };
    let shield = context.shields.raise(uid(pod)).await;
    let id = context
        .cri
        .create_container(place.sandbox_id, config, place.sandbox_config.clone())
        .await
        .map_err(|error| Failure::new("CreateContainerError", format!("{error}{hint}")))?;
    context.event(pod, Some(field), EventType::Normal, "Created", format!("Created container: {}", container.name));
    context.cri.start_container(&id).await.map_err(|error| Failure::new("RunContainerError", error.to_string()))?;
    context.event(pod, Some(field), EventType::Normal, "Started", format!("Started container {}", container.name));
    link_log(context, pod, container, &id, log_path).await;
    drop(shield);
    post_start(context, pod, container, field, &id, place).await
}

/// `/var/log/containers/POD_NAMESPACE_CONTAINER-ID.log`, which log collectors follow.
async fn link_log(context: &Context, pod: &Pod, container: &Container, id: &str, log_path: PathBuf) {
    let Some(folder) = context.settings.config.pod_logs_dir.parent().map(|parent| parent.join("containers")) else { return };
    let link = folder.join(format!("{}_{}_{}-{id}.log", name(pod), namespace(pod), container.name));
    let shown = link.clone();
    let linked =
        run_blocking(move || crate::files::ensure_dir(&folder, 0o755).and_then(|()| std::os::unix::fs::symlink(log_path, &link))).await;
    if let Err(error) = linked.or_else(|error| if error.kind() == std::io::ErrorKind::AlreadyExists { Ok(()) } else { Err(error) }) {
        tracing::warn!(link = %shown.display(), %error, "cannot create the container's log link");
    }
}

async fn post_start(
    context: &Context,
    pod: &Pod,
    container: &Container,
    field: &str,
    id: &str,
    place: &RunningSandbox<'_>,
) -> Result<(), Failure> {
    let Some(handler) = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.as_ref()) else { return Ok(()) };
    let ip = place.pod_ips.first().map(String::as_str).unwrap_or_default();
    let ports = container.ports.as_deref().unwrap_or_default();
    let Err(cause) = hooks::run(&context.cri, context.release(), handler, id, ip, ports).await else { return Ok(()) };
    tracing::warn!(pod = described(pod), container = container.name, cause, "the postStart hook failed");
    context.event(pod, Some(field), EventType::Warning, "FailedPostStartHook", "PostStartHook failed");
    context.event(pod, Some(field), EventType::Normal, "Killing", "FailedPostStartHook");
    if let Err(error) = context.cri.stop_container(id, kill::pod_grace(pod)).await {
        tracing::warn!(pod = described(pod), container = container.name, %error, "cannot stop the container whose hook failed");
    }
    Err(Failure::new("PostStartHookError", format!("PostStartHook failed: {cause}")))
}

async fn configure(
    context: &Context,
    pod: &Pod,
    container: &Container,
    slot: Slot,
    place: &RunningSandbox<'_>,
    image: Present,
) -> Result<pb::ContainerConfig, String> {
    super::fields::check_mounts(container)?;
    security::verify_non_root(pod, container, image.uid, &image.user)?;
    let machine = context.machine.read().clone();
    let host_network = spec(pod).host_network.unwrap_or(false);
    let pod_ips = if host_network { machine.addresses.clone() } else { place.pod_ips.to_vec() };
    let addresses = Addresses { host_ips: machine.addresses.clone(), pod_ips: pod_ips.clone() };
    // A static pod may be the API server itself, so it does not wait for one.
    if !context.services.is_synced() && !super::is_static(pod) {
        return Err("services have not yet been read at least once, cannot construct envvars".into());
    }
    let services = context.services.list();
    let env_context = EnvContext {
        objects: &context.objects,
        services: &services,
        addresses: &addresses,
        allocatable: &machine.allocatable,
        mounted: place.mounted,
    };
    let env = env::make(pod, container, &env_context).await?;
    let (seccomp_root, seccomp_default) = profiles(context);
    let namespaces = place.sandbox_config.linux.as_ref().and_then(|linux| linux.security_context.as_ref()?.namespace_options.as_ref());
    let config_context = ContainerContext {
        root_dir: &context.settings.root_dir,
        cluster_domain: &context.settings.config.cluster_domain,
        profiles: security::Profiles { seccomp_root: &seccomp_root, seccomp_default },
        rules: context.rules(),
        mounted: place.mounted,
        pod_ips: &pod_ips,
        image_ref: image.id,
        image_user: (image.uid, image.user),
        restart_count: restart_count(context, pod, container, place).await,
        target_id: target_id(pod, slot, place.runtime)?,
        user_namespace: namespaces.and_then(|namespaces| namespaces.userns_options.clone()),
        recursive_read_only: recursive_read_only(context, pod, container).await?,
        selinux: machine.selinux,
    };
    let (mut config, jobs) = container_config::make(pod, container, slot, env, &config_context)?;
    crate::cpus::add(context, pod, &container.name, &mut config);
    context.memory.pin(pod, &container.name, &mut config);
    crate::claims::add(context, pod, container, &mut config);
    crate::devices::add(context, pod, &container.name, &mut config).await?;
    let _shield = context.shields.raise(uid(pod)).await;
    run_blocking(move || jobs.into_iter().try_for_each(FileJob::run)).await?;
    Ok(config)
}

/// Whether the runtime can make mounts read-only with all below them; asked only where a mount wants it.
async fn recursive_read_only(context: &Context, pod: &Pod, container: &Container) -> Result<bool, String> {
    let wants = |mount: &VolumeMount| mount.recursive_read_only.as_deref().is_some_and(|mode| mode != "Disabled");
    if !container.volume_mounts.iter().flatten().any(wants) {
        return Ok(false);
    }
    let handler = runtime_handler(context, pod).await?;
    Ok(Features::ask(&context.cri, &handler).await.map_err(|error| error.to_string())?.recursive_read_only)
}

/// One more than the last start; where the runtime forgot it, the log folder remembers.
async fn restart_count(context: &Context, pod: &Pod, container: &Container, place: &RunningSandbox<'_>) -> i32 {
    if let Some(record) = place.runtime.container(&container.name) {
        return record.restart_count + 1;
    }
    let folder = sandbox_config::log_directory(&context.settings.config.pod_logs_dir, pod).join(&container.name);
    let number = |entry: std::fs::DirEntry| entry.file_name().to_str()?.split('.').next()?.parse::<i32>().ok();
    let last = run_blocking(move || std::fs::read_dir(folder).ok()?.filter_map(Result::ok).filter_map(number).max()).await;
    last.map_or(0, |last| last + 1)
}

/// The running container that an ephemeral one wants to look into.
fn target_id(pod: &Pod, slot: Slot, runtime: &RuntimePod) -> Result<Option<String>, String> {
    let Slot::Ephemeral(index) = slot else { return Ok(None) };
    let target = spec(pod).ephemeral_containers.iter().flatten().nth(index).and_then(|e| e.target_container_name.clone());
    let Some(target) = target.filter(|name| !name.is_empty()) else { return Ok(None) };
    match runtime.container(&target) {
        Some(record) if record.is_running() => Ok(Some(record.id.clone())),
        _ => Err(format!("unable to find target container {target}")),
    }
}

/// The pod's own folders.
pub async fn make_pod_dirs(context: &Context, pod: &Pod) -> Result<(), String> {
    let root = crate::paths::pod(&context.settings.root_dir, uid(pod));
    let mut folders: Vec<PathBuf> = ["volumes", "plugins", "containers"].map(|folder| root.join(folder)).into();
    // containerd creates a container's log directory itself; CRI-O and cri-dockerd do not.
    let (logs, ephemeral) = (sandbox_config::log_directory(&context.settings.config.pod_logs_dir, pod), super::ephemeral_containers(pod));
    let containers = super::init_containers(pod).iter().chain(super::regular_containers(pod)).chain(&ephemeral);
    folders.extend(containers.map(|container| logs.join(&container.name)));
    let make = |path: &PathBuf| crate::files::create_dir(path).map_err(|error| format!("mkdir {}: {error}", path.display()));
    let order = StopOrder::of(pod);
    run_blocking(move || {
        folders.iter().try_for_each(make)?;
        // Not fatal: critical pods must run on a full disk too.
        if let Err(error) = order.save(&root) {
            tracing::warn!(%error, "failed to checkpoint a pod's stop order");
        }
        Ok(())
    })
    .await
}
