//! What the writer of a pod or of a template for pods is warned of (pkg/api/pod/warnings.go).

use api::core::v1::{Affinity, Container, PodAffinityTerm, PodSpec};
use api::features::Features;
use api::meta::v1::ObjectMeta;
use api::{Path, names};

use super::pods_of::PodOf;
use super::{addresses, containers, labels, volumes};
use crate::validation::pod_meta::{APP_ARMOR, SECCOMP_CONTAINER, SECCOMP_POD};
use crate::validation::visit;

const NO_SELECTOR: &str = "a null labelSelector results in matching no pod";

pub fn warn(pod: &PodOf<'_>, found: &mut Vec<String>, features: &Features) {
    let Some(spec) = pod.spec else { return };
    let path = pod.path.child("spec");
    let meta = pod.meta.cloned().unwrap_or_default();
    let annotations = pod.path.child("metadata").child("annotations");
    placement(&path, spec, found);
    labels::annotations(&annotations, &meta, labels::POD, found);
    volumes::warn(&path.child("volumes"), spec.volumes.as_deref().unwrap_or_default(), found);
    lists(&path, spec, found);
    for name in ["memory", "ephemeral-storage"] {
        containers::fraction(&path.child("overhead"), spec.overhead.as_ref(), name, found);
    }
    profiles(&annotations, &meta, spec, pod.path != Path::default(), found);
    visit(spec, &path, |path, container| {
        containers::resources(path, container, found);
        containers::variables(path, container, found);
    });
    containers::ports(&path, spec, found);
    if spec.termination_grace_period_seconds.is_some_and(|seconds| seconds < 0) {
        let path = path.child("terminationGracePeriodSeconds");
        found.push(format!("{path}: must be >= 0; negative values are invalid and will be treated as 1"));
    }
    if let Some(affinity) = &spec.affinity {
        selectors(&path.child("affinity"), affinity, found);
    }
    for (index, server) in spec.dns_config.iter().flat_map(|config| config.nameservers.iter().flatten()).enumerate() {
        addresses::ip(&path.child("dnsConfig").child("nameservers").index(index), server, found, features);
    }
    for (index, alias) in spec.host_aliases.iter().flatten().enumerate() {
        addresses::ip(&path.child("hostAliases").index(index).child("ip"), &alias.ip, found, features);
    }
}

/// The name of a pod, or of what pods get theirs from.
pub fn name(meta: &ObjectMeta, kind: &str, found: &mut Vec<String>) {
    let what = match kind {
        "Pod" | "Job" => "the Pod's hostname",
        "CronJob" | "Deployment" | "ReplicaSet" | "ReplicationController" => "Pod names and hostnames",
        _ => return,
    };
    let problems = names::dns_label(meta.name.as_deref().unwrap_or_default());
    if !problems.is_empty() {
        let detail = "which can result in surprising behavior; a DNS label is recommended";
        found.push(format!("metadata.name: this is used in {what}, {detail}: [{}]", problems.join(" ")));
    }
}

fn placement(path: &Path, spec: &PodSpec, found: &mut Vec<String>) {
    labels::keys(&path.child("nodeSelector"), spec.node_selector.iter().flat_map(|labels| labels.keys()), found);
    if let Some(nodes) = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref()) {
        let path = path.child("affinity").child("nodeAffinity");
        let terms = nodes.required_during_scheduling_ignored_during_execution.iter().flat_map(|selector| &selector.node_selector_terms);
        for (index, term) in terms.enumerate() {
            let path = path.child("requiredDuringSchedulingIgnoredDuringExecution").child("nodeSelectorTerms");
            labels::node_term(&path.index(index), term, found);
        }
        for (index, term) in nodes.preferred_during_scheduling_ignored_during_execution.iter().flatten().enumerate() {
            let path = path.child("preferredDuringSchedulingIgnoredDuringExecution").index(index);
            labels::node_term(&path.child("preference"), &term.preference, found);
        }
    }
    for (index, constraint) in spec.topology_spread_constraints.iter().flatten().enumerate() {
        let path = path.child("topologySpreadConstraints").index(index);
        if let Some(text) = labels::of_node(&constraint.topology_key) {
            found.push(format!("{}: {} is {text}", path.child("topologyKey"), constraint.topology_key));
        }
        if constraint.label_selector.is_none() {
            found.push(format!("{}: {NO_SELECTOR}", path.child("labelSelector")));
        }
    }
}

