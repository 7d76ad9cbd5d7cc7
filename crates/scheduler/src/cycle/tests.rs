//! Scenarios of whole cycles: a cluster and a pod in, a node or the message that people read out.

use std::sync::Arc;

use serde_json::{Value, json};

use super::*;

fn node(name: &str, cpu: &str, extra: Value) -> Value {
    let mut node = json!({ "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name } }, "spec": {},
        "status": { "allocatable": { "cpu": cpu, "memory": "8Gi", "pods": "110" } } });
    merge(&mut node, extra);
    node
}

fn pod(name: &str, cpu: &str, extra: Value) -> Value {
    let mut pod = json!({ "metadata": { "name": name, "namespace": "default", "uid": name },
        "spec": { "containers": [{ "name": "c", "image": "i:1", "resources": { "requests": { "cpu": cpu, "memory": "1Gi" } } }] } });
    merge(&mut pod, extra);
    pod
}

fn merge(into: &mut Value, from: Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (into, from) => *into = from,
    }
}

fn info(value: Value) -> Arc<PodInfo> {
    Arc::new(PodInfo::new(Arc::new(serde_json::from_value(value).unwrap())))
}

fn run(nodes: Vec<Value>, placed: Vec<Value>, wanted: Value) -> Result<String, String> {
    let mut cluster = Cache::default();
    for node in nodes {
        cluster.set_node(&Arc::new(serde_json::from_value(node).unwrap()));
    }
    for pod in placed {
        cluster.set_pod(&Arc::new(serde_json::from_value(pod).unwrap()));
    }
    let profile = crate::config::ConfigFile::default().profiles(&Default::default()).unwrap().remove(0);
    let mut chance = Chance { start: &mut 0, random: &mut || 1 };
    decide(&profile, &mut cluster, &info(wanted), &mut chance, None).map_err(|no_fit| no_fit.message)
}

/// What PostFilter adds is not looked at.
fn first_part(message: &str) -> &str {
    message.split(" no new claims").next().unwrap_or_default()
}

fn check(nodes: Vec<Value>, placed: Vec<Value>, pod: Value, wanted: Result<&str, &str>) {
    assert_eq!(run(nodes, placed, pod).as_deref().map_err(|message| first_part(message)), wanted);
}

#[test]
fn without_nodes() {
    check(vec![], vec![], pod("p", "1", json!({})), Err("no nodes available to schedule pods"));
}

#[test]
fn resources_must_be_free_and_the_emptier_node_wins() {
    let nodes = || vec![node("a", "4", json!({})), node("b", "4", json!({}))];
    let on_a = || pod("x", "3", json!({ "spec": { "nodeName": "a" } }));
    check(nodes(), vec![on_a()], pod("p", "1", json!({})), Ok("b"));
    check(nodes(), vec![on_a()], pod("p", "4", json!({})), Ok("b"));
    check(nodes(), vec![on_a()], pod("p", "5", json!({})), Err("0/2 nodes are available: 2 Insufficient cpu."));
    let full = node("a", "4", json!({ "status": { "allocatable": { "pods": "1" } } }));
    check(vec![full], vec![on_a()], pod("p", "2", json!({})), Err("0/1 nodes are available: 1 Insufficient cpu, 1 Too many pods."));
    let gpu = json!({ "spec": { "containers": [{ "name": "c", "resources": { "requests": { "example.com/gpu": "1" } } }] } });
    check(nodes(), vec![], pod("p", "1", gpu), Err("0/2 nodes are available: 2 Insufficient example.com/gpu."));
}

#[test]
fn taints_cordons_and_tolerations() {
    let tainted =
        |name: &str, effect: &str| node(name, "4", json!({ "spec": { "taints": [{ "key": "k", "value": "v", "effect": effect }] } }));
    check(
        vec![tainted("a", "NoSchedule")],
        vec![],
        pod("p", "1", json!({})),
        Err("0/1 nodes are available: 1 node(s) had untolerated taint(s)."),
    );
    let tolerant = json!({ "spec": { "tolerations": [{ "key": "k", "operator": "Exists" }] } });
    check(vec![tainted("a", "NoExecute")], vec![], pod("p", "1", tolerant), Ok("a"));
    check(vec![tainted("a", "PreferNoSchedule"), node("b", "4", json!({}))], vec![], pod("p", "1", json!({})), Ok("b"));
    let cordoned = || node("a", "4", json!({ "spec": { "unschedulable": true } }));
    check(vec![cordoned()], vec![], pod("p", "1", json!({})), Err("0/1 nodes are available: 1 node(s) were unschedulable."));
    let daemon =
        json!({ "spec": { "tolerations": [{ "key": "node.kubernetes.io/unschedulable", "operator": "Exists", "effect": "NoSchedule" }] } });
    check(vec![cordoned()], vec![], pod("p", "1", daemon), Ok("a"));
}

