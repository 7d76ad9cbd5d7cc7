//! Volumes of pods: set up before containers start, kept up to date while they run, taken down after.

pub mod atomic;
mod backup_mount;
pub mod certificates;
pub mod claim;
pub mod empty_dir;
pub mod exclusive;
pub mod host_path;
mod nested;
mod nfs;
pub mod owner;
pub mod payload;
pub mod projected;
pub mod subpath;
pub mod tokens;
pub mod trust;

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{Pod, Volume};
use api::features::Gate;

use crate::context::Context;
use crate::csi;
use crate::metrics::Metrics;
use crate::paths;
use crate::pod::{spec, uid};
use empty_dir::Medium;
use owner::Refusal;
use payload::Payload;

const LOCAL_PLUGIN: &str = "kubernetes.io/local-volume";

/// A volume that did not come up.
#[derive(Clone, Debug)]
pub struct VolumeError {
    pub volume: String,
    pub cause: String,
}

/// A volume on the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountedVolume {
    pub path: PathBuf,
    /// Containers see it read-only, whatever their mount says.
    pub read_only: bool,
    /// It is the pod's own, so its files may get the pod's SELinux label.
    pub relabel: bool,
}

/// A pod's volumes by name.
#[derive(Clone, Debug, Default)]
pub struct Mounted {
    volumes: Arc<HashMap<String, MountedVolume>>,
    /// Whoever works on them has a share of this.
    users: Arc<()>,
}

impl Mounted {
    pub fn get(&self, name: &str) -> Option<&MountedVolume> {
        self.volumes.get(name)
    }

    /// A `set_up` that was given up goes on in its thread, and may still mount something.
    pub fn is_worked_on(&self) -> bool {
        Arc::strong_count(&self.users) > 1
    }
}

/// What is to be done on disk for one volume.
enum Job {
    EmptyDir(Medium),
    HostPath {
        path: PathBuf,
        kind: String,
        read_only: bool,
    },
    /// A folder that a persistent volume of type local names.
    Local {
        pv_name: String,
        path: PathBuf,
        read_only: bool,
    },
    /// A device that a persistent volume of type local names.
    Device {
        path: PathBuf,
        read_only: bool,
    },
    Nfs {
        export: nfs::Export,
        pv_name: Option<String>,
    },
    /// The runtime brings it, when a container is made.
    Image,
    /// A driver's volume.
    Csi(Box<csi::Source>),
    /// The same, now that the driver has brought it.
    Published(csi::Published),
    Files {
        plugin: &'static str,
        memory: bool,
        payload: Payload,
    },
}

/// Sets up every volume that the pod's containers use; called again, it brings changed contents to those that are up. One that fails stays as it was `before`.
pub async fn set_up(context: &Context, pod: &Pod, before: &Mounted) -> (Mounted, Vec<VolumeError>) {
    let volumes = spec(pod).volumes.iter().flatten().filter(|volume| is_used(pod, &volume.name));
    let jobs = futures::future::join_all(volumes.map(|volume| async move {
        let start = base::clock::monotonic();
        let job = match plan(context, pod, volume).await {
            Ok(Job::Csi(source)) => csi::mount(context, pod, &volume.name, *source).await.map(Job::Published),
            job => job,
        };
        let timer = Timer { plugin: plugin(context, pod, volume), meters: context.cri.meters.clone(), took: start.elapsed() };
        let mount_points = if matches!(job, Ok(Job::Files { .. })) { nested::mount_points(pod, &volume.name) } else { Vec::new() };
        (volume.name.clone(), job, mount_points, timer)
    }))
    .await;
    if jobs.is_empty() {
        return Default::default();
    }
    let (root, pod_uid, mut out) = (context.settings.root_dir.clone(), uid(pod).to_owned(), HashMap::clone(&before.volumes));
    out.retain(|name, _| !context.csi.is_lost(&pod_uid, name));
    let users = before.users.clone();
    let fs_group = spec(pod).security_context.as_ref().and_then(|context| context.fs_group);
    let on_mismatch =
        spec(pod).security_context.as_ref().and_then(|context| context.fs_group_change_policy.as_deref()) == Some("OnRootMismatch");
    crate::run_blocking(move || {
        let mut errors = Vec::new();
        for (name, job, mount_points, mut timer) in jobs {
            let start = base::clock::monotonic();
            let mounted = job.and_then(|job| run(&root, &pod_uid, &name, job, fs_group, on_mismatch)).and_then(|mounted| {
                nested::create(&mounted.path, &mount_points)
                    .map_err(|error| format!("unable to create nested volume mountpoints: {error}"))?;
                Ok(mounted)
            });
            timer.took += start.elapsed();
            timer.end(mounted.is_ok());
            match mounted {
                Ok(mounted) => _ = out.insert(name, mounted),
                Err(cause) => errors.push(VolumeError { volume: name, cause }),
            }
        }
        (Mounted { volumes: Arc::new(out), users }, errors)
    })
    .await
}

