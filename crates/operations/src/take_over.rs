//! `oxikube take-over`: declares that a cluster which was restored or cloned at a new address replaces its original.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use node_state::epoch::{State, list};
use node_state::{Installation, Layout, layout};
use steps::epoch::{last_known, running};
use steps::{preflight, probe, say};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Options {
    /// Also while the original is running.
    pub force: bool,
    pub dry_run: bool,
}

pub async fn run(layout: &Layout, options: &Options) -> Result<()> {
    preflight::as_root("take-over")?;
    let node = Installation::require(layout)?;
    ensure!(node.is_control_plane(), "this node is a worker. Run `oxikube take-over` on the restored control plane");
    let _lock = node.layout.lock()?;
    node_state::report::Report::fetch(&node.layout).await.context("this node is not running; see `oxikube status`")?;
    probe::readyz(&probe::connect(&node.kubeconfig()).await?).await?;
    let epoch = last_known(&node);
    if epoch.state == State::Active {
        say!("This cluster is not a copy, so there is nothing to take over.");
        return Ok(());
    }
    let (original, live) = (list(&epoch.replaces), list(&running(&node, &epoch.replaces)));
    ensure!(
        options.force || live.is_empty(),
        "the original is still running ({live}). Stop it first, or pass --force to stop it from here"
    );
    if options.dry_run {
        say!("1. supersede the control planes at {original}, which stop serving and keep their data");
        return steps::backups::resume(&node, true);
    }
    layout::write_private(&node.layout.take_over_file(), epoch.number.to_string().as_bytes())?;
    let applied = tokio::time::timeout(TIMEOUT, async {
        while last_known(&node).state != State::Active {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });
    let applied = applied.await;
    layout::remove(&node.layout.take_over_file())?;
    applied.context("the daemon has not stored the change; see `oxikube status`")?;
    say!("This cluster now supersedes the one at {original}. To move a worker here, run the command from `oxikube token` on it.");
    steps::backups::resume(&node, false)
}
