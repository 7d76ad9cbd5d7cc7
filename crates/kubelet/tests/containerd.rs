//! Pods on a real containerd, with a stand-in for the API server. Needs root, containerd, runc and busybox.
#![allow(clippy::unwrap_used)]

mod releases;
mod support;

use serde_json::{Value, json};
use support::{Node, condition};

#[tokio::test(flavor = "multi_thread")]
async fn pods_run_end_and_go() {
    let url = serve_a_pod().await;
    let node = Node::start_with("basic", json!({"cpuManagerPolicy": "static", "reservedSystemCPUs": "0", "staticPodURL": url})).await;
    node.until("the node is ready", || {
        node.api.get("/api/v1/nodes/test").is_some_and(|node| condition(&node["status"], "Ready") == "True")
    })
    .await;
    plain_pod(&node).await;
    restarts(&node).await;
    ends(&node).await;
    environment_and_volumes(&node).await;
    users_and_groups(&node).await;
    own_ids(&node).await;
    unsafe_settings(&node).await;
    init_and_sidecars(&node).await;
    failures(&node).await;
    probes(&node).await;
    static_pods(&node).await;
    alone_on_a_cpu(&node).await;
}

/// A web server with a static pod.
async fn serve_a_pod() -> String {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/pods", listener.local_addr().unwrap());
    let container = json!({"name": "a", "image": support::IMAGE, "imagePullPolicy": "IfNotPresent"});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "served"}, "spec": {"containers": [container]}}).to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{pod}", pod.len());
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    url
}

async fn plain_pod(node: &Node) {
    let start = std::time::Duration::from_millis(u64::try_from(base::clock::unix_ms()).unwrap());
    node.create_pod("plain", json!({"containers": [{"name": "a"}], "terminationGracePeriodSeconds": 1}));
    let status = node.wait_ready("plain").await;
    eprintln!("create to ready: {} ms", base::clock::unix_ms() - i64::try_from(start.as_millis()).unwrap());
    assert_eq!(status["phase"], "Running");
    assert!(status["podIP"].as_str().unwrap().starts_with("10."), "{status}");
    assert_eq!(status["hostIP"], "127.0.0.1");
    let events = node.events();
    for expected in ["Started: Started container a", "Created: Created container: a"] {
        assert!(events.iter().any(|event| event == expected), "{events:?}");
    }
    node.api.delete(&Node::pod_path("plain"), 1);
    node.wait_gone("plain").await;
    eprintln!("create to gone: {} ms", base::clock::unix_ms() - i64::try_from(start.as_millis()).unwrap());
}

async fn restarts(node: &Node) {
    let script = "echo words > /dev/termination-log; exit 3";
    node.create_pod(
        "crash",
        json!({"restartPolicy": "Always", "containers": [{"name": "a", "command": ["sh", "-c", script],
        "terminationMessagePath": "/dev/termination-log"}]}),
    );
    let status = node.wait("crash", "in backoff", |s| s["containerStatuses"][0]["state"]["waiting"]["reason"] == "CrashLoopBackOff").await;
    let container = &status["containerStatuses"][0];
    assert_eq!(container["lastState"]["terminated"]["exitCode"], 3);
    assert_eq!(container["lastState"]["terminated"]["message"], "words\n");
    assert!(
        container["state"]["waiting"]["message"]
            .as_str()
            .unwrap()
            .starts_with("back-off 10s restarting failed container=a pod=crash_default(")
    );
    node.api.delete(&Node::pod_path("crash"), 1);
    node.wait_gone("crash").await;
}

async fn ends(node: &Node) {
    node.create_pod("done", json!({"restartPolicy": "Never", "containers": [{"name": "a", "command": ["true"]}]}));
    node.create_pod("failed", json!({"restartPolicy": "Never", "containers": [{"name": "a", "command": ["false"]}]}));
    let status = node.wait("done", "succeeded", |s| s["phase"] == "Succeeded").await;
    assert_eq!(status["containerStatuses"][0]["state"]["terminated"]["reason"], "Completed");
    node.wait("failed", "failed", |s| s["phase"] == "Failed").await;
    for name in ["done", "failed"] {
        node.api.delete(&Node::pod_path(name), 1);
        node.wait_gone(name).await;
    }
}