/// How long a volume takes to come up.
struct Timer {
    plugin: &'static str,
    meters: Arc<Metrics>,
    took: Duration,
}

impl Timer {
    fn end(self, is_up: bool) {
        self.meters.mounted(self.plugin, self.took, is_up);
    }
}

/// Which of upstream's plugins serves the volume.
pub fn plugin(context: &Context, pod: &Pod, volume: &Volume) -> &'static str {
    let is_claimed = volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some();
    // Not by looking at the mount itself, which does not return while its server is away.
    let is_export = || {
        let exports = std::fs::read_dir(paths::volume(&context.settings.root_dir, uid(pod), nfs::PLUGIN, ""));
        exports.into_iter().flatten().flatten().any(|export| export.file_name() == *volume.name)
    };
    match volume {
        Volume { empty_dir: Some(_), .. } => "kubernetes.io/empty-dir",
        Volume { host_path: Some(_), .. } => "kubernetes.io/host-path",
        Volume { config_map: Some(_), .. } => "kubernetes.io/configmap",
        Volume { secret: Some(_), .. } => "kubernetes.io/secret",
        Volume { downward_api: Some(_), .. } => "kubernetes.io/downward-api",
        Volume { projected: Some(_), .. } => "kubernetes.io/projected",
        Volume { image: Some(_), .. } => "kubernetes.io/image",
        _ if volume.nfs.is_some() || is_claimed && is_export() => nfs::PLUGIN,
        _ if is_claimed && context.csi.published(uid(pod), &volume.name).is_none() => LOCAL_PLUGIN,
        _ => csi::PLUGIN,
    }
}

/// Whether containers want the volume as a device, and whether as a folder.
fn uses(pod: &Pod, volume: &str) -> (bool, bool) {
    let containers = || crate::pod::init_containers(pod).iter().chain(crate::pod::regular_containers(pod));
    let as_device = containers().flat_map(|container| container.volume_devices.iter().flatten()).any(|device| device.name == volume);
    (as_device, containers().flat_map(|container| container.volume_mounts.iter().flatten()).any(|mount| mount.name == volume))
}

/// Charts often leave a volume in whose mount is switched off, and whose Secret is not there.
pub fn is_used(pod: &Pod, volume: &str) -> bool {
    let ephemeral = crate::pod::ephemeral_containers(pod);
    crate::pod::init_containers(pod).iter().chain(crate::pod::regular_containers(pod)).chain(&ephemeral).any(|container| {
        container.volume_mounts.iter().flatten().any(|mount| mount.name == volume)
            || container.volume_devices.iter().flatten().any(|device| device.name == volume)
    })
}

async fn plan(context: &Context, pod: &Pod, volume: &Volume) -> Result<Job, String> {
    let job = source(context, pod, volume).await?;
    let is_block = match &job {
        Job::Device { .. } => true,
        Job::Csi(source) => source.record.is_block,
        _ => false,
    };
    match (is_block, uses(pod, &volume.name)) {
        (false, (true, _)) => Err(format!("volume {} has volumeMode Filesystem, but is specified in volumeDevices", volume.name)),
        (true, (_, true)) => Err(format!("volume {} has volumeMode Block, but is specified in volumeMounts", volume.name)),
        _ => Ok(job),
    }
}

