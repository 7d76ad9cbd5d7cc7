//! What a quota's status has to say. Pure.

use std::collections::BTreeSet;

use api::core::v1::{ResourceQuota, ResourceQuotaStatus};
use api::quantity::Amount;
use api::quota::{self, Usage};

/// Group and plural name of a resource.
pub type Counted = (String, String);

/// The resources whose objects a quota counts.
pub fn counted(quota: &ResourceQuota) -> BTreeSet<Counted> {
    let hard = quota.spec.iter().flat_map(|spec| spec.hard.iter().flatten());
    let claims = hard.clone().any(|(name, _)| quota::devices::is_extended(name)).then_some(("resource.k8s.io", "resourceclaims"));
    hard.filter_map(|(name, _)| quota::counts(name))
        .chain(claims)
        .map(|(group, resource)| (group.to_owned(), resource.to_owned()))
        .collect()
}

/// The new status, if it has to change. `found` is what the objects of the resources in `known` use together.
pub fn plan(quota: &ResourceQuota, known: &BTreeSet<Counted>, found: &Usage) -> Option<ResourceQuotaStatus> {
    let hard = quota.spec.as_ref().and_then(|spec| spec.hard.clone()).unwrap_or_default();
    let is_known = |name: &str| quota::counts(name).is_some_and(|(group, resource)| known.contains(&(group.into(), resource.into())));
    // A name that nothing is counted for has no usage: admission refuses what would be charged to it.
    let used = hard.keys().filter(|name| is_known(name));
    let used: Usage = used.map(|name| (name.clone(), found.get(name).copied().unwrap_or(Amount::default()))).collect();
    let old = quota.status.clone().unwrap_or_default();
    let is_same = old.used.is_some() && old.hard.as_ref() == Some(&hard) && quota::amounts(old.used.as_ref()) == used;
    let used = used.into_iter().map(|(name, amount)| (name, amount.to_quantity())).collect();
    (!is_same).then_some(ResourceQuotaStatus { hard: Some(hard), used: Some(used) })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_status_says_what_was_found() {
        let pods = || BTreeSet::from([(String::new(), "pods".to_owned())]);
        let check = |status: Value, known: BTreeSet<Counted>, expected: Option<Value>| {
            let quota = json!({"spec": {"hard": {"pods": "2", "requests.memory": "1Gi"}}, "status": status});
            let quota: ResourceQuota = serde_json::from_value(quota).expect("a quota");
            assert_eq!(counted(&quota), pods());
            let found = quota::count("", "pods").into_iter().chain([("pods".to_owned(), quota::count("", "pods")["count/pods"])]).collect();
            let planned = plan(&quota, &known, &found).map(|status| serde_json::to_value(status).expect("JSON"));
            assert_eq!(planned, expected);
        };
        let hard = || json!({"pods": "2", "requests.memory": "1Gi"});
        let right = || json!({"hard": hard(), "used": {"pods": "1", "requests.memory": "0"}});
        check(json!({}), pods(), Some(right()));
        check(right(), pods(), None);
        check(json!({"hard": hard(), "used": {"pods": "2", "requests.memory": "0"}}), pods(), Some(right()));
        check(json!({"hard": {"pods": "1"}, "used": {"pods": "1"}}), pods(), Some(right()));
        check(json!({}), BTreeSet::new(), Some(json!({"hard": hard(), "used": {}})));
    }
}
