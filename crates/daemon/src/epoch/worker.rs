//! A worker records its cluster's epoch, and restarts into the next one after a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::Client;
use node_state::epoch::{Epoch, Record, State};
use node_state::report::Check;
use node_state::{Installation, servers};
use steps::epoch::peers::{self, Statement};
use steps::epoch::rules;

use super::{COMPONENT, record};
use crate::clock_watch::{StepDetector, can_start};
use crate::supervisor::{Exit, Supervisor};

const INTERVAL: Duration = Duration::from_secs(5);

pub fn start(node: &Arc<Installation>, client: &Client, supervisor: &Supervisor) {
    let (node, client, handle) = (node.clone(), client.clone(), supervisor.clone());
    supervisor.keep(COMPONENT, move || follow(node.clone(), client.clone(), handle.clone()));
}

async fn follow(node: Arc<Installation>, client: Client, supervisor: Supervisor) {
    let mut clocks = BTreeMap::<_, StepDetector>::new();
    loop {
        let known = Record::read(&node).unwrap_or_default();
        let response = peers::ask(&client, node.identity.cluster_id.as_deref()).await;
        let is_own = |other: &Epoch| known.epoch.as_ref().map_or(other.state != State::Copy, |own| own.number == other.number);
        let mut problem = None;
        match response {
            Ok(None) => {}
            Ok(Some(statement)) if is_own(&statement.epoch) => {
                if clocks.entry(statement.server).or_default().has_stepped_back(statement.time) && can_start(&node) {
                    supervisor.exit(Exit::Restart("the control plane's clock was set back".into()));
                }
                adopt(&node, &known, &statement);
                if known.epoch.is_none() {
                    node.register_servers();
                }
                if !statement.has_quorum {
                    search(&node, &known, &supervisor).await;
                }
            }
            other => {
                problem = other.ok().flatten().map(|statement| mismatch(&statement));
                search(&node, &known, &supervisor).await;
            }
        }
        supervisor.publish(COMPONENT, problem.into_iter().collect());
        tokio::time::sleep(INTERVAL).await;
    }
}

fn mismatch(statement: &Statement) -> Check {
    let text = format!(
        "the API server at {} is in another epoch, and this node does not follow it. To move the node to a restored cluster, run the command \
         from its `oxikube token` here",
        statement.server
    );
    Check::warning(COMPONENT, text)
}

fn adopt(node: &Installation, known: &Record, statement: &Statement) {
    record(node, |record| {
        // A join command may have moved the node meanwhile.
        if record.epoch == known.epoch {
            (record.epoch, record.notice) = (Some(statement.epoch.clone()), statement.notice.clone());
        }
    });
}

/// While its own epoch does not respond: looks for a successor, and notifies superseded members in the control plane's place.
async fn search(node: &Installation, known: &Record, supervisor: &Supervisor) {
    let Some((own, joined)) = known.epoch.as_ref().zip(node.identity.joined.as_ref()) else { return };
    let addresses: BTreeSet<_> =
        own.control_planes.iter().map(ToString::to_string).chain(client::servers::authority(&joined.server)).collect();
    let responses = peers::survey(node, addresses.into_iter().collect()).await;
    if let Some((address, statement)) = rules::for_worker(own, &responses) {
        servers::remember(&node.layout, &joined.endpoint, std::slice::from_ref(address));
        adopt(node, known, statement);
        // The restart registers a node that the backup lacks, and replaces caches and tokens.
        supervisor.exit(Exit::Restart(format!("the cluster was restored at {address}")));
    } else if let Some((address, _)) = responses.iter().find(|(_, statement)| rules::is_served(own, statement)) {
        // It may have been down when the list of API servers was last updated.
        let mut listed = servers::recall(&node.layout, &joined.endpoint);
        if !listed.contains(address) {
            listed.push(address.clone());
            servers::remember(&node.layout, &joined.endpoint, &listed);
        }
    } else if let Some(notice) = &known.notice {
        peers::notify(node, &own.replaces, notice).await;
    }
}
