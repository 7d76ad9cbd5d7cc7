//! A ControllerRevision per pod template that a DaemonSet or StatefulSet had, for `kubectl rollout history` and `undo` (pkg/controller/history).
//! Upstream's controllers know a revision by its bytes, so they are written as theirs; here it is known by what it means. Whoever changes from one to
//! the other keeps all pods. Which revisions are needed is decided purely; `write` and `truncate` do it.

use std::collections::HashSet;
use std::sync::Arc;

use api::apps::v1::ControllerRevision;
use api::core::v1::PodTemplateSpec;
use api::meta::v1::ObjectMeta;
use client::{Api, Object, ObjectKey};
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kinds::go_json;
use kube::api::{DeleteParams, PostParams};
use serde_json::{Value, json};

use super::template;
use crate::expectations::Expectations;
use crate::frame::{Error, Result};

/// The pods' label that names their revision.
pub const REVISION_HASH: &str = "controller-revision-hash";

/// Names are ASCII.
const MAX_PREFIX: usize = 223;

/// What to do about the revisions before pods are looked at.
#[derive(Debug)]
pub enum Current {
    /// It is there.
    Known(Arc<ControllerRevision>),
    /// An old one is the current one again: it gets the highest number.
    Raise(Box<ControllerRevision>),
    Create(Box<ControllerRevision>),
}

/// The part of the object that a rollback restores.
fn data(template: &PodTemplateSpec) -> Value {
    let mut template = go_json::pod_template(template);
    template["$patch"] = json!("replace");
    json!({"spec": {"template": template}})
}

/// Whether a revision keeps the template of `data`, however it was written.
fn keeps(revision: &ControllerRevision, data: &Value) -> bool {
    let is_same = revision.data.0 == *data;
    is_same || template_of(revision).is_some_and(|template| self::data(&template) == *data)
}

/// The hash in a revision's name, of the bytes and the number of names that were taken (`HashControllerRevision`).
fn hash(data: &Value, collisions: Option<i32>) -> String {
    let text = format!("{}{}", go_json::text(data), collisions.unwrap_or(0));
    let fnv = text.bytes().fold(0x811c_9dc5_u32, |hash, byte| hash.wrapping_mul(0x0100_0193) ^ u32::from(byte));
    template::safe_encode(&fnv.to_string())
}

/// `web-6798d68dcd`; the longest names are cut to make room.
fn revision_name(owner: &str, hash: &str) -> String {
    format!("{}-{hash}", &owner[..owner.len().min(MAX_PREFIX)])
}

/// The pod template that a revision keeps.
pub fn template_of(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    let mut template = revision.data.0.pointer("/spec/template")?.clone();
    template.as_object_mut()?.remove("$patch");
    codec::Codec::decode_value(&template).ok()
}

pub fn name_of(revision: &ControllerRevision) -> &str {
    revision.metadata.name.as_deref().unwrap_or_default()
}

/// The revision of an owner's pod template. `hash_label` is where the revision keeps its hash, `collisions` how many names were taken so far.
pub fn current<K: Object<DynamicType = ()>>(
    owner: &K,
    template: &PodTemplateSpec,
    hash_label: &str,
    collisions: Option<i32>,
    revisions: &[Arc<ControllerRevision>],
) -> Current {
    let data = data(template);
    let highest = revisions.iter().filter_map(|revision| revision.revision).max().unwrap_or(0);
    let same = revisions.iter().filter(|revision| keeps(revision, &data)).max_by_key(|revision| revision.revision);
    match same {
        Some(known) if known.revision.unwrap_or(0) == highest => Current::Known(known.clone()),
        Some(known) => Current::Raise(Box::new(ControllerRevision { revision: Some(highest + 1), ..ControllerRevision::clone(known) })),
        None => {
            let hash = hash(&data, collisions);
            let mut labels = template.metadata.as_ref().and_then(|meta| meta.labels.clone()).unwrap_or_default();
            labels.insert(hash_label.into(), hash.clone());
            let metadata = ObjectMeta {
                name: Some(revision_name(owner.meta().name.as_deref().unwrap_or_default(), &hash)),
                namespace: owner.meta().namespace.clone(),
                labels: Some(labels),
                annotations: owner.meta().annotations.clone(),
                owner_references: Some(vec![client::owner_reference(owner)]),
                ..ObjectMeta::default()
            };
            Current::Create(Box::new(ControllerRevision { metadata, data: RawExtension(data), revision: Some(highest + 1) }))
        }
    }
}

/// Makes the current revision be there. `None`: its name is taken by another one, the owner's collision count has to go up.
pub async fn write(
    current: Current,
    api: &Api<ControllerRevision>,
    key: &ObjectKey,
    written: &Expectations,
) -> Result<Option<Arc<ControllerRevision>>> {
    let revision = match current {
        Current::Known(revision) => return Ok(Some(revision)),
        Current::Raise(revision) => api.replace(name_of(&revision), &PostParams::default(), &revision).await?,
        Current::Create(revision) => match api.create(&PostParams::default(), &revision).await.map_err(Error::from) {
            Ok(created) => created,
            Err(error) if error.is_already_exists() => {
                let existing = api.get(name_of(&revision)).await?;
                // Whoever it belonged to: an owner that comes again takes over the pods of the one before, and must not replace them.
                if !keeps(&existing, &revision.data.0) {
                    return Ok(None);
                }
                existing
            }
            Err(error) => return Err(error),
        },
    };
    written.changed(key, &revision);
    Ok(Some(Arc::new(revision)))
}

