//! What is in use stays: a claim while pods use it, a volume while it is bound, a VolumeAttributesClass while claims or volumes name it, a PodGroup while it
//! has pods (pkg/controller/volume/pvcprotection, pvprotection, vacprotection, podgroupprotection). Admission sets the finalizers, these controllers take
//! them away.

use std::collections::HashMap;

use api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use api::features::Features;
use api::meta::v1::ObjectMeta;
use api::scheduling::v1beta1::PodGroup;
use api::storage::v1::VolumeAttributesClass;
use api::volumes::{is_owned_by, volume_phase};
use client::known::KnownPod;
use client::{Api, Client, Informer, ObjectKey, WorkQueue};
use kube::api::{ListParams, PostParams};
use parking_lot::Mutex;

use super::unused;
use crate::common::pods;
use crate::context::Context;
use crate::frame::{Controller, Error, Next, Result};

const CLAIM_FINALIZER: &str = "kubernetes.io/pvc-protection";
const VOLUME_FINALIZER: &str = "kubernetes.io/pv-protection";
const CLASS_FINALIZER: &str = "kubernetes.io/vac-protection";
/// Index of terminating claims by namespace.
const TERMINATING: &str = "terminating";
const GROUP_FINALIZER: &str = "scheduling.k8s.io/podgroup-protection";

/// The finalizer's next state: `Some(true)` it is missing, `Some(false)` it has to go, `None` it is right.
fn change(meta: &ObjectMeta, finalizer: &str, in_use: bool) -> Option<bool> {
    let has = meta.finalizers.iter().flatten().any(|known| known == finalizer);
    match (has, meta.deletion_timestamp.is_some()) {
        (false, false) => Some(true),
        (true, true) if !in_use => Some(false),
        _ => None,
    }
}

fn set(meta: &mut ObjectMeta, finalizer: &str, wanted: bool) {
    let finalizers = meta.finalizers.get_or_insert_default();
    finalizers.retain(|known| known != finalizer);
    if wanted {
        finalizers.push(finalizer.into());
    }
}

fn unless_gone<T>(written: kube::Result<T>) -> Result<Next> {
    match written.map_err(Error::from) {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(Next::Done),
    }
}

pub struct ClaimProtection {
    features: Features,
    /// The UIDs of terminating claims that a list of pods has shown to be unused.
    cleared: Mutex<HashMap<ObjectKey, Option<String>>>,
    claims: Informer<PersistentVolumeClaim>,
    pods: Informer<KnownPod>,
    client: Client,
}

/// The kubelet is done with it, or it was deleted by force: only finalizers keep it.
fn is_shut_down(pod: &KnownPod) -> bool {
    pods::is_terminating(pod) && pod.metadata.deletion_grace_period_seconds == Some(0)
}

/// A pod without a node does not count: the kubelet starts none whose claim is being deleted. One that is shut down lets go of its own claims, as a
/// deletion in the foreground waits for them.
fn holds(pod: &KnownPod, claim: &PersistentVolumeClaim) -> bool {
    let is_meant = |(name, is_ephemeral): (String, bool)| {
        claim.metadata.name.as_ref() == Some(&name) && if is_owned_by(claim, &pod.metadata) { !is_shut_down(pod) } else { !is_ephemeral }
    };
    pod.node_name().is_some() && pod.claims().any(is_meant)
}

impl ClaimProtection {
    pub fn new(context: &Context) -> Self {
        let (claims, pods) = (context.informer::<PersistentVolumeClaim>(), context.informer::<KnownPod>());
        claims.index(TERMINATING, |claim| Vec::from_iter(claim.metadata.deletion_timestamp.as_ref().and(claim.metadata.namespace.clone())));
        pods.index(pods::BY_CLAIM, pods::by_claim);
        Self {
            features: context.features.clone(),
            cleared: Mutex::default(),
            claims,
            pods,
            client: context.client("pvc-protection-controller"),
        }
    }

