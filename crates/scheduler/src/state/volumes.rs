//! Persistent volumes, the claims on them and their classes, as the API has them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use client::{Delta, Object, ObjectKey, key_of};
use parking_lot::Mutex;

#[derive(Default)]
pub struct Volumes {
    pub claims: Known<PersistentVolumeClaim>,
    pub volumes: KnownVolumes,
    pub classes: Known<StorageClass>,
    pub drivers: Known<CSIDriver>,
    /// The drivers of each node.
    pub nodes: Known<CSINode>,
    pub capacities: Known<CSIStorageCapacity>,
    /// What was chosen for claims that the API does not show as bound yet.
    pub promises: Mutex<Vec<Promise>>,
    /// By node, then by the attachment's name: the volume.
    attached: HashMap<String, HashMap<String, String>>,
}

/// Holds for as long as its pod counts on a node.
pub struct Promise {
    /// The uid of the pod.
    pub pod: String,
    pub claim: ObjectKey,
    pub node: Arc<str>,
    /// `None`: one is made.
    pub volume: Option<String>,
}

impl Volumes {
    pub fn attachment_changed(&mut self, delta: &Delta<VolumeAttachment>) {
        let (name, spec) = (key_of(&**delta.object()).name, &delta.object().spec);
        let here = self.attached.entry(spec.node_name.clone()).or_default();
        match spec.source.persistent_volume_name.as_ref().filter(|_| delta.current().is_some()) {
            Some(volume) => here.insert(name, volume.clone()),
            None => here.remove(&name),
        };
        if here.is_empty() {
            self.attached.remove(&spec.node_name);
        }
    }

    /// The names of volumes on a node, which stay there for some time after their pods.
    pub fn attached_to(&self, node: &str) -> impl Iterator<Item = &String> {
        self.attached.get(node).into_iter().flat_map(HashMap::values)
    }
}

/// PersistentVolumes, indexed by the claim that they refer to.
#[derive(Default)]
pub struct KnownVolumes {
    all: Known<PersistentVolume>,
    /// Pairs of claim and volume name. Free volumes have an empty claim.
    by_claim: BTreeSet<(ObjectKey, String)>,
}

impl KnownVolumes {
    pub fn get(&self, name: &str) -> Option<&Arc<PersistentVolume>> {
        self.all.get("", name)
    }

    /// The volumes that refer to the claim, and the free ones.
    pub fn bindable(&self, claim: ObjectKey) -> Vec<Arc<PersistentVolume>> {
        let of = |claim: ObjectKey| self.by_claim.range((claim.clone(), String::new())..).take_while(move |(other, _)| *other == claim);
        let found: Vec<_> = of(claim).chain(of(ObjectKey::default())).filter_map(|(_, name)| self.get(name).cloned()).collect();
        client::visits::add(found.len());
        found
    }

    pub fn changed(&mut self, delta: &Delta<PersistentVolume>) {
        self.update(&key_of(&**delta.object()).name, |all| all.changed(delta));
    }

    pub fn written(&mut self, volume: PersistentVolume) {
        self.update(&key_of(&volume).name, |all| all.written(volume));
    }

    fn update(&mut self, name: &str, change: impl FnOnce(&mut Known<PersistentVolume>)) {
        let entry = |all: &Known<PersistentVolume>| {
            let claim = api::volumes::volume_spec(all.get("", name)?).claim_ref.clone().unwrap_or_default();
            Some((ObjectKey::new(claim.namespace.unwrap_or_default(), claim.name.unwrap_or_default()), name.to_owned()))
        };
        if let Some(old) = entry(&self.all) {
            self.by_claim.remove(&old);
        }
        change(&mut self.all);
        self.by_claim.extend(entry(&self.all));
    }
}

/// The newest state of each object.
pub struct Known<K>(HashMap<ObjectKey, Arc<K>>);

impl<K> Default for Known<K> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K: Object> Known<K> {
    pub fn get(&self, namespace: &str, name: &str) -> Option<&Arc<K>> {
        self.0.get(&ObjectKey::new(namespace, name))
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<K>> {
        self.0.values()
    }

    pub fn list(&self) -> Vec<Arc<K>> {
        client::visits::add(self.0.len());
        self.0.values().cloned().collect()
    }

    pub fn changed(&mut self, delta: &Delta<K>) {
        match delta.current() {
            None => drop(self.0.remove(&key_of(&**delta.object()))),
            Some(object) => {
                let known = self.0.entry(key_of(&**object)).or_insert_with(|| object.clone());
                replace_older(known, object);
            }
        }
    }

    /// The answer to a write of ours: decisions must not wait for its event. An object that is gone stays so.
    pub fn written(&mut self, object: K) {
        if let Some(known) = self.0.get_mut(&key_of(&object)) {
            replace_older(known, &Arc::new(object));
        }
    }
}

fn replace_older<K: Object>(known: &mut Arc<K>, object: &Arc<K>) {
    let revision = |object: &K| client::meta::revision_of(object.meta());
    if object.meta().uid != known.meta().uid || revision(object) >= revision(known) {
        known.clone_from(object);
    }
}
