//! Decides what a restore, a quorum recovery or a migration does to this host.

use std::fmt;
use std::path::PathBuf;

use super::Refusal;

/// The observed host, compared with what is being restored.
#[derive(Clone, Debug, Default)]
pub struct Host {
    /// Existing data that would be replaced.
    pub conflicts: Vec<PathBuf>,
    /// Other members of this node's etcd cluster that are still running.
    pub live_peers: Vec<String>,
    pub is_running: bool,
    /// Pods on this host belong to another node or cluster, or may use volumes that get replaced.
    pub has_stale_pods: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    StopDaemon,
    StopNode,
    Replace,
    Start,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::StopDaemon => "stop the daemon, leaving pods running",
            Self::StopNode => "stop the daemon and this node's pods",
            Self::Replace => "install the datastore, certificates and configuration, keeping what they replace",
            Self::Start => "start this node as the cluster's only control plane",
        })
    }
}

pub fn plan(host: &Host, force: bool) -> Result<Vec<Step>, Refusal> {
    if !host.live_peers.is_empty() {
        return Err(Refusal::PeersRunning(host.live_peers.join(", ")));
    }
    if let Some(path) = host.conflicts.first().filter(|_| !force) {
        return Err(Refusal::WouldOverwrite(path.clone()));
    }
    let stop = if host.has_stale_pods { Some(Step::StopNode) } else { host.is_running.then_some(Step::StopDaemon) };
    Ok(stop.into_iter().chain([Step::Replace, Step::Start]).collect())
}

#[cfg(test)]
mod tests {
    use super::Step::*;

    use super::*;

    #[test]
    fn restore_cases() {
        let running = || Host { conflicts: vec!["store".into()], is_running: true, ..Host::default() };
        for (name, host, force, expected) in [
            ("new host", Host::default(), false, Ok(vec![Replace, Start])),
            ("existing data", running(), false, Err(Refusal::WouldOverwrite("store".into()))),
            ("in place", running(), true, Ok(vec![StopDaemon, Replace, Start])),
            ("with volumes", Host { has_stale_pods: true, ..running() }, true, Ok(vec![StopNode, Replace, Start])),
            ("split brain", Host { live_peers: vec!["b".into()], ..running() }, true, Err(Refusal::PeersRunning("b".into()))),
        ] {
            assert_eq!(plan(&host, force), expected, "{name}");
        }
    }
}
