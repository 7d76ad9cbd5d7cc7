//! Rules on what steers a pod to a node: affinity, tolerations, spreading, gates.

use api::core::v1::{
    Affinity, NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodAffinityTerm, Toleration, TopologySpreadConstraint,
    WeightedPodAffinityTerm,
};
use api::features::{Features, Gate};
use api::meta::v1::LabelSelector;
use api::{FieldErrors, Path, names};

use super::{each, not_supported_sorted, required, selectors};

const MORE_THAN_ZERO: &str = "must be greater than zero";

pub fn affinity(errors: &mut FieldErrors, path: &Path, affinity: Option<&Affinity>) {
    let Some(affinity) = affinity else { return };
    if let Some(node) = &affinity.node_affinity {
        node_affinity(errors, &path.child("nodeAffinity"), node);
    }
    if let Some(pod) = &affinity.pod_affinity {
        let path = path.child("podAffinity");
        pod_terms(errors, &path, pod.required_during_scheduling_ignored_during_execution.as_deref());
        weighted_pod_terms(errors, &path, pod.preferred_during_scheduling_ignored_during_execution.as_deref());
    }
    if let Some(pod) = &affinity.pod_anti_affinity {
        let path = path.child("podAntiAffinity");
        pod_terms(errors, &path, pod.required_during_scheduling_ignored_during_execution.as_deref());
        weighted_pod_terms(errors, &path, pod.preferred_during_scheduling_ignored_during_execution.as_deref());
    }
}

fn node_affinity(errors: &mut FieldErrors, path: &Path, affinity: &NodeAffinity) {
    if let Some(selector) = &affinity.required_during_scheduling_ignored_during_execution {
        node_selector(errors, &path.child("requiredDuringSchedulingIgnoredDuringExecution"), selector);
    }
    let path = path.child("preferredDuringSchedulingIgnoredDuringExecution");
    for (index, term) in affinity.preferred_during_scheduling_ignored_during_execution.iter().flatten().enumerate() {
        let path = path.index(index);
        weight(errors, &path, term.weight);
        // A preference that no label can meet does no harm: its values may be anything.
        node_selector_term(errors, &path.child("preference"), &term.preference, false);
    }
}

fn weight(errors: &mut FieldErrors, path: &Path, weight: i32) {
    if !(1..=100).contains(&weight) {
        errors.invalid(&path.child("weight"), weight, "must be in the range 1-100");
    }
}

pub fn node_selector(errors: &mut FieldErrors, path: &Path, selector: &NodeSelector) {
    let path = path.child("nodeSelectorTerms");
    if selector.node_selector_terms.is_empty() {
        errors.required(&path, "must have at least one node selector term");
    }
    for (index, term) in selector.node_selector_terms.iter().enumerate() {
        node_selector_term(errors, &path.index(index), term, true);
    }
}

fn node_selector_term(errors: &mut FieldErrors, path: &Path, term: &NodeSelectorTerm, checks_values: bool) {
    for (index, requirement) in term.match_expressions.iter().flatten().enumerate() {
        let path = path.child("matchExpressions").index(index);
        node_requirement(errors, &path, requirement);
        for (index, value) in requirement.values.iter().flatten().enumerate().filter(|_| checks_values) {
            each(errors, &path.child("values").index(index), value, names::label_value(value));
        }
    }
    for (index, requirement) in term.match_fields.iter().flatten().enumerate() {
        field_requirement(errors, &path.child("matchFields").index(index), requirement);
    }
}

fn node_requirement(errors: &mut FieldErrors, path: &Path, requirement: &NodeSelectorRequirement) {
    let values = requirement.values.as_deref().unwrap_or_default();
    let values_path = path.child("values");
    match requirement.operator.as_str() {
        "In" | "NotIn" if values.is_empty() => {
            errors.required(&values_path, "must be specified when `operator` is 'In' or 'NotIn'");
        }
        "In" | "NotIn" => {}
        "Exists" | "DoesNotExist" if !values.is_empty() => {
            errors.forbidden(&values_path, "may not be specified when `operator` is 'Exists' or 'DoesNotExist'");
        }
        "Exists" | "DoesNotExist" => {}
        "Gt" | "Lt" if values.len() != 1 => {
            errors.required(&values_path, "must be specified single value when `operator` is 'Lt' or 'Gt'");
        }
        "Gt" | "Lt" => {}
        other => errors.invalid(&path.child("operator"), other, "not a valid selector operator"),
    }
    each(errors, &path.child("key"), &requirement.key, names::qualified_name(&requirement.key));
}

