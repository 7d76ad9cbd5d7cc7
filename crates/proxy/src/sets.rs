//! Services that need no more than a choice among a few endpoints, as nearly all do: they are elements of sets and have no chains of their own (`compile`). So one of ten
//! thousands changes in a moment, and a packet finds its way as fast as among ten.
//!
//! The set `services-3` has the addresses of Services with three endpoints. For them the chain `pick-3` draws one of the maps `endpoints-0` to `endpoints-2`, which say where it is.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use host::ruleset::Family;
use host::{Entry, Net, Words};

use crate::compile::{TABLE, usable};
use crate::model::{Endpoint, PortKey, ServicePort, Snapshot};

/// Services with more endpoints have chains.
pub const MOST: usize = 16;
/// By the number of endpoints.
pub const SERVICES: [&str; MOST + 1] = [
    "services-0",
    "services-1",
    "services-2",
    "services-3",
    "services-4",
    "services-5",
    "services-6",
    "services-7",
    "services-8",
    "services-9",
    "services-10",
    "services-11",
    "services-12",
    "services-13",
    "services-14",
    "services-15",
    "services-16",
];
pub const ENDPOINTS: [&str; MOST] = [
    "endpoints-0",
    "endpoints-1",
    "endpoints-2",
    "endpoints-3",
    "endpoints-4",
    "endpoints-5",
    "endpoints-6",
    "endpoints-7",
    "endpoints-8",
    "endpoints-9",
    "endpoints-10",
    "endpoints-11",
    "endpoints-12",
    "endpoints-13",
    "endpoints-14",
    "endpoints-15",
];
/// Of all Services, those with chains too.
pub const CLUSTER_IPS: &str = "cluster-ips";
/// Endpoints that may be on this node, each twice: a pod that reaches itself must not see itself as the client.
pub const ITSELF: &str = "itself";

/// All sets, in the order in which they are filled: an address is in `services` when its endpoints are where they are looked for.
pub fn all() -> impl Iterator<Item = &'static str> {
    ENDPOINTS.into_iter().chain([ITSELF, CLUSTER_IPS]).chain(SERVICES)
}

pub const FAMILIES: [Family; 2] = [Family::Ip, Family::Ip6];

/// Entries of both families.
type Entries = [Vec<Entry>; 2];

/// What one port of a Service has in the sets: all that its entries are made of, which take several times as much memory.
#[derive(Default)]
struct Part {
    ips: Box<[IpAddr]>,
    protocol: u8,
    port: u16,
    endpoints: Box<[Position]>,
    /// Whether chains choose among its endpoints, in each family.
    has_chains: [bool; 2],
}

struct Position {
    ip: IpAddr,
    port: u16,
    /// It is on this node, or nobody knows where.
    may_be_here: bool,
}

#[derive(Default)]
pub struct Edit {
    pub gone: Entries,
    pub come: Entries,
}

/// What a change of Services means.
#[derive(Default)]
pub struct Edits {
    pub before_chains: Edit,
    /// Services that get chains are in the sets until they have them.
    pub after_chains: Edit,
    /// A Service with chains changed.
    pub chains: bool,
}

/// What the sets of both tables hold.
#[derive(Default)]
pub struct Sets {
    parts: BTreeMap<PortKey, Part>,
    /// Services have some entries in common; so many have each.
    shared: [HashMap<Entry, u32>; 2],
    /// Services with chains.
    pub chained: BTreeSet<PortKey>,
}

fn is_shared(entry: &Entry) -> bool {
    [CLUSTER_IPS, ITSELF].contains(&entry.set)
}

/// True if the Service asks for nothing that takes chains.
fn is_plain(service: &ServicePort) -> bool {
    !service.is_exposed() && !service.internal_local && service.affinity_secs.is_none()
}

impl Part {
    fn new(service: &ServicePort, snapshot: &Snapshot) -> Self {
        let (mut has_chains, mut endpoints) = ([false; 2], Vec::new());
        for (family, has_chains) in FAMILIES.into_iter().zip(&mut has_chains) {
            if !service.cluster_ips.iter().any(|ip| family.holds(ip)) {
                continue;
            }
            let all = snapshot.endpoints_of(&service.key).iter().filter(move |endpoint| family.holds(&endpoint.ip));
            let usable = usable(service, all, &snapshot.node).cluster;
            if !is_plain(service) || usable.len() > MOST {
                *has_chains = true;
                continue;
            }
            let place = |one: &&Endpoint| Position { ip: one.ip, port: one.port, may_be_here: one.local || !one.is_placed };
            endpoints.extend(usable.iter().map(place));
        }
        let (ips, protocol) = (service.cluster_ips.as_slice().into(), service.key.protocol.number());
        Self { ips, protocol, port: service.port, endpoints: endpoints.into(), has_chains }
    }

    fn has_any_chains(&self) -> bool {
        self.has_chains.contains(&true)
    }

