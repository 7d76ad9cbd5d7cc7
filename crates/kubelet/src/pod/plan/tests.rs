//! What a pod's worker does next, from what its spec wants and what the runtime has.

use super::*;
use crate::runtime::SandboxRecord;
use crate::runtime::labels::container_hash;
use serde_json::json;

fn pod(policy: &str, init: &[(&str, bool)], regular: &[&str]) -> Pod {
    let init: Vec<_> = init
        .iter()
        .map(|(name, sidecar)| if *sidecar { json!({"name": name, "restartPolicy": "Always"}) } else { json!({"name": name}) })
        .collect();
    let regular: Vec<_> = regular.iter().map(|name| json!({"name": name})).collect();
    serde_json::from_value(json!({"metadata": {"name": "p", "uid": "u"},
        "spec": {"restartPolicy": policy, "initContainers": init, "containers": regular}}))
    .unwrap()
}

fn record(name: &str, state: State, exit_code: i32) -> ContainerRecord {
    ContainerRecord {
        id: format!("id-{name}"),
        name: name.into(),
        sandbox: "s".into(),
        state,
        image: String::new(),
        image_ref: String::new(),
        hash: container_hash(&Container { name: name.into(), ..Container::default() }),
        restart_count: 0,
        created_ns: 1,
        started_ns: 1,
        finished_ns: 0,
        exit_code,
        reason: String::new(),
        message: String::new(),
        log_path: String::new(),
        annotations: Default::default(),
        mounts: vec![],
        user: None,
        resources: None,
    }
}

fn running(names: &[ContainerRecord]) -> RuntimePod {
    let sandbox =
        SandboxRecord { id: "s".into(), ready: true, created_ns: 1, attempt: 0, ips: vec!["10.0.0.1".into()], host_network: false };
    RuntimePod { sandboxes: vec![sandbox], containers: names.to_vec() }
}

fn plan_of(pod: &Pod, runtime: &RuntimePod, probes: &Results) -> Plan {
    plan(pod, runtime, Known { probes, given: &Sizes::of(pod) })
}

#[test]
fn a_new_size_restarts_only_where_the_policy_says_so() {
    let sized = |cpu: &str, policy: &str| -> Pod {
        let resources = json!({"requests": {"cpu": cpu}});
        let policy = json!([{"resourceName": "cpu", "restartPolicy": policy}]);
        let sidecar = json!({"name": "s", "restartPolicy": "Always", "resources": resources});
        let main = json!({"name": "a", "resources": resources, "resizePolicy": policy});
        serde_json::from_value(json!({"spec": {"restartPolicy": "Never", "initContainers": [sidecar], "containers": [main]}})).unwrap()
    };
    let there = running(&[record("s", State::Running, 0), record("a", State::Running, 0)]);
    let known = Sizes::of(&sized("1", ""));
    let after = |cpu: &str, policy: &str| plan(&sized(cpu, policy), &there, Known { probes: &Results::default(), given: &known });
    assert_eq!(after("1", "RestartContainer"), Plan { sandbox_id: Some("s".into()), ..Plan::default() });
    assert_eq!(after("2", "NotRequired").resize, [Slot::Init(0), Slot::Regular(0)]);
    let restarted = after("2", "RestartContainer");
    assert_eq!((restarted.resize, restarted.start), (vec![Slot::Init(0)], vec![Slot::Regular(0)]));
    assert_eq!(restarted.kill[0].message, "Container a resize requires restart");
}

#[test]
fn a_new_pod_gets_a_sandbox_and_its_first_containers() {
    let first = |pod: &Pod| plan_of(pod, &RuntimePod::default(), &Results::default());
    let plain = first(&pod("Always", &[], &["a", "b"]));
    assert_eq!(plain.create_sandbox, Some(0));
    assert_eq!(plain.start, [Slot::Regular(0), Slot::Regular(1)]);
    assert_eq!(first(&pod("Always", &[("i", false)], &["a"])).start, [Slot::Init(0)]);
}

#[test]
fn what_is_started_in_a_ready_sandbox() {
    use State::{Exited, Running};
    let check = |policy: &str, init: &[(&str, bool)], regular: &[&str], there: &[ContainerRecord], start: &[Slot], kill_pod: bool| {
        let got = plan_of(&pod(policy, init, regular), &running(there), &Results::default());
        assert_eq!((got.start.as_slice(), got.kill_pod), (start, kill_pod), "{policy} {init:?} {there:?}");
    };
    let one = [("i", false)];
    check("Always", &[], &["a", "b"], &[record("a", Running, 0)], &[Slot::Regular(1)], false);
    check("Always", &[], &["a"], &[record("a", Exited, 0)], &[Slot::Regular(0)], false);
    check("OnFailure", &[], &["a"], &[record("a", Exited, 0)], &[], true);
    check("OnFailure", &[], &["a"], &[record("a", Exited, 3)], &[Slot::Regular(0)], false);
    check("Never", &[], &["a", "b"], &[record("a", Exited, 1), record("b", Running, 0)], &[], false);
    check("Always", &one, &["a"], &[record("i", Running, 0)], &[], false);
    check("Always", &one, &["a"], &[record("i", Exited, 0)], &[Slot::Regular(0)], false);
    check("Always", &one, &["a"], &[record("i", Exited, 1)], &[Slot::Init(0)], false);
    check("Never", &one, &["a"], &[record("i", Exited, 1)], &[], true);
    // A sidecar that runs lets the next ones start; one that ended is started again beside the main containers.
    let sidecar = [("s", true), ("i", false)];
    check("Always", &sidecar, &["a"], &[record("s", Running, 0)], &[Slot::Init(1)], false);
    check("Always", &sidecar, &["a"], &[record("s", Running, 0), record("i", Exited, 0)], &[Slot::Regular(0)], false);
    let there = [record("s", Exited, 0), record("i", Exited, 0), record("a", Running, 0)];
    check("Always", &sidecar, &["a"], &there, &[Slot::Init(0)], false);
    let done = [record("s", Running, 0), record("i", Exited, 0), record("a", Exited, 0)];
    check("Never", &sidecar, &["a"], &done, &[], true);
}

