//! Writing decisions to the API: bindings, and why a pod could not be placed.

use api::core::v1::{Binding, ObjectReference, PersistentVolume, PersistentVolumeClaim, Pod};
use api::meta::v1::ObjectMeta;
use api::resource::v1::ResourceClaim;
use api::scheduling::v1beta1::PodGroup;
use client::{Api, EventType};
use client::{Client, Recorder};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use serde_json::json;

use crate::framework::VolumeWrite;
use crate::gangs::Report;
use crate::preemption;
use crate::state::{PodInfo, groups};

pub(crate) struct Outcomes {
    client: Client,
    recorder: Recorder,
}

pub(crate) enum BindError {
    /// The pod is deleted or was bound by somebody else: nothing is left to do.
    Gone,
    Failed(String),
}

impl Outcomes {
    pub fn new(client: Client, recorder: Recorder) -> Self {
        Self { client, recorder }
    }

    fn api(&self, pod: &PodInfo) -> Api<Pod> {
        Api::namespaced(self.client.clone(), &pod.key.namespace)
    }

    /// What a plugin wants to have written before a binding; the answer is the new state.
    pub async fn write(&self, write: VolumeWrite) -> Result<VolumeWrite, kube::Error> {
        let options = PostParams::default();
        match write {
            VolumeWrite::Claim(claim) => {
                let key = client::key_of(&*claim);
                let api = Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), &key.namespace);
                Ok(VolumeWrite::Claim(Box::new(api.replace(&key.name, &options, &claim).await?)))
            }
            VolumeWrite::Volume(volume) => {
                let api = Api::<PersistentVolume>::all(self.client.clone());
                Ok(VolumeWrite::Volume(Box::new(api.replace(&client::key_of(&*volume).name, &options, &volume).await?)))
            }
            VolumeWrite::Devices(claim) => {
                let key = client::key_of(&*claim);
                let api = Api::<ResourceClaim>::namespaced(self.client.clone(), &key.namespace);
                Ok(VolumeWrite::Devices(Box::new(api.replace(&key.name, &options, &claim).await?)))
            }
            VolumeWrite::Allocation(claim) => {
                let key = client::key_of(&*claim);
                let api = Api::<ResourceClaim>::namespaced(self.client.clone(), &key.namespace);
                Ok(VolumeWrite::Allocation(Box::new(api.replace_status(&key.name, &options, &claim).await?)))
            }
            VolumeWrite::New(claim) => {
                let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();
                let api = Api::<ResourceClaim>::namespaced(self.client.clone(), namespace);
                Ok(VolumeWrite::New(Box::new(api.create(&options, &claim).await?)))
            }
            VolumeWrite::Shown(pod, uid, shown) => {
                let patch = json!({ "metadata": { "uid": uid }, "status": { "extendedResourceClaimStatus": shown } });
                let api = Api::<Pod>::namespaced(self.client.clone(), &pod.namespace);
                api.patch_status(&pod.name, &PatchParams::default(), &Patch::Strategic(patch)).await?;
                Ok(VolumeWrite::Shown(pod, uid, shown))
            }
        }
    }

    /// Plugin DefaultBinder.
    pub async fn bind(&self, pod: &PodInfo, node: &str) -> Result<(), BindError> {
        let binding = Binding {
            metadata: ObjectMeta {
                name: Some(pod.key.name.clone()),
                namespace: Some(pod.key.namespace.clone()),
                uid: Some(pod.uid.clone()),
                ..ObjectMeta::default()
            },
            target: ObjectReference { kind: Some("Node".into()), name: Some(node.into()), ..ObjectReference::default() },
        };
        match self.api(pod).create_subresource("binding", &pod.key.name, &PostParams::default(), &binding).await {
            Ok(()) => Ok(()),
            Err(kube::Error::Api(status)) if status.reason == "NotFound" || status.reason == "Conflict" => Err(BindError::Gone),
            Err(error) => Err(BindError::Failed(error.to_string())),
        }
    }

    /// The pod is bound, by whomever. `alone`: nobody looked at its group.
    pub fn bound(&self, pod: &PodInfo, node: &str, alone: bool) {
        let about = client::object_ref(pod.pod.as_ref());
        self.recorder.event(&about, EventType::Normal, "Scheduled", "Binding", format!("Successfully assigned {} to {node}", pod.key));
        if alone && groups::of(&pod.pod).is_some() {
            let note = "spec.schedulingGroup had no effect: it needs the feature gates GenericWorkload and GangScheduling";
            self.recorder.event(&about, EventType::Warning, "FieldsIgnored", "Scheduling", note);
        }
    }

    /// The PodScheduled condition and the FailedScheduling event, and the node that the pod is promised: `None` leaves that as it is. A failure to write is
    /// only logged: the next attempt reports again.
    pub async fn report(&self, pod: &PodInfo, reason: &str, message: &str, promised: Option<&str>) {
        self.recorder.event(&client::object_ref(pod.pod.as_ref()), EventType::Warning, "FailedScheduling", "Scheduling", message);
        let mut conditions = pod.pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let before = conditions.find(|condition| condition.type_ == "PodScheduled" && condition.status == "False");
        let known = before.is_some_and(|before| before.reason.as_deref() == Some(reason) && before.message.as_deref() == Some(message));
        let promised = promised.filter(|node| *node != pod.nominated_node().unwrap_or_default());
        if known && promised.is_none() {
            return;
        }
        let mut status = json!({ "conditions": [{
            "type": "PodScheduled", "status": "False", "reason": reason, "message": message,
            "observedGeneration": pod.pod.metadata.generation, "lastProbeTime": null,
        }] });
        // Autoscalers go by how long a pod has waited.
        if before.is_none_or(|before| before.last_transition_time.is_none()) {
            status["conditions"][0]["lastTransitionTime"] = now().into();
        }
        if let Some(node) = promised {
            status["nominatedNodeName"] = Some(node).filter(|node| !node.is_empty()).into();
        }
        self.patch_status(pod, status).await;
    }

    /// The condition PodGroupScheduled of a group.
    pub async fn report_group(&self, report: &Report) {
        let key = client::key_of(&*report.group);
        let status = if report.is_scheduled { "True" } else { "False" };
        let condition = json!({ "type": report.condition, "status": status, "reason": report.reason, "message": report.message,
            "observedGeneration": report.group.metadata.generation, "lastTransitionTime": now() });
        let patch = json!({ "metadata": { "uid": report.group.metadata.uid }, "status": { "conditions": [condition] } });
        let groups = Api::<PodGroup>::namespaced(self.client.clone(), &key.namespace);
        if let Err(error) = groups.patch_status(&key.name, &PatchParams::default(), &Patch::Strategic(patch)).await {
            tracing::warn!(group = %key, %error, "cannot write the pod group's status");
        }
    }

    /// The pod will be bound to this node when all is ready.
    pub async fn expect(&self, pod: &PodInfo, node: &str) {
        self.patch_status(pod, json!({ "nominatedNodeName": node })).await;
    }

    /// The node that was promised to the pod is taken by a more important one.
    pub async fn forget_nomination(&self, pod: &PodInfo) {
        self.patch_status(pod, json!({ "nominatedNodeName": null })).await;
    }

    /// True when it is written, or when there is no such pod any more.
    async fn patch_status(&self, pod: &PodInfo, status: serde_json::Value) -> bool {
        let patch = json!({ "metadata": { "uid": pod.uid }, "status": status });
        match self.api(pod).patch_status(&pod.key.name, &PatchParams::default(), &Patch::Strategic(patch)).await {
            Ok(_) => true,
            Err(kube::Error::Api(status)) if status.reason == "NotFound" || status.reason == "Conflict" => true,
            Err(error) => {
                tracing::warn!(pod = %pod.key, %error, "cannot write the pod's status");
                false
            }
        }
    }

    /// Deletes a pod that has to make room for another one. False: it stays, for now.
    pub async fn evict(&self, victim: &PodInfo, preemptor: &PodInfo, node: &str) -> bool {
        let message = format!("{}: preempting to accommodate a higher priority pod", preemptor.scheduler());
        let condition = json!({ "type": "DisruptionTarget", "status": "True", "reason": preemption::REASON, "message": message,
            "observedGeneration": victim.pod.metadata.generation, "lastProbeTime": null, "lastTransitionTime": now() });
        if !self.patch_status(victim, json!({ "conditions": [condition] })).await {
            return false;
        }
        let same = Preconditions { uid: Some(victim.uid.clone()), resource_version: None };
        let options = DeleteParams { preconditions: Some(same), ..DeleteParams::default() };
        match self.api(victim).delete(&victim.key.name, &options).await {
            Ok(()) => {
                let note = format!("Preempted by pod {} on node {node}", preemptor.uid);
                self.recorder.event(&client::object_ref(victim.pod.as_ref()), EventType::Normal, "Preempted", "Preempting", note);
                true
            }
            Err(kube::Error::Api(status)) if status.reason == "NotFound" || status.reason == "Conflict" => true,
            Err(error) => {
                tracing::warn!(victim = %victim.key, preemptor = %preemptor.key, %error, "cannot delete a preemption victim");
                false
            }
        }
    }
}

