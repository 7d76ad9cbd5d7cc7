//! A pod's topology spread constraints, made ready for counting.

use std::sync::Arc;

use api::core::v1::{PodSpec, TopologySpreadConstraint};
use api::meta::v1::{LabelSelector, LabelSelectorRequirement};

use super::selection::Selection;

#[derive(Clone, Debug)]
pub struct Spread {
    pub topology: String,
    pub max_skew: i64,
    /// With fewer domains the smallest of them counts as empty.
    pub min_domains: usize,
    /// DoNotSchedule, as against ScheduleAnyway.
    pub required: bool,
    /// Nodes that the pod's node affinity rules out do not count.
    pub honors_affinity: bool,
    /// Nodes with taints that the pod does not tolerate do not count.
    pub honors_taints: bool,
    pub selection: Arc<Selection>,
}

impl Spread {
    /// `selection` instead of the constraint's own selector, which the defaults of a configuration have not.
    pub fn new(raw: &TopologySpreadConstraint, selection: Arc<Selection>) -> Self {
        Self {
            topology: raw.topology_key.clone(),
            max_skew: i64::from(raw.max_skew),
            min_domains: raw.min_domains.and_then(|count| usize::try_from(count).ok()).unwrap_or(1),
            required: raw.when_unsatisfiable == "DoNotSchedule",
            honors_affinity: raw.node_affinity_policy.as_deref() != Some("Ignore"),
            honors_taints: raw.node_taints_policy.as_deref() == Some("Honor"),
            selection,
        }
    }

    pub fn of_pod(namespace: &str, labels: Option<&std::collections::BTreeMap<String, String>>, spec: &PodSpec) -> Vec<Self> {
        let constraints = spec.topology_spread_constraints.iter().flatten();
        constraints.map(|raw| Self::new(raw, Arc::new(Selection::living(namespace, with_label_keys(raw, labels).as_ref())))).collect()
    }
}

/// The selector with the pod's own values of `matchLabelKeys`. An API server of this version has put them there already; that they are there twice does
/// no harm.
fn with_label_keys(raw: &TopologySpreadConstraint, labels: Option<&std::collections::BTreeMap<String, String>>) -> Option<LabelSelector> {
    let mut selector = raw.label_selector.clone()?;
    for key in raw.match_label_keys.iter().flatten() {
        if let Some(value) = labels.and_then(|labels| labels.get(key)) {
            let own = LabelSelectorRequirement { key: key.clone(), operator: "In".into(), values: Some(vec![value.clone()]) };
            selector.match_expressions.get_or_insert_default().push(own);
        }
    }
    Some(selector)
}
