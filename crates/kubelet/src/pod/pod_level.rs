//! Pod-level resources (KEP-2837): the limits that containers inherit, and the totals in the pod's status. Pure.

use std::borrow::Cow;
use std::collections::BTreeMap;

use api::Quantity;
use api::core::v1::{Container, Pod, ResourceRequirements};
use api::quota::{self, Usage};

use super::resources::{limit, millis, pod_limit_milli};
use super::spec;

type List = BTreeMap<String, Quantity>;

/// An empty `spec.resources` does not count.
pub fn is_set(pod: &Pod) -> bool {
    spec(pod).resources.iter().flat_map(|resources| [&resources.requests, &resources.limits]).flatten().any(|list| !list.is_empty())
}

/// The container with the pod's limits where it has none. Language runtimes size themselves by their own cgroup, not by its parent.
pub fn inherit<'a>(pod: Option<&ResourceRequirements>, container: &'a Container) -> Cow<'a, Container> {
    let mut out = Cow::Borrowed(container);
    for (name, quantity) in pod.into_iter().flat_map(|resources| resources.limits.iter().flatten()) {
        if millis(limit(container, name)) == 0 && millis(Some(quantity)) > 0 {
            out.to_mut().resources.get_or_insert_default().limits.get_or_insert_default().insert(name.clone(), quantity.clone());
        }
    }
    out
}

fn list(usage: Usage) -> Option<List> {
    (!usage.is_empty()).then(|| usage.into_iter().map(|(name, amount)| (name, amount.to_quantity())).collect())
}

/// The requests of the whole pod, with its overhead.
pub fn requests(pod: &Pod) -> Option<List> {
    let mut total = quota::pod_requests(spec(pod));
    quota::add_all(&mut total, quota::amounts(spec(pod).overhead.as_ref()));
    list(total)
}

/// The requests and limits of the pod's cgroup.
pub fn totals(pod: &Pod) -> Option<ResourceRequirements> {
    let mut limits = quota::pod_limits(spec(pod));
    quota::add_all(&mut limits, quota::amounts(spec(pod).overhead.as_ref()));
    limits.retain(|name, _| pod_limit_milli(pod, name).is_some());
    let (requests, limits) = (requests(pod), list(limits));
    (requests.is_some() || limits.is_some()).then_some(ResourceRequirements { requests, limits, claims: None })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::resize::{Change, Sizes, change};
    use super::super::resources::{Rules, oom_score_adj, to_cri};
    use super::*;

    fn pod(memory: &str) -> Pod {
        let restarts = json!([{"resourceName": "memory", "restartPolicy": "RestartContainer"}]);
        let own = json!({"requests": {"memory": "10M"}, "limits": {"memory": "20M", "cpu": "1"}});
        let containers = json!([{"name": "a"}, {"name": "b", "resizePolicy": restarts}, {"name": "c", "resources": own}]);
        let resources = json!({"requests": {"memory": "40M"}, "limits": {"memory": memory}});
        serde_json::from_value(json!({"spec": {"resources": resources, "overhead": {"memory": "1M"}, "containers": containers}})).unwrap()
    }

    #[test]
    fn containers_without_a_limit_inherit_the_pods() {
        let (before, after) = (pod("50M"), pod("60M"));
        let each = || spec(&after).containers.iter();
        let limits: Vec<_> = each().map(|container| to_cri(&after, container, &Rules::default()).memory_limit_in_bytes).collect();
        assert_eq!(limits, [60_000_000, 60_000_000, 20_000_000]);
        let changes: Vec<_> = each().map(|container| change(&after, container, &Sizes::of(&before))).collect();
        assert_eq!(changes, [Change::InPlace, Change::Restart, Change::None]);
        assert_eq!(each().map(|container| oom_score_adj(&after, container, 100_000_000)).collect::<Vec<_>>(), [900, 900, 800]);
        assert_eq!(json!(totals(&after)), json!({"requests": {"memory": "41M"}, "limits": {"memory": "61M"}}));
    }
}
