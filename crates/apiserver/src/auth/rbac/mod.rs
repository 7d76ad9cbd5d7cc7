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
use parking_lot::{Mutex, RwLock};

pub use bootstrap::bootstrap;
pub use escalation::Escalation;
pub use index::{Index, aggregated};

use super::{Attributes, Authorizer, Decision};
use crate::Objects;
use crate::cache::Collection;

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
        let index =
            Arc::new(Index::new(&self.objects.list(None), &self.objects.list(None), &self.objects.list(None), &self.objects.list(None)));
        *self.current.write() = (version, index.clone());
        index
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
