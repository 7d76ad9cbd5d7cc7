//! A server in this process with the admission that clusters have, asked as an administrator asks it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use apiserver::{ApiServer, Options, Service};
use bytes::Bytes;
use client::InProcessUser;
use http::{HeaderMap, Method, Request};
use http_body_util::{BodyExt, Full};
use store::{Engine, EngineOptions, Kv};
use tower::ServiceExt;

pub struct Running {
    pub api: ApiServer,
    pub service: Service,
    pub engine: Engine,
    pub tasks: base::Tasks,
    pub folder: tempfile::TempDir,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

pub async fn start(change: impl FnOnce(&mut Options)) -> Running {
    start_in(|options, _| change(options)).await
}

/// Kubernetes 1.`minor` with these comma-separated gates, the Node and RBAC authorizers, and the service account that pods need.
pub async fn start_at(minor: u8, gates: &str) -> Running {
    let server = start(|options| {
        options.emulated_version = api::release::Release::of(minor);
        options.feature_gates = gates.split(',').map(str::to_owned).collect();
        options.auth.authorization_mode = vec!["Node".into(), "RBAC".into()];
    });
    let server = server.await;
    server.make("/api/v1/namespaces/default/serviceaccounts", serde_json::json!({"metadata": {"name": "default"}})).await;
    server
}

/// The folder is for files that flags name; it goes with the server.
pub async fn start_in(change: impl FnOnce(&mut Options, &Path)) -> Running {
    start_over(Vec::new(), change).await
}

/// `others`: the stores that `--etcd-servers-overrides` asks for.
pub async fn start_over(others: Vec<Arc<dyn Kv>>, change: impl FnOnce(&mut Options, &Path)) -> Running {
    let server = prepare(others, change);
    server.api.start(&server.tasks).await.unwrap();
    server
}

/// One that is not started yet.
pub fn prepare(others: Vec<Arc<dyn Kv>>, change: impl FnOnce(&mut Options, &Path)) -> Running {
    let tasks = base::Tasks::new();
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("sa.key");
    std::fs::write(&key, pki::PrivateKey::generate().unwrap().to_pem()).unwrap();
    let mut options = Options::default();
    options.auth.service_account_signing_key_file = Some(key);
    options.auth.service_account_issuer = vec!["https://issuer".into()];
    change(&mut options, folder.path());
    let engine = Engine::in_memory(EngineOptions::default(), &tasks);
    let api = ApiServer::over(options, Arc::new(engine.clone()), others).unwrap();
    Running { service: api.service(), api, engine, tasks, folder }
}

impl Running {
    pub async fn ask(&self, method: Method, path: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> (u16, HeaderMap, Bytes) {
        let mut request = Request::builder().method(method).uri(path).extension(InProcessUser::new("root", &["system:masters"]));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = self.service.clone().oneshot(request.body(Full::new(body.into())).unwrap()).await.unwrap();
        let (parts, body) = response.into_parts();
        (parts.status.as_u16(), parts.headers, body.collect().await.unwrap().to_bytes())
    }

    /// The code, the object and the warnings.
    pub async fn send(&self, method: Method, path: &str, kind: &str, body: serde_json::Value) -> (u16, serde_json::Value, Vec<String>) {
        let text = if body.is_null() { String::new() } else { body.to_string() };
        let (code, headers, bytes) = self.ask(method, path, &[("content-type", kind)], text).await;
        let warnings = headers.get_all("warning").iter().map(|value| value.to_str().unwrap().to_owned()).collect();
        (code, serde_json::from_slice(&bytes).unwrap_or_default(), warnings)
    }
}

impl Running {
    /// The code and the text of a page.
    pub async fn page(&self, path: &str) -> (u16, String) {
        let (code, _, bytes) = self.ask(Method::GET, path, &[], "").await;
        (code, String::from_utf8(bytes.to_vec()).unwrap())
    }

    /// The status code of a request without a body, sent by a member of one group.
    pub async fn code_as(&self, group: &str, method: Method, path: &str) -> u16 {
        let request = Request::builder().method(method).uri(path).extension(InProcessUser::new("user", &[group, "system:authenticated"]));
        self.service.clone().oneshot(request.body(Full::<Bytes>::default()).unwrap()).await.unwrap().status().as_u16()
    }

    /// Writes to the datastore directly.
    pub async fn store(&self, key: &str, value: impl Into<Bytes>) {
        self.engine.put(store::PutRequest::new(format!("/registry/{key}"), value.into())).await.unwrap();
    }

    /// The stored bytes as text, or nothing.
    pub async fn stored(&self, key: &str) -> String {
        let found = self.engine.range(store::RangeRequest::new(store::KeyRange::one(format!("/registry/{key}")))).await.unwrap();
        found.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.value)).collect()
    }

    /// The body of a watch that has begun.
    pub async fn watch(&self, path: &str) -> impl http_body::Body<Data = Bytes, Error: std::fmt::Debug> + Unpin + use<> {
        let request = Request::get(path).extension(InProcessUser::new("root", &["system:masters"]));
        let response = self.service.clone().oneshot(request.body(Full::<Bytes>::default()).unwrap()).await.unwrap();
        assert_eq!(response.status(), 200);
        response.into_body()
    }

    /// Makes an object and waits until the cache has it, as a list does.
    pub async fn make(&self, path: &str, object: serde_json::Value) -> serde_json::Value {
        let (code, made, _) = self.send(Method::POST, path, "application/json", object).await;
        assert_eq!(code, 201, "{made}");
        assert_eq!(self.page(path).await.0, 200);
        made
    }
}

/// Asks until the answer is yes, for at most 30 seconds.
pub async fn until(what: &str, mut check: impl AsyncFnMut() -> bool) {
    let asking = async {
        while !check().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), asking).await.unwrap_or_else(|_| panic!("waited too long: {what}"));
}

/// Puts the clock of a test with one thread forward; then it runs again.
pub async fn skip(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

/// What a script of `tests/clients` prints. Debian's Python has its libraries after `scripts/deps test`; `OXIKUBE_PYTHON` names another one.
pub async fn python(script: &str, arguments: &[&str]) -> String {
    let python = std::env::var("OXIKUBE_PYTHON").unwrap_or_else(|_| "/usr/bin/python3".to_owned());
    let script = format!("{}/tests/clients/{script}", env!("CARGO_MANIFEST_DIR"));
    let mut command = tokio::process::Command::new(python);
    // The servers are on this machine, whatever proxy it has.
    for proxy in ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"] {
        command.env_remove(proxy);
    }
    let said = command.arg(script).args(arguments).kill_on_drop(true).output().await.unwrap();
    assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
    String::from_utf8(said.stdout).unwrap()
}

/// A CustomResourceDefinition of `things.example.com`.
pub fn things(spec: serde_json::Value) -> serde_json::Value {
    let schema = serde_json::json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    serde_json::json!({"metadata": {"name": "things.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
        "names": {"plural": "things", "kind": "Thing"}, "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}})
}

pub const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub const THINGS: &str = "/apis/example.com/v1/namespaces/default/things";

impl Running {
    /// Waits until things are served.
    pub async fn define_things(&self, spec: serde_json::Value) {
        let (code, answer, _) = self.send(Method::POST, DEFINITIONS, "application/json", things(spec)).await;
        assert_eq!(code, 201, "{answer}");
        while self.ask(Method::GET, THINGS, &[], "").await.0 != 200 {
            tokio::task::yield_now().await;
        }
    }
}
