//! Between the choice of a node and the binding: claims that waited for the node get their volumes and devices. Follows all that tells of these.

use std::sync::Arc;

use api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use api::features::{Features, Gate};
use api::resource::v1::{DeviceClass, ResourceClaim, ResourceSlice};
use api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use client::{Delta, Informer, Informers, Object};

use crate::filter_cache::FilterCache;
use crate::framework::{ClusterEvent, PreBind, VolumeWrite};
use crate::outcome::BindError;
use crate::scheduler::Shared;
use crate::state::volumes::Known;
use crate::state::{Cache, PodInfo};

/// Informers that go on for as long as this is held.
pub(crate) struct Followed {
    _claims: Informer<PersistentVolumeClaim>,
    _volumes: Informer<PersistentVolume>,
    _classes: Informer<StorageClass>,
    _attachments: Informer<VolumeAttachment>,
    _drivers: (Informer<CSIDriver>, Informer<CSINode>, Informer<CSIStorageCapacity>),
    _devices: Option<(Informer<ResourceClaim>, Informer<ResourceSlice>, Informer<DeviceClass>)>,
}

fn known<K: Object<DynamicType = ()>>(
    shared: &Arc<Shared>,
    informers: &Informers,
    of: impl Fn(&mut Cache) -> &mut Known<K> + Send + Sync + 'static,
) -> Informer<K> {
    let (informer, on) = (informers.of::<K>(), shared.clone());
    informer.on_change(move |delta| {
        let mut state = on.state.lock();
        of(&mut state.cluster).changed(delta);
        state.wake_others(&ClusterEvent::VolumesChanged);
        on.changes.send_modify(|count| *count += 1);
    });
    informer
}

/// Fills the cluster's state with everything about volumes, and wakes pods that wait for it.
pub(crate) async fn follow(shared: &Arc<Shared>, informers: &Informers, features: &Features) -> Followed {
    let (claims, volumes) = (informers.of::<PersistentVolumeClaim>(), informers.of::<PersistentVolume>());
    let on = shared.clone();
    claims.on_change(move |delta| {
        let mut state = on.state.lock();
        state.cluster.volumes.claims.changed(delta);
        state.wake_others(&ClusterEvent::ClaimChanged(delta.object()));
        on.changes.send_modify(|count| *count += 1);
    });
    let on = shared.clone();
    volumes.on_change(move |delta| {
        let mut state = on.state.lock();
        state.cluster.volumes.volumes.changed(delta);
        state.wake_others(&ClusterEvent::VolumesChanged);
        on.changes.send_modify(|count| *count += 1);
    });
    let (attachments, on) = (informers.of::<VolumeAttachment>(), shared.clone());
    attachments.on_change(move |delta| {
        let mut state = on.state.lock();
        state.cluster.volumes.attachment_changed(delta);
        if delta.current().is_none() {
            state.wake_others(&ClusterEvent::VolumesChanged);
        }
    });
    let classes = known(shared, informers, |cluster| &mut cluster.volumes.classes);
    let drivers = known(shared, informers, |cluster| &mut cluster.volumes.drivers);
    let nodes = known(shared, informers, |cluster| &mut cluster.volumes.nodes);
    let capacities = known(shared, informers, |cluster| &mut cluster.volumes.capacities);
    let devices = features.has(Gate::DynamicResourceAllocation).then(|| {
        (
            known(shared, informers, |cluster| &mut cluster.devices.claims),
            known(shared, informers, |cluster| &mut cluster.devices.slices),
            known(shared, informers, |cluster| {
                // Whether a node lacks a resource may depend on them.
                cluster.looks = FilterCache::default();
                &mut cluster.devices.classes
            }),
        )
    });
    tokio::join!(claims.synced(), volumes.synced(), classes.synced(), drivers.synced(), nodes.synced(), capacities.synced());
    attachments.synced().await;
    if let Some((claims, slices, classes)) = &devices {
        tokio::join!(claims.synced(), slices.synced(), classes.synced());
    }
    Followed {
        _claims: claims,
        _volumes: volumes,
        _classes: classes,
        _attachments: attachments,
        _drivers: (drivers, nodes, capacities),
        _devices: devices,
    }
}

impl Shared {
    /// Returns when all claims of the pod have what its node needs: volumes, devices.
    pub(crate) async fn prepare_claims(&self, pod: &PodInfo, node: &str) -> Result<(), BindError> {
        let Some(profile) = self.profile(pod) else { return Err(BindError::Gone) };
        let done = tokio::time::timeout(profile.volume_timeout, self.pre_bind(pod, node)).await;
        let is_called_off = {
            let preparing = &mut self.state.lock().preparing;
            let is_called_off = preparing.remove(&pod.uid) != Some(false);
            if is_called_off || !matches!(done, Ok(Ok(()))) {
                // Until `undo`: nobody has to delete it meanwhile.
                preparing.insert(pod.uid.clone(), true);
            }
            is_called_off
        };
        let cause = match done.unwrap_or_else(|_| Err(Some(failed("VolumeBinding", "context deadline exceeded")))) {
            Ok(()) if is_called_off => "the node is needed for a pod of higher priority".into(),
            Ok(()) => return Ok(()),
            Err(None) => return Err(BindError::Gone),
            Err(Some(cause)) => cause,
        };
        self.outcomes.forget_nomination(pod).await;
        let back: Vec<VolumeWrite> = {
            let cluster = &self.state.lock().cluster;
            profile.at(&profile.stages.pre_bind).flat_map(|plugin| plugin.not_bound(pod, cluster)).collect()
        };
        if let Err(error) = self.write_all(back).await {
            tracing::warn!(pod = %pod.key, %error, "cannot deallocate devices that did not become ready");
        }
        Err(BindError::Failed(cause))
    }