    async fn is_used(&self, key: &ObjectKey, claim: &PersistentVolumeClaim) -> Result<bool> {
        let is_cleared = || self.cleared.lock().remove(key).as_ref() == Some(&claim.metadata.uid);
        let was_cleared = is_cleared();
        let is_held = self.pods.by_index(pods::BY_CLAIM, &key.to_string()).iter().any(|pod| holds(pod, claim));
        if is_held || was_cleared {
            return Ok(is_held);
        }
        // The cache may not know the newest pod, and this cannot be taken back. One list serves all claims that were terminating before it.
        let terminating = self.claims.by_index(TERMINATING, &key.namespace);
        let mut free: HashMap<_, _> = terminating.iter().map(|claim| (client::key_of(&**claim), claim)).collect();
        for pod in Api::<KnownPod>::namespaced(self.client.clone(), &key.namespace).list(&ListParams::default()).await?.items {
            for key in pod.claims().map(|(name, _)| ObjectKey::new(&*key.namespace, name)) {
                if free.get(&key).is_some_and(|claim| holds(&pod, claim)) {
                    free.remove(&key);
                }
            }
        }
        self.cleared.lock().extend(free.into_iter().map(|(key, claim)| (key, claim.metadata.uid.clone())));
        Ok(!is_cleared())
    }

    async fn report_use(&self, key: &ObjectKey, claim: &PersistentVolumeClaim) -> Result<Next> {
        let users = self.pods.by_index(pods::BY_CLAIM, &key.to_string());
        let Some(claim) = unused::plan(claim, &users, base::clock::now()) else { return Ok(Next::by_size(users.len())) };
        unless_gone(Api::namespaced(self.client.clone(), &key.namespace).replace_status(&key.name, &PostParams::default(), &claim).await)
    }
}

impl Controller for ClaimProtection {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "persistentvolumeclaim-protection-controller"
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let on = queue.clone();
        self.claims.on_change(move |delta| on.add(client::key_of(&**delta.object())));
        let on = queue.clone();
        self.pods.on_change(move |delta| {
            let pod = delta.object();
            if delta.old().is_none() || delta.current().is_none_or(|pod| is_shut_down(pod) || pods::is_finished(pod)) {
                pod.claims().for_each(|(name, _)| on.add(ObjectKey::new(pod.metadata.namespace.clone().unwrap_or_default(), name)));
            }
        });
    }

    async fn synced(&self) {
        tokio::join!(self.claims.synced(), self.pods.synced());
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let Some(claim) = self.claims.get_key(key) else {
            self.cleared.lock().remove(key);
            return Ok(Next::Done);
        };
        let wanted = match change(&claim.metadata, CLAIM_FINALIZER, false) {
            None if unused::is_tracked(&claim, &self.features) => return self.report_use(key, &claim).await,
            None => return Ok(Next::Done),
            Some(false) if self.is_used(key, &claim).await? => return Ok(Next::Done),
            Some(wanted) => wanted,
        };
        let mut claim = PersistentVolumeClaim::clone(&claim);
        set(&mut claim.metadata, CLAIM_FINALIZER, wanted);
        unless_gone(
            Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), &key.namespace)
                .replace(&key.name, &PostParams::default(), &claim)
                .await,
        )
    }
}

pub struct GroupProtection {
    groups: Informer<PodGroup>,
    pods: Informer<KnownPod>,
    client: Client,
}

fn group_of(pod: &KnownPod) -> Option<&str> {
    pod.spec.as_ref()?.scheduling_group.as_ref()?.pod_group_name.as_deref()
}

impl GroupProtection {
    pub fn new(context: &Context) -> Self {
        Self {
            groups: context.informer(),
            pods: context.informer().index(pods::BY_GROUP, pods::by_group).clone(),
            client: context.client("podgroup-protection-controller"),
        }
    }

    async fn has_pods(&self, key: &ObjectKey) -> Result<bool> {
        let belongs = |pod: &KnownPod| group_of(pod) == Some(&key.name) && !pods::is_finished(pod);
        if self.pods.by_index(pods::BY_GROUP, &key.to_string()).iter().any(|pod| belongs(pod)) {
            return Ok(true);
        }
        // The cache may not know the newest pod, and this cannot be taken back.
        let pods = Api::<KnownPod>::namespaced(self.client.clone(), &key.namespace).list(&ListParams::default()).await?;
        Ok(pods.items.iter().any(belongs))
    }
}

