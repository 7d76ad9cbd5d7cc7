//! selinux-warning-controller: tells pods that cannot share a volume once nodes mount volumes with the pod's SELinux label instead of labelling each file
//! (pkg/controller/volume/selinuxwarning). Off unless `--controllers` names it.

mod conflicts;

use std::sync::Arc;

use api::core::v1::{PersistentVolume, PersistentVolumeClaim, Volume};
use api::storage::v1::CSIDriver;
use api::volumes::{volume_name, volume_spec};
use client::known::KnownPod;
use client::{EventType, Informer, ObjectKey, Recorder, WorkQueue};

use self::conflicts::{Conflict, Use, between, use_of};
use crate::common::pods;
use crate::context::Context;
use crate::frame::{Controller, Next, Result};

const SERVICE_ACCOUNT: &str = "selinux-warning-controller";

pub struct SeLinuxWarnings {
    pods: Informer<KnownPod>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    drivers: Informer<CSIDriver>,
    recorder: Recorder,
}

/// The pods that use the claim.
fn keys_of(claim: &PersistentVolumeClaim, pods: &Informer<KnownPod>) -> Vec<ObjectKey> {
    pods.by_index(pods::BY_CLAIM, &client::key_of(claim).to_string()).iter().map(|pod| client::key_of(&**pod)).collect()
}

impl SeLinuxWarnings {
    pub fn new(context: &Context) -> Self {
        Self {
            pods: context.informer().index(pods::BY_CLAIM, pods::by_claim).clone(),
            claims: context.informer(),
            volumes: context.informer(),
            drivers: context.informer(),
            recorder: context.recorder(SERVICE_ACCOUNT),
        }
    }

    /// Whether nodes mount the claim's volume with a label. `None`: it has none yet, or one without labels.
    fn mounts_with_label(&self, claim: &ObjectKey) -> Option<bool> {
        let claim = self.claims.get_key(claim)?;
        let volume = self.volumes.get(None, volume_name(&claim)?)?;
        let spec = volume_spec(&volume);
        if spec.iscsi.is_some() || spec.fc.is_some() || spec.rbd.is_some() {
            return Some(true);
        }
        let driver = self.drivers.get(None, &spec.csi.as_ref()?.driver);
        Some(driver.is_some_and(|driver| driver.spec.se_linux_mount == Some(true)))
    }

    /// Compares how the pod uses the claim with how others do, and tells both.
    fn check(&self, pod: &Arc<KnownPod>, volume: &str, claim: &str, labelled: bool) {
        let own = use_of(pod, volume, labelled);
        if own == Use::Several {
            let note = format!("Volume {volume:?} is mounted twice with different SELinux labels inside this pod");
            return self.recorder.event(&client::object_ref(&**pod), EventType::Warning, "MultipleSELinuxLabels", "", note);
        }
        let others = self.pods.by_index(pods::BY_CLAIM, &format!("{}/{claim}", pod.metadata.namespace.as_deref().unwrap_or_default()));
        for other in others.iter().filter(|other| !pods::is_finished(other) && other.metadata.uid != pod.metadata.uid) {
            let theirs = volumes_of(other).into_iter().filter(|(_, name)| name == claim);
            for conflict in theirs.flat_map(|(volume, _)| between(&own, &use_of(other, volume, labelled))) {
                self.tell(pod, other, &conflict);
                self.tell(other, pod, &conflict.turned());
            }
        }
    }

    fn tell(&self, pod: &KnownPod, other: &KnownPod, conflict: &Conflict) {
        let note = conflict.message(other.metadata.name.as_deref().unwrap_or_default());
        self.recorder.event(&client::object_ref(pod), EventType::Normal, conflict.reason(), "", note);
    }
}

/// The volumes that are claims, with the names of these.
fn volumes_of(pod: &KnownPod) -> Vec<(&str, String)> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let is_claim = |volume: &&Volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some();
    volumes.filter(is_claim).map(|volume| volume.name.as_str()).zip(pod.claims().map(|(claim, _)| claim)).collect()
}

impl Controller for SeLinuxWarnings {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "selinux-warning-controller"
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let on = queue.clone();
        self.pods.on_change(move |delta| {
            // Labels and volumes of a pod never change.
            if delta.old().is_none() {
                on.add(client::key_of(&**delta.object()));
            }
        });
        let (on, pods) = (queue.clone(), self.pods.clone());
        self.claims.on_change(move |delta| {
            let bound = delta.current().filter(|claim| volume_name(claim).is_some());
            let is_news = delta.old().is_none_or(|old| volume_name(old).is_none());
            bound.filter(|_| is_news).into_iter().flat_map(|claim| keys_of(claim, &pods)).for_each(|key| on.add(key));
        });
        let (on, pods) = (queue.clone(), self.pods.clone());
        self.drivers.on_change(move |delta| {
            let mounts = |driver: Option<&Arc<CSIDriver>>| driver.is_some_and(|driver| driver.spec.se_linux_mount == Some(true));
            if mounts(delta.old()) != mounts(delta.current()) {
                pods.list().iter().filter(|pod| pod.claims().next().is_some()).for_each(|pod| on.add(client::key_of(&**pod)));
            }
        });
    }

    async fn synced(&self) {
        tokio::join!(self.pods.synced(), self.claims.synced(), self.volumes.synced(), self.drivers.synced());
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let Some(pod) = self.pods.get_key(key).filter(|pod| !pods::is_finished(pod)) else { return Ok(Next::Done) };
        for (volume, claim) in volumes_of(&pod) {
            if let Some(labelled) = self.mounts_with_label(&ObjectKey::new(&*key.namespace, &*claim)) {
                self.check(&pod, volume, &claim, labelled);
            }
        }
        Ok(Next::Done)
    }
}
