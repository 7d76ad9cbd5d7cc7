//! Custom resources over the in-process service: from the definition to its deletion.

use std::sync::Arc;

use apiserver::{ApiServer, Options, Service};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::Client;
use kube::api::{Api, WatchParams};
use serde_json::{Value, json};
use store::{Engine, EngineOptions, Kv};
use tower::ServiceExt;

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const CRONTABS: &str = "/apis/stable.example.com/v1/namespaces/default/crontabs";
const APPLY: &str = "application/apply-patch+yaml";
const MERGE: &str = "application/merge-patch+json";

struct Server {
    service: Service,
    tasks: base::Tasks,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

async fn server_on(engine: Arc<dyn Kv>) -> Server {
    let tasks = base::Tasks::new();
    let server = ApiServer::for_tests(Options::default(), engine).unwrap();
    server.start(&tasks).await.unwrap();
    Server { service: server.service(), tasks }
}

fn engine() -> Arc<dyn Kv> {
    Arc::new(Engine::in_memory(EngineOptions::default(), &base::Tasks::new()))
}

impl Server {
    async fn ask(&self, method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> (u16, http::HeaderMap, Value) {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(Bytes::from(body.to_owned()))).unwrap();
        let (parts, body) = self.service.clone().oneshot(request).await.unwrap().into_parts();
        let bytes = body.collect().await.unwrap().to_bytes();
        (parts.status.as_u16(), parts.headers, serde_json::from_slice(&bytes).unwrap_or(Value::Null))
    }

    async fn send(&self, method: Method, path: &str, content_type: &str, body: Value) -> (u16, Value) {
        let text = if body.is_null() { String::new() } else { body.to_string() };
        let (code, _, value) = self.ask(method, path, &[("content-type", content_type)], &text).await;
        (code, value)
    }

    async fn get(&self, path: &str) -> (u16, Value) {
        self.send(Method::GET, path, "application/json", Value::Null).await
    }

    async fn post(&self, path: &str, body: Value) -> (u16, Value) {
        self.send(Method::POST, path, "application/json", body).await
    }

    /// Follows a definition from a revision on until it is as wanted; `None` stands for a deleted one.
    async fn until(&self, name: &str, from: &str, is_wanted: impl Fn(Option<&CustomResourceDefinition>) -> bool) {
        let api: Api<CustomResourceDefinition> = Api::all(Client::new(self.service.clone(), "default"));
        let selected = WatchParams::default().fields(&format!("metadata.name={name}"));
        let mut events = api.watch(&selected, from).await.unwrap().boxed();
        while let Some(event) = events.try_next().await.unwrap() {
            let is_done = match &event {
                kube::api::WatchEvent::Added(crd) | kube::api::WatchEvent::Modified(crd) => is_wanted(Some(crd)),
                kube::api::WatchEvent::Deleted(_) => is_wanted(None),
                _ => false,
            };
            if is_done {
                return;
            }
        }
        panic!("the watch ended before {name} was as wanted");
    }

    async fn establish(&self, definition: Value) {
        let name = definition["metadata"]["name"].as_str().unwrap().to_owned();
        let (code, made) = self.post(CRDS, definition).await;
        assert_eq!(code, 201, "{made}");
        self.until(&name, "0", |crd| crd.is_some_and(|crd| condition(crd, "Established").0 == "True")).await;
    }
}

fn condition(crd: &CustomResourceDefinition, name: &str) -> (String, String) {
    let found = crd.status.iter().flat_map(|status| status.conditions.iter().flatten()).find(|condition| condition.type_ == name);
    found.map(|condition| (condition.status.clone(), condition.reason.clone().unwrap_or_default())).unwrap_or_default()
}

fn crontabs() -> Value {
    let spec = json!({"type": "object", "required": ["cronSpec"], "properties": {
        "cronSpec": {"type": "string", "pattern": r"^(\d+|\*)(/\d+)?(\s+(\d+|\*)(/\d+)?){4}$"},
        "replicas": {"type": "integer", "minimum": 1, "maximum": 10, "default": 1},
        "ports": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
            "items": {"type": "object", "required": ["name"], "properties": {"name": {"type": "string"}, "port": {"type": "integer"}}}},
    }});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {
        "spec": spec, "status": {"type": "object", "properties": {"replicas": {"type": "integer"}, "selector": {"type": "string"}}}}}});
    let subresources = json!({"status": {}, "scale": {
        "specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas", "labelSelectorPath": ".status.selector"}});
    let columns = json!([{"name": "Spec", "type": "string", "jsonPath": ".spec.cronSpec"}]);
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "crontabs.stable.example.com"},
        "spec": {
            "group": "stable.example.com", "scope": "Namespaced",
            "names": {"plural": "crontabs", "singular": "crontab", "kind": "CronTab", "shortNames": ["ct"]},
            "versions": [
                {"name": "v1", "served": true, "storage": true, "schema": schema, "subresources": subresources,
                    "additionalPrinterColumns": columns},
                {"name": "v1beta1", "served": true, "storage": false, "schema": schema},
            ],
        },
    })
}

