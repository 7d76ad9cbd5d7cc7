//! persistentvolume-binder-controller: brings claims and volumes together and follows both to their end. What makes and removes volumes are provisioners,
//! which are not here.

mod expand;
mod plan;
mod protection;
mod unused;

use std::sync::Arc;

use api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use api::storage::v1::StorageClass;
use api::volumes::{self, volume_name, volume_spec};
use client::known::KnownPod;
use client::{Api, Client, Delta, Informer, ObjectKey, Recorder, WorkQueue};
use kube::api::PostParams;

use crate::common::pods;
use crate::context::Context;
use crate::frame::{Controller, Next, Result};
pub use expand::Expander;
use plan::{Plan, Snapshot, Write};
pub use protection::{ClaimProtection, ClassProtection, GroupProtection, VolumeProtection};

/// Index of volumes by the UID of their claim.
const BY_CLAIM: &str = "claim";
/// Index of volumes by their claim's `NAMESPACE/NAME`. Free volumes, and claims that are not bound, are under the empty value.
const BY_BINDING: &str = "binding";

/// A key with a namespace is a claim, one without is a volume.
pub struct PersistentVolumeBinder {
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    classes: Informer<StorageClass>,
    pods: Informer<KnownPod>,
    client: Client,
    recorder: Recorder,
}

impl PersistentVolumeBinder {
    pub fn new(context: &Context) -> Self {
        let client = context.client("persistent-volume-binder");
        let (claims, volumes) = (context.informer::<PersistentVolumeClaim>(), context.informer::<PersistentVolume>());
        claims.index(BY_BINDING, |claim| Vec::from_iter((volumes::phase(claim) != "Bound").then(String::new)));
        volumes.index(BY_BINDING, |volume| {
            let claim = volume_spec(volume).claim_ref.clone().unwrap_or_default();
            vec![ObjectKey::new(claim.namespace.unwrap_or_default(), claim.name.unwrap_or_default()).to_string()]
        });
        Self {
            claims,
            volumes,
            classes: context.informer(),
            pods: context.informer().index(pods::BY_CLAIM, pods::by_claim).clone(),
            recorder: Recorder::new(client.clone(), "persistentvolume-controller", ""),
            client,
        }
    }

    fn plan_claim(&self, claim: &PersistentVolumeClaim, key: &ObjectKey) -> Plan {
        let users = self.pods.by_index(pods::BY_CLAIM, &key.to_string());
        let mut waiting_pods: Vec<String> =
            users.iter().filter(|pod| pod.node_name().is_none()).filter_map(|pod| pod.metadata.name.clone()).collect();
        waiting_pods.sort();
        let volumes = match volume_name(claim) {
            Some(name) => Vec::from_iter(self.volumes.get(None, name)),
            // Free ones first: a volume that gets bound between the two reads is then in at least one.
            None => [self.volumes.by_index(BY_BINDING, ""), self.volumes.by_index(BY_BINDING, &key.to_string())].concat(),
        };
        plan::for_claim(claim, &Snapshot { volumes: &volumes, classes: &self.classes.list(), waiting_pods: &waiting_pods })
    }

    /// The claim that the volume refers to. That it is gone releases the volume, so the cache's word is not enough for that.
    async fn claimant(&self, volume: &PersistentVolume) -> Result<Option<Arc<PersistentVolumeClaim>>> {
        let Some(reference) = &volume_spec(volume).claim_ref else { return Ok(None) };
        let (namespace, name) = (reference.namespace.as_deref().unwrap_or_default(), reference.name.as_deref().unwrap_or_default());
        let cached = self.claims.get(Some(namespace), name).filter(|claim| claim.metadata.uid == reference.uid);
        if cached.is_some() || reference.uid.as_deref().unwrap_or_default().is_empty() {
            return Ok(cached);
        }
        Ok(Api::namespaced(self.client.clone(), namespace).get_opt(name).await?.map(Arc::new))
    }