fn lists(path: &Path, spec: &PodSpec, found: &mut Vec<String>) {
    let aliases = spec.host_aliases.as_deref().unwrap_or_default();
    for (index, alias) in aliases.iter().enumerate() {
        if aliases.iter().take(index).any(|other| other.ip == alias.ip) {
            found.push(format!("{}: duplicate ip {:?}", path.child("hostAliases").index(index).child("ip"), alias.ip));
        }
    }
    let secrets = spec.image_pull_secrets.as_deref().unwrap_or_default();
    for (index, secret) in secrets.iter().enumerate() {
        let path = path.child("imagePullSecrets").index(index).child("name");
        if secret.name.is_empty() {
            found.push(format!("{path}: invalid empty name \"\""));
        } else if secrets.iter().take(index).any(|other| other.name == secret.name) {
            found.push(format!("{path}: duplicate name {:?}", secret.name));
        }
    }
}

/// Annotations that fields took the place of. Those for AppArmor still work in pods, so only templates are told.
fn profiles(path: &Path, meta: &ObjectMeta, spec: &PodSpec, is_template: bool, found: &mut Vec<String>) {
    let Some(annotations) = &meta.annotations else { return };
    let of_pod = spec.security_context.as_ref();
    let seccomp = "non-functional in v1.27+; use the \"seccompProfile\" field instead";
    if annotations.contains_key(SECCOMP_POD) && of_pod.is_none_or(|context| context.seccomp_profile.is_none()) {
        found.push(format!("{}: {seccomp}", path.key(SECCOMP_POD)));
    }
    let has_own =
        |container: &Container, has: fn(&api::core::v1::SecurityContext) -> bool| container.security_context.as_ref().is_some_and(has);
    visit(spec, path, |_, container| {
        let key = format!("{SECCOMP_CONTAINER}{}", container.name);
        if annotations.contains_key(&key) && !has_own(container, |own| own.seccomp_profile.is_some()) {
            found.push(format!("{}: {seccomp}", path.key(&key)));
        }
        let key = format!("{APP_ARMOR}{}", container.name);
        let Some(profile) = annotations.get(&key).filter(|_| is_template) else { return };
        let of_pod = of_pod.and_then(|context| context.app_armor_profile.as_ref()).map(|profile| match profile.type_.as_str() {
            "Localhost" => format!("localhost/{}", profile.localhost_profile.as_deref().unwrap_or_default()),
            "RuntimeDefault" => "runtime/default".to_owned(),
            _ => "unconfined".to_owned(),
        });
        if of_pod.as_ref() != Some(profile) && !has_own(container, |own| own.app_armor_profile.is_some()) {
            found.push(format!("{}: deprecated since v1.30; use the \"appArmorProfile\" field instead", path.key(&key)));
        }
    });
}

fn selectors(path: &Path, affinity: &Affinity, found: &mut Vec<String>) {
    let mut check = |path: Path, term: &PodAffinityTerm| {
        if term.label_selector.is_none() {
            found.push(format!("{}: {NO_SELECTOR}", path.child("labelSelector")));
        }
    };
    let near = affinity.pod_affinity.as_ref().map(|pods| {
        (&pods.required_during_scheduling_ignored_during_execution, &pods.preferred_during_scheduling_ignored_during_execution)
    });
    let apart = affinity.pod_anti_affinity.as_ref().map(|pods| {
        (&pods.required_during_scheduling_ignored_during_execution, &pods.preferred_during_scheduling_ignored_during_execution)
    });
    for (field, terms) in [("podAffinity", near), ("podAntiAffinity", apart)] {
        let Some((required, preferred)) = terms else { continue };
        let path = path.child(field);
        for (index, term) in required.iter().flatten().enumerate() {
            check(path.child("requiredDuringSchedulingIgnoredDuringExecution").index(index), term);
        }
        for (index, term) in preferred.iter().flatten().enumerate() {
            let path = path.child("preferredDuringSchedulingIgnoredDuringExecution").index(index);
            check(path.child("podAffinityTerm"), &term.pod_affinity_term);
        }
    }
}
