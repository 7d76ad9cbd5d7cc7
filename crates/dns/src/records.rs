//! The index of what can be asked: Services, their endpoints, namespaces, addresses. Kept small: an entry holds what answers
//! are made of and nothing else. Must never do I/O.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hashbrown::HashTable;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use parking_lot::RwLock;

pub const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

/// A port: its name and protocol in lower case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    pub name: String,
    pub protocol: &'static str,
    pub number: u16,
}

/// An endpoint of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The pod's hostname, or its address with dashes.
    pub host: String,
    pub ip: IpAddr,
    pub ports: Vec<Port>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    ClusterIp { ips: Vec<IpAddr>, ports: Vec<Port> },
    Headless { endpoints: Vec<Endpoint> },
    ExternalName(String),
}

/// Namespace and name of a service.
pub type Key = (String, String);

#[derive(Default)]
struct Index {
    /// By namespace, then name: a lookup needs no key of its own.
    services: HashMap<String, HashMap<String, Arc<Entry>>>,
    namespaces: HashSet<String>,
    /// Names of cluster IPs, as `web.ns`, with whose they are.
    reverse: HashMap<IpAddr, Vec<(Key, String)>>,
}

/// The index, shared by writers (informers) and readers (sockets).
#[derive(Default)]
pub struct Records {
    index: RwLock<Index>,
    version: AtomicU64,
    /// The informer's slices by the hashes of their ready endpoints' addresses and hostnames. Endpoints are many and few are asked for, so their
    /// records are made when they are.
    slices: RwLock<HashTable<(u64, Arc<EndpointSlice>)>>,
    hasher: RandomState,
    searches: AtomicU64,
}

impl Records {
    /// Another number after each change of what is answered.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Says that answers have changed. Under the lock where that is what has: who sees the number sees the change.
    pub fn touch(&self) {
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Another number after each look into the slices. They change too often to count for `version`, so an answer must not be kept if this
    /// number changed while it was made.
    pub fn searches(&self) -> u64 {
        self.searches.load(Ordering::Relaxed)
    }

    fn search(&self, hash: u64) -> Vec<Arc<EndpointSlice>> {
        self.searches.fetch_add(1, Ordering::Relaxed);
        self.slices.read().iter_hash(hash).filter(|(known, _)| *known == hash).map(|(_, slice)| slice.clone()).collect()
    }

    /// The endpoints of a service that are called `host`, which is the dashed form of `ip` if there is one.
    pub fn endpoints_named(&self, namespace: &str, name: &str, host: &str, ip: Option<IpAddr>) -> Vec<Endpoint> {
        let mut slices = self.search(self.hasher.hash_one((namespace, name, host)));
        slices.extend(ip.map(|ip| self.search(self.hasher.hash_one(ip))).unwrap_or_default());
        slices.retain(|slice| service_of(slice).is_some_and(|key| key.0 == namespace && key.1 == name));
        endpoints(&slices, &|hostname, address| hostname.map_or(ip == Some(address), |hostname| hostname == host))
    }

    /// Replaces a slice.
    pub fn set_slice(&self, old: Option<&Arc<EndpointSlice>>, new: Option<&Arc<EndpointSlice>>) {
        let mut slices = self.slices.write();
        if let Some(old) = old {
            let is_old =
                |slice: &EndpointSlice| slice.metadata.name == old.metadata.name && slice.metadata.namespace == old.metadata.namespace;
            for hash in self.hashes(old) {
                if let Ok(found) = slices.find_entry(hash, |(known, slice)| *known == hash && is_old(slice)) {
                    found.remove();
                }
            }
        }
        let Some(new) = new else { return };
        for hash in self.hashes(new) {
            slices.insert_unique(hash, (hash, new.clone()), |(hash, _)| *hash);
        }
    }

    fn hashes(&self, slice: &EndpointSlice) -> Vec<u64> {
        let Some((namespace, name)) = service_of(slice) else { return Vec::new() };
        let mut hashes = Vec::new();
        for (hostname, ip) in ready(slice) {
            hashes.push(self.hasher.hash_one(ip));
            hashes.extend(hostname.map(|host| self.hasher.hash_one((namespace.as_str(), name.as_str(), host))));
        }
        // Many endpoints may have one name.
        hashes.sort_by(Ord::cmp);
        hashes.dedup();
        hashes
    }

    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<Entry>> {
        self.index.read().services.get(namespace)?.get(name).cloned()
    }

    pub fn has_namespace(&self, namespace: &str) -> bool {
        self.index.read().namespaces.contains(namespace)
    }

    /// The names of an address, without the zone: its service's, or else one for each service that it is an endpoint of.
    pub fn names_of(&self, ip: &IpAddr) -> Vec<String> {
        let index = self.index.read();
        let names = index.reverse.get(ip).into_iter().flatten();
        let mut names: Vec<String> = names.map(|(_, name)| name.clone()).collect();
        if names.is_empty() {
            for slice in self.search(self.hasher.hash_one(ip)) {
                let Some((namespace, name)) = service_of(&slice) else { continue };
                let entry = index.services.get(&namespace).and_then(|services| services.get(&name));
                if entry.is_some_and(|entry| !matches!(**entry, Entry::ExternalName(_))) {
                    let found = endpoints(&[slice], &|_, address| address == *ip);
                    names.extend(found.iter().map(|e| format!("{}.{name}.{namespace}", e.host)));
                }
            }
        }
        names.sort();
        names.dedup();
        names
    }

    pub fn set_namespace(&self, namespace: &str, exists: bool) {
        let mut index = self.index.write();
        let is_changed = if exists { index.namespaces.insert(namespace.to_owned()) } else { index.namespaces.remove(namespace) };
        if is_changed {
            self.touch();
        }
    }

    /// Replaces an entry; `None` removes it. `make` runs under the lock, so that the last of two writers has seen both changes.
    pub fn set(&self, key: &Key, make: impl FnOnce() -> Option<Entry>) {
        let mut index = self.index.write();
        let entry = make();
        let (namespace, name) = key;
        let known = index.services.get(namespace).and_then(|services| services.get(name));
        if known.map(|known| &**known) == entry.as_ref() {
            return;
        }
        self.touch();
        let old = match &entry {
            Some(entry) => index.services.entry(namespace.clone()).or_default().insert(name.clone(), Arc::new(entry.clone())),
            None => index.services.get_mut(namespace).and_then(|services| services.remove(name)),
        };
        if index.services.get(namespace).is_some_and(HashMap::is_empty) {
            index.services.remove(namespace);
        }
        for (ip, _) in old.iter().flat_map(|old| reverse_names(key, old)) {
            if let Some(names) = index.reverse.get_mut(&ip) {
                names.retain(|(owner, _)| owner != key);
                if names.is_empty() {
                    index.reverse.remove(&ip);
                }
            }
        }
        for (ip, name) in entry.iter().flat_map(|entry| reverse_names(key, entry)) {
            index.reverse.entry(ip).or_default().push((key.clone(), name));
        }
    }
}

/// A cluster IP has its service's name.
fn reverse_names(key: &Key, entry: &Entry) -> Vec<(IpAddr, String)> {
    let (namespace, name) = key;
    match entry {
        Entry::ClusterIp { ips, .. } => ips.iter().map(|ip| (*ip, format!("{name}.{namespace}"))).collect(),
        Entry::Headless { .. } | Entry::ExternalName(_) => Vec::new(),
    }
}

fn protocol(text: Option<&str>) -> Option<&'static str> {
    match text.unwrap_or("TCP") {
        "TCP" => Some("tcp"),
        "UDP" => Some("udp"),
        "SCTP" => Some("sctp"),
        _ => None,
    }
}

