//! Requests and limits as numbers: QoS class, CRI resources, OOM scores. Pure, but for the machine's pools of huge pages.

use std::collections::BTreeMap;

use api::Quantity;
use api::core::v1::{Container, Pod, ResourceRequirements};
use api::quantity::{Amount, Format};
use container_api::cri as pb;

use super::{init_containers, is_sidecar, regular_containers, spec};
use crate::node::info::HUGE_PAGES;
use crate::runtime::ContainerRecord;

const MIN_QUOTA_US: i64 = 1000;
const MIN_SHARES: i64 = 2;
const MAX_SHARES: i64 = 262_144;

type List = BTreeMap<String, Quantity>;

/// What the node makes of requests and limits.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rules {
    pub memory_capacity: i64,
    pub memory_allocatable: i64,
    pub memory_qos: Option<crate::cgroups::memory_qos::MemoryQos>,
    /// The microseconds that CPU quotas are counted in; none if CPU limits are not enforced.
    pub cpu_period_us: Option<i64>,
    /// cgroup v2, of which the runtime takes single files.
    pub unified: bool,
    /// The kernel ends all of a container that uses too much memory, not one process.
    pub ends_whole: bool,
    /// Bytes that all pods together may swap out; none if cgroups cannot limit it.
    pub swap: Option<i64>,
}

/// A quantity in whole units, rounded up. The API server has checked it; one that cannot be read counts as nothing.
pub fn units(quantity: Option<&Quantity>) -> i64 {
    quantity.and_then(|quantity| api::quantity::parse(&quantity.0).ok()).map_or(0, |amount| amount.value())
}

/// A quantity in thousandths, rounded up.
pub fn millis(quantity: Option<&Quantity>) -> i64 {
    quantity.and_then(|quantity| api::quantity::parse(&quantity.0).ok()).map_or(0, |amount| amount.milli_value())
}

fn of<'a>(list: Option<&'a List>, name: &str) -> Option<&'a Quantity> {
    list.and_then(|list| list.get(name))
}

pub fn request<'a>(container: &'a Container, name: &str) -> Option<&'a Quantity> {
    of(container.resources.as_ref().and_then(|resources| resources.requests.as_ref()), name)
}

pub fn limit<'a>(container: &'a Container, name: &str) -> Option<&'a Quantity> {
    of(container.resources.as_ref().and_then(|resources| resources.limits.as_ref()), name)
}

/// `Guaranteed`, `Burstable` or `BestEffort` (pkg/apis/core/v1/helper/qos).
pub fn qos(pod: &Pod) -> &'static str {
    // The class is immutable, and releases differ in how they compute it.
    let stored = super::api_status(pod).qos_class.as_deref().filter(|_| !super::is_static(pod));
    if let Some(class) = ["Guaranteed", "Burstable", "BestEffort"].into_iter().find(|class| stored == Some(class)) {
        return class;
    }
    if let Some(resources) = spec(pod).resources.as_ref().filter(|_| super::pod_level::is_set(pod)) {
        return class([resources].into_iter());
    }
    let none = ResourceRequirements::default();
    let all = init_containers(pod).iter().chain(regular_containers(pod));
    let list: Vec<ResourceRequirements> = all.map(|container| container.resources.clone().unwrap_or(none.clone())).collect();
    class(list.iter())
}

