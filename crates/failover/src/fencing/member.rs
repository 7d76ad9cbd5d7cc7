//! A node's half of the protocol: what it promises, when it must suspend its pods, and when it may feed the watchdog. Pure.

use std::collections::BTreeMap;

use super::record::{Promise, Record};
use super::{API_LOST, LEASE, Millis, VOUCH_MEMORY, planted};

pub struct Member {
    /// The kubelet is stopped, and no stateful pod runs under a promise.
    is_suspended: bool,
    /// Every promise that the stored record may contain: a write without a response may have committed.
    promises: Vec<Promise>,
    /// When the last acknowledged heartbeat was sent.
    acknowledged: Option<Millis>,
    expires: Millis,
    vouched: BTreeMap<String, Millis>,
}

impl Member {
    /// Time starts at zero. `inherits_promise`: the previous process ended without withdrawing its promise.
    pub fn new(inherits_promise: bool) -> Self {
        let is_suspended = !inherits_promise || planted("restart-forgets-promise");
        let promises = if is_suspended { Vec::new() } else { vec![Promise::default()] };
        Self { is_suspended, promises, acknowledged: None, expires: 0, vouched: BTreeMap::new() }
    }

    pub fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    pub fn needs_watchdog(&self) -> bool {
        !self.is_suspended && !self.promises.is_empty()
    }

    /// While this is true, the watchdog must not be fed. Only [`Self::suspended`] ends it.
    pub fn must_suspend(&self, now: Millis) -> bool {
        self.needs_watchdog() && now >= self.expires
    }

    pub fn expire(&mut self) {
        self.expires = 0;
    }

    pub fn suspended(&mut self) {
        self.is_suspended = true;
    }

    /// True once the stored record has no promise, so that the node cannot be declared fenced while it resumes.
    pub fn may_resume(&self) -> bool {
        self.is_suspended && self.promises.is_empty() && (self.acknowledged.is_some() || planted("boot-without-heartbeat"))
    }

    pub fn resumed(&mut self) {
        self.is_suspended = false;
    }

    fn has_api(&self, now: Millis) -> bool {
        self.acknowledged.is_some_and(|sent| now < sent + API_LOST)
    }

    /// The record to replace `stored` with; `None` if the node must suspend first. The watchdog must be armed before `offer` is passed.
    pub fn heartbeat(&mut self, now: Millis, stored: &Record, offer: Option<Promise>) -> Option<Record> {
        // The node can only be running if its clock and watchdog stood still, as in a paused VM.
        if stored.fenced {
            self.expire();
        }
        if self.must_suspend(now) {
            return None;
        }
        let promise = match offer.filter(|_| !self.is_suspended) {
            Some(_) if !self.has_api(now) => self.promises.last().cloned(),
            offer => offer,
        };
        if promise.as_ref() != self.promises.last() && !planted("unacknowledged-promise-ignored") {
            self.promises.extend(promise.clone());
        }
        self.vouched.retain(|_, time| now < *time + VOUCH_MEMORY);
        let vouched = (now >= VOUCH_MEMORY).then(|| self.vouched.keys().cloned().collect());
        Some(Record { sequence: stored.sequence.wrapping_add(1), promise, vouched, ..Record::default() })
    }

    pub fn acknowledge(&mut self, now: Millis, sent: Millis, record: &Record) {
        if !self.must_suspend(now) {
            self.promises = record.promise.iter().cloned().collect();
            self.acknowledged = Some(sent);
            self.expires = self.expires.max(sent + LEASE);
        }
    }

    fn is_neighbor(&self, name: &String) -> bool {
        self.needs_watchdog() && self.promises.iter().all(|promise| promise.neighbors.contains(name))
    }

    pub fn neighbors_to_ask(&self, now: Millis) -> Vec<String> {
        let promise = self.promises.first().filter(|_| !self.has_api(now));
        promise.iter().flat_map(|promise| &promise.neighbors).filter(|name| self.is_neighbor(name)).cloned().collect()
    }

    pub fn vouched_by(&mut self, now: Millis, asked: Millis, neighbor: &String) {
        if self.is_neighbor(neighbor) && now < self.expires {
            self.expires = self.expires.max(asked + LEASE);
        }
    }

    /// Returns whether this node vouches for another.
    pub fn vouch_for(&mut self, now: Millis, name: &str) -> bool {
        let grants = !self.has_api(now);
        if grants && !planted("vouch-not-reported") {
            self.vouched.insert(name.to_owned(), now);
        }
        grants
    }
}
