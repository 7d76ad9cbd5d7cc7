//! The record of a run, and its readable form.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::object::{Object, items, text};
use crate::process::Process;
use crate::world::now;

const SHOWN_WRITES: usize = 25;
const SHOWN_FAULTS: usize = 10;

/// The sender of a request.
#[derive(Clone)]
pub struct Actor {
    pub process: &'static Process,
    /// The last part of the user name, such as `job-controller`.
    pub name: Arc<str>,
    pub sent: Duration,
    pub is_eviction: bool,
}

impl Actor {
    pub fn new(process: &'static Process, name: Arc<str>) -> Self {
        Self { process, name, sent: now(), is_eviction: false }
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", if self.is_eviction { "eviction" } else { &self.name }, self.process.host.name)
    }
}

/// A committed change of one object.
pub struct Write {
    pub actor: Actor,
    pub old: Option<Arc<Object>>,
    /// The new state, or the last state of a removed object.
    pub object: Arc<Object>,
    pub is_removal: bool,
}

impl Write {
    pub fn is_by(&self, name: &str) -> bool {
        *self.actor.name == *name
    }

    /// Whether this write made `test` true.
    pub fn begins(&self, test: impl Fn(&Object) -> bool) -> bool {
        test(&self.object) && !self.old.as_deref().is_some_and(test)
    }

    /// Whether `test` was true, and this write made it false or removed the object.
    pub fn ends(&self, test: impl Fn(&Object) -> bool) -> bool {
        self.old.as_deref().is_some_and(&test) && (self.is_removal || !test(&self.object))
    }

    /// The first effect of a delete request.
    pub fn is_deletion(&self) -> bool {
        self.ends(|object| !object.is_terminating())
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match &self.old {
            None => "creates",
            Some(_) if self.is_removal => "removes",
            Some(_) if self.is_deletion() => "deletes",
            Some(_) => "updates",
        };
        write!(f, "{} {verb} {}", self.actor, self.object)?;
        let (old, new) = (self.old.as_deref().map(fields).unwrap_or_default(), fields(&self.object));
        new.iter().filter(|(name, value)| old.get(*name) != Some(value)).try_for_each(|(name, value)| write!(f, " {name}={value}"))?;
        old.keys().filter(|name| !new.contains_key(*name)).try_for_each(|name| write!(f, " -{name}"))
    }
}

/// The fields that explain most failures.
fn fields(object: &Object) -> BTreeMap<String, String> {
    const SPEC: &str = "replicas nodeName volumeName storageClassName claimRef/name clusterIP ports/0/nodePort unschedulable taints/0/key \
        suspend paused minAvailable completions parallelism strategy updateStrategy podManagementPolicy minReadySeconds hard";
    const STATUS: &str = "phase reason podIP nominatedNodeName availableReplicas numberAvailable observedGeneration succeeded failed \
        uncountedTerminatedPods disruptionsAllowed currentHealthy disruptedPods used";
    let mut fields = BTreeMap::new();
    for (part, paths) in [(&object.spec, SPEC), (&object.status, STATUS), (object.container(), "image resources/requests/cpu")] {
        let found = paths.split(' ').filter_map(|path| Some((path, part.pointer(&format!("/{path}"))?)));
        fields.extend(found.map(|(path, value)| (path.to_owned(), value.to_string().replace('"', ""))));
    }
    let is_shown = |condition: &&Value| !matches!(object.kind.as_str(), "Pod" | "Node") || condition["type"] == "Ready";
    let conditions = items(&object.status["conditions"]).iter().filter(is_shown);
    fields.extend(conditions.map(|condition| (text(&condition["type"]).into(), text(&condition["status"]).into())));
    let owners: Vec<&str> = object.meta.owner_references.iter().map(|owner| owner.name.as_str()).collect();
    fields.extend([("owners".into(), owners.join(",")), ("finalizers".into(), object.meta.finalizers.join(","))]);
    fields.extend(object.claim_name().map(|name| ("claim".into(), name.into())));
    fields.retain(|_, value| !value.is_empty());
    fields
}

pub enum Entry {
    Write(Write),
    /// A mutating request that failed, as its sender saw it.
    Failed(String),
    Fault(String),
}

#[derive(Default)]
pub struct History {
    entries: Vec<(Duration, Entry)>,
    hasher: DefaultHasher,
    pub commits: u64,
}

impl History {
    pub fn push(&mut self, entry: Entry) {
        self.entries.push((now(), entry));
    }

    /// Covers the time and every byte of every commit.
    pub fn digest(&mut self, key: &str, value: Option<&[u8]>) {
        (now(), key, value).hash(&mut self.hasher);
        self.commits += 1;
    }

    pub fn fingerprint(&self) -> u64 {
        self.hasher.finish()
    }

    pub fn full(&self) -> Vec<String> {
        self.entries.iter().map(line).collect()
    }

    /// The last faults, and the last writes that mention one of the subjects.
    pub fn excerpt(&self, subjects: &[String]) -> Vec<String> {
        let (mut faults, mut writes) = (0..SHOWN_FAULTS, 0..SHOWN_WRITES);
        let is_shown = |entry: &&(Duration, Entry)| match entry.1 {
            Entry::Fault(_) => faults.next().is_some(),
            _ => !writes.is_empty() && subjects.iter().any(|subject| line(entry).contains(subject)) && writes.next().is_some(),
        };
        let mut lines: Vec<String> = self.entries.iter().rev().filter(is_shown).map(line).collect();
        lines.reverse();
        lines
    }
}

fn line((time, entry): &(Duration, Entry)) -> String {
    let time = time.as_secs_f64();
    match entry {
        Entry::Write(write) => format!("{time:9.3}s   {write}"),
        Entry::Failed(text) => format!("{time:9.3}s x {text}"),
        Entry::Fault(text) => format!("{time:9.3}s ! {text}"),
    }
}
