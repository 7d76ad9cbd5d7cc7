//! A `Net` that records what it was told and keeps just enough state to be asked again. For tests of those who decide.

use parking_lot::Mutex;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

use crate::filter::{BaseChain, Contents};
use crate::ruleset::Family;
use crate::{Address, Change, Entry, Error, Flow, Link, LinkKind, Listener, Neighbour, Net, Port, Result, Route};

/// What a `FakeNet` was told, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    Apply(Change),
    Nft(String),
    Sysctl(String, String),
}

#[derive(Default)]
struct State {
    calls: Vec<Call>,
    links: Vec<Link>,
    addresses: Vec<Address>,
    routes: Vec<Route>,
    sysctls: BTreeMap<String, String>,
    neighbours: Vec<(String, Neighbour)>,
    changed: bool,
    generation: u32,
    entries: BTreeSet<(Family, String, Entry)>,
    open: BTreeSet<(u8, u16)>,
}

/// A namespace without links. Tables of packet filters are recorded as scripts, never listed.
#[derive(Default)]
pub struct FakeNet {
    state: Mutex<State>,
}

impl FakeNet {
    /// The calls since the last `take`.
    pub fn take(&self) -> Vec<Call> {
        std::mem::take(&mut self.state.lock().calls)
    }

    /// As a program that waits at a port.
    pub fn listen(&self, protocol: u8, port: u16) {
        self.state.lock().open.insert((protocol, port));
    }

    /// As `nft flush ruleset` of somebody else.
    pub fn flush_filter(&self) {
        let mut state = self.state.lock();
        state.generation += 1;
        state.entries.clear();
    }
}

impl State {
    fn index(&self, name: &str) -> Result<u32> {
        self.links.iter().find(|l| l.name == name).map(|l| l.index).ok_or_else(|| Error::NoLink(name.to_owned()))
    }

    fn link_mut(&mut self, name: &str) -> Result<&mut Link> {
        self.links.iter_mut().find(|l| l.name == name).ok_or_else(|| Error::NoLink(name.to_owned()))
    }

    fn apply(&mut self, change: &Change) -> Result<()> {
        match change {
            Change::AddLink { name, kind, mac, mtu, master, up } => {
                if self.index(name).is_ok() {
                    return Err(Error::os(format!("add interface {name}"), std::io::Error::from_raw_os_error(libc::EEXIST)));
                }
                let kind = match kind {
                    LinkKind::Bridge => "bridge",
                    LinkKind::WireGuard => "wireguard",
                    LinkKind::Veth { .. } => "veth",
                    LinkKind::Vxlan { .. } => "vxlan",
                };
                let master = master.as_deref().map(|m| self.index(m)).transpose()?;
                let index = self.links.iter().map(|l| l.index).max().unwrap_or(0) + 1;
                let (name, kind) = (name.clone(), kind.to_owned());
                self.links.push(Link { index, name, kind, mac: *mac, mtu: *mtu, up: *up, loopback: false, master });
            }
            Change::DeleteLink { name } => {
                if let Ok(index) = self.index(name) {
                    self.addresses.retain(|a| a.link_index != index);
                    self.routes.retain(|r| &r.link != name);
                    self.neighbours.retain(|(link, _)| link != name);
                    self.links.retain(|l| l.index != index);
                }
            }
            Change::SetUp { name } => self.link_mut(name)?.up = true,
            Change::SetMtu { name, mtu } => self.link_mut(name)?.mtu = *mtu,
            Change::SetMaster { name, master } => {
                let master = self.index(master)?;
                self.link_mut(name)?.master = Some(master);
            }
            Change::AddAddress { link, net } => {
                let address = Address { link_index: self.index(link)?, net: *net };
                if !self.addresses.contains(&address) {
                    self.addresses.push(address);
                }
            }
            Change::DeleteAddress { link, net } => {
                let link_index = self.index(link)?;
                self.addresses.retain(|a| a.link_index != link_index || a.net != *net);
            }
            Change::PutRoute(route) => {
                self.routes.retain(|r| r.dst != route.dst);
                self.routes.push(route.clone());
            }
            Change::DeleteRoute(route) => self.routes.retain(|r| r != route),
            Change::PutNeighbour { link, ip, mac } => self.put_neighbour(link, Neighbour::At { ip: *ip, mac: *mac }),
            Change::PutForwarding { link, mac, remote } => self.put_neighbour(link, Neighbour::Behind { mac: *mac, remote: *remote }),
            Change::DeleteNeighbour { link, ip } => {
                self.neighbours.retain(|(on, known)| on != link || !matches!(known, Neighbour::At { ip: known, .. } if known == ip));
            }
            Change::DeleteForwarding { link, mac, remote } => {
                self.neighbours.retain(|(on, known)| on != link || *known != Neighbour::Behind { mac: *mac, remote: *remote });
            }
            Change::SetHairpin { .. } => {}
        }
        Ok(())
    }

