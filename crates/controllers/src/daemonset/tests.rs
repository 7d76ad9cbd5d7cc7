//! Where daemons run and how they are updated.

use serde_json::{Value, json};

use super::plan::Plan;
use super::*;

struct Snapshot {
    set: Arc<DaemonSet>,
    nodes: Vec<Arc<Node>>,
    pods: Vec<Arc<KnownPod>>,
}

/// Each node passes through other states first, which must leave no trace.
fn rollout(given: &Snapshot) -> Rollout {
    let mut rollout = Rollout::new(given.set.clone(), "new".into());
    for name in given.nodes.iter().filter_map(|node| node.metadata.name.clone()).chain(given.pods.iter().map(|pod| node_of(pod))) {
        let node = given.nodes.iter().find(|node| node.metadata.name.as_ref() == Some(&name));
        let here = given.pods.iter().filter(|pod| node_of(pod) == name).cloned().collect();
        for pods in [vec![], vec![pod(0, &format!("{name}/past:failed"))], here] {
            rollout.update(&name, node.map(Arc::as_ref), pods, base::clock::now());
        }
    }
    assert!(!rollout.uses_revision("past"));
    rollout
}

fn plan(given: &Snapshot) -> Plan {
    rollout(given).plan()
}

fn status(given: &Snapshot) -> DaemonSetStatus {
    rollout(given).status(&given.set)
}

fn set(strategy: Value) -> DaemonSet {
    let template = json!({"metadata": {"labels": {"app": "d"}}, "spec": {"containers": [{"name": "c"}], "nodeSelector": {"os": "linux"}}});
    let spec = json!({"selector": {"matchLabels": {"app": "d"}}, "template": template, "updateStrategy": strategy});
    serde_json::from_value(json!({"metadata": {"name": "d", "namespace": "ns", "uid": "set", "generation": 2}, "spec": spec}))
        .expect("a daemon set")
}

/// `name[:taint effect]`; a name with a `w` is a Windows node.
fn node(text: &str) -> Arc<Node> {
    let (name, effect) = text.split_once(':').unwrap_or((text, ""));
    let taints: Vec<Value> = if effect.is_empty() { vec![] } else { vec![json!({"key": "special", "effect": effect})] };
    let os = if name.starts_with('w') { "windows" } else { "linux" };
    Arc::new(serde_json::from_value(json!({"metadata": {"name": name, "labels": {"os": os}}, "spec": {"taints": taints}})).expect("a node"))
}

/// `node/hash[:trait]` with traits `unready`, `failed`, `deleting`, `waiting` (not bound).
fn pod(index: usize, text: &str) -> Arc<KnownPod> {
    let mut parts = text.split(':');
    let (node, hash) = parts.next().and_then(|it| it.split_once('/')).expect("node/hash");
    let mut pod = super::pod::new_pod(&set(json!({})), hash, node);
    pod.metadata.name = Some(text.to_owned());
    pod.metadata.uid = Some(format!("{text}{index}"));
    let mut value = serde_json::to_value(&pod).expect("plain data");
    value["metadata"]["creationTimestamp"] = json!(format!("2026-01-01T00:00:{index:02}Z"));
    value["spec"]["nodeName"] = json!(node);
    value["status"] = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
    for part in parts {
        match part {
            "unready" => value["status"]["conditions"][0]["status"] = json!("False"),
            "failed" => value["status"]["phase"] = json!("Failed"),
            "deleting" => value["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"),
            _ => value["spec"]["nodeName"] = Value::Null,
        }
    }
    Arc::new(serde_json::from_value(value).expect("a pod"))
}

fn snapshot(strategy: Value, nodes: &[&str], pods: &[&str]) -> Snapshot {
    Snapshot {
        set: Arc::new(set(strategy)),

        nodes: nodes.iter().map(|text| node(text)).collect(),
        pods: pods.iter().enumerate().map(|(index, text)| pod(index, text)).collect(),
    }
}

fn texts(plan: &Plan) -> Vec<String> {
    let name = |pod: &Arc<KnownPod>| pod.metadata.name.clone().unwrap_or_default();
    let mut all: Vec<String> = plan.create.iter().map(|node| format!("create {node}")).collect();
    all.extend(plan.delete.iter().map(|pod| format!("delete {}", name(pod))));
    all.extend(plan.replace.iter().map(|pod| format!("replace {}", name(pod))));
    all.sort();
    all
}

fn check(strategy: Value, nodes: &[&str], pods: &[&str], expected: &[&str]) {
    assert_eq!(texts(&plan(&snapshot(strategy, nodes, pods))), expected, "{nodes:?} {pods:?}");
}

#[test]
fn one_pod_per_fitting_node() {
    let plain = json!({});
    check(plain.clone(), &["a", "b", "win"], &[], &["create a", "create b"]);
    check(plain.clone(), &["a:NoSchedule"], &[], &[]);
    check(plain.clone(), &["a:NoSchedule"], &["a/new"], &[]);
    check(plain.clone(), &["a:NoExecute"], &["a/new"], &["delete a/new"]);
    check(plain.clone(), &["win"], &["win/new"], &["delete win/new"]);
    check(plain.clone(), &["a"], &["a/new", "a/new:unready"], &["delete a/new:unready"]);
    check(plain.clone(), &["a"], &["a/new:failed"], &["replace a/new:failed"]);
    check(plain.clone(), &["a"], &["gone/new:waiting"], &["create a", "delete gone/new:waiting"]);
    check(plain, &["a"], &["a/new:deleting"], &[]);
}

