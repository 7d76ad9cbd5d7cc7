//! Starts a supervisor and waits for its cluster. Until it is detached, the supervisor undoes the start when this process exits, however it does.

#![allow(unsafe_code, reason = "pre_exec")]

use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::process::{Child, Command};

use crate::cluster::{Cluster, DIRECTORY_VARIABLE, Record, parent_directory};
use crate::error::Error;
use crate::kubeconfig::{self, Destination};
use crate::name::Name;
use crate::progress::report;
use crate::protocol::{Channel, Detach, Event, Request};
use crate::spec::Spec;
use crate::{real, rootless};

/// Other commands take the lock for a moment, to see whether the cluster runs.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

pub async fn create(name: &Name, spec: Spec, destination: &Destination, progress: fn(&str)) -> Result<Cluster> {
    let retain = spec.retain;
    let mut attached = Attached::spawn(name, spec, Some(destination.path.clone())).await?;
    let Err(error) = attached.follow(progress).await.and_then(|()| kubeconfig::add(&destination.path, &attached.cluster)) else {
        return attached.detach().await;
    };
    if retain {
        progress(&format!("The cluster's files are kept in {}", attached.cluster.directory.display()));
        attached.abandon().await;
    } else {
        attached.delete().await;
    }
    Err(error)
}

/// Starts a stopped or crashed cluster. After a failure it is stopped, with its data.
pub async fn start(cluster: &Cluster) -> Result<()> {
    let (log, started) = (File::options().append(true).open(cluster.log())?, base::clock::monotonic());
    while log.try_lock().is_err() {
        if started.elapsed() > LOCK_TIMEOUT {
            return cluster.request(&Request::Status).await.map(drop);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.check_restartable()?;
    let record = cluster.record()?;
    check_host(&record.spec)?;
    kubeadm::daemon::remove_pid(&cluster.pid_file());
    let (channel, supervisor) = spawn_supervisor(cluster, log)?;
    let mut attached = Attached { cluster: cluster.clone(), channel, supervisor };
    if let Err(error) = attached.ready().await {
        attached.abandon().await;
        return Err(error);
    }
    attached.detach().await?;
    record.kubeconfig.iter().try_for_each(|path| kubeconfig::refresh(path, cluster))
}

fn check_host(spec: &Spec) -> Result<(), Error> {
    if rootless::is_needed(spec) {
        rootless::check_host()?;
    }
    if spec.kind.is_real() { real::check_host() } else { Ok(()) }
}

/// kind replaces its own contexts, and scripts rely on that. Any other may hold the only copy of a credential.
fn check_context(path: &Path, cluster: &Cluster, spec: &Spec) -> Result<()> {
    let context = spec.context.clone().unwrap_or_else(|| cluster.context());
    if kubeconfig::has_context(path, &context)? {
        ensure!(context == format!("kind-{}", cluster.name), Error::ContextExists { context, path: path.to_owned() });
        report(&format!("Warning: replacing the context {context} in {}", path.display()));
    }
    Ok(())
}

pub struct Attached {
    pub cluster: Cluster,
    channel: Channel,
    supervisor: Child,
}

impl Attached {
    pub async fn spawn(name: &Name, spec: Spec, kubeconfig: Option<PathBuf>) -> Result<Self> {
        spec.check()?;
        check_host(&spec)?;
        delete_abandoned().await?;
        let cluster = Cluster::named(name)?;
        cluster.check_name_is_free()?;
        kubeconfig.iter().try_for_each(|path| check_context(path, &cluster, &spec))?;
        let log = cluster.claim(&Record { id: rand::random(), created: base::clock::now(), spec, kubeconfig })?;
        match spawn_supervisor(&cluster, log) {
            Ok((channel, supervisor)) => Ok(Self { cluster, channel, supervisor }),
            Err(error) => cluster.delete().await.and(Err(error)),
        }
    }

    pub async fn ready(&mut self) -> Result<()> {
        self.follow(report).await
    }

    async fn follow(&mut self, progress: fn(&str)) -> Result<()> {
        loop {
            match self.channel.receive().await {
                Some(Event::Progress(text)) => progress(&text),
                Some(Event::Ready) => return Ok(()),
                Some(Event::Failed(cause)) => bail!(cause),
                None => bail!("the cluster exited while starting. The end of its log:\n{}", kubeadm::daemon::tail(&self.cluster.log(), 10)),
            }
        }
    }

    async fn detach(mut self) -> Result<Cluster> {
        self.channel.send(&Detach).await.map_err(|_| self.cluster.not_running())?;
        Ok(self.cluster)
    }

    /// The supervisor does the cleanup, in case this process is killed meanwhile. Returns whether it succeeded.
    async fn abandon(mut self) -> bool {
        // It cannot remove the cgroup that it runs in.
        let cgroups = rootless::Cgroups::of(&self.cluster);
        drop(self.channel);
        let status = self.supervisor.wait().await;
        cgroups.remove();
        status.is_ok_and(|status| status.success())
    }

    /// A failure is only a warning, so that it does not hide the command's own result.
    pub async fn delete(self) {
        let cluster = self.cluster.clone();
        if !self.abandon().await {
            delete_or_warn(&cluster).await;
        }
    }

    /// Reaps the supervisor, which would otherwise look alive to whoever watches its process ID.
    pub async fn exited(&mut self) -> std::io::Result<std::process::ExitStatus> {
        self.supervisor.wait().await
    }
}

fn spawn_supervisor(cluster: &Cluster, log: File) -> Result<(Channel, Child)> {
    let (ours, theirs) = UnixStream::pair()?;
    let (binary, is_rootless) = (steps::binary::installed_binary()?, rootless::is_needed(&cluster.record()?.spec));
    let launcher = is_rootless.then(rootless::launcher).and_then(<[_]>::split_first);
    let mut command = Command::new(launcher.map_or(binary.as_path(), |(program, _)| Path::new(program)));
    match launcher {
        Some((_, arguments)) => command.args(arguments).arg(&binary),
        None => command.arg0("oxikube"),
    };
    if is_rootless {
        // After `sudo -u`, the namespace's root would give its files away.
        command.env_remove("SUDO_UID");
    }
    command
        .args(["cluster", "supervise", &cluster.name.to_string()])
        .env(DIRECTORY_VARIABLE, parent_directory()?)
        .env("PATH", real::search_path());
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
        if cluster.record().is_ok_and(|record| record.is_temporary()) && !cluster.is_alive() {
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