fn field_requirement(errors: &mut FieldErrors, path: &Path, requirement: &NodeSelectorRequirement) {
    let count = requirement.values.as_ref().map_or(0, Vec::len);
    match requirement.operator.as_str() {
        "In" | "NotIn" if count != 1 => {
            let detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
            errors.required(&path.child("values"), detail);
        }
        "In" | "NotIn" => {}
        other => errors.invalid(&path.child("operator"), other, "not a valid selector operator"),
    }
    if requirement.key != "metadata.name" {
        errors.invalid(&path.child("key"), &requirement.key, "not a valid field selector key");
        return;
    }
    for (index, name) in requirement.values.iter().flatten().enumerate() {
        each(errors, &path.child("values").index(index), name, names::dns_subdomain(name));
    }
}

fn pod_terms(errors: &mut FieldErrors, path: &Path, terms: Option<&[PodAffinityTerm]>) {
    let path = path.child("requiredDuringSchedulingIgnoredDuringExecution");
    for (index, term) in terms.into_iter().flatten().enumerate() {
        pod_term(errors, &path.index(index), term);
    }
}

fn weighted_pod_terms(errors: &mut FieldErrors, path: &Path, terms: Option<&[WeightedPodAffinityTerm]>) {
    let path = path.child("preferredDuringSchedulingIgnoredDuringExecution");
    for (index, term) in terms.into_iter().flatten().enumerate() {
        let path = path.index(index);
        weight(errors, &path, term.weight);
        pod_term(errors, &path.child("podAffinityTerm"), &term.pod_affinity_term);
    }
}

fn pod_term(errors: &mut FieldErrors, path: &Path, term: &PodAffinityTerm) {
    selectors::label_selector(errors, &path.child("labelSelector"), term.label_selector.as_ref());
    selectors::label_selector(errors, &path.child("namespaceSelector"), term.namespace_selector.as_ref());
    for name in term.namespaces.iter().flatten() {
        each(errors, &path.child("namespace"), name, names::dns_label(name));
    }
    label_keys(errors, path, term);
    required(errors, &path.child("topologyKey"), &term.topology_key, "can not be empty");
    each(errors, &path.child("topologyKey"), &term.topology_key, names::qualified_name(&term.topology_key));
}

/// Keys whose values are taken from the pod that is created.
fn label_keys(errors: &mut FieldErrors, path: &Path, term: &PodAffinityTerm) {
    let (matching, other) = (term.match_label_keys.as_deref().unwrap_or_default(), term.mismatch_label_keys.as_deref().unwrap_or_default());
    for (field, keys) in [("matchLabelKeys", matching), ("mismatchLabelKeys", other)] {
        if !keys.is_empty() && term.label_selector.is_none() {
            errors.forbidden(&path.child(field), NO_SELECTOR);
            continue;
        }
        for (index, key) in keys.iter().enumerate() {
            each(errors, &path.child(field).index(index), key, names::qualified_name(key));
        }
    }
    for (index, key) in selected_twice(matching, term.label_selector.as_ref(), 1) {
        errors.invalid(&path.index(index), key, "exists in both matchLabelKeys and labelSelector");
    }
    for (index, key) in matching.iter().enumerate().filter(|(_, key)| other.contains(key)) {
        errors.invalid(&path.child("matchLabelKeys").index(index), key, "exists in both matchLabelKeys and mismatchLabelKeys");
    }
}

/// The server adds an expression of its own to the selector for each of the keys: another one is the user's.
fn selected_twice<'a>(keys: &'a [String], selector: Option<&LabelSelector>, merged: usize) -> Vec<(usize, &'a String)> {
    let labels = selector.iter().filter_map(|selector| selector.match_labels.as_ref()).flat_map(|labels| labels.keys());
    let expressions = selector.iter().filter_map(|selector| selector.match_expressions.as_ref()).flatten();
    let selected: Vec<&String> = labels.chain(expressions.map(|expression| &expression.key)).collect();
    let is_twice = |key: &String| selected.iter().filter(|selected| **selected == key).count() > merged;
    keys.iter().enumerate().filter(|(_, key)| is_twice(key)).collect()
}

const NO_SELECTOR: &str = "must not be specified when labelSelector is not set";

pub fn tolerations(errors: &mut FieldErrors, path: &Path, tolerations: &[Toleration], features: &Features) {
    for (index, toleration) in tolerations.iter().enumerate() {
        self::toleration(errors, &path.index(index), toleration, features);
    }
}

