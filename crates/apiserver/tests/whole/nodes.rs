//! What a node's credential can do under node isolation, and who may write which part of a ResourceClaim's status.

use std::collections::BTreeSet;

use apiserver::node_isolation::NodeIsolation;
use bytes::Bytes;
use client::InProcessUser;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::server::{Running, start, start_in};

const NODES: &str = "/api/v1/nodes";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const CSRS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

/// What upstream v1.36 authorizes for a node on an object that is unrelated to it. NodeRestriction then limits the writes.
const UPSTREAM: &[(&str, &str)] = &[
    ("create", "tokenreviews subjectaccessreviews localsubjectaccessreviews csinodes resourceslices podcertificaterequests pods/eviction"),
    ("get list watch", "services csidrivers runtimeclasses clustertrustbundles"),
    ("create update patch", "nodes events"),
    ("update patch", "nodes/status pods/status"),
    ("create delete", "pods"),
    ("get", "endpoints"),
    ("create get list watch", "certificatesigningrequests"),
];

/// Verbs, resources (`:NAME` for one object), and why we differ from upstream.
const DIFFERENCES: &[(&str, &str, &str)] = &[
    ("get list watch", "nodes", "routes to other nodes' pods; kube-proxy's role has the same"),
    ("list watch", "endpointslices servicecidrs", "the proxy and DNS; kube-proxy's role has the same"),
    ("get list watch", "namespaces", "DNS, and namespace selectors of network policies"),
    ("get list watch", "configmaps:coredns", "the Corefile"),
    ("get list watch", "configmaps:oxikube-ca", "public CA certificates during a rotation"),
    ("create", "leases", "load balancer addresses; admission allows only their Leases"),
    ("list watch", "networkpolicies", "the policy agent"),
    ("list watch", "clusternetworkpolicies adminnetworkpolicies baselineadminnetworkpolicies", "the policy agent"),
    ("list watch", "customresourcedefinitions", "which policy kinds are installed; other definitions are filtered out"),
    ("get", "customresourcedefinitions:adminnetworkpolicies.policy.networking.k8s.io", "which version of a policy kind is served"),
    ("list watch", "pods", "peers of network policies; other nodes' pods are redacted to labels, addresses and ports"),
    ("list watch", "storageclasses", "local-path's reclaim policy"),
    ("list watch", "persistentvolumeclaims persistentvolumes", "local-path; filtered to the node's own"),
    ("create", "persistentvolumes", "local-path; admission requires a claim that was scheduled to the node"),
    ("get update delete", "persistentvolumes:own-volume", "local-path; admission allows only reclaiming it"),
    ("delete", "nodes:a", "`oxikube leave`; admission refuses it if a taint or protected label would be lost"),
    ("get", "podcertificaterequests", "only if it does not exist: the kubelet requests again after a 404"),
];

pub struct User<'s>(pub &'s Running, pub InProcessUser);

impl User<'_> {
    async fn open(&self, method: &str, path: &str, body: &Value) -> Response<apiserver::Body> {
        let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder().method(method).uri(path).header("content-type", kind).extension(self.1.clone());
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        self.0.service.clone().oneshot(request.body(Full::new(body)).unwrap()).await.unwrap()
    }

    async fn send(&self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        let (parts, body) = self.open(method, path, body).await.into_parts();
        let body: Value = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap();
        if parts.status.is_success() { Ok(body) } else { Err(body["message"].as_str().unwrap().to_owned()) }
    }

    /// An empty `refusal` expects success.
    pub async fn check(&self, method: &str, path: &str, body: Value, refusal: &str) {
        let message = self.send(method, path, &body).await.err().unwrap_or_default();
        assert!(message.contains(refusal) && message.is_empty() == refusal.is_empty(), "{method} {path} {body}: {message:?}");
        // A consistent list waits for the cache that authorization reads.
        self.0.page(NODES).await;
    }

    pub async fn get(&self, path: &str) -> Value {
        self.send("GET", path, &Value::Null).await.unwrap()
    }
}

