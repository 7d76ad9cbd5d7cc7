//! The nodes that an upgrade acts on, and waiting for them.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures::StreamExt;
use node_state::{Installation, Layout};
use steps::agent::{self, Info, Peer, Role};
use steps::{preflight, probe, say};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const PARALLELISM: usize = 16;
/// An interrupted run may have left a node restarting.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);

pub struct Options {
    /// Workers to leave out.
    pub skipped: Vec<String>,
    /// For one node to become healthy.
    pub timeout: Duration,
    pub dry_run: bool,
}

pub struct Cluster {
    pub own: Installation,
    pub peers: Vec<Peer>,
}

/// Returns the last error after `timeout`.
pub async fn retry<T>(timeout: Duration, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let started = base::clock::monotonic();
    loop {
        match attempt().await {
            Err(_) if started.elapsed() < timeout => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

pub async fn healthy(peer: &Peer) -> Result<Info> {
    let info = peer.info().await?;
    info.obstacle().map_or(Ok(info), |obstacle| Err(anyhow!("it is not ready: {obstacle}")))
}

impl Cluster {
    pub async fn connect(layout: &Layout, options: &Options) -> Result<Self> {
        preflight::as_root("upgrade")?;
        let own = Installation::require(layout)?;
        ensure!(own.is_control_plane() && !own.is_witness(), "run `oxikube upgrade` on a control plane");
        let admin = probe::connect(&own.kubeconfig()).await?;
        retry(SETTLE_TIMEOUT, async || probe::readyz(&admin).await).await.context("the API server is not ready; see `oxikube status`")?;
        if steps::ca_rotation::is_in_progress(&admin).await? {
            bail!("a CA rotation is in progress. Finish it first: oxikube certificate rotate-ca");
        }
        let mut peers = agent::peers(&own, &admin).await?;
        for name in &options.skipped {
            ensure!(
                peers.iter().any(|peer| peer.name == *name && peer.role == Role::Worker),
                "--skip-node {name}: there is no such worker"
            );
        }
        peers.retain(|peer| peer.role != Role::Worker || !options.skipped.contains(&peer.name));
        Ok(Self { own, peers })
    }

    pub fn members(&self) -> impl Iterator<Item = &Peer> {
        self.peers.iter().filter(|peer| peer.role != Role::Worker)
    }

    /// Asks every node, and reports all problems at once.
    pub async fn survey<T>(&self, ask: impl AsyncFn(&Peer, Info) -> Result<T>) -> Result<Vec<(&Peer, T)>> {
        let (ask, started) = (&ask, base::clock::monotonic());
        let asked = self.peers.iter().map(|peer| async move {
            let settled = retry(SETTLE_TIMEOUT.saturating_sub(started.elapsed()), async || match healthy(peer).await {
                Err(error) if matches!(error.downcast_ref(), Some(agent::CallError::Unsupported)) => Ok(Err(error)),
                result => result.map(Ok),
            });
            (peer, async { ask(peer, settled.await??).await }.await)
        });
        let (mut answers, mut problems) = (Vec::new(), Vec::new());
        for (peer, answer) in futures::stream::iter(asked).buffered(PARALLELISM).collect::<Vec<_>>().await {
            match answer {
                Ok(answer) => answers.push((peer, answer)),
                Err(error) if peer.role == Role::Worker => {
                    problems.push(anyhow!("node {0}: {error:#} (to leave it out: --skip-node {0})", peer.name))
                }
                Err(error) => problems.push(anyhow!("node {}: {error:#}", peer.name)),
            }
        }
        preflight::report("these nodes cannot be upgraded", &problems).context("nothing was changed")?;
        Ok(answers)
    }

    /// Before a restart: with every member healthy, one can stop without costing the quorum.
    pub async fn check_members(&self) -> Result<()> {
        retry(SETTLE_TIMEOUT, async || {
            for member in self.members() {
                healthy(member).await.with_context(|| format!("every etcd member must be healthy, but node {} is not", member.name))?;
            }
            Ok(())
        })
        .await
    }

    pub fn warn_about_downtime(&self) {
        if self.members().count() < 3 {
            say!("With fewer than three etcd members, the API is unavailable while a control plane restarts. Pods keep running.");
        }
    }
}
