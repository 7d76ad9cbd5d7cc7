//! Which nodes a pod's claims leave, and what is written before it is bound.

use serde_json::{Value, json};

use super::*;
use client::Delta;

fn node(name: &str) -> NodeInfo {
    let mut info = NodeInfo::new(name, 0);
    let node = json!({"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}}});
    info.set_node(Arc::new(serde_json::from_value(node).unwrap()), &mut crate::state::names::Names::default());
    info
}

fn claim(name: &str, class: &str, annotations: Value, volume: Option<&str>) -> Value {
    json!({"metadata": {"name": name, "namespace": "n", "uid": name, "annotations": annotations}, "status": {"phase": "Pending"},
        "spec": {"storageClassName": class, "volumeName": volume, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
}

fn volume(name: &str, node: &str, class: &str) -> Value {
    let affinity = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
    json!({"metadata": {"name": name}, "status": {"phase": "Available"},
        "spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [affinity]}]}}}})
}

fn cluster(claims: &[Value], volumes: &[Value]) -> Cache {
    let mut cluster = Cache::default();
    let known = &mut cluster.volumes;
    claims.iter().for_each(|claim| known.claims.changed(&Delta::Added(Arc::new(serde_json::from_value(claim.clone()).unwrap()))));
    volumes.iter().for_each(|volume| known.volumes.changed(&Delta::Added(Arc::new(serde_json::from_value(volume.clone()).unwrap()))));
    for (name, mode, provisioner) in [
        ("now", "Immediate", "example.com/disk"),
        ("later", "WaitForFirstConsumer", "example.com/disk"),
        ("static", "WaitForFirstConsumer", "kubernetes.io/no-provisioner"),
    ] {
        let class = json!({"metadata": {"name": name}, "volumeBindingMode": mode, "provisioner": provisioner});
        known.classes.changed(&Delta::Added(Arc::new(serde_json::from_value(class).unwrap())));
    }
    cluster
}

fn pod(uid: &str, claims: &[&str]) -> Arc<PodInfo> {
    let mounted: Vec<Value> = claims.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}})).collect();
    let pod = json!({"metadata": {"name": uid, "namespace": "n", "uid": uid}, "spec": {"containers": [], "volumes": mounted}});
    Arc::new(PodInfo::new(Arc::new(serde_json::from_value(pod).unwrap())))
}

fn check(names: &[&str], claims: &[Value], volumes: &[Value], wanted: [&str; 2]) {
    check_in(&mut cluster(claims, volumes), &pod("p", names), wanted);
}

/// What each of the nodes `a` and `b` says to a pod.
fn check_in(cluster: &mut Cache, pod: &PodInfo, wanted: [&str; 2]) {
    let plugin = VolumeBinding::default();
    let filter = match plugin.pre_filter(pod, cluster) {
        PreFilter::Reject(rejection) => return assert_eq!([&*rejection.reason; 2], wanted),
        PreFilter::Ask(filter) => Some(filter),
        _ => None,
    };
    let answers =
        ["a", "b"].map(|name| match filter.as_ref().map(|filter| filter.test(&node(name), cluster).map_err(|r| filter.reasons(r.code))) {
            Some(Err(reasons)) => reasons.join(","),
            _ => match VolumeBinding::default().pre_bind(pod, &node(name), cluster) {
                PreBind::Ready => "ready".into(),
                PreBind::Fail(cause) => cause,
                PreBind::Wait(writes) => writes.iter().map(written).collect::<Vec<_>>().join(","),
            },
        });
    assert_eq!(answers, wanted);
}

fn written(write: &VolumeWrite) -> String {
    match write {
        VolumeWrite::Claim(claim) => format!("node {}", annotation(&claim.metadata, SELECTED_NODE).unwrap_or_default()),
        VolumeWrite::Volume(volume) => format!("volume {}", volume.metadata.name.as_deref().unwrap_or_default()),
        _ => "devices".into(),
    }
}

#[test]
fn bound_claims_say_where() {
    let bound = || claim("c", "now", json!({BIND_COMPLETED: "yes"}), Some("v"));
    check(&[], &[], &[], ["ready"; 2]);
    check(&["c"], &[], &[], ["persistentvolumeclaim \"c\" not found"; 2]);
    check(&["c"], &[bound()], &[volume("v", "a", "now")], ["ready", ELSEWHERE]);
    check(&["c"], &[bound()], &[], [VANISHED; 2]);
}

#[test]
fn unbound_claims() {
    let one = |class: &str| [claim("c", class, json!({}), None)];
    check(&["c"], &one("now"), &[], ["pod has unbound immediate PersistentVolumeClaims"; 2]);
    check(&["c"], &one("later"), &[], ["node a", "node b"]);
    check(&["c"], &one("later"), &[volume("v", "a", "later")], ["volume v", "node b"]);
    check(&["c"], &one("static"), &[volume("v", "a", "static")], ["volume v", NO_VOLUME]);
    let selected = [claim("c", "later", json!({SELECTED_NODE: "a"}), None)];
    check(&["c"], &selected, &[], ["", NO_VOLUME]);
    let two = [claim("c", "static", json!({}), None), claim("d", "static", json!({}), None)];
    check(&["c", "d"], &two, &[volume("v", "a", "static")], [NO_VOLUME; 2]);
    check(&["c", "d"], &two, &[volume("v", "a", "static"), volume("w", "a", "static")], ["volume v,volume w", NO_VOLUME]);
}

#[test]
fn what_one_pod_was_promised_the_next_does_not_get() {
    let claims = [claim("c", "static", json!({}), None), claim("d", "static", json!({}), None), claim("e", "later", json!({}), None)];
    let mut cluster = cluster(&claims, &[volume("v", "a", "static"), volume("w", "b", "static")]);
    let first = pod("first", &["c", "e"]);
    assert!(VolumeBinding::default().reserve(&first, &node("a"), &cluster).is_ok());
    cluster.assume(first.clone(), "a");
    check_in(&mut cluster, &first, ["volume v,node a", NO_VOLUME]);
    check_in(&mut cluster, &pod("second", &["d"]), [NO_VOLUME, "volume w"]);
    check_in(&mut cluster, &pod("sharing", &["e"]), ["node a", NO_VOLUME]);
    cluster.remove_pod("first");
    check_in(&mut cluster, &pod("second", &["d"]), ["volume v", "volume w"]);
}

#[test]
fn drivers_tell_where_they_have_room() {
    let mut known = Volumes::default();
    let class: StorageClass = serde_json::from_value(json!({"metadata": {"name": "c"}, "provisioner": "d"})).unwrap();
    let claim: PersistentVolumeClaim = serde_json::from_value(claim("c", "c", json!({}), None)).unwrap();
    assert!(room(&claim, &class, &known).is_none());
    let driver = json!({"metadata": {"name": "d"}, "spec": {"storageCapacity": true}});
    known.drivers.changed(&Delta::Added(Arc::new(serde_json::from_value(driver).unwrap())));
    for (zone, capacity, largest) in [("much", "10Gi", None), ("little", "1Mi", None), ("small", "10Gi", Some("1Mi"))] {
        let capacity = json!({"metadata": {"name": zone, "namespace": "n"}, "storageClassName": "c", "capacity": capacity,
            "maximumVolumeSize": largest, "nodeTopology": {"matchLabels": {"zone": zone}}});
        known.capacities.changed(&Delta::Added(Arc::new(serde_json::from_value(capacity).unwrap())));
    }
    let room = room(&claim, &class, &known).unwrap();
    let has = |zone: &str| room.iter().any(|(place, _)| place.matches(&[("zone".to_owned(), zone.to_owned())].into()));
    assert_eq!(["much", "little", "small"].map(has), [true, false, false]);
}

#[test]
fn a_claim_that_is_named_twice_gets_one_volume() {
    let (claims, volumes) = ([claim("c", "static", json!({}), None)], [volume("v", "a", "static"), volume("w", "a", "static")]);
    check(&["c", "c"], &claims, &volumes[..1], ["volume v", NO_VOLUME]);
    check(&["c", "c"], &claims, &volumes, ["volume v", NO_VOLUME]);
}

#[test]
fn the_smallest_claim_chooses_first_and_takes_the_smallest_volume() {
    let mut claims = ["large", "small"].map(|name| claim(name, "static", json!({}), None));
    claims[0]["spec"]["resources"]["requests"]["storage"] = "2Gi".into();
    let mut volumes = [volume("v", "a", "static"), volume("w", "a", "static")];
    (volumes[0]["spec"]["capacity"]["storage"], volumes[1]["spec"]["capacity"]["storage"]) = ("9Gi".into(), "2Gi".into());
    volumes[1]["spec"]["accessModes"] = json!(["ReadWriteOnce", "ReadWriteMany"]);
    check(&["small"], &claims, &volumes, ["volume w", NO_VOLUME]);
    let cluster = cluster(&claims, &volumes);
    assert_eq!(Needs::new(&pod("p", &["large", "small"]), &cluster).unwrap().waiting[0].claim.metadata.name.as_deref(), Some("small"));
}

#[test]
fn what_is_told_of_several_claims() {
    check(&["c", "gone"], &[claim("c", "now", json!({}), None)], &[], ["persistentvolumeclaim \"gone\" not found"; 2]);
    let claims = [claim("c", "now", json!({BIND_COMPLETED: "yes"}), Some("v")), claim("d", "static", json!({}), None)];
    check(&["c", "d"], &claims, &[volume("v", "a", "now")], [NO_VOLUME, &format!("{ELSEWHERE},{NO_VOLUME}")]);
}

#[test]
fn nodes_with_more_storage_score_higher() {
    let scores = |cluster: &mut Cache, release: u8| {
        ["a", "b"].into_iter().for_each(|name| cluster.set_node(&node(name).node.unwrap()));
        let features = api::features::Features::of(api::release::Release::of(release));
        let profile = crate::config::ConfigFile::default().profiles(&features).unwrap().remove(0);
        let (place, weight) = *profile.stages.score.iter().find(|(place, _)| profile.plugins[*place].name() == "VolumeBinding")?;
        let mut scores = [0; 2];
        profile.plugins[place].score(&pod("p", &["c"]), &[0, 1], cluster, &mut scores).then(|| scores.map(|score| score * weight))
    };
    let mut large = volume("large", "b", "static");
    large["spec"]["capacity"]["storage"] = "4Gi".into();
    let mut existing = cluster(&[claim("c", "static", json!({}), None)], &[volume("small", "a", "static"), large]);
    assert_eq!([36, 37].map(|release| scores(&mut existing, release)), [None, Some([0, 75])]);

    let mut provisioned = cluster(&[claim("c", "later", json!({}), None)], &[]);
    let driver = json!({"metadata": {"name": "example.com/disk"}, "spec": {"storageCapacity": true}});
    provisioned.volumes.drivers.changed(&Delta::Added(Arc::new(serde_json::from_value(driver).unwrap())));
    for (name, size) in [("a", "10Gi"), ("b", "2Gi")] {
        let topology = json!({"matchLabels": {"kubernetes.io/hostname": name}});
        let capacity = json!({"metadata": {"name": name}, "storageClassName": "later", "capacity": size, "nodeTopology": topology});
        provisioned.volumes.capacities.changed(&Delta::Added(Arc::new(serde_json::from_value(capacity).unwrap())));
    }
    assert_eq!(scores(&mut provisioned, 37), Some([90, 50]));
}

#[test]
fn volumes_of_other_claims_are_not_visited() {
    let mut all: Vec<Value> = (0..100).map(|name| volume(&name.to_string(), "a", "static")).collect();
    all[1..].iter_mut().for_each(|volume| volume["spec"]["claimRef"] = json!({"namespace": "n", "name": "other"}));
    client::visits::take();
    check(&["c"], &[claim("c", "static", json!({}), None)], &all, ["volume 0", NO_VOLUME]);
    assert!(client::visits::take() < 10);
}
