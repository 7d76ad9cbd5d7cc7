//! What objects count for in a ResourceQuota: for admission, which charges them, and for the controller, which sums them up. Pure.
//! Upstream: pkg/quota/v1/evaluator/core, staging/src/k8s.io/apiserver/pkg/quota/v1.

pub mod devices;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{
    Container, PersistentVolumeClaim, Pod, PodAffinityTerm, PodSpec, ResourceQuotaSpec, ResourceRequirements,
    ScopedResourceSelectorRequirement, Service,
};
use k8s_openapi::api::resource::v1::ResourceClaim;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::quantity::{Amount, Format, parse};

/// Amounts by quota resource name: `pods`, `requests.cpu`, `count/deployments.apps`.
pub type Usage = BTreeMap<String, Amount>;

type List = BTreeMap<String, Quantity>;

fn one() -> Amount {
    Amount::from_int(1, Format::DecimalSi)
}

fn add(usage: &mut Usage, name: impl Into<String>, amount: Amount) {
    usage.entry(name.into()).and_modify(|sum| *sum += amount).or_insert(amount);
}

/// The amounts of a list in a quota.
pub fn amounts(list: Option<&List>) -> Usage {
    list.into_iter().flatten().filter_map(|(name, quantity)| Some((name.clone(), parse(&quantity.0).ok()?))).collect()
}

pub fn add_all(sum: &mut Usage, more: Usage) {
    more.into_iter().for_each(|(name, amount)| add(sum, name, amount));
}

/// Core resources that have a plain name for their count from before there was `count/`.
const PLAIN: &[&str] = &["configmaps", "replicationcontrollers", "resourcequotas", "secrets"];

/// After the name of a DeviceClass.
const DEVICES: &str = ".deviceclass.resource.k8s.io/devices";
/// As many devices as one allocation holds: what a request for all of them may come to.
const ALL_DEVICES: i64 = 32;

/// The group and resource of the objects that a quota's name counts: `count/deployments.apps` Deployments, `requests.cpu` pods.
pub fn counts(name: &str) -> Option<(&str, &str)> {
    if let Some(qualified) = name.strip_prefix("count/") {
        let (resource, group) = qualified.split_once('.').unwrap_or((qualified, ""));
        return Some((group, resource));
    }
    if name.ends_with(DEVICES) {
        return Some(("resource.k8s.io", "resourceclaims"));
    }
    let resource = match name {
        plain if PLAIN.contains(&plain) => plain,
        "services" | "services.nodeports" | "services.loadbalancers" => "services",
        "persistentvolumeclaims" | "requests.storage" => "persistentvolumeclaims",
        class if class.contains(".storageclass.storage.k8s.io/") => "persistentvolumeclaims",
        "pods" | "cpu" | "memory" | "ephemeral-storage" => "pods",
        asked if ["requests.", "limits.", "hugepages-"].iter().any(|prefix| asked.starts_with(prefix)) => "pods",
        _ => return None,
    };
    Some(("", resource))
}

/// `count/pods`, `count/deployments.apps`; for some core resources their old plain name too.
pub fn count(group: &str, resource: &str) -> Usage {
    let mut usage = Usage::new();
    let qualified = if group.is_empty() { resource.to_owned() } else { format!("{resource}.{group}") };
    add(&mut usage, format!("count/{qualified}"), one());
    if group.is_empty() && PLAIN.contains(&resource) {
        add(&mut usage, resource, one());
    }
    usage
}

/// What a pod asks for, without its overhead.
pub fn pod_requests(spec: &PodSpec) -> Usage {
    pod_total(spec, |resources| resources.requests.as_ref())
}

/// What a pod may use at most, without its overhead.
pub fn pod_limits(spec: &PodSpec) -> Usage {
    pod_total(spec, |resources| resources.limits.as_ref())
}

