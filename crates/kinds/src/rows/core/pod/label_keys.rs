//! `matchLabelKeys` and `mismatchLabelKeys`: the new pod's own values go into the label selectors, where the scheduler reads them
//! (pkg/registry/core/pod/strategy.go).

use std::collections::BTreeMap;

use api::core::v1::{PodAffinityTerm, PodSpec};
use api::features::{Features, Gate};
use api::meta::v1::{LabelSelector, LabelSelectorRequirement};

type Labels = BTreeMap<String, String>;

pub fn merge(spec: &mut PodSpec, labels: &Labels, features: &Features) {
    if let Some(affinity) = &mut spec.affinity {
        let near = affinity.pod_affinity.iter_mut().map(|pods| {
            (&mut pods.required_during_scheduling_ignored_during_execution, &mut pods.preferred_during_scheduling_ignored_during_execution)
        });
        let apart = affinity.pod_anti_affinity.iter_mut().map(|pods| {
            (&mut pods.required_during_scheduling_ignored_during_execution, &mut pods.preferred_during_scheduling_ignored_during_execution)
        });
        for (required, preferred) in near.chain(apart) {
            required.iter_mut().flatten().for_each(|one| term(one, labels));
            preferred.iter_mut().flatten().for_each(|one| term(&mut one.pod_affinity_term, labels));
        }
    }
    let merges =
        features.has(Gate::MatchLabelKeysInPodTopologySpread) && features.has(Gate::MatchLabelKeysInPodTopologySpreadSelectorMerge);
    for constraint in spec.topology_spread_constraints.iter_mut().flatten().filter(|_| merges) {
        add(constraint.label_selector.as_mut(), constraint.match_label_keys.as_deref(), "In", labels);
    }
}

fn term(term: &mut PodAffinityTerm, labels: &Labels) {
    add(term.label_selector.as_mut(), term.match_label_keys.as_deref(), "In", labels);
    add(term.label_selector.as_mut(), term.mismatch_label_keys.as_deref(), "NotIn", labels);
}

/// Keys that the pod has not are left out.
fn add(selector: Option<&mut LabelSelector>, keys: Option<&[String]>, operator: &str, labels: &Labels) {
    let Some(selector) = selector else { return };
    let own = keys.unwrap_or_default().iter().filter_map(|key| Some((key, labels.get(key)?)));
    let own: Vec<LabelSelectorRequirement> = own
        .map(|(key, value)| LabelSelectorRequirement { key: key.clone(), operator: operator.into(), values: Some(vec![value.clone()]) })
        .collect();
    if !own.is_empty() {
        selector.match_expressions.get_or_insert_default().extend(own);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pods_own_values() {
        let term = |selector: serde_json::Value| json!([{ "topologyKey": "zone", "labelSelector": selector, "matchLabelKeys": ["hash", "none"], "mismatchLabelKeys": ["tenant"] }]);
        let spec = |selector: serde_json::Value, spread: serde_json::Value| {
            json!({ "containers": [], "affinity": { "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": term(selector) } },
                "topologySpreadConstraints": [{ "topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule",
                    "labelSelector": spread, "matchLabelKeys": ["hash"] }] })
        };
        let mut made: PodSpec = serde_json::from_value(spec(json!({ "matchLabels": { "app": "a" } }), json!({}))).unwrap();
        merge(&mut made, &Labels::from([("hash".into(), "1".into()), ("tenant".into(), "t".into())]), &Features::default());
        let is = |key: &str, operator: &str, value: &str| json!({ "key": key, "operator": operator, "values": [value] });
        let both = json!({ "matchLabels": { "app": "a" }, "matchExpressions": [is("hash", "In", "1"), is("tenant", "NotIn", "t")] });
        let wanted = spec(both, json!({ "matchExpressions": [is("hash", "In", "1")] }));
        assert_eq!(made, serde_json::from_value(wanted).unwrap());
    }
}
