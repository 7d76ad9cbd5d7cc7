//! Decides whether this node owns one address. Pure; times are on the node's own monotonic clock.
//!
//! At most one node is the owner, and only the owner announces the address. Unlike `client::leader`, an owner that cannot renew its
//! Lease does not give up: it becomes a caretaker, which only answers requests, so the address survives a control plane outage.

use std::time::Duration;

const RENEW: Duration = Duration::from_secs(1);
/// How long a write makes its author the owner, from when it was sent.
const VALID: Duration = Duration::from_secs(2);
/// How long a Lease must stay unchanged before another node takes it. It outlasts an etcd election.
pub const EXPIRY: Duration = Duration::from_millis(3300);
/// The same if its holder fails its probes, because an election can commit a dead node's last renewal two seconds late.
/// The margin over `VALID` covers clock drift, so a wrong verdict is safe.
const SHORT_EXPIRY: Duration = Duration::from_millis(2200);
/// After requests have failed for this long, the owner's silence says nothing about the owner.
const OUTAGE: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(200);
pub const REQUEST_TIMEOUT: Duration = Duration::from_millis(1500);

/// One version of the Lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub revision: u64,
    pub is_ours: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    Read,
    /// Names this node as the holder if the Lease still has this revision, or still does not exist.
    Write(Option<u64>),
}

#[derive(Clone, Copy, Debug)]
pub enum Response {
    Read(Option<Record>),
    Written(u64),
    Conflict,
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Standby,
    Owner,
    Caretaker,
}

#[derive(Debug, Default)]
pub struct Election {
    record: Option<Record>,
    unchanged_since: Duration,
    /// False until the first read, and after a request with an unknown outcome.
    is_current: bool,
    owned_until: Option<Duration>,
    sent: Duration,
    not_before: Duration,
    failing_since: Option<Duration>,
}

impl Election {
    pub fn role(&self, now: Duration) -> Role {
        self.owned_until.map_or(Role::Standby, |until| if now < until { Role::Owner } else { Role::Caretaker })
    }

    /// When to send the next request. Only one may be in flight.
    pub fn due(&self, is_holder_down: bool) -> Duration {
        let expiry = if is_holder_down { SHORT_EXPIRY } else { EXPIRY };
        let is_foreign = self.is_current && self.record.is_some_and(|record| !record.is_ours);
        self.not_before.max(if is_foreign { self.unchanged_since + expiry } else { Duration::ZERO })
    }

    pub fn send(&mut self, now: Duration) -> Request {
        self.sent = now;
        if self.is_current { Request::Write(self.record.map(|record| record.revision)) } else { Request::Read }
    }

    pub fn receive(&mut self, response: Response, now: Duration) {
        let failing_since = self.failing_since.take();
        self.is_current = matches!(response, Response::Read(_) | Response::Written(_));
        match response {
            Response::Read(record) => {
                if record != self.record || failing_since.is_some_and(|since| now > since + OUTAGE) {
                    self.adopt(record, now);
                }
            }
            Response::Written(revision) => {
                self.adopt(Some(Record { revision, is_ours: true }), now);
                (self.owned_until, self.not_before) = (Some(self.sent + VALID), self.sent + RENEW);
            }
            Response::Conflict => self.not_before = self.sent + RETRY,
            Response::Failed => (self.failing_since, self.not_before) = (failing_since.or(Some(self.sent)), self.sent + RETRY),
        }
    }

    /// A watch event, which may be older than the last response. `None` is a deletion.
    pub fn observe(&mut self, record: Option<Record>, now: Duration) {
        match record {
            None => self.is_current = false,
            Some(new) if self.record.is_none_or(|known| known.revision < new.revision) => self.adopt(record, now),
            Some(_) => {}
        }
    }

    /// Another host has announced the address.
    pub fn hear_rival(&mut self, now: Duration) {
        self.owned_until.take_if(|until| *until <= now);
    }

    /// Returns the revision of the Lease to delete, so that a successor need not wait for it to expire.
    pub fn resign(self) -> Option<u64> {
        self.record.filter(|record| record.is_ours).map(|record| record.revision)
    }

    fn adopt(&mut self, record: Option<Record>, now: Duration) {
        (self.record, self.unchanged_since) = (record, now);
        self.owned_until.take_if(|_| !record.is_some_and(|record| record.is_ours));
    }
}
