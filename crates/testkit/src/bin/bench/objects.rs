//! Nodes and running pods of the load, as large as a kubelet and a ReplicaSet make them.

use serde_json::{Value, json};

const TIME: &str = "2026-01-02T03:04:05Z";

/// `number` is less than 65,536, and another for each node.
pub fn node(name: &str, number: u64) -> Value {
    let ([.., high, low], zone) = (number.to_be_bytes(), format!("zone-{}", number % 3));
    let condition = |(kind, status, reason): (&str, &str, &str)| json!({"type": kind, "status": status, "reason": reason, "message": reason, "lastHeartbeatTime": TIME, "lastTransitionTime": TIME});
    let conditions = [
        ("MemoryPressure", "False", "KubeletHasSufficientMemory"),
        ("DiskPressure", "False", "KubeletHasNoDiskPressure"),
        ("PIDPressure", "False", "KubeletHasSufficientPID"),
        ("Ready", "True", "KubeletReady"),
    ];
    let amounts = json!({"cpu": "8", "memory": "32Gi", "pods": "110"});
    json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "topology.kubernetes.io/zone": zone}},
        "spec": {"podCIDR": format!("100.{}.{low}.0/24", 64 + high)},
        "status": {"capacity": amounts, "allocatable": amounts, "conditions": conditions.map(condition), "addresses": [{"type": "Hostname", "address": name}]},
    })
}

pub fn pod(name: &str, node: &str) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "app-7d4b9c8f5", "uid": "0c6f1f0e-5d0a-4c53-9f0a-2f6d3c1b7a11",
        "controller": true, "blockOwnerDeletion": true});
    json!({
        "metadata": {"name": name, "labels": {"app": "app", "pod-template-hash": "7d4b9c8f5"}, "ownerReferences": [owner]},
        "spec": {"nodeName": node, "containers": [{"name": "c", "image": "example.test/app:1", "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}}}]},
    })
}

/// The patch of its kubelet; `number` as for nodes.
pub fn running(number: u64) -> Value {
    let [.., high, low] = number.to_be_bytes();
    let (address, host) = (format!("100.64.{high}.{low}"), "198.19.0.1");
    let conditions = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"];
    let conditions = conditions.map(|kind| json!({"type": kind, "status": "True", "observedGeneration": 1, "lastTransitionTime": TIME}));
    let container = json!({"name": "c", "image": "example.test/app:1", "imageID": format!("example.test/app@sha256:{:064x}", 1), "ready": true,
        "containerID": format!("containerd://{number:064x}"), "restartCount": 0, "started": true, "state": {"running": {"startedAt": TIME}}});
    json!({"status": {"phase": "Running", "observedGeneration": 1, "startTime": TIME, "conditions": conditions, "containerStatuses": [container],
        "podIP": address, "podIPs": [{"ip": address}], "hostIP": host, "hostIPs": [{"ip": host}]}})
}
