//! Brings the kernel in step with a snapshot: the rules, then the tracked connections that the old rules have left.

use std::collections::BTreeSet;
use std::net::IpAddr;

use host::iptables::Chains;
use host::reconciler::Outcome;
use host::ruleset::{Family, removal};
use host::{Net, TableReconciler};

use crate::compile::{Mode, Settings, TABLE, compile};
use crate::flows::Frontends;
use crate::iptables;
use crate::model::{PortKey, Protocol, Snapshot};
use crate::sets::{self, Edit, FAMILIES, Sets};

/// Ports of Services; `None` stands for all.
pub type Changed<'a> = Option<&'a BTreeSet<PortKey>>;

/// What is in the kernel, as far as this process knows.
pub struct Writer {
    rules: TableReconciler,
    /// Of the mode nftables: most Services, and whether the kernel is known to have them.
    sets: Sets,
    has_sets: bool,
    /// Of the mode iptables.
    chains: [Chains; 2],
    /// That of the last write, before which the rules of the other one went.
    mode: Option<Mode>,
    /// The UDP services with which all tracked connections were compared last.
    udp: Option<Frontends>,
    /// Makes the next write compare all tracked connections, even if no UDP Service has changed.
    pub(crate) must_check_flows: bool,
}

impl Default for Writer {
    fn default() -> Self {
        let chains = FAMILIES.map(|family| Chains::new(family, iptables::is_own));
        Self {
            rules: TableReconciler::default(),
            sets: Sets::default(),
            has_sets: false,
            chains,
            mode: None,
            udp: None,
            must_check_flows: false,
        }
    }
}

/// Removes the rules of the mode nftables.
pub fn remove_nftables(net: &dyn Net) -> Result<(), host::Error> {
    net.nft(&FAMILIES.map(|family| removal(family, TABLE)).concat())
}

/// Removes those of the mode iptables, of this program or of upstream's. Where there are none iptables is not even started: the older kind would make
/// its tables by that.
pub fn remove_iptables(net: &dyn Net) -> Result<(), host::Error> {
    for family in FAMILIES {
        let contents = net.filter_contents(family, "nat")?;
        let has_chains = contents.is_some_and(|contents| contents.chains.keys().any(|chain| iptables::is_own(chain)));
        if has_chains || net.has_legacy_filter(family)? {
            Chains::new(family, iptables::is_own).remove(net, iptables::TABLES)?;
        }
    }
    Ok(())
}

/// Lets packets from 127.0.0.1 out, which node ports at that address need.
pub fn admit_localhost(net: &dyn Net) -> Result<(), host::Error> {
    net.set_sysctl("net/ipv4/conf/all/route_localnet", "1")
}

impl Writer {
    /// True if anybody changed the packet filter since the last write, which should then be repeated.
    pub fn is_disturbed(&self, net: &dyn Net) -> Result<bool, host::Error> {
        match self.mode {
            Some(Mode::Iptables) => Ok(self.chains[0].is_disturbed(net)? || self.chains[1].is_disturbed(net)?),
            _ => self.rules.is_disturbed(net),
        }
    }

    fn write_chains(&mut self, net: &dyn Net, snapshot: &Snapshot, settings: &Settings) -> Result<Outcome, host::Error> {
        let mut all = Outcome::Unchanged;
        for (family, chains) in FAMILIES.into_iter().zip(&mut self.chains) {
            if !iptables::is_used(snapshot, family) {
                continue;
            }
            if iptables::has_localhost_ports(settings, family) {
                admit_localhost(net)?;
            }
            match chains.write(net, iptables::compile(snapshot, settings, family))? {
                Outcome::Unchanged => {}
                Outcome::Changed if all == Outcome::Restored => {}
                outcome => all = outcome,
            }
        }
        Ok(all)
    }

