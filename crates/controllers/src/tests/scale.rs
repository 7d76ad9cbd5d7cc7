//! One change visits a few objects, however many the cluster has.

use super::*;

const SIZE: usize = 100;

/// Waits until the controllers have handled `SIZE` calls of `add`.
async fn populated(controllers: &str, add: impl Fn(&Fake, &str)) -> Arc<Fake> {
    let fake =
        Fake::start(&format!("--controllers={controllers} --node-monitor-period=1h --allocate-node-cidrs --cluster-cidr=10.0.0.0/8"));
    (0..SIZE).for_each(|index| add(&fake, &index.to_string()));
    fake.run(3).await;
    client::visits::take();
    fake
}

async fn expect_cheap(fake: &Fake, seconds: u64, expected: &[&str]) {
    let (requests, visits) = (fake.run(seconds).await, client::visits::take());
    assert!(expected.iter().all(|request| requests.contains(request)), "{expected:?} in {requests}");
    assert!(visits < SIZE / 2, "{visits} visits for {expected:?}");
}

fn pod(name: &str) -> Value {
    let status = json!({"phase": "Running", "podIP": "10.1.2.3", "conditions": [{"type": "Ready", "status": "True"}]});
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": name}}]);
    let claims = json!([{"name": "c", "resourceClaimName": name}]);
    object(name, json!({"spec": {"nodeName": name, "volumes": volumes, "resourceClaims": claims}, "status": status}))
}

