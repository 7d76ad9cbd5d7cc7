//! Authorization by roles and bindings (rbac.authorization.k8s.io): rules, their index over the cache, the default roles, the escalation check.

mod bootstrap;
pub mod controllers;
pub mod defaults;
mod escalation;
mod index;
pub mod policy;
pub mod rules;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use base::Boxed;
use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};

pub use bootstrap::bootstrap;
pub use escalation::Escalation;
pub use index::{Index, aggregated};

use super::{Attributes, Authorizer, Decision};
use crate::Objects;
use crate::cache::{Collection, Entry};

/// The revisions of the four kinds that an index was made of.
type Version = [i64; 4];

pub struct Rbac {
    objects: Objects,
    kinds: [Option<Arc<Collection>>; 4],
    current: RwLock<(Version, Arc<Index>)>,
    building: Mutex<()>,
}

impl Rbac {
    pub fn new(objects: Objects) -> Self {
        let kinds = [
            objects.collection::<ClusterRole>(),
            objects.collection::<Role>(),
            objects.collection::<ClusterRoleBinding>(),
            objects.collection::<RoleBinding>(),
        ];
        let kinds = kinds.map(Option::<&_>::cloned);
        Self { objects, kinds, current: RwLock::new(([-1; 4], Arc::default())), building: Mutex::new(()) }
    }

    pub fn objects(&self) -> &Objects {
        &self.objects
    }

    fn version(&self) -> Version {
        self.kinds.each_ref().map(|kind| kind.as_ref().map_or(0, |collection| collection.changed()))
    }

    /// The index of what the cache holds now. Whoever first sees a change makes the new one; others wait for it.
    pub fn index(&self) -> Arc<Index> {
        let fresh = |version: Version| {
            let current = self.current.read();
            (current.0 == version).then(|| current.1.clone())
        };
        if let Some(index) = fresh(self.version()) {
            return index;
        }
        let _only_one = self.building.lock();
        let version = self.version();
        if let Some(index) = fresh(version) {
            return index;
        }
        // Taken out, so that it can be changed in place. Others find no match and wait.
        let (before, index) = std::mem::replace(&mut *self.current.write(), ([-1; 4], Arc::default()));
        // Bindings hold the rules of their roles: after a change of a ClusterRole nothing is kept.
        let has_same_roles = before[0] == version[0];
        let mut index = if has_same_roles { Arc::unwrap_or_clone(index) } else { Index::new(&self.objects.list(None)) };
        if !has_same_roles || before[2] != version[2] {
            index.set_cluster_bindings(&self.objects.list(None));
        }
        let changed = |kind: usize| match &self.kinds[kind] {
            Some(collection) if before[kind] != version[kind] => collection.changed_namespaces(before[kind]),
            _ => Some(Default::default()),
        };
        match changed(1).zip(changed(3)).filter(|_| has_same_roles) {
            Some((roles, bindings)) => roles.union(&bindings).for_each(|namespace| self.renew_namespaces(&mut index, Some(namespace))),
            None => self.renew_namespaces(&mut index, None),
        }
        let index = Arc::new(index);
        *self.current.write() = (version, index.clone());
        index
    }

    /// Every request waits for this, so only namespaces with a change are read again.
    fn renew_namespaces(&self, index: &mut Index, only: Option<&str>) {
        let all = [self.objects.entries::<Role>(only, |_| true), self.objects.entries::<RoleBinding>(only, |_| true)];
        let mut namespaces: HashMap<&str, [Vec<&Entry>; 2]> = HashMap::new();
        for (kind, entries) in all.iter().enumerate() {
            for entry in entries {
                namespaces.entry(entry.namespace().unwrap_or_default()).or_default()[kind].push(entry);
            }
        }
        match only {
            Some(namespace) => index.remove_namespace(namespace),
            None => index.retain_namespaces(|name| namespaces.contains_key(name)),
        }
        for (name, entries) in &namespaces {
            let mark = entries.each_ref().map(|list| (list.iter().map(|entry| entry.revision).max().unwrap_or(0), list.len()));
            if index.mark(name) != Some(mark) {
                let roles = entries[0].iter().filter_map(|entry| self.objects.decode_entry(entry)).collect();
                let bindings: Vec<_> = entries[1].iter().filter_map(|entry| self.objects.decode_entry(entry)).collect();
                index.set_namespace(name, mark, roles, &bindings);
            }
        }
    }
}

impl Authorizer for Rbac {
    fn authorize<'a>(&'a self, asked: &'a Attributes<'_>) -> Boxed<'a, Decision> {
        Box::pin(async move {
            match self.index().authorize(asked) {
                Ok(reason) => Decision::Allow(Some(reason)),
                Err(reason) => Decision::NoOpinion(reason),
            }
        })
    }
}
