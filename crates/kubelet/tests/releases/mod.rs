//! One node that changes its release and its gates while a pod keeps running.

use std::sync::Arc;

use api::release::Release;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kubelet::runtime::cri::channel;
use parking_lot::Mutex;
use plugins::podresources::GetPodResourcesRequest;
use plugins::podresources::pod_resources_lister_client::PodResourcesListerClient;
use plugins::pods::pods_client::PodsClient;
use plugins::pods::{EventType, GetPodRequest, ListPodsRequest, WatchPodsRequest};
use serde_json::{Value, json};
use stream::{upgrade, websocket};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{IMAGE, Node};

#[tokio::test(flavor = "multi_thread")]
async fn the_release_and_the_gates_decide_what_a_node_offers() {
    let (collector, spans) = recorder().await;
    let settings = json!({"address": "127.0.0.1", "authentication": {"anonymous": {"enabled": true}}, "authorization": {"mode": "AlwaysAllow"},
        "cpuManagerPolicy": "static", "reservedSystemCPUs": "0", "topologyManagerPolicy": "single-numa-node", "memoryManagerPolicy": "Static",
        "systemReserved": {"memory": "64Mi"}, "reservedMemory": [{"numaNode": 0, "limits": {"memory": "64Mi"}}],
        "tracing": {"endpoint": format!("127.0.0.1:{collector}"), "samplingRatePerMillion": 1_000_000}});
    let mut node = Node::start_with("releases", settings).await;
    let size = json!({"cpu": "1", "memory": "32Mi"});
    let container = json!({"name": "a", "command": ["httpd", "-f"], "resources": {"limits": size, "requests": size},
        "lifecycle": {"postStart": {"sleep": {"seconds": 1}}}});
    node.create_pod("kept", json!({"containers": [container]}));
    let container_id = async |node: &Node| node.wait_ready("kept").await["containerStatuses"][0]["containerID"].clone();
    let first = container_id(&node).await;

    restart(&mut node, 37).await;
    assert_eq!(status(&node)["declaredFeatures"][0], "ExtendWebSocketsToKubelet");
    pods_api(&node).await;
    recursive_read_only(&node).await;
    pinned_resources(&node, first.as_str().unwrap()).await;
    endpoints(&node).await;
    websockets(&node).await;
    image_volume(&node).await;
    refused_certificate(&node).await;
    node.until("spans arrive", || ["syncPod", "runtime.v1.RuntimeService/StartContainer"].iter().all(|name| spans.lock().contains(name)))
        .await;

    let off = ["ContainerCheckpoint", "DisableNodeKubeProxyVersion", "ExecProbeTimeout", "KubeletPodResourcesGet", "UserNamespacesSupport"];
    node.settings["featureGates"] = off.into_iter().map(|gate| (gate, false)).collect();
    restart(&mut node, 34).await;
    disabled_features(&node).await;
    assert_eq!(container_id(&node).await, first);
}

fn status(node: &Node) -> Value {
    node.api.get("/api/v1/nodes/test").unwrap_or_default()["status"].take()
}

async fn restart(node: &mut Node, minor: u8) {
    node.tasks.stop();
    node.tasks.join().await;
    let mut object = node.api.get("/api/v1/nodes/test").unwrap();
    object["forbidCreate"] = true.into();
    node.api.put("/api/v1/nodes/test", object);
    node.release = Release::of(minor);
    node.start_kubelet().await;
    node.until("the node has the new version", || status(node)["nodeInfo"]["kubeletVersion"] == node.release.git_version()).await;
}

/// An HTTP/1 and HTTP/2 server. Returns its port, and the headers and bodies that it has received.
async fn recorder() -> (u16, Arc<Mutex<String>>) {
    let (listener, seen) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(Mutex::new(String::new())));
    let result = (listener.local_addr().unwrap().port(), seen.clone());
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let (seen, headers) = (seen.clone(), format!("{:?}", request.headers()));
        async move {
            let body = request.into_body().collect().await?.to_bytes();
            seen.lock().push_str(&format!("{headers}{}", String::from_utf8_lossy(&body)));
            Ok::<_, hyper::Error>(Response::new(Empty::<Bytes>::new()))
        }
    });
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
            tokio::spawn(builder.serve_connection(TokioIo::new(stream), service.clone()).into_owned());
        }
    });
    result
}

