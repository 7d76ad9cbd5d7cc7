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

/// With no more orphans than this in a namespace, matching them is cheaper than a lookup that also finds the owner's children.
const FEW_ORPHANS: usize = 16;

/// The entry of objects without a controller in a namespace.
fn orphans(namespace: &str) -> String {
    format!("/{namespace}")
}

/// The values of `BY_CONTROLLER`.
pub fn by_controller<K: Resource>(object: &K) -> Vec<String> {
    match client::controller_of(object.meta()) {
        Some(owner) => vec![owner.uid.clone()],
        None => vec![orphans(object.meta().namespace.as_deref().unwrap_or_default())],
    }
}

/// The orphans that a selector matches; `cache` has the index `BY_CONTROLLER`.
pub fn adoptable<C: Object>(cache: &Informer<C>, namespace: &str, selector: &Selector) -> Vec<Arc<C>> {
    let entry = orphans(namespace);
    let are_few = cache.count_by_index(BY_CONTROLLER, &entry) <= FEW_ORPHANS;
    let mut found = if are_few { cache.by_index(BY_CONTROLLER, &entry) } else { cache.select(namespace, selector) };
    found.retain(|child| client::controller_of(child.meta()).is_none() && selector.matches_opt(child.meta().labels.as_ref()));
    found
}

/// The children of an owner, and the orphans that it may adopt.
pub fn candidates<C: Object>(cache: &Informer<C>, owner_uid: &str, namespace: &str, selector: &Selector) -> Vec<Arc<C>> {
    let mut found = cache.by_index(BY_CONTROLLER, owner_uid);
    found.extend(adoptable(cache, namespace, selector));
    found
}

/// Wakes the owner of whatever changes; an orphan wakes those that may adopt it.
pub fn wake<P, C>(queue: &WorkQueue<ObjectKey>, parents: &Informer<P>, children: &Informer<C>, selector: fn(&P) -> Option<Selector>)
where
    P: Object<DynamicType = ()>,
    C: Object,
{
    let (queue, parents) = (queue.clone(), parents.index_selectors(selector).clone());
    children.on_change(move |delta| {
        for child in [delta.old(), delta.current()].into_iter().flatten() {
            let namespace = child.meta().namespace.as_deref().unwrap_or_default();
            match client::controller_of(child.meta()) {
                Some(owner) if owner.kind == P::kind(&()) => queue.add(ObjectKey::new(namespace, owner.name.as_str())),
                Some(_) => {}
                None => parents.selecting(child.meta()).iter().for_each(|parent| queue.add(client::key_of(&**parent))),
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
        let uid = self.parent.meta().uid.as_deref().unwrap_or_default();
        self.claim_among(selector, candidates(cache, uid, &self.key.namespace, selector), is_member).await
    }

    /// The same for some of the candidates.
    pub async fn claim_among(&self, selector: &Selector, candidates: Vec<Arc<C>>, is_member: impl Fn(&C) -> bool) -> Result<Vec<Arc<C>>> {
        let owner = client::owner_reference(self.parent);
        let mut claimed = Vec::new();
        for child in candidates {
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