fn class<'a>(all: impl Iterator<Item = &'a ResourceRequirements>) -> &'static str {
    let (mut any, mut guaranteed) = (false, true);
    for resources in all {
        for name in ["cpu", "memory"] {
            let request = millis(of(resources.requests.as_ref(), name));
            let limit = millis(of(resources.limits.as_ref(), name));
            any |= request > 0 || limit > 0;
            // An absent request defaults to the limit.
            guaranteed &= limit > 0 && (request == 0 || request == limit);
        }
    }
    match (any, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

pub fn cpu_shares(milli: i64) -> i64 {
    if milli == 0 { MIN_SHARES } else { (milli * 1024 / 1000).clamp(MIN_SHARES, MAX_SHARES) }
}

/// Microseconds of every period; 0 is no limit.
pub fn cpu_quota(milli: i64, period_us: i64) -> i64 {
    if milli == 0 { 0 } else { (milli * period_us / 1000).max(MIN_QUOTA_US) }
}

/// Upstream's GetContainerOOMScoreAdjust (pkg/kubelet/qos/policy.go).
pub fn oom_score_adj(pod: &Pod, container: &Container, memory_capacity: i64) -> i64 {
    if is_critical(pod) {
        return -997;
    }
    match qos(pod) {
        "Guaranteed" => -997,
        "BestEffort" => 1000,
        _ => {
            let score = 1000 - protected_memory(pod, container).saturating_mul(1000) / memory_capacity.max(1);
            // 1000 - 997 keeps a burstable container above every guaranteed one, 999 below every best-effort one.
            score.clamp(3, 999)
        }
    }
}

/// The container's request plus an equal share of the rest of the pod's. A sidecar must not be killed before all the containers that it serves.
fn protected_memory(pod: &Pod, container: &Container) -> i64 {
    let own = |container: &Container| units(request(container, "memory"));
    let whole = units(of(spec(pod).resources.as_ref().and_then(|resources| resources.requests.as_ref()), "memory"));
    let share = (whole - sum(pod, own)).max(0) / (init_containers(pod).len() + regular_containers(pod).len()).max(1) as i64;
    let floor = regular_containers(pod).iter().map(own).min().filter(|_| is_sidecar(container));
    own(container).max(floor.unwrap_or(0)) + share
}

/// Static, mirror, or of a system priority class.
pub fn is_critical(pod: &Pod) -> bool {
    super::is_static(pod) || super::is_mirror(pod) || spec(pod).priority.is_some_and(|priority| priority >= 2_000_000_000)
}

/// The container's cgroup values.
pub fn to_cri(pod: &Pod, container: &Container, rules: &Rules) -> pb::LinuxContainerResources {
    let inheriting = super::pod_level::inherit(spec(pod).resources.as_ref(), container);
    let (request_cpu, limit_cpu) = (request(container, "cpu"), limit(&inheriting, "cpu"));
    let shares = match (request_cpu, limit_cpu) {
        (None, Some(limit)) => cpu_shares(millis(Some(limit))),
        (request, _) => cpu_shares(millis(request)),
    };
    let quota = rules.cpu_period_us.map_or(0, |period| cpu_quota(millis(limit_cpu), period));
    let memory_limit = units(limit(&inheriting, "memory"));
    let mut out = pb::LinuxContainerResources {
        cpu_shares: shares,
        cpu_quota: quota,
        cpu_period: rules.cpu_period_us.filter(|_| quota > 0).unwrap_or(0),
        memory_limit_in_bytes: memory_limit,
        oom_score_adj: oom_score_adj(pod, container, rules.memory_capacity),
        hugepage_limits: huge_page_limits(pod, container, &HUGE_PAGES),
        ..Default::default()
    };
    if rules.unified && rules.ends_whole {
        out.unified.insert("memory.oom.group".into(), "1".into());
    }
    out.unified.extend(rules.memory_qos.into_iter().flat_map(|own| own.of_container(pod, container, rules.memory_allocatable)));
    match rules.swap {
        Some(whole) if rules.unified => _ = out.unified.insert("memory.swap.max".into(), swap(pod, container, rules, whole).to_string()),
        // Memory and swap together; without a limit of memory there is none of swap.
        Some(_) => out.memory_swap_limit_in_bytes = memory_limit,
        None => {}
    }
    out
}

/// Of each pool the container's limit, else the pod's, else nothing. Empty pools are left out, so that a host that has no use for the hugetlb controller
/// needs none; where it is missing altogether, containerd skips the limits.
fn huge_page_limits(pod: &Pod, container: &Container, pools: &BTreeMap<String, i64>) -> Vec<pb::HugepageLimit> {
    let whole = spec(pod).resources.as_ref().and_then(|resources| resources.limits.as_ref());
    let one = |size: &String| {
        let name = format!("hugepages-{size}");
        let bytes = units(limit(container, &name).or(of(whole, &name)));
        // Cgroups call 2Mi 2MB.
        pb::HugepageLimit { page_size: size.replace('i', "B"), limit: u64::try_from(bytes).unwrap_or(0) }
    };
    pools.iter().filter(|(_, bytes)| **bytes > 0).map(|(size, _)| one(size)).collect()
}

/// The container's part of the swap, which is as large as the part of the node's memory that it asks for. Only containers that may use more than they ask
/// for have one (KEP-2400).
fn swap(pod: &Pod, container: &Container, rules: &Rules, whole: i64) -> i64 {
    let (asked, most) = (units(request(container, "memory")), units(limit(container, "memory")));
    if is_critical(pod) || qos(pod) != "Burstable" || asked == most || asked > rules.memory_capacity {
        return 0;
    }
    (asked as f64 / rules.memory_capacity as f64 * whole as f64) as i64
}

/// What a running container may use as the runtime tells it, in the terms of the API. The runtime knows neither requests of memory nor, in old versions,
/// anything: those are what it was told last. A container that does not run shows what it will get (convertContainerStatusResources).
pub fn in_use(
    container: &Container,
    running: Option<&ContainerRecord>,
    given: Option<&ResourceRequirements>,
) -> Option<ResourceRequirements> {
    let Some(running) = running else { return container.resources.clone() };
    let mut out = given.or(container.resources.as_ref())?.clone();
    let Some(seen) = &running.resources else { return Some(out) };
    let (limits, requests) = (&mut out.limits, &mut out.requests);
    if seen.cpu_period > 0 && seen.cpu_quota > 0 {
        observe(limits, "cpu", seen.cpu_quota * 1000 / seen.cpu_period, MIN_QUOTA_US * 1000 / seen.cpu_period);
    }
    if seen.memory_limit_in_bytes > 0 {
        observe(limits, "memory", seen.memory_limit_in_bytes.saturating_mul(1000), 0);
    }
    if seen.cpu_shares > 0 {
        observe(requests, "cpu", (seen.cpu_shares * 1000 + 1023) / 1024, MIN_SHARES);
    }
    Some(out)
}

/// Puts an observed number of thousandths in place of one that is another. Below `least` the kernel cannot tell values apart.
fn observe(list: &mut Option<List>, name: &str, milli: i64, least: i64) {
    let Some(shown) = list.as_mut().and_then(|list| list.get_mut(name)) else { return };
    let before = millis(Some(shown));
    if before == milli || (before <= least && milli <= least) {
        return;
    }
    let format = if name == "cpu" { Format::DecimalSi } else { Format::BinarySi };
    *shown = Amount::from_milli(milli, format).to_quantity();
}

/// What a pod asks of one resource, in thousandths: the sum of its containers and sidecars or its largest init step, and its overhead
/// (component-helpers/resource: PodRequests).
pub fn pod_request_milli(pod: &Pod, name: &str) -> i64 {
    let overhead = millis(of(spec(pod).overhead.as_ref(), name));
    if let Some(whole) = of(spec(pod).resources.as_ref().and_then(|resources| resources.requests.as_ref()), name) {
        return millis(Some(whole)) + overhead;
    }
    sum(pod, |container| millis(request(container, name))) + overhead
}

/// What a pod may use of one resource, in thousandths; `None` where one container has no limit.
pub fn pod_limit_milli(pod: &Pod, name: &str) -> Option<i64> {
    let overhead = millis(of(spec(pod).overhead.as_ref(), name));
    if let Some(whole) = of(spec(pod).resources.as_ref().and_then(|resources| resources.limits.as_ref()), name) {
        return Some(millis(Some(whole)) + overhead);
    }
    let mut all = init_containers(pod).iter().chain(regular_containers(pod));
    all.all(|container| limit(container, name).is_some()).then(|| sum(pod, |container| millis(limit(container, name))) + overhead)
}

/// The most that the containers have of `value` at one time.
pub fn sum(pod: &Pod, value: impl Fn(&Container) -> i64) -> i64 {
    let main: i64 = regular_containers(pod).iter().map(&value).sum();
    let (mut sidecars, mut peak) = (0, 0);
    for container in init_containers(pod) {
        if is_sidecar(container) {
            sidecars += value(container);
            peak = peak.max(sidecars);
        } else {
            peak = peak.max(sidecars + value(container));
        }
    }
    (main + sidecars).max(peak)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(containers: Value) -> Pod {
        serde_json::from_value(json!({"spec": {"containers": containers}})).unwrap()
    }

    #[test]
    fn qos_classes() {
        let check = |containers: Value, expected: &str| assert_eq!(qos(&pod(containers.clone())), expected, "{containers}");
        let full = json!({"cpu": "1", "memory": "1Gi"});
        check(json!([{"name": "a"}]), "BestEffort");
        check(json!([{"name": "a", "resources": {"limits": full}}]), "Guaranteed");
        check(json!([{"name": "a", "resources": {"limits": full, "requests": full}}]), "Guaranteed");
        check(json!([{"name": "a", "resources": {"limits": full, "requests": {"cpu": "500m"}}}]), "Burstable");
        check(json!([{"name": "a", "resources": {"limits": full}}, {"name": "b"}]), "Burstable");
    }

    #[test]
    fn cpu_values() {
        assert_eq!((cpu_shares(0), cpu_shares(500), cpu_shares(1)), (2, 512, 2));
        assert_eq!((cpu_quota(0, 100_000), cpu_quota(500, 100_000), cpu_quota(1, 100_000)), (0, 50_000, 1000));
    }

    #[test]
    fn what_the_node_makes_of_it() {
        let container = |resources: Value| {
            let pod = pod(json!([{"name": "a", "resources": resources}]));
            move |rules: Rules| to_cri(&pod, &regular_containers(&pod)[0], &rules)
        };
        let rules = Rules { memory_capacity: 1000, cpu_period_us: Some(5000), ..Rules::default() };
        let burstable = container(json!({"requests": {"memory": "250"}, "limits": {"cpu": "2", "memory": "300"}}));
        let got = burstable(rules);
        assert_eq!((got.cpu_quota, got.cpu_period, got.memory_swap_limit_in_bytes, got.unified.len()), (10_000, 5000, 0, 0));
        let got = burstable(Rules { cpu_period_us: None, swap: Some(400), ends_whole: true, ..rules });
        assert_eq!((got.cpu_quota, got.cpu_period, got.memory_swap_limit_in_bytes, got.unified.len()), (0, 0, 300, 0));
        let unified = Rules { unified: true, ends_whole: true, ..rules };
        assert_eq!(burstable(unified).unified, [("memory.oom.group".to_owned(), "1".to_owned())].into());
        let check = |resources: Value, whole: i64, expected: &str| {
            let got = container(resources.clone())(Rules { swap: Some(whole), ends_whole: false, ..unified });
            assert_eq!(got.unified, [("memory.swap.max".to_owned(), expected.to_owned())].into(), "{resources}");
        };
        check(json!({"requests": {"memory": "250"}, "limits": {"memory": "300"}}), 400, "100");
        check(json!({"requests": {"memory": "250"}}), 400, "100");
        check(json!({"requests": {"memory": "250"}}), 0, "0");
        check(json!({"requests": {"memory": "1001"}}), 400, "0");
        check(json!({"requests": {"cpu": "1", "memory": "300"}, "limits": {"memory": "300"}}), 400, "0");
        check(json!({"limits": {"cpu": "1", "memory": "300"}}), 400, "0");
        check(json!({}), 400, "0");
    }

    #[test]
    fn limits_of_huge_pages() {
        let pools = BTreeMap::from([("1Gi".to_owned(), 1 << 30), ("2Mi".to_owned(), 1 << 30), ("64Ki".to_owned(), 0)]);
        let pod: Pod = serde_json::from_value(json!({"spec": {"resources": {"limits": {"hugepages-2Mi": "8Mi"}},
            "containers": [{"name": "a", "resources": {"limits": {"hugepages-2Mi": "4Mi"}}}, {"name": "b"}]}}))
        .unwrap();
        let limits = |index: usize| -> Vec<String> {
            let all = huge_page_limits(&pod, &regular_containers(&pod)[index], &pools);
            all.iter().map(|one| format!("{} {}", one.page_size, one.limit >> 20)).collect()
        };
        assert_eq!([limits(0), limits(1)], [["1GB 0", "2MB 4"], ["1GB 0", "2MB 8"]]);
    }

    #[test]
    fn oom_scores() {
        let check = |resources: Value, expected: i64| {
            let pod = pod(json!([{"name": "a", "resources": resources}]));
            assert_eq!(oom_score_adj(&pod, &regular_containers(&pod)[0], 4_000_000_000), expected);
        };
        check(json!({}), 1000);
        check(json!({"limits": {"cpu": "1", "memory": "1Gi"}}), -997);
        check(json!({"requests": {"memory": "2G"}}), 500);
        check(json!({"requests": {"cpu": "1"}}), 999);
    }

    #[test]
    fn pod_requests_count_sidecars_and_init_peaks() {
        let pod: Pod = serde_json::from_value(json!({"spec": {
            "initContainers": [
                {"name": "s", "restartPolicy": "Always", "resources": {"requests": {"cpu": "100m"}}},
                {"name": "i", "resources": {"requests": {"cpu": "2"}}}],
            "containers": [{"name": "a", "resources": {"requests": {"cpu": "1"}}}]}}))
        .unwrap();
        assert_eq!(pod_request_milli(&pod, "cpu"), 2100);
    }

    #[test]
    fn empty_pod_level_resources_do_not_decide_the_class() {
        let spec = serde_json::json!({"resources": {"limits": {}}, "containers": [{"name": "a", "resources": {"requests": {"cpu": "1"}}}]});
        let class =
            |stored: Option<&str>| qos(&serde_json::from_value(serde_json::json!({"spec": spec, "status": {"qosClass": stored}})).unwrap());
        assert_eq!([None, Some("BestEffort")].map(class), ["Burstable", "BestEffort"]);
    }
}