    fn entries(&self, family: usize) -> Vec<Entry> {
        let is_of = |ip: &IpAddr| FAMILIES[family].holds(ip);
        let (mut entries, ips) = (Vec::new(), self.ips.iter().copied().filter(is_of));
        let mut add = |set, key, value| entries.push(Entry { set, key, value });
        ips.clone().for_each(|ip| add(CLUSTER_IPS, Words::default().ip(ip), Words::default()));
        if self.has_chains[family] {
            return entries;
        }
        let endpoints = || self.endpoints.iter().filter(|endpoint| is_of(&endpoint.ip));
        for ip in ips {
            let key = Words::default().ip(ip).protocol(self.protocol).port(self.port);
            add(SERVICES[endpoints().count()], key, Words::default());
            let values = endpoints().map(|endpoint| Words::default().ip(endpoint.ip).port(endpoint.port));
            ENDPOINTS.into_iter().zip(values).for_each(|(set, value)| add(set, key, value));
        }
        let may_be_here = endpoints().filter(|endpoint| endpoint.may_be_here);
        may_be_here.for_each(|one| add(ITSELF, Words::default().ip(one.ip).ip(one.ip), Words::default()));
        entries
    }
}

/// What has to go and to come where a set may hold anything. `wanted` is sorted.
pub fn difference(mut present: Vec<Entry>, wanted: Vec<Entry>) -> (Vec<Entry>, Vec<Entry>) {
    if present.is_empty() {
        return (present, wanted);
    }
    present.sort_unstable();
    let missing = wanted.iter().filter(|entry| present.binary_search(entry).is_err()).copied().collect();
    present.retain(|entry| wanted.binary_search(entry).is_err());
    (present, missing)
}

impl Sets {
    /// Takes in what has become of some ports; `None`: of all. Where the kernel's sets are compared anyway, `is_edited` is false and no entry named.
    pub fn update(&mut self, snapshot: &Snapshot, keys: Option<&BTreeSet<PortKey>>, is_edited: bool) -> Edits {
        let mut edits = Edits::default();
        // Whether a shared entry was there before.
        let mut touched: [BTreeMap<Entry, bool>; 2] = Default::default();
        let all = || snapshot.services.keys().chain(self.parts.keys()).cloned().collect();
        let keys = keys.map_or_else(all, BTreeSet::clone);
        for key in keys {
            let new = snapshot.services.get(&key).map(|service| Part::new(service, snapshot)).unwrap_or_default();
            let old = self.parts.remove(&key).unwrap_or_default();
            edits.chains |= old.has_any_chains() || new.has_any_chains();
            let edit = if new.has_any_chains() && !old.has_any_chains() { &mut edits.after_chains } else { &mut edits.before_chains };
            for (family, touched) in touched.iter_mut().enumerate() {
                let (old, new, shared) = (old.entries(family), new.entries(family), &mut self.shared[family]);
                let mut note = |entry: &Entry, change: fn(u32) -> u32| {
                    let count = shared.entry(*entry).or_default();
                    touched.entry(*entry).or_insert(*count > 0);
                    *count = change(*count);
                };
                for entry in old.iter().filter(|entry| !new.contains(entry)) {
                    if is_shared(entry) {
                        note(entry, |count| count - 1);
                    } else if is_edited {
                        edit.gone[family].push(*entry);
                    }
                }
                for entry in new.iter().filter(|entry| !old.contains(entry)) {
                    if is_shared(entry) {
                        note(entry, |count| count + 1);
                    } else if is_edited {
                        edit.come[family].push(*entry);
                    }
                }
            }
            if new.has_any_chains() {
                self.chained.insert(key.clone())
            } else {
                self.chained.remove(&key)
            };
            if snapshot.services.contains_key(&key) {
                self.parts.insert(key, new);
            }
        }
        for (family, touched) in touched.into_iter().enumerate() {
            let shared = &mut self.shared[family];
            for (entry, was_there) in touched {
                let is_there = shared.get(&entry).is_some_and(|count| *count > 0);
                match (was_there, is_there) {
                    (false, true) => edits.before_chains.come[family].push(entry),
                    (true, false) => edits.after_chains.gone[family].push(entry),
                    _ => {}
                }
                if !is_there {
                    shared.remove(&entry);
                }
            }
        }
        edits
    }

    /// All that the sets of a family should hold, sorted.
    pub fn wanted(&self, family: usize) -> BTreeMap<&'static str, Vec<Entry>> {
        let mut wanted: BTreeMap<&str, Vec<Entry>> = BTreeMap::new();
        let own = self.parts.values().flat_map(|part| part.entries(family)).filter(|entry| !is_shared(entry));
        own.chain(self.shared[family].keys().copied()).for_each(|entry| wanted.entry(entry.set).or_default().push(entry));
        for entries in wanted.values_mut() {
            entries.sort_unstable();
            entries.dedup();
        }
        wanted
    }

    /// False if somebody has flushed a set.
    pub fn are_held(&self, net: &dyn Net) -> Result<bool, host::Error> {
        for (index, family) in FAMILIES.into_iter().enumerate() {
            let mut seen = BTreeSet::new();
            let own = self.parts.values().flat_map(|part| part.entries(index));
            // One of each will do: a set is flushed whole.
            for entry in own.filter(|entry| seen.insert(entry.set)) {
                if !net.has_entry(family, TABLE, &entry)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
