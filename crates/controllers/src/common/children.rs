//! The objects that belong to another of a controller's: finding them, making them its own or letting them go, waking it when they change
//! (pkg/controller/controller_ref_manager.go). What is to be done with each is decided in `owners`.

use std::fmt::Debug;
use std::sync::Arc;

use api::meta::v1::OwnerReference;
use api::selector::Selector;
use client::{Api, Informer, Object, ObjectKey, Resource, WorkQueue};
use kube::api::{Patch, PatchParams};

use super::owners::{self, Claim};
use crate::expectations::Expectations;
use crate::frame::{Error, Result};

/// Index of objects by the uid of their controller; orphans are under `orphans` of their namespace.
pub const BY_CONTROLLER: &str = "controller";

/// The entry of objects without a controller in a namespace.
pub fn orphans(namespace: &str) -> String {
    format!("/{namespace}")
}

/// The values of `BY_CONTROLLER`.
pub fn by_controller<K: Resource>(object: &K) -> Vec<String> {
    match client::controller_of(object.meta()) {
        Some(owner) => vec![owner.uid.clone()],
        None => vec![orphans(object.meta().namespace.as_deref().unwrap_or_default())],
    }
}

/// The children of an owner, and the orphans beside it; `cache` has the index `BY_CONTROLLER`.
pub fn candidates<C: Object>(cache: &Informer<C>, owner_uid: &str, namespace: &str) -> Vec<Arc<C>> {
    let mut found = cache.by_index(BY_CONTROLLER, owner_uid);
    found.extend(cache.by_index(BY_CONTROLLER, &orphans(namespace)));
    found
}

/// Wakes the owner of whatever changes; an orphan wakes those that may adopt it.
pub fn wake<P, C>(queue: &WorkQueue<ObjectKey>, parents: &Informer<P>, children: &Informer<C>, may_adopt: fn(&P, &C) -> bool)
where
    P: Object<DynamicType = ()>,
    C: Object,
{
    let (queue, parents) = (queue.clone(), parents.clone());
    children.on_change(move |delta| {
        for child in [delta.old(), delta.current()].into_iter().flatten() {
            let namespace = child.meta().namespace.as_deref().unwrap_or_default();
            match client::controller_of(child.meta()) {
                Some(owner) if owner.kind == P::kind(&()) => queue.add(ObjectKey::new(namespace, owner.name.as_str())),
                Some(_) => {}
                None => {
                    let adopting = parents.list_in(namespace).into_iter().filter(|parent| may_adopt(parent, child));
                    adopting.for_each(|parent| queue.add(client::key_of(&*parent)));
                }
            }
        }
    });
}

/// One owner's view of its children through the API.
pub struct Family<'a, P, C> {
    pub parent: &'a P,
    pub key: &'a ObjectKey,
    pub parents: Api<P>,
    pub children: Api<C>,
    pub written: &'a Expectations,
}

impl<P, C> Family<'_, P, C>
where
    P: Object<DynamicType = ()>,
    C: Object<DynamicType = ()> + Debug,
{
    /// The children that match, after adopting and releasing.
    pub async fn claim(&self, selector: &Selector, cache: &Informer<C>) -> Result<Vec<Arc<C>>> {
        self.claim_members(selector, cache, |_| true).await
    }

    /// The same where the labels are not enough to belong.
    pub async fn claim_members(&self, selector: &Selector, cache: &Informer<C>, is_member: impl Fn(&C) -> bool) -> Result<Vec<Arc<C>>> {
        let owner = client::owner_reference(self.parent);
        let mut claimed = Vec::new();
        for child in candidates(cache, &owner.uid, &self.key.namespace) {
            match owners::claim(self.parent.meta(), selector, child.meta()) {
                Claim::Ignore => {}
                Claim::Adopt if !is_member(&child) => {}
                Claim::Keep if !is_member(&child) => drop(self.change(&owner, &child, false).await?),
                Claim::Keep => claimed.push(child),
                Claim::Adopt => {
                    self.check_adopting().await?;
                    claimed.extend(self.change(&owner, &child, true).await?.map(Arc::new));
                }
                Claim::Release => drop(self.change(&owner, &child, false).await?),
            }
        }
        Ok(claimed)
    }

    /// Refuses while the owner is being deleted.
    pub async fn check_adopting(&self) -> Result<()> {
        if owners::may_adopt(&self.parents, self.parent).await? {
            return Ok(());
        }
        Err(Error::Retry(format!("the {} is being deleted and adopts nothing", P::kind(&()))))
    }

    /// Makes the owner the child's controller, or takes it away. `None` where the child is gone, or another has its name by now.
    pub async fn change(&self, owner: &OwnerReference, child: &C, adopt: bool) -> Result<Option<C>> {
        let uid = child.meta().uid.as_deref().unwrap_or_default();
        let patch = if adopt { owners::adoption_patch(owner, uid) } else { owners::release_patch(&owner.uid, uid) };
        let name = child.meta().name.as_deref().unwrap_or_default();
        match self.children.patch(name, &PatchParams::default(), &Patch::Strategic(patch)).await {
            Ok(changed) => {
                self.written.changed(self.key, &changed);
                Ok(Some(changed))
            }
            Err(kube::Error::Api(status)) if status.code == 404 || (!adopt && status.code == 422) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