/// The sum of the containers and sidecars, or of one init container with the sidecars before it if that is more.
fn pod_total(spec: &PodSpec, of: fn(&ResourceRequirements) -> Option<&List>) -> Usage {
    let of_container = |container: &Container| amounts(container.resources.as_ref().and_then(of));
    let (mut running, mut sidecars, mut peak) = (Usage::new(), Usage::new(), Usage::new());
    for container in &spec.containers {
        add_all(&mut running, of_container(container));
    }
    for container in spec.init_containers.iter().flatten() {
        let own = of_container(container);
        if container.restart_policy.as_deref() == Some("Always") {
            own.into_iter().for_each(|(name, amount)| {
                add(&mut running, name.clone(), amount);
                add(&mut sidecars, name, amount);
            });
            continue;
        }
        for (name, amount) in own {
            let with_sidecars = sidecars.get(&name).map_or(amount, |sidecar| amount + *sidecar);
            peak.entry(name).and_modify(|most| *most = (*most).max(with_sidecars)).or_insert(with_sidecars);
        }
    }
    for (name, amount) in peak {
        running.entry(name).and_modify(|sum| *sum = (*sum).max(amount)).or_insert(amount);
    }
    // What the pod asks for as a whole takes the place of the sum (KEP-2837).
    running.extend(amounts(spec.resources.as_ref().and_then(of)));
    running
}

/// A pod that has ended counts as an object only, and so does one that should long be gone: its node may be lost.
pub fn pod(pod: &Pod, now: jiff::Timestamp) -> Usage {
    let mut usage = count("", "pods");
    let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref());
    let is_over = matches!(phase, Some("Succeeded" | "Failed")) || is_overdue(pod, now);
    let Some(spec) = pod.spec.as_ref().filter(|_| !is_over) else { return usage };
    add(&mut usage, "pods", one());
    let (mut requests, overhead) = (pod_requests(spec), amounts(spec.overhead.as_ref()));
    add_all(&mut requests, overhead.clone());
    for (name, amount) in requests {
        if matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-") {
            usage.insert(name.clone(), amount);
        }
        usage.insert(format!("requests.{name}"), amount);
    }
    for (name, amount) in pod_limits(spec) {
        // Overhead is no limit by itself (`PodLimits` in component-helpers/resource).
        usage.insert(format!("limits.{name}"), overhead.get(&name).map_or(amount, |more| amount + *more));
    }
    // Until the kubelet has shrunk a pod, it still uses its previous size.
    if let Some(actual) = pod.status.as_ref().and_then(|status| status.resources.as_ref()) {
        for (prefix, list) in [("", &actual.requests), ("requests.", &actual.requests), ("limits.", &actual.limits)] {
            for (name, amount) in amounts(list.as_ref()) {
                usage.entry(format!("{prefix}{name}")).and_modify(|charged| *charged = amount.max(*charged));
            }
        }
    }
    usage
}

/// Its grace period has passed twice (`QuotaV1Pod` in pkg/quota/v1/evaluator/core/pods.go).
fn is_overdue(pod: &Pod, now: jiff::Timestamp) -> bool {
    let (at, grace) = (&pod.metadata.deletion_timestamp, pod.metadata.deletion_grace_period_seconds);
    at.as_ref().zip(grace).is_some_and(|(at, grace)| now.as_second() > at.0.as_second().saturating_add(grace))
}

pub fn service(service: &Service) -> Usage {
    let mut usage = count("", "services");
    add(&mut usage, "services", one());
    let Some(spec) = &service.spec else { return usage };
    let ports = i64::try_from(spec.ports.as_ref().map_or(0, Vec::len)).unwrap_or(i64::MAX);
    let node_ports = || Amount::from_int(ports, Format::DecimalSi);
    match spec.type_.as_deref() {
        Some("NodePort") => add(&mut usage, "services.nodeports", node_ports()),
        Some("LoadBalancer") => {
            add(&mut usage, "services.loadbalancers", one());
            let given = spec.ports.iter().flatten().filter(|p| p.node_port.is_some_and(|port| port != 0)).count();
            let given = i64::try_from(given).unwrap_or(i64::MAX);
            let counted = if spec.allocate_load_balancer_node_ports == Some(false) { given } else { ports };
            add(&mut usage, "services.nodeports", Amount::from_int(counted, Format::DecimalSi));
        }
        _ => {}
    }
    usage
}

