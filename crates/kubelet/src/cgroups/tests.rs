//! Tests of a pod's cgroups: which limits its spec asks for, and where they go.

use serde_json::{Value, json};

use super::*;
use crate::options::{Given, Options};

fn pod(uid: &str, resources: Value) -> Arc<Pod> {
    let pod = json!({"metadata": {"uid": uid}, "spec": {"containers": [{"name": "a", "resources": resources}]}});
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn settings(root: &str) -> Settings {
    Options { given: Given::of(&json!({"cgroupRoot": root})).unwrap(), ..Options::default() }.resolve().unwrap()
}

#[test]
fn parents_and_limits() {
    let cgroupfs = Cgroups::new(&settings("/x/"), Driver::Cgroupfs);
    let systemd = Cgroups::new(&settings("/"), Driver::Systemd);
    let check = |resources: Value, parent: &str, slice: &str, memory: Option<i64>| {
        let pod = pod("1-2", resources);
        assert_eq!((cgroupfs.pod_parent(&pod).as_str(), systemd.pod_parent(&pod).as_str()), (parent, slice));
        assert_eq!(cgroupfs.pod_limits(&pod).memory_bytes, memory);
    };
    let tier = |name: &str| format!("/kubepods.slice/kubepods-{name}.slice/kubepods-{name}-pod1_2.slice");
    check(json!({}), "/x/kubepods/besteffort/pod1-2", &tier("besteffort"), None);
    check(json!({"requests": {"cpu": "1"}}), "/x/kubepods/burstable/pod1-2", &tier("burstable"), None);
    check(json!({"limits": {"cpu": "1", "memory": "1Mi"}}), "/x/kubepods/pod1-2", "/kubepods.slice/kubepods-pod1_2.slice", Some(1 << 20));
    assert_eq!(
        Cgroups::new(&settings("/my-pods/a"), Driver::Systemd).node_root(),
        "/my_pods.slice/my_pods-a.slice/my_pods-a-kubepods.slice"
    );
}

/// A version-1 host in a folder.
fn host() -> (tempfile::TempDir, Cgroups) {
    let dir = tempfile::tempdir().unwrap();
    for controller in ["cpu", "memory", "pids"] {
        std::fs::create_dir(dir.path().join(controller)).unwrap();
    }
    let groups = Hierarchies::at(dir.path());
    let cgroups = Cgroups::within(&settings("/"), Driver::Cgroupfs, groups, Systemd::at("/nonexistent"));
    (dir, cgroups)
}

#[tokio::test]
async fn the_burstable_tier_weighs_what_its_pods_ask_for() {
    let (dir, cgroups) = host();
    cgroups.set_up((4000, 1 << 30)).await.unwrap();
    let shares = |group: &str| std::fs::read_to_string(dir.path().join("cpu/kubepods").join(group).join("cpu.shares")).unwrap();
    assert_eq!((shares(""), shares("burstable"), shares("besteffort")), ("4096".into(), "2".into(), "2".into()));
    let pods = [
        pod("1", json!({"requests": {"cpu": "500m"}})),
        pod("2", json!({"requests": {"cpu": "1", "memory": "1Mi"}})),
        pod("3", json!({"limits": {"cpu": "2", "memory": "1Mi"}})),
        pod("4", json!({})),
    ];
    cgroups.weigh(&pods).await.unwrap();
    assert_eq!((shares("burstable"), shares("besteffort")), ("1536".into(), "2".into()));
    cgroups.weigh(&pods[..1]).await.unwrap();
    assert_eq!(shares("burstable"), "512");
    cgroups.weigh(&[]).await.unwrap();
    assert_eq!(shares("burstable"), "2");
}

#[tokio::test]
async fn pods_that_come_and_go_wake_the_tiers() {
    let (dir, cgroups) = host();
    cgroups.set_up((1000, 1 << 30)).await.unwrap();
    let pod = pod("1", json!({"requests": {"cpu": "500m"}}));
    cgroups.ensure_pod(&pod).await.unwrap();
    cgroups.0.changed.notified().await;
    assert!(dir.path().join("memory/kubepods/burstable/pod1").is_dir());
    // The kernel's files go with their group; a plain one must go first.
    std::fs::remove_file(dir.path().join("cpu/kubepods/burstable/pod1/cpu.shares")).unwrap();
    cgroups.remove_pod(&pod).await;
    cgroups.0.changed.notified().await;
    assert!(!dir.path().join("memory/kubepods/burstable/pod1").exists());
}

#[tokio::test]
async fn reserved_groups_have_their_bounds() {
    let (dir, cgroups) = host();
    for controller in ["cpu", "memory", "pids"] {
        std::fs::create_dir(dir.path().join(controller).join("daemons")).unwrap();
    }
    let settings = |group: &str, enforced: &str| {
        let given = json!({
            "kubeReserved": {"cpu": "500m", "memory": "1Mi"}, "kubeReservedCgroup": group, "enforceNodeAllocatable": ["pods", enforced]
        });
        Options { given: Given::of(&given).unwrap(), ..Options::default() }.resolve().unwrap()
    };
    let read = |file: &str| std::fs::read_to_string(dir.path().join(file)).ok();
    cgroups.keep_reserved(&settings("/daemons", "kube-reserved-compressible")).await.unwrap();
    assert_eq!((read("cpu/daemons/cpu.shares"), read("memory/daemons/memory.limit_in_bytes")), (Some("512".into()), None));
    cgroups.keep_reserved(&settings("/daemons", "kube-reserved")).await.unwrap();
    assert_eq!(read("memory/daemons/memory.limit_in_bytes"), Some("1048576".into()));
    let error = cgroups.keep_reserved(&settings("/others", "kube-reserved")).await.unwrap_err().to_string();
    assert!(error.contains("kubeReservedCgroup \"/others\": there is no such cgroup"), "{error}");
}

#[tokio::test]
async fn memory_qos_follows_the_release_and_the_settings() {
    let burstable = json!({"requests": {"memory": "100"}, "limits": {"memory": "200"}});
    let mut pod_level = pod("4", json!({}));
    Arc::make_mut(&mut pod_level).spec.as_mut().unwrap().resources = serde_json::from_value(burstable.clone()).unwrap();
    let size = json!({"cpu": "1", "memory": "30"});
    let pods = [pod("1", burstable), pod("2", json!({"requests": size, "limits": size})), pod("3", json!({})), pod_level];
    let (on, tiered) = (
        json!({"featureGates": {"MemoryQoS": true}}),
        json!({"memoryThrottlingFactor": 0.5, "memoryReservationPolicy": "TieredReservation"}),
    );
    // min/low/high of each pod's container, and of the last pod, the burstable tier and kubepods.
    for (minor, config, containers, groups) in [
        (35, &on, "100/0/190 30/0/max 0/0/max 0/0/max", "100/0/max 200/0/ 230/0/"),
        (36, &tiered, "// // // //", "// // //"),
        (36, &on, "0/0/190 0/0/max 0/0/max 0/0/max", "0/0/max 0/0/ 0/0/"),
        (37, &on, "0/0/max 0/0/max 0/0/max 0/0/max", "0/0/max 0/0/ 0/0/"),
        (37, &tiered, "0/100/150 30/0/max 0/0/500 0/0/max", "0/100/150 0/200/ 230/200/"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        for group in ["", "kubepods", "kubepods/burstable"].map(|group| dir.path().join(group)) {
            std::fs::create_dir_all(&group).unwrap();
            std::fs::write(group.join("cgroup.controllers"), "memory").unwrap();
        }
        let options =
            Options { given: Given::of(config).unwrap(), emulated_version: api::release::Release::of(minor), ..Options::default() };
        let cgroups =
            Cgroups::within(&options.resolve().unwrap(), Driver::Cgroupfs, Hierarchies::at(dir.path()), Systemd::at("/nonexistent"));
        cgroups.ensure_pod(&pods[3]).await.unwrap();
        cgroups.weigh(&pods).await.unwrap();
        let rules = cgroups.rules(&Machine { allocatable: [("memory".into(), Quantity("1000".into()))].into(), ..Machine::default() });
        let files = ["memory.min", "memory.low", "memory.high"];
        let of_container = |pod: &Arc<Pod>| {
            let mut unified = resources::to_cri(pod, &crate::pod::regular_containers(pod)[0], &rules).unified;
            files.map(|file| unified.remove(file).unwrap_or_default()).join("/")
        };
        let of_group = |group| files.map(|file| std::fs::read_to_string(dir.path().join(group).join(file)).unwrap_or_default()).join("/");
        assert_eq!(pods.each_ref().map(of_container).join(" "), containers, "1.{minor} {config}");
        assert_eq!(["kubepods/burstable/pod4", "kubepods/burstable", "kubepods"].map(of_group).join(" "), groups, "1.{minor} {config}");
    }
}
