//! Random clusters: small, crowded, and full of wishes that get into each other's way.

use api::core::v1::{Node, Pod};
use rand::Rng;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::model::World;
use super::storage::{self, Storage};

fn one<'a>(random: &mut StdRng, list: &[&'a str]) -> &'a str {
    list[random.random_range(0..list.len())]
}

fn read<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

pub fn node(random: &mut StdRng, name: &str) -> Node {
    let mut labels = json!({ "kubernetes.io/hostname": name });
    if random.random_bool(0.85) {
        labels["topology.kubernetes.io/zone"] = one(random, &["east", "west", "north"]).into();
    }
    if random.random_bool(0.3) {
        labels["disk"] = one(random, &["ssd", "tape"]).into();
    }
    let mut taints = Vec::new();
    for effect in ["NoSchedule", "PreferNoSchedule", "NoExecute"] {
        if random.random_bool(0.08) {
            taints.push(json!({ "key": one(random, &["old", "gpu"]), "value": "yes", "effect": effect }));
        }
    }
    let mut images = Vec::new();
    for image in ["web:1", "db:latest"] {
        if random.random_bool(0.4) {
            images.push(json!({ "names": [image], "sizeBytes": random.random_range(10..3000) * 1_000_000u64 }));
        }
    }
    let mut room =
        json!({ "cpu": one(random, &["2", "4", "3500m"]), "memory": one(random, &["4Gi", "8Gi"]), "pods": one(random, &["4", "20"]) });
    if random.random_bool(0.3) {
        room["example.com/gpu"] = "2".into();
    }
    let declared = random.random_bool(0.6).then_some([api::declared_features::RESTARTS_ALL]);
    read(json!({ "metadata": { "name": name, "labels": labels }, "spec": { "unschedulable": random.random_bool(0.05), "taints": taints },
        "status": { "allocatable": room, "images": images, "declaredFeatures": declared } }))
}

fn selector(random: &mut StdRng) -> Value {
    match random.random_range(0..5) {
        0 => json!({ "matchExpressions": [{ "key": "app", "operator": "In", "values": ["web", "db"] }] }),
        1 => json!({ "matchExpressions": [{ "key": "app", "operator": "NotIn", "values": ["web"] }] }),
        2 => json!({ "matchExpressions": [{ "key": "tier", "operator": "Exists" }] }),
        _ => json!({ "matchLabels": { "app": one(random, &["web", "db", "job"]) } }),
    }
}

fn topology(random: &mut StdRng) -> &'static str {
    match random.random_range(0..8) {
        0 => "disk",
        1..4 => "kubernetes.io/hostname",
        _ => "topology.kubernetes.io/zone",
    }
}

fn term(random: &mut StdRng) -> Value {
    let mut term = json!({ "topologyKey": topology(random), "labelSelector": selector(random) });
    match random.random_range(0..6) {
        0 => term["namespaces"] = json!([one(random, &["blue", "green"])]),
        1 => term["namespaceSelector"] = json!({ "matchLabels": { "team": one(random, &["a", "b"]) } }),
        2 => term["namespaceSelector"] = json!({}),
        _ => {}
    }
    term
}

fn terms(random: &mut StdRng, chance: f64) -> Value {
    let (required, preferred) = ("requiredDuringSchedulingIgnoredDuringExecution", "preferredDuringSchedulingIgnoredDuringExecution");
    let mut terms = json!({});
    if random.random_bool(chance) {
        terms[required] = (0..random.random_range(1..3)).map(|_| term(random)).collect();
    }
    if random.random_bool(chance) {
        let weighted = |random: &mut StdRng| json!({ "weight": random.random_range(1..101), "podAffinityTerm": term(random) });
        terms[preferred] = (0..random.random_range(1..3)).map(|_| weighted(random)).collect();
    }
    terms
}

fn spread(random: &mut StdRng) -> Value {
    let mut constraint = json!({ "maxSkew": random.random_range(1..3), "topologyKey": topology(random), "labelSelector": selector(random),
        "whenUnsatisfiable": one(random, &["DoNotSchedule", "ScheduleAnyway"]) });
    if constraint["whenUnsatisfiable"] == "DoNotSchedule" && random.random_bool(0.3) {
        constraint["minDomains"] = random.random_range(1..5).into();
    }
    if random.random_bool(0.3) {
        constraint["nodeAffinityPolicy"] = one(random, &["Honor", "Ignore"]).into();
        constraint["nodeTaintsPolicy"] = one(random, &["Honor", "Ignore"]).into();
    }
    if random.random_bool(0.2) {
        constraint["matchLabelKeys"] = json!(["tier"]);
    }
    constraint
}

