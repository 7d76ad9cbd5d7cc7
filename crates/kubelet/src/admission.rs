//! Whether this node can take a pod that was bound to it. Pure (pkg/kubelet/lifecycle/predicate.go).

pub mod security;

use std::collections::{BTreeMap, BTreeSet};

use api::Quantity;
use api::core::v1::{Node, NodeSelectorRequirement, NodeSelectorTerm, Pod, Taint, Toleration};

use crate::pod::resources::{millis, pod_request_milli};
use crate::pod::status::Verdict;
use crate::pod::{is_static, regular_containers, spec};
use crate::preemption::Missing;
use security::Protections;

/// How the reasons begin that more room would take away.
pub const NO_ROOM: &str = "OutOf";

fn rejected(reason: String, message: String) -> Verdict {
    Verdict::new(reason, message)
}

/// `others`: the pods that hold resources of the node.
pub fn admit(
    pod: &Pod,
    others: &[&Pod],
    node: Option<&Node>,
    allocatable: &BTreeMap<String, Quantity>,
    protections: &Protections<'_>,
) -> Result<(), Verdict> {
    os(pod)?;
    security::check(pod, node, protections)?;
    if let Some(node) = node {
        affinity(pod, node)?;
        taints(pod, node)?;
    }
    ports(pod, others)?;
    resources(pod, others, allocatable)
}

fn os(pod: &Pod) -> Result<(), Verdict> {
    match spec(pod).os.as_ref().map(|os| os.name.as_str()) {
        Some(name) if name != "linux" => {
            let message = format!("Failed to admit pod as the OS field doesn't match node OS: pod.spec.os.name {name:?}, node \"linux\"");
            Err(rejected("PodOSNotSupported".into(), message))
        }
        _ => Ok(()),
    }
}

/// A resource that the node has not enough of, in thousandths.
pub(crate) struct Shortage {
    pub name: String,
    pub wanted: i64,
    pub used: i64,
    pub capacity: i64,
}

fn shortages(pod: &Pod, others: &[&Pod], allocatable: &BTreeMap<String, Quantity>) -> Vec<Shortage> {
    let pods = Shortage {
        name: "pods".into(),
        wanted: 1000,
        used: i64::try_from(others.len()).unwrap_or(i64::MAX / 1000) * 1000,
        capacity: millis(allocatable.get("pods")),
    };
    let mut all: Vec<Shortage> = Some(pods).filter(|pods| pods.capacity > 0).into_iter().collect();
    // What no plugin of the node offers, somebody else counts: the scheduler alone looks at it.
    let is_counted = |name: &String| !name.contains('/') || allocatable.contains_key(name) && !crate::claims::stands_for(pod, name);
    all.extend(names(pod).into_iter().filter(is_counted).map(|name| Shortage {
        wanted: pod_request_milli(pod, &name),
        used: others.iter().filter(|other| !crate::claims::stands_for(other, &name)).map(|other| pod_request_milli(other, &name)).sum(),
        capacity: millis(allocatable.get(&name)),
        name,
    }));
    all.retain(|one| one.wanted > 0 && one.used + one.wanted > one.capacity);
    all
}

/// What the pod lacks to fit beside the others.
pub fn missing(pod: &Pod, others: &[&Pod], allocatable: &BTreeMap<String, Quantity>) -> Missing {
    shortages(pod, others, allocatable).into_iter().map(|one| (one.name, one.used + one.wanted - one.capacity)).collect()
}

fn resources(pod: &Pod, others: &[&Pod], allocatable: &BTreeMap<String, Quantity>) -> Result<(), Verdict> {
    shortages(pod, others, allocatable).into_iter().next().map_or(Ok(()), |shortage| Err(shortage.verdict()))
}

impl Shortage {
    pub fn verdict(self) -> Verdict {
        let Self { name, wanted, used, capacity } = self;
        // CPU is counted in thousandths, everything else in units, as upstream's message does.
        let unit = if name == "cpu" { 1 } else { 1000 };
        let (wanted, used, capacity) = (wanted / unit, used / unit, capacity / unit);
        let message = format!("Node didn't have enough resource: {name}, requested: {wanted}, used: {used}, capacity: {capacity}");
        rejected(format!("{NO_ROOM}{name}"), message)
    }
}