fn now() -> String {
    base::clock::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use client::script::Script;
    use serde_json::Value;

    use super::*;

    #[tokio::test]
    async fn a_victim_is_told_why_it_goes() {
        let pod = |name: &str| -> Value {
            json!({ "kind": "Pod", "apiVersion": "v1", "metadata": { "name": name, "namespace": "n", "uid": name, "generation": 3 },
                "spec": { "containers": [], "schedulerName": "packed" } })
        };
        let info = |pod: Value| PodInfo::new(Arc::new(serde_json::from_value(pod).unwrap()));
        let script = Script::new(vec![pod("victim").to_string(); 2]);
        let outcomes = Outcomes::new(script.client(), Recorder::sink().0);
        assert!(outcomes.evict(&info(pod("victim")), &info(pod("important")), "node").await);
        let requests = script.requests();
        let (marked, body) = requests[0].split_once(" {").unwrap();
        assert!(marked.starts_with("PATCH /api/v1/namespaces/n/pods/victim/status") && requests[1].starts_with("DELETE "), "{requests:?}");
        let body: Value = serde_json::from_str(&format!("{{{body}")).unwrap();
        let condition = &body["status"]["conditions"][0];
        let said = ["type", "status", "reason", "message"].map(|field| condition[field].as_str().unwrap());
        let message = "packed: preempting to accommodate a higher priority pod";
        assert_eq!(
            (said, condition["observedGeneration"].as_i64()),
            (["DisruptionTarget", "True", "PreemptionByScheduler", message], Some(3))
        );
    }
}
