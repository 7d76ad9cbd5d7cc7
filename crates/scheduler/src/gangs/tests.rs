//! Groups of pods in a played cluster: events in, decisions out.

use std::time::Duration;

use api::core::v1::Node;
use api::features::Features;
use base::clock;
use client::Delta;
use client::known::KnownPod;
use serde_json::{Value, json};

use super::*;
use crate::config::ConfigFile;
use crate::placer::Rules;

struct FakeCluster {
    placer: Placer,
    now: Instant,
}

fn node(name: &str, cpu: &str) -> Delta<Node> {
    let node = json!({ "metadata": { "name": name }, "status": { "allocatable": { "cpu": cpu, "memory": "8Gi", "pods": "110" } } });
    Delta::Added(Arc::new(serde_json::from_value(node).unwrap()))
}

fn pod(name: &str, group: &str, more: Value) -> Arc<KnownPod> {
    let mut pod = json!({ "metadata": { "name": name, "namespace": "d", "uid": name }, "spec": {
        "containers": [{ "name": "c", "resources": { "requests": { "cpu": "1" } } }] } });
    if !group.is_empty() {
        pod["spec"]["schedulingGroup"] = json!({ "podGroupName": group });
    }
    more.as_object().unwrap().iter().for_each(|(field, value)| pod["spec"][field] = value.clone());
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn group(name: &str, min_count: i32) -> Arc<PodGroup> {
    let group =
        json!({ "metadata": { "name": name, "namespace": "d" }, "spec": { "schedulingPolicy": { "gang": { "minCount": min_count } } } });
    Arc::new(serde_json::from_value(group).unwrap())
}

impl FakeCluster {
    fn new(nodes: &[(&str, &str)]) -> Self {
        let features = Features::parse(
            Default::default(),
            &["GenericWorkload", "GangScheduling", "TopologyAwareWorkloadScheduling"].map(|name| format!("{name}=true")),
        )
        .unwrap();
        let rules = Rules::new(ConfigFile::default().profiles(&features).unwrap(), false);
        let mut placer = Placer::new(rules, Arc::default(), Duration::from_secs(1), Duration::from_secs(10));
        nodes.iter().for_each(|(name, cpu)| placer.node_changed(&node(name, cpu)));
        Self { placer, now: clock::monotonic() }
    }

    fn add(&mut self, names: &[&str], group: &str, more: &Value) {
        names.iter().for_each(|name| _ = self.placer.pod_changed(&Delta::Added(pod(name, group, more.clone()))));
    }

    /// All that is decided now, in words. `asked`: an extender has a say, so that each pod is alone.
    fn decide(&mut self, asked: bool) -> Vec<String> {
        let mut told = Vec::new();
        loop {
            told.push(match self.placer.next(self.now, |_| asked) {
                Next::Nothing => break,
                Next::Decided(queued, Ok(node)) => format!("{}: {node}", queued.pod.uid),
                Next::Decided(queued, Err(outcome)) => {
                    for (victim, node) in outcome.room.iter().flat_map(|room| (0..room.victims.len()).map(|at| room.victim(at))) {
                        assert_eq!(self.placer.cluster.node_of(&victim.uid).map(|node| &*node.name), Some(node));
                    }
                    let victims = outcome.room.iter().flat_map(|room| &room.victims).map(|victim| format!(" -{}", victim.uid));
                    format!("{}: {}{}", queued.pod.uid, outcome.message, victims.collect::<String>())
                }
                Next::Group(report) => format!("group: {} {}", report.reason, report.message),
                Next::Ask(queued) => {
                    let queued = self.placer.queue.take_out(&queued.pod.uid).unwrap();
                    self.placer.settle(queued, Ok("a".into()), self.now);
                    continue;
                }
            });
        }
        told.sort();
        told
    }

    fn later(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
    }
}

const NO_ROOM: &str = "0/1 nodes are available: 1 Insufficient cpu. no new claims to deallocate, preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod.";

#[tokio::test(start_paused = true)]
async fn all_or_none() {
    let mut played = FakeCluster::new(&[("a", "2")]);
    played.add(&["1", "2", "3"], "g", &json!({}));
    assert_eq!(played.decide(false), [""; 0], "the group does not exist");
    played.placer.group_changed(&Delta::Added(group("g", 3)));
    let out =
        [format!("1: {ALONE}"), format!("2: {ALONE}"), format!("3: {NO_ROOM}"), "group: Unschedulable pod group is unschedulable".into()];
    assert_eq!(played.decide(false), out);
    // Nothing is taken, and others go on.
    played.add(&["x", "y"], "", &json!({}));
    assert_eq!(played.decide(false), ["x: a", "y: a"]);
    played.later(2);
    assert_eq!(played.decide(false), [""; 0], "nothing has changed for the group");
    played.placer.node_changed(&node("b", "3"));
    played.later(2);
    assert_eq!(played.decide(false), ["1: b", "2: b", "3: b", "group: Scheduled "]);
}

#[tokio::test(start_paused = true)]
async fn a_group_waits_until_it_is_complete() {
    let mut played = FakeCluster::new(&[("a", "9")]);
    played.placer.group_changed(&Delta::Added(group("g", 2)));
    played.add(&["1"], "g", &json!({}));
    assert_eq!(played.decide(false), [""; 0]);
    played.add(&["2"], "g", &json!({}));
    assert_eq!(played.decide(false), ["1: a", "2: a", "group: Scheduled "]);
    played.add(&["3"], "g", &json!({}));
    assert_eq!(played.decide(false)[0], "3: a", "who comes later needs nobody");
    // One that never got a group is alone for ever.
    played.add(&["4"], "other", &json!({}));
    played.later(1000);
    assert_eq!(played.decide(false), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn nobody_goes_for_a_group_that_does_not_fit() {
    let important = json!({ "priority": 10 });
    let mut played = FakeCluster::new(&[("a", "3")]);
    played.add(&["old1", "old2"], "", &json!({}));
    assert_eq!(played.decide(false), ["old1: a", "old2: a"]);
    played.placer.group_changed(&Delta::Added(group("big", 4)));
    played.add(&["1", "2", "3", "4"], "big", &important);
    let told = played.decide(false);
    assert!(told.iter().all(|line| !line.contains(" -old")), "{told:?}");
    played.placer.group_changed(&Delta::Added(group("g", 2)));
    played.add(&["5", "6"], "g", &important);
    let told = played.decide(false);
    let waits = "pod group is waiting for preemption to complete";
    assert_eq!((told[0].as_str(), told[2].as_str()), (format!("5: {waits}").as_str(), format!("group: Unschedulable {waits}").as_str()));
    assert!(told[1].starts_with("6: ") && told[1].matches(" -old").count() == 1, "{told:?}");
    // The victim has left: now both start.
    let victim = if told[1].ends_with("old1") { "old1" } else { "old2" };
    played.placer.queue.release("6", played.now);
    played.placer.pod_changed(&Delta::Deleted(pod(victim, "", json!({}))));
    played.later(2);
    // The big group has tried, too, and stands in nobody's way.
    let told = played.decide(false);
    assert!(["5: a", "6: a", "group: Scheduled "].iter().all(|line| told.iter().any(|one| one == line)), "{told:?}");
}

/// With extenders each pod is decided on alone, and waits at Permit for the others.
#[tokio::test(start_paused = true)]
async fn permit_waits_and_gives_up() {
    let mut played = FakeCluster::new(&[("a", "9")]);
    played.placer.group_changed(&Delta::Added(group("g", 2)));
    played.add(&["1", "2"], "g", &json!({}));
    assert_eq!(played.decide(true), ["1: a", "2: a"]);
    played.placer.group_changed(&Delta::Added(group("h", 2)));
    played.add(&["3", "4"], "h", &json!({}));
    let first = played.placer.queue.pop(played.now).unwrap();
    played.placer.queue.remove("4");
    played.placer.settle(first, Ok("a".into()), played.now);
    played.later(299);
    assert_eq!(played.decide(true), [""; 0]);
    assert_eq!(played.placer.next_due(), Some(played.now + Duration::from_secs(1)));
    assert!(played.placer.cluster.is_placed("3"));
    played.later(1);
    let told = played.placer.next(played.now, |_| true);
    let Next::Decided(_, Err(outcome)) = told else { panic!("it gives up") };
    let message = "0/1 nodes are available: 1 rejected due to timeout after waiting 5m0s at plugin GangScheduling.";
    assert_eq!((outcome.message.as_str(), played.placer.cluster.is_placed("3")), (message, false));
}

#[tokio::test(start_paused = true)]
async fn one_scheduler_for_all() {
    let mut played = FakeCluster::new(&[("a", "9")]);
    played.placer.group_changed(&Delta::Added(group("g", 2)));
    let one = |name: &str| QueuedPod::new(Arc::new(PodInfo::new(pod(name, "g", json!({ "schedulerName": name })))), played.now);
    let fault = different_schedulers(&[one("x"), one("y")]).unwrap();
    assert_eq!(fault, "all pods in a single pod group should have the same .spec.schedulerName set, got: \"y\" and \"x\"");
    assert!(different_schedulers(&[one("x"), one("x")]).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_group_stays_in_one_rack() {
    let rack_node = |name: &str, cpu: &str, rack: &str| {
        let Delta::Added(mut node) = node(name, cpu) else { unreachable!() };
        Arc::make_mut(&mut node).metadata.labels = Some([("rack".to_owned(), rack.to_owned())].into());
        Delta::Added(node)
    };
    let together = |name: &str, min_count: i32| {
        let mut group = group(name, min_count);
        let constraints = serde_json::from_value(json!({ "topology": [{ "key": "rack" }] })).unwrap();
        Arc::make_mut(&mut group).spec.scheduling_constraints = Some(constraints);
        Delta::Added(group)
    };
    let mut played = FakeCluster::new(&[("nowhere", "9")]);
    for (name, cpu, rack) in [("a1", "1", "a"), ("a2", "1", "a"), ("b1", "2", "b"), ("b2", "1", "b")] {
        played.placer.node_changed(&rack_node(name, cpu, rack));
    }
    played.placer.group_changed(&together("big", 4));
    played.add(&["1", "2", "3", "4"], "big", &json!({}));
    let told = played.decide(false);
    assert_eq!(told[4], "group: Unschedulable 0/2 placements are available, first placement status: pod group is unschedulable");
    played.placer.group_changed(&together("g", 3));
    played.add(&["5", "6", "7"], "g", &json!({}));
    let told = played.decide(false);
    assert!(told[..3].iter().all(|line| line.contains(": b")) && told[3] == "group: Scheduled ", "{told:?}");
    // Who comes later follows the others, although there is room elsewhere.
    played.add(&["8"], "g", &json!({}));
    assert!(played.decide(false)[0].starts_with("8: 0/5 nodes are available"));
    played.placer.node_changed(&rack_node("b3", "1", "b"));
    played.later(2);
    assert!(played.decide(false).contains(&"8: b3".to_owned()));
}

/// Of two pairs and a bit, the single pods go first, and the others only together.
#[tokio::test(start_paused = true)]
async fn room_is_made_for_a_whole_group() {
    for (size, victims) in [(2, ["-x", "-y"]), (3, ["-1", "-2"])] {
        let mut played = FakeCluster::new(&[("a", "2"), ("b", "2")]);
        played.placer.cluster.groups.make_room = true;
        let mut pair = group("pair", 2);
        Arc::make_mut(&mut pair).spec.disruption_mode = serde_json::from_value(json!({ "all": {} })).unwrap();
        played.placer.group_changed(&Delta::Added(pair));
        played.add(&["1", "2"], "pair", &json!({}));
        assert_eq!(played.decide(false).len(), 3);
        played.add(&["x", "y"], "", &json!({}));
        assert_eq!(played.decide(false).len(), 2);
        let mut important = group("g", size);
        Arc::make_mut(&mut important).spec.priority = Some(10);
        played.placer.group_changed(&Delta::Added(important));
        let names = ["5", "6", "7"];
        played.add(&names[..size as usize], "g", &json!({}));
        let told = played.decide(false);
        let mut gone: Vec<&str> = told.iter().flat_map(|line| line.split(' ').filter(|word| word.starts_with('-'))).collect();
        gone.sort_unstable();
        assert_eq!((gone.len(), &gone[..2]), (size as usize, &victims[..]), "{told:?}");
        assert!(told.last().is_some_and(|line| line.ends_with(room::WAITS)), "{told:?}");
        // They are on their way out: nobody else has to go.
        let first = told.iter().find(|line| line.contains(" -")).and_then(|line| line.split(':').next()).unwrap().to_owned();
        played.placer.queue.release(&first, played.now);
        let node = |uid: &str| played.placer.cluster.node_of(uid).unwrap().name.to_string();
        let leaving: Vec<(String, String)> = gone.iter().map(|name| (name[1..].to_owned(), node(&name[1..]))).collect();
        for (name, node) in &leaving {
            let mut leaving = pod(name, "", json!({ "nodeName": node }));
            let leaving = Arc::make_mut(&mut leaving);
            leaving.metadata.deletion_timestamp = serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
            let condition = json!({ "type": "DisruptionTarget", "status": "True", "reason": preemption::REASON });
            leaving.status.get_or_insert_default().conditions = serde_json::from_value(json!([condition])).unwrap();
            let old = pod(name, "", json!({ "nodeName": node }));
            played.placer.pod_changed(&Delta::Updated { old, new: Arc::new(leaving.clone()) });
        }
        played.later(20);
        assert_eq!(played.decide(false), [""; 0]);
        for (name, node) in &leaving {
            played.placer.pod_changed(&Delta::Deleted(pod(name, "", json!({ "nodeName": node }))));
        }
        played.later(20);
        assert_eq!(played.decide(false).last().map(String::as_str), Some("group: Scheduled "));
    }
}

#[tokio::test(start_paused = true)]
async fn room_that_was_kept_for_a_group_in_vain_is_for_others() {
    let mut played = FakeCluster::new(&[("a", "1")]);
    let mut guest = pod("1", "g", json!({ "priority": 10 }));
    Arc::make_mut(&mut guest).status.get_or_insert_default().nominated_node_name = Some("a".into());
    played.placer.pod_changed(&Delta::Added(guest));
    played.add(&["2"], "g", &json!({ "priority": 10 }));
    played.add(&["x"], "", &json!({}));
    assert!(played.decide(false)[0].starts_with("x: 0/1 nodes are available"));
    played.later(2);
    played.placer.group_changed(&Delta::Added(group("g", 2)));
    let told = played.decide(false);
    assert!(told.contains(&"x: a".to_owned()), "{told:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lower_min_count_retries_the_group() {
    let mut played = FakeCluster::new(&[("a", "2")]);
    played.add(&["1", "2", "3"], "g", &json!({}));
    played.placer.group_changed(&Delta::Added(group("g", 3)));
    assert_eq!(played.decide(false)[0], format!("1: {ALONE}"));
    played.placer.group_changed(&Delta::Updated { old: group("g", 3), new: group("g", 2) });
    assert_eq!(played.decide(false)[..2], ["1: a", "2: a"]);
}

#[tokio::test(start_paused = true)]
async fn reports_follow_the_release() {
    let found = " preemption: found a potential placement for pod on node a, preempting 1 victims";
    for (release, suffix, condition) in [(36, "", "PodGroupScheduled"), (37, found, "PodGroupInitiallyScheduled")] {
        let mut played = FakeCluster::new(&[("a", "1")]);
        played.placer.cluster.features = Features::of(api::release::Release::of(release));
        played.add(&["old"], "", &json!({ "nodeName": "a" }));
        played.add(&["new"], "", &json!({ "priority": 1 }));
        assert_eq!(played.decide(false), [format!("new: 0/1 nodes are available: 1 Insufficient cpu.{suffix} -old")]);
        assert_eq!(played.placer.group_condition(), condition);
    }
}