impl Controller for GroupProtection {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "podgroup-protection-controller"
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let on = queue.clone();
        self.groups.on_change(move |delta| on.add(client::key_of(&**delta.object())));
        let on = queue.clone();
        self.pods.on_change(move |delta| {
            let is_over = delta.current().is_none_or(|pod| pods::is_finished(pod));
            if let Some(group) = group_of(delta.object()).filter(|_| is_over) {
                on.add(ObjectKey::new(delta.object().metadata.namespace.clone().unwrap_or_default(), group));
            }
        });
    }

    async fn synced(&self) {
        tokio::join!(self.groups.synced(), self.pods.synced());
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let Some(group) = self.groups.get_key(key) else { return Ok(Next::Done) };
        let wanted = match change(&group.metadata, GROUP_FINALIZER, false) {
            None => return Ok(Next::Done),
            Some(false) if self.has_pods(key).await? => return Ok(Next::Done),
            Some(wanted) => wanted,
        };
        let mut group = PodGroup::clone(&group);
        set(&mut group.metadata, GROUP_FINALIZER, wanted);
        unless_gone(
            Api::<PodGroup>::namespaced(self.client.clone(), &key.namespace).replace(&key.name, &PostParams::default(), &group).await,
        )
    }
}

pub struct VolumeProtection {
    volumes: Informer<PersistentVolume>,
    client: Client,
}

impl VolumeProtection {
    pub fn new(context: &Context) -> Self {
        Self { volumes: context.informer(), client: context.client("pv-protection-controller") }
    }
}

impl Controller for VolumeProtection {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "persistentvolume-protection-controller"
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let on = queue.clone();
        self.volumes.on_change(move |delta| on.add(client::key_of(&**delta.object())));
    }

    async fn synced(&self) {
        self.volumes.synced().await;
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let Some(volume) = self.volumes.get_key(key) else { return Ok(Next::Done) };
        let is_bound = volume_phase(&volume) == "Bound" && !base::simulation::injected_bug("bound-volume-unprotected");
        let Some(wanted) = change(&volume.metadata, VOLUME_FINALIZER, is_bound) else { return Ok(Next::Done) };
        let mut volume = PersistentVolume::clone(&volume);
        set(&mut volume.metadata, VOLUME_FINALIZER, wanted);
        unless_gone(Api::<PersistentVolume>::all(self.client.clone()).replace(&key.name, &PostParams::default(), &volume).await)
    }
}

pub struct ClassProtection {
    classes: Informer<VolumeAttributesClass>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    client: Client,
}

/// The classes that a claim has, is to have, or is on its way to.
fn classes_of_claim(claim: &PersistentVolumeClaim) -> impl Iterator<Item = &str> {
    let status = claim.status.as_ref();
    let wanted = claim.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.as_deref());
    let current = status.and_then(|status| status.current_volume_attributes_class_name.as_deref());
    let target = status.and_then(|status| status.modify_volume_status.as_ref()?.target_volume_attributes_class_name.as_deref());
    [wanted, current, target].into_iter().flatten()
}

fn class_of_volume(volume: &PersistentVolume) -> Option<&str> {
    volume.spec.as_ref()?.volume_attributes_class_name.as_deref()
}

impl ClassProtection {
    pub fn new(context: &Context) -> Self {
        Self {
            classes: context.informer(),
            claims: context.informer(),
            volumes: context.informer(),
            client: context.client("volumeattributesclass-protection-controller"),
        }
    }

    async fn is_used(&self, name: &str) -> Result<bool> {
        let by_claim = |claim: &PersistentVolumeClaim| classes_of_claim(claim).any(|class| class == name);
        let by_volume = |volume: &PersistentVolume| class_of_volume(volume) == Some(name);
        if self.claims.list().iter().any(|claim| by_claim(claim)) || self.volumes.list().iter().any(|volume| by_volume(volume)) {
            return Ok(true);
        }
        // The caches may not know the newest ones, and this cannot be taken back.
        let volumes = Api::<PersistentVolume>::all(self.client.clone()).list(&ListParams::default()).await?;
        if volumes.items.iter().any(by_volume) {
            return Ok(true);
        }
        let claims = Api::<PersistentVolumeClaim>::all(self.client.clone()).list(&ListParams::default()).await?;
        Ok(claims.items.iter().any(by_claim))
    }
}

