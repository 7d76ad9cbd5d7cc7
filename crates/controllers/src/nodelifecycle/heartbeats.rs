//! Decides which nodes have stopped sending heartbeats. A stale cache, an unreachable API server or a pause of this process is not
//! held against a node.

use std::sync::Arc;
use std::time::Duration;

use api::coordination::v1::Lease;
use api::core::v1::Node;
use api::features::Gate;
use base::hash::HashMap;
use client::{Api, Informer};
use jiff::Timestamp;
use kube::api::ListParams;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Settings;
use crate::common::nodes;
use crate::context::Context;

const NAMESPACE: &str = "kube-node-lease";
/// The time that kubelets get after an outage of the control plane: two renewal intervals.
const RECOVERY: Duration = Duration::from_secs(20);

pub struct Heartbeats {
    pub leases: Informer<Lease>,
    /// Verifies the cache. `None` if NodeControllerLeaseCircuitBreaker is turned off.
    live: Option<Api<Lease>>,
    /// By node UID.
    records: Mutex<HashMap<String, Record>>,
    /// When the last pass ended.
    last_pass: Mutex<Option<Instant>>,
    settings: Settings,
}

struct Record {
    renewed: Option<Timestamp>,
    /// The renewal that the API server last reported, which may be ahead of the cache.
    verified: Option<Timestamp>,
    reported: Option<Timestamp>,
    deadline: Instant,
    is_listed: bool,
}

fn renewal(lease: &Lease) -> Option<Timestamp> {
    Some(lease.spec.as_ref()?.renew_time.as_ref()?.0)
}

impl Heartbeats {
    pub fn new(context: &Context, settings: Settings) -> Self {
        let gate = Gate::NodeControllerLeaseCircuitBreaker;
        let verifies = context.features.has(gate) || gate.spec(context.features.release()).is_none();
        // The controller manager may list Leases in every release; this controller's own role may not read them in older ones.
        let live = verifies.then(|| Api::namespaced(context.root(), NAMESPACE));
        Self { leases: context.informer(), live, records: Mutex::default(), last_pass: Mutex::default(), settings }
    }

    /// Those of all nodes whose grace period has ended, according to the caches.
    pub fn overdue<'a>(&self, all: &'a [Arc<Node>]) -> Vec<&'a Arc<Node>> {
        let (now, mut records) = (base::clock::monotonic(), self.records.lock());
        let was_paused = self.last_pass.lock().is_some_and(|last| now > last + self.settings.monitor_period + RECOVERY);
        let is_overdue = |node: &&Arc<Node>| {
            let renewed = self.leases.get(Some(NAMESPACE), node.metadata.name.as_deref().unwrap_or_default()).as_deref().and_then(renewal);
            // Only the kubelet's own reports count: this controller writes Unknown itself without touching the heartbeat time.
            let reported = nodes::ready(node).and_then(|ready| ready.last_heartbeat_time.as_ref()).map(|time| time.0);
            let grace = if renewed.or(reported).is_some() { self.settings.grace_period } else { self.settings.startup_grace_period };
            let fresh = || Record { renewed, verified: renewed, reported, deadline: now + grace, is_listed: true };
            let record = records.entry_ref(node.metadata.uid.as_deref().unwrap_or_default()).or_insert_with(fresh);
            if (record.renewed, record.reported) != (renewed, reported) {
                *record = fresh();
            } else if was_paused {
                record.deadline = record.deadline.max(now + RECOVERY);
            }
            record.is_listed = true;
            now > record.deadline
        };
        let overdue = all.iter().filter(is_overdue).collect();
        records.retain(|_, record| std::mem::take(&mut record.is_listed));
        overdue
    }

    pub fn end_pass(&self) {
        *self.last_pass.lock() = Some(base::clock::monotonic());
    }

    /// Whether the API server confirms that an overdue node has not renewed its Lease.
    pub async fn is_silent(&self, node: &Node) -> bool {
        let Some(live) = &self.live else { return true };
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let listed = live.list(&ListParams::default().fields(&format!("metadata.name={name}"))).await;
        let (now, mut records) = (base::clock::monotonic(), self.records.lock());
        let Some(record) = records.get_mut(node.metadata.uid.as_deref().unwrap_or_default()) else { return false };
        match listed.map(|list| list.items.first().and_then(renewal)) {
            Ok(renewed) if renewed.is_none() || renewed == record.verified => return true,
            Ok(renewed) => (record.verified, record.deadline) = (renewed, now + self.settings.grace_period),
            Err(error) => {
                tracing::warn!(node = name, %error, "cannot read a node's Lease; leaving its conditions unchanged");
                record.deadline = now + RECOVERY;
            }
        }
        false
    }
}