/// The entry of a service; its slices matter only if it is headless.
pub fn entry(service: &Service, slices: &[Arc<EndpointSlice>]) -> Option<Entry> {
    let spec = service.spec.as_ref()?;
    if spec.type_.as_deref() == Some("ExternalName") {
        let target = spec.external_name.as_deref().unwrap_or_default().trim_end_matches('.');
        return (!target.is_empty()).then(|| Entry::ExternalName(target.to_ascii_lowercase()));
    }
    match spec.cluster_ip.as_deref() {
        Some("None") => Some(Entry::Headless { endpoints: endpoints(slices, &|_, _| true) }),
        None | Some("") => None,
        Some(ip) => {
            let all = spec.cluster_ips.clone().filter(|ips| !ips.is_empty()).unwrap_or_else(|| vec![ip.to_owned()]);
            let ports = spec.ports.iter().flatten().filter_map(|port| {
                let number = u16::try_from(port.port).ok()?;
                Some(Port { name: port.name.clone().unwrap_or_default(), protocol: protocol(port.protocol.as_deref())?, number })
            });
            Some(Entry::ClusterIp { ips: all.iter().filter_map(|ip| ip.parse().ok()).collect(), ports: ports.collect() })
        }
    }
}

pub fn service_of(slice: &EndpointSlice) -> Option<Key> {
    let name = slice.metadata.labels.as_ref()?.get(SERVICE_NAME_LABEL)?;
    Some((slice.metadata.namespace.clone()?, name.clone()))
}

/// Hostnames and addresses of the endpoints that have names.
fn ready(slice: &EndpointSlice) -> Vec<(Option<&str>, IpAddr)> {
    let mut found = Vec::new();
    let all = slice.endpoints.iter().flatten().filter(|_| slice.address_type != "FQDN");
    for endpoint in all.filter(|e| e.conditions.as_ref().and_then(|c| c.ready).unwrap_or(true)) {
        let hostname = endpoint.hostname.as_deref().filter(|h| !h.is_empty());
        found.extend(endpoint.addresses.iter().filter_map(|ip| Some((hostname, ip.parse::<IpAddr>().ok()?))));
    }
    found
}

fn endpoints(slices: &[Arc<EndpointSlice>], wanted: &dyn Fn(Option<&str>, IpAddr) -> bool) -> Vec<Endpoint> {
    let mut found: BTreeMap<(String, IpAddr), Endpoint> = BTreeMap::new();
    for slice in slices {
        let ports: Vec<Port> = slice
            .ports
            .iter()
            .flatten()
            .filter_map(|p| {
                let number = u16::try_from(p.port?).ok()?;
                Some(Port { name: p.name.clone().unwrap_or_default(), protocol: protocol(p.protocol.as_deref())?, number })
            })
            .collect();
        for (hostname, ip) in ready(slice).into_iter().filter(|(hostname, ip)| wanted(*hostname, *ip)) {
            let host = hostname.map_or_else(|| dashed(&ip), str::to_owned);
            let record = Endpoint { host: host.clone(), ip, ports: Vec::new() };
            // The ports of one endpoint can be in several slices.
            let record = found.entry((host, ip)).or_insert(record);
            record.ports.extend(ports.iter().filter(|p| !record.ports.contains(p)).cloned().collect::<Vec<_>>());
        }
    }
    found.into_values().collect()
}

fn dashed(ip: &IpAddr) -> String {
    ip.to_string().replace(['.', ':'], "-")
}