impl Controller for ClassProtection {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "volumeattributesclass-protection-controller"
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let on = queue.clone();
        self.classes.on_change(move |delta| on.add(client::key_of(&**delta.object())));
        // Who had a class may have been the last one.
        let on = queue.clone();
        self.claims.on_change(move |delta| {
            let old = delta.old().into_iter().flat_map(|claim| classes_of_claim(claim));
            old.for_each(|class| on.add(ObjectKey::new("", class)));
        });
        let on = queue.clone();
        self.volumes.on_change(move |delta| {
            let old = delta.old().and_then(|volume| class_of_volume(volume));
            old.into_iter().for_each(|class| on.add(ObjectKey::new("", class)));
        });
    }

    async fn synced(&self) {
        tokio::join!(self.classes.synced(), self.claims.synced(), self.volumes.synced());
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let Some(class) = self.classes.get_key(key) else { return Ok(Next::Done) };
        let wanted = match change(&class.metadata, CLASS_FINALIZER, false) {
            None => return Ok(Next::Done),
            Some(false) if self.is_used(&key.name).await? => return Ok(Next::Done),
            Some(wanted) => wanted,
        };
        let mut class = VolumeAttributesClass::clone(&class);
        set(&mut class.metadata, CLASS_FINALIZER, wanted);
        unless_gone(Api::<VolumeAttributesClass>::all(self.client.clone()).replace(&key.name, &PostParams::default(), &class).await)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn finalizers() {
        let check = |finalizers: &[&str], deleted: bool, in_use: bool, wanted: Option<bool>| {
            let time = deleted.then_some("2026-01-01T00:00:00Z");
            let meta = serde_json::from_value(json!({"finalizers": finalizers, "deletionTimestamp": time})).expect("metadata");
            assert_eq!(change(&meta, "f", in_use), wanted, "{finalizers:?} {deleted} {in_use}");
        };
        check(&["g"], false, false, Some(true));
        check(&["f"], false, false, None);
        check(&["f"], true, true, None);
        check(&["f"], true, false, Some(false));
        check(&["g"], true, false, None);
    }

    #[test]
    fn classes_in_use() {
        let claim: PersistentVolumeClaim = serde_json::from_value(json!({
            "spec": {"volumeAttributesClassName": "b"},
            "status": {"currentVolumeAttributesClassName": "a", "modifyVolumeStatus": {"status": "Pending", "targetVolumeAttributesClassName": "c"}},
        }))
        .expect("a claim");
        assert_eq!(classes_of_claim(&claim).collect::<Vec<_>>(), ["b", "a", "c"]);
        assert_eq!(classes_of_claim(&PersistentVolumeClaim::default()).count(), 0);
    }

    #[test]
    fn a_pod_that_is_shut_down_lets_go_of_its_own_claims() {
        let check = |name: &str, owner: &str, grace: Option<i64>, wanted: bool| {
            let volumes = json!([{"name": "own", "ephemeral": {}}, {"name": "other", "persistentVolumeClaim": {"claimName": "shared"}}]);
            let time = grace.map(|_| "2026-01-01T00:00:00Z");
            let meta = json!({"name": "p", "uid": "u", "deletionTimestamp": time, "deletionGracePeriodSeconds": grace});
            let pod = json!({"metadata": meta, "spec": {"nodeName": "n", "containers": [], "volumes": volumes}});
            let owners = json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": owner, "controller": true}]);
            let claim = json!({"metadata": {"name": name, "ownerReferences": owners}});
            let is_held = holds(&serde_json::from_value(pod).unwrap(), &serde_json::from_value(claim).unwrap());
            assert_eq!(is_held, wanted, "{name} {owner} {grace:?}");
        };
        check("p-own", "u", None, true);
        check("p-own", "u", Some(30), true);
        check("p-own", "u", Some(0), false);
        check("p-own", "stranger", None, false);
        check("shared", "stranger", Some(0), true);
        // A StatefulSet with `whenScaled: Delete` makes a pod the owner of an ordinary claim.
        check("shared", "u", Some(30), true);
        check("shared", "u", Some(0), false);
    }
}