pub fn pod(random: &mut StdRng, name: &str) -> Pod {
    let mut labels = json!({ "app": one(random, &["web", "db", "job"]) });
    if random.random_bool(0.5) {
        labels["tier"] = one(random, &["front", "back"]).into();
    }
    let mut requests = json!({});
    if random.random_bool(0.8) {
        requests = json!({ "cpu": one(random, &["100m", "500m", "1", "2"]), "memory": one(random, &["256Mi", "1Gi", "3Gi"]) });
    }
    if random.random_bool(0.1) {
        requests["example.com/gpu"] = "1".into();
    }
    let mut container = json!({ "name": "c", "image": one(random, &["web:1", "db", "other"]), "resources": { "requests": requests } });
    if random.random_bool(0.1) {
        container["ports"] = json!([{ "containerPort": 80, "hostPort": 80, "protocol": "TCP" }]);
    }
    let mut affinity = json!({ "podAffinity": terms(random, 0.15), "podAntiAffinity": terms(random, 0.2) });
    let on_disk = |disk: &str| json!({ "matchExpressions": [{ "key": "disk", "operator": "In", "values": [disk] }] });
    if random.random_bool(0.1) {
        affinity["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] = json!({ "nodeSelectorTerms": [on_disk("ssd")] });
    }
    if random.random_bool(0.2) {
        affinity["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] =
            json!([{ "weight": 5, "preference": on_disk("tape") }]);
    }
    let mut spec = json!({ "containers": [container], "affinity": affinity, "priority": random.random_range(0..4) });
    if random.random_bool(0.25) {
        spec["topologySpreadConstraints"] = (0..random.random_range(1..3)).map(|_| spread(random)).collect();
    }
    if random.random_bool(0.2) {
        spec["tolerations"] = json!([{ "key": one(random, &["old", "gpu"]), "operator": "Exists" }]);
    }
    storage::wishes(random, &mut spec);
    if spec["volumes"].is_null() && random.random_bool(0.1) {
        spec["volumes"] =
            json!([{ "name": "shared-disk", "iscsi": { "iqn": "i", "lun": 0, "targetPortal": "t", "readOnly": random.random_bool(0.5) } }]);
    }
    if random.random_bool(0.05) {
        spec["containers"][0]["restartPolicyRules"] = json!([{ "action": "RestartAllContainers" }]);
    }
    if random.random_bool(0.05) {
        spec["preemptionPolicy"] = "Never".into();
    }
    // Hardly ever the same: between equals either pod may go.
    let (day, hour) = (random.random_range(1..29), random.random_range(0..24));
    let started = format!("2026-01-{day:02}T{hour:02}:{:02}:{:02}Z", random.random_range(0..60), random.random_range(0..60));
    read(json!({ "metadata": { "name": name, "uid": name, "namespace": one(random, &["blue", "green"]), "labels": labels },
        "spec": spec, "status": { "startTime": started } }))
}

pub fn world(random: &mut StdRng) -> World {
    let nodes: Vec<Node> = (0..random.random_range(1..9)).map(|at| node(random, &format!("node-{at}"))).collect();
    let some_node = |random: &mut StdRng| format!("node-{}", random.random_range(0..nodes.len()));
    let mut pods: Vec<Pod> = (0..random.random_range(0..25)).map(|at| pod(random, &format!("old-{at}"))).collect();
    for pod in &mut pods {
        pod.spec.as_mut().unwrap().node_name = Some(some_node(random));
        if random.random_bool(0.1) {
            pod.metadata.deletion_timestamp = Some(read(json!("2026-01-02T00:00:00Z")));
        }
    }
    let promised = (0..random.random_range(0..3)).map(|at| (pod(random, &format!("promised-{at}")), some_node(random))).collect();
    let namespace = |name: &str, team: &str| read(json!({ "metadata": { "name": name, "labels": { "team": team } } }));
    let service = json!({ "metadata": { "name": "web", "namespace": "blue" }, "spec": { "selector": { "app": "web" } } });
    let budget = |app: &str, allowed: i32| {
        read(json!({ "metadata": { "name": app, "namespace": "blue" }, "spec": { "selector": { "matchLabels": { "app": app } } },
            "status": { "disruptionsAllowed": allowed, "currentHealthy": 0, "desiredHealthy": 0, "expectedPods": 0 } }))
    };
    World {
        pods,
        promised,
        namespaces: vec![namespace("blue", "a"), namespace("green", "b")],
        services: vec![read(service)],
        budgets: vec![budget("web", 0), budget("db", 1)],
        storage: Storage::random(random, &nodes),
        nodes,
    }
}