#[test]
fn failed_probes_kill_and_restart_where_the_policy_allows() {
    let mut probes = Results::default();
    probes.liveness.insert("id-a".into(), false);
    let always = plan_of(&pod("Always", &[], &["a"]), &running(&[record("a", State::Running, 0)]), &probes);
    assert_eq!(always.kill[0].message, "Container a failed liveness probe, will be restarted");
    assert_eq!(always.start, [Slot::Regular(0)]);
    let never = plan_of(&pod("Never", &[], &["a"]), &running(&[record("a", State::Running, 0)]), &probes);
    assert_eq!(never.kill[0].message, "Container a failed liveness probe");
    assert!(never.start.is_empty());
}

#[test]
fn a_dead_sandbox_is_replaced_unless_nothing_may_run_again() {
    let mut there = running(&[record("a", State::Exited, 1)]);
    there.sandboxes[0].ready = false;
    let replaced = plan_of(&pod("Always", &[], &["a"]), &there, &Results::default());
    assert_eq!((replaced.create_sandbox, replaced.kill_pod), (Some(1), true));
    let over = plan_of(&pod("Never", &[], &["a"]), &there, &Results::default());
    assert_eq!((over.create_sandbox, over.kill_pod), (None, true));
}

#[test]
fn a_changed_image_restarts() {
    let mut changed = record("a", State::Running, 0);
    changed.hash = 7;
    let got = plan_of(&pod("Never", &[], &["a"]), &running(&[changed]), &Results::default());
    assert_eq!(got.kill[0].message, "Container a definition changed, will be restarted");
    assert_eq!(got.start, [Slot::Regular(0)]);
}

#[test]
fn in_a_new_sandbox_all_init_containers_run_again() {
    let pod = pod("Always", &[("a", false), ("b", false)], &["main"]);
    let former = |name: &str, code| ContainerRecord { sandbox: "former".into(), ..record(name, State::Exited, code) };
    let starts = |new: &[ContainerRecord]| {
        let all = [new, &[former("main", 255), former("b", 0), former("a", 0)]].concat();
        plan_of(&pod, &running(&all), &Results::default()).start
    };
    assert_eq!(starts(&[record("a", State::Running, 0)]), []);
    assert_eq!(starts(&[record("a", State::Exited, 1)]), [Slot::Init(0)]);
    assert_eq!(starts(&[record("a", State::Exited, 0)]), [Slot::Init(1)]);
    assert_eq!(starts(&[record("b", State::Exited, 0), record("a", State::Exited, 0)]), [Slot::Regular(0)]);
}

#[test]
fn a_rule_restarts_all_containers_from_the_first() {
    let mut pod = pod("Never", &[("setup", false), ("watcher", true)], &["main"]);
    let rules = json!([{"action": "RestartAllContainers", "exitCodes": {"operator": "NotIn", "values": [0]}}]);
    pod.spec.as_mut().unwrap().init_containers.as_mut().unwrap()[1].restart_policy_rules = serde_json::from_value(rules).unwrap();
    let of = |records: &[ContainerRecord]| plan_of(&pod, &running(records), &Results::default());
    let second = |name: &str, state| {
        let mut record = record(name, state, 0);
        rounds::mark(&mut record.annotations, 1);
        record
    };
    let (setup, watcher) = (record("setup", State::Exited, 0), record("watcher", State::Exited, 88));
    let first = of(&[record("main", State::Running, 0), watcher.clone(), setup.clone()]);
    assert_eq!((first.kill.len(), first.kill[0].grace_seconds, first.start, first.kill_pod), (1, Some(0), vec![], false));
    let main = record("main", State::Exited, 137);
    assert_eq!(of(&[main.clone(), watcher.clone(), setup]).start, [Slot::Init(0)]);
    assert_eq!(of(&[second("setup", State::Exited), main.clone(), watcher]).start, [Slot::Init(1)]);
    assert_eq!(of(&[second("watcher", State::Running), second("setup", State::Exited), main]).start, [Slot::Regular(0)]);
}

#[test]
fn a_pod_that_restarts_gets_a_new_sandbox_for_containers_that_have_not_run() {
    let mut pod = pod("Always", &[("i", false)], &["a"]);
    pod.spec.as_mut().unwrap().containers[0].restart_policy = Some("Never".into());
    let mut runtime = running(&[record("i", State::Exited, 0)]);
    runtime.sandboxes[0].ready = false;
    let plan = plan_of(&pod, &runtime, &Results::default());
    assert_eq!((plan.kill_pod, plan.create_sandbox, plan.start), (true, Some(1), vec![Slot::Init(0)]));
}
