//! Placements per second of processor time, without API server and store: the workloads of upstream's scheduler_perf on 5,000 nodes, each beside its target.
//! `cargo bench -p scheduler [-- FILTER]`.

use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{Namespace, Node, Service};
use base::clock;
use client::Delta;
use client::known::KnownPod;
use codec::Codec;
use scheduler::config::ConfigFile;
use scheduler::placer::{Next, Placer, Rules};
use serde_json::{Value, json};
use tokio::time::Instant;

const NODES: usize = 5000;
const ZONE: &str = "topology.kubernetes.io/zone";
const HOST: &str = "kubernetes.io/hostname";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

struct Workload {
    name: &'static str,
    /// Placements per second.
    target: f64,
    /// Pods that are there before, and pods that are measured.
    before: (usize, fn(usize) -> Value),
    measured: (usize, fn(usize) -> Value),
    /// Pods in the queue that fit nowhere.
    unschedulable: usize,
    /// Nodes, Services and pods come and go meanwhile.
    churn: bool,
}

impl Workload {
    const fn new(name: &'static str, target: f64, before: (usize, fn(usize) -> Value), measured: (usize, fn(usize) -> Value)) -> Self {
        Self { name, target, before, measured, unschedulable: 0, churn: false }
    }
}

/// upstream's pod-default.yaml, with more.
fn pod(namespace: &str, labels: Value, more: Value) -> Value {
    let mut spec = json!({ "containers": [{ "name": "pause", "image": "registry.k8s.io/pause:3.10",
        "resources": { "requests": { "cpu": "100m", "memory": "500Mi" } } }] });
    spec.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    json!({ "metadata": { "namespace": namespace, "labels": labels }, "spec": spec })
}

fn plain(_: usize) -> Value {
    pod("sched-1", json!({}), json!({}))
}

fn colour(colour: &str, topology: &str) -> Value {
    json!({ "labelSelector": { "matchLabels": { "color": colour } }, "topologyKey": topology, "namespaces": ["sched-0", "sched-1"] })
}

fn coloured(name: &str, affinity: Value) -> Value {
    pod("sched-1", json!({ "color": name }), json!({ "affinity": affinity }))
}

const WORKLOADS: &[Workload] = &[
    Workload::new("basic", 8000.0, (1000, plain), (10_000, plain)),
    Workload::new(
        "required affinity",
        2000.0,
        (5000, |_| coloured("blue", json!({ "podAffinity": { REQUIRED: [colour("blue", ZONE)] } }))),
        (5000, |_| coloured("blue", json!({ "podAffinity": { REQUIRED: [colour("blue", ZONE)] } }))),
    ),
    Workload::new(
        "preferred affinity",
        2000.0,
        (5000, |_| coloured("red", json!({ "podAffinity": { PREFERRED: [{ "weight": 1, "podAffinityTerm": colour("red", HOST) }] } }))),
        (5000, |_| coloured("red", json!({ "podAffinity": { PREFERRED: [{ "weight": 1, "podAffinityTerm": colour("red", HOST) }] } }))),
    ),
    Workload::new(
        "required anti-affinity",
        2000.0,
        (1000, |_| coloured("green", json!({ "podAntiAffinity": { REQUIRED: [colour("green", HOST)] } }))),
        (2000, |_| coloured("green", json!({ "podAntiAffinity": { REQUIRED: [colour("green", HOST)] } }))),
    ),
    Workload::new(
        "anti-affinity with a namespace selector",
        1000.0,
        (4000, |at| by_team(&format!("init-{}", at % 100))),
        (1000, |_| by_team("measured")),
    ),
    Workload::new(
        "topology spreading",
        4000.0,
        (5000, plain),
        (5000, |_| {
            let spread = json!([{ "maxSkew": 5, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule",
                "labelSelector": { "matchLabels": { "color": "blue" } } }]);
            pod("sched-1", json!({ "color": "blue" }), json!({ "topologySpreadConstraints": spread }))
        }),
    ),
    Workload::new(
        "node affinity",
        5000.0,
        (5000, plain),
        (10_000, |_| {
            let term = json!({ "matchExpressions": [{ "key": ZONE, "operator": "In", "values": ["zone-0", "zone-1"] }] });
            coloured("none", json!({ "nodeAffinity": { REQUIRED: { "nodeSelectorTerms": [term] } } }))
        }),
    ),
    Workload::new("preemption", 2000.0, (20_000, |_| sized("900m", 0)), (2000, |_| sized("3", 10))),
    Workload { churn: true, ..Workload::new("mixed churn", 5000.0, (1000, plain), (10_000, plain)) },
    Workload { unschedulable: 1000, ..Workload::new("unschedulable pods in the queue", 5000.0, (1000, plain), (10_000, plain)) },
];

fn by_team(namespace: &str) -> Value {
    let term = json!({ "labelSelector": { "matchLabels": { "color": "green" } }, "topologyKey": HOST,
        "namespaceSelector": { "matchLabels": { "team": "devops" } } });
    pod(namespace, json!({ "color": "green" }), json!({ "affinity": { "podAntiAffinity": { REQUIRED: [term] } } }))
}