async fn source(context: &Context, pod: &Pod, volume: &Volume) -> Result<Job, String> {
    if let Some(source) = &volume.empty_dir {
        return empty_dir::plan(pod, source, crate::pod::resources::units(context.machine.read().allocatable.get("memory")));
    }
    if let Some(source) = &volume.host_path {
        return Ok(Job::HostPath { path: PathBuf::from(&source.path), kind: source.type_.clone().unwrap_or_default(), read_only: false });
    }
    if let Some(source) = &volume.persistent_volume_claim {
        return claim::plan(context, pod, &source.claim_name, source.read_only == Some(true), false).await;
    }
    if volume.ephemeral.is_some() {
        let name = format!("{}-{}", pod.metadata.name.as_deref().unwrap_or_default(), volume.name);
        return claim::plan(context, pod, &name, false, true).await;
    }
    if let Some(source) = &volume.nfs {
        return Ok(Job::Nfs { export: nfs::Export::new(source, &[], false), pv_name: None });
    }
    if volume.image.is_some() && context.has(Gate::ImageVolume) {
        return Ok(Job::Image);
    }
    if let Some(source) = &volume.csi {
        return Ok(Job::Csi(Box::new(csi::Source::of_pod(pod, &volume.name, source))));
    }
    if let Some(source) = &volume.config_map {
        let payload = projected::config_map(context, pod, source).await?;
        return Ok(Job::Files { plugin: "kubernetes.io/configmap", memory: false, payload });
    }
    if let Some(source) = &volume.secret {
        let payload = projected::secret(context, pod, source).await?;
        return Ok(Job::Files { plugin: "kubernetes.io/secret", memory: true, payload });
    }
    if let Some(source) = &volume.downward_api {
        let payload = projected::downward(context, pod, source)?;
        return Ok(Job::Files { plugin: "kubernetes.io/downward-api", memory: true, payload });
    }
    if let Some(source) = &volume.projected {
        let payload = projected::projected(context, pod, source).await?;
        return Ok(Job::Files { plugin: "kubernetes.io/projected", memory: true, payload });
    }
    Err(format!("no volume plugin matched: this kubelet does not support the volume type of {:?}", volume.name))
}

fn run(root: &Path, pod_uid: &str, name: &str, job: Job, fs_group: Option<i64>, on_mismatch: bool) -> Result<MountedVolume, String> {
    match job {
        Job::EmptyDir(medium) => {
            let path = paths::volume(root, pod_uid, "kubernetes.io/empty-dir", name);
            empty_dir::set_up(&path, medium).map_err(|error| error.to_string())?;
            let ready = paths::volume_ready(root, pod_uid, "kubernetes.io/empty-dir", name);
            owner::set_group_once(&path, fs_group, on_mismatch, Refusal::Fails, &ready).map_err(|error| error.to_string())?;
            Ok(MountedVolume { path, read_only: false, relabel: true })
        }
        Job::HostPath { path, kind, read_only } => {
            host_path::check(&path, &kind)?;
            Ok(MountedVolume { path, read_only, relabel: false })
        }
        Job::Local { pv_name, path, read_only } => {
            host_path::check(&path, "Directory")?;
            if !read_only {
                let ready = paths::volume_ready(root, pod_uid, LOCAL_PLUGIN, name);
                owner::set_group_once(&path, fs_group, on_mismatch, Refusal::IsLogged, &ready).map_err(|error| error.to_string())?;
            }
            backup_mount::ensure(&path, &paths::volume(root, pod_uid, LOCAL_PLUGIN, &pv_name));
            Ok(MountedVolume { path, read_only, relabel: true })
        }
        Job::Device { path, read_only } => {
            host_path::check(&path, "BlockDevice")?;
            Ok(MountedVolume { path, read_only, relabel: false })
        }
        Job::Published(volume) => {
            if volume.needs_group {
                let ready = paths::volume_ready(root, pod_uid, csi::PLUGIN, name);
                owner::set_group_once(&volume.path, fs_group, on_mismatch, Refusal::IsLogged, &ready).map_err(|error| error.to_string())?;
            }
            Ok(MountedVolume { path: volume.path, read_only: volume.read_only, relabel: !volume.is_labelled })
        }
        Job::Nfs { export, pv_name } => {
            let path = paths::volume(root, pod_uid, nfs::PLUGIN, name);
            export.mount(&path).map_err(|error| error.to_string())?;
            // The mount table is checked first, because stat blocks while the server is down.
            if let Some(target) = pv_name.map(|name| paths::volume(root, pod_uid, nfs::PLUGIN, &name))
                && !host::mounts::is_mount_point(&target).map_err(|error| error.to_string())?
            {
                backup_mount::ensure(&path, &target);
            }
            Ok(MountedVolume { path, read_only: export.read_only, relabel: false })
        }
        Job::Image => Ok(MountedVolume { path: PathBuf::new(), read_only: true, relabel: false }),
        Job::Csi(_) => Err("its driver was not asked for it".into()),
        Job::Files { plugin, memory, payload } => {
            let path = paths::volume(root, pod_uid, plugin, name);
            empty_dir::set_up(&path, if memory { Medium::Memory(None) } else { Medium::Disk }).map_err(|error| error.to_string())?;
            atomic::write(&path, &payload::plain(payload), owner::group_id(fs_group)).map_err(|error| error.to_string())?;
            Ok(MountedVolume { path, read_only: true, relabel: true })
        }
    }
}

