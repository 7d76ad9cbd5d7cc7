//! Keeps tables in the packet filter as their owner wants them: writes only differences, and writes all again when somebody else
//! has flushed them (`nft flush ruleset`, a reload of the firewall). Decides nothing about what is in the tables.

use crate::ruleset::{Family, Ruleset, renewal, transaction};
use crate::{Entry, Error, Net, Result};

/// One owner's tables.
#[derive(Debug, Default)]
pub struct TableReconciler {
    /// What was written last; `None` if the kernel's state is not known.
    written: Option<Ruleset>,
    /// The packet filter's generation at which the tables were whole.
    seen: Option<u32>,
}

/// What `TableReconciler::write` found and did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Unchanged,
    Changed,
    /// Somebody else had taken something away.
    Restored,
}

impl TableReconciler {
    /// True if anybody changed the packet filter since the tables were last looked at: time to `write` again. One small question
    /// to the kernel.
    pub fn is_disturbed(&self, net: &dyn Net) -> Result<bool> {
        Ok(self.seen != Some(net.filter_generation()?))
    }

    /// Makes the kernel's tables what `wanted` says. After an error the next call writes all of it.
    pub fn write(&mut self, net: &dyn Net, wanted: Ruleset) -> Result<Outcome> {
        let whole = self.look(net)?;
        let known = self.written.take();
        let lost = known.is_some() && !whole;
        // A difference to tables that are gone would be refused.
        let script = transaction(known.as_ref().filter(|_| whole), &wanted);
        if !script.is_empty() {
            let before = net.filter_generation()?;
            if whole {
                net.nft(&script)?
            } else {
                renew(net, &wanted, &script)?
            }
            // One step is our own change; after more, somebody else may have flushed already.
            let after = net.filter_generation()?;
            self.seen = (after == before.wrapping_add(1)).then_some(after);
        }
        self.written = Some(wanted);
        Ok(match (lost, script.is_empty()) {
            (true, _) => Outcome::Restored,
            (false, false) => Outcome::Changed,
            (false, true) => Outcome::Unchanged,
        })
    }

    /// Changes elements of sets that are apart. Whoever else changes the packet filter meanwhile is still found out.
    pub fn edit_sets(&mut self, net: &dyn Net, family: Family, table: &str, gone: &[Entry], come: &[Entry]) -> Result<()> {
        if gone.is_empty() && come.is_empty() {
            return Ok(());
        }
        let before = net.filter_generation()?;
        let steps = net.edit_sets(family, table, gone, come)?;
        if self.seen == Some(before) {
            self.seen = Some(before.wrapping_add(steps));
        }
        Ok(())
    }

    /// True if the kernel still has what was written.
    fn look(&mut self, net: &dyn Net) -> Result<bool> {
        let Some(written) = &self.written else { return Ok(false) };
        let generation = net.filter_generation()?;
        if self.seen == Some(generation) {
            return Ok(true);
        }
        for table in written {
            let contents = net.filter_outline(table.family, &table.name, &|set| table.is_apart(set))?;
            if !contents.is_some_and(|contents| table.is_whole(&contents)) {
                return Ok(false);
            }
        }
        self.seen = Some(generation);
        Ok(true)
    }
}

/// Writes all of the tables. Sets whose elements are apart keep them, so that nobody is cut off while a program starts again. `replacement` is for where that cannot be.
fn renew(net: &dyn Net, wanted: &Ruleset, replacement: &str) -> Result<()> {
    let (mut script, mut keeps) = (String::new(), false);
    for table in wanted {
        let has_apart = table.sets.values().any(|set| set.is_apart);
        match if has_apart { net.filter_outline(table.family, &table.name, &|_| true)? } else { None } {
            Some(found) => {
                keeps = true;
                script.push_str(&renewal(&found, table));
            }
            None => script.push_str(&transaction(None, std::slice::from_ref(table))),
        }
    }
    match net.nft(&script) {
        Err(Error::Program { message, .. }) if keeps => {
            tracing::info!(message, "cannot adopt an nftables table; recreating it");
            net.nft(replacement)
        }
        written => written,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::FakeNet;
    use crate::ruleset::{Chain, Family, Table};

    fn ruleset(rule: &str) -> Ruleset {
        let chains = BTreeMap::from([("c".to_owned(), Chain { hook: None, rules: vec![rule.to_owned()] })]);
        vec![Table { family: Family::Ip, name: "t".into(), chains, sets: BTreeMap::new() }]
    }

    #[test]
    fn what_somebody_flushed_is_written_again() {
        let net = FakeNet::default();
        let mut keeper = TableReconciler::default();
        let mut write = |rule: &str| keeper.write(&net, ruleset(rule)).unwrap();
        assert_eq!(write("accept"), Outcome::Changed);
        assert_eq!(write("accept"), Outcome::Unchanged);
        assert_eq!(write("drop"), Outcome::Changed);
        net.flush_filter();
        assert_eq!(write("drop"), Outcome::Restored);
        assert_eq!(write("drop"), Outcome::Unchanged);
        assert!(!keeper.is_disturbed(&net).unwrap());
        net.flush_filter();
        assert!(keeper.is_disturbed(&net).unwrap());
    }
}
