//! Connects one address's election to its Lease and to the LAN.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::coordination::v1::{Lease, LeaseSpec};
use api::meta::v1::{MicroTime, ObjectMeta};
use base::{Boxed, Tasks};
use client::{Api, Informer, Selection};
use kube::api::{DeleteParams, PostParams, Preconditions};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep_until, timeout};

use crate::election::{EXPIRY, Election, REQUEST_TIMEOUT, Record, Request, Response, Role};
use crate::frames::Frame;
use crate::lan::Responder;

/// Announcements can be lost, so they repeat, at intervals that grow from the first to the second of these.
const ANNOUNCE: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(5)];

pub struct Candidate {
    pub node: String,
    pub lease: String,
    pub leases: Api<Lease>,
    pub responder: Responder,
    pub unreachable: watch::Receiver<Arc<BTreeSet<String>>>,
}

fn holder(lease: &Lease) -> &str {
    lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref()).unwrap_or_default()
}

fn record(lease: &Lease, node: &str) -> Record {
    Record {
        revision: lease.metadata.resource_version.as_ref().and_then(|version| version.parse().ok()).unwrap_or_default(),
        is_ours: holder(lease) == node,
    }
}

impl Candidate {
    /// Competes until `resign` is sent. If it is only dropped, the Lease stays: a daemon that restarts quickly keeps the address,
    /// and with it the connections that pass through the node.
    pub async fn run(self, resign: oneshot::Receiver<()>, tasks: Tasks) {
        let informer = Informer::start(&self.leases, Selection::new(format!("metadata.name={}", self.lease), ""), &tasks);
        let ((sender, events), node, mut election) = (watch::channel(None), self.node.clone(), Election::default());
        informer.on_change(move |delta| _ = sender.send_replace(delta.current().map(|lease| record(lease, &node))));
        let has_resigned = tokio::select! {
            () = self.compete(&mut election, &informer, events) => false,
            sent = resign => sent.is_ok(),
        };
        tasks.stop();
        if let Some(revision) = election.resign().filter(|_| has_resigned) {
            let params = DeleteParams::default().preconditions(Preconditions { resource_version: Some(revision.to_string()), uid: None });
            // If this fails, the Lease expires.
            _ = timeout(REQUEST_TIMEOUT, self.leases.delete(&self.lease, &params)).await;
        }
    }

    async fn compete(&self, election: &mut Election, cache: &Informer<Lease>, mut events: watch::Receiver<Option<Record>>) {
        let start = base::clock::monotonic();
        // Spreads the addresses over the nodes, and makes most of them see the winner before they write.
        let jitter = Duration::from_millis(rand::random_range(0..100));
        let (mut role, mut announced, mut interval) = (Role::Standby, start, Duration::ZERO);
        let mut in_flight: Option<Boxed<'_, Response>> = None;
        let mut unreachable = self.unreachable.clone();
        loop {
            let is_holder_down = cache.list().iter().any(|lease| unreachable.borrow().contains(holder(lease)));
            let is_idle = in_flight.is_none();
            let mut requester = None;
            tokio::select! {
                () = sleep_until(start + election.due(is_holder_down) + jitter), if is_idle => {
                    in_flight = Some(Box::pin(self.send(election.send(start.elapsed()))));
                }
                Some(response) = async { Some(in_flight.as_mut()?.await) } => {
                    in_flight = None;
                    election.receive(response, start.elapsed());
                }
                Ok(()) = events.changed() => election.observe(*events.borrow_and_update(), start.elapsed()),
                Ok(()) = unreachable.changed() => {}
                frame = self.responder.receive() => match frame {
                    Some(Frame::Request(from)) => requester = Some(from),
                    Some(Frame::Claim(mac)) => {
                        election.hear_rival(start.elapsed());
                        if election.role(start.elapsed()) == Role::Owner && interval == ANNOUNCE[1] {
                            tracing::warn!(lease = self.lease, %mac, "another host uses this virtual IP");
                        }
                        interval = ANNOUNCE[0];
                    }
                    None => {}
                },
                () = sleep_until(announced + interval), if role == Role::Owner => {}
            }
            if std::mem::replace(&mut role, election.role(start.elapsed())) != role {
                tracing::info!(lease = self.lease, ?role, "this node's role for a virtual IP changed");
                interval = Duration::ZERO;
            }
            if requester.is_some() && role != Role::Standby {
                self.responder.send(requester);
            }
            if role == Role::Owner && announced.elapsed() >= interval {
                self.responder.send(None);
                (announced, interval) = (base::clock::monotonic(), (interval * 2).clamp(ANNOUNCE[0], ANNOUNCE[1]));
            }
        }
    }

    async fn send(&self, request: Request) -> Response {
        match timeout(REQUEST_TIMEOUT, self.call(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(kube::Error::Api(status))) if status.is_conflict() || status.is_already_exists() => Response::Conflict,
            outcome => {
                tracing::debug!(lease = self.lease, ?outcome, "cannot read or write the Lease of a virtual IP");
                Response::Failed
            }
        }
    }

    async fn call(&self, request: Request) -> kube::Result<Response> {
        let Request::Write(revision) = request else {
            return Ok(Response::Read(self.leases.get_opt(&self.lease).await?.map(|lease| record(&lease, &self.node))));
        };
        let spec = LeaseSpec {
            holder_identity: Some(self.node.clone()),
            lease_duration_seconds: EXPIRY.as_secs().try_into().ok(),
            renew_time: Some(MicroTime(base::clock::now())),
            ..LeaseSpec::default()
        };
        let resource_version = revision.map(|revision| revision.to_string());
        let lease =
            Lease { metadata: ObjectMeta { name: Some(self.lease.clone()), resource_version, ..ObjectMeta::default() }, spec: Some(spec) };
        let receipt = match revision {
            Some(_) => self.leases.replace_briefly(&self.lease, &PostParams::default(), &lease).await?,
            None => self.leases.create_briefly(&PostParams::default(), &lease).await?,
        };
        Ok(Response::Written(receipt.revision()))
    }
}
