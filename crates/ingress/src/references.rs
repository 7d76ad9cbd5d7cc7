//! The Secrets and ConfigMaps that Ingresses and Gateways name. Each is watched by name, because a worker may read no others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{ConfigMap, Secret};
use base::Tasks;
use client::{Api, Client, Informer, Selection};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How long a new reference may delay the routing table. Afterwards it counts as missing until it arrives.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

pub type Data = BTreeMap<String, Vec<u8>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Secret,
    ConfigMap,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    pub kind: Kind,
    pub namespace: String,
    pub name: String,
}

impl Reference {
    pub fn new(kind: Kind, namespace: &str, name: &str) -> Self {
        Self { kind, namespace: namespace.into(), name: name.into() }
    }

    pub fn system(name: &str) -> Self {
        Self::new(Kind::ConfigMap, "kube-system", name)
    }
}

pub trait Objects {
    fn data(&self, reference: &Reference) -> Option<Data>;
}

pub fn pem<'d>(data: &'d Data, key: &str) -> pki::Result<&'d str> {
    data.get(key)
        .and_then(|bytes| str::from_utf8(bytes).ok())
        .ok_or_else(|| pki::Error::Certificate(format!("{key} is missing or not PEM")))
}

enum Watched {
    Secret(Informer<Secret>),
    ConfigMap(Informer<ConfigMap>),
}

struct Entry {
    watched: Watched,
    started: Instant,
    is_used: bool,
    /// It was read in this round before its first list had arrived.
    was_pending: bool,
}

pub struct References {
    client: Client,
    tasks: Tasks,
    changed: Arc<Notify>,
    entries: Mutex<BTreeMap<Reference, Entry>>,
    /// Keeps a stream of new references from delaying the table forever.
    waiting_since: Option<Instant>,
}

impl References {
    pub fn new(client: &Client, tasks: &Tasks, changed: &Arc<Notify>) -> Self {
        Self { client: client.clone(), tasks: tasks.clone(), changed: changed.clone(), entries: Mutex::default(), waiting_since: None }
    }

    fn watch<K: client::meta::Object>(&self, api: &Api<K>, name: &str) -> Informer<K> {
        let (informer, changed) =
            (Informer::start(api, Selection::new(format!("metadata.name={name}"), ""), &self.tasks), self.changed.clone());
        informer.on_change(move |_| changed.notify_one());
        informer
    }

    /// Ends a round, and stops watching what it did not read. Returns false if it read something too early and must be repeated.
    pub fn finish_round(&mut self) -> bool {
        let (mut is_complete, since) = (true, self.waiting_since.unwrap_or_else(base::clock::monotonic));
        self.entries.get_mut().retain(|reference, entry| {
            // The global settings may restrict access, so nothing is served without them.
            let is_awaited = entry.started.min(since).elapsed() < SYNC_TIMEOUT || *reference == Reference::system(crate::nginx::CONFIG_MAP);
            is_complete &= !(std::mem::take(&mut entry.was_pending) && is_awaited);
            std::mem::take(&mut entry.is_used)
        });
        self.waiting_since = (!is_complete).then_some(since);
        is_complete
    }

    /// The names in use, one per line, under the keys `RESOURCE.NAMESPACE`.
    pub fn index(&self) -> BTreeMap<String, String> {
        let mut index = BTreeMap::<String, String>::new();
        for Reference { kind, namespace, name } in self.entries.lock().keys() {
            let resource = if *kind == Kind::Secret { "secrets" } else { "configmaps" };
            index.entry(format!("{resource}.{namespace}")).or_default().extend([name, "\n"]);
        }
        index
    }
}

impl Objects for References {
    fn data(&self, reference: &Reference) -> Option<Data> {
        let Reference { kind, namespace, name } = reference;
        // They become part of a URL, a field selector and the index.
        if !api::names::dns_label(namespace).is_empty() || !api::names::dns_subdomain(name).is_empty() {
            return None;
        }
        let mut entries = self.entries.lock();
        let entry = entries.entry(reference.clone()).or_insert_with(|| {
            let watched = match kind {
                Kind::Secret => Watched::Secret(self.watch(&Api::namespaced(self.client.clone(), namespace), name)),
                Kind::ConfigMap => Watched::ConfigMap(self.watch(&Api::namespaced(self.client.clone(), namespace), name)),
            };
            Entry { watched, started: base::clock::monotonic(), is_used: true, was_pending: false }
        });
        entry.is_used = true;
        Some(match &entry.watched {
            Watched::Secret(informer) => {
                entry.was_pending |= !informer.is_synced();
                informer.get(Some(namespace), name)?.data.iter().flatten().map(|(key, value)| (key.clone(), value.0.clone())).collect()
            }
            Watched::ConfigMap(informer) => {
                entry.was_pending |= !informer.is_synced();
                informer.get(Some(namespace), name)?.data.iter().flatten().map(|(key, value)| (key.clone(), value.clone().into())).collect()
            }
        })
    }
}