/// Whether a running pod can have another size: `pod` as it is asked for, `others` as they were granted theirs. The error is the reason and message of
/// PodResizePending.
pub fn resize(pod: &Pod, others: &[&Pod], allocatable: &BTreeMap<String, Quantity>) -> Result<(), (&'static str, String)> {
    if is_static(pod) {
        return Err(("Infeasible", "In-place resize of static-pods is not supported".into()));
    }
    // CPU is counted in thousandths, memory in bytes.
    let sizes = [("cpu", 1), ("memory", 1000)].map(|(name, unit)| {
        let used: i64 = others.iter().map(|other| pod_request_milli(other, name)).sum();
        (name, pod_request_milli(pod, name) / unit, used / unit, millis(allocatable.get(name)) / unit)
    });
    for (name, wanted, _, capacity) in sizes {
        if wanted > capacity {
            return Err(("Infeasible", format!("Node didn't have enough capacity: {name}, requested: {wanted}, capacity: {capacity}")));
        }
    }
    for (name, wanted, used, capacity) in sizes {
        if used + wanted > capacity {
            let message = format!("Node didn't have enough resource: {name}, requested: {wanted}, used: {used}, capacity: {capacity}");
            return Err(("Deferred", message));
        }
    }
    Ok(())
}

fn names(pod: &Pod) -> BTreeSet<String> {
    let containers = crate::pod::init_containers(pod).iter().chain(regular_containers(pod));
    let all = containers.filter_map(|container| container.resources.as_ref()).chain(&spec(pod).resources);
    all.filter_map(|resources| resources.requests.as_ref()).flat_map(|list| list.keys().cloned()).collect()
}

pub(crate) fn host_ports(pod: &Pod) -> BTreeSet<(i32, String, String)> {
    let containers = crate::pod::init_containers(pod).iter().filter(|c| crate::pod::is_sidecar(c)).chain(regular_containers(pod));
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    let text =
        |value: &Option<String>, default: &str| value.clone().filter(|value| !value.is_empty()).unwrap_or_else(|| default.to_owned());
    ports
        .filter_map(|port| {
            let number = port.host_port.filter(|number| *number > 0)?;
            Some((number, text(&port.protocol, "TCP"), text(&port.host_ip, "0.0.0.0")))
        })
        .collect()
}

fn ports(pod: &Pod, others: &[&Pod]) -> Result<(), Verdict> {
    free_ports(pod, &others.iter().flat_map(|other| host_ports(other)).collect())
}

pub(crate) fn free_ports(pod: &Pod, taken: &BTreeSet<(i32, String, String)>) -> Result<(), Verdict> {
    let any = "0.0.0.0";
    let clash = host_ports(pod)
        .into_iter()
        .any(|(port, protocol, ip)| taken.iter().any(|(p, t, i)| *p == port && *t == protocol && (*i == ip || i == any || ip == any)));
    match clash {
        true => Err(rejected(
            "NodePorts".into(),
            "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports".into(),
        )),
        false => Ok(()),
    }
}

fn affinity(pod: &Pod, node: &Node) -> Result<(), Verdict> {
    let labels = node.metadata.labels.clone().unwrap_or_default();
    let selector = spec(pod).node_selector.iter().flatten().all(|(key, value)| labels.get(key) == Some(value));
    let terms = spec(pod).affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let terms = terms.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let required = terms.is_none_or(|selector| selector.node_selector_terms.iter().any(|term| matches_term(term, &labels, name)));
    if selector && required {
        return Ok(());
    }
    let message = "Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector";
    Err(rejected("NodeAffinity".into(), message.into()))
}

fn matches_term(term: &NodeSelectorTerm, labels: &BTreeMap<String, String>, name: &str) -> bool {
    let by_label = term.match_expressions.as_deref().unwrap_or_default();
    let by_field = term.match_fields.as_deref().unwrap_or_default();
    let field = |requirement: &NodeSelectorRequirement| matches(requirement, (requirement.key == "metadata.name").then_some(name));
    // An empty term selects nothing.
    !(by_label.is_empty() && by_field.is_empty())
        && by_label.iter().all(|requirement| matches(requirement, labels.get(&requirement.key).map(String::as_str)))
        && by_field.iter().all(field)
}

fn matches(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let listed = value.is_some_and(|value| values.iter().any(|entry| entry == value));
    let numbers = || Some((value?.parse::<i64>().ok()?, values.first()?.parse::<i64>().ok()?));
    match requirement.operator.as_str() {
        "In" => listed,
        "NotIn" => !listed,
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers().is_some_and(|(have, bound)| have > bound),
        "Lt" => numbers().is_some_and(|(have, bound)| have < bound),
        _ => false,
    }
}

