//! The wiring of peer failure detection and fencing, and their lines in `oxikube status`.

use std::future::ready;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use api::core::v1::Node;
use base::Tasks;
use client::leader::ShortLease;
use client::{Client, Informer, LeaderOptions};
use failover::Peers;
use failover::fencing::{self, Agent, Freezer, Status};
use node_state::report::{Check, Health};
use node_state::{Installation, layout};

use crate::access::{self, Access, Part};
use crate::supervisor::{Failover, Supervisor};

const DETECTION: &str = "failure-detection";
const FENCING: &str = "fencing";
const STATUS_INTERVAL: Duration = Duration::from_secs(2);
const NAMES_SHOWN: usize = 5;

/// Only a node that is the whole host may reset it unasked. Test hosts, disposable nodes and containers share theirs.
fn watchdog_device(node: &Installation) -> Option<PathBuf> {
    let is_whole_host = || {
        let is_container = Path::new("/run/systemd/container").exists();
        let has_systemd = std::fs::read_to_string("/proc/1/comm").is_ok_and(|name| name.trim() == "systemd");
        node.layout.data == Path::new(layout::DATA) && has_systemd && host::systemd::manages_this_host() && !is_container
    };
    match node.config.watchdog_device.as_deref() {
        Some("none") => None,
        Some(path) => Some(path.into()),
        None => is_whole_host().then(|| "/dev/watchdog".into()),
    }
}

impl Failover {
    /// Runs before anything that can block: a daemon that crashed has left the watchdog counting.
    pub fn start_fencing(&self, node: &Installation, supervisor: &Supervisor) -> Result<()> {
        let (layout, is_enabled, report) = (&node.layout, node.config.fast_failover, supervisor.report());
        if self.agent.get().is_some() || node.is_witness() || !(is_enabled || layout.fencing_marker().exists()) {
            return Ok(());
        }
        let options = fencing::Options {
            node_name: node.name().to_owned(),
            is_enabled,
            watchdog: watchdog_device(node),
            marker: layout.fencing_marker(),
            freezer: Freezer::new(&layout.cgroup_root(), layout.kubelet()),
            peers: self.peers.clone(),
            has_witness: Box::new(move || report.borrow().members.iter().any(|member| member.name.ends_with("@witness"))),
        };
        let (tasks, supervisor) = (supervisor.essential(FENCING), supervisor.clone());
        let agent = Agent::start(options, &tasks)?;
        let mut status = self.agent.get_or_init(|| agent).status();
        status.mark_changed();
        tasks.spawn("fencing status", async move {
            while status.changed().await.is_ok() {
                let check = fencing_check(&status.borrow_and_update());
                supervisor.publish(FENCING, vec![check]);
            }
        });
        Ok(())
    }

    pub async fn start(&self, node: &Arc<Installation>, access: &Access, nodes: &Informer<Node>, supervisor: &Supervisor) -> Result<()> {
        let client = access.client(Part::Kubelet, node.name());
        self.agent.get().into_iter().for_each(|agent| agent.connect(&client));
        let (own, cache, handle) = (node.clone(), nodes.clone(), supervisor.clone());
        supervisor.start(DETECTION, move |tasks| ready(detect(&own, client.clone(), cache.clone(), handle.clone(), &tasks))).await?;
        let (Access::InProcess(server), true) = (access, node.config.fast_failover) else { return Ok(()) };
        let (admin, nodes, peers) =
            (access::in_process(server, "oxikube", "oxikube", &["system:masters"]), nodes.clone(), self.peers.clone());
        let start = move |tasks: Tasks| {
            fencing::arbiter::start(admin.clone(), nodes.clone(), peers.clone(), &tasks);
            ready(Ok(()))
        };
        supervisor.start("fast-failover", start).await
    }

    pub async fn admit_kubelet(&self, tasks: &Tasks) {
        if let Some(agent) = self.agent.get() {
            agent.admit_kubelet(tasks).await;
        }
    }

    /// Runs before any component stops.
    pub async fn stop_fencing(&self) {
        if let Some(agent) = self.agent.get() {
            agent.stop().await;
        }
    }

    /// `None` if the operator has chosen the election's timers, or turned failure detection off.
    pub fn short_lease(&self, node: &Installation, options: &LeaderOptions) -> Option<ShortLease> {
        let timers = |options: &LeaderOptions| (options.lease_duration, options.renew_deadline, options.retry_period);
        let peers = self.peers.clone();
        let is_alive = move |identity: &str| identity.rsplit_once('_').is_some_and(|(name, _)| peers.is_responding(name));
        (node.config.peer_probe_port != 0 && timers(options) == timers(&LeaderOptions::new("", "", ""))).then(|| ShortLease::new(is_alive))
    }
}

fn detect(node: &Installation, client: Client, nodes: Informer<Node>, supervisor: Supervisor, tasks: &Tasks) -> Result<()> {
    let (peers, port, endpoint) = (supervisor.failover().peers.clone(), node.config.peer_probe_port, node.endpoint()?);
    let options =
        failover::peers::Options { node_name: node.name().to_owned(), port, fallback_port: steps::labels::DNS_PORT, nodes, client };
    let closed = peers.start(options, tasks).err().map(|error| format!("cannot listen on port {port}: {error}. Set --peer-probe-port"));
    closed.iter().for_each(|problem| tracing::warn!("other nodes cannot probe this one: {problem}"));
    let mut hosts = peers.unreachable_hosts();
    tasks.spawn_critical("unreachable API servers", async move {
        while hosts.changed().await.is_ok() {
            let down = hosts.borrow_and_update().clone();
            client::servers::avoid(&endpoint, &|address| down.values().any(|addresses| addresses.contains(&address)));
        }
    });
    tasks.spawn_critical("peer status", async move {
        loop {
            tokio::time::sleep(STATUS_INTERVAL).await;
            supervisor.publish(DETECTION, peer_check(&peers, closed.clone()).into_iter().collect());
        }
    });
    Ok(())
}

fn peer_check(peers: &Peers, closed: Option<String>) -> Option<Check> {
    let ((total, silent), unreachable) = (peers.coverage(), peers.unreachable().borrow().iter().cloned().collect::<Vec<_>>());
    let status = if closed.is_none() && unreachable.is_empty() { Health::Ok } else { Health::Warning };
    let mut parts = vec![format!("{} of {total} answer", total.saturating_sub(silent.len() + unreachable.len()))];
    for (what, names) in [("unreachable", unreachable), ("not reached yet", silent)] {
        parts.extend(names.chunks(NAMES_SHOWN).next().map(|names| format!("{what}: {}", names.join(", "))));
    }
    parts.extend(closed);
    (total > 0).then(|| Check { name: "peers".into(), status, message: parts.join("; ") })
}

fn fencing_check(status: &Status) -> Check {
    let (status, message) = match status {
        Status::Armed => (Health::Ok, "the watchdog is armed".into()),
        Status::Starting => (Health::Warning, "the kubelet waits for the API server to confirm that this node is not fenced".into()),
        Status::Unarmed(reason) => (Health::Warning, format!("stateful pods would not move off this node, because {reason}")),
        Status::Suspended => (Health::Failed, "the kubelet and stateful pods are suspended until the API server responds".into()),
    };
    Check { name: FENCING.into(), status, message }
}
