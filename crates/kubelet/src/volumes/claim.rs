//! persistentVolumeClaim and ephemeral: from the claim to its volume, and to the folder that is mounted (pkg/kubelet/volumemanager/populator). Never
//! binds anything: that is done before a pod comes here.

use std::path::PathBuf;

use api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};

use super::Job;
use crate::context::Context;
use crate::csi::Source;

/// `own`: the claim was made for an ephemeral volume of this pod, and must be no other one of that name.
pub(super) async fn plan(context: &Context, pod: &Pod, name: &str, read_only: bool, own: bool) -> Result<Job, String> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let shown = format!("error processing PVC {namespace}/{name}");
    let claim =
        context.objects.claim(namespace, name).await.map_err(|error| format!("{shown}: failed to fetch PVC from API server: {error}"))?;
    let volume_name = volume_of(pod, &claim, own).map_err(|cause| format!("{shown}: {cause}"))?;
    let volume = context.objects.volume(volume_name).await.map_err(|error| format!("{shown}: {error}"))?;
    let job = source(pod, &claim, &volume, read_only).map_err(|cause| format!("{shown}: {cause}"))?;
    let is_exclusive = volume.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten()).any(|mode| mode == "ReadWriteOncePod");
    if is_exclusive && !matches!(job, Job::Csi(_)) {
        let (root, pod_uid, volume) = (context.settings.root_dir.clone(), crate::pod::uid(pod).to_owned(), volume_name.to_owned());
        let _shield = context.shields.raise(&pod_uid).await;
        crate::run_blocking(move || super::exclusive::acquire(&root, &pod_uid, &volume)).await.map_err(|refusal| refusal.to_string())?;
    }
    Ok(job)
}

/// The name of the volume that the claim is bound to, if the pod may use it.
fn volume_of<'a>(pod: &Pod, claim: &'a PersistentVolumeClaim, own: bool) -> Result<&'a str, String> {
    if own && !api::volumes::is_owned_by(claim, &pod.metadata) {
        return Err("PVC was not created for pod (pod is not owner)".into());
    }
    // A pod that runs already keeps its volume until it ends; the claim waits for that.
    let running = pod.status.as_ref().and_then(|status| status.phase.as_deref()).is_some_and(|phase| phase != "Pending");
    if claim.metadata.deletion_timestamp.is_some() && !running {
        return Err("can't start pod because PVC is being deleted".into());
    }
    let bound = claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound");
    let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).filter(|name| bound && !name.is_empty());
    volume.ok_or_else(|| "PVC is not bound".into())
}

fn source(pod: &Pod, claim: &PersistentVolumeClaim, volume: &PersistentVolume, read_only: bool) -> Result<Job, String> {
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let spec = volume.spec.as_ref().ok_or_else(|| format!("PV {name} has no spec"))?;
    if spec.claim_ref.as_ref().and_then(|claim| claim.uid.as_deref()) != claim.metadata.uid.as_deref() {
        return Err(format!("PV {name} is bound to another claim"));
    }
    if let Some(source) = Source::of_volume(claim, volume, read_only) {
        return Ok(Job::Csi(Box::new(source)));
    }
    let is_block = spec.volume_mode.as_deref() == Some("Block");
    if let Some(source) = spec.local.as_ref().filter(|_| is_block) {
        return Ok(Job::Device { path: PathBuf::from(&source.path), read_only });
    }
    if is_block {
        return Err(format!(
            "no volume plugin matched: PV {name} has volumeMode Block, which volumes of drivers and of type local can have"
        ));
    }
    if let Some(source) = &spec.host_path {
        return Ok(Job::HostPath { path: PathBuf::from(&source.path), kind: source.type_.clone().unwrap_or_default(), read_only });
    }
    if let Some(source) = &spec.local {
        return Ok(Job::Local { pv_name: name.to_owned(), path: PathBuf::from(&source.path), read_only });
    }
    if let Some(source) = &spec.nfs {
        let export = super::nfs::Export::new(source, spec.mount_options.as_deref().unwrap_or_default(), read_only);
        // Exports are mounted in the same directory under the names of the pod's volumes, which take precedence.
        let is_free = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).all(|volume| volume.name != name);
        return Ok(Job::Nfs { export, pv_name: is_free.then(|| name.to_owned()) });
    }
    Err(format!(
        "no volume plugin matched: this kubelet mounts persistent volumes of type csi, hostPath, local and nfs, PV {name} has none"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn merged(mut base: Value, change: Value) -> Value {
        merge(&mut base, &change);
        base
    }

    fn merge(base: &mut Value, change: &Value) {
        match (base, change) {
            (Value::Object(base), Value::Object(change)) => {
                change.iter().for_each(|(key, value)| merge(base.entry(key).or_insert(Value::Null), value));
            }
            (base, change) => *base = change.clone(),
        }
    }

    #[test]
    fn only_bound_claims_of_this_pod() {
        let check = |change: Value, phase: &str, own: bool, wanted: Result<&str, &str>| {
            let pod = serde_json::from_value(json!({"metadata": {"uid": "p"}, "status": {"phase": phase}})).unwrap();
            let claim = json!({"metadata": {"uid": "c"}, "spec": {"volumeName": "v"}, "status": {"phase": "Bound"}});
            let claim: PersistentVolumeClaim = serde_json::from_value(merged(claim, change)).unwrap();
            assert_eq!(volume_of(&pod, &claim, own), wanted.map_err(str::to_owned));
        };
        let deleted = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}});
        check(json!({}), "Pending", false, Ok("v"));
        check(json!({"status": {"phase": "Pending"}}), "Pending", false, Err("PVC is not bound"));
        check(deleted.clone(), "Pending", false, Err("can't start pod because PVC is being deleted"));
        check(deleted, "Running", false, Ok("v"));
        check(json!({}), "Pending", true, Err("PVC was not created for pod (pod is not owner)"));
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "p", "controller": true});
        check(json!({"metadata": {"ownerReferences": [owner]}}), "Pending", true, Ok("v"));
    }

    #[test]
    fn folders_of_the_node_can_be_mounted() {
        let check = |spec: Value, wanted: bool| {
            let claim = serde_json::from_value(json!({"metadata": {"uid": "c"}})).unwrap();
            let volume = merged(json!({"metadata": {"name": "v"}, "spec": {"claimRef": {"uid": "c"}}}), json!({"spec": spec}));
            assert_eq!(source(&Pod::default(), &claim, &serde_json::from_value(volume).unwrap(), false).is_ok(), wanted);
        };
        check(json!({"hostPath": {"path": "/x"}}), true);
        check(json!({"local": {"path": "/x"}}), true);
        check(json!({"local": {"path": "/x"}, "volumeMode": "Block"}), true);
        check(json!({"hostPath": {"path": "/x"}, "volumeMode": "Block"}), false);
        check(json!({"csi": {"driver": "d", "volumeHandle": "h"}}), true);
        check(json!({"local": {"path": "/x"}, "claimRef": {"uid": "other"}}), false);
        check(json!({"nfs": {"path": "/x", "server": "s"}}), true);
        check(json!({"fc": {"lun": 1}}), false);
    }
}