    /// The sets of Services around the rules, so that each is always in one or the other.
    fn write_tables(
        &mut self,
        net: &dyn Net,
        snapshot: &Snapshot,
        settings: &Settings,
        changed: Changed<'_>,
    ) -> Result<Outcome, host::Error> {
        let others = self.rules.is_disturbed(net)?;
        let had_sets = std::mem::take(&mut self.has_sets);
        let edits = self.sets.update(snapshot, changed, had_sets);
        // Somebody may have taken the tables away, which is found out below.
        let mut is_known = had_sets && self.edit(net, &edits.before_chains).is_ok();
        let mut outcome = Outcome::Changed;
        if others || edits.chains || changed.is_none() {
            outcome = self.rules.write(net, compile(snapshot, settings, &self.sets.chained))?;
            is_known &= outcome != Outcome::Restored && (!others || self.sets.are_held(net)?);
        }
        if is_known {
            self.edit(net, &edits.after_chains)?;
        } else {
            self.fill(net)?;
            outcome = if had_sets { Outcome::Restored } else { outcome };
        }
        self.has_sets = true;
        Ok(outcome)
    }

    fn edit(&mut self, net: &dyn Net, edit: &Edit) -> Result<(), host::Error> {
        let changes = FAMILIES.into_iter().zip(edit.gone.iter().zip(&edit.come));
        changes.into_iter().try_for_each(|(family, (gone, come))| self.rules.edit_sets(net, family, TABLE, gone, come))
    }

    /// Makes the sets right, whatever they hold.
    fn fill(&mut self, net: &dyn Net) -> Result<(), host::Error> {
        for (index, family) in FAMILIES.into_iter().enumerate() {
            let mut wanted = self.sets.wanted(index);
            for set in sets::all() {
                let (gone, come) = sets::difference(net.entries(family, TABLE, set)?, wanted.remove(set).unwrap_or_default());
                self.rules.edit_sets(net, family, TABLE, &gone, &come)?;
            }
        }
        Ok(())
    }

    /// `changed`: the ports that did since the last call, if all else is the same.
    pub fn write(&mut self, net: &dyn Net, snapshot: &Snapshot, settings: &Settings, changed: Changed<'_>) -> Result<(), host::Error> {
        if self.mode != Some(settings.mode) {
            match settings.mode {
                Mode::Nftables => remove_iptables(net)?,
                Mode::Iptables => remove_nftables(net)?,
            }
            self.mode = Some(settings.mode);
        }
        let outcome = match settings.mode {
            Mode::Nftables => self.write_tables(net, snapshot, settings, changed)?,
            Mode::Iptables => self.write_chains(net, snapshot, settings)?,
        };
        if outcome == Outcome::Restored {
            tracing::warn!("restoring the Service rules, which another process removed");
        }
        self.must_check_flows |= outcome == Outcome::Restored;
        if !self.must_check_flows && changed.is_some_and(|keys| keys.iter().all(|key| key.protocol != Protocol::Udp)) {
            return Ok(());
        }
        let udp = Frontends::new(snapshot, &[Protocol::Udp]);
        // After the rules: what is forgotten before them would be learned again from the old ones.
        if self.must_check_flows || self.udp.as_ref() != Some(&udp) {
            match forget_stale(net, snapshot, self.udp.as_ref()) {
                Ok(()) => (self.udp, self.must_check_flows) = (Some(udp), false),
                Err(error) => tracing::error!(%error, "cannot clear stale conntrack entries; retrying at the next sync"),
            }
        }
        Ok(())
    }
}

/// Compares all tracked connections with the services.
fn forget_stale(net: &dyn Net, snapshot: &Snapshot, before: Option<&Frontends>) -> Result<(), host::Error> {
    let mut frontends = Frontends::new(snapshot, &[Protocol::Tcp, Protocol::Udp, Protocol::Sctp]);
    if let Some(before) = before {
        frontends = frontends.with_gone(before);
    }
    let node: Vec<IpAddr> = net.addresses()?.into_iter().map(|address| address.net.addr()).collect();
    for family in [Family::Ip, Family::Ip6] {
        let stale = net.flows(family, &|flow| frontends.is_stale(flow, &node))?;
        stale.iter().try_for_each(|flow| net.forget(flow))?;
    }
    Ok(())
}
