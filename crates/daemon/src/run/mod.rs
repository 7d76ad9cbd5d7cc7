//! The daemon: starts the node's components under the supervisor, and stops or restarts the process.

mod control_plane;
mod exposure;
mod ingress;
mod kms;
pub mod node;
pub mod readiness;
mod version;
mod virtual_ips;
mod witness;
mod worker;

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use base::Tasks;
use node_state::layout::{self, Layout};
use node_state::{Installation, notes};
use steps::{binary, components, fingerprints, process};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::datastore::{self, Datastore};
use crate::ha::conversion;
use crate::supervisor::{Exit, Supervisor};
use crate::{cluster_dns, report_socket, signals};

/// Bounds the rate of a crash loop.
const MINIMUM_LIFETIME: Duration = Duration::from_secs(2);

/// Runs the node until it is told to stop. Pods and the container runtime outlive it.
pub async fn daemon(mut node: Installation) -> Result<()> {
    let (layout, supervisor, tasks) = (node.layout.clone(), Supervisor::default(), Tasks::new());
    let started = base::clock::monotonic();
    // First, so that a daemon that is still starting can be stopped.
    if !process::register_daemon(&layout)? {
        tracing::info!("another process already runs this node");
        return Ok(());
    }
    layout::remove(&layout.failure_file())?;
    notes::clear(&layout);
    steps::managed_runtime::install_proxy(&node);
    components::warnings(&node.config).iter().for_each(|warning| notes::tell(&layout, warning));
    supervisor.update(|report| report.inputs = fingerprints::inputs(&node));
    report_socket::serve(&layout, supervisor.report(), &tasks)?;
    crate::notify::start(&layout, supervisor.report(), &tasks);
    process::set_up(&layout, &tasks);
    tasks.spawn("fault injection", inject_faults(signal(SignalKind::user_defined1())?, layout.clone(), supervisor.clone()));
    let mut datastore = None;
    let exit = tokio::select! {
        biased;
        signal = signals::end() => {
            tracing::info!(signal, "stopping");
            Exit::Signal
        }
        exit = supervisor.exit_requested() => exit,
        Err(error) = start(&mut node, &supervisor, &mut datastore) => Exit::Fatal(format!("{error:#}")),
    };
    supervisor.waiting(node_state::report::Stage::ApiServer, "the daemon is stopping");
    supervisor.failover().stop_fencing().await;
    supervisor.stop(Some(datastore::COMPONENT)).await;
    if let Some(datastore) = datastore {
        if exit == Exit::ConvertDatastore
            && let Err(error) = conversion::convert(&datastore.engine, &mut node).await
        {
            tracing::error!("cannot convert the datastore for high availability: {error:#}");
        }
        datastore.close().await;
    }
    supervisor.stop(None).await;
    tasks.stop();
    binary::keep_own_binary(&layout);
    match exit {
        Exit::Signal => {
            kubeadm::daemon::remove_pid(&layout.pid_file());
            return Ok(());
        }
        Exit::Fatal(cause) => {
            crate::epoch::stop_pods_if_fenced(&node).await;
            bail!(cause)
        }
        Exit::Upgrade => return execute(&node, &binary::installed_binary()?),
        Exit::ConvertDatastore => tracing::info!("restarting as an etcd member"),
        Exit::Restart(reason) => {
            tracing::warn!(reason, "restarting the daemon; pods keep running");
            tokio::time::sleep_until(started + MINIMUM_LIFETIME).await;
        }
    }
    restart(&node)
}

async fn start(node: &mut Installation, supervisor: &Supervisor, datastore: &mut Option<Datastore>) -> Result<()> {
    let since = base::clock::now();
    supervisor.failover().start_fencing(node, supervisor)?;
    steps::permissions::enforce(&node.layout, node.has_managed_runtime())?;
    crate::address_watch::follow(node, supervisor)?;
    crate::clock_watch::start(node, supervisor);
    if node.is_witness() {
        return witness::start(node, supervisor, datastore).await;
    }
    let client = match node.is_control_plane() {
        true => control_plane::start(node, supervisor, datastore).await?,
        false => worker::start(node, supervisor).await?,
    };
    let has_virtual_ips = node.config.api_vip.is_some() || !node.config.load_balancer_pool.is_empty();
    if has_virtual_ips && !crate::epoch::is_active(node) {
        notes::tell(&node.layout, "This restored cluster announces no virtual IPs until it has taken over from its original.");
        crate::epoch::restart_when_active(node, supervisor);
    } else {
        virtual_ips::start(node, &client, supervisor).await?;
    }
    crate::ca_follower::start(node, &client, supervisor).await?;
    cluster_dns::pods::supply_image(node, &client, supervisor);
    readiness::wait(node, &client, supervisor, since).await
}

/// Replaces the process, so that no service manager is needed. `--stored` keeps it from picking up a half-edited configuration file.
pub fn restart(node: &Installation) -> Result<()> {
    let binary = std::env::current_exe().ok().filter(|path| path.exists()).unwrap_or_else(|| "/proc/self/exe".into());
    execute(node, &binary)
}

fn execute(node: &Installation, binary: &std::path::Path) -> Result<()> {
    let mut command = Command::new(binary);
    command.arg0("oxikube").args(node.start_command()).args(node.layout.flags()).args(["--foreground", "--stored"]);
    Err(command.exec()).context("restarting the daemon")
}

/// On SIGUSR1, panics the components that root has named in a file, one per line.
async fn inject_faults(mut signal: Signal, layout: Layout, supervisor: Supervisor) {
    while signal.recv().await.is_some() {
        let inject = || {
            let names = pki::files::read_required(&layout.fault_file())?;
            layout::remove(&layout.fault_file())?;
            names.lines().try_for_each(|name| supervisor.inject_panic(name))
        };
        if let Err(error) = inject() {
            tracing::warn!("ignoring SIGUSR1: {error:#}");
        }
    }
}