#[tokio::test(start_paused = true)]
async fn services_and_budgets() {
    let add = |fake: &Fake, name: &str| {
        let metadata = json!({"annotations": {"service.kubernetes.io/topology-mode": "Auto"}});
        fake.put("services", object(name, json!({"metadata": metadata, "spec": {"selector": labels(name), "ports": [{"port": 80}]}})));
        fake.put("poddisruptionbudgets", object(name, json!({"spec": {"selector": {"matchLabels": labels(name)}, "minAvailable": 1}})));
        fake.put("pods", pod(name));
    };
    let fake = populated("endpoint,endpointslice,disruption", |fake, name| {
        fake.put("nodes", node(name, "False"));
        add(fake, name);
    })
    .await;
    add(&fake, "new");
    expect_cheap(&fake, 1, &["n/endpoints?", "n/endpointslices?", "10.1.2.3", r#""currentHealthy":1"#]).await;
    let mut relabelled = pod("new");
    relabelled["metadata"]["labels"] = labels("7");
    fake.put("pods", relabelled);
    expect_cheap(&fake, 1, &[r#""generateName":"new-""#, r#""generateName":"7-""#, r#""currentHealthy":0"#, r#""currentHealthy":2"#]).await;
}

#[tokio::test(start_paused = true)]
async fn adoption() {
    for controller in ["replicaset", "statefulset", "daemonset", "job", "deployment"] {
        let children = if controller == "deployment" { "replicasets" } else { "pods" };
        let fake = populated(controller, |fake, name| {
            fake.put(&format!("{controller}s"), workload(name));
            fake.put(children, object(&format!("orphan-{name}"), json!({})));
        })
        .await;
        fake.reads.lock().insert("7", workload("7"));
        fake.put(children, object("7-0", json!({"metadata": {"labels": labels("7")}})));
        expect_cheap(&fake, 1, &[&format!("n/{children}/7-0?")]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_joins_fails_and_is_deleted() {
    let daemon = |name: &str| object(name, json!({"metadata": owned_by("DaemonSet", "d"), "spec": {"nodeName": name}}));
    let mut set = workload("d");
    set["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
    let fake = populated("nodeipam,nodelifecycle,daemonset,podgc,taint-eviction-controller,attachdetach", |fake, name| {
        fake.put("daemonsets", set.clone());
        fake.put("nodes", node(name, "True"));
        fake.put("pods", daemon(name));
    })
    .await;
    fake.put("nodes", node("new", "True"));
    expect_cheap(&fake, 1, &["podCIDR", "POST /api/v1/namespaces/n/pods", r#""desiredNumberScheduled":101"#]).await;
    fake.put("pods", daemon("new"));
    expect_cheap(&fake, 1, &[r#""currentNumberScheduled":101"#]).await;
    fake.put("nodes", node("new", "Unknown"));
    expect_cheap(&fake, 1, &["node.kubernetes.io/unreachable"]).await;
    fake.send("DELETED", "nodes", node("new", "Unknown"));
    fake.put("pods", pod("lost"));
    expect_cheap(&fake, 70, &[r#""desiredNumberScheduled":100"#, "pods/new/status", "pods/lost/status"]).await;
}

#[tokio::test(start_paused = true)]
async fn volumes_and_devices() {
    let add = |fake: &Fake, name: &str| {
        fake.put("pods", pod(name));
        fake.put("persistentvolumeclaims", object(name, json!({"spec": {"volumeName": name}, "status": {"phase": "Bound"}})));
        fake.put("persistentvolumes", json!({"metadata": {"name": name}, "spec": {"claimRef": {"namespace": "n", "name": name}}}));
        let device = json!({"name": "d", "taints": [{"key": "k", "effect": "NoExecute"}]});
        fake.put(
            "resourceslices",
            json!({"metadata": {"name": name}, "spec": {"driver": "d", "pool": {"name": name}, "devices": [device]}}),
        );
        let allocation = json!({"devices": {"results": [{"driver": "d", "pool": name, "device": "d"}]}});
        let status = json!({"allocation": allocation, "reservedFor": [{"resource": "pods", "name": name, "uid": name}]});
        fake.put("resourceclaims", object(name, json!({"status": status})));
        fake.put("resourceclaimtemplates", object(name, json!({})));
    };
    let fake =
        populated("persistentvolume-binder,resourceclaim-controller,device-taint-eviction-controller,selinux-warning-controller", add)
            .await;
    fake.put("pods", pod("new"));
    fake.run(1).await;
    add(&fake, "new");
    expect_cheap(&fake, 1, &["PUT /api/v1/persistentvolumes/new", "DeletionByDeviceTaintManager"]).await;
    fake.send("DELETED", "pods", pod("new"));
    expect_cheap(&fake, 1, &["resourceclaims/new/status"]).await;
}

#[tokio::test(start_paused = true)]
async fn an_autoscaler() {
    let fake = populated("horizontalpodautoscaling", |fake, name| fake.put("pods", pod(name))).await;
    fake.reads.lock().insert("scale", json!({"spec": {"replicas": 1}, "status": {"selector": "name=7"}}));
    let spec = json!({"maxReplicas": 2, "scaleTargetRef": {"kind": "ReplicationController", "name": "7"}});
    ["a", "b"].into_iter().for_each(|name| fake.put("horizontalpodautoscalers", object(name, json!({"spec": spec}))));
    expect_cheap(&fake, 1, &["controlled by multiple HPAs: [n/a n/b]"]).await;
}

#[tokio::test(start_paused = true)]
async fn deleted_claims_share_one_list_of_pods() {
    let fake = Fake::start("--controllers=pvc-protection");
    fake.reads.lock().insert("pods", json!({"items": [pod("9")]}));
    let terminating = json!({"metadata": {"deletionTimestamp": PAST, "finalizers": ["kubernetes.io/pvc-protection"]}});
    (0..10).for_each(|index| fake.put("persistentvolumeclaims", object(&index.to_string(), terminating.clone())));
    let requests = fake.run(1).await;
    assert_eq!(["n/pods?", "PUT ", "persistentvolumeclaims/9"].map(|text| requests.matches(text).count()), [2, 9, 0]);
}

#[tokio::test(start_paused = true)]
async fn terminating_pods_of_a_large_namespace_are_not_requested_again() {
    let fake = Fake::start("--controllers=namespace");
    let namespace = json!({"metadata": {"name": "n", "deletionTimestamp": PAST}, "spec": {"finalizers": ["kubernetes"]}});
    let resources = ["secrets", "pods"].map(|name| json!({"resource": name, "scope": "Namespaced", "verbs": ["delete", "list"]}));
    let discovery = json!({"items": [{"versions": [{"version": "v1", "resources": resources}]}]});
    fake.reads.lock().extend([
        ("n", namespace.clone()),
        ("api", discovery),
        ("apis", json!({"items": []})),
        ("pods", json!({})),
        ("secrets", json!({})),
    ]);
    let pods = || (0..600).map(|index| object(&index.to_string(), json!({"metadata": {"deletionTimestamp": (index > 0).then_some(PAST)}})));
    pods().for_each(|pod| fake.put("pods", pod));
    fake.run(1).await;
    fake.put("namespaces", namespace);
    let requests = fake.run(2).await;
    assert!(requests.contains("n/pods/0?") && requests.contains("has 600 resource instances"), "{requests}");
    assert!(["n/pods?", "n/pods/1?", "n/secrets", "n/finalize"].iter().all(|text| !requests.contains(text)), "{requests}");
    pods().for_each(|pod| fake.send("DELETED", "pods", pod));
    let requests = fake.run(1).await;
    assert!(requests.contains("n/pods?") && requests.contains("n/finalize"), "{requests}");
}

#[tokio::test(start_paused = true)]
async fn a_serving_certificate() {
    let node =
        |name: &str, host: &str| json!({"metadata": {"name": name}, "status": {"addresses": [{"address": format!("192.0.2.{host}")}]}});
    let fake = populated("kubelet-serving-certificate-approving-controller", |fake, name| fake.put("nodes", node(name, name))).await;
    let leaf = pki::Leaf { ip_addresses: vec![[192, 0, 2, 7].into()], ..pki::Leaf::client("system:node:7", Some("system:nodes")) };
    let request = k8s_openapi::ByteString(pki::authority::request(&leaf, &pki::PrivateKey::generate().unwrap()).unwrap().into_bytes());
    let usages = ["digital signature", "server auth"];
    let spec = json!({"signerName": "kubernetes.io/kubelet-serving", "username": "system:node:7", "request": request, "usages": usages});
    fake.put("nodes", node("rival", "7"));
    fake.run(1).await;
    fake.put("certificatesigningrequests", json!({"metadata": {"name": "r"}, "spec": spec}));
    assert!(!fake.run(1).await.contains("r/approval"));
    fake.send("DELETED", "nodes", node("rival", "7"));
    expect_cheap(&fake, 1, &["r/approval"]).await;
}
