//! The metrics API out of a played kubelet's counters, and its place taken by another server.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use apiserver::{ApiServer, Options, Service};
use bytes::Bytes;
use client::InProcessUser;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use store::{Engine, EngineOptions};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt;

const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const API: &str = "/apis/metrics.k8s.io/v1beta1";
const SERVICE: &str = "/apis/apiregistration.k8s.io/v1/apiservices/v1beta1.metrics.k8s.io";

struct Setup {
    service: Service,
    tasks: base::Tasks,
    /// How often the kubelet was asked.
    asked: Arc<AtomicU64>,
    _folder: tempfile::TempDir,
}

impl Drop for Setup {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

/// Each answer is two seconds later than the one before; the node used a whole processor in them, the container a quarter.
fn counters(round: u64) -> String {
    let at = 1_000_000_000 + round * 2000;
    let of = "{container=\"c\",namespace=\"default\",pod=\"p\"}";
    format!(
        "container_cpu_usage_seconds_total{of} {} {at}\ncontainer_memory_working_set_bytes{of} 1048576 {at}\n\
         container_start_time_seconds{of} 5\nnode_cpu_usage_seconds_total {} {at}\nnode_memory_working_set_bytes 4096 {at}\n",
        10.0 + 0.5 * round as f64,
        50 + 2 * round,
    )
}

async fn setup() -> Setup {
    let (tasks, asked) = (base::Tasks::new(), Arc::new(AtomicU64::new(0)));
    let folder = tempfile::tempdir().unwrap();
    let authority = pki::Authority::create("ca", base::clock::now()).unwrap();
    let ca = folder.path().join("ca.crt");
    std::fs::write(&ca, &authority.certificate_pem).unwrap();
    let (cert, key) = authority.issue(&pki::Leaf::server("kubelet", vec![], vec![LOCAL]), base::clock::now()).unwrap();
    let (cert_file, key_file) = (folder.path().join("tls.crt"), folder.path().join("tls.key"));
    std::fs::write(&cert_file, cert).unwrap();
    std::fs::write(&key_file, key.to_pem()).unwrap();
    let serving = pki::tls::ServingCertificate::load(cert_file, key_file).unwrap();
    let config = pki::tls::server_config(serving, pki::tls::ClientAuth::Request).unwrap();
    let listener = TcpListener::bind((LOCAL, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let count = asked.clone();
    tasks.spawn("kubelet", async move {
        let acceptor = TlsAcceptor::from(Arc::new(config));
        while let Ok((stream, _)) = listener.accept().await {
            let stream = acceptor.accept(stream).await.unwrap();
            let count = count.clone();
            let answer = move |request: Request<Incoming>| {
                assert_eq!(request.uri().path(), "/metrics/resource");
                let round = count.fetch_add(1, Ordering::SeqCst);
                std::future::ready(Ok::<_, std::convert::Infallible>(Response::new(Full::new(Bytes::from(counters(round))))))
            };
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(answer)));
        }
    });
    let options = Options { kubelet_certificate_authority: Some(ca), ..Options::default() };
    let server = ApiServer::for_tests(options, Arc::new(Engine::in_memory(EngineOptions::default(), &tasks))).unwrap();
    server.start(&tasks).await.unwrap();
    let setup = Setup { service: server.service(), tasks, asked, _folder: folder };
    let status =
        json!({"addresses": [{"type": "InternalIP", "address": "127.0.0.1"}], "daemonEndpoints": {"kubeletEndpoint": {"Port": port}}});
    setup.make("/api/v1/nodes", json!({"metadata": {"name": "n", "labels": {"size": "s"}}, "status": status})).await;
    for (name, phase) in [("p", "Running"), ("waits", "Pending")] {
        let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}]});
        let pod = json!({"metadata": {"name": name, "labels": {"app": name}}, "spec": spec});
        let mut pod = setup.make("/api/v1/namespaces/default/pods", pod).await;
        pod["status"] = json!({"phase": phase});
        let (code, changed) = setup.ask(Method::PUT, &format!("/api/v1/namespaces/default/pods/{name}/status"), "", pod).await;
        assert_eq!(code, 200, "{changed}");
    }
    // Metrics are made from the cache, and a list waits for that.
    assert_eq!(setup.get("/api/v1/pods").await.0, 200);
    setup
}

impl Setup {
    async fn ask(&self, method: Method, path: &str, accept: &str, body: Value) -> (u16, Value) {
        let accept = if accept.is_empty() { "application/json" } else { accept };
        let text = if body.is_null() { String::new() } else { body.to_string() };
        let request = Request::builder().method(method).uri(path).header("content-type", "application/json").header("accept", accept);
        let mut request = request.body(Full::new(Bytes::from(text))).unwrap();
        request.extensions_mut().insert(InProcessUser::new("root", &["system:masters"]));
        let (parts, body) = self.service.clone().oneshot(request).await.unwrap().into_parts();
        (parts.status.as_u16(), serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap_or(Value::Null))
    }

    async fn get(&self, path: &str) -> (u16, Value) {
        self.ask(Method::GET, path, "", Value::Null).await
    }

    async fn make(&self, path: &str, body: Value) -> Value {
        let (code, made) = self.ask(Method::POST, path, "", body).await;
        assert_eq!(code, 201, "{path}: {made}");
        made
    }

