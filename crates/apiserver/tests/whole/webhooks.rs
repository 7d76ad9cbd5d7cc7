//! Admission webhooks: a server over HTTPS that changes, refuses, is slow or speaks nonsense.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use apiserver::Options;
use base64::Engine as _;
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use testkit::answers::{Answer, Server as Hook};

use crate::server::{Running, start};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const REGISTRATION: &str = "/apis/admissionregistration.k8s.io/v1";
const VALIDATING: &str = "validatingwebhookconfigurations";
const MUTATING: &str = "mutatingwebhookconfigurations";

struct Server(Running);

async fn server() -> Server {
    server_with(|_| {}).await
}

async fn server_with(change: impl Fn(&mut Options)) -> Server {
    let server = Server(start(change).await);
    // What the server itself writes when it starts would be told to webhooks too.
    while !server.has_settled().await {
        tokio::task::yield_now().await;
    }
    server
}

impl Server {
    async fn send(&self, method: Method, path: &str, kind: &str, body: Value) -> (u16, Value, Vec<String>) {
        self.0.send(method, path, kind, body).await
    }

    async fn has_settled(&self) -> bool {
        let map = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
        let (_, list, _) = self.send(Method::GET, "/apis/apiregistration.k8s.io/v1/apiservices", "", Value::Null).await;
        let services = list["items"].as_array().cloned().unwrap_or_default();
        let are_judged = !services.is_empty() && services.iter().all(|service| service["status"]["conditions"].is_array());
        are_judged && self.send(Method::GET, map, "", Value::Null).await.0 == 200
    }

    async fn post(&self, path: &str, body: Value) -> (u16, Value) {
        let (code, value, _) = self.send(Method::POST, path, "application/json", body).await;
        (code, value)
    }

    async fn delete(&self, path: &str) -> (u16, Value) {
        let (code, value, _) = self.send(Method::DELETE, path, "application/json", Value::Null).await;
        (code, value)
    }

    /// Registers one webhook that is about configmaps unless `more` says otherwise, and waits until the server knows of it.
    async fn register(&self, kind: &str, name: &str, hook: &Hook, more: Value) {
        let bundle = base64::engine::general_purpose::STANDARD.encode(&hook.ca_pem);
        let mut webhook = json!({
            "name": format!("{name}.example.com"), "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": hook.url(&format!("/{name}")), "caBundle": bundle},
            "rules": [{"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}],
        });
        more.as_object().into_iter().flatten().for_each(|(field, value)| webhook[field] = value.clone());
        let (code, made) = self.post(&format!("{REGISTRATION}/{kind}"), json!({"metadata": {"name": name}, "webhooks": [webhook]})).await;
        assert_eq!(code, 201, "{made}");
        // The cache has it when a read at its revision is answered.
        let version = made["metadata"]["resourceVersion"].as_str().unwrap();
        let path = format!("{REGISTRATION}/{kind}/{name}?resourceVersion={version}");
        assert_eq!(self.send(Method::GET, &path, "", Value::Null).await.0, 200);
    }

    async fn unregister(&self, kind: &str, name: &str) {
        assert_eq!(self.delete(&format!("{REGISTRATION}/{kind}/{name}")).await.0, 200);
        let (_, list, _) = self.send(Method::GET, &format!("{REGISTRATION}/{kind}"), "", Value::Null).await;
        let version = list["metadata"]["resourceVersion"].as_str().unwrap();
        self.send(
            Method::GET,
            &format!("{REGISTRATION}/{kind}?resourceVersion={version}&resourceVersionMatch=NotOlderThan"),
            "",
            Value::Null,
        )
        .await;
    }
}

/// What a webhook was asked, by its path.
type Asked = Arc<Mutex<Vec<(String, Value)>>>;

pub async fn hook(answer: impl Fn(&str, &Value) -> Value + Send + Sync + 'static) -> (Hook, Asked) {
    let asked = Asked::default();
    let seen = asked.clone();
    let answer: Arc<Answer> = Arc::new(move |path, review| {
        seen.lock().push((path.to_owned(), review.clone()));
        let mut response = answer(path, &review["request"]);
        if response.is_object() {
            response["uid"] = review["request"]["uid"].clone();
            response = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
        }
        (200, response)
    });
    (Hook::start(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), &[], answer).await.unwrap(), asked)
}