fn toleration(errors: &mut FieldErrors, path: &Path, toleration: &Toleration, features: &Features) {
    let text = |field: &Option<String>| field.clone().unwrap_or_default();
    let (key, operator, effect) = (text(&toleration.key), text(&toleration.operator), text(&toleration.effect));
    let operator_path = path.child("operator");
    if !key.is_empty() {
        each(errors, &path.child("key"), &key, names::qualified_name(&key));
    } else if operator != "Exists" {
        let detail = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
        errors.invalid(&operator_path, &operator, detail);
    }
    if toleration.toleration_seconds.is_some() && effect != "NoExecute" {
        errors.invalid(&path.child("effect"), &effect, "effect must be 'NoExecute' when `tolerationSeconds` is set");
    }
    let value = toleration.value.as_deref().unwrap_or_default();
    match operator.as_str() {
        "Equal" | "" => {
            let problems = names::label_value(value);
            if !problems.is_empty() {
                errors.invalid(&operator_path, value, &problems.join(";"));
            }
        }
        "Exists" if !value.is_empty() => errors.invalid(&operator_path, value, "value must be empty when `operator` is 'Exists'"),
        "Exists" => {}
        "Lt" | "Gt" if features.has(Gate::TaintTolerationComparisonOperators) => {
            if !value.parse::<i64>().is_ok_and(|number| number.to_string() == value) {
                errors.invalid(&path.child("value"), value, "must be a valid decimal integer in canonical form");
            }
        }
        other => errors.not_supported(&operator_path, other, &["Equal", "Exists"]),
    }
    taint_effect(errors, &path.child("effect"), &effect, true);
}

/// The effect of a taint or toleration.
pub fn taint_effect(errors: &mut FieldErrors, path: &Path, effect: &str, may_be_empty: bool) {
    match effect {
        "" if may_be_empty => {}
        "" => errors.required(path, ""),
        "NoSchedule" | "PreferNoSchedule" | "NoExecute" => {}
        other => errors.not_supported(path, other, &["NoSchedule", "PreferNoSchedule", "NoExecute"]),
    }
}

pub fn topology_spread(errors: &mut FieldErrors, path: &Path, constraints: &[TopologySpreadConstraint], features: &Features) {
    for (index, constraint) in constraints.iter().enumerate() {
        let path = path.index(index);
        if constraint.max_skew <= 0 {
            errors.invalid(&path.child("maxSkew"), constraint.max_skew, MORE_THAN_ZERO);
        }
        required(errors, &path.child("topologyKey"), &constraint.topology_key, "can not be empty");
        let when = constraint.when_unsatisfiable.as_str();
        if !matches!(when, "DoNotSchedule" | "ScheduleAnyway") {
            not_supported_sorted(errors, &path.child("whenUnsatisfiable"), when, &["DoNotSchedule", "ScheduleAnyway"]);
        }
        let same = |other: &TopologySpreadConstraint| {
            other.topology_key == constraint.topology_key && other.when_unsatisfiable == constraint.when_unsatisfiable
        };
        if constraints.iter().skip(index + 1).any(same) {
            let pair = format!("{{{}, {when}}}", constraint.topology_key);
            errors.duplicate(&path.child("{topologyKey, whenUnsatisfiable}"), pair);
        }
        if let Some(domains) = constraint.min_domains {
            min_domains(errors, &path.child("minDomains"), domains, when);
        }
        for (name, policy) in
            [("nodeAffinityPolicy", &constraint.node_affinity_policy), ("nodeTaintsPolicy", &constraint.node_taints_policy)]
        {
            super::one_of_present(errors, &path.child(name), policy.as_deref(), &["Honor", "Ignore"]);
        }
        spread_keys(errors, &path.child("matchLabelKeys"), constraint, features);
        selectors::label_selector(errors, &path.child("labelSelector"), constraint.label_selector.as_ref());
    }
}

fn spread_keys(errors: &mut FieldErrors, path: &Path, constraint: &TopologySpreadConstraint, features: &Features) {
    let keys = constraint.match_label_keys.as_deref().unwrap_or_default();
    if !keys.is_empty() && constraint.label_selector.is_none() {
        errors.forbidden(path, NO_SELECTOR);
    }
    for (index, key) in keys.iter().enumerate() {
        each(errors, &path.index(index), key, names::qualified_name(key));
    }
    let merged = usize::from(features.has(Gate::MatchLabelKeysInPodTopologySpreadSelectorMerge));
    for (index, key) in selected_twice(keys, constraint.label_selector.as_ref(), merged) {
        errors.invalid(&path.index(index), key, "exists in both matchLabelKeys and labelSelector");
    }
}

fn min_domains(errors: &mut FieldErrors, path: &Path, domains: i32, when: &str) {
    if domains <= 0 {
        errors.invalid(path, domains, MORE_THAN_ZERO);
    }
    if when != "DoNotSchedule" {
        let detail = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {when}");
        errors.invalid(path, domains, &detail);
    }
}

/// What keeps a pod from being scheduled: no gate twice.
pub fn gates<'a>(errors: &mut FieldErrors, path: &Path, gates: impl Iterator<Item = &'a str>) {
    let mut seen: Vec<&str> = Vec::new();
    for (index, name) in gates.enumerate() {
        let path = path.index(index);
        each(errors, &path, name, names::qualified_name(name));
        if seen.contains(&name) {
            errors.duplicate(&path, name);
        }
        seen.push(name);
    }
}
