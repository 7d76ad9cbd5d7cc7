//! Checks that a refused command changed nothing.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

use crate::api::{self, NODES};
use crate::commands::Outcome;
use crate::invariants::Invariant;
use crate::model::World;

const DAEMON: &str = "the daemon's process";
/// A running daemon does not write to these.
const FILES: [&str; 4] = ["/etc/kubernetes", "/var/lib/oxikube/identity.json", "/var/lib/oxikube/settings.json", "/srv"];

type Snapshot = BTreeMap<String, Vec<u8>>;

fn add_files(snapshot: &mut Snapshot, name: &str, path: &Path) {
    snapshot.extend(fs::read(path).ok().map(|bytes| (name.to_owned(), bytes)));
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        add_files(snapshot, &format!("{name}/{}", entry.file_name().display()), &entry.path());
    }
}

impl World<'_> {
    fn snapshot(&self, host: usize) -> Result<Snapshot> {
        let (machine, mut snapshot) = (&self.hosts[host].machine, Snapshot::new());
        FILES.iter().for_each(|path| add_files(&mut snapshot, path, &machine.path(path)));
        snapshot.extend(machine.find_process("--foreground").map(|pid| (DAEMON.to_owned(), pid.to_string().into())));
        if self.has_quorum() {
            let nodes = self.eventually(&format!("{}: the API is available", Invariant::Refusal), || self.api()?.list(NODES))?;
            snapshot
                .extend(nodes.iter().map(|node| (format!("Node {}", api::name(node)), node["spec"]["unschedulable"].to_string().into())));
        }
        Ok(snapshot)
    }

    /// Runs a command that must leave the node as it is, whatever its exit status.
    pub fn without_effect(&mut self, host: usize, line: &str) -> Result<Outcome> {
        self.compare_around(host, line, |_| true)
    }

    /// Runs a command that either succeeds or changes nothing.
    pub fn all_or_nothing(&mut self, host: usize, line: &str) -> Result<Outcome> {
        self.compare_around(host, line, |outcome| !outcome.succeeded)
    }

    /// Runs a command that must fail and change nothing.
    pub fn refused(&mut self, host: usize, line: &str) -> Result<()> {
        ensure!(!self.without_effect(host, line)?.succeeded, "{}: `{line}` reported success", Invariant::Ready);
        Ok(())
    }

    fn compare_around(&mut self, host: usize, line: &str, must_be_equal: fn(&Outcome) -> bool) -> Result<Outcome> {
        let before = self.snapshot(host)?;
        let outcome = self.attempt(host, line)?;
        if !must_be_equal(&outcome) {
            return Ok(outcome);
        }
        let after = self.snapshot(host)?;
        let added = after.keys().filter(|name| !before.contains_key(*name));
        let mut changed: Vec<_> = before.keys().filter(|name| before.get(*name) != after.get(*name)).chain(added).collect();
        // The documented traces of a configuration that passed the checks and then failed to start.
        if outcome.text.contains("was rolled back") && after.contains_key(DAEMON) {
            changed.retain(|name| *name != DAEMON && !name.ends_with(".rejected"));
        }
        ensure!(changed.is_empty(), "{}: `{line}` changed {changed:?}", Invariant::Refusal);
        Ok(outcome)
    }
}
