//! Runs an [`Inquiry`] for each silent node, and acts on its verdict.
//!
//! Every control plane runs it without an election, so the death of a leader costs no time. The verdict is a compare-and-swap on the Lease.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::coordination::v1::Lease;
use api::core::v1::Node;
use base::Tasks;
use client::{Client, Informer, ResourceExt, Selection};
use kube::api::PostParams;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::inquiry::{Inquiry, Verdict};
use super::record::{self, Record};
use super::{Clock, Error, SILENCE, eviction, request};
use crate::Peers;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Catches pods that were bound to the node late, or whose own toleration has ended.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// Bounds the requests after a mass failure.
const MAX_INQUIRIES: usize = 64;

struct Arbiter {
    client: Client,
    peers: Peers,
    nodes: Informer<Node>,
    inquiries: Semaphore,
}

pub fn start(client: Client, nodes: Informer<Node>, peers: Peers, tasks: &Tasks) {
    let mut leases = Informer::start(&record::leases(&client), Selection::default(), tasks).subscribe();
    let (arbiter, group) = (Arc::new(Arbiter { client, peers, nodes, inquiries: Semaphore::new(MAX_INQUIRIES) }), tasks.clone());
    tasks.spawn_critical("fencing arbiter", async move {
        let mut cases = HashMap::new();
        loop {
            let delta = leases.recv().await;
            // Any change of the Lease cancels the case that was based on its previous version.
            drop(cases.remove(&delta.object().name_any()));
            let Some(lease) = delta.current().cloned() else { continue };
            let record = Record::read(&lease);
            if record.as_ref().is_none_or(|record| !record.fenced) {
                arbiter.remove_taint(lease.name_any(), &group);
            }
            if let Some(record) = record {
                let case = group.child();
                cases.insert(lease.name_any(), case.token().drop_guard());
                case.spawn_critical("fencing inquiry", arbiter.clone().follow(lease, record));
            }
        }
    });
}

impl Arbiter {
    /// The node's next heartbeat retries a failure.
    fn remove_taint(&self, name: String, tasks: &Tasks) {
        if self.nodes.get(None, &name).is_some_and(|node| eviction::is_tainted(&node)) {
            let client = self.client.clone();
            tasks.spawn("fencing taint", async move {
                if let Err(error) = eviction::sync_taint(&client, &name).await {
                    tracing::debug!(node = name, %error, "cannot remove the out-of-service taint");
                }
            });
        }
    }

    async fn follow(self: Arc<Self>, lease: Arc<Lease>, record: Record) {
        let name = lease.name_any();
        if !record.fenced {
            sleep(Duration::from_millis(SILENCE)).await;
        }
        let mut failures = 0u32;
        loop {
            let result = match record.fenced {
                true => Box::pin(eviction::evict_fenced(&self.client, &name)).await.map(|()| SWEEP_INTERVAL),
                false => Box::pin(self.inquire(&name, &lease, &record)).await.map(|()| RETRY_INTERVAL),
            };
            failures = if result.is_ok() { 0 } else { failures.saturating_add(1) };
            // Control planes race each other, so a single conflict is normal.
            if let (Err(error), 3) = (&result, failures) {
                tracing::warn!(node = name, %error, "cannot fail over from the node; retrying");
            }
            sleep(result.unwrap_or(RETRY_INTERVAL)).await;
        }
    }

    /// If most nodes are unreachable, it is more likely that this control plane is cut off.
    fn is_down(&self, name: &str) -> bool {
        let unreachable = self.peers.unreachable().borrow().clone();
        unreachable.contains(name) && 2 * unreachable.len() <= self.peers.coverage().0 + 1
    }

    /// Any failed request ends the inquiry, so after an outage a node gets a whole one to return.
    async fn inquire(&self, name: &str, lease: &Lease, record: &Record) -> Result<(), Error> {
        if record.promise.is_none() && !self.is_down(name) {
            return Ok(());
        }
        let _permit = self.inquiries.acquire().await;
        let (leases, clock) = (record::leases(&self.client), Clock::start());
        let (mut inquiry, mut is_down) = (Inquiry::new(clock.now(), name, record.promise.as_ref()), true);
        let verdict = loop {
            if request(leases.get(name)).await?.metadata.resource_version != lease.metadata.resource_version {
                return Ok(());
            }
            is_down &= self.is_down(name);
            if let Some(verdict) = inquiry.verdict(clock.now()) {
                break verdict;
            }
            for neighbor in inquiry.pending() {
                if let Some(heard) = request(leases.get_opt(&neighbor)).await?.as_ref().and_then(Record::read) {
                    inquiry.hear(clock.now(), &neighbor, &heard);
                }
            }
            sleep(POLL_INTERVAL).await;
        };
        match verdict {
            Verdict::Fenced => {
                let mut fenced = lease.clone();
                Record { fenced: true, void_after: record::renew_time(lease), ..record.clone() }.write(&mut fenced);
                request(leases.replace_briefly(name, &PostParams::default(), &fenced)).await.map(drop)
            }
            Verdict::Unproven if is_down => {
                let in_contact = format!("it may still be in contact with {}", inquiry.pending().join(", "));
                eviction::evict_unfenced(&self.client, name, if record.promise.is_some() { &in_contact } else { &record.reason }).await
            }
            Verdict::Unproven => Ok(()),
        }
    }
}