pub fn claim(claim: &PersistentVolumeClaim) -> Usage {
    let mut usage = count("", "persistentvolumeclaims");
    add(&mut usage, "persistentvolumeclaims", one());
    let spec = claim.spec.as_ref();
    let legacy = claim.metadata.annotations.as_ref().and_then(|a| a.get("volume.beta.kubernetes.io/storage-class"));
    let class = legacy.or_else(|| spec?.storage_class_name.as_ref()).filter(|class| !class.is_empty());
    let bytes = |list: Option<&List>| parse(&list?.get("storage")?.0).ok();
    let asked = bytes(spec.and_then(|s| s.resources.as_ref()).and_then(|r| r.requests.as_ref()));
    // A request may be lowered while its volume grows to the one before.
    let allocated = bytes(claim.status.as_ref().and_then(|status| status.allocated_resources.as_ref()));
    // A quota holds no parts of bytes.
    let storage = asked.max(allocated).map(|amount| amount.rounded_up(Amount::default(), one()));
    if let Some(amount) = storage {
        add(&mut usage, "requests.storage", amount);
    }
    if let Some(class) = class {
        add(&mut usage, format!("{class}.storageclass.storage.k8s.io/persistentvolumeclaims"), one());
        if let Some(amount) = storage {
            add(&mut usage, format!("{class}.storageclass.storage.k8s.io/requests.storage"), amount);
        }
    }
    usage
}

/// The devices that it may get, by class. Of a request's alternatives only one is met, so each class counts with its largest.
pub fn resource_claim(claim: &ResourceClaim) -> Usage {
    let mut usage = count("resource.k8s.io", "resourceclaims");
    for request in claim.spec.iter().flat_map(|spec| &spec.devices).flat_map(|devices| devices.requests.iter().flatten()) {
        let exact = request.exactly.iter().map(|one| (&one.device_class_name, &one.allocation_mode, one.count));
        let alternatives = request.first_available.iter().flatten().map(|one| (&one.device_class_name, &one.allocation_mode, one.count));
        let mut most = Usage::new();
        for (class, mode, number) in exact.chain(alternatives) {
            let number = if mode.as_deref() == Some("All") { ALL_DEVICES } else { number.unwrap_or(1) };
            let known = most.entry(format!("{class}{DEVICES}")).or_default();
            *known = Amount::from_int(number.max(known.value()), Format::DecimalSi);
        }
        add_all(&mut usage, most);
    }
    usage
}

/// An object as scopes see it.
#[derive(Clone, Copy)]
pub enum Scoped<'a> {
    Pod(&'a Pod),
    Claim(&'a PersistentVolumeClaim),
    /// In no scope.
    Other,
}

/// Whether the scopes of a quota, if it has any, choose the object.
pub fn chooses(spec: &ResourceQuotaSpec, object: Scoped<'_>) -> bool {
    scopes(spec).iter().all(|scope| is_in(object, scope))
}

/// Both ways to write them as one.
pub fn scopes(spec: &ResourceQuotaSpec) -> Vec<ScopedResourceSelectorRequirement> {
    let plain = spec.scopes.iter().flatten().map(|scope| ScopedResourceSelectorRequirement {
        scope_name: scope.clone(),
        operator: "Exists".into(),
        values: None,
    });
    plain.chain(spec.scope_selector.iter().flat_map(|s| s.match_expressions.iter().flatten()).cloned()).collect()
}

pub fn is_in(object: Scoped<'_>, scope: &ScopedResourceSelectorRequirement) -> bool {
    match object {
        Scoped::Pod(pod) => pod.spec.as_ref().is_some_and(|spec| pod_is_in(spec, scope)),
        Scoped::Claim(claim) => scope.scope_name == "VolumeAttributesClass" && claim_is_in(claim, scope),
        Scoped::Other => false,
    }
}

pub fn has_scopes(spec: &ResourceQuotaSpec) -> bool {
    spec.scopes.as_ref().is_some_and(|s| !s.is_empty())
        || spec.scope_selector.as_ref().and_then(|s| s.match_expressions.as_ref()).is_some_and(|e| !e.is_empty())
}

fn selects(scope: &ScopedResourceSelectorRequirement, class: Option<&str>) -> bool {
    let is_named = scope.values.iter().flatten().any(|value| Some(value.as_str()) == class);
    match scope.operator.as_str() {
        "Exists" => class.is_some(),
        "DoesNotExist" => class.is_none(),
        "In" => is_named,
        "NotIn" => !is_named,
        _ => false,
    }
}

/// While its volume is being changed a claim counts for each class: the one it asks for, the one it has and the one under way.
fn claim_is_in(claim: &PersistentVolumeClaim, scope: &ScopedResourceSelectorRequirement) -> bool {
    let status = claim.status.as_ref();
    let classes = [
        claim.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.as_deref()),
        status.and_then(|status| status.current_volume_attributes_class_name.as_deref()),
        status.and_then(|status| status.modify_volume_status.as_ref()?.target_volume_attributes_class_name.as_deref()),
    ];
    let mut classes = classes.into_iter().flatten().filter(|class| !class.is_empty()).peekable();
    if classes.peek().is_none() { selects(scope, None) } else { classes.any(|class| selects(scope, Some(class))) }
}

