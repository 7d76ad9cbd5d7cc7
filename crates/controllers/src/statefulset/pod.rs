//! The pods of a StatefulSet: their names and ordinals, and what a new one looks like (pkg/controller/statefulset/stateful_set_utils.go). Pure.

use std::ops::Range;

use api::apps::v1::StatefulSet;
use api::core::v1::{PersistentVolumeClaimVolumeSource, Pod, PodTemplateSpec, Volume};
use client::known::KnownPod;

use super::claims;
use crate::common::history::REVISION_HASH;
use crate::common::template;

const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
const POD_INDEX: &str = "apps.kubernetes.io/pod-index";

/// A ControllerRevision's name and what it keeps.
#[derive(Clone, Debug)]
pub struct Revision {
    pub name: String,
    pub template: PodTemplateSpec,
}

/// The number at the end of the pod's name; `None` if the name is not one that the set gives.
pub fn ordinal(set: &StatefulSet, pod: &KnownPod) -> Option<i32> {
    let name = pod.metadata.name.as_deref()?;
    let digits = name.strip_prefix(set.metadata.name.as_deref()?)?.strip_prefix('-')?;
    digits.parse().ok().filter(|ordinal: &i32| *ordinal >= 0 && ordinal.to_string() == digits)
}

/// The ordinals that the set wants pods for.
pub fn ordinals(set: &StatefulSet) -> Range<i32> {
    let start = set.spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
    start..start.saturating_add(set.spec.replicas.unwrap_or(1))
}

pub fn revision(pod: &KnownPod) -> Option<&str> {
    pod.metadata.labels.as_ref()?.get(REVISION_HASH).map(String::as_str)
}

/// Whether the pod carries its own name as a label; an adopted one may not.
pub fn is_labelled(pod: &KnownPod) -> bool {
    pod.metadata.labels.as_ref().and_then(|labels| labels.get(POD_NAME)) == pod.metadata.name.as_ref()
}

/// The labels that say which pod of the set it is.
pub fn identity(name: &str, ordinal: i32) -> [(String, String); 2] {
    [(POD_NAME.to_owned(), name.to_owned()), (POD_INDEX.to_owned(), ordinal.to_string())]
}

pub fn new_pod(set: &StatefulSet, revision: &Revision, ordinal: i32) -> Pod {
    let mut pod = template::pod(&revision.template, client::owner_reference(set));
    let name = format!("{}-{ordinal}", set.metadata.name.as_deref().unwrap_or_default());
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.extend(identity(&name, ordinal));
    labels.insert(REVISION_HASH.into(), revision.name.clone());
    let spec = pod.spec.get_or_insert_default();
    spec.hostname = Some(name.clone());
    spec.subdomain = set.spec.service_name.clone().filter(|service| !service.is_empty());
    let mut volumes: Vec<Volume> = claims::templates(set)
        .iter()
        .map(|claim| Volume {
            name: claim.metadata.name.clone().unwrap_or_default(),
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                claim_name: claims::name(set, claim, ordinal),
                read_only: None,
            }),
            ..Volume::default()
        })
        .collect();
    // A claim takes the place of a volume of its name.
    let others = spec.volumes.take().unwrap_or_default().into_iter().filter(|volume| volumes.iter().all(|claim| claim.name != volume.name));
    let others: Vec<Volume> = others.collect();
    volumes.extend(others);
    spec.volumes = (!volumes.is_empty()).then_some(volumes);
    pod.metadata.name = Some(name);
    pod
}
