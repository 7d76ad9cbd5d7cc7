//! Chains of iptables as a value, kept in the kernel as their owner wants them: one input for `iptables-restore --noflush` with the chains that
//! differ, and with all of them when somebody else has taken some away. Everybody else's chains and rules stay.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use crate::reconciler::Outcome;
use crate::ruleset::Family;
use crate::{Error, Net, Result};

/// The chains of one owner by table (`nat`, `filter`).
pub type Tables = BTreeMap<&'static str, Table>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// Rules without `-A CHAIN`.
    pub chains: BTreeMap<String, Vec<String>>,
    /// How packets come there: a rule for the front of a chain that is not ours, by that chain's name. They end with `-j OURS`.
    pub jumps: Vec<(&'static str, String)>,
}

/// What the kernel has of a table, by the names of chains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Found {
    /// With the number of their rules.
    chains: BTreeMap<String, usize>,
    /// Rules that lead to one of ours, as they are listed.
    jumps: Vec<(String, String)>,
}

/// One owner's chains in one family.
#[derive(Debug)]
pub struct Chains {
    family: Family,
    is_own: fn(&str) -> bool,
    written: Option<Tables>,
    /// The packet filter's generation at which all was there.
    seen: Option<u32>,
}

/// Where a rule leads. A comment may have such words too, but stands before them.
fn target(rule: &str) -> &str {
    let mut words = rule.rsplit(' ').peekable();
    while let Some(word) = words.next() {
        if words.peek().is_some_and(|before| ["-j", "-g"].contains(before)) {
            return word;
        }
    }
    ""
}

impl Chains {
    /// `is_own` tells the owner's chains by their names: those that are not wanted any more are removed.
    pub fn new(family: Family, is_own: fn(&str) -> bool) -> Self {
        Self { family, is_own, written: None, seen: None }
    }

    pub fn is_disturbed(&self, net: &dyn Net) -> Result<bool> {
        Ok(self.written.is_some() && self.seen != Some(net.filter_generation()?))
    }

    pub fn write(&mut self, net: &dyn Net, wanted: Tables) -> Result<Outcome> {
        let known = self.written.take();
        let generation = net.filter_generation()?;
        // The older iptables is no part of nftables, whose generation says nothing of it.
        let is_quiet = self.seen == Some(generation) && !net.has_legacy_filter(self.family)?;
        let mut found = None;
        if known.is_none() || !is_quiet {
            let listing = self.list(net, wanted.keys())?;
            let is_whole = known.as_ref().is_some_and(|known| known.iter().all(|(name, table)| table.is_whole(&listing[name])));
            found = (!is_whole).then_some(listing);
            self.seen = Some(generation);
        }
        let script = match (&known, &found) {
            (Some(known), None) => difference(known, &wanted),
            (_, Some(found)) => replacement(found, &wanted),
            (None, None) => String::new(),
        };
        if !script.is_empty() {
            net.iptables_restore(self.family, &script)?;
            // Two tables are two steps; whoever came between is looked for at the next write.
            self.seen = None;
        }
        let outcome = match (known.is_some() && found.is_some(), script.is_empty()) {
            (true, _) => Outcome::Restored,
            (false, false) => Outcome::Changed,
            (false, true) => Outcome::Unchanged,
        };
        self.written = Some(wanted);
        Ok(outcome)
    }

