//! The managed containerd: start, adoption, reconfiguration and stop. A containerd that somebody else configured is never touched.

mod config;
mod drop_ins;
mod proxy;
mod registries;
mod rewrite;
pub mod runtimes;
#[cfg(test)]
mod tests;

use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use node_state::layout::{Layout, NetworkFolders};

use self::config::Generated;
pub use self::config::{ConfigError, Settings};
pub use self::drop_ins::MANAGED;
pub use self::proxy::Proxy;
pub use self::registries::{has_rewrites, tls_files};
pub use self::rewrite::serve_rewrites;
use crate::runtime::Runtime;

/// How long a freshly started containerd may take to open its socket.
const START_LIMIT: Duration = Duration::from_secs(20);

/// The new configuration is unusable, but containerd is running.
#[derive(Debug, thiserror::Error)]
#[error("containerd keeps its previous configuration: {0}")]
pub struct Rejected(String);

/// Starts containerd, adopts a running one, or restarts it if its configuration or environment has changed. Pods keep running.
/// After a failure with [`Rejected`] it runs with the last configuration that worked.
pub async fn ensure(layout: &Layout, settings: &Settings) -> Result<()> {
    make_directories(layout, &settings.network)?;
    let applied = async {
        let wanted = Generated::new(layout, settings)?;
        run_with(layout, &wanted).await?;
        write(&last_good_file(layout), &serde_json::to_string(&wanted)?)
    };
    let Err(error) = applied.await else {
        if rejection(layout).is_some() {
            std::fs::remove_file(rejection_file(layout)).context("clearing the last configuration error")?;
        }
        return Ok(());
    };
    // Another pod network's configuration would attach pods to the wrong network.
    let previous = last_good(layout).filter(|previous| config::uses_network(&previous.config, &settings.network));
    match previous {
        Some(previous) if run_with(layout, &previous).await.is_ok() => {
            write(&rejection_file(layout), &format!("{error:#}"))?;
            Err(Rejected(format!("{error:#}")).into())
        }
        _ => Err(error),
    }
}

/// Starts containerd only to remove its pods, which a broken drop-in or `registries.yaml` must not prevent.
pub async fn ensure_for_teardown(layout: &Layout, network: &NetworkFolders) -> Result<()> {
    make_directories(layout, network)?;
    run_with(layout, &Generated::for_teardown(layout, network, last_good(layout))?).await
}

/// Validates the configuration without changing anything. Returns warnings.
pub fn check(layout: &Layout, settings: &Settings) -> Result<Vec<String>, ConfigError> {
    Ok([drop_ins::check(layout, &Generated::new(layout, settings)?.config)?, registries::Registries::read(layout)?.warnings()].concat())
}

/// Why the running containerd does not have the configuration that the last [`ensure`] asked for.
pub fn rejection(layout: &Layout) -> Option<Rejected> {
    std::fs::read_to_string(rejection_file(layout)).ok().map(Rejected)
}

/// The operator's files that take effect only through [`ensure`].
pub fn input_files(layout: &Layout) -> Vec<PathBuf> {
    drop_ins::files(layout).into_iter().chain([registries::file(layout)]).collect()
}

async fn run_with(layout: &Layout, wanted: &Generated) -> Result<()> {
    // containerd reads these at each pull.
    write_hosts(&hosts_directory(layout), wanted)?;
    let is_current = std::fs::read_to_string(config_file(layout)).is_ok_and(|text| text == wanted.config);
    if is_current && answers(&layout.containerd_socket()) && kubeadm::daemon::running(&layout.containerd_pid_file(), "containerd").is_some()
    {
        tracing::info!(socket = %layout.containerd_socket().display(), "adopting the running containerd");
        return Runtime::connect(&layout.containerd_socket()).await.map(drop);
    }
    // Stopped before the file is written, so that the file always describes the running process.
    if stop(layout).await? {
        tracing::info!("restarting containerd; pods keep running");
    }
    write(&config_file(layout), &wanted.config)?;
    start(layout, wanted).await
}

