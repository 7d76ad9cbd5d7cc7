//! The pod of a DaemonSet on a node: what it looks like, whether it should be there, which node an existing one is for
//! (pkg/controller/daemon/util). Pure.

use api::apps::v1::{ControllerRevision, DaemonSet};
use api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodTemplateSpec, Toleration};
use client::known::KnownPod;

use crate::common::history::REVISION_HASH;
use crate::common::{placement, taints, template};

const NODE_NAME_FIELD: &str = "metadata.name";
/// The API server increments this annotation of a DaemonSet when its template changes.
const GENERATION_ANNOTATION: &str = "deprecated.daemonset.template.generation";
const GENERATION_LABEL: &str = "pod-template-generation";

fn template_generation(set: &DaemonSet) -> Option<&String> {
    set.metadata.annotations.as_ref()?.get(GENERATION_ANNOTATION).filter(|text| text.parse::<u64>().is_ok())
}

pub fn template_of(set: &DaemonSet) -> PodTemplateSpec {
    set.spec.template.clone()
}

/// The tolerations that daemons have of themselves: they stay where others must go.
fn daemon_tolerations(host_network: bool) -> Vec<Toleration> {
    let exists = |key: &str, effect: &str| Toleration {
        key: Some(format!("node.kubernetes.io/{key}")),
        operator: Some("Exists".into()),
        effect: Some(effect.into()),
        ..Toleration::default()
    };
    let mut all = vec![exists("not-ready", taints::NO_EXECUTE), exists("unreachable", taints::NO_EXECUTE)];
    all.extend(["disk-pressure", "memory-pressure", "pid-pressure", "unschedulable"].map(|key| exists(key, taints::NO_SCHEDULE)));
    all.extend(host_network.then(|| exists("network-unavailable", taints::NO_SCHEDULE)));
    all
}

fn is_same_but_for_time(one: &Toleration, other: &Toleration) -> bool {
    (&one.key, &one.operator, &one.effect) == (&other.key, &other.operator, &other.effect)
        && one.value.as_deref().unwrap_or_default() == other.value.as_deref().unwrap_or_default()
}

/// The pod for a node. The scheduler binds it: only the affinity names the node.
pub fn new_pod(set: &DaemonSet, hash: &str, node: &str) -> Pod {
    let mut pod = template::pod(&template_of(set), client::owner_reference(set));
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.insert(REVISION_HASH.into(), hash.into());
    labels.extend(template_generation(set).map(|generation| (GENERATION_LABEL.to_owned(), generation.clone())));
    let spec = pod.spec.get_or_insert_default();
    let tolerations = spec.tolerations.get_or_insert_default();
    for toleration in daemon_tolerations(spec.host_network == Some(true)) {
        // One that differs only in its time would still have the daemon evicted.
        let mut is_there = false;
        for known in tolerations.iter_mut().filter(|known| is_same_but_for_time(known, &toleration)) {
            known.toleration_seconds = None;
            is_there = true;
        }
        if !is_there {
            tolerations.push(toleration);
        }
    }
    let here = NodeSelectorRequirement { key: NODE_NAME_FIELD.into(), operator: "In".into(), values: Some(vec![node.into()]) };
    let term = NodeSelectorTerm { match_fields: Some(vec![here]), match_expressions: None };
    let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    // Terms are alternatives: the set's own ones were judged by `belongs` and must not let the pod go elsewhere.
    affinity.required_during_scheduling_ignored_during_execution = Some(NodeSelector { node_selector_terms: vec![term] });
    pod
}

/// Whether the set's pod should start on the node, and whether one that runs there may stay (`NodeShouldRunDaemonPod`).
pub fn belongs(set: &DaemonSet, node: &Node) -> (bool, bool) {
    let Some(spec) = &set.spec.template.spec else { return (false, false) };
    let named = spec.node_name.as_deref().is_none_or(|name| name.is_empty() || node.metadata.name.as_deref() == Some(name));
    if !named || !placement::affinity_allows(spec, node) {
        return (false, false);
    }
    if taints::of(node).is_empty() {
        return (true, true);
    }
    let mut tolerations = spec.tolerations.clone().unwrap_or_default();
    tolerations.extend(daemon_tolerations(spec.host_network == Some(true)));
    let tolerated = |effect: &str| {
        let mut relevant = taints::of(node).iter().filter(|taint| taint.effect == effect);
        relevant.all(|taint| tolerations.iter().any(|toleration| taints::tolerates(toleration, taint)))
    };
    (tolerated(taints::NO_SCHEDULE) && tolerated(taints::NO_EXECUTE), tolerated(taints::NO_EXECUTE))
}

/// The node that a pod is on, or waits to be bound to.
pub fn target_node(pod: &KnownPod) -> Option<&str> {
    if let Some(name) = pod.node_name() {
        return Some(name);
    }
    let affinity = pod.spec.as_ref()?.affinity.as_ref()?.node_affinity.as_ref()?;
    let terms = &affinity.required_during_scheduling_ignored_during_execution.as_ref()?.node_selector_terms;
    let mut fields = terms.iter().flat_map(|term| term.match_fields.iter().flatten());
    let name = fields.find(|field| field.key == NODE_NAME_FIELD && field.operator == "In")?;
    name.values.as_ref()?.first().map(String::as_str)
}

/// What the pods of a revision carry; its name where it has no such label (`constructHistory` in pkg/controller/daemon/update.go).
pub fn hash_of(revision: &ControllerRevision) -> &str {
    let label = revision.metadata.labels.as_ref().and_then(|labels| labels.get(REVISION_HASH));
    label.or(revision.metadata.name.as_ref()).map_or("", String::as_str)
}

/// Either label suffices (`IsPodUpdated`): the hash of an unchanged template differs between Kubernetes releases, its generation does not.
pub fn is_updated(pod: &KnownPod, set: &DaemonSet, hash: &str) -> bool {
    let has = |key: &str, value: &str| pod.metadata.labels.as_ref().and_then(|labels| labels.get(key)).is_some_and(|known| known == value);
    // A pod that was adopted from a deleted DaemonSet has that one's generation, which may be equal by chance.
    let is_adopted = pod.metadata.creation_timestamp < set.metadata.creation_timestamp;
    has(REVISION_HASH, hash) || (!is_adopted && template_generation(set).is_some_and(|generation| has(GENERATION_LABEL, generation)))
}
