//! Another API server behind this one: the same program, over HTTPS, believing the front proxy's certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use apiserver::{ApiServer, Options, Service};
use base64::Engine as _;
use bytes::Bytes;
use client::InProcessUser;
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};
use store::{Engine, EngineOptions};
use tower::ServiceExt;

/// The service's own address: one of this host, on which the other server listens.
const ADDRESS: &str = "127.78.5.5";
const SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";

struct Server {
    service: Service,
    tasks: base::Tasks,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

fn write(folder: &Path, name: &str, text: &str) -> Option<PathBuf> {
    let path = folder.join(name);
    std::fs::write(&path, text).unwrap();
    Some(path)
}

fn options(folder: &Path) -> Options {
    let mut options = Options::default();
    options.auth.service_account_signing_key_file = write(folder, "sa.key", &pki::PrivateKey::generate().unwrap().to_pem());
    options.auth.service_account_issuer = vec!["https://issuer".into()];
    options.auth.authorization_mode = vec!["RBAC".into()];
    options
}

impl Server {
    async fn ask_as(&self, user: InProcessUser, method: Method, path: &str, accept: &str, body: Value) -> (u16, Value) {
        let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let text = if body.is_null() { String::new() } else { body.to_string() };
        let request = Request::builder().method(method).uri(path).header("content-type", kind).header("accept", accept);
        let mut request = request.body(Full::new(Bytes::from(text))).unwrap();
        request.extensions_mut().insert(user);
        let (parts, body) = self.service.clone().oneshot(request).await.unwrap().into_parts();
        (parts.status.as_u16(), serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap_or(Value::Null))
    }

    async fn ask(&self, method: Method, path: &str, body: Value) -> (u16, Value) {
        self.ask_as(InProcessUser::new("root", &["system:masters"]), method, path, "application/json", body).await
    }

    async fn make(&self, path: &str, body: Value) {
        let (code, made) = self.ask(Method::POST, path, body).await;
        assert_eq!(code, 201, "{path}: {made}");
    }

