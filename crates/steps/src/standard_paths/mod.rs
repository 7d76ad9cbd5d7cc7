//! Provides the CNI directories and the containerd socket at the paths that add-ons expect. The managed containerd keeps its private paths, so
//! upgrades and rollbacks do not reconfigure it, and other software's files cannot break it.

mod cni;
mod socket;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use node_state::{Layout, layout, notes};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::net::unix::pipe::Receiver;

use self::cni::Cni;
use self::socket::Socket;

/// For hosts that have run out of inotify instances, and for directories that appear later.
const RESYNC: Duration = Duration::from_secs(2);
/// Lets a writer finish, and merges bursts of events.
const DEBOUNCE: Duration = Duration::from_millis(10);
/// containerd reloads its CNI configuration asynchronously.
const RELOAD_TIME: Duration = Duration::from_millis(500);

/// A host may run several nodes. The paths belong to the one with the default run directory.
fn of(layout: &Layout) -> Option<(Cni, Socket)> {
    let root = Path::new("/");
    (layout.run == Path::new(layout::RUN)).then(|| (Cni::new(root, layout), Socket::new(root, layout)))
}

/// Returns the directory in which the network agent must write its configuration.
pub fn publish_cni(layout: &Layout, executable: &Path) -> PathBuf {
    let Some((cni, _)) = of(layout) else { return layout.cni_conf() };
    if let Err(error) = cni.publish(executable) {
        notes::tell(layout, &format!("CNI add-ons such as Istio's and Multus will not work on this node: {error:#}"));
        log(cni.withdraw());
        return layout.cni_conf();
    }
    if let Some(file) = cni.shadowing_file() {
        let advice = "Remove it before you install a CNI add-on such as Istio's or Multus, which would extend the wrong network";
        notes::tell(layout, &format!("Ignoring {}, which belongs to another pod network or cluster. {advice}.", file.display()));
    }
    cni.config
}

/// Links the socket of a containerd that has just started, and follows changes to the host until `tasks` stop.
pub fn maintain(layout: &Layout, follows_cni: bool, tasks: &base::Tasks) {
    let Some((cni, socket)) = of(layout) else { return };
    log(socket.publish().context("linking /run/containerd/containerd.sock"));
    let directories = [socket.docker_directories.clone(), vec![cni.config.clone(), cni.plugins.clone()]].concat();
    let sync = std::sync::Arc::new(move || {
        let yielded = socket.yield_if_reserved().context("removing /run/containerd/containerd.sock");
        if follows_cni {
            cni.sync().context("applying /etc/cni/net.d")?;
        }
        yielded
    });
    tasks.spawn_critical("standard paths", async move {
        // An inotify descriptor reads like a pipe, and `AsyncFd` needs unsafe code.
        let events =
            inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok().and_then(|fd| Receiver::from_owned_fd_unchecked(fd).ok());
        let changes = WatchFlags::CREATE | WatchFlags::CLOSE_WRITE | WatchFlags::MOVE | WatchFlags::DELETE;
        loop {
            if let Some(events) = &events {
                directories.iter().for_each(|directory| _ = inotify::add_watch(events, directory, changes));
            }
            let sync = sync.clone();
            log(tokio::task::spawn_blocking(move || sync()).await.unwrap_or_else(|error| Err(error.into())));
            tokio::select! {
                Some(()) = changed(events.as_ref()) => tokio::time::sleep(DEBOUNCE).await,
                () = tokio::time::sleep(RESYNC) => {}
            }
        }
    });
}

async fn changed(events: Option<&Receiver>) -> Option<()> {
    let events = events?;
    events.readable().await.ok()?;
    while events.try_read(&mut [0; 4096]).is_ok() {}
    Some(())
}

fn log(result: Result<()>) {
    if let Err(error) = result {
        tracing::warn!("{error:#}");
    }
}

/// Lets a stopped node remove its pods: add-ons' plugins fail or hang without their agent or the API server.
pub async fn bypass_cni_addons(layout: &Layout) {
    match of(layout).map_or(Ok(false), |(cni, _)| cni.unchain()) {
        Ok(true) => tokio::time::sleep(RELOAD_TIME).await,
        Ok(false) => {}
        Err(error) => say!("Warning: cannot disable the CNI add-ons: {error}"),
    }
}

/// Removes what this module created.
pub fn withdraw(layout: &Layout) -> Result<()> {
    let Some((cni, socket)) = of(layout) else { return Ok(()) };
    socket.withdraw().context("removing /run/containerd/containerd.sock")?;
    if cni.is_published() {
        cni.withdraw()?;
        cni.remove_directories();
    }
    Ok(())
}

/// The previous release may not know these files. The directories stay, because running pods may have them mounted.
pub fn withdraw_for_rollback(layout: &Layout) {
    if let Some((cni, socket)) = of(layout)
        && let Err(error) = cni.withdraw().and(socket.withdraw().context("removing /run/containerd/containerd.sock"))
    {
        say!("Warning: {error:#}");
    }
}