fn pod_is_in(spec: &PodSpec, scope: &ScopedResourceSelectorRequirement) -> bool {
    match scope.scope_name.as_str() {
        "Terminating" => spec.active_deadline_seconds.is_some_and(|seconds| seconds >= 0),
        "NotTerminating" => spec.active_deadline_seconds.is_none(),
        "BestEffort" => is_best_effort(spec),
        "NotBestEffort" => !is_best_effort(spec),
        "CrossNamespacePodAffinity" => crosses_namespaces(spec),
        "PriorityClass" => selects(scope, spec.priority_class_name.as_deref().filter(|class| !class.is_empty())),
        _ => false,
    }
}

pub fn is_best_effort(spec: &PodSpec) -> bool {
    let asks =
        |list: Option<&List>| list.is_some_and(|l| l.iter().any(|(name, q)| matches!(name.as_str(), "cpu" | "memory") && q.0 != "0"));
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    !containers.filter_map(|c| c.resources.as_ref()).chain(&spec.resources).any(|r| asks(r.requests.as_ref()) || asks(r.limits.as_ref()))
}

fn crosses_namespaces(spec: &PodSpec) -> bool {
    let crosses = |term: &PodAffinityTerm| term.namespaces.as_ref().is_some_and(|n| !n.is_empty()) || term.namespace_selector.is_some();
    let Some(affinity) = &spec.affinity else { return false };
    let with = affinity.pod_affinity.iter().flat_map(|a| {
        let preferred = a.preferred_during_scheduling_ignored_during_execution.iter().flatten().map(|w| &w.pod_affinity_term);
        a.required_during_scheduling_ignored_during_execution.iter().flatten().chain(preferred)
    });
    let without = affinity.pod_anti_affinity.iter().flat_map(|a| {
        let preferred = a.preferred_during_scheduling_ignored_during_execution.iter().flatten().map(|w| &w.pod_affinity_term);
        a.required_during_scheduling_ignored_during_execution.iter().flatten().chain(preferred)
    });
    with.chain(without).any(crosses)
}

/// CPU and memory that a quota limits must be named by every container: which are not, `limits.cpu for: a,b; requests.memory for: c`, by name
/// whatever their order in the pod. What the pod asks for as a whole speaks for its containers (`Constraints` in evaluator/core/pods.go).
pub fn unnamed(required: &[&str], spec: &PodSpec) -> Option<String> {
    if spec.resources.as_ref().is_some_and(names_any) {
        return None;
    }
    let mut missing: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for name in required {
        let (in_limits, resource) = match name.split_once('.') {
            Some(("limits", resource)) => (true, resource),
            Some(("requests", resource)) => (false, resource),
            _ => (false, *name),
        };
        if !matches!(resource, "cpu" | "memory") {
            continue;
        }
        for container in spec.containers.iter().chain(spec.init_containers.iter().flatten()) {
            let resources = container.resources.as_ref();
            let list = resources.and_then(|r| if in_limits { r.limits.as_ref() } else { r.requests.as_ref() });
            if !list.is_some_and(|l| l.contains_key(resource)) {
                missing.entry(name).or_default().insert(&container.name);
            }
        }
    }
    let listed = |names: &BTreeSet<&str>| names.iter().copied().collect::<Vec<_>>().join(",");
    let text = missing.iter().map(|(name, containers)| format!("{name} for: {}", listed(containers))).collect::<Vec<_>>().join("; ");
    (!text.is_empty()).then(|| format!("must specify {text}"))
}

/// Whether the resources of a pod as a whole say anything.
fn names_any(resources: &ResourceRequirements) -> bool {
    let names = resources.requests.iter().chain(&resources.limits).flatten().map(|(name, _)| name.as_str());
    names.into_iter().any(|name| matches!(name, "cpu" | "memory") || name.starts_with("hugepages-"))
}

