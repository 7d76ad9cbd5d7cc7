//! A control plane's half of the protocol: the proof that a silent node has stopped its stateful pods. Pure.

use std::collections::BTreeMap;

use super::record::{Promise, Record};
use super::{INQUIRY, Millis, planted};

/// Must start at least [`super::SILENCE`] after the node's record was first seen, and counts only while that record is unchanged.
pub struct Inquiry {
    node: String,
    started: Millis,
    /// When the watchdog has fired, if the lease had expired at the start. `None` without a promise.
    reset: Option<Millis>,
    /// The neighbors that have yet to deny a vouch, with the first sequence number read from each.
    pending: BTreeMap<String, Option<u64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Fenced,
    Unproven,
}

impl Inquiry {
    pub fn new(now: Millis, node: &str, promise: Option<&Promise>) -> Self {
        // The node may stall for almost one timeout between checking its lease and feeding the watchdog.
        let timeouts = if planted("watchdog-not-awaited") { 0 } else { 2 };
        let wait = |promise: &Promise| promise.watchdog_ms.saturating_mul(timeouts).saturating_add(promise.watchdog_ms / 8);
        let pending = promise.iter().flat_map(|promise| &promise.neighbors).map(|name| (name.clone(), None)).collect();
        Self { node: node.to_owned(), started: now, reset: promise.map(|promise| now.saturating_add(wait(promise))), pending }
    }

    pub fn pending(&self) -> Vec<String> {
        self.pending.keys().cloned().collect()
    }

    /// `record` must come from a linearizable read that began after the inquiry did.
    pub fn hear(&mut self, now: Millis, neighbor: &str, record: &Record) {
        let Some(first) = self.pending.get_mut(neighbor) else { return };
        // The next record may have been in flight already. The one after it was composed after the first read.
        let is_fresh = record.sequence.saturating_sub(*first.get_or_insert(record.sequence)) >= 2 || planted("stale-denial");
        if is_fresh && now <= self.started + INQUIRY && record.vouched.as_ref().is_some_and(|names| !names.contains(&self.node)) {
            self.pending.remove(neighbor);
        }
    }

    pub fn verdict(&self, now: Millis) -> Option<Verdict> {
        match self.reset.filter(|_| self.pending.is_empty()) {
            Some(reset) => (now >= reset).then_some(Verdict::Fenced),
            None => (now > self.started + INQUIRY).then_some(Verdict::Unproven),
        }
    }
}