    /// Follows the APIService until it is as wanted.
    async fn until_available(&self, name: &str, status: &str, reason: &str) -> String {
        loop {
            let (_, service) = self.ask(Method::GET, &format!("{SERVICES}/{name}"), Value::Null).await;
            let conditions = service["status"]["conditions"].as_array().cloned().unwrap_or_default();
            if let Some(found) = conditions.iter().find(|found| found["status"] == status && found["reason"] == reason) {
                // Requests are routed by the cache, and only a list waits for that.
                self.ask(Method::GET, SERVICES, Value::Null).await;
                return found["message"].as_str().unwrap().to_owned();
            }
            tokio::task::yield_now().await;
        }
    }
}

fn widgets() -> Value {
    json!({"metadata": {"name": "widgets.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
        "names": {"plural": "widgets", "singular": "widget", "kind": "Widget", "listKind": "WidgetList"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object",
            "x-kubernetes-preserve-unknown-fields": true}}}]}})
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_go_on_in_the_callers_name() {
    let folder = tempfile::tempdir().unwrap();
    let now = base::clock::now();
    let proxies = pki::Authority::create("front-proxy-ca", now).unwrap();
    let (certificate, key) = proxies.issue(&pki::Leaf::client("front-proxy-client", None), now).unwrap();

    // The other one, with a kind that this one does not know.
    let (ca, own, own_key) = testkit::answers::certificates(&["ext.default.svc"], vec![]).unwrap();
    let theirs = folder.path().join("theirs");
    std::fs::create_dir(&theirs).unwrap();
    let mut other = options(&theirs);
    other.bind_address = ADDRESS.parse().unwrap();
    other.secure_port = 0;
    other.tls_cert_file = write(&theirs, "tls.crt", &own);
    other.tls_private_key_file = write(&theirs, "tls.key", &own_key.to_string());
    other.auth.requestheader_client_ca_file = write(&theirs, "proxy-ca.crt", &proxies.certificate_pem);
    other.auth.requestheader_group_headers = vec!["X-Remote-Group".into(), "X-Teams".into()];
    let front_proxy = other.auth.clone();
    let tasks = base::Tasks::new();
    let other = ApiServer::new(other, Arc::new(Engine::in_memory(EngineOptions::default(), &tasks))).unwrap();
    let port = other.serve(&tasks).await.unwrap().port();
    let other = Server { service: other.service(), tasks };
    other.make("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", widgets()).await;
    while other.ask(Method::GET, "/apis/example.com/v1", Value::Null).await.0 != 200 {
        tokio::task::yield_now().await;
    }

    let mut options = options(folder.path());
    options.auth.requestheader_client_ca_file = front_proxy.requestheader_client_ca_file;
    options.auth.requestheader_group_headers = front_proxy.requestheader_group_headers;
    options.service_cluster_ip_range = "127.78.0.0/16".into();
    options.proxy_client_cert_file = write(folder.path(), "proxy.crt", &certificate);
    options.proxy_client_key_file = write(folder.path(), "proxy.key", &key.to_pem());
    let tasks = base::Tasks::new();
    let server = ApiServer::new(options, Arc::new(Engine::in_memory(EngineOptions::default(), &tasks))).unwrap();
    server.start(&tasks).await.unwrap();
    let server = Server { service: server.service(), tasks };
    let spec = json!({"group": "example.com", "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 15,
        "caBundle": base64::engine::general_purpose::STANDARD.encode(ca), "service": {"namespace": "default", "name": "ext", "port": port}});
    server.make(SERVICES, json!({"metadata": {"name": "v1.example.com"}, "spec": spec})).await;
    let message = server.until_available("v1.example.com", "False", "ServiceNotFound").await;
    assert_eq!(message, r#"service/ext in "default" is not present"#);
    assert_eq!(server.ask(Method::GET, WIDGETS, Value::Null).await.0, 503);

    let target = json!({"metadata": {"name": "ext"}, "spec": {"clusterIP": ADDRESS, "ports": [{"port": port}]}});
    server.make("/api/v1/namespaces/default/services", target).await;
    server.until_available("v1.example.com", "False", "EndpointsNotFound").await;
    // Nobody is called there: it is no pod's address.
    let slice = json!({"metadata": {"name": "ext", "labels": {"kubernetes.io/service-name": "ext"}}, "addressType": "IPv4",
        "endpoints": [{"addresses": ["192.0.2.1"]}], "ports": [{"name": "", "port": port}]});
    server.make("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", slice).await;
    assert_eq!(server.until_available("v1.example.com", "True", "Passed").await, "all checks passed");
    server.until_available("v1.apps", "True", "Local").await;

    server.make(WIDGETS, json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "a"}, "size": 3})).await;
    let (_, stored) = other.ask(Method::GET, &format!("{WIDGETS}/a"), Value::Null).await;
    assert_eq!(stored["size"], 3);
    let request = Request::get(format!("{WIDGETS}?watch=true&resourceVersion=0"));
    let mut request = request.body(Full::new(Bytes::new())).unwrap();
    request.extensions_mut().insert(InProcessUser::new("root", &["system:masters"]));
    let mut events = server.service.clone().oneshot(request).await.unwrap().into_body();
    let first = events.frame().await.unwrap().unwrap().into_data().unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&first).unwrap()["object"]["metadata"]["name"], "a");

    // This server lets jo in, the other one does not.
    let rules = json!([{"apiGroups": ["example.com"], "resources": ["*"], "verbs": ["*"]}]);
    server.make("/apis/rbac.authorization.k8s.io/v1/clusterroles", json!({"metadata": {"name": "w"}, "rules": rules})).await;
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "w"});
    let subjects = json!([{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "jo"}]);
    let binding = json!({"metadata": {"name": "w"}, "roleRef": role, "subjects": subjects});
    server.make("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding).await;
    let (code, refused) = server.ask_as(InProcessUser::new("jo", &[]), Method::GET, WIDGETS, "application/json", Value::Null).await;
    assert!(code == 403 && refused["message"].as_str().unwrap().contains(r#"User "jo" cannot list resource "widgets""#), "{refused}");
    // Identity headers from the client are not forwarded, whatever their configured names.
    server.ask(Method::GET, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", Value::Null).await;
    for header in ["x-remote-group", "x-teams"] {
        let request = Request::get(WIDGETS).header(header, "system:masters").extension(InProcessUser::new("jo", &[]));
        assert_eq!(server.service.clone().oneshot(request.body(Full::new(Bytes::new())).unwrap()).await.unwrap().status(), 403, "{header}");
    }

    let (_, groups) = server.ask(Method::GET, "/apis", Value::Null).await;
    assert!(groups["groups"].as_array().unwrap().iter().any(|group| group["name"] == "example.com"), "{groups}");
    let (_, resources) = server.ask(Method::GET, "/apis/example.com/v1", Value::Null).await;
    assert_eq!(resources["resources"][0]["name"], "widgets");
    let (_, described) = server.ask(Method::GET, "/openapi/v3/apis/example.com/v1", Value::Null).await;
    assert!(described["paths"].is_object(), "{described}");
    let (_, index) = server.ask(Method::GET, "/openapi/v3", Value::Null).await;
    assert!(index["paths"]["apis/example.com/v1"].is_object(), "{index}");
    // The aggregator waits only five seconds, and the first request builds the whole document.
    assert_eq!(other.ask(Method::GET, "/openapi/v2", Value::Null).await.0, 200);
    let (_, described) = server.ask(Method::GET, "/openapi/v2", Value::Null).await;
    assert!(described["definitions"]["com.example.v1.Widget"].is_object() && described["paths"]["/api/v1/pods"].is_object());
    let aggregated = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let freshness = async || {
        let root = InProcessUser::new("root", &["system:masters"]);
        let (_, list) = server.ask_as(root, Method::GET, "/apis", aggregated, Value::Null).await;
        let items = list["items"].as_array().unwrap();
        items.iter().find(|item| item["metadata"]["name"] == "example.com").unwrap()["versions"][0]["freshness"].clone()
    };
    assert_eq!(freshness().await, "Current");

    // It dies: a change of the APIService makes this one look at once. Nothing else is spoilt.
    drop(events);
    drop(other);
    let touched = json!({"metadata": {"labels": {"a": "b"}}});
    assert_eq!(server.ask(Method::PATCH, &format!("{SERVICES}/v1.example.com"), touched).await.0, 200);
    let message = server.until_available("v1.example.com", "False", "FailedDiscoveryCheck").await;
    assert!(
        message.starts_with(&format!("failing or missing response from https://ext.default.svc:{port}/apis/example.com/v1: ")),
        "{message}"
    );
    assert_eq!((freshness().await, server.ask(Method::GET, WIDGETS, Value::Null).await.0), (json!("Stale"), 503));
    assert_eq!(server.ask(Method::GET, "/api/v1/pods", Value::Null).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn redirects_are_not_forwarded() {
    let answer: Arc<testkit::answers::Answer> =
        Arc::new(|path, _| if path.contains("widgets") { (302, json!("/elsewhere")) } else { (200, json!({"resources": []})) });
    let other = testkit::answers::Server::start(format!("{ADDRESS}:0").parse().unwrap(), &[], answer).await.unwrap();
    let port = other.address.port();
    let server = crate::server::start(|options| options.service_cluster_ip_range = "127.78.0.0/16".into()).await;
    server
        .make(
            "/api/v1/namespaces/default/services",
            json!({"metadata": {"name": "ext"}, "spec": {"clusterIP": ADDRESS, "ports": [{"port": port}]}}),
        )
        .await;
    // Only the cluster IP is dialed.
    let slice = json!({"metadata": {"name": "ext", "labels": {"kubernetes.io/service-name": "ext"}}, "addressType": "IPv4",
        "endpoints": [{"addresses": ["192.0.2.1"]}], "ports": [{"name": "", "port": port}]});
    server.make("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", slice).await;
    let spec = json!({"group": "example.com", "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 15,
        "insecureSkipTLSVerify": true, "service": {"namespace": "default", "name": "ext", "port": port}});
    server.make(SERVICES, json!({"metadata": {"name": "v1.example.com"}, "spec": spec})).await;
    crate::server::until("the redirect is refused", async || server.page(WIDGETS).await.0 == 502).await;
}