pub fn admin(server: &Running) -> User<'_> {
    User(server, InProcessUser::new("root", &["system:masters"]))
}

pub fn node<'s>(server: &'s Running, name: &str) -> User<'s> {
    User(server, InProcessUser::new(format!("system:node:{name}"), &["system:nodes"]))
}

pub fn merged(mut object: Value, change: Value) -> Value {
    json_patch::merge(&mut object, &change);
    object
}

fn address(ip: &str) -> Value {
    json!({"status": {"addresses": [{"type": "InternalIP", "address": ip}], "conditions": [{"type": "Ready", "status": "True"}]}})
}

/// Has the nodes `a` and `b`.
async fn cluster() -> Running {
    let server = start_in(|options, directory| {
        let leaf = pki::Leaf::server("kube-apiserver", vec!["kubernetes".into()], vec![[192, 0, 2, 100].into()]);
        let (certificate, key) = pki::authority::self_signed(&leaf, 1, base::clock::now()).unwrap();
        std::fs::write(directory.join("tls.pem"), certificate + &key.to_pem()).unwrap();
        (options.tls_cert_file, options.tls_private_key_file) = (Some(directory.join("tls.pem")), Some(directory.join("tls.pem")));
        options.auth.authorization_mode = vec!["Node".into(), "RBAC".into()];
        options.admission.disable_admission_plugins = vec!["ServiceAccount".into()];
        options.auth.node_isolation =
            Some(NodeIsolation { pod_cidrs: vec!["10.244.0.0/16".parse().unwrap()], cluster_domain: "local".into() });
    })
    .await;
    for (name, ip) in [("a", "192.0.2.1"), ("b", "192.0.2.2")] {
        node(&server, name).check("POST", NODES, merged(address(ip), json!({"metadata": {"name": name}})), "").await;
    }
    server
}

async fn grant(server: &Running, name: &str, group: &str, rule: Value) {
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    server.make(&format!("{rbac}/clusterroles"), json!({"metadata": {"name": name}, "rules": [rule]})).await;
    let binding = json!({"metadata": {"name": name}, "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name},
        "subjects": [{"kind": "Group", "name": group}]});
    admin(server).check("POST", &format!("{rbac}/clusterrolebindings"), binding, "").await;
}

fn volume(node: &str, uid: &str) -> Value {
    json!({"metadata": {"name": format!("pvc-{uid}"), "annotations": {"pv.kubernetes.io/provisioned-by": "oxikube.io/local-path"},
            "finalizers": ["external-provisioner.volume.kubernetes.io/finalizer"]},
        "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local", "persistentVolumeReclaimPolicy": "Delete",
            "claimRef": {"namespace": "default", "name": "data", "uid": uid}, "local": {"path": format!("/volumes/pvc-{uid}_default_data")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [
                {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}]}}}})
}

/// Every `VERB RESOURCE` that node `a` is authorized for, and `VERB RESOURCE:NAME` where only that name is.
async fn permissions(server: &Running) -> BTreeSet<String> {
    let mut resources = BTreeSet::new();
    for row in kinds::rows() {
        let info = row.info();
        resources.insert((info.group, info.resource, ""));
        resources.extend(info.subresources.iter().map(|part| (info.group, info.resource, part.name)));
    }
    let policies = ["clusternetworkpolicies", "adminnetworkpolicies", "baselineadminnetworkpolicies", "others"];
    resources.extend(policies.map(|resource| ("policy.networking.k8s.io", resource, "")));
    let mut allowed = BTreeSet::new();
    for (group, resource, part) in resources {
        let path = if part.is_empty() { resource.to_owned() } else { format!("{resource}/{part}") };
        let named = DIFFERENCES.iter().filter_map(|(_, object, _)| object.strip_prefix(path.as_str())?.strip_prefix(':'));
        for verb in ["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"] {
            for name in std::iter::once("other").chain(named.clone()) {
                let review = json!({"spec": {"user": "system:node:a", "groups": ["system:nodes"], "resourceAttributes":
                    {"verb": verb, "group": group, "resource": resource, "subresource": part, "namespace": "kube-system", "name": name}}});
                let answer = admin(server).send("POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", &review).await.unwrap();
                let general = format!("{verb} {path}");
                if answer["status"]["allowed"] == true && !allowed.contains(&general) {
                    allowed.insert(if name == "other" { general } else { format!("{general}:{name}") });
                }
            }
        }
    }
    allowed
}