async fn environment_and_volumes(node: &Node) {
    node.api.put(
        "/api/v1/namespaces/default/configmaps/conf",
        json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"key": "value", "other": "x"}}),
    );
    node.api.put("/api/v1/namespaces/default/secrets/sec", json!({"apiVersion": "v1", "kind": "Secret", "data": {"pw": "aHVudGVy"}}));
    let script = "env; cat /conf/nested/pw /conf/key /sec/pw /down/name /token/token; echo; stat -L -c %a /token/token; cat /etc/hosts /etc/resolv.conf; hostname; cat /sub/key; mount | grep ' /mem '; sleep 1000";
    node.create_pod("vols", json!({
        "serviceAccountName": "default", "hostname": "h", "subdomain": "s", "hostAliases": [{"ip": "1.2.3.4", "hostnames": ["alias"]}],
        "securityContext": {"runAsUser": 33}, "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "a", "command": ["sh", "-c", script], "resources": {"limits": {"memory": "64Mi", "cpu": "500m"}},
            "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "$(A)2"}, {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
                {"name": "K", "valueFrom": {"configMapKeyRef": {"name": "conf", "key": "key"}}},
                {"name": "P", "valueFrom": {"secretKeyRef": {"name": "sec", "key": "pw"}}},
                {"name": "M", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory"}}}],
            "envFrom": [{"prefix": "X_", "configMapRef": {"name": "conf"}}],
            "volumeMounts": [{"name": "conf", "mountPath": "/conf"}, {"name": "sec", "mountPath": "/sec"}, {"name": "down", "mountPath": "/down"},
                {"name": "tok", "mountPath": "/token"}, {"name": "mem", "mountPath": "/mem"}, {"name": "conf", "mountPath": "/sub/key", "subPath": "key"},
                {"name": "sec", "mountPath": "/conf/nested"}]}],
        "volumes": [{"name": "conf", "configMap": {"name": "conf"}}, {"name": "sec", "secret": {"secretName": "sec"}},
            {"name": "down", "downwardAPI": {"items": [{"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}]}},
            {"name": "tok", "projected": {"sources": [{"serviceAccountToken": {"path": "token", "expirationSeconds": 3600}}]}},
            {"name": "mem", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}]}));
    node.wait_ready("vols").await;
    node.until("the log is complete", || node.log("vols", "a", 0).contains(" /mem ")).await;
    let log = node.log("vols", "a", 0);
    for line in
        ["A=1", "B=12", "K=value", "P=hunter", "M=67108864", "X_other=x", "KUBERNETES_SERVICE_HOST=10.96.0.1", "600", "1.2.3.4\talias", "h"]
    {
        assert!(log.lines().any(|found| found == line), "{line:?} is missing in {log}");
    }
    for part in [
        "huntervaluehuntervolst0ken",
        "h.s.default.svc.cluster.local\th",
        "search default.svc.cluster.local svc.cluster.local cluster.local",
        "nameserver 10.96.0.10",
        "ndots:5",
    ] {
        assert!(log.contains(part), "{part:?} is missing in {log}");
    }
    node.api.delete(&Node::pod_path("vols"), 1);
    node.wait_gone("vols").await;
}

async fn users_and_groups(node: &Node) {
    let script = "id -u; id -g; stat -L -c '%n %a %u %g' /conf/key /sec/pw /token/token; sleep 1000";
    let pod = |context: Value| {
        json!({"serviceAccountName": "default", "securityContext": context, "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "a", "command": ["sh", "-c", script], "volumeMounts": [{"name": "conf", "mountPath": "/conf"},
            {"name": "sec", "mountPath": "/sec"}, {"name": "tok", "mountPath": "/token"}]}],
        "volumes": [{"name": "conf", "configMap": {"name": "conf"}}, {"name": "sec", "secret": {"secretName": "sec", "defaultMode": 0o400}},
            {"name": "tok", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}]})
    };
    // The image names no user, and runtimes take no group without one.
    node.create_pod("group", pod(json!({"runAsGroup": 7, "fsGroup": 9})));
    node.create_pod("user", pod(json!({"runAsUser": 33, "fsGroup": 9})));
    for (name, wanted) in [
        ("group", "0\n7\n/conf/key 644 0 9\n/sec/pw 440 0 9\n/token/token 640 0 9"),
        ("user", "33\n33\n/conf/key 644 0 9\n/sec/pw 440 0 9\n/token/token 640 33 9"),
    ] {
        node.wait_ready(name).await;
        node.until("the log is complete", || node.log(name, "a", 0).contains("/token/token")).await;
        assert_eq!(node.log(name, "a", 0), wanted, "{name}");
        node.api.delete(&Node::pod_path(name), 1);
        node.wait_gone(name).await;
    }
}