/// `cpu=1,pods=2`, as messages show usage.
pub fn show<'a>(amounts: impl IntoIterator<Item = (&'a String, &'a Amount)>) -> String {
    amounts.into_iter().map(|(name, amount)| format!("{name}={amount}")).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn a_pod(value: serde_json::Value) -> Pod {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn pods_count_their_peak() {
        let container = |cpu: &str| serde_json::json!({"name": "c", "resources": {"requests": {"cpu": cpu}}});
        let check = |spec: serde_json::Value, expected: &str| {
            assert_eq!(show(&pod(&a_pod(spec), "2026-01-01T00:01:00Z".parse().unwrap())), expected);
        };
        check(serde_json::json!({"spec": {"containers": [container("1"), container("2")]}}), "count/pods=1,cpu=3,pods=1,requests.cpu=3");
        check(
            serde_json::json!({"spec": {"resources": {"requests": {"cpu": "5"}}, "containers": [container("1")], "overhead": {"cpu": "1"}}}),
            "count/pods=1,cpu=6,pods=1,requests.cpu=6",
        );
        check(
            serde_json::json!({"spec": {"containers": [container("1")], "initContainers": [container("2")]}}),
            "count/pods=1,cpu=2,pods=1,requests.cpu=2",
        );
        check(serde_json::json!({"spec": {"containers": [container("1")]}, "status": {"phase": "Failed"}}), "count/pods=1");
        let limited = serde_json::json!({"name": "c", "resources": {"limits": {"cpu": "1"}}});
        check(
            serde_json::json!({"spec": {"containers": [limited], "overhead": {"cpu": "1", "memory": "1"}}}),
            "count/pods=1,cpu=1,limits.cpu=2,memory=1,pods=1,requests.cpu=1,requests.memory=1",
        );
        let leaving = |seconds: i64| {
            let meta = serde_json::json!({"deletionTimestamp": "2026-01-01T00:00:30Z", "deletionGracePeriodSeconds": seconds});
            serde_json::json!({"metadata": meta, "spec": {"containers": []}})
        };
        check(leaving(30), "count/pods=1,pods=1");
        check(leaving(29), "count/pods=1");
    }

    #[test]
    fn names_say_what_they_count() {
        let check = |name: &str, expected: Option<(&str, &str)>| assert_eq!(counts(name), expected, "{name}");
        check("count/deployments.apps", Some(("apps", "deployments")));
        check("count/widgets.example.com", Some(("example.com", "widgets")));
        check("count/pods", Some(("", "pods")));
        check("secrets", Some(("", "secrets")));
        check("services.nodeports", Some(("", "services")));
        check("requests.storage", Some(("", "persistentvolumeclaims")));
        check("fast.storageclass.storage.k8s.io/requests.storage", Some(("", "persistentvolumeclaims")));
        check("requests.example.com/gpu", Some(("", "pods")));
        check("gpu.deviceclass.resource.k8s.io/devices", Some(("resource.k8s.io", "resourceclaims")));
        check("example.com/gpu", None);
    }

    #[test]
    fn services_and_claims() {
        let made: Service =
            serde_json::from_value(serde_json::json!({"spec": {"type": "NodePort", "ports": [{"port": 1}, {"port": 2}]}})).unwrap();
        assert_eq!(show(&service(&made)), "count/services=1,services=1,services.nodeports=2");
        let made: PersistentVolumeClaim = serde_json::from_value(serde_json::json!({
            "spec": {"storageClassName": "fast", "resources": {"requests": {"storage": "1Gi"}}}
        }))
        .unwrap();
        assert_eq!(
            show(&claim(&made)),
            "count/persistentvolumeclaims=1,fast.storageclass.storage.k8s.io/persistentvolumeclaims=1,fast.storageclass.storage.k8s.io/requests.storage=1Gi,persistentvolumeclaims=1,requests.storage=1Gi"
        );
        assert_eq!(show(&count("apps", "deployments")), "count/deployments.apps=1");
        assert_eq!(show(&count("", "secrets")), "count/secrets=1,secrets=1");
    }

    #[test]
    fn claims_count_whole_bytes_and_what_is_allocated() {
        for (asked, allocated, expected) in [("2Gi", "3Gi", "3Gi"), ("3Gi", "2Gi", "3Gi"), ("100m", "0", "1")] {
            let (spec, status) = (serde_json::json!({"requests": {"storage": asked}}), serde_json::json!({"storage": allocated}));
            let made = serde_json::json!({"spec": {"resources": spec}, "status": {"allocatedResources": status}});
            assert_eq!(claim(&serde_json::from_value(made).unwrap())["requests.storage"].to_string(), expected);
        }
    }

    #[test]
    fn scopes_choose() {
        let check = |scope: serde_json::Value, pod: serde_json::Value, expected: bool| {
            let spec: ResourceQuotaSpec = serde_json::from_value(scope.clone()).unwrap();
            assert_eq!(chooses(&spec, Scoped::Pod(&a_pod(pod))), expected, "{scope}");
        };
        let plain = || serde_json::json!({"spec": {"containers": [{"name": "c"}]}});
        check(serde_json::json!({}), plain(), true);
        check(serde_json::json!({"scopes": ["BestEffort"]}), plain(), true);
        let whole = serde_json::json!({"spec": {"containers": [{"name": "c"}], "resources": {"limits": {"cpu": "1"}}}});
        check(serde_json::json!({"scopes": ["BestEffort"]}), whole, false);
        check(serde_json::json!({"scopes": ["Terminating"]}), plain(), false);
        let selector = serde_json::json!({"scopeSelector": {"matchExpressions": [
            {"scopeName": "PriorityClass", "operator": "In", "values": ["high"]}]}});
        check(selector.clone(), plain(), false);
        check(selector, serde_json::json!({"spec": {"priorityClassName": "high", "containers": []}}), true);
    }

    #[test]
    fn limited_resources_must_be_named() {
        let check = |required: &[&str], spec: serde_json::Value, expected: Option<&str>| {
            assert_eq!(unnamed(required, &serde_json::from_value(spec).unwrap()).as_deref(), expected);
        };
        let two = || serde_json::json!({"containers": [{"name": "z"}, {"name": "b", "resources": {"limits": {"cpu": "1"}}}]});
        check(&["limits.cpu", "pods", "requests.memory"], two(), Some("must specify limits.cpu for: z; requests.memory for: b,z"));
        check(&["pods", "requests.ephemeral-storage"], two(), None);
        let (container, whole) = (serde_json::json!({"name": "c"}), serde_json::json!({"requests": {"cpu": "1"}}));
        check(&["requests.cpu"], serde_json::json!({"containers": [container], "resources": whole}), None);
    }

    #[test]
    fn claims_are_chosen_by_any_of_their_classes() {
        let check = |scope: &str, operator: &str, claim: &serde_json::Value, expected: bool| {
            let scope = serde_json::json!({"scopeName": scope, "operator": operator, "values": ["gold"]});
            let chosen = is_in(Scoped::Claim(&serde_json::from_value(claim.clone()).unwrap()), &serde_json::from_value(scope).unwrap());
            assert_eq!(chosen, expected, "{operator} {claim}");
        };
        let none = serde_json::json!({"spec": {"volumeAttributesClassName": ""}});
        let gold = serde_json::json!({"spec": {"volumeAttributesClassName": "gold"}});
        let leaving =
            serde_json::json!({"spec": {"volumeAttributesClassName": "tin"}, "status": {"currentVolumeAttributesClassName": "gold"}});
        for (operator, expected) in [
            ("In", [false, true, true]),
            ("NotIn", [true, false, true]),
            ("Exists", [false, true, true]),
            ("DoesNotExist", [true, false, false]),
        ] {
            for (claim, expected) in [&none, &gold, &leaving].into_iter().zip(expected) {
                check("VolumeAttributesClass", operator, claim, expected);
            }
        }
        check("PriorityClass", "NotIn", &none, false);
    }

    #[test]
    fn resource_claims_count_the_most_that_they_may_get() {
        let of = |class: &str, count: i64| serde_json::json!({"name": "s", "deviceClassName": class, "count": count});
        let requests = serde_json::json!([{"name": "a", "exactly": {"deviceClassName": "gpu", "count": 2}},
            {"name": "b", "firstAvailable": [of("gpu", 1), of("gpu", 3), of("nic", 1)]},
            {"name": "c", "exactly": {"deviceClassName": "nic", "allocationMode": "All"}}]);
        let made = serde_json::from_value(serde_json::json!({"metadata": {}, "spec": {"devices": {"requests": requests}}})).unwrap();
        assert_eq!(show(&resource_claim(&made)), format!("count/resourceclaims.resource.k8s.io=1,gpu{DEVICES}=5,nic{DEVICES}=33"));
    }
}