#[tokio::test]
async fn every_difference_from_upstream_is_listed() {
    let server = cluster().await;
    admin(&server).check("POST", VOLUMES, merged(volume("a", "u"), json!({"metadata": {"name": "own-volume"}})), "").await;
    let mut allowed = permissions(&server).await;
    for (verbs, resources, reason) in
        UPSTREAM.iter().map(|(verbs, resources)| (*verbs, *resources, "upstream")).chain(DIFFERENCES.iter().copied())
    {
        for permission in verbs.split(' ').flat_map(|verb| resources.split(' ').map(move |resource| format!("{verb} {resource}"))) {
            assert!(allowed.remove(&permission), "not authorized: {permission} ({reason})");
        }
    }
    assert!(allowed.is_empty(), "authorized without a reason: {allowed:?}");
    let plain = start(|options| options.auth.authorization_mode = vec!["Node".into(), "RBAC".into()]).await;
    node(&plain, "a").check("GET", "/api/v1/pods", Value::Null, "can only list/watch pods with spec.nodeName").await;
}

#[tokio::test]
async fn pods_of_other_nodes_are_redacted() {
    let server = cluster().await;
    let (own, other, watch) = (node(&server, "a"), node(&server, "b"), "/api/v1/pods?watch=1");
    let mut streams = vec![(own.open("GET", watch, &Value::Null).await, true), (other.open("GET", watch, &Value::Null).await, false)];
    let pod = json!({"metadata": {"name": "p", "labels": {"app": "selected"}, "annotations": {"a": "private"}}, "spec": {"nodeName": "a", "containers":
        [{"name": "c", "image": "private", "env": [{"name": "A", "value": "private"}], "ports": [{"name": "named-port", "containerPort": 80}]}]}});
    let created = server.make("/api/v1/namespaces/default/pods", pod).await;
    let exact =
        format!("/api/v1/pods?resourceVersionMatch=Exact&resourceVersion={}", created["metadata"]["resourceVersion"].as_str().unwrap());
    for path in [watch, "/api/v1/pods", &exact, "/api/v1/pods?fieldSelector=spec.nodeName=a", "/api/v1/watch/namespaces/default/pods/p"] {
        streams.extend([(own.open("GET", path, &Value::Null).await, true), (other.open("GET", path, &Value::Null).await, false)]);
    }
    for (response, is_whole) in streams {
        let text = String::from_utf8(response.into_body().frame().await.unwrap().unwrap().into_data().unwrap().to_vec()).unwrap();
        assert!(text.contains("private") == is_whole && text.contains("selected") && text.contains("named-port"), "{text}");
    }
    other.check("GET", "/api/v1/namespaces/default/pods/p", Value::Null, "no relationship").await;
    other.check("GET", "/api/v1/namespaces/default/configmaps/coredns", Value::Null, "no relationship").await;
    server.define_things(json!({"type": "object"})).await;
    assert_eq!(other.get(crate::server::DEFINITIONS).await["items"], json!([]));
}

