//! The way back: from the pod, and with the last pod from the node. Only then may a controller detach the volume.

use std::io::ErrorKind;
use std::path::Path;

use plugins::csi::{NodeUnpublishVolumeRequest, NodeUnstageVolumeRequest};

use super::driver::call;
use super::record::{self, Record};
use super::state::MountState;
use crate::context::Context;
use crate::run_blocking;

/// Takes all drivers' volumes from a pod, of which nothing runs any more.
pub async fn tear_down(context: &Context, pod_uid: &str) -> Result<(), String> {
    context.csi.published.lock().retain(|(pod, ..)| pod != pod_uid);
    let (root, uid) = (context.settings.root_dir.clone(), pod_uid.to_owned());
    let mut result = Ok(());
    for record in run_blocking(move || record::of_pod(&root, &uid)).await? {
        let failed = |cause| format!("UnmountVolume.TearDown failed for volume {:?} : {cause}", record.name);
        result = result.and(take(context, pod_uid, &record).await.map_err(failed));
    }
    result
}

/// Whether the pod has volumes left to unstage, but none to unpublish.
pub async fn is_only_staged(context: &Context, pod_uid: &str) -> bool {
    let (root, uid) = (context.settings.root_dir.clone(), pod_uid.to_owned());
    let Ok(records) = run_blocking(move || record::of_pod(&root, &uid)).await else { return false };
    !records.is_empty() && records.iter().all(|record| context.csi.state(pod_uid, record) == MountState::NotMounted)
}

async fn take(context: &Context, pod_uid: &str, record: &Record) -> Result<(), String> {
    let _held = context.csi.locks.lock(&record.unique_name()).await;
    let root = &context.settings.root_dir;
    let target = record.target(root, pod_uid);
    // A driver that never had it in hand need not be there.
    if context.csi.state(pod_uid, record) != MountState::NotMounted || may_exist(&target).await {
        context.csi.set_state(pod_uid, record, MountState::Uncertain);
        let driver = context.csi.driver(&record.driver)?;
        let request = NodeUnpublishVolumeRequest { volume_id: record.handle.clone(), target_path: context.settings.for_plugins(&target) };
        call(driver.client.clone().node_unpublish_volume(request)).await?;
        run_blocking(move || remove(&target)).await?;
        context.csi.set_state(pod_uid, record, MountState::NotMounted);
    }
    let folder = record.folder(root, pod_uid);
    let (root, volume) = (root.clone(), record.clone());
    if run_blocking(move || record::holders(&root, &volume)).await?.iter().all(|holder| holder == pod_uid) {
        leave_node(context, record).await?;
    }
    run_blocking(move || remove(&folder)).await
}

/// No pod of the node has the volume any more.
async fn leave_node(context: &Context, record: &Record) -> Result<(), String> {
    let name = record.unique_name();
    let staging = record.staging(&context.settings.root_dir);
    // Before the call: one that fails may have unmounted the volume, so the next pod must stage it again.
    context.csi.staged.lock().remove(&name);
    if may_exist(&staging).await {
        let driver = context.csi.driver(&record.driver)?;
        if driver.stages {
            let request =
                NodeUnstageVolumeRequest { volume_id: record.handle.clone(), staging_target_path: context.settings.for_plugins(&staging) };
            call(driver.client.clone().node_unstage_volume(request)).await?;
        }
        remove_staging(context, record).await?;
    }
    if context.csi.in_use.lock().remove(&name) {
        context.csi.news.notify_one();
    }
    Ok(())
}

pub(super) async fn remove_staging(context: &Context, record: &Record) -> Result<(), String> {
    let staging = record.staging(&context.settings.root_dir);
    let folder = if record.is_block { staging.clone() } else { staging.parent().unwrap_or(&staging).to_owned() };
    run_blocking(move || remove(&staging).and_then(|()| remove(&folder))).await
}

/// Only ENOENT proves absence. The mount table comes first, because stat fails on a dead FUSE mount (ENOTCONN) and hangs on a dead NFS mount.
pub(super) async fn may_exist(path: &Path) -> bool {
    let path = path.to_owned();
    let is_absent = |path: &Path| std::fs::symlink_metadata(path).is_err_and(|error| error.kind() == ErrorKind::NotFound);
    run_blocking(move || host::mounts::is_mount_point(&path).unwrap_or(true) || !is_absent(&path)).await
}

/// Removes what a driver left. Never what is in a volume: one that is still mounted is an error.
fn remove(path: &Path) -> Result<(), String> {
    if host::mounts::is_mount_point(path).unwrap_or(true) {
        return Err(format!("{} is still mounted", path.display()));
    }
    let removed = match std::fs::symlink_metadata(path) {
        Ok(meta) if meta.is_dir() => std::fs::read_dir(path).and_then(|entries| {
            for entry in entries {
                // The record; a folder here would be somebody's data.
                std::fs::remove_file(entry?.path())?;
            }
            std::fs::remove_dir(path)
        }),
        Ok(_) => std::fs::remove_file(path),
        Err(error) => Err(error),
    };
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(format!("removing {}: {error}", path.display())),
        _ => Ok(()),
    }
}