fn sized(cpu: &str, priority: i32) -> Value {
    let container = json!({ "name": "pause", "resources": { "requests": { "cpu": cpu, "memory": "500Mi" } } });
    pod("sched-1", json!({}), json!({ "containers": [container], "priority": priority }))
}

/// Not by serde: its code for these types takes minutes to build.
fn made<K: Codec>(value: Value) -> Arc<K> {
    Arc::new(K::decode_value(&value).expect("an object"))
}

fn node(at: usize) -> Arc<Node> {
    let node = json!({ "metadata": { "name": format!("node-{at}"), "labels": { HOST: format!("node-{at}"), ZONE: format!("zone-{}", at % 3) } },
        "status": { "allocatable": { "cpu": "4", "memory": "32Gi", "pods": "110" } } });
    made(node)
}

fn pods(prefix: &str, (count, make): (usize, fn(usize) -> Value)) -> Vec<Arc<KnownPod>> {
    let one = |at: usize| {
        let mut pod = make(at);
        let name = format!("{prefix}-{at}");
        (pod["metadata"]["name"], pod["metadata"]["uid"]) = (name.clone().into(), name.into());
        made(pod)
    };
    (0..count).map(one).collect()
}

/// A scheduler without an API: what it decides comes true at once.
struct FakeCluster {
    placer: Placer,
    now: Instant,
}

impl FakeCluster {
    fn new() -> Self {
        let profiles = ConfigFile::default().profiles(&Default::default()).expect("the defaults are right");
        let (first, last) = (Duration::from_secs(1), Duration::from_secs(10));
        let mut placer = Placer::new(Rules::new(profiles, false), Arc::default(), first, last);
        (0..NODES).for_each(|at| placer.node_changed(&Delta::Added(node(at))));
        for name in (0..100).map(|at| format!("init-{at}")).chain(["measured".into()]) {
            let namespace = json!({ "metadata": { "name": name, "labels": { "team": "devops" } } });
            placer.cluster.set_namespace(&made::<Namespace>(namespace));
        }
        Self { placer, now: clock::monotonic() }
    }

    fn add(&mut self, pods: Vec<Arc<KnownPod>>) {
        pods.into_iter().for_each(|pod| _ = self.placer.pod_changed(&Delta::Added(pod)));
    }

    /// Goes on until so many pods have a node.
    fn place(&mut self, wanted: usize, churn: bool) {
        let mut placed = 0;
        while placed < wanted {
            match self.placer.next(self.now, |_| false) {
                Next::Decided(_, Ok(_)) => {
                    placed += 1;
                    if churn && placed % 100 == 0 {
                        self.churn(placed / 100);
                    }
                }
                Next::Decided(queued, Err(outcome)) => {
                    let victims = outcome.room.iter().flat_map(|room| &room.victims);
                    victims.for_each(|victim| _ = self.placer.pod_changed(&Delta::Deleted(victim.pod.clone())));
                    self.placer.queue.release(&queued.pod.uid, self.now);
                }
                Next::Nothing => self.now = self.placer.next_due().expect("somebody waits"),
                Next::Ask(_) | Next::Group(_) => unreachable!("there are neither extenders nor groups"),
            }
        }
    }

    /// A node, a Service and an important pod that fits nowhere come, and those of the last time go.
    fn churn(&mut self, turn: usize) {
        let service = |turn: usize| {
            let service =
                json!({ "metadata": { "name": format!("s-{turn}"), "namespace": "sched-1" }, "spec": { "selector": { "app": "x" } } });
            made::<Service>(service)
        };
        let large = |turn: usize| pods(&format!("large-{turn}"), (1, |_| sized("9", 10))).remove(0);
        self.placer.node_changed(&Delta::Added(node(NODES + turn)));
        self.placer.cluster.owners.service_changed(&Delta::Added(service(turn)));
        self.placer.pod_changed(&Delta::Added(large(turn)));
        if turn > 1 {
            self.placer.node_changed(&Delta::Deleted(node(NODES + turn - 1)));
            self.placer.cluster.owners.service_changed(&Delta::Deleted(service(turn - 1)));
            self.placer.pod_changed(&Delta::Deleted(large(turn - 1)));
        }
    }
}

/// Processor time of this thread so far: what else the machine does must not count.
fn busy() -> Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").expect("the kernel counts");
    Duration::from_nanos(text.split(' ').next().and_then(|nanos| nanos.parse().ok()).expect("a number of nanoseconds"))
}

fn main() {
    let filter = std::env::args().skip(1).find(|argument| !argument.starts_with('-')).unwrap_or_default();
    for workload in WORKLOADS.iter().filter(|workload| workload.name.contains(&filter)) {
        let mut played = FakeCluster::new();
        played.add(pods("before", workload.before));
        played.place(workload.before.0, false);
        played.add(pods("large", (workload.unschedulable, |_| sized("9", 0))));
        let measured = pods("measured", workload.measured);
        let began = busy();
        played.add(measured);
        played.place(workload.measured.0, workload.churn);
        let rate = workload.measured.0 as f64 / (busy() - began).as_secs_f64();
        let verdict = if rate >= workload.target { "ok" } else { "MISSED" };
        println!(
            "{:<52} {rate:>10.0} {:<6} target >= {:>8.1}  {verdict}",
            format!("scheduler, {}", workload.name),
            "pods/s",
            workload.target
        );
    }
}