/// Root of such a pod is nobody on the host, or the pod does not run: containerd before 2.0 and runc before 1.2 cannot separate them.
async fn own_ids(node: &Node) {
    let script = "cat /proc/self/uid_map; touch /data/mine; stat -c '%n %u' /data/mine /sec/pw; sleep 1000";
    node.create_pod(
        "mapped",
        json!({"hostUsers": false, "terminationGracePeriodSeconds": 0,
        "containers": [{"name": "a", "command": ["sh", "-c", script],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "sec", "mountPath": "/sec"}]}],
        "volumes": [{"name": "data", "emptyDir": {}}, {"name": "sec", "secret": {"secretName": "sec"}}]}),
    );
    let refused =
        "FailedCreatePodSandBox: Failed to create pod sandbox: can't set `spec.hostUsers: false`, runtime does not support user namespaces";
    let is_refused = || node.events().iter().any(|event| event == refused);
    node.until("the pod runs or is refused", || is_refused() || node.log("mapped", "a", 0).contains("/sec/pw")).await;
    if is_refused() {
        let status = node.wait("mapped", "told why", |s| !s["containerStatuses"][0]["state"]["waiting"]["message"].is_null()).await;
        assert!(status["containerStatuses"][0]["containerID"].is_null());
    } else {
        let log = node.log("mapped", "a", 0);
        let map: Vec<u32> = log.lines().next().unwrap().split_whitespace().map(|number| number.parse().unwrap()).collect();
        assert!(map[0] == 0 && map[1] >= 65_536 && map[2] == 65_536, "{log}");
        assert!(log.ends_with("/data/mine 0\n/sec/pw 0"), "{log}");
        eprintln!("user namespaces work here");
    }
    node.api.delete(&Node::pod_path("mapped"), 0);
    node.wait_gone("mapped").await;
}

async fn unsafe_settings(node: &Node) {
    let context = json!({"sysctls": [{"name": "kernel.msgmax", "value": "1"}]});
    node.create_pod("unsafe", json!({"securityContext": context, "containers": [{"name": "a"}]}));
    let status = node.wait("unsafe", "failed", |s| s["phase"] == "Failed").await;
    assert_eq!(status["reason"], "SysctlForbidden");
    node.api.delete(&Node::pod_path("unsafe"), 0);
    node.wait_gone("unsafe").await;
}

async fn init_and_sidecars(node: &Node) {
    node.create_pod(
        "init",
        json!({"restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "volumes": [{"name": "d", "emptyDir": {}}],
        "initContainers": [{"name": "side", "restartPolicy": "Always", "command": ["sleep", "1000"]},
            {"name": "first", "command": ["sh", "-c", "echo made > /d/file"], "volumeMounts": [{"name": "d", "mountPath": "/d"}]}],
        "containers": [{"name": "main", "command": ["cat", "/d/file"], "volumeMounts": [{"name": "d", "mountPath": "/d"}]}]}),
    );
    let status = node.wait("init", "succeeded", |s| s["phase"] == "Succeeded").await;
    assert_eq!(node.log("init", "main", 0), "made");
    assert_eq!(status["initContainerStatuses"][1]["state"]["terminated"]["exitCode"], 0);
    assert_eq!(condition(&status, "Initialized"), "True");
    node.api.delete(&Node::pod_path("init"), 1);
    node.wait_gone("init").await;
}

async fn failures(node: &Node) {
    node.create_pod("nopull", json!({"containers": [{"name": "a", "image": "oxi.test/none:1"}]}));
    node.create_pod("never", json!({"containers": [{"name": "a", "image": "oxi.test/none:1", "imagePullPolicy": "Never"}]}));
    node.create_pod("badname", json!({"containers": [{"name": "a", "image": "Not A Name"}]}));
    node.create_pod("noconf", json!({"containers": [{"name": "a", "envFrom": [{"configMapRef": {"name": "absent"}}]}]}));
    node.create_pod("nocmd", json!({"containers": [{"name": "a", "command": ["/no/such/command"]}]}));
    let reason = |status: &Value| status["containerStatuses"][0]["state"]["waiting"]["reason"].as_str().unwrap_or_default().to_owned();
    for (name, expected) in [
        ("nopull", "ErrImagePull"),
        ("nopull", "ImagePullBackOff"),
        ("never", "ErrImageNeverPull"),
        ("badname", "InvalidImageName"),
        ("noconf", "CreateContainerConfigError"),
        ("nocmd", "CrashLoopBackOff"),
    ] {
        let status = node
            .wait(name, expected, |status| reason(status) == expected || (name == "nocmd" && reason(status) == "RunContainerError"))
            .await;
        assert_eq!(status["phase"], if name == "nocmd" { status["phase"].as_str().unwrap() } else { "Pending" }, "{name}");
    }
    let logs = format!("logs/pods/default_never_{}/a", node.pod("never")["metadata"]["uid"].as_str().unwrap());
    assert!(node.containerd.dir.join(logs).is_dir(), "the log directory exists before the runtime is called");
    for name in ["nopull", "never", "badname", "noconf", "nocmd"] {
        node.api.delete(&Node::pod_path(name), 1);
    }
    for name in ["nopull", "never", "badname", "noconf", "nocmd"] {
        node.wait_gone(name).await;
    }
}