pub fn patch(operations: Value) -> Value {
    let patch = base64::engine::general_purpose::STANDARD.encode(operations.to_string());
    json!({"allowed": true, "patchType": "JSONPatch", "patch": patch})
}

fn map(name: &str) -> Value {
    json!({"metadata": {"name": name, "labels": {"app": "a"}}, "data": {"a": "b"}})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_precedes_the_resource_version_check_of_a_create() {
    let server = server().await;
    let (hook, _) = hook(|_, request| json!({"allowed": request["name"] == "allowed"})).await;
    server.register(VALIDATING, "names", &hook, json!({})).await;
    for (name, expected) in [("denied", "denied the request"), ("allowed", "resourceVersion should not be set")] {
        let (_, status) = server.post(MAPS, json!({"metadata": {"name": name, "resourceVersion": "7"}})).await;
        assert!(status["message"].as_str().unwrap().contains(expected), "{status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_create_that_is_overtaken_by_the_deletion_of_its_crd_is_refused() {
    use crate::server::{DEFINITIONS, THINGS};
    let server = Arc::new(server().await);
    server.0.define_things(json!({"type": "string"})).await;
    let rival = Arc::downgrade(&server);
    let (hook, _) = hook(move |_, _| {
        let delete = async { rival.upgrade().unwrap().delete(&format!("{DEFINITIONS}/things.example.com")).await };
        assert_eq!(tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(delete)).0, 200);
        json!({"allowed": true})
    })
    .await;
    let rules = json!([{"operations": ["CREATE"], "apiGroups": ["example.com"], "apiVersions": ["v1"], "resources": ["things"]}]);
    server.register(VALIDATING, "rival", &hook, json!({"rules": rules})).await;

    let (code, status) = server.post(THINGS, json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "a"}})).await;
    assert_eq!(code, 403, "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_generated_name_that_is_taken_meanwhile_is_made_anew() {
    let server = Arc::new(server().await);
    let (rival, taken) = (Arc::downgrade(&server), Arc::new(Mutex::new(Vec::<String>::new())));
    let names = taken.clone();
    let (hook, _) = hook(move |_, request| {
        let (name, prefix) = (request["name"].as_str().unwrap(), &request["object"]["metadata"]["generateName"]);
        if prefix == "never-" || prefix == "third-" && names.lock().len() < 2 {
            let rival = rival.upgrade().unwrap();
            let (code, _) = tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(rival.post(MAPS, map(name))));
            assert_eq!(code, 201);
            names.lock().push(name.to_owned());
        }
        json!({"allowed": true, "warnings": [name]})
    })
    .await;
    server.register(VALIDATING, "rival", &hook, json!({})).await;

    let (code, made, warnings) = server.send(Method::POST, MAPS, "application/json", json!({"metadata": {"generateName": "third-"}})).await;
    let name = made["metadata"]["name"].as_str().unwrap().to_owned();
    assert_eq!((code, warnings), (201, vec![format!("299 - {name:?}")]), "only the last try is heard of");
    let lost = std::mem::take(&mut *taken.lock());
    assert!(lost.len() == 2 && !lost.contains(&name), "{lost:?} {name}");

    let (code, refused) = server.post(MAPS, json!({"metadata": {"generateName": "never-"}})).await;
    assert_eq!((code, refused["reason"].as_str(), taken.lock().len()), (409, Some("AlreadyExists"), 8));
    assert!(
        refused["message"].as_str().unwrap().ends_with("already exists, the server was not able to generate a unique name for the object")
    );
    assert_eq!(refused["details"]["retryAfterSeconds"], 1);
}

