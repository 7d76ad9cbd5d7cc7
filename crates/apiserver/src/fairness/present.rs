//! Who waits or runs in a priority level now, and how many did: for people who look into an overloaded server.

use std::sync::Arc;

use hashbrown::HashMap;
use jiff::Timestamp;

use super::flows::Flow;
use super::width::Width;
use crate::auth::Attributes;

#[derive(Default)]
pub struct Present {
    next: u64,
    requests: HashMap<u64, Request>,
    pub tally: Tally,
}

impl Present {
    /// In the order in which they came.
    pub fn requests(&self) -> Vec<Request> {
        let mut requests: Vec<_> = self.requests.iter().collect();
        requests.sort_unstable_by_key(|(id, _)| **id);
        requests.into_iter().map(|(_, request)| request.clone()).collect()
    }
}

/// Since the level is there.
#[derive(Clone, Copy, Default)]
pub struct Tally {
    pub dispatched: u64,
    pub rejected: u64,
    pub timed_out: u64,
    pub cancelled: u64,
}

#[derive(Clone)]
pub struct Request {
    pub flow: Arc<Flow>,
    pub width: Width,
    pub arrived: Timestamp,
    /// `None`: it waits.
    pub started: Option<Timestamp>,
    /// The queue in which it waits or has waited.
    pub line: Option<u32>,
    /// One after the other, and how long each is: every request pays for this.
    texts: (String, [usize; 4]),
}

impl Request {
    /// Its flow's distinguisher, its user, verb and path.
    pub fn texts(&self) -> [&str; 4] {
        let mut rest = self.texts.0.as_str();
        self.texts.1.map(|length| {
            let text;
            (text, rest) = rest.split_at(length);
            text
        })
    }
}

/// Stands for a request as long as it is there.
pub struct Entry {
    flow: Arc<Flow>,
    id: u64,
    is_called: bool,
}

impl Entry {
    /// `runs`: it need not wait.
    pub fn new(flow: &Arc<Flow>, asked: &Attributes<'_>, width: Width, runs: bool) -> Self {
        let (texts, arrived) = ([flow.distinguisher(asked), &asked.user.name, asked.verb, asked.path], base::clock::now());
        let texts = (texts.concat(), texts.map(str::len));
        let request = Request { flow: flow.clone(), width, arrived, started: runs.then_some(arrived), line: None, texts };
        let mut present = flow.level.present.lock();
        let id = present.next;
        present.next += 1;
        present.tally.dispatched += u64::from(runs);
        present.requests.insert(id, request);
        Self { flow: flow.clone(), id, is_called: runs }
    }

    pub fn waits(&self, line: u32) {
        if let Some(request) = self.flow.level.present.lock().requests.get_mut(&self.id) {
            request.line = Some(line);
        }
    }

    pub fn runs(&mut self) {
        self.is_called = true;
        let present = &mut *self.flow.level.present.lock();
        present.tally.dispatched += 1;
        if let Some(request) = present.requests.get_mut(&self.id) {
            request.started = Some(base::clock::now());
        }
    }

    /// The server's own word, unlike that of a client who goes away.
    pub fn refused(mut self, count: impl FnOnce(&mut Tally)) {
        self.is_called = true;
        count(&mut self.flow.level.present.lock().tally);
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let present = &mut *self.flow.level.present.lock();
        present.tally.cancelled += u64::from(!self.is_called);
        present.requests.remove(&self.id);
    }
}