fn crontab(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "stable.example.com/v1", "kind": "CronTab", "metadata": {"name": name}, "spec": spec})
}

#[tokio::test]
async fn a_definition_is_served_and_goes_with_its_objects() {
    let server = server_on(engine()).await;
    assert_eq!(server.get(CRONTABS).await.0, 404);
    server.establish(crontabs()).await;
    let (_, list) = server.get("/apis/stable.example.com/v1").await;
    let names: Vec<&str> = list["resources"].as_array().unwrap().iter().filter_map(|r| r["name"].as_str()).collect();
    assert_eq!(names, ["crontabs", "crontabs/scale", "crontabs/status"]);
    let accept = [("accept", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList")];
    let (_, _, groups) = server.ask(Method::GET, "/apis", &accept, "").await;
    let group = groups["items"].as_array().unwrap().iter().find(|g| g["metadata"]["name"] == "stable.example.com").unwrap();
    assert_eq!(group["versions"][0]["version"], "v1");

    let (code, made) = server.post(CRONTABS, crontab("a", json!({"cronSpec": "* * * * */5"}))).await;
    assert_eq!((code, &made["spec"]["replicas"], &made["metadata"]["generation"]), (201, &json!(1), &json!(1)), "{made}");
    let (_, other) = server.get("/apis/stable.example.com/v1beta1/namespaces/default/crontabs/a").await;
    assert_eq!((&other["apiVersion"], &other["spec"]), (&json!("stable.example.com/v1beta1"), &made["spec"]));
    let (_, all) = server.get("/apis/stable.example.com/v1/crontabs").await;
    assert_eq!((&all["kind"], all["items"].as_array().unwrap().len()), (&json!("CronTabList"), 1));

    let (code, held) = server.send(Method::PATCH, &format!("{CRONTABS}/a"), MERGE, json!({"metadata": {"finalizers": ["a.b/c"]}})).await;
    assert_eq!(code, 200, "{held}");
    let name = "crontabs.stable.example.com";
    let (code, _) = server.send(Method::DELETE, &format!("{CRDS}/{name}"), "application/json", Value::Null).await;
    assert_eq!(code, 200);
    server.until(name, "0", |crd| crd.is_some_and(|crd| condition(crd, "Terminating").0 == "True")).await;
    let (code, refused) = server.post(CRONTABS, crontab("b", json!({"cronSpec": "* * * * */5"}))).await;
    assert_eq!((code, &refused["message"]), (405, &json!("create not allowed while custom resource definition is terminating")));
    let applied = crontab("b", json!({"cronSpec": "* * * * */5"}));
    let (code, refused) =
        server.send(Method::PATCH, &format!("{CRONTABS}/b?fieldManager=m"), "application/apply-patch+yaml", applied).await;
    assert_eq!(code, 403, "{refused}");
    let (_, held) = server.get(&format!("{CRDS}/{name}")).await;
    let (code, _) = server.send(Method::PATCH, &format!("{CRONTABS}/a"), MERGE, json!({"metadata": {"finalizers": null}})).await;
    assert_eq!(code, 200);
    server.until(name, held["metadata"]["resourceVersion"].as_str().unwrap(), |crd| crd.is_none()).await;
    assert_eq!(server.get(CRONTABS).await.0, 404);
}

#[tokio::test]
async fn the_schema_rules() {
    let server = server_on(engine()).await;
    server.establish(crontabs()).await;
    let (code, refused) = server.post(CRONTABS, crontab("a", json!({"cronSpec": "x", "replicas": 15}))).await;
    assert_eq!(code, 422);
    let message = refused["message"].as_str().unwrap();
    assert!(message.contains("spec.replicas: Invalid value: 15: spec.replicas in body should be less than or equal to 10"), "{message}");
    assert!(message.contains("spec.cronSpec: Invalid value: \"x\": spec.cronSpec in body should match"), "{message}");
    let fine = json!({"cronSpec": "* * * * */5", "bogus": 1});
    let strict = format!("{CRONTABS}?fieldValidation=Strict");
    let (code, refused) = server.post(&strict, crontab("a", fine.clone())).await;
    assert_eq!(code, 400);
    assert!(refused["message"].as_str().unwrap().ends_with("strict decoding error: unknown field \"spec.bogus\""), "{refused}");
    let body = crontab("a", fine).to_string();
    let (code, headers, made) = server.ask(Method::POST, CRONTABS, &[("content-type", "application/json")], &body).await;
    assert_eq!((code, &made["spec"]["bogus"]), (201, &Value::Null));
    assert!(headers["warning"].to_str().unwrap().contains("unknown field"), "{headers:?}");
}

/// A definition of one kind, `Thing`, whose spec is as given.
fn things(spec: Value) -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "things.stable.example.com"},
        "spec": {
            "group": "stable.example.com", "scope": "Namespaced", "names": {"plural": "things", "singular": "thing", "kind": "Thing"},
            "versions": [{"name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}}],
        },
    })
}