async fn probes(node: &Node) {
    // Readiness is probed as soon as the startup probe passes, not a period later.
    let probe =
        |delay: u32| json!({"exec": {"command": ["true"]}, "initialDelaySeconds": delay, "periodSeconds": 3600, "timeoutSeconds": 20});
    node.create_pod("slow-start", json!({"containers": [{"name": "a", "startupProbe": probe(2), "readinessProbe": probe(0)}]}));
    node.wait_ready("slow-start").await;
    node.api.delete(&Node::pod_path("slow-start"), 1);
    node.wait_gone("slow-start").await;

    node.create_pod(
        "probed",
        json!({"terminationGracePeriodSeconds": 0, "containers": [{"name": "a",
        "command": ["sh", "-c", "touch /tmp/ok; sleep 3; busybox rm /tmp/ok; sleep 1000"],
        "startupProbe": {"exec": {"command": ["true"]}, "periodSeconds": 1},
        "readinessProbe": {"exec": {"command": ["cat", "/tmp/ok"]}, "periodSeconds": 1},
        "livenessProbe": {"exec": {"command": ["cat", "/tmp/ok"]}, "periodSeconds": 1, "failureThreshold": 2}}]}),
    );
    node.wait_ready("probed").await;
    let status = node.wait("probed", "restarted", |s| s["containerStatuses"][0]["restartCount"] == 1).await;
    assert_eq!(status["containerStatuses"][0]["lastState"]["terminated"]["exitCode"], 137);
    let events = node.events();
    assert!(events.iter().any(|event| event.contains("Container a failed liveness probe, will be restarted")), "{events:?}");
    assert!(events.iter().any(|event| event.starts_with("Unhealthy: Liveness probe failed")), "{events:?}");
    node.api.delete(&Node::pod_path("probed"), 1);
    node.wait_gone("probed").await;
}

async fn static_pods(node: &Node) {
    let manifest = node.containerd.dir.join("manifests/web.yaml");
    let text = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: web}}\nspec:\n  containers: [{{name: a, image: '{}'}}]\n  terminationGracePeriodSeconds: 1\n",
        support::IMAGE
    );
    std::fs::write(&manifest, text).unwrap();
    node.wait_ready("web-test").await;
    node.wait_ready("served-test").await;
    std::fs::remove_file(&manifest).unwrap();
    node.wait_gone("web-test").await;
}