#[test]
fn selectors_affinity_and_preference() {
    let nodes = || vec![node("a", "4", json!({})), node("b", "4", json!({ "metadata": { "labels": { "disk": "ssd" } } }))];
    check(nodes(), vec![], pod("p", "1", json!({ "spec": { "nodeSelector": { "disk": "ssd" } } })), Ok("b"));
    let message = "0/2 nodes are available: 2 node(s) didn't match Pod's node affinity/selector.";
    check(nodes(), vec![], pod("p", "1", json!({ "spec": { "nodeSelector": { "disk": "tape" } } })), Err(message));
    let prefers = json!({ "spec": { "affinity": { "nodeAffinity": { "preferredDuringSchedulingIgnoredDuringExecution": [
        { "weight": 10, "preference": { "matchExpressions": [{ "key": "disk", "operator": "In", "values": ["ssd"] }] } }] } } } });
    check(nodes(), vec![], pod("p", "1", prefers), Ok("b"));
    let named = |name: &str| {
        json!({ "spec": { "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [
        { "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [name] }] }] } } } } })
    };
    check(nodes(), vec![], pod("p", "1", named("b")), Ok("b"));
    let message = "0/2 nodes are available: 2 node(s) didn't satisfy plugin(s) [NodeAffinity].";
    check(nodes(), vec![], pod("p", "1", named("none")), Err(message));
}

#[test]
fn host_ports_are_taken_once() {
    let with_port = |address: &str| json!({ "spec": { "containers": [{ "name": "c", "ports": [{ "containerPort": 80, "hostPort": 80, "hostIP": address }] }] } });
    let nodes = || vec![node("a", "4", json!({}))];
    let mut first = pod("x", "1", with_port("10.0.0.1"));
    first["spec"]["nodeName"] = "a".into();
    check(nodes(), vec![first.clone()], pod("p", "1", with_port("10.0.0.2")), Ok("a"));
    let message = "0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports.";
    check(nodes(), vec![first], pod("p", "1", with_port("0.0.0.0")), Err(message));
}

#[test]
fn a_node_with_the_image_is_preferred() {
    let image = json!({ "status": { "images": [{ "names": ["i:1"], "sizeBytes": 2_000_000_000u64 }] } });
    check(vec![node("a", "4", json!({})), node("b", "4", image)], vec![], pod("p", "1", json!({})), Ok("b"));
}

#[test]
fn large_clusters_are_sampled() {
    assert_eq!(enough(50, 0), 50);
    assert_eq!(enough(1000, 0), 420);
    assert_eq!(enough(5000, 0), 500);
    assert_eq!(enough(5000, 100), 5000);
    assert_eq!(enough(200, 10), 100);
}

/// What a course on scheduling has pods ask for.
#[test]
fn the_wishes_of_the_course() {
    let labelled = |name: &str, key: &str, value: &str| node(name, "4", json!({ "metadata": { "labels": { key: value } } }));
    let (zone, region, host) = ("topology.kubernetes.io/zone", "topology.kubernetes.io/region", "kubernetes.io/hostname");
    let asks = |resources: Value| json!({ "spec": { "containers": [{ "name": "c", "resources": { "requests": resources } }] } });
    let affinity = |kind: &str, affinity: Value| json!({ "spec": { "affinity": { kind: affinity } } });
    let on =
        |key: &str, operator: &str, value: &str| json!({ "matchExpressions": [{ "key": key, "operator": operator, "values": [value] }] });
    let plain = || node("plain", "4", json!({}));

    // "I need a GPU."
    let gpu = node("gpu", "1", json!({ "status": { "allocatable": { "nvidia.com/gpu": "1" } } }));
    check(vec![plain(), gpu], vec![], pod("p", "1", asks(json!({ "nvidia.com/gpu": "1" }))), Ok("gpu"));

    // "I'm out of disk", says a node.
    let full = node("full", "9", json!({ "spec": { "taints": [{ "key": "node.kubernetes.io/disk-pressure", "effect": "NoSchedule" }] } }));
    check(vec![full, plain()], vec![], pod("p", "1", json!({})), Ok("plain"));
    let small = node("small", "4", json!({ "status": { "allocatable": { "ephemeral-storage": "1Gi" } } }));
    let message = "0/1 nodes are available: 1 Insufficient ephemeral-storage.";
    check(vec![small], vec![], pod("p", "1", asks(json!({ "ephemeral-storage": "2Gi" }))), Err(message));

    // "I can't be on Node17."
    let not_there = json!({ "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [on(host, "NotIn", "node17")] } });
    check(vec![node("node17", "9", json!({})), plain()], vec![], pod("p", "1", affinity("nodeAffinity", not_there)), Ok("plain"));

    // "I want to be in us-east-1c."
    let there = || pod("p", "1", json!({ "spec": { "nodeSelector": { zone: "us-east-1c" } } }));
    check(vec![labelled("a", zone, "us-east-1a"), labelled("c", zone, "us-east-1c")], vec![], there(), Ok("c"));
    let message = "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector.";
    check(vec![labelled("a", zone, "us-east-1a")], vec![], there(), Err(message));

    // "I prefer Europe."
    let europe =
        json!({ "preferredDuringSchedulingIgnoredDuringExecution": [{ "weight": 100, "preference": on(region, "In", "europe") }] });
    let nodes = || vec![labelled("asia", region, "asia"), labelled("europe", region, "europe")];
    check(nodes(), vec![], pod("p", "1", affinity("nodeAffinity", europe.clone())), Ok("europe"));
    check(nodes()[..1].to_vec(), vec![], pod("p", "1", affinity("nodeAffinity", europe)), Ok("asia"));

    // "I prefer not to run on the same node as pod17."
    let away = json!({ "preferredDuringSchedulingIgnoredDuringExecution": [{ "weight": 100, "podAffinityTerm": {
        "topologyKey": host, "labelSelector": { "matchLabels": { "name": "pod17" } } } }] });
    let pod17 = pod("pod17", "1", json!({ "metadata": { "labels": { "name": "pod17" } }, "spec": { "nodeName": "plain" } }));
    let wish = || pod("p", "1", affinity("podAntiAffinity", away.clone()));
    check(vec![plain(), node("other", "4", json!({}))], vec![pod17.clone()], wish(), Ok("other"));
    check(vec![plain()], vec![pod17], wish(), Ok("plain"));
}

#[test]
fn whole_messages_about_pods_that_fit_nowhere() {
    let check = |nodes: Vec<Value>, placed: Vec<Value>, pod: Value, wanted: &str| assert_eq!(run(nodes, placed, pod).unwrap_err(), wanted);
    let on_a = |priority: i32| pod("x", "3", json!({ "spec": { "nodeName": "a", "priority": priority } }));
    let node = || node("a", "4", json!({}));
    let preemption = "no new claims to deallocate, preemption:";
    let message = format!(
        "0/1 nodes are available: 1 Insufficient cpu. {preemption} 0/1 nodes are available: 1 No preemption victims found for incoming pod."
    );
    check(vec![node()], vec![on_a(0)], pod("p", "2", json!({})), &message);
    let message = format!(
        "0/1 nodes are available: 1 Insufficient cpu. {preemption} 0/1 nodes are available: 1 Preemption is not helpful for scheduling."
    );
    check(vec![node()], vec![], pod("p", "5", json!({})), &message);
    let polite = json!({ "spec": { "priority": 9, "preemptionPolicy": "Never" } });
    let message = format!("0/1 nodes are available: 1 Insufficient cpu. {preemption} not eligible due to preemptionPolicy=Never.");
    check(vec![node()], vec![on_a(0)], pod("p", "2", polite), &message);
    check(vec![node()], vec![on_a(0)], pod("p", "2", json!({ "spec": { "priority": 9 } })), "0/1 nodes are available: 1 Insufficient cpu.");
}

/// A cluster in which each node has a pod, a Service and a budget of its own application.
fn populated(nodes: usize) -> Cache {
    let mut cluster = Cache::default();
    cluster.set_node(&Arc::new(serde_json::from_value(node("without-zone", "4", json!({}))).unwrap()));
    (0..nodes).for_each(|index| add_application(&mut cluster, index));
    cluster
}

fn add_application(cluster: &mut Cache, index: usize) {
    let name = index.to_string();
    let topology = json!({ "metadata": { "labels": { "os": "linux", "topology.kubernetes.io/zone": (index % 3).to_string() } } });
    cluster.set_node(&Arc::new(serde_json::from_value(node(&name, "4", topology)).unwrap()));
    let labels = json!({ "group": "load", "name": name });
    cluster.assume(info(pod(&name, "1", json!({ "metadata": { "labels": labels } }))), &name);
    let selecting = |selector: &Value| json!({ "metadata": { "name": name, "namespace": "default" }, "spec": { "selector": selector } });
    cluster.owners.service_changed(&client::Delta::Added(Arc::new(serde_json::from_value(selecting(&labels)).unwrap())));
    cluster.budgets.changed(&client::Delta::Added(Arc::new(serde_json::from_value(selecting(&json!({ "matchLabels": labels }))).unwrap())));
}

/// The sampled nodes are not counted: `percentageOfNodesToScore` decides their number.
#[test]
fn a_new_application_on_a_new_node_visits_few_objects() {
    const NODES: usize = 1500;
    let mut cluster = populated(NODES);
    let profile = crate::config::ConfigFile::default().profiles(&Default::default()).unwrap().remove(0);
    for round in 0..20 {
        let labels = json!({ "group": "load", "name": (NODES + round).to_string() });
        let selector = json!({ "matchLabels": labels });
        let spread = |action: &str| {
            let keys = ["kubernetes.io/hostname", "topology.kubernetes.io/zone"];
            let all = keys.map(|key| json!({ "topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": action, "labelSelector": selector }));
            json!({ "topologySpreadConstraints": all, "nodeSelector": { "os": "linux" } })
        };
        let term = json!({ "topologyKey": "kubernetes.io/hostname", "labelSelector": selector, "namespaceSelector": {} });
        let apart = json!({ "affinity": { "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [term] } } });
        let spec = &[json!({}), spread("DoNotSchedule"), spread("ScheduleAnyway"), apart][round % 4];
        let new = info(pod(&format!("new-{round}"), &format!("{round}m"), json!({ "metadata": { "labels": labels }, "spec": spec })));

        client::visits::take();
        add_application(&mut cluster, NODES + round);
        let chosen = decide(&profile, &mut cluster, &new, &mut Chance { start: &mut 0, random: &mut || 1 }, None).ok().unwrap();
        cluster.assume(new.clone(), &chosen);
        assert_eq!(cluster.budgets.violations(&[new]), [true]);
        let visits = client::visits::take();
        // The first rounds allocate the score caches.
        assert!(round < 16 || visits < 100, "{visits} visits for {spec}");
    }
}

#[test]
fn balance_is_scored_as_in_the_release() {
    use crate::framework::Plugin;
    let mut cluster = populated(0);
    let scores = [35, 36].map(|release| {
        cluster.features = api::features::Features::of(api::release::Release::of(release));
        let mut score = [0];
        crate::plugins::NodeResourcesBalancedAllocation::default().score(
            &info(pod("p", "500m", json!({}))),
            &[0],
            &mut cluster,
            &mut score,
        );
        score[0]
    });
    assert_eq!(scores, [100, 75]);
}

#[test]
fn tolerations_compare_numbers() {
    let tainted =
        |value: &str| node(value, "4", json!({ "spec": { "taints": [{ "key": "sla", "value": value, "effect": "NoSchedule" }] } }));
    for (operator, wanted) in [("Gt", "1000"), ("Lt", "90")] {
        let tolerant = json!({ "spec": { "tolerations": [{ "key": "sla", "operator": operator, "value": "500" }] } });
        check(vec![tainted("90"), tainted("1000")], vec![], pod("p", "1", tolerant), Ok(wanted));
    }
}
