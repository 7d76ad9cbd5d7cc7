//! Starts a supervisor and waits for its cluster. Until it is detached, the supervisor deletes the cluster when this process exits, however it does.

#![allow(unsafe_code, reason = "pre_exec")]

use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use tokio::process::{Child, Command};

use crate::cluster::{DIRECTORY_VARIABLE, Record, parent_directory};
use crate::protocol::{Channel, Detach, Event};
use crate::{Cluster, Name, Spec, kubeconfig, report};

/// Returns the cluster, and the kubeconfig that has its context.
pub async fn create(name: &Name, spec: Spec, kubeconfig: Option<PathBuf>) -> Result<(Cluster, PathBuf)> {
    let path = kubeconfig.map_or_else(kubeconfig::default_path, Ok)?;
    let mut attached = Attached::spawn(name, spec, Some(path.clone())).await?;
    if let Err(error) = attached.ready().await.and_then(|()| kubeconfig::add(&path, &attached.cluster)) {
        attached.delete().await;
        return Err(error);
    }
    attached.channel.send(&Detach).await.map_err(|_| attached.cluster.crashed())?;
    Ok((attached.cluster, path))
}

pub struct Attached {
    pub cluster: Cluster,
    channel: Channel,
    supervisor: Child,
}

impl Attached {
    pub async fn spawn(name: &Name, spec: Spec, kubeconfig: Option<PathBuf>) -> Result<Self> {
        spec.check()?;
        delete_abandoned().await?;
        let cluster = Cluster::named(name)?;
        cluster.check_name_is_free()?;
        kubeconfig.iter().try_for_each(|path| kubeconfig::check(path, &cluster))?;
        let log = cluster.claim(&Record { id: rand::random(), created: base::clock::now(), spec, kubeconfig })?;
        match spawn_supervisor(name, log) {
            Ok((channel, supervisor)) => Ok(Self { cluster, channel, supervisor }),
            Err(error) => cluster.delete().await.and(Err(error)),
        }
    }

    pub async fn ready(&mut self) -> Result<()> {
        loop {
            match self.channel.receive().await {
                Some(Event::Progress(text)) => report(&text),
                Some(Event::Ready) => return Ok(()),
                Some(Event::Failed(cause)) => bail!(cause),
                None => bail!("the cluster exited while starting. The end of its log:\n{}", kubeadm::daemon::tail(&self.cluster.log(), 10)),
            }
        }
    }

    /// A failure is only a warning, so that it does not hide the command's own result.
    pub async fn delete(self) {
        let Self { cluster, channel, mut supervisor } = self;
        // The supervisor does the work, in case this process is killed meanwhile.
        drop(channel);
        if !supervisor.wait().await.is_ok_and(|status| status.success()) {
            delete_or_warn(&cluster).await;
        }
    }
}

fn spawn_supervisor(name: &Name, log: File) -> Result<(Channel, Child)> {
    let (ours, theirs) = UnixStream::pair()?;
    let mut command = Command::new(lifecycle::upgrade::installed_binary()?);
    command.arg0("oxikube").args(["cluster", "supervise", &name.to_string()]).env(DIRECTORY_VARIABLE, parent_directory()?);
    command.stdin(OwnedFd::from(theirs)).stdout(log.try_clone()?).stderr(log);
    // The caller's other descriptors, such as a test runner's pipe or the lock of flock(1), must not stay open for the cluster's lifetime.
    // SAFETY: close_range is async-signal-safe, and here only sets a flag. Kernels before 5.11 refuse it, which is harmless.
    unsafe {
        command.pre_exec(|| {
            libc::syscall(libc::SYS_close_range, 3, libc::c_uint::MAX, libc::CLOSE_RANGE_CLOEXEC);
            Ok(())
        });
    }
    Ok((Channel::from_std(ours)?, command.spawn().context("cannot start the cluster's supervisor")?))
}

/// Removes the clusters of `cluster run` whose supervisor was killed too, or lost to a reboot.
async fn delete_abandoned() -> Result<()> {
    for cluster in Cluster::all()? {
        if cluster.record().is_ok_and(|record| record.kubeconfig.is_none()) && !cluster.is_alive() {
            delete_or_warn(&cluster).await;
        }
    }
    Ok(())
}

async fn delete_or_warn(cluster: &Cluster) {
    if let Err(error) = cluster.delete().await {
        report(&format!("Warning: {error:#}. To retry: oxikube cluster delete {}", cluster.name));
    }
}