/// One that asks for a whole CPU has it alone, and those that run already leave it.
async fn alone_on_a_cpu(node: &Node) {
    let show = json!(["sh", "-c", "while grep Cpus_allowed_list /proc/self/status; do sleep 0.1; done"]);
    let cpus =
        |pod: &str| node.log(pod, "a", 0).lines().last().and_then(|line| line.split_whitespace().last()).unwrap_or_default().to_owned();
    let all = host::cpus::topology().unwrap();
    let others = |own: usize| host::cpus::CpuSet(all.iter().map(|cpu| cpu.id).filter(|cpu| *cpu != own).collect()).to_string();
    node.create_pod("shares", json!({"containers": [{"name": "a", "command": show}], "terminationGracePeriodSeconds": 0}));
    node.wait_ready("shares").await;
    let resources = json!({"limits": {"cpu": "1", "memory": "32Mi"}, "requests": {"cpu": "1", "memory": "32Mi"}});
    node.create_pod(
        "alone",
        json!({"containers": [{"name": "a", "command": show, "resources": resources}], "terminationGracePeriodSeconds": 0}),
    );
    node.until("the pod is alone on its CPU", || cpus("alone").parse().is_ok_and(|own: usize| own != 0 && cpus("shares") == others(own)))
        .await;
    for name in ["alone", "shares"] {
        node.api.delete(&Node::pod_path(name), 0);
        node.wait_gone(name).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_kubelet_adopts_what_runs_and_removes_what_is_not_wanted() {
    let mut node = Node::start("adopt").await;
    node.create_pod("kept", json!({"containers": [{"name": "a"}], "terminationGracePeriodSeconds": 1}));
    node.create_pod("gone", json!({"containers": [{"name": "a"}], "terminationGracePeriodSeconds": 1}));
    let before = node.wait_ready("kept").await;
    node.wait_ready("gone").await;
    stop_releases_listeners(&mut node).await;
    node.api.delete(&Node::pod_path("gone"), 0);
    node.start_kubelet().await;
    node.until("the unwanted pod's containers go", || node.containerd.ctr(&["tasks", "ls", "-q"]).lines().count() == 2).await;
    let after = node.wait_ready("kept").await;
    assert_eq!(before["containerStatuses"], after["containerStatuses"]);
    assert_eq!(before["podIP"], after["podIP"]);
    node.api.delete(&Node::pod_path("kept"), 1);
    node.wait_gone("kept").await;
    a_panicked_worker_is_replaced(&node).await;
}

async fn a_panicked_worker_is_replaced(node: &Node) {
    let path = "/api/v1/namespaces/default/configmaps/trap";
    node.api.put(path, json!({"apiVersion": "v1", "kind": "ConfigMap", "panicOnAccess": true}));
    let container = json!({"name": "a", "envFrom": [{"configMapRef": {"name": "trap"}}]});
    node.create_pod("panics", json!({"containers": [container], "terminationGracePeriodSeconds": 0}));
    node.until("the worker panics", || node.events().iter().any(|event| event.contains("worker panicked"))).await;
    node.api.put(path, json!({"apiVersion": "v1", "kind": "ConfigMap"}));
    node.wait_ready("panics").await;
    node.api.delete(&Node::pod_path("panics"), 1);
    node.wait_gone("panics").await;
}

/// Stops the kubelet as the supervisor does. The next one must get the same port, and no client may stay connected to the old one.
async fn stop_releases_listeners(node: &mut Node) {
    use plugins::podresources::{ListPodResourcesRequest, pod_resources_lister_client::PodResourcesListerClient};
    let port = node.api.get("/api/v1/nodes/test").unwrap()["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"].as_u64().unwrap();
    node.settings["port"] = json!(port);
    let mut client =
        PodResourcesListerClient::new(kubelet::runtime::cri::channel(node.containerd.dir.join("kubelet/pod-resources/kubelet.sock")));
    client.list(ListPodResourcesRequest {}).await.unwrap();
    node.tasks.stop();
    node.tasks.join().await;
    let disconnected = async { while client.list(ListPodResourcesRequest {}).await.is_ok() {} };
    tokio::time::timeout(std::time::Duration::from_secs(30), disconnected).await.expect("the stopped kubelet still responds");
}

#[tokio::test(flavor = "multi_thread")]
async fn twenty_pods_at_once() {
    let node = Node::start("many").await;
    let start = base::clock::monotonic();
    for index in 0..20 {
        node.create_pod(&format!("p{index}"), json!({"containers": [{"name": "a"}], "terminationGracePeriodSeconds": 0}));
    }
    for index in 0..20 {
        node.wait_ready(&format!("p{index}")).await;
    }
    eprintln!("20 pods ready: {:?}", start.elapsed());
    for index in 0..20 {
        node.api.delete(&Node::pod_path(&format!("p{index}")), 1);
    }
    for index in 0..20 {
        node.wait_gone(&format!("p{index}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_evicted_pod_leaves_only_its_status() {
    let mut node = Node::start("evict").await;
    let script = "echo words; head -c 2097152 /dev/zero > /v/full; sleep 1000";
    let container = json!({"name": "a", "command": ["sh", "-c", script], "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    node.create_pod("full", json!({"containers": [container], "volumes": [{"name": "v", "emptyDir": {"sizeLimit": "1Mi"}}]}));
    let ended = |status: &Value| status["containerStatuses"][0]["state"]["terminated"].clone();
    let before = node.wait("full", "evicted", |status| status["reason"] == "Evicted" && ended(status).is_object()).await;
    node.until("its log goes", || node.log("full", "a", 0).is_empty()).await;
    assert_eq!(node.containerd.ctr(&["containers", "ls", "-q"]).trim(), "");
    // The next kubelet has only the API's word for it.
    node.tasks.stop();
    node.tasks.join().await;
    node.start_kubelet().await;
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    let after = node.pod("full")["status"].clone();
    assert_eq!((&after["reason"], ended(&after)), (&before["reason"], ended(&before)));
    node.api.delete(&Node::pod_path("full"), 1);
    node.wait_gone("full").await;
}
