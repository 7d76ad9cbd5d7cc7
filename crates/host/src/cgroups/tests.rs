//! Tests of cgroups: limits in the words of both versions, on folders that stand for the kernel's.

use super::*;

#[test]
fn values_of_both_versions() {
    let limits = Limits {
        cpu_shares: Some(1024),
        cpu_quota_us: Some(-1),
        cpu_period_us: 100_000,
        memory_bytes: Some(1 << 20),
        pids: Some(-1),
        ..Limits::default()
    };
    let check = |controller: &str, expected: &[(&str, &str)]| {
        let got = assignments(controller, &limits);
        let got: Vec<(&str, &str)> = got.iter().map(|(file, value)| (*file, value.as_str())).collect();
        assert_eq!(got, expected, "{controller}");
    };
    check("cpu", &[("cpu.shares", "1024"), ("cpu.cfs_period_us", "100000"), ("cpu.cfs_quota_us", "-1")]);
    check("memory", &[("memory.limit_in_bytes", "1048576")]);
    check("pids", &[("pids.max", "max")]);
    check("", &[("cpu.weight", "100"), ("cpu.max", "max 100000"), ("memory.max", "1048576"), ("pids.max", "max")]);
}

/// The lowest, the default and the highest share are the lowest, the default and the highest weight; a tenth of a CPU is 17.
#[test]
fn weights() {
    for (shares, expected) in [(0, 1), (2, 1), (102, 17), (1024, 100), (262_144, 10_000), (1 << 30, 10_000)] {
        assert_eq!(weight(shares), expected, "{shares}");
    }
}

/// Version 2 in a folder: the kernel would make the files of each group.
fn version_2(groups: &[&str]) -> (tempfile::TempDir, Hierarchies) {
    let dir = tempfile::tempdir().unwrap();
    for group in groups {
        let folder = dir.path().join(group);
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join("cgroup.controllers"), "cpuset cpu io memory pids rdma\n").unwrap();
    }
    let hierarchies = Hierarchies::at(dir.path());
    (dir, hierarchies)
}

#[test]
fn version_2_hands_controllers_on_and_is_limited_and_read_by_its_own_files() {
    let (dir, groups) = version_2(&["", "kubepods", "kubepods/burstable"]);
    assert_eq!(groups.version(), Version::V2);
    assert!(!groups.exists("/kubepods/burstable/pod1"));
    groups.create("/kubepods/burstable/pod1").unwrap();
    assert!(groups.exists("/kubepods/burstable/pod1"));
    // The kernel takes the controllers one by one; of a plain file the last write is left.
    for group in ["", "kubepods", "kubepods/burstable"] {
        assert_eq!(std::fs::read_to_string(dir.path().join(group).join("cgroup.subtree_control")).unwrap(), "+pids", "{group}");
    }
    assert!(!dir.path().join("kubepods/burstable/pod1/cgroup.subtree_control").exists(), "processes live there");
    let limits = Limits {
        cpu_shares: Some(2),
        cpu_quota_us: Some(50_000),
        cpu_period_us: 100_000,
        memory_bytes: Some(1 << 20),
        pids: Some(10),
        ..Limits::default()
    };
    groups.set("/kubepods/burstable/pod1", &limits).unwrap();
    let file = |name: &str| std::fs::read_to_string(dir.path().join("kubepods/burstable/pod1").join(name)).unwrap();
    assert_eq!(
        (file("cpu.weight"), file("cpu.max"), file("memory.max"), file("pids.max")),
        ("1".into(), "50000 100000".into(), "1048576".into(), "10".into())
    );
}

#[test]
fn a_needed_controller_that_is_not_handed_on_is_an_error() {
    let (dir, groups) = version_2(&["", "kubepods"]);
    std::fs::create_dir(dir.path().join("cgroup.subtree_control")).unwrap();
    let error = groups.create("/kubepods/pod1").unwrap_err().to_string();
    assert!(error.contains("cgroup.subtree_control"), "{error}");
}

#[test]
fn version_1_has_a_folder_for_each_controller() {
    let dir = tempfile::tempdir().unwrap();
    for controller in ["cpu", "memory", "pids", "devices"] {
        std::fs::create_dir(dir.path().join(controller)).unwrap();
    }
    let groups = Hierarchies::at(dir.path());
    groups.create("/a/b").unwrap();
    let limits = Limits { cpu_quota_us: Some(-1), cpu_period_us: 100_000, memory_bytes: Some(4096), ..Limits::default() };
    groups.set("/a/b", &limits).unwrap();
    // The runtime's own.
    std::fs::create_dir_all(dir.path().join("devices/a/b")).unwrap();
    for file in ["cpu/a/b/cpu.cfs_period_us", "cpu/a/b/cpu.cfs_quota_us", "memory/a/b/memory.limit_in_bytes"] {
        std::fs::remove_file(dir.path().join(file)).unwrap();
    }
    groups.remove("/a").unwrap();
    assert!(!dir.path().join("devices/a").exists() && !dir.path().join("cpu/a").exists());
}