    /// An error without a text: the pod is gone.
    async fn pre_bind(&self, pod: &PodInfo, node: &str) -> Result<(), Option<String>> {
        let mut changes = self.changes.subscribe();
        let (mut written, mut nominates) = (false, self.state.lock().cluster.features.has(Gate::NominatedNodeNameForExpectation));
        loop {
            let (plugin, writes) = match self.ask_plugins(pod, node) {
                None => return Err(None),
                Some((_, PreBind::Ready)) => return Ok(()),
                Some((plugin, PreBind::Fail(cause))) => return Err(Some(failed(plugin, &cause))),
                Some((plugin, PreBind::Wait(writes))) => (plugin, writes),
            };
            // It may take minutes, in which others want to know where the pod will be (KEP-5278).
            if std::mem::take(&mut nominates) {
                self.outcomes.expect(pod, node).await;
            }
            // A provisioner that cannot serve the node takes its name off the claim.
            if written && let Some(VolumeWrite::Claim(claim)) = writes.first() {
                let name = claim.metadata.name.as_deref().unwrap_or_default();
                return Err(Some(failed(plugin, &format!("selectedNode annotation reset for PVC {name:?}"))));
            }
            written = self.write_all(writes).await.map_err(|error| Some(failed(plugin, &error.to_string())))?;
            if changes.changed().await.is_err() {
                return Err(None);
            }
        }
    }

    /// False: somebody else changed one of the objects, perhaps for another pod with the same claim. The next state tells what is left to do.
    pub(crate) async fn write_all(&self, writes: Vec<VolumeWrite>) -> Result<bool, kube::Error> {
        for write in writes {
            let now = match self.outcomes.write(write).await {
                Err(kube::Error::Api(status)) if status.is_conflict() => return Ok(false),
                now => now?,
            };
            let cluster = &mut self.state.lock().cluster;
            match now {
                VolumeWrite::Claim(claim) => cluster.volumes.claims.written(*claim),
                VolumeWrite::Volume(volume) => cluster.volumes.volumes.written(*volume),
                VolumeWrite::Devices(claim) | VolumeWrite::Allocation(claim) => cluster.devices.claims.written(*claim),
                VolumeWrite::New(claim) => cluster.devices.claims.changed(&Delta::Added(Arc::new(*claim))),
                VolumeWrite::Shown(..) => {}
            }
        }
        Ok(true)
    }

    /// The first plugin that is not ready; `None` when the pod does not count on the node any more.
    fn ask_plugins(&self, pod: &PodInfo, node: &str) -> Option<(&'static str, PreBind)> {
        let state = self.state.lock();
        let node = state.cluster.node(node).filter(|_| state.cluster.is_placed(&pod.uid))?;
        let profile = self.profile(pod)?;
        if state.preparing.get(&pod.uid) != Some(&false) {
            // It was called off: there is nothing to wait for.
            return Some(("", PreBind::Ready));
        }
        let mut answers = profile.at(&profile.stages.pre_bind).map(|plugin| (plugin.name(), plugin.pre_bind(pod, node, &state.cluster)));
        Some(answers.find(|(_, answer)| !matches!(answer, PreBind::Ready)).unwrap_or(("", PreBind::Ready)))
    }
}

fn failed(plugin: &str, cause: &str) -> String {
    let what = if plugin == "VolumeBinding" { "binding volumes: " } else { "" };
    format!("running PreBind plugin {plugin:?}: {what}{cause}")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use api::release::Release;
    use client::script::Script;
    use serde_json::json;

    use super::*;
    use crate::{Options, Scheduler};

    fn scheduler(release: u8, gate: &str, script: &Script) -> Scheduler {
        let options =
            Options { emulated_version: Release::of(release), feature_gates: vec![gate.into()], secure_port: 0, ..Options::default() };
        Scheduler::new(options, script.client(), client::Recorder::sink().0).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn device_apis_are_watched_only_with_their_gate() {
        for is_on in [false, true] {
            let (script, tasks) = (Script::new([]), base::Tasks::new());
            let starting = scheduler(34, &format!("DynamicResourceAllocation={is_on}"), &script).start(&tasks);
            assert!(tokio::time::timeout(Duration::from_secs(1), starting).await.is_err());
            assert_eq!(script.requests().concat().contains("resource.k8s.io"), is_on);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pod_that_waits_for_a_volume_is_nominated_only_with_the_gate() {
        fn object<K: serde::de::DeserializeOwned>(value: serde_json::Value) -> Arc<K> {
            Arc::new(serde_json::from_value(value).unwrap())
        }
        for (release, is_nominated) in [(34, false), (35, true)] {
            let script = Script::new([]);
            let shared = scheduler(release, "", &script).shared;
            let metadata = json!({"name": "x", "namespace": "n", "uid": "x"});
            let spec = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "x"}}]});
            let pod = Arc::new(PodInfo::new(object(json!({"metadata": metadata, "spec": spec}))));
            {
                let mut state = shared.state.lock();
                let class = json!({"metadata": {"name": "c"}, "provisioner": "d", "volumeBindingMode": "WaitForFirstConsumer"});
                state.cluster.volumes.classes.changed(&Delta::Added(object(class)));
                state
                    .cluster
                    .volumes
                    .claims
                    .changed(&Delta::Added(object(json!({"metadata": metadata, "spec": {"storageClassName": "c"}}))));
                state.cluster.assume(pod.clone(), "a");
                state.preparing.insert(pod.uid.clone(), false);
            }
            assert!(tokio::time::timeout(Duration::from_secs(1), shared.pre_bind(&pod, "a")).await.is_err());
            assert_eq!(script.requests()[0].contains("nominatedNodeName"), is_nominated);
        }
    }
}