/// The oldest revisions beyond the limit that are not live.
fn superfluous(
    revisions: &[Arc<ControllerRevision>],
    is_live: impl Fn(&ControllerRevision) -> bool,
    limit: usize,
) -> Vec<&ControllerRevision> {
    let mut old: Vec<&ControllerRevision> = revisions.iter().map(|revision| &**revision).filter(|revision| !is_live(revision)).collect();
    old.sort_by_key(|revision| revision.revision);
    old.truncate(old.len().saturating_sub(limit));
    old
}

/// Deletes the oldest revisions beyond `limit` (ten unless told) that nothing needs any more.
pub async fn truncate(
    revisions: &[Arc<ControllerRevision>],
    is_live: impl Fn(&ControllerRevision) -> bool,
    limit: Option<i32>,
    api: &Api<ControllerRevision>,
    key: &ObjectKey,
    written: &Expectations,
) -> Result<()> {
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(10);
    for revision in superfluous(revisions, is_live, limit) {
        match api.delete(name_of(revision), &DeleteParams::default()).await.map_err(Error::from) {
            Err(error) if !error.is_not_found() => return Err(error),
            _ => written.deleted(key, revision),
        }
    }
    Ok(())
}

/// What the pods say that they were made from.
pub fn of_pods<'a>(pods: impl IntoIterator<Item = &'a Arc<client::known::KnownPod>>) -> HashSet<&'a str> {
    pods.into_iter().filter_map(|pod| pod.metadata.labels.as_ref()?.get(REVISION_HASH).map(String::as_str)).collect()
}

#[cfg(test)]
mod tests {
    use api::apps::v1::DaemonSet;

    use super::*;

    fn template(image: &str) -> PodTemplateSpec {
        let spec = json!({"containers": [{"name": "c", "image": image}]});
        serde_json::from_value(json!({"metadata": {"labels": {"app": "d"}}, "spec": spec})).expect("a template")
    }

    #[test]
    fn revisions_are_kept_and_raised() {
        let owner: DaemonSet = serde_json::from_value(json!({"metadata": {"name": "d", "uid": "1"}})).expect("a set");
        let of = |image: &str, known: &[Arc<ControllerRevision>]| current(&owner, &template(image), REVISION_HASH, None, known);
        let Current::Create(one) = of("one", &[]) else { panic!("a first revision") };
        let Current::Create(two) = of("two", &[Arc::from(one.clone())]) else { panic!("a second revision") };
        assert_eq!((one.revision, two.revision), (Some(1), Some(2)));
        let kept = template_of(&one).expect("a template");
        assert_eq!(kept.spec.expect("a spec").containers[0].image.as_deref(), Some("one"));
        let all = [Arc::from(one), Arc::from(two)];
        assert!(matches!(of("two", &all), Current::Known(_)));
        assert!(matches!(of("one", &all), Current::Raise(raised) if raised.revision == Some(3)));
        let is_live = |revision: &ControllerRevision| name_of(revision) == name_of(&all[1]);
        assert_eq!(superfluous(&all, is_live, 0).len(), 1);
        assert_eq!(superfluous(&all, is_live, 1).len(), 0);
    }
    /// A revision of upstream 1.24, as kubectl showed it; 1.34 and later leave out `creationTimestamp: null`.
    fn upstreams() -> ControllerRevision {
        let container = json!({"image": "nginx", "imagePullPolicy": "Always", "name": "nginx", "resources": {},
            "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File"});
        let template = json!({"$patch": "replace", "metadata": {"creationTimestamp": null, "labels": {"app": "nginx-sts"}}, "spec": {
            "containers": [container], "dnsPolicy": "ClusterFirst", "restartPolicy": "Always", "schedulerName": "default-scheduler",
            "securityContext": {}, "terminationGracePeriodSeconds": 30}});
        let metadata = json!({"name": "nginx-sts-6798d68dcd", "labels": {"controller.kubernetes.io/hash": "6798d68dcd"}});
        serde_json::from_value(json!({"metadata": metadata, "data": {"spec": {"template": template}}, "revision": 1})).expect("a revision")
    }

    #[test]
    fn names_are_upstreams() {
        let revision = upstreams();
        let hash = hash(&revision.data.0, None);
        assert_eq!(revision_name("nginx-sts", &hash), name_of(&revision));
        assert_eq!(revision_name(&"x".repeat(250), "y").len(), 225);
    }

    #[test]
    fn revisions_are_known_by_their_meaning() {
        let owner: DaemonSet = serde_json::from_value(json!({"metadata": {"name": "nginx-sts", "uid": "1"}})).expect("a set");
        let known = |spec: Value, revision: ControllerRevision| {
            let template = json!({"metadata": {"labels": {"app": "nginx-sts"}}, "spec": spec});
            let template = serde_json::from_value(template).expect("a template");
            matches!(current(&owner, &template, REVISION_HASH, None, &[Arc::new(revision)]), Current::Known(_))
        };
        assert!(known(json!({"containers": [{"name": "nginx", "image": "nginx"}]}), upstreams()));
        assert!(!known(json!({"containers": [{"name": "nginx", "image": "nginx:2"}]}), upstreams()));
        // As it was written here before: whatever the typed object had.
        let container = json!({"name": "nginx", "image": "nginx", "env": [{"name": "A", "value": ""}], "resources": {}});
        let mut old = upstreams();
        let template = json!({"$patch": "replace", "metadata": {"labels": {"app": "nginx-sts"}}, "spec": {"containers": [container]}});
        old.data = RawExtension(json!({"spec": {"template": template}}));
        assert!(known(json!({"containers": [{"name": "nginx", "image": "nginx", "env": [{"name": "A"}]}]}), old));
    }
}