    fn put_neighbour(&mut self, link: &str, neighbour: Neighbour) {
        self.neighbours.retain(|known| known.1 != neighbour);
        self.neighbours.push((link.to_owned(), neighbour));
    }
}

impl Net for FakeNet {
    fn links(&self) -> Result<Vec<Link>> {
        Ok(self.state.lock().links.clone())
    }

    fn link(&self, name: &str) -> Result<Option<Link>> {
        Ok(self.state.lock().links.iter().find(|l| l.name == name).cloned())
    }

    fn addresses(&self) -> Result<Vec<Address>> {
        Ok(self.state.lock().addresses.clone())
    }

    fn routes(&self) -> Result<Vec<Route>> {
        Ok(self.state.lock().routes.clone())
    }

    fn apply(&self, change: &Change) -> Result<()> {
        let mut state = self.state.lock();
        state.calls.push(Call::Apply(change.clone()));
        state.changed = true;
        state.apply(change)
    }

    fn nft(&self, script: &str) -> Result<()> {
        let mut state = self.state.lock();
        state.calls.push(Call::Nft(script.to_owned()));
        state.generation += 1;
        Ok(())
    }

    fn nft_list(&self, _what: &[&str]) -> Result<Option<Vec<Value>>> {
        Ok(None)
    }

    fn sysctl(&self, key: &str) -> Result<Option<String>> {
        Ok(self.state.lock().sysctls.get(key).cloned())
    }

    fn set_sysctl(&self, key: &str, value: &str) -> Result<()> {
        let mut state = self.state.lock();
        if state.sysctls.insert(key.to_owned(), value.to_owned()).as_deref() != Some(value) {
            state.calls.push(Call::Sysctl(key.to_owned(), value.to_owned()));
        }
        Ok(())
    }

    fn neighbours(&self, link: &str) -> Result<Vec<Neighbour>> {
        Ok(self.state.lock().neighbours.iter().filter(|(on, _)| on == link).map(|(_, neighbour)| *neighbour).collect())
    }

    fn changed(&self) -> Result<bool> {
        Ok(std::mem::take(&mut self.state.lock().changed))
    }

    fn filter_generation(&self) -> Result<u32> {
        Ok(self.state.lock().generation)
    }

    fn filter_outline(&self, _family: Family, _table: &str, _is_apart: &dyn Fn(&str) -> bool) -> Result<Option<Contents>> {
        Ok(None)
    }

    fn edit_sets(&self, family: Family, table: &str, gone: &[Entry], come: &[Entry]) -> Result<u32> {
        let mut state = self.state.lock();
        let place = |entry: &Entry| (family, table.to_owned(), *entry);
        for entry in gone {
            state.entries.remove(&place(entry));
        }
        state.entries.extend(come.iter().map(place));
        state.generation += 1;
        Ok(1)
    }

    fn entries(&self, family: Family, table: &str, set: &'static str) -> Result<Vec<Entry>> {
        let state = self.state.lock();
        let here = state.entries.iter().filter(|(of, in_table, entry)| *of == family && in_table == table && entry.set == set);
        Ok(here.map(|(_, _, entry)| *entry).collect())
    }

    fn has_entry(&self, family: Family, table: &str, entry: &Entry) -> Result<bool> {
        Ok(self.state.lock().entries.contains(&(family, table.to_owned(), *entry)))
    }

    fn base_chains(&self) -> Result<Vec<BaseChain>> {
        Ok(Vec::new())
    }

    fn has_legacy_filter(&self, _family: Family) -> Result<bool> {
        Ok(false)
    }

    fn flows(&self, _family: Family, _wanted: &dyn Fn(&Flow) -> bool) -> Result<Vec<Flow>> {
        Ok(Vec::new())
    }

    fn forget(&self, _flow: &Flow) -> Result<()> {
        Ok(())
    }

    fn listeners(&self) -> Result<Vec<Listener>> {
        Ok(self
            .state
            .lock()
            .open
            .iter()
            .map(|&(protocol, number)| Listener { port: Port { protocol, number }, ip: None, is_system: true })
            .collect())
    }

    fn iptables_restore(&self, _family: Family, script: &str) -> Result<()> {
        self.nft(script)
    }

    fn run(&self, _program: &'static str, _args: &[&str]) -> Result<Option<String>> {
        Ok(None)
    }
}