/// Only NoExecute taints keep a bound pod out, and never a static one.
fn taints(pod: &Pod, node: &Node) -> Result<(), Verdict> {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    let tolerations = spec(pod).tolerations.as_deref().unwrap_or_default();
    let untolerated =
        taints.iter().filter(|taint| taint.effect == "NoExecute").any(|taint| !tolerations.iter().any(|t| tolerates(t, taint)));
    if is_static(pod) || !untolerated {
        return Ok(());
    }
    let message = "Predicate TaintToleration failed: node(s) had taints that the pod didn't tolerate";
    Err(rejected("TaintToleration".into(), message.into()))
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let (key, effect) = (text(&toleration.key), text(&toleration.effect));
    let same_effect = effect.is_empty() || effect == taint.effect;
    let same_key = key.is_empty() || key == taint.key;
    let numbers = || text(&taint.value).parse::<i64>().ok().zip(text(&toleration.value).parse::<i64>().ok());
    let same_value = match toleration.operator.as_deref() {
        Some("Exists") => true,
        Some("Gt") => numbers().is_some_and(|(value, bound)| value > bound),
        Some("Lt") => numbers().is_some_and(|(value, bound)| value < bound),
        _ => !key.is_empty() && text(&toleration.value) == text(&taint.value),
    };
    same_effect && same_key && same_value
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(spec: Value) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": spec})).unwrap()
    }

    #[test]
    fn verdicts() {
        let allocatable: BTreeMap<String, Quantity> =
            [("cpu", "2"), ("memory", "1Gi"), ("pods", "2")].map(|(k, v)| (k.to_owned(), Quantity(v.into()))).into();
        let node: Node = serde_json::from_value(json!({"metadata": {"name": "n", "labels": {"disk": "ssd"}},
            "spec": {"taints": [{"key": "k", "effect": "NoExecute"}]}}))
        .unwrap();
        let protections = Protections { apparmor: false, unsafe_sysctls: &[], release: Default::default() };
        let tolerant = json!([{"operator": "Exists"}]);
        let running = pod(
            json!({"containers": [{"name": "a", "ports": [{"containerPort": 80, "hostPort": 80}], "resources": {"requests": {"cpu": "1500m"}}}]}),
        );
        let check = |mut spec: Value, others: &[&Pod], reason: Option<&str>| {
            if spec.get("tolerations").is_none() {
                spec["tolerations"] = tolerant.clone();
            }
            let got = admit(&pod(spec.clone()), others, Some(&node), &allocatable, &protections).err();
            assert_eq!(got.map(|verdict| verdict.reason).as_deref(), reason, "{spec}");
        };
        check(json!({"containers": [{"name": "a"}]}), &[], None);
        check(json!({"containers": [{"name": "a"}], "tolerations": []}), &[], Some("TaintToleration"));
        check(json!({"containers": [{"name": "a"}], "nodeSelector": {"disk": "hdd"}}), &[], Some("NodeAffinity"));
        check(json!({"containers": [{"name": "a"}], "nodeSelector": {"disk": "ssd"}}), &[&running], None);
        check(json!({"containers": [{"name": "a"}]}), &[&running, &running], Some("OutOfpods"));
        check(json!({"containers": [{"name": "a", "resources": {"requests": {"cpu": "600m"}}}]}), &[&running], Some("OutOfcpu"));
        check(json!({"containers": [{"name": "a", "ports": [{"containerPort": 1, "hostPort": 80}]}]}), &[&running], Some("NodePorts"));
        check(json!({"containers": [{"name": "a"}], "os": {"name": "windows"}}), &[], Some("PodOSNotSupported"));
    }

    #[test]
    fn sizes_that_fit_later_or_never() {
        let pod = |cpu: &str, memory: &str| -> Pod {
            let resources = json!({"requests": {"cpu": cpu, "memory": memory}});
            serde_json::from_value(json!({"spec": {"containers": [{"name": "a", "resources": resources}]}})).unwrap()
        };
        let allocatable = BTreeMap::from([("cpu".to_owned(), Quantity("4".into())), ("memory".to_owned(), Quantity("1Ki".into()))]);
        let other = pod("3", "512");
        let check = |cpu: &str, memory: &str, expected: Result<(), (&'static str, &str)>| {
            let got = resize(&pod(cpu, memory), &[&other], &allocatable);
            assert_eq!(got, expected.map_err(|(reason, message)| (reason, message.to_owned())), "{cpu} {memory}");
        };
        check("1", "512", Ok(()));
        check("5", "1", Err(("Infeasible", "Node didn't have enough capacity: cpu, requested: 5000, capacity: 4000")));
        check("2", "2Ki", Err(("Infeasible", "Node didn't have enough capacity: memory, requested: 2048, capacity: 1024")));
        check("1", "513", Err(("Deferred", "Node didn't have enough resource: memory, requested: 513, used: 512, capacity: 1024")));
    }

    #[test]
    fn tolerations_compare_numbers() {
        let taint = Taint { key: "sla".into(), value: Some("950".into()), ..Taint::default() };
        let matches = |(operator, value): (&str, &str)| {
            tolerates(
                &Toleration { key: Some("sla".into()), operator: Some(operator.into()), value: Some(value.into()), ..Default::default() },
                &taint,
            )
        };
        assert_eq!([("Gt", "900"), ("Gt", "950"), ("Lt", "1000"), ("Lt", "x")].map(matches), [true, false, true, false]);
    }
}