#[tokio::test]
async fn unknown_fields_and_nulls_of_custom_resources() {
    let server = server_on(engine()).await;
    let open = json!({"type": "array", "x-kubernetes-preserve-unknown-fields": true, "items": {"type": "object"}});
    let closed = json!({"type": "array", "items": {"type": "object", "properties": {"id": {"type": "string"}}}});
    let env = json!({"type": "object", "additionalProperties": {"type": "string"}});
    server.establish(things(json!({"type": "object", "properties": {"open": open, "closed": closed, "env": env}}))).await;
    let path = "/apis/stable.example.com/v1/namespaces/default/things";
    let strict = format!("{path}?fieldValidation=Strict");
    let thing = |spec: Value| json!({"apiVersion": "stable.example.com/v1", "kind": "Thing", "metadata": {"name": "a"}, "spec": spec});
    let (code, refused) = server.post(&strict, thing(json!({"closed": [{"id": "x", "text": "y"}]}))).await;
    let message = "Thing in version \"v1\" cannot be handled as a Thing: strict decoding error: unknown field \"spec.closed[0].text\"";
    assert_eq!((code, refused["message"].as_str().unwrap()), (400, message));
    let spec = json!({"open": [{"id": "main", "text": "hello"}], "env": {"a": null, "b": "c"}});
    let (code, made) = server.post(&strict, thing(spec)).await;
    assert_eq!((code, &made["spec"]), (201, &json!({"open": [{"id": "main", "text": "hello"}], "env": {"b": "c"}})), "{made}");
    // Without a status subresource the status is a field as any other, and belongs to its writer.
    let (_, seen) = server.get(&format!("{path}/a")).await;
    assert_eq!(seen["spec"], made["spec"]);
}

#[tokio::test]
async fn patches_subresources_and_tables() {
    let server = server_on(engine()).await;
    server.establish(crontabs()).await;
    let path = format!("{CRONTABS}/a");
    let ports = |name: &str| crontab("a", json!({"cronSpec": "* * * * */5", "ports": [{"name": name, "port": 1}]}));
    let (code, made) = server.send(Method::PATCH, &format!("{path}?fieldManager=one"), APPLY, ports("a")).await;
    assert_eq!(code, 201, "{made}");
    let (code, both) = server.send(Method::PATCH, &format!("{path}?fieldManager=two"), APPLY, ports("b")).await;
    assert_eq!((code, both["spec"]["ports"].as_array().unwrap().len()), (200, 2), "{both}");
    let (code, _) = server.send(Method::PATCH, &path, "application/strategic-merge-patch+json", json!({"spec": {}})).await;
    assert_eq!(code, 415);

    let status = json!({"spec": {"replicas": 7}, "status": {"replicas": 3, "selector": "a=b"}});
    let (code, changed) = server.send(Method::PATCH, &format!("{path}/status"), MERGE, status).await;
    assert_eq!((code, &changed["spec"]["replicas"], &changed["status"]["replicas"]), (200, &json!(1), &json!(3)), "{changed}");
    let (code, scale) = server.send(Method::PATCH, &format!("{path}/scale"), MERGE, json!({"spec": {"replicas": 4}})).await;
    assert_eq!((code, &scale["status"]), (200, &json!({"replicas": 3, "selector": "a=b"})), "{scale}");
    let (_, scaled) = server.get(&path).await;
    assert_eq!((&scaled["spec"]["replicas"], &scaled["metadata"]["generation"]), (&json!(4), &json!(3)), "{scaled}");

    let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let (_, _, table) = server.ask(Method::GET, CRONTABS, &accept, "").await;
    assert_eq!(table["rows"][0]["cells"], json!(["a", "* * * * */5"]), "{table}");
    let (code, document) = server.get("/openapi/v3/apis/stable.example.com/v1").await;
    assert_eq!(code, 200);
    assert!(document["components"]["schemas"]["com.example.stable.v1.CronTab"]["properties"]["spec"].is_object());
}

#[tokio::test]
async fn names_are_given_once_and_all_is_there_after_a_restart() {
    let engine = engine();
    let first = server_on(engine.clone()).await;
    first.establish(crontabs()).await;
    let (code, _) = first.post(CRONTABS, crontab("a", json!({"cronSpec": "* * * * */5"}))).await;
    assert_eq!(code, 201);
    let mut rival = crontabs();
    rival["metadata"]["name"] = "rivals.stable.example.com".into();
    rival["spec"]["names"] = json!({"plural": "rivals", "singular": "rival", "kind": "CronTab", "listKind": "RivalList"});
    assert_eq!(first.post(CRDS, rival).await.0, 201);
    let refused = ("False".to_owned(), "KindConflict".to_owned());
    first.until("rivals.stable.example.com", "0", |crd| crd.is_some_and(|crd| condition(crd, "NamesAccepted") == refused)).await;
    assert_eq!(first.get("/apis/stable.example.com/v1/rivals").await.0, 404);
    drop(first);
    let second = server_on(engine).await;
    assert_eq!(second.get(&format!("{CRONTABS}/a")).await.0, 200);
}