async fn start(layout: &Layout, wanted: &Generated) -> Result<()> {
    let mut command = std::process::Command::new("containerd");
    command.arg("--config").arg(config_file(layout));
    proxy::apply(&mut command, &wanted.environment);
    let (log, socket) = (node_state::logs::containerd_log(layout), layout.containerd_socket());
    let mut child = kubeadm::daemon::spawn_detached(&mut command, log.clone(), Some(&layout.containerd_pid_file()))
        .context("starting containerd: is it installed? On Debian: apt-get install containerd runc")?;
    let started = base::clock::monotonic();
    while !answers(&socket) {
        // Not `daemon::running`: a process has no command line yet in the moment after its start.
        if let Some(status) = child.try_wait().context("waiting for containerd")? {
            bail!("containerd exited at startup ({status}); the end of its log:\n{}", log.tail(5));
        }
        anyhow::ensure!(started.elapsed() < START_LIMIT, "containerd did not open {} in time:\n{}", socket.display(), log.tail(5));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Runtime::connect(&socket).await.map(drop).with_context(|| format!("containerd does not serve CRI:\n{}", log.tail(5)))
}

fn make_directories(layout: &Layout, network: &NetworkFolders) -> Result<()> {
    // 0711 is containerd's own mode: runc must traverse these for pods in user namespaces.
    let own = [(layout.data.join("containerd"), 0o711), (layout.run.join("containerd"), 0o711), (generated_directory(layout), 0o700)];
    for (directory, mode) in own.into_iter().chain([(network.plugins.clone(), 0o755), (network.config.clone(), 0o755)]) {
        if !directory.is_dir() {
            let made =
                std::fs::create_dir_all(&directory).and_then(|()| std::fs::set_permissions(&directory, PermissionsExt::from_mode(mode)));
            made.with_context(|| format!("creating {}", directory.display()))?;
        }
    }
    Ok(())
}

fn write_hosts(directory: &Path, wanted: &Generated) -> Result<()> {
    for (registry, text) in &wanted.hosts {
        write(&directory.join(registry).join("hosts.toml"), text)?;
    }
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        if !wanted.hosts.contains_key(&*entry.file_name().to_string_lossy()) {
            std::fs::remove_dir_all(entry.path()).with_context(|| format!("removing {}", entry.path().display()))?;
        }
    }
    Ok(())
}

/// Private, because the configuration holds registry and proxy passwords.
fn write(path: &Path, text: &str) -> Result<()> {
    if !std::fs::read_to_string(path).is_ok_and(|known| known == text) {
        pki::files::write(path, text.as_bytes(), 0o600)?;
    }
    Ok(())
}

/// Whether something accepts connections on the socket.
pub fn answers(socket: &Path) -> bool {
    UnixStream::connect(socket).is_ok()
}

fn config_file(layout: &Layout) -> PathBuf {
    layout.data.join("containerd.toml")
}

/// Inside containerd's root, so that every release's `down --delete-data` removes it.
fn generated_directory(layout: &Layout) -> PathBuf {
    layout.data.join("containerd/oxikube")
}

fn hosts_directory(layout: &Layout) -> PathBuf {
    generated_directory(layout).join("certs.d")
}

fn rejection_file(layout: &Layout) -> PathBuf {
    generated_directory(layout).join("rejected")
}

fn last_good_file(layout: &Layout) -> PathBuf {
    generated_directory(layout).join("last-good.json")
}

fn last_good(layout: &Layout) -> Option<Generated> {
    serde_json::from_slice(&std::fs::read(last_good_file(layout)).ok()?).ok()
}

/// True if pods of an earlier start may be left: its containerd was not taken down.
pub fn was_left(layout: &Layout) -> bool {
    layout.has_cluster() && config_file(layout).exists()
}

/// Whether such pods, if there are any, are on the network that is wanted now.
pub fn fits(layout: &Layout, network: &NetworkFolders) -> bool {
    std::fs::read_to_string(config_file(layout)).map_or(true, |text| config::uses_network(&text, network))
}

/// Stops containerd after its pods have been removed.
pub async fn take_down(layout: &Layout) -> Result<bool> {
    let stopped = stop(layout).await?;
    if was_left(layout) {
        std::fs::remove_file(config_file(layout)).context("removing containerd's configuration")?;
    }
    Ok(stopped)
}

/// Stops containerd, if it runs.
pub async fn stop(layout: &Layout) -> Result<bool> {
    kubeadm::daemon::stop(&layout.containerd_pid_file(), "containerd", Duration::from_secs(10)).await
}