/// Unmounts and removes all volumes of a pod, known or not.
pub async fn tear_down(context: &Context, pod_uid: &str) -> Result<(), String> {
    take_down(&context.settings.root_dir, pod_uid, csi::tear_down(context, pod_uid)).await
}

async fn take_down(root: &Path, pod_uid: &str, drivers: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    let step = |remove: fn(&Path, &str) -> io::Result<()>| {
        let (root, uid) = (root.to_owned(), pod_uid.to_owned());
        crate::run_blocking(move || remove(&root, &uid).map_err(|error| error.to_string()))
    };
    // A bind keeps the device busy that a driver wants to release.
    step(remove_subpaths).await?;
    drivers.await?;
    step(remove_volumes).await
}

fn unmount_all(folder: &Path) -> io::Result<()> {
    // A mount point may hide another one: look again until nothing is mounted.
    for _ in 0..9 {
        let mounts = host::mounts::below(folder)?;
        if mounts.is_empty() {
            return Ok(());
        }
        for mount in mounts {
            host::mounts::unmount(&mount)?;
        }
    }
    Err(io::Error::other(format!("{} still has mounts", folder.display())))
}

fn remove_subpaths(root: &Path, pod_uid: &str) -> io::Result<()> {
    let folder = paths::subpaths(root, pod_uid);
    unmount_all(&folder)?;
    // By volume, container and number. What is in one of those is a user's, shown by a bind that was not found.
    remove_levels(&folder, 3)
}

/// Removes a folder and so many levels below it; a folder of the last level must be empty.
fn remove_levels(folder: &Path, levels: u8) -> io::Result<()> {
    if levels > 0 {
        for entry in std::fs::read_dir(folder).into_iter().flatten() {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                remove_levels(&entry.path(), levels - 1)?;
            } else {
                std::fs::remove_file(entry.path())?;
            }
        }
    }
    gone(folder, std::fs::remove_dir(folder))
}

fn remove_volumes(root: &Path, pod_uid: &str) -> io::Result<()> {
    let folder = paths::pod(root, pod_uid);
    let volumes = folder.join("volumes");
    // By their own name too, in case the pod's folder is a link.
    unmount_all(&volumes)?;
    unmount_all(&folder)?;
    // A mount that was begun long ago may come through at this moment: only an empty folder goes, and with it the place for that mount.
    remove_levels(&paths::volume(root, pod_uid, nfs::PLUGIN, ""), 1)?;
    trash::remove(&volumes).map_err(io::Error::other)?;
    remove_levels(&exclusive::directory(root, pod_uid), 1)
}

fn gone(folder: &Path, removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io::Error::other(format!("removing {}: {error}", folder.display()))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
