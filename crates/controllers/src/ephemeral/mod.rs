//! ephemeral-volume-controller: makes the claims of pods' ephemeral volumes (pkg/controller/volume/ephemeral). They belong to the pod, so that they go with it.

use api::core::v1::{PersistentVolumeClaim, Volume};
use api::meta::v1::ObjectMeta;
use client::known::KnownPod;
use client::{Api, Client, Delta, EventType, Informer, ObjectKey, Recorder, WorkQueue};
use kube::api::PostParams;

use crate::common::pods;
use crate::context::Context;
use crate::frame::{Controller, Next, Result, text};

pub struct EphemeralVolumes {
    pods: Informer<KnownPod>,
    claims: Informer<PersistentVolumeClaim>,
    client: Client,
    recorder: Recorder,
}

impl EphemeralVolumes {
    pub fn new(context: &Context) -> Self {
        let client = context.client("ephemeral-volume-controller");
        let recorder = Recorder::new(client.clone(), "ephemeral_volume", "");
        Self { pods: context.informer(), claims: context.informer(), client, recorder }
    }
}

/// The claim of an ephemeral volume.
fn claim(pod: &KnownPod, volume: &Volume) -> Option<PersistentVolumeClaim> {
    let template = volume.ephemeral.as_ref()?.volume_claim_template.clone()?;
    let given = template.metadata.unwrap_or_default();
    let metadata = ObjectMeta {
        name: Some(format!("{}-{}", pod.metadata.name.as_deref().unwrap_or_default(), volume.name)),
        namespace: pod.metadata.namespace.clone(),
        labels: given.labels,
        annotations: given.annotations,
        owner_references: Some(vec![client::owner_reference(pod)]),
        ..ObjectMeta::default()
    };
    Some(PersistentVolumeClaim { metadata, spec: Some(template.spec), status: None })
}

impl Controller for EphemeralVolumes {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "ephemeral-volume-controller"
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let on = queue.clone();
        self.pods.on_change(move |delta| {
            let pod = delta.object();
            let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
            if matches!(delta, Delta::Added(_)) && volumes.into_iter().any(|volume| volume.ephemeral.is_some()) {
                on.add(client::key_of(&**pod));
            }
        });
        let on = queue.clone();
        self.claims.on_change(move |delta| {
            // Somebody deleted it while the pod still wants it.
            if let (Delta::Deleted(claim), Some(owner)) = (delta, client::controller_of(&delta.object().metadata))
                && owner.kind == "Pod"
            {
                on.add(ObjectKey::new(claim.metadata.namespace.clone().unwrap_or_default(), &owner.name));
            }
        });
    }

    async fn synced(&self) {
        tokio::join!(self.pods.synced(), self.claims.synced());
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let Some(pod) = self.pods.get_key(key).filter(|pod| pods::is_active(pod)) else { return Ok(Next::Done) };
        let api = Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), &key.namespace);
        let complain = |volume: &Volume, cause: &str| {
            let note = format!("ephemeral volume {}: {cause}", volume.name);
            self.recorder.event(&client::object_ref(&*pod), EventType::Warning, "FailedBinding", "", note);
        };
        for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
            let Some(claim) = claim(&pod, volume) else { continue };
            let name = claim.metadata.name.clone().unwrap_or_default();
            match self.claims.get(Some(&key.namespace), &name) {
                Some(known) if api::volumes::is_owned_by(&known, &pod.metadata) => {}
                Some(_) => {
                    complain(volume, &format!("PVC {}/{name} was not created for pod {key} (pod is not owner)", key.namespace));
                    return Ok(Next::After(std::time::Duration::from_secs(60)));
                }
                None => {
                    if let Err(error) = api.create(&PostParams::default(), &claim).await {
                        complain(volume, &text(&error));
                        return Err(error.into());
                    }
                }
            }
        }
        Ok(Next::Done)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_belong_to_their_pod() {
        let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"accessModes": ["ReadWriteOnce"]}});
        let pod = json!({"metadata": {"name": "p", "namespace": "n", "uid": "u"}, "spec": {"containers": [], "volumes": [
            {"name": "disk", "ephemeral": {"volumeClaimTemplate": template}}, {"name": "other", "persistentVolumeClaim": {"claimName": "c"}}]}});
        let pod: KnownPod = serde_json::from_value(pod).expect("a pod");
        let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_ref()).expect("volumes");
        let made = claim(&pod, &volumes[0]).expect("a claim");
        assert_eq!(
            (made.metadata.name.as_deref(), made.metadata.labels.as_ref().map(|labels| labels["a"].as_str())),
            (Some("p-disk"), Some("b"))
        );
        assert!(api::volumes::is_owned_by(&made, &pod.metadata));
        assert!(claim(&pod, &volumes[1]).is_none());
    }
}