    async fn table(&self, path: &str) -> Value {
        self.ask(Method::GET, path, "application/json;as=Table;v=v1;g=meta.k8s.io,application/json", Value::Null).await.1
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_nodes_and_pods_use() {
    let setup = setup().await;
    assert_eq!(setup.asked.load(Ordering::SeqCst), 0, "nobody wants to know");
    let (code, nodes) = setup.get(&format!("{API}/nodes")).await;
    assert_eq!((code, &nodes["kind"], &nodes["apiVersion"]), (200, &json!("NodeMetricsList"), &json!("metrics.k8s.io/v1beta1")));
    let node = &nodes["items"][0];
    assert_eq!((&node["metadata"]["name"], &node["metadata"]["labels"]["size"]), (&json!("n"), &json!("s")));
    assert_eq!((&node["window"], &node["usage"]), (&json!("2s"), &json!({"cpu": "1", "memory": "4Ki"})));
    assert_eq!(node["timestamp"], "1970-01-12T13:46:42Z");

    let (_, pods) = setup.get(&format!("{API}/pods")).await;
    assert_eq!(pods["items"].as_array().unwrap().len(), 1, "one does not run: {pods}");
    assert_eq!(pods["items"][0]["containers"], json!([{"name": "c", "usage": {"cpu": "250m", "memory": "1Mi"}}]));
    let count = async |query: &str| setup.get(&format!("{API}/{query}")).await.1["items"].as_array().unwrap().len();
    assert_eq!(count("namespaces/default/pods?labelSelector=app%3Dp").await, 1);
    assert_eq!(count("namespaces/default/pods?labelSelector=app%3Dx").await, 0);
    assert_eq!(count("namespaces/other/pods").await, 0);
    assert_eq!(count("pods?fieldSelector=metadata.name%3Dp").await, 1);
    assert_eq!(count("nodes?labelSelector=size%3Dl").await, 0);

    let (code, pod) = setup.get(&format!("{API}/namespaces/default/pods/p")).await;
    assert_eq!((code, &pod["kind"], &pod["metadata"]["namespace"]), (200, &json!("PodMetrics"), &json!("default")));
    let (code, none) = setup.get(&format!("{API}/namespaces/default/pods/waits")).await;
    assert_eq!((code, &none["message"]), (404, &json!("podmetrics.metrics.k8s.io \"default/waits\" not found")));
    let (code, none) = setup.get(&format!("{API}/nodes/other")).await;
    assert_eq!((code, &none["message"]), (404, &json!("nodes \"other\" not found")));
    assert_eq!(setup.get(&format!("{API}/nodes?watch=true")).await.0, 405);
    assert_eq!(setup.asked.load(Ordering::SeqCst), 2, "one look serves all who ask");

    let table = setup.table(&format!("{API}/pods")).await;
    let columns: Vec<&str> = table["columnDefinitions"].as_array().unwrap().iter().map(|column| column["name"].as_str().unwrap()).collect();
    assert_eq!((&columns[..], &table["rows"][0]["cells"]), (&["Name", "cpu", "memory", "Window"][..], &json!(["p", "250m", "1Mi", "2s"])));
    assert_eq!(table["rows"][0]["object"]["metadata"]["name"], "p");
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_there_and_gives_way() {
    let setup = setup().await;
    let (_, list) = setup.get(API).await;
    let entry = |name: &str, namespaced: bool, kind: &str| json!({"name": name, "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": ["get", "list"]});
    assert_eq!(list["resources"], json!([entry("nodes", false, "NodeMetrics"), entry("pods", true, "PodMetrics")]));
    let (_, described) = setup.get("/openapi/v3/apis/metrics.k8s.io/v1beta1").await;
    assert!(described["paths"][format!("{API}/nodes")].is_object(), "{described}");
    let schema = &described["components"]["schemas"]["io.k8s.metrics.pkg.apis.metrics.v1beta1.PodMetrics"];
    assert_eq!(schema["x-kubernetes-group-version-kind"][0]["kind"], "PodMetrics");

    let mut own = loop {
        let (code, own) = setup.get(SERVICE).await;
        if code == 200 && own["status"]["conditions"][0]["reason"] == "Local" {
            break own;
        }
        tokio::task::yield_now().await;
    };
    // As `kubectl apply` of a metrics server's manifest leaves it.
    own["spec"]["service"] = json!({"namespace": "kube-system", "name": "metrics-server", "port": 443});
    own["spec"]["insecureSkipTLSVerify"] = true.into();
    let (code, changed) = setup.ask(Method::PUT, SERVICE, "", own).await;
    assert_eq!(code, 200, "{changed}");
    while setup.get(SERVICE).await.1["status"]["conditions"][0]["reason"] != "ServiceNotFound" {
        tokio::task::yield_now().await;
    }
    assert_eq!(setup.get(&format!("{API}/nodes")).await.0, 503, "the other one is not there, and nobody answers in its place");
    assert_eq!(setup.ask(Method::DELETE, SERVICE, "", Value::Null).await.0, 200);
    while setup.get(&format!("{API}/nodes")).await.0 != 200 {
        tokio::task::yield_now().await;
    }
    while setup.get(SERVICE).await.1["status"]["conditions"][0]["reason"] != "Local" {
        tokio::task::yield_now().await;
    }
}