#[tokio::test]
async fn a_node_manages_only_its_own_volumes() {
    let server = cluster().await;
    let (own, other, admin) = (node(&server, "a"), node(&server, "b"), admin(&server));
    let class = json!({"metadata": {"name": "local"}, "provisioner": "oxikube.io/local-path", "volumeBindingMode": "WaitForFirstConsumer"});
    server.make("/apis/storage.k8s.io/v1/storageclasses", class).await;
    let claims = "/api/v1/namespaces/default/persistentvolumeclaims";
    let claim = json!({"metadata": {"name": "data", "annotations":
            {"volume.kubernetes.io/selected-node": "a", "volume.kubernetes.io/storage-provisioner": "oxikube.io/local-path"}},
        "spec": {"storageClassName": "local", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    admin.check("POST", claims, claim, "").await;
    let uid = own.get(claims).await["items"][0]["metadata"]["uid"].as_str().unwrap().to_owned();
    other.check("POST", VOLUMES, volume("b", &uid), "scheduled to it").await;
    for spec in [
        json!({"local": null, "csi": {"driver": "d", "volumeHandle": "h", "nodePublishSecretRef": {"namespace": "kube-system", "name": "s"}}}),
        json!({"local": null, "hostPath": {"path": "/elsewhere"}}),
        json!({"local": {"path": "/elsewhere"}}),
        json!({"claimRef": null}),
        json!({"mountOptions": ["suid"]}),
        volume("b", &uid)["spec"].clone(),
    ] {
        own.check("POST", VOLUMES, merged(volume("a", &uid), json!({"spec": spec})), "a node can only create").await;
    }
    own.check("POST", VOLUMES, volume("a", &uid), "").await;
    for path in [claims, VOLUMES] {
        assert_eq!(other.get(path).await["items"], json!([]));
    }
    let path = format!("{VOLUMES}/pvc-{uid}");
    let rebound = async || merged(own.get(&path).await, json!({"spec": {"claimRef": {"uid": "x"}}}));
    other.check("PUT", &path, rebound().await, "cannot update").await;
    own.check("DELETE", &path, Value::Null, "released volumes").await;
    admin.check("PATCH", &format!("{path}/status"), json!({"status": {"phase": "Released"}}), "").await;
    other.check("DELETE", &path, Value::Null, "cannot delete").await;
    own.check("DELETE", &path, Value::Null, "").await;
    own.check("PUT", &path, rebound().await, "finalizer").await;
    own.check("PUT", &path, merged(own.get(&path).await, json!({"metadata": {"finalizers": ["kubernetes.io/pv-protection"]}})), "").await;
}

#[tokio::test]
async fn a_node_claims_nothing_of_others_and_sheds_nothing() {
    let server = cluster().await;
    let (own, path) = (node(&server, "a"), "/api/v1/nodes/a");
    let addresses =
        [("10.96.0.1", "CIDR"), ("::ffff:10.244.1.1", "CIDR"), ("192.0.2.2", "belongs to"), ("127.0.0.1", "unicast"), ("192.0.2.3", "")];
    for (ip, refusal) in addresses {
        own.check("PATCH", "/api/v1/nodes/a/status", address(ip), refusal).await;
    }
    own.check("PATCH", path, json!({"metadata": {"labels": {"kubernetes.io/hostname": "b"}}}), "belongs to").await;
    own.check("PATCH", path, json!({"spec": {"podCIDR": "10.244.0.0/25"}}), "podCIDRs").await;
    let taint = |key: &str| json!({"metadata": {"labels": null}, "spec": {"taints": [{"key": key, "effect": "NoSchedule"}]}});
    let label = json!({"metadata": {"labels": {"node-restriction.kubernetes.io/zone": "dmz"}}});
    for (change, refusal) in [(label, "the label"), (taint("quarantine"), "the taint"), (taint("node.kubernetes.io/unschedulable"), "")] {
        admin(&server).check("PATCH", path, change, "").await;
        own.check("DELETE", path, Value::Null, refusal).await;
    }
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "x", "uid": "u"});
    own.check("POST", NODES, json!({"metadata": {"name": "a", "ownerReferences": [owner]}}), "ownerReferences").await;
}

#[tokio::test]
async fn certificates_are_not_issued_for_names_of_others() {
    let server = cluster().await;
    let csr = |leaf: pki::Leaf, signer: &str| {
        let request = api::ByteString(pki::authority::request(&leaf, &pki::PrivateKey::generate().unwrap()).unwrap().into_bytes());
        json!({"metadata": {"generateName": "csr-"}, "spec": {"request": request, "signerName": signer, "usages": ["digital signature"]}})
    };
    for (name, ip, refusal) in [
        ("a", "192.0.2.1", ""),
        ("a", "10.96.0.1", "CIDR"),
        ("a", "192.0.2.100", "API server"),
        ("kubernetes", "192.0.2.9", "API server"),
        ("webhook.default.svc", "192.0.2.9", "Service"),
    ] {
        let leaf = pki::layout::kubelet_leaf(name, &[ip.parse().unwrap()]);
        node(&server, name).check("POST", CSRS, csr(leaf, "kubernetes.io/kubelet-serving"), refusal).await;
    }
    grant(
        &server,
        "join",
        "system:bootstrappers",
        json!({"apiGroups": ["*"], "resources": ["certificatesigningrequests"], "verbs": ["create"]}),
    )
    .await;
    server.make(NODES, json!({"metadata": {"name": "plane", "labels": {"node-role.kubernetes.io/control-plane": ""}}})).await;
    server.make(NODES, json!({"metadata": {"name": "expired"}})).await;
    let token = User(&server, InProcessUser::new("system:bootstrap:abcdef", &["system:bootstrappers"]));
    for (name, refusal) in [("new", ""), ("expired", ""), ("a", "take over"), ("plane", "take over")] {
        let leaf = pki::Leaf::client(format!("system:node:{name}"), Some("system:nodes"));
        token.check("POST", CSRS, csr(leaf, "kubernetes.io/kube-apiserver-client-kubelet"), refusal).await;
    }
}

#[tokio::test]
async fn claim_status_needs_granular_permissions() {
    let server = cluster().await;
    let claims = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
    let claim =
        json!({"metadata": {"name": "c"}, "spec": {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}}});
    server.make(claims, claim).await;
    let rule = |resource: &str, verb: &str, name: &str| json!({"apiGroups": ["*"], "resources": [resource], "verbs": [verb], "resourceNames": [name]});
    grant(&server, "status", "drivers", rule("resourceclaims/status", "patch", "c")).await;
    grant(&server, "local", "drivers", rule("resourceclaims/driver", "associated-node:patch", "one.example")).await;
    let path = format!("{claims}/c/status");
    let device = |driver: &str| json!({"driver": driver, "pool": "p", "device": "d"});
    let results = ["one.example", "two.example"].map(|driver| merged(device(driver), json!({"request": "r"})));
    let allocation = json!({"status": {"allocation": {"devices": {"results": results},
        "nodeSelector": {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]}]}}}});
    let as_driver = async |node: &str, patch: &Value| {
        let headers = [
            ("content-type", "application/merge-patch+json"),
            ("impersonate-user", "system:serviceaccount:default:driver"),
            ("impersonate-group", "drivers"),
            ("impersonate-extra-authentication.kubernetes.io%2fnode-name", node),
        ];
        server.ask(http::Method::PATCH, &path, &headers, patch.to_string()).await.0
    };
    assert_eq!(as_driver("a", &allocation).await, 422);
    let scheduler = User(&server, InProcessUser::new("system:kube-scheduler", &[]));
    scheduler.check("PATCH", &path, allocation, "").await;
    let report = |driver: &str| json!({"status": {"devices": [device(driver)]}});
    scheduler.check("PATCH", &path, report("one.example"), r#"resource="resourceclaims/driver", verb="[arbitrary-node:patch]""#).await;
    for (node, driver, code) in [("b", "one.example", 422), ("a", "two.example", 422), ("a", "one.example", 200)] {
        assert_eq!(as_driver(node, &report(driver)).await, code, "{node} {driver}");
    }
    scheduler.check("PATCH", &path, json!({"status": {"allocation": null, "devices": null}}), "").await;
}
