//! The priority levels and flow schemas that every cluster has (apiserver/pkg/apis/flowcontrol/bootstrap). Two of each are fixed: those named
//! `exempt` and `catch-all`.

use api::flowcontrol::v1::{
    ExemptPriorityLevelConfiguration, FlowDistinguisherMethod, FlowSchema, FlowSchemaSpec, GroupSubject, LimitResponse,
    LimitedPriorityLevelConfiguration, NonResourcePolicyRule, PolicyRulesWithSubjects, PriorityLevelConfiguration,
    PriorityLevelConfigurationReference, PriorityLevelConfigurationSpec, QueuingConfiguration, ResourcePolicyRule, ServiceAccountSubject,
    Subject, UserSubject,
};
use api::meta::v1::ObjectMeta;

/// `true`: the server keeps the object's spec as it is here.
pub const AUTO_UPDATE: &str = "apf.kubernetes.io/autoupdate-spec";
pub const EXEMPT: &str = "exempt";
pub const CATCH_ALL: &str = "catch-all";

/// Name, shares, percentage that may be lent, queues, hand; each queue holds `QUEUE_LENGTH`.
const LEVELS: &[(&str, i32, i32, i32, i32)] = &[
    ("system", 30, 33, 64, 6),
    ("node-high", 40, 25, 64, 6),
    ("leader-election", 40, 0, 16, 4),
    ("workload-high", 40, 50, 128, 6),
    ("workload-low", 100, 90, 128, 6),
    ("global-default", 20, 50, 128, 6),
];
const QUEUE_LENGTH: i32 = 50;