#[test]
fn updates_keep_their_limits() {
    let unavailable = |number: i32| json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": number}});
    let nodes = ["a", "b", "c"];
    check(unavailable(1), &nodes, &["a/old", "b/old", "c/old"], &["delete a/old"]);
    check(unavailable(2), &nodes, &["a/old", "b/old", "c/old"], &["delete a/old", "delete b/old"]);
    check(unavailable(1), &nodes, &["a/new:unready", "b/old", "c/old"], &[]);
    check(unavailable(1), &nodes, &["a/new", "b/old", "c/old:unready"], &["delete c/old:unready"]);
    check(json!({"type": "OnDelete"}), &nodes, &["a/old", "b/old", "c/old"], &[]);
    let surge = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}});
    check(surge.clone(), &nodes, &["a/old", "b/old", "c/old"], &["create a"]);
    check(surge.clone(), &nodes, &["a/old", "a/new:unready", "b/old", "c/old"], &[]);
    check(surge, &nodes, &["a/old", "a/new", "b/old", "c/old"], &["create b", "delete a/old"]);
}

#[test]
fn status_counts() {
    let status = status(&snapshot(json!({}), &["a", "b", "c", "win"], &["a/new", "b/old:unready", "win/new"]));
    let numbers = (status.desired_number_scheduled, status.current_number_scheduled, status.number_ready, status.number_misscheduled);
    assert_eq!(numbers, (3, 2, 1, 1));
    assert_eq!((status.number_available, status.number_unavailable, status.updated_number_scheduled), (Some(1), Some(2), Some(1)));
}

#[test]
fn a_node_where_no_pod_may_start_does_not_hold_an_update_up() {
    check(json!({}), &["a:NoSchedule", "b", "c"], &["b/old", "c/old"], &["delete b/old"]);
    let surge = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}});
    let nodes = ["a:NoSchedule", "b"];
    check(surge.clone(), &nodes, &["a/old", "b/old"], &["create b", "delete a/old"]);
    check(surge.clone(), &nodes, &["a/old", "b/new:unready"], &[]);
    check(surge, &nodes, &["a/old:unready", "b/new:unready"], &["delete a/old:unready"]);
}

#[test]
fn a_finished_pod_that_a_finalizer_holds_is_replaced() {
    check(json!({}), &["a"], &["a/new:failed:deleting"], &["create a"]);
    let status = status(&snapshot(json!({}), &["a"], &["a/old:failed:unready:deleting", "a/new"]));
    assert_eq!((status.number_ready, status.updated_number_scheduled), (1, Some(1)));
}

#[test]
fn a_daemons_own_toleration_takes_the_place_of_one_with_a_time() {
    let key = "node.kubernetes.io/not-ready";
    let timed = json!([{"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30}]);
    let mut given = snapshot(json!({}), &["a"], &["a/new"]);
    let template = Arc::make_mut(&mut given.set).spec.template.spec.as_mut().unwrap();
    template.tolerations = serde_json::from_value(timed).unwrap();
    let all = super::pod::new_pod(&given.set, "new", "a").spec.unwrap().tolerations.unwrap();
    let times: Vec<_> = all.iter().filter(|one| one.key.as_deref() == Some(key)).map(|one| one.toleration_seconds).collect();
    assert_eq!(times, [None]);
    assert!(texts(&plan(&given)).is_empty(), "only the hash says whether a pod is current");
}

#[test]
fn a_pod_is_current_by_its_hash_or_its_template_generation() {
    let at = |generation: Option<&str>| {
        let mut set = set(json!({}));
        set.metadata.annotations = generation.map(|number| [("deprecated.daemonset.template.generation".into(), number.into())].into());
        set
    };
    for (generation, hash, is_kept) in
        [(Some("3"), "old", true), (None, "new", true), (Some("2"), "new", true), (Some("2"), "old", false), (None, "old", false)]
    {
        let pod = serde_json::to_value(super::pod::new_pod(&at(generation), hash, "a")).unwrap();
        assert_eq!(pod["metadata"]["labels"]["pod-template-generation"].as_str(), generation);
        let pods = vec![Arc::new(serde_json::from_value(pod).unwrap())];
        let given = Snapshot { set: Arc::new(at(Some("3"))), pods, ..snapshot(json!({}), &["a"], &[]) };
        assert_eq!(plan(&given).delete.is_empty(), is_kept, "{generation:?} {hash}");
    }
}

#[test]
fn the_template_generation_of_an_adopted_pod_does_not_count() {
    let annotations = json!({"deprecated.daemonset.template.generation": "2"});
    let set = json!({"metadata": {"creationTimestamp": "2026-01-02T00:00:00Z", "annotations": annotations}});
    let set = serde_json::from_value(set).unwrap();
    for (created, expected) in [("2026-01-01T00:00:00Z", false), ("2026-01-02T00:00:00Z", true)] {
        let pod = json!({"metadata": {"creationTimestamp": created, "labels": {"pod-template-generation": "2"}}});
        assert_eq!(super::pod::is_updated(&serde_json::from_value(pod).unwrap(), &set, "hash"), expected, "{created}");
    }
}

#[test]
fn a_ready_pod_is_assessed_again_until_it_is_available() {
    let (mut set, mut pod) = (set(json!({})), pod(0, "a/new"));
    let at = |second| jiff::Timestamp::from_second(second).unwrap();
    set.spec.min_ready_seconds = Some(10);
    Arc::make_mut(&mut pod).status.as_mut().unwrap().conditions.as_mut().unwrap()[0].last_transition_time =
        Some(api::meta::v1::Time(at(100)));
    let mut rollout = Rollout::new(Arc::new(set), "new".into());
    for (second, available) in [(109, 0), (110, 1)] {
        rollout.update("a", Some(&node("a")), vec![pod.clone()], at(second));
        assert_eq!((rollout.count(Fact::Available), rollout.due(at(second + 1)).len()), (available, 1 - available));
    }
}