    async fn apply(&self, write: Write) -> Result<()> {
        let options = PostParams::default();
        let claims = |claim: &PersistentVolumeClaim| -> (Api<PersistentVolumeClaim>, String) {
            let key = client::key_of(claim);
            (Api::namespaced(self.client.clone(), &key.namespace), key.name)
        };
        let volumes = Api::<PersistentVolume>::all(self.client.clone());
        match write {
            Write::Claim(claim) => {
                let (api, name) = claims(&claim);
                api.replace(&name, &options, &claim).await?;
            }
            Write::ClaimStatus(claim) => {
                let (api, name) = claims(&claim);
                api.replace_status(&name, &options, &claim).await?;
            }
            Write::Volume(volume) => {
                volumes.replace(&client::key_of(&*volume).name, &options, &volume).await?;
            }
            Write::VolumeStatus(volume) => {
                volumes.replace_status(&client::key_of(&*volume).name, &options, &volume).await?;
            }
        }
        Ok(())
    }
}

impl Controller for PersistentVolumeBinder {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "persistentvolume-binder-controller"
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let unbound = |claims: &Informer<PersistentVolumeClaim>, queue: &WorkQueue<ObjectKey>| {
            claims.by_index(BY_BINDING, "").iter().for_each(|claim| queue.add(client::key_of(&**claim)));
        };
        let (on, volumes) = (queue.clone(), self.volumes.clone());
        volumes.index(BY_CLAIM, |volume| volume_spec(volume).claim_ref.iter().filter_map(|claim| claim.uid.clone()).collect());
        self.claims.on_change(move |delta| {
            // A volume refers to its claim first. The claim may then be deleted, or bound to another volume.
            for volume in volumes.by_index(BY_CLAIM, delta.object().metadata.uid.as_deref().unwrap_or_default()) {
                on.add(client::key_of(&*volume));
            }
            on.add(client::key_of(&**delta.object()));
            if let Some(name) = volume_name(delta.object()) {
                on.add(ObjectKey::cluster(name));
            }
        });
        let (on, claims) = (queue.clone(), self.claims.clone());
        self.volumes.on_change(move |delta| {
            let volume = delta.object();
            on.add(client::key_of(&**volume));
            match &volume_spec(volume).claim_ref {
                Some(claim) => on.add(ObjectKey::new(claim.namespace.clone().unwrap_or_default(), claim.name.clone().unwrap_or_default())),
                None if !matches!(delta, Delta::Deleted(_)) => unbound(&claims, &on),
                None => {}
            }
        });
        let (on, claims) = (queue.clone(), self.claims.clone());
        self.classes.on_change(move |_| unbound(&claims, &on));
        // A claim that waits for a consumer says which pod it has got.
        let (on, claims) = (queue.clone(), self.claims.clone());
        self.pods.on_change(move |delta| {
            let Delta::Added(pod) = delta else { return };
            let used = pod.claims().filter_map(|(name, _)| claims.get(pod.metadata.namespace.as_deref(), &name));
            used.filter(|claim| volume_name(claim).is_none()).for_each(|claim| on.add(client::key_of(&*claim)));
        });
    }

    async fn synced(&self) {
        tokio::join!(self.claims.synced(), self.volumes.synced(), self.classes.synced(), self.pods.synced());
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let (about, plan) = if key.namespace.is_empty() {
            let Some(volume) = self.volumes.get_key(key) else { return Ok(Next::Done) };
            let claim = self.claimant(&volume).await?;
            (client::object_ref(&*volume), plan::for_volume(&volume, claim.as_deref()))
        } else {
            let Some(claim) = self.claims.get_key(key) else { return Ok(Next::Done) };
            (client::object_ref(&*claim), self.plan_claim(&claim, key))
        };
        if let Some(write) = plan.write {
            self.apply(write).await?;
        }
        if let Some((kind, reason, message)) = plan.event {
            self.recorder.event(&about, kind, reason, "", message);
        }
        Ok(Next::Done)
    }
}