#[tokio::test]
async fn refuses_with_its_reason_for_every_operation() {
    let server = server().await;
    let (hook, asked) = hook(|_, request| match request["name"].as_str() {
        Some("bad") => json!({"allowed": false, "status": {"message": "not this one", "code": 403, "reason": "Forbidden"}}),
        _ => json!({"allowed": request["operation"] != "DELETE", "warnings": ["beware"]}),
    })
    .await;
    server.register(VALIDATING, "judge", &hook, json!({})).await;
    let (code, refused) = server.post(MAPS, map("bad")).await;
    assert_eq!(
        (code, refused["message"].as_str()),
        (403, Some(r#"admission webhook "judge.example.com" denied the request: not this one"#))
    );
    let (code, _, warnings) = server.send(Method::POST, MAPS, "application/json", map("good")).await;
    assert_eq!((code, warnings), (201, vec![r#"299 - "beware""#.to_owned()]));
    let (code, _, _) =
        server.send(Method::PATCH, &format!("{MAPS}/good"), "application/merge-patch+json", json!({"data": {"a": "c"}})).await;
    assert_eq!(code, 200);
    let denied = r#"admission webhook "judge.example.com" denied the request without explanation"#;
    let (code, refused) = server.delete(&format!("{MAPS}/good")).await;
    assert_eq!((code, refused["message"].as_str()), (400, Some(denied)));
    let (code, refused) = server.delete(MAPS).await;
    assert_eq!((code, refused["message"].as_str()), (400, Some(denied)), "deletecollection asks for each");

    let asked = asked.lock().clone();
    let request = |at: usize| &asked[at].1["request"];
    let operations: Vec<_> = (0..asked.len()).map(|at| request(at)["operation"].as_str().unwrap().to_owned()).collect();
    assert_eq!(operations, ["CREATE", "CREATE", "UPDATE", "DELETE", "DELETE"]);
    assert_eq!(request(0)["kind"], json!({"group": "", "version": "v1", "kind": "ConfigMap"}));
    assert_eq!(request(0)["resource"], json!({"group": "", "version": "v1", "resource": "configmaps"}));
    assert_eq!(
        (&request(0)["namespace"], &request(0)["oldObject"], &request(0)["dryRun"]),
        (&json!("default"), &Value::Null, &json!(false))
    );
    assert_eq!((&request(0)["userInfo"]["username"], &request(0)["options"]["kind"]), (&json!("root"), &json!("CreateOptions")));
    assert_eq!((&request(2)["object"]["data"]["a"], &request(2)["oldObject"]["data"]["a"]), (&json!("c"), &json!("b")));
    assert_eq!((&request(2)["options"]["kind"], &request(3)["object"]), (&json!("UpdateOptions"), &Value::Null));
    assert_eq!((&request(3)["oldObject"]["data"]["a"], &request(4)["name"]), (&json!("c"), &json!("good")));
    assert_eq!(hook.connections(), 1, "the connection is kept");
}

#[tokio::test]
async fn changes_objects_before_they_are_checked() {
    let server = server().await;
    // The first wants to hear of what later ones do; the second adds what the first reacts to.
    let (hook, asked) = hook(|path, request| match path {
        "/a" if request["object"]["data"]["late"] == "yes" => patch(json!([{"op": "add", "path": "/data/seen", "value": "late"}])),
        "/a" => patch(json!([{"op": "replace", "path": "/data/a", "value": "changed"}])),
        _ => patch(json!([{"op": "add", "path": "/data/late", "value": "yes"}])),
    })
    .await;
    server.register(MUTATING, "a", &hook, json!({"reinvocationPolicy": "IfNeeded"})).await;
    server.register(MUTATING, "b", &hook, json!({})).await;
    let (code, made) = server.post(MAPS, json!({"metadata": {"generateName": "x-"}, "data": {"a": "b"}})).await;
    assert_eq!((code, &made["data"]), (201, &json!({"a": "changed", "late": "yes", "seen": "late"})));
    let asked = asked.lock().clone();
    let paths: Vec<_> = asked.iter().map(|(path, _)| path.as_str()).collect();
    assert_eq!(paths, ["/a", "/b", "/a"]);
    let first = &asked[0].1["request"];
    assert_eq!((&first["name"], &first["object"]["metadata"]["uid"]), (&Value::Null, &Value::Null), "it has neither yet");
    let owned = made["metadata"]["managedFields"].to_string();
    assert!(owned.contains("f:a") && !owned.contains("f:late"), "what webhooks add is nobody's: {owned}");
    // What they make of it is validated.
    server.unregister(MUTATING, "a").await;
    server.unregister(MUTATING, "b").await;
    let (hook, _) = self::hook(|_, _| patch(json!([{"op": "add", "path": "/data/bad key", "value": "x"}]))).await;
    server.register(MUTATING, "c", &hook, json!({})).await;
    let (code, refused) = server.post(MAPS, map("d")).await;
    assert_eq!((code, refused["reason"].as_str()), (422, Some("Invalid")), "{refused}");
}

#[tokio::test]
async fn failures_are_judged_by_the_policy() {
    let server = server().await;
    let (hook, _) = hook(|path, _| match path {
        "/slow" => {
            std::thread::sleep(Duration::from_millis(1500));
            json!({"allowed": true})
        }
        "/other" => patch(json!([{"op": "replace", "path": "/kind", "value": "Secret"}])),
        "/deep" => patch(json!([{"op": "remove", "path": "/data/none"}])),
        _ => json!("nonsense"),
    })
    .await;
    let check = async |kind: &str, name: &str, more: Value, code: u16, expected: &str| {
        server.register(kind, name, &hook, more).await;
        let (seen, answer) = server.post(MAPS, map(name)).await;
        let message = answer["message"].as_str().unwrap_or_default();
        assert!(seen == code && message.contains(expected), "{name}: {seen} {message}");
        server.unregister(kind, name).await;
    };
    let failed = |name: &str, cause: &str| format!("Internal error occurred: failed calling webhook \"{name}.example.com\": {cause}");
    check(VALIDATING, "words", json!({}), 500, &failed("words", "received invalid webhook response: ")).await;
    check(VALIDATING, "ignored", json!({"failurePolicy": "Ignore"}), 201, "").await;
    check(VALIDATING, "slow", json!({"timeoutSeconds": 1}), 500, "/slow?timeout=1s\": context deadline exceeded").await;
    let stranger = json!({"clientConfig": {"url": hook.url("/x"), "caBundle": base64::engine::general_purpose::STANDARD.encode(
        testkit::answers::certificates(&[], vec![]).unwrap().0)}});
    check(VALIDATING, "stranger", stranger, 500, "x509: certificate signed by unknown authority").await;
    let service = json!({"clientConfig": {"service": {"namespace": "default", "name": "none", "path": "/x"}}});
    check(VALIDATING, "gone", service, 500, "Post \"https://none.default.svc:443/x?timeout=10s\": service \"none\" not found").await;
    check(MUTATING, "other", json!({}), 500, "it makes another kind of object").await;
    check(MUTATING, "deep", json!({}), 500, "the patch of admission webhook \"deep.example.com\"").await;
}

#[tokio::test]
async fn only_what_matches_is_asked_about() {
    let server = server().await;
    let (hook, asked) = hook(|_, _| json!({"allowed": true})).await;
    let rules = |groups: &str, version: &str, resources: &str| json!([{"operations": ["*"], "apiGroups": [groups], "apiVersions": [version], "resources": [resources]}]);
    server.register(VALIDATING, "labels", &hook, json!({"objectSelector": {"matchLabels": {"app": "x"}}})).await;
    server
        .register(VALIDATING, "namespaces", &hook, json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "other"}}}))
        .await;
    server
        .register(VALIDATING, "all", &hook, json!({"rules": rules("*", "*", "*/*"), "objectSelector": {"matchLabels": {"all": "yes"}}}))
        .await;
    server.register(VALIDATING, "scalers", &hook, json!({"rules": rules("autoscaling", "v1", "horizontalpodautoscalers")})).await;
    server
        .register(
            VALIDATING,
            "exact",
            &hook,
            json!({"matchPolicy": "Exact", "rules": rules("autoscaling", "v1", "horizontalpodautoscalers")}),
        )
        .await;
    server.register(VALIDATING, "scales", &hook, json!({"rules": rules("apps", "v1", "deployments/scale")})).await;
    let conditions = json!([{"name": "one", "expression": "object.metadata.name == 'wanted' && request.operation == 'CREATE'"}]);
    server.register(VALIDATING, "conditions", &hook, json!({"matchConditions": conditions})).await;
    let asks = async |path: &str, method: Method, body: Value, expected: &[&str]| {
        asked.lock().clear();
        let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let (code, answer, _) = server.send(method, path, kind, body).await;
        assert!(code < 300, "{answer}");
        let mut paths: Vec<String> = asked.lock().iter().map(|(path, _)| path.trim_start_matches('/').to_owned()).collect();
        paths.sort();
        assert_eq!(paths, expected, "{path}");
        asked.lock().first().map(|(_, review)| review["request"].clone()).unwrap_or_default()
    };
    asks(MAPS, Method::POST, map("a"), &[]).await;
    asks(MAPS, Method::POST, map("wanted"), &["conditions"]).await;
    asks(&format!("{MAPS}/a"), Method::PATCH, json!({"metadata": {"labels": {"app": "x"}}}), &["labels"]).await;
    asks(&format!("{MAPS}/a"), Method::PATCH, json!({"metadata": {"labels": {"app": "y"}}}), &["labels"]).await;
    asks("/api/v1/namespaces", Method::POST, json!({"metadata": {"name": "other", "labels": {"all": "yes"}}}), &["all"]).await;
    asks("/api/v1/namespaces/other/configmaps", Method::POST, map("a"), &["namespaces"]).await;

    let scaler = json!({"metadata": {"name": "s"}, "spec": {"maxReplicas": 3, "scaleTargetRef": {"kind": "Deployment", "name": "d", "apiVersion": "apps/v1"},
        "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}]}});
    let request = asks("/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers", Method::POST, scaler, &["scalers"]).await;
    assert_eq!((&request["kind"]["version"], &request["requestKind"]["version"]), (&json!("v1"), &json!("v2")));
    assert_eq!(
        (&request["object"]["apiVersion"], &request["object"]["spec"]["targetCPUUtilizationPercentage"]),
        (&json!("autoscaling/v1"), &json!(50))
    );

    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let deployment =
        json!({"metadata": {"name": "d"}, "spec": {"replicas": 1, "selector": {"matchLabels": {"a": "b"}}, "template": template}});
    asks("/apis/apps/v1/namespaces/default/deployments", Method::POST, deployment, &[]).await;
    let scale = "/apis/apps/v1/namespaces/default/deployments/d/scale";
    let request = asks(scale, Method::PATCH, json!({"spec": {"replicas": 4}}), &["scales"]).await;
    assert_eq!((&request["kind"]["kind"], &request["subResource"]), (&json!("Scale"), &json!("scale")));
    assert_eq!((&request["object"]["spec"]["replicas"], &request["oldObject"]["spec"]["replicas"]), (&json!(4), &json!(1)));
}

#[tokio::test]
async fn nobody_is_locked_out() {
    let server = server().await;
    let (hook, asked) = hook(|_, _| json!({"allowed": false})).await;
    let all = json!([{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"]}]);
    server.register(VALIDATING, "no", &hook, json!({"rules": all, "sideEffects": "NoneOnDryRun"})).await;
    assert_eq!(server.post(MAPS, map("a")).await.0, 400);
    let (_, _, _) = server.send(Method::POST, &format!("{MAPS}?dryRun=All"), "application/json", map("a")).await;
    assert_eq!(asked.lock().last().unwrap().1["request"]["dryRun"], true);
    server.unregister(VALIDATING, "no").await;
    assert_eq!(server.post(MAPS, map("a")).await.0, 201);
}

#[tokio::test]
async fn a_service_is_found() {
    // The service's own address is one of this host, on which the webhook listens.
    let server = server_with(|options| options.service_cluster_ip_range = "127.77.0.0/16".into()).await;
    let answer: Arc<Answer> = Arc::new(|_, review| {
        let response = json!({"uid": review["request"]["uid"], "allowed": false, "status": {"message": "by service"}});
        (200, json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}))
    });
    let hook = Hook::start("127.77.5.5:0".parse().unwrap(), &["hook.default.svc"], answer).await.unwrap();
    let port = hook.address.port();
    let service = json!({"metadata": {"name": "hook"}, "spec": {"clusterIP": "127.77.5.5", "ports": [{"port": port}]}});
    let (code, made) = server.post("/api/v1/namespaces/default/services", service).await;
    assert_eq!(code, 201, "{made}");
    let bundle = base64::engine::general_purpose::STANDARD.encode(&hook.ca_pem);
    let config = json!({"clientConfig": {"caBundle": bundle, "service": {"namespace": "default", "name": "hook", "port": port}}});
    server.register(VALIDATING, "service", &hook, config).await;
    let (code, refused) = server.post(MAPS, map("a")).await;
    assert!(code == 400 && refused["message"].as_str().unwrap().ends_with("denied the request: by service"), "{refused}");
}

#[tokio::test]
async fn streams_are_asked_about_and_configurations_change() {
    let server = server().await;
    let pods = "/api/v1/namespaces/default/pods";
    server.post("/api/v1/namespaces/default/serviceaccounts", json!({"metadata": {"name": "default"}})).await;
    server.send(Method::GET, "/api/v1/serviceaccounts", "", Value::Null).await;
    assert_eq!(server.post(pods, json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}})).await.0, 201);
    let (hook, asked) = hook(|_, _| json!({"allowed": false})).await;
    server.register(VALIDATING, "no", &hook, json!({})).await;
    let rules = json!([{"operations": ["CONNECT"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/exec"]}]);
    let (path, change) = (format!("{REGISTRATION}/{VALIDATING}"), json!([{"op": "replace", "path": "/webhooks/0/rules", "value": rules}]));
    assert_eq!(server.send(Method::PATCH, &format!("{path}/no"), "application/json-patch+json", change).await.0, 200);
    server.send(Method::GET, &path, "", Value::Null).await;
    assert_eq!(server.post(MAPS, map("a")).await.0, 201);
    let (code, refused) = server.post(&format!("{pods}/p/exec?command=id&stdout=true"), Value::Null).await;
    assert!(code == 400 && refused["message"].as_str().unwrap().contains("denied the request"), "{refused}");
    let request = asked.lock().last().unwrap().1["request"].clone();
    assert_eq!((&request["operation"], &request["object"]["kind"]), (&json!("CONNECT"), &json!("PodExecOptions")));
    assert_eq!(request["object"]["command"], json!(["id"]));
}

#[tokio::test]
async fn another_version_is_changed_and_comes_back() {
    let server = server().await;
    let (hook, _) = hook(|_, _| patch(json!([{"op": "add", "path": "/spec/targetCPUUtilizationPercentage", "value": 33}]))).await;
    let rules = json!([{"operations": ["*"], "apiGroups": ["autoscaling"], "apiVersions": ["v1"], "resources": ["*"]}]);
    server.register(MUTATING, "old", &hook, json!({"rules": rules})).await;
    let target = json!({"kind": "Deployment", "name": "d", "apiVersion": "apps/v1"});
    let scaler = json!({"metadata": {"name": "s"}, "spec": {"maxReplicas": 3, "scaleTargetRef": target}});
    let (_, made) = server.post("/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers", scaler).await;
    assert_eq!(made["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"], 33, "{made}");
}

#[tokio::test]
async fn an_expired_certificate_is_named() {
    let server = server().await;
    let then = base::clock::now() - Duration::from_secs(3600);
    let authority = pki::Authority::create("ca", then).unwrap();
    let leaf = pki::Leaf::server("hook", Vec::new(), vec![Ipv4Addr::LOCALHOST.into()]);
    let (certificate, key) = authority.issue_for(&leaf, 600, then).unwrap();
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let bundle = base64::engine::general_purpose::STANDARD.encode(&authority.certificate_pem);
    let config = json!({"clientConfig": {"url": format!("https://{}/", listener.local_addr().unwrap()), "caBundle": bundle}});
    let serve = testkit::answers::accept(listener, &certificate, &key.to_pem(), Arc::new(|_, _| (500, Value::Null)), Arc::default());
    server.0.tasks.spawn("test-webhook", serve.unwrap());
    server.register(VALIDATING, "old", &hook(|_, _| Value::Null).await.0, config).await;
    let (code, refused) = server.post(MAPS, map("a")).await;
    let message = refused["message"].as_str().unwrap();
    assert!(code == 500 && message.contains("old.example.com") && message.contains("x509: certificate has expired"), "{message}");
}

#[tokio::test]
async fn patches_are_read_as_go_reads_them() {
    let server = server().await;
    let (hook, _) = hook(|_, request| {
        let encoded = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
        let change = r#"[{"op": "add", "path": "/data/a", "value": "changed"}]"#;
        let patch = match request["name"].as_str().unwrap() {
            "numbers" => json!(change.as_bytes()),
            "lines" => json!(format!("{}\n{}\n", &encoded(change)[..60], &encoded(change)[60..])),
            "null" => json!(encoded("null")),
            "kindless" => json!(encoded(r#"[{"op": "remove", "path": "/kind"}]"#)),
            _ => json!(encoded("{}")),
        };
        json!({"allowed": true, "patchType": "JSONPatch", "patch": patch})
    })
    .await;
    server.register(MUTATING, "odd", &hook, json!({})).await;
    for (name, expected) in [("numbers", "changed"), ("lines", "changed"), ("null", "b"), ("kindless", "b")] {
        let (code, made) = server.post(MAPS, map(name)).await;
        assert_eq!((code, &made["data"]["a"]), (201, &json!(expected)), "{made}");
    }
    assert_eq!(server.delete(&format!("{MAPS}/null")).await.0, 200);
    let (code, refused) = server.post(MAPS, map("nonsense")).await;
    assert!(code == 500 && refused["message"].as_str().unwrap().contains("received undecodable patch in webhook response"), "{refused}");
    server.unregister(MUTATING, "odd").await;
    server.register(MUTATING, "odd", &hook, json!({"failurePolicy": "Ignore"})).await;
    assert_eq!(server.post(MAPS, map("nonsense")).await.0, 201);
}

#[tokio::test]
async fn selectors_see_the_labels_that_the_webhook_would_see() {
    let server = server_with(|options| options.admission.disable_admission_plugins = vec!["ServiceAccount".into()]).await;
    let pod = json!({"metadata": {"name": "a", "labels": {"skip": "yes"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let core = "/api/v1/namespaces/default";
    server.0.make(&format!("{core}/pods"), pod.clone()).await;
    server.0.make(&format!("{core}/replicationcontrollers"), json!({"metadata": pod["metadata"], "spec": {"template": pod}})).await;
    let (hook, asked) = hook(|_, _| json!({"allowed": false})).await;
    let rules = json!([{"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/exec", "*/scale"]}]);
    let selector = json!({"matchExpressions": [{"key": "skip", "operator": "DoesNotExist"}]});
    server.register(VALIDATING, "no", &hook, json!({"rules": rules, "objectSelector": selector})).await;
    server.post(&format!("{core}/pods/a/exec?command=id&stdout=true"), Value::Null).await;
    assert!(asked.lock().is_empty());
    let scale = format!("{core}/replicationcontrollers/a/scale");
    assert_eq!(server.send(Method::PATCH, &scale, "application/merge-patch+json", json!({"spec": {"replicas": 2}})).await.0, 400);
}

/// Sidecar injectors take for granted what Go writes of an empty struct.
#[tokio::test]
async fn patches_find_what_upstream_would_have_sent() {
    let server = server_with(|options| options.admission.disable_admission_plugins = vec!["ServiceAccount".into()]).await;
    let (hook, _) = hook(|_, _| {
        patch(json!([{"op": "add", "path": "/spec/containers/0/resources/limits", "value": {"cpu": "1"}},
            {"op": "add", "path": "/spec/securityContext/fsGroup", "value": 1},
            {"op": "add", "path": "/spec/containers/-", "value": {"name": "side", "image": "i", "resources": {}, "env": null}},
            {"op": "add", "path": "/metadata/creationTimestamp", "value": null}, {"op": "remove", "path": "/status"}]))
    })
    .await;
    let rules = json!([{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}]);
    server.register(MUTATING, "inject", &hook, json!({"rules": rules})).await;
    let pod = json!({"metadata": {"name": "a"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let (code, made) = server.post("/api/v1/namespaces/default/pods", pod).await;
    assert_eq!((code, &made["spec"]["containers"][0]["resources"]["requests"]), (201, &json!({"cpu": "1"})), "{made}");
}

#[tokio::test]
async fn a_patched_object_is_shown_with_its_version() {
    let server = server().await;
    let (_, made) = server.post(MAPS, map("a")).await;
    let (hook, asked) = hook(|_, _| json!({"allowed": true})).await;
    let version = &made["metadata"]["resourceVersion"];
    for kind in [VALIDATING, MUTATING] {
        server.register(kind, "see", &hook, json!({})).await;
        let (_, same, _) =
            server.send(Method::PATCH, &format!("{MAPS}/a"), "application/merge-patch+json", json!({"data": {"a": "b"}})).await;
        assert_eq!(&same["metadata"]["resourceVersion"], version, "nothing has changed");
        assert_eq!(&asked.lock().pop().unwrap().1["request"]["object"]["metadata"]["resourceVersion"], version, "{kind}");
        server.unregister(kind, "see").await;
    }
}

#[tokio::test]
async fn since_1_37_reviews_are_excluded_and_each_call_picks_an_endpoint() {
    let denying = |message: &'static str| -> Arc<Answer> {
        Arc::new(move |_, review| {
            let response = json!({"uid": review["request"]["uid"], "allowed": false, "status": {"message": message}});
            (200, json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}))
        })
    };
    let first = Hook::start("127.77.6.1:0".parse().unwrap(), &["hook.default.svc"], denying("first")).await.unwrap();
    let port = first.address.port();
    let second = Hook::start(([127, 77, 6, 2], port).into(), &["hook.default.svc"], denying("second")).await.unwrap();
    let bundle = base64::engine::general_purpose::STANDARD.encode(format!("{}{}", first.ca_pem, second.ca_pem));
    let webhook = json!({"clientConfig": {"caBundle": bundle, "service": {"namespace": "default", "name": "hook", "port": port}},
        "rules": [{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["v1"], "resources": ["secrets", "selfsubjectreviews"]}]});
    for (minor, review, after_the_move) in [(36, "first", "first"), (37, "", "second")] {
        let server = server_with(|options| options.emulated_version = api::release::Release::of(minor)).await;
        let (admin, root) = (crate::nodes::admin(&server.0), "/api/v1/namespaces/default");
        let service = |ip: &str| json!({"metadata": {"name": "hook"}, "spec": {"type": "ExternalName", "externalName": ip}});
        admin.check("POST", &format!("{root}/services"), service("127.77.6.1"), "").await;
        server.register(VALIDATING, "service", &first, webhook.clone()).await;
        admin.check("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", json!({}), review).await;
        admin.check("POST", &format!("{root}/secrets"), json!({"metadata": {"name": "a"}}), "first").await;
        admin.check("PATCH", &format!("{root}/services/hook"), service("127.77.6.2"), "").await;
        admin.check("POST", &format!("{root}/secrets"), json!({"metadata": {"name": "a"}}), after_the_move).await;
    }
}

#[tokio::test]
async fn a_match_condition_has_a_cost_limit() {
    let (server, (hook, _)) = (server().await, hook(|_, _| json!({"allowed": true})).await);
    let expression = "['get', 'list', 'watch'].all(verb, authorizer.group('').resource('pods').check(verb).allowed())";
    server.register(VALIDATING, "costly", &hook, json!({"matchConditions": [{"name": "a", "expression": expression}]})).await;
    crate::nodes::admin(&server.0).check("POST", MAPS, map("a"), "cost limit exceeded").await;
}