async fn send(node: &Node, request: http::request::Builder) -> Response<Incoming> {
    let address = format!("127.0.0.1:{}", status(node)["daemonEndpoints"]["kubeletEndpoint"]["Port"]);
    let mut config = pki::tls::unverified_client_config(None).unwrap();
    config.alpn_protocols.clear();
    let tcp = TcpStream::connect(address).await.unwrap();
    let tls = tokio_rustls::TlsConnector::from(Arc::new(config)).connect("test".try_into().unwrap(), tcp).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(tls)).await.unwrap();
    tokio::spawn(connection.with_upgrades());
    sender.send_request(request.body(Empty::<Bytes>::new()).unwrap()).await.unwrap()
}

/// The status code and the body.
async fn text(node: &Node, request: http::request::Builder) -> String {
    let response = send(node, request).await;
    format!("{} {}", response.status().as_u16(), String::from_utf8_lossy(&response.collect().await.unwrap().to_bytes()))
}

async fn endpoints(node: &Node) {
    for (request, expected) in [
        (Request::get("/statusz"), "1.37"),
        (Request::get("/flagz"), "emulated-version"),
        (Request::get("/metrics"), r#"kubernetes_feature_enabled{name="ComponentFlagz",stage="BETA"}"#),
        (Request::delete("/logs/"), "405 "),
        (Request::post("/checkpoint/default/none/a"), "404 pod does not exist"),
        (Request::post("/checkpoint/default/kept/b"), "404 container b does not exist"),
        (Request::post("/checkpoint/default/kept/a?timeout=x"), "404 cannot parse"),
    ] {
        let response = text(node, request).await;
        assert!(response.contains(expected), "{expected}: {response}");
    }
    let response = text(node, Request::post("/checkpoint/default/kept/a?timeout=20")).await;
    if let Some(body) = response.strip_prefix("200 ") {
        assert!(std::fs::metadata(serde_json::from_str::<Value>(body).unwrap()["items"][0].as_str().unwrap()).unwrap().len() > 0);
    } else {
        assert!(response.starts_with("500 checkpointing of default/kept/a failed (rpc error"), "{response}");
        eprintln!("SKIPPED: a checkpoint's archive needs containerd 2 and CRIU: {response}");
    }
}

async fn websockets(node: &Node) {
    let open = async |path: &str, protocol| {
        let mut request = Request::get(path);
        upgrade::ask_for_websocket(request.headers_mut().unwrap(), protocol);
        let response = send(node, request).await;
        assert_eq!(response.headers()[upgrade::SEC_WEBSOCKET_PROTOCOL], protocol);
        TokioIo::new(hyper::upgrade::on(response).await.unwrap())
    };
    let exec = open("/exec/default/kept/a?command=busybox&command=wc&command=-c&input=1&output=1", upgrade::V5_CHANNEL).await;
    let (mut sender, mut receiver) = websocket::client(exec).await;
    sender.send(websocket::STDIN, b"plum").await.unwrap();
    sender.send(websocket::CLOSE, &[websocket::STDIN]).await.unwrap();
    while receiver.next().await.unwrap().unwrap() != websocket::Incoming::Data(websocket::STDOUT, "4\n".into()) {}

    let (near, far) = tokio::io::duplex(1 << 16);
    let tunnel = open("/portForward/default/kept", upgrade::PORT_FORWARD_TUNNEL).await;
    tokio::spawn(stream::translate::tunnel_to_server(Box::new(tunnel), Box::new(far)));
    let session = stream::spdy::Session::client(near, &node.tasks);
    let _errors = session.open(&[("streamType", "error"), ("port", "80"), ("requestID", "0")]).await.unwrap();
    let mut data = session.open(&[("streamType", "data"), ("port", "80"), ("requestID", "0")]).await.unwrap();
    data.sender().send("GET / HTTP/1.0\r\n\r\n".into()).await.unwrap();
    assert!(data.next().await.unwrap().starts_with(b"HTTP/1."));
}

fn pods_client(node: &Node) -> PodsClient<tonic::transport::Channel> {
    PodsClient::new(channel(node.containerd.dir.join("kubelet/pods-api/pods-api.sock")))
}

async fn pods_api(node: &Node) {
    let mut client = pods_client(node);
    let pod_uid = node.pod("kept")["metadata"]["uid"].as_str().unwrap().to_owned();
    let pod = client.get_pod(GetPodRequest { pod_uid }).await.unwrap().into_inner().pod;
    assert!(["\n\x04kept", "\n\x07Running"].iter().all(|field| String::from_utf8_lossy(&pod).contains(field)));
    assert_eq!(client.list_pods(ListPodsRequest {}).await.unwrap().into_inner().pods.len(), 1);
    assert_eq!(client.get_pod(GetPodRequest::default()).await.unwrap_err().code(), tonic::Code::NotFound);
    let mut watch = client.watch_pods(WatchPodsRequest {}).await.unwrap().into_inner();
    let container = json!({"name": "a", "command": ["true"]});
    node.create_pod("brief", json!({"containers": [container], "restartPolicy": "Never"}));
    node.wait("brief", "complete", |status| status["phase"] == "Succeeded").await;
    node.api.delete(&Node::pod_path("brief"), 0);
    for expected in [EventType::Added, EventType::InitialSyncComplete, EventType::Added, EventType::Modified, EventType::Deleted] {
        let arrives = async { while watch.message().await.unwrap().unwrap().r#type() != expected {} };
        tokio::time::timeout(std::time::Duration::from_secs(60), arrives).await.unwrap_or_else(|_| panic!("no {expected:?} event"));
    }
}

async fn pod_resources(node: &Node, pod: &str) -> Result<plugins::podresources::ContainerResources, tonic::Status> {
    let mut client = PodResourcesListerClient::new(channel(node.containerd.dir.join("kubelet/pod-resources/kubelet.sock")));
    let request = GetPodResourcesRequest { pod_name: pod.into(), pod_namespace: "default".into() };
    Ok(client.get(request).await?.into_inner().pod_resources.unwrap().containers.remove(0))
}

async fn pinned_resources(node: &Node, container_id: &str) {
    assert!(pod_resources(node, "rro").await.unwrap_err().message().contains("not found"), "a completed pod is listed");
    let resources = pod_resources(node, "kept").await.unwrap();
    assert_eq!(resources.memory[0].size, 32 << 20);
    let info: Value =
        serde_json::from_str(&node.containerd.ctr(&["containers", "info", container_id.rsplit('/').next().unwrap()])).unwrap();
    let cpu = &info["Spec"]["linux"]["resources"]["cpu"];
    assert_eq!(cpu["cpus"], resources.cpu_ids[0].to_string());
    assert_eq!(cpu["mems"], resources.memory[0].topology.as_ref().unwrap().nodes[0].id.to_string());
    assert_eq!(cpu["quota"], -1);
}

async fn recursive_read_only(node: &Node) {
    let volume = node.containerd.dir.join("volume");
    std::fs::create_dir_all(volume.join("inner")).unwrap();
    host::mounts::mount_tmpfs(&volume.join("inner"), None).unwrap();
    let mount = json!({"name": "v", "mountPath": "/v", "readOnly": true, "recursiveReadOnly": "IfPossible"});
    let container = json!({"name": "a", "command": ["touch", "/v/inner/file"], "volumeMounts": [mount]});
    node.create_pod(
        "rro",
        json!({"containers": [container], "restartPolicy": "Never", "volumes": [{"name": "v", "hostPath": {"path": volume}}]}),
    );
    let ended = node.wait("rro", "complete", |status| status["phase"] == "Succeeded" || status["phase"] == "Failed").await;
    let is_supported = status(node)["runtimeHandlers"][0]["features"]["recursiveReadOnlyMounts"] == true;
    assert_eq!(ended["containerStatuses"][0]["volumeMounts"][0]["recursiveReadOnly"], if is_supported { "Enabled" } else { "Disabled" });
    assert_eq!(volume.join("inner/file").exists(), !is_supported);
}

fn image_volume_pod() -> Value {
    let container = json!({"name": "a", "command": ["ls", "/v/bin/sh"], "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    json!({"containers": [container], "restartPolicy": "Never", "volumes": [{"name": "v", "image": {"reference": IMAGE}}]})
}

async fn image_volume(node: &Node) {
    if status(node)["nodeInfo"]["containerRuntimeVersion"].as_str() < Some("containerd://2.1") {
        return eprintln!("SKIPPED: image volumes need containerd 2.1");
    }
    node.create_pod("mounted", image_volume_pod());
    node.wait("mounted", "complete", |status| status["phase"] == "Succeeded").await;
}

async fn refused_certificate(node: &Node) {
    let path = "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests/generated";
    node.api.put("/api/v1/namespaces/default/serviceaccounts/default", json!({"apiVersion": "v1", "kind": "ServiceAccount"}));
    let source = json!({"podCertificate": {"signerName": "example.com/a", "keyType": "ECDSAP256", "keyPath": "key"}});
    let container = json!({"name": "a", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    node.create_pod("denied", json!({"containers": [container], "volumes": [{"name": "v", "projected": {"sources": [source]}}]}));
    node.until("a certificate is requested", || node.api.get(path).is_some()).await;
    let mut request = node.api.get(path).unwrap();
    assert_eq!(request["metadata"]["ownerReferences"][0]["name"], "denied");
    request["status"] = json!({"conditions": [{"type": "Denied", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}]});
    node.api.put(path, request);
    // A second request would fail with another message, because its name is taken.
    let is_repeated = |event: &Value| event.to_string().contains("was denied") && event["count"].as_u64() > Some(1);
    node.until("the refusal is remembered", || node.api.find("/events/").iter().any(is_repeated)).await;
    node.api.delete(&Node::pod_path("denied"), 0);
}

async fn disabled_features(node: &Node) {
    node.until("no features are declared", || status(node)["declaredFeatures"].is_null()).await;
    assert_eq!(status(node)["nodeInfo"]["kubeProxyVersion"], "v1.34.0");
    for request in [Request::get("/flagz"), Request::post("/checkpoint/default/kept/a")] {
        assert!(text(node, request).await.starts_with("404 404"));
    }
    assert!(pods_client(node).list_pods(ListPodsRequest {}).await.is_err());
    assert!(pod_resources(node, "kept").await.unwrap_err().message().contains("disabled"));

    let (port, requests) = recorder().await;
    let get = json!({"httpGet": {"host": "127.0.0.1", "port": port}});
    let slow = json!({"exec": {"command": ["sleep", "2"]}, "timeoutSeconds": 1});
    node.create_pod(
        "probed",
        json!({"containers": [{"name": "a", "readinessProbe": slow, "livenessProbe": get, "lifecycle": {"postStart": get}}]}),
    );
    node.create_pod("users", json!({"containers": [{"name": "a"}], "hostUsers": false}));
    node.create_pod("image", image_volume_pod());
    let container = json!({"name": "a", "image": IMAGE, "envFrom": [{"secretRef": {"name": "word"}}]});
    let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "reader"}, "spec": {"containers": [container]}});
    std::fs::write(node.containerd.dir.join("manifests/reader.json"), manifest.to_string()).unwrap();
    for expected in ["\"UserNamespacesSupport\" is disabled", "no volume plugin matched", "static pods may not reference secrets"] {
        node.until(expected, || node.events().iter().any(|event| event.contains(expected))).await;
    }
    node.wait_ready("probed").await;
    node.until("both user agents arrive", || ["kube-probe/1.34", "kube-lifecycle/1.34"].iter().all(|name| requests.lock().contains(name)))
        .await;
}