/// Verbs, group, resources (by spaces), and whether they may be outside of namespaces.
type Rule = (&'static str, &'static str, &'static str, bool);

const ALL: &[Rule] = &[("*", "*", "*", true)];
const LEASES: Rule = ("get create update", "coordination.k8s.io", "leases", false);
const EVERYBODY: &str = "group:system:unauthenticated group:system:authenticated";

struct Flow {
    name: &'static str,
    level: &'static str,
    precedence: i32,
    /// `ByUser`, `ByNamespace`, or empty.
    by: &'static str,
    /// `group:`, `user:` or `account:` (of kube-system), by spaces.
    subjects: &'static str,
    resources: &'static [Rule],
    /// Verb and paths, by spaces; empty: none.
    paths: (&'static str, &'static str),
}

const fn flow(name: &'static str, level: &'static str, precedence: i32, by: &'static str, subjects: &'static str) -> Flow {
    Flow { name, level, precedence, by, subjects, resources: ALL, paths: ("*", "*") }
}

/// Only for these resources.
const fn only(flow: Flow, resources: &'static [Rule]) -> Flow {
    Flow { resources, paths: ("", ""), ..flow }
}

const FLOWS: &[Flow] = &[
    flow(EXEMPT, EXEMPT, 1, "", "group:system:masters"),
    Flow { resources: &[], paths: ("get", "/healthz /readyz /livez"), ..flow("probes", EXEMPT, 2, "", EVERYBODY) },
    only(
        flow(
            "system-leader-election",
            "leader-election",
            100,
            "ByUser",
            "user:system:kube-controller-manager user:system:kube-scheduler account:*",
        ),
        &[LEASES],
    ),
    only(
        flow("system-node-high", "node-high", 400, "ByUser", "group:system:nodes"),
        &[("*", "", "nodes nodes/status", true), ("*", "coordination.k8s.io", "leases", false)],
    ),
    flow("system-nodes", "system", 500, "ByUser", "group:system:nodes"),
    flow("kube-controller-manager", "workload-high", 800, "ByNamespace", "user:system:kube-controller-manager"),
    flow("kube-scheduler", "workload-high", 800, "ByNamespace", "user:system:kube-scheduler"),
    flow("kube-system-service-accounts", "workload-high", 900, "ByNamespace", "account:*"),
    flow("service-accounts", "workload-low", 9000, "ByUser", "group:system:serviceaccounts"),
    flow("global-default", "global-default", 9900, "ByUser", EVERYBODY),
    flow(CATCH_ALL, CATCH_ALL, 10_000, "ByUser", EVERYBODY),
];

fn named(name: &str) -> ObjectMeta {
    let annotations = [(AUTO_UPDATE.to_owned(), "true".to_owned())];
    ObjectMeta { name: Some(name.into()), annotations: Some(annotations.into()), ..ObjectMeta::default() }
}

pub fn priority_levels() -> Vec<PriorityLevelConfiguration> {
    let exempt = ExemptPriorityLevelConfiguration { nominal_concurrency_shares: Some(0), lendable_percent: Some(0) };
    let exempt = PriorityLevelConfigurationSpec { type_: "Exempt".into(), exempt: Some(exempt), limited: None };
    let limited = |shares, lendable, type_: &str, queuing| PriorityLevelConfigurationSpec {
        type_: "Limited".into(),
        exempt: None,
        limited: Some(LimitedPriorityLevelConfiguration {
            nominal_concurrency_shares: Some(shares),
            lendable_percent: Some(lendable),
            limit_response: LimitResponse { type_: type_.into(), queuing },
            borrowing_limit_percent: None,
        }),
    };
    let mut all = vec![(EXEMPT, exempt), (CATCH_ALL, limited(5, 0, "Reject", None))];
    all.extend(LEVELS.iter().map(|(name, shares, lendable, queues, hand)| {
        let queuing = QueuingConfiguration { queues: Some(*queues), hand_size: Some(*hand), queue_length_limit: Some(QUEUE_LENGTH) };
        (*name, limited(*shares, *lendable, "Queue", Some(queuing)))
    }));
    let level = |(name, spec)| PriorityLevelConfiguration { metadata: named(name), spec, status: None };
    all.into_iter().map(level).collect()
}

pub fn flow_schemas() -> Vec<FlowSchema> {
    FLOWS.iter().map(|flow| FlowSchema { metadata: named(flow.name), spec: flow.spec(), status: None }).collect()
}

/// The spec that the level of this name must have.
pub(super) fn fixed_level(name: &str) -> Option<PriorityLevelConfigurationSpec> {
    let is_fixed = [EXEMPT, CATCH_ALL].contains(&name);
    let found = is_fixed.then(priority_levels)?.into_iter().find(|level| level.metadata.name.as_deref() == Some(name));
    Some(found?.spec)
}

pub(super) fn fixed_flow(name: &str) -> Option<FlowSchemaSpec> {
    FLOWS.iter().find(|flow| flow.name == name && [EXEMPT, CATCH_ALL].contains(&name)).map(Flow::spec)
}

fn words(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

impl Flow {
    fn spec(&self) -> FlowSchemaSpec {
        let resource = |(verbs, group, resources, is_cluster): &Rule| ResourcePolicyRule {
            verbs: words(verbs),
            api_groups: vec![(*group).to_owned()],
            resources: words(resources),
            namespaces: Some(vec!["*".into()]),
            cluster_scope: is_cluster.then_some(true),
        };
        let (verbs, paths) = self.paths;
        let path = (!paths.is_empty()).then(|| vec![NonResourcePolicyRule { verbs: words(verbs), non_resource_urls: words(paths) }]);
        let resources: Vec<ResourcePolicyRule> = self.resources.iter().map(resource).collect();
        FlowSchemaSpec {
            priority_level_configuration: PriorityLevelConfigurationReference { name: self.level.into() },
            matching_precedence: Some(self.precedence),
            distinguisher_method: (!self.by.is_empty()).then(|| FlowDistinguisherMethod { type_: self.by.into() }),
            rules: Some(vec![PolicyRulesWithSubjects {
                subjects: self.subjects.split(' ').filter_map(|text| text.split_once(':')).map(subject).collect(),
                resource_rules: (!resources.is_empty()).then_some(resources),
                non_resource_rules: path,
            }]),
        }
    }
}

fn subject((kind, name): (&str, &str)) -> Subject {
    let name = name.to_owned();
    match kind {
        "group" => Subject { kind: "Group".into(), group: Some(GroupSubject { name }), ..Subject::default() },
        "user" => Subject { kind: "User".into(), user: Some(UserSubject { name }), ..Subject::default() },
        _ => {
            let account = ServiceAccountSubject { name, namespace: "kube-system".into() };
            Subject { kind: "ServiceAccount".into(), service_account: Some(account), ..Subject::default() }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Kind, Object};
    use api::features::Features;

    #[test]
    fn defaults_keep_the_rules_and_need_no_defaults() {
        fn check<K: Kind + Object + Clone + PartialEq + std::fmt::Debug>(all: Vec<K>, spec: impl Fn(&K) -> String) {
            for object in all {
                let mut errors = api::FieldErrors::default();
                object.validate(&mut errors, &Features::default());
                let name = object.metadata().name.clone();
                assert!(errors.is_empty(), "{name:?}: {errors:?}");
                let mut again = object.clone();
                again.default_fields(&Features::default());
                assert_eq!(spec(&again), spec(&object), "{name:?}");
            }
        }
        check(priority_levels(), |level| format!("{:?}", level.spec));
        check(flow_schemas(), |flow| format!("{:?}", flow.spec));
    }
}