    /// Removes all chains of the owner. Without iptables there are none.
    pub fn remove(&mut self, net: &dyn Net, tables: &[&'static str]) -> Result<()> {
        self.written = None;
        let found = match self.list(net, tables.iter()) {
            Err(Error::MissingProgram { .. }) => return Ok(()),
            found => found?,
        };
        let mut script = String::new();
        for (name, found) in found.iter().filter(|(_, found)| !found.chains.is_empty()) {
            let _ = writeln!(script, "*{name}");
            let _ = found.chains.keys().try_for_each(|chain| writeln!(script, ":{chain} - [0:0]"));
            let _ = found.jumps.iter().try_for_each(|(from, rule)| writeln!(script, "-D {from} {rule}"));
            let _ = found.chains.keys().try_for_each(|chain| writeln!(script, "-X {chain}"));
            script.push_str("COMMIT\n");
        }
        if script.is_empty() { Ok(()) } else { net.iptables_restore(self.family, &script) }
    }

    fn list<'t>(&self, net: &dyn Net, tables: impl Iterator<Item = &'t &'static str>) -> Result<BTreeMap<&'static str, Found>> {
        let program = if self.family == Family::Ip6 { "ip6tables-save" } else { "iptables-save" };
        let mut all = BTreeMap::new();
        for table in tables {
            let listing = net.run(program, &["-t", table])?.ok_or(Error::MissingProgram { program, package: "iptables" })?;
            all.insert(*table, self.found(&listing));
        }
        Ok(all)
    }

    fn found(&self, listing: &str) -> Found {
        let mut found = Found::default();
        for line in listing.lines() {
            if let Some(chain) = line.strip_prefix(':').and_then(|rest| rest.split(' ').next()).filter(|chain| (self.is_own)(chain)) {
                found.chains.entry(chain.to_owned()).or_default();
            } else if let Some((chain, rule)) = line.strip_prefix("-A ").and_then(|rest| rest.split_once(' ')) {
                if (self.is_own)(chain) {
                    *found.chains.entry(chain.to_owned()).or_default() += 1;
                } else if (self.is_own)(target(rule)) {
                    found.jumps.push((chain.to_owned(), rule.to_owned()));
                }
            }
        }
        found
    }
}

impl Table {
    fn is_whole(&self, found: &Found) -> bool {
        let own = self.chains.iter().map(|(name, rules)| (name, rules.len()));
        own.eq(found.chains.iter().map(|(name, count)| (name, *count))) && self.jumps.iter().all(|jump| has(found, jump))
    }
}

/// Rules are listed in other words than they are written: a jump is known by where it stands and where it leads.
fn has(found: &Found, (from, rule): &(&'static str, String)) -> bool {
    found.jumps.iter().any(|(chain, listed)| chain == from && target(listed) == target(rule))
}

/// Chains that differ are declared, which empties them, and filled; those that are gone are deleted when nothing leads there any more.
fn table(
    script: &mut String,
    name: &str,
    old: &dyn Fn(&str) -> Option<Vec<String>>,
    gone: &BTreeSet<&String>,
    new: &Table,
    jumps: &[String],
) {
    let changed: Vec<(&String, &Vec<String>)> = new.chains.iter().filter(|(chain, rules)| old(chain).as_ref() != Some(*rules)).collect();
    if changed.is_empty() && gone.is_empty() && jumps.is_empty() {
        return;
    }
    let _ = writeln!(script, "*{name}");
    let _ = changed.iter().map(|(chain, _)| *chain).chain(gone.iter().copied()).try_for_each(|chain| writeln!(script, ":{chain} - [0:0]"));
    for (chain, rules) in changed {
        let _ = rules.iter().try_for_each(|rule| writeln!(script, "-A {chain} {rule}"));
    }
    jumps.iter().for_each(|jump| script.push_str(jump));
    let _ = gone.iter().try_for_each(|chain| writeln!(script, "-X {chain}"));
    script.push_str("COMMIT\n");
}

fn difference(old: &Tables, new: &Tables) -> String {
    let mut script = String::new();
    for (name, wanted) in new {
        let before = old.get(name).cloned().unwrap_or_default();
        let gone = before.chains.keys().filter(|chain| !wanted.chains.contains_key(*chain)).collect();
        let dead = before.jumps.iter().filter(|jump| !wanted.jumps.contains(jump)).map(|(from, rule)| format!("-D {from} {rule}\n"));
        let missing = wanted.jumps.iter().filter(|jump| !before.jumps.contains(jump)).map(|(from, rule)| format!("-I {from} 1 {rule}\n"));
        table(&mut script, name, &|chain| before.chains.get(chain).cloned(), &gone, wanted, &dead.chain(missing).collect::<Vec<_>>());
    }
    script
}

fn replacement(found: &BTreeMap<&'static str, Found>, new: &Tables) -> String {
    let mut script = String::new();
    for (name, wanted) in new {
        let found = found.get(name).cloned().unwrap_or_default();
        let gone: BTreeSet<&String> = found.chains.keys().filter(|chain| !wanted.chains.contains_key(*chain)).collect();
        // One that leads to a chain that goes would keep it.
        let dead = found.jumps.iter().filter(|(_, rule)| gone.iter().any(|chain| *chain == target(rule)));
        let dead = dead.map(|(from, rule)| format!("-D {from} {rule}\n"));
        let missing = wanted.jumps.iter().filter(|jump| !has(&found, jump)).map(|(from, rule)| format!("-I {from} 1 {rule}\n"));
        table(&mut script, name, &|_| None, &gone, wanted, &dead.chain(missing).collect::<Vec<_>>());
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tables(chains: &[(&str, &[&str])]) -> Tables {
        let chains = chains.iter().map(|(name, rules)| ((*name).to_owned(), rules.iter().map(|rule| (*rule).to_owned()).collect()));
        let jumps = vec![("OUTPUT", "-m comment --comment \"ours -j x\" -j OWN-A".to_owned())];
        BTreeMap::from([("nat", Table { chains: chains.collect(), jumps })])
    }

    fn check(script: &str, expected: &[&str]) {
        assert_eq!(script.lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn only_chains_that_differ_are_written() {
        let old = tables(&[("OWN-A", &["-j OWN-B"]), ("OWN-B", &["-j ACCEPT"]), ("OWN-C", &["-j DROP"])]);
        let new = tables(&[("OWN-A", &["-j OWN-D"]), ("OWN-C", &["-j DROP"]), ("OWN-D", &["-j ACCEPT"])]);
        check(
            &difference(&old, &new),
            &[
                "*nat",
                ":OWN-A - [0:0]",
                ":OWN-D - [0:0]",
                ":OWN-B - [0:0]",
                "-A OWN-A -j OWN-D",
                "-A OWN-D -j ACCEPT",
                "-X OWN-B",
                "COMMIT",
            ],
        );
        assert_eq!(difference(&new, &new), "");
    }

    #[test]
    fn what_is_there_already_is_taken_over() {
        let chains = Chains::new(Family::Ip, |name| name.starts_with("OWN-"));
        let listing = "*nat\n:OUTPUT ACCEPT [0:0]\n:OWN-A - [0:0]\n:OWN-OLD - [0:0]\n:DOCKER - [0:0]\n-A OUTPUT -j DOCKER\n\
                       -A OUTPUT -j OWN-OLD\n-A OWN-A -j OWN-OLD\n-A DOCKER -j RETURN\nCOMMIT\n";
        let found = BTreeMap::from([("nat", chains.found(listing))]);
        check(
            &replacement(&found, &tables(&[("OWN-A", &["-j ACCEPT"])])),
            &[
                "*nat",
                ":OWN-A - [0:0]",
                ":OWN-OLD - [0:0]",
                "-A OWN-A -j ACCEPT",
                "-D OUTPUT -j OWN-OLD",
                "-I OUTPUT 1 -m comment --comment \"ours -j x\" -j OWN-A",
                "-X OWN-OLD",
                "COMMIT",
            ],
        );
    }
}
