//! What the server makes of bodies as people and charts write them: nulls, repeated keys, wrong types; and what it adds, keeps and whom it names.

use http::Method;
use serde_json::{Value, json};
use store::{Kv, PutRequest};

use crate::server::{Running, start};

const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const APPLY: &str = "application/apply-patch+yaml";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

struct Server(Running);

struct Answer {
    code: u16,
    warnings: Vec<String>,
    body: Value,
}

/// With the admission that clusters have, and the account that pods of the default namespace run as.
async fn server() -> Server {
    let server = Server(start(|options| options.auth.authorization_mode = vec!["RBAC".into()]).await);
    server.post("/api/v1/namespaces/default/serviceaccounts", json!({"metadata": {"name": "default"}})).await;
    server
}

impl Server {
    async fn send(&self, method: Method, path: &str, media: &str, body: impl ToString) -> Answer {
        let headers = [("content-type", media), ("user-agent", "tester/1")];
        let (code, headers, body) = self.0.ask(method, path, &headers, body.to_string()).await;
        let warnings = headers.get_all("warning").iter().map(|text| text.to_str().unwrap().replace("\\\"", "'"));
        let warnings = warnings.map(|text| text.trim_start_matches("299 - ").trim_matches('"').to_owned()).collect();
        let body = serde_json::from_slice(&body).unwrap_or(Value::Null);
        Answer { code, warnings, body }
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        let made = self.send(Method::POST, path, JSON, body).await;
        assert_eq!(made.code, 201, "{}", made.body);
        made.body
    }

    async fn put(&self, path: &str, body: Value) -> Value {
        let done = self.send(Method::PUT, path, JSON, body).await;
        assert_eq!(done.code, 200, "{}", done.body);
        done.body
    }
}

fn deployment(name: &str, spec: Value) -> Value {
    let mut spec = spec;
    spec["selector"] = json!({"matchLabels": {"a": "b"}});
    spec["template"]["metadata"] = json!({"labels": {"a": "b"}});
    if spec["template"]["spec"]["containers"].is_null() {
        spec["template"]["spec"]["containers"] = json!([{"name": "c", "image": "i"}]);
    }
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec})
}

/// The fields of each manager, by `manager/operation`.
fn owners(object: &Value) -> Value {
    let entries = object["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
    let name = |entry: &Value| format!("{}/{}", entry["manager"].as_str().unwrap(), entry["operation"].as_str().unwrap());
    entries.iter().map(|entry| (name(entry), entry["fieldsV1"].clone())).collect()
}

#[tokio::test]
async fn a_null_in_a_map_or_list_is_an_empty_text() {
    let server = server().await;
    let half =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "labels": {"x": null}}, "data": {"a": "1", "b": null}});
    let filled = json!({"a": "1", "b": ""});
    let made = server.post(MAPS, half.clone()).await;
    assert_eq!((&made["data"], &made["metadata"]["labels"]), (&filled, &json!({"x": ""})));
    let path = format!("{MAPS}/a");
    assert_eq!(server.put(&path, half.clone()).await["data"], filled);
    let mut applied = half;
    applied["metadata"]["name"] = "b".into();
    let apply = format!("{MAPS}/b?fieldManager=m");
    let first = server.send(Method::PATCH, &apply, APPLY, &applied).await;
    assert_eq!((first.code, &first.body["data"]), (201, &filled), "{}", first.body);
    let again = server.send(Method::PATCH, &apply, APPLY, &applied).await;
    assert_eq!((again.code, &again.body["metadata"]["resourceVersion"]), (200, &first.body["metadata"]["resourceVersion"]));
    let added = server.send(Method::PATCH, &path, "application/json-patch+json", r#"[{"op":"add","path":"/data/c","value":null}]"#).await;
    assert_eq!((added.code, &added.body["data"]), (200, &json!({"a": "1", "b": "", "c": ""})), "{}", added.body);

    let container = json!({"name": "c", "image": "i", "args": ["x", null], "resources": {"limits": {"cpu": null}}});
    let pod = server.post(PODS, json!({"metadata": {"name": "p"}, "spec": {"nodeSelector": {"n": null}, "containers": [container]}})).await;
    let (spec, made) = (&pod["spec"], &pod["spec"]["containers"][0]);
    assert_eq!((&spec["nodeSelector"]["n"], &made["args"][1], &made["resources"]["limits"]["cpu"]), (&json!(""), &json!(""), &json!("0")));
    let secret =
        server.post(SECRETS, json!({"metadata": {"name": "s"}, "stringData": {"a": null}, "data": {"b": "YWJj\nYWJj", "c": null}})).await;
    assert_eq!(secret["data"], json!({"a": "", "b": "YWJjYWJj", "c": ""}));
    let review = json!({"spec": {"user": "ann", "extra": {"k": null}, "resourceAttributes": {"verb": "get", "resource": "pods"}}});
    server.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", review).await;
}

#[tokio::test]
async fn what_go_cannot_read_is_refused_in_its_words() {
    let server = server().await;
    let check = async |path: &str, body: Value, expected: &str| {
        let refused = server.send(Method::POST, path, JSON, body).await;
        assert_eq!((refused.code, refused.body["message"].as_str().unwrap()), (400, expected));
    };
    let secret = r#"Secret in version "v1" cannot be handled as a Secret: "#;
    check(
        SECRETS,
        json!({"metadata": {"name": "a"}, "data": {"word": "plain text"}}),
        &format!("{secret}illegal base64 data at input byte 5"),
    )
    .await;
    let number = "json: cannot unmarshal number into Go struct field ConfigMap.data of type string";
    check(MAPS, json!({"data": {"a": 1}}), &format!(r#"ConfigMap in version "v1" cannot be handled as a ConfigMap: {number}"#)).await;
    let eviction = json!({"metadata": {"name": 5}});
    let number = "json: cannot unmarshal number into Go struct field ObjectMeta.metadata.name of type string";
    let message = format!(r#"Eviction in version "v1" cannot be handled as a Eviction: {number}"#);
    check(&format!("{PODS}/p/eviction"), eviction, &message).await;
}

#[tokio::test]
async fn a_name_that_is_taken_says_when_its_object_is_going() {
    let (server, maps) = (server().await, "/api/v1/namespaces/default/configmaps");
    let map = json!({"metadata": {"name": "held", "finalizers": ["a.b/c"]}});
    server.post(maps, map.clone()).await;
    assert_eq!(server.send(Method::POST, maps, JSON, &map).await.body["message"], r#"configmaps "held" already exists"#);
    assert_eq!(server.send(Method::DELETE, &format!("{maps}/held"), JSON, "").await.code, 200);
    let again = server.send(Method::POST, maps, JSON, &map).await;
    assert_eq!((again.code, &again.body["message"]), (409, &json!(r#"object is being deleted: configmaps "held" already exists"#)));
}

#[tokio::test]
async fn a_key_that_yaml_has_twice() {
    let server = server().await;
    let body = |name: &str| format!("metadata:\n  name: {name}\ndata:\n  a: \"1\"\n  a: \"2\"\nfoo: 1\n");
    let warned = server.send(Method::POST, MAPS, YAML, body("a")).await;
    assert_eq!((warned.code, &warned.body["data"]), (201, &json!({"a": "2"})), "{}", warned.body);
    assert_eq!(warned.warnings, ["line 5: key 'a' already set in map", "unknown field 'foo'"]);
    let ignored = server.send(Method::POST, &format!("{MAPS}?fieldValidation=Ignore"), YAML, body("b")).await;
    assert_eq!((ignored.code, ignored.warnings.len()), (201, 0));
    let refused = server.send(Method::POST, &format!("{MAPS}?fieldValidation=Strict"), YAML, body("c")).await;
    let message = "ConfigMap in version \"v1\" cannot be handled as a ConfigMap: strict decoding error: yaml: unmarshal errors:\n  line 5: key \"a\" already set in map, unknown field \"foo\"";
    assert_eq!((refused.code, refused.body["message"].as_str().unwrap()), (400, message));
    let odd = server.send(Method::POST, &format!("{MAPS}?fieldValidation=Loud"), YAML, body("d")).await;
    assert_eq!((odd.code, odd.body["details"]["kind"].as_str()), (422, Some("CreateOptions")));

    let (path, patch) = (format!("{MAPS}/a"), r#"{"data":{"x":"1","x":"2"}}"#);
    let warned = server.send(Method::PATCH, &path, MERGE, patch).await;
    assert_eq!((warned.code, warned.warnings, &warned.body["data"]["x"]), (200, vec!["duplicate field 'data.x'".to_owned()], &json!("2")));
    let refused = server.send(Method::PATCH, &format!("{path}?fieldValidation=Strict"), STRATEGIC, patch).await;
    assert_eq!(refused.code, 422, "{}", refused.body);
    let applied = "apiVersion: v1\nkind: ConfigMap\ndata:\n  z: a\n  z: b\n";
    let strict = format!("{path}?fieldManager=m&fieldValidation=Strict");
    let refused = server.send(Method::PATCH, &strict, APPLY, applied).await;
    let message = "error strict decoding YAML: yaml: unmarshal errors:\n  line 5: key \"z\" already set in map";
    assert_eq!((refused.code, refused.body["message"].as_str().unwrap()), (400, message));
}

#[tokio::test]
async fn what_admission_adds_is_nobodys() {
    let server = server().await;
    let pod =
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "plain"}, "spec": {"containers": [{"name": "main", "image": "i"}]}});
    let made = server.post(PODS, pod.clone()).await;
    assert!(made["spec"]["tolerations"].is_array(), "admission has added something: {made}");
    let own = &owners(&made)["tester/Update"]["f:spec"];
    let names: Vec<&str> = own.as_object().unwrap().keys().map(String::as_str).collect();
    let expected = [
        "f:containers",
        "f:dnsPolicy",
        "f:enableServiceLinks",
        "f:restartPolicy",
        "f:schedulerName",
        "f:securityContext",
        "f:terminationGracePeriodSeconds",
    ];
    assert_eq!(names, expected);
    let binding = json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": "plain"}, "target": {"kind": "Node", "name": "n"}});
    server.post(&format!("{PODS}/plain/binding"), binding).await;
    let bound = server.send(Method::GET, &format!("{PODS}/plain"), JSON, "").await.body;
    assert_eq!((&bound["spec"]["nodeName"], owners(&bound)), (&json!("n"), owners(&made)));
    let applied = server.send(Method::PATCH, &format!("{PODS}/plain?fieldManager=kubectl"), APPLY, &pod).await;
    assert_eq!((applied.code, applied.warnings.len()), (200, 0), "{}", applied.body);

    let debugger = json!({"spec": {"ephemeralContainers": [{"name": "d", "image": "i"}], "priority": 7}});
    let done = server.send(Method::PATCH, &format!("{PODS}/plain/ephemeralcontainers?fieldManager=debug"), STRATEGIC, debugger).await;
    assert_eq!(done.code, 200, "{}", done.body);
    let fields = &owners(&done.body)["debug/Update"];
    assert_eq!((fields.as_object().unwrap().len(), fields["f:spec"].as_object().unwrap().len()), (1, 1), "{fields}");
}

#[tokio::test]
async fn a_status_write_and_metadata() {
    let server = server().await;
    let made = server.post(DEPLOYMENTS, deployment("d", json!({}))).await;
    let mut sent = made;
    sent["metadata"]["labels"] = json!({"new": "label"});
    sent["metadata"]["annotations"] = json!({"new": "note"});
    sent["spec"]["replicas"] = 9.into();
    sent["status"] = json!({"replicas": 3});
    let done = server.put(&format!("{DEPLOYMENTS}/d/status"), sent.clone()).await;
    assert_eq!((&done["metadata"]["labels"], &done["metadata"]["annotations"]["new"]), (&Value::Null, &json!("note")));
    assert_eq!(
        (&done["spec"]["replicas"], &done["status"]["replicas"], &done["metadata"]["generation"]),
        (&json!(1), &json!(3), &json!(1))
    );
    let status = owners(&done)["tester/Update"].clone();
    assert!(
        status.get("f:spec").is_none_or(|spec| spec.get("f:replicas").is_none()) || status["f:metadata"]["f:labels"].is_null(),
        "{status}"
    );
    sent["metadata"]["resourceVersion"] = Value::Null;
    sent["metadata"]["annotations"]["new"] = "other".into();
    sent["spec"]["replicas"] = 1.into();
    let counted = server.put(&format!("{DEPLOYMENTS}/d"), sent).await;
    assert_eq!(counted["metadata"]["generation"], 2, "annotations of a deployment go to its replica sets");

    let schemas = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas";
    let schema = json!({"metadata": {"name": "f", "labels": {"a": "b"}}, "spec": {"priorityLevelConfiguration": {"name": "p"}, "matchingPrecedence": 0}});
    let mut schema = server.post(schemas, schema).await;
    assert_eq!(schema["spec"]["matchingPrecedence"], 1000);
    schema["metadata"]["labels"] = json!({});
    schema["metadata"]["annotations"] = json!({"x": "y"});
    let kept = server.put(&format!("{schemas}/f/status"), schema).await;
    assert_eq!((&kept["metadata"]["labels"], &kept["metadata"]["annotations"]), (&json!({"a": "b"}), &Value::Null));
}

#[tokio::test]
async fn a_new_status_has_the_zeros_that_go_writes() {
    let server = server().await;
    let budget = json!({"metadata": {"name": "fresh"}, "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "fresh"}}}});
    let made = server.post("/apis/policy/v1/namespaces/default/poddisruptionbudgets", budget).await;
    assert_eq!(made["status"], json!({"currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0}));
    let volume = json!({"metadata": {"name": "v"}, "spec": {
        "accessModes": ["ReadWriteMany"], "capacity": {"storage": "1Gi"}, "nfs": {"server": "nfs.example.com", "path": "/x"}}});
    let made = server.post("/api/v1/persistentvolumes", volume).await;
    let created = &made["metadata"]["creationTimestamp"];
    assert_eq!(made["status"], json!({"phase": "Pending", "lastPhaseTransitionTime": created}));
}

#[tokio::test]
async fn ports_of_the_host_are_for_pods() {
    let server = server().await;
    let spec = json!({"hostNetwork": true, "containers": [{"name": "c", "image": "i", "ports": [{"containerPort": 8099}]}]});
    let made = server.post(DEPLOYMENTS, deployment("d", json!({"template": {"spec": spec}}))).await;
    assert_eq!(made["spec"]["template"]["spec"]["containers"][0]["ports"], json!([{"containerPort": 8099, "protocol": "TCP"}]));
    let pod = server.post(PODS, json!({"metadata": {"name": "p"}, "spec": spec})).await;
    assert_eq!(pod["spec"]["containers"][0]["ports"][0]["hostPort"], 8099);
}

/// As kubectl applies a manifest again after it changed.
#[tokio::test]
async fn one_kind_of_a_union_takes_the_place_of_another() {
    let server = server().await;
    let container = json!({"name": "main", "image": "i", "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let spec = json!({"containers": [container], "volumes": [{"name": "data", "emptyDir": {}}]});
    server.post(DEPLOYMENTS, deployment("d", json!({"template": {"spec": spec}}))).await;
    let volume = json!({"$retainKeys": ["name", "persistentVolumeClaim"], "emptyDir": null, "name": "data", "persistentVolumeClaim": {"claimName": "data"}});
    let strategy = json!({"$retainKeys": ["type"], "rollingUpdate": null, "type": "Recreate"});
    let template = json!({"spec": {"$setElementOrder/volumes": [{"name": "data"}], "volumes": [volume]}});
    let patch = json!({"spec": {"strategy": strategy, "template": template}});
    let done = server.send(Method::PATCH, &format!("{DEPLOYMENTS}/d"), STRATEGIC, patch).await;
    assert_eq!(done.code, 200, "{}", done.body);
    // Ansible scales by patches that name the kind of what is scaled.
    let named = json!({"kind": "Deployment", "spec": {"replicas": 3}});
    let scaled = server.send(Method::PATCH, &format!("{DEPLOYMENTS}/d/scale"), STRATEGIC, named).await;
    assert_eq!((scaled.code, &scaled.body["kind"], &scaled.body["spec"]["replicas"]), (200, &json!("Scale"), &json!(3)), "{}", scaled.body);
    let spec = &done.body["spec"];
    assert_eq!(spec["template"]["spec"]["volumes"], json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]));
    assert_eq!(spec["strategy"], json!({"type": "Recreate"}));
}

#[tokio::test]
async fn a_scale_is_patched_as_a_scale() {
    let server = server().await;
    let template = json!({"spec": {"containers": [{"name": "c", "image": "i"}]}});
    server.post(DEPLOYMENTS, deployment("d", json!({"template": template}))).await;
    let check = async |patch: Value, why: &str| {
        let done = server.send(Method::PATCH, &format!("{DEPLOYMENTS}/d/scale"), MERGE, patch).await;
        let message = done.body["message"].as_str().unwrap_or_default();
        assert_eq!((done.code, &done.body["reason"]), (422, &json!("Invalid")), "{}", done.body);
        assert!(message.starts_with(" \"\" is invalid: patch: Invalid value: \"\": ") && message.ends_with(why), "{message}");
    };
    check(json!({"kind": "Deployment", "spec": {"replicas": 3}}), r#"no kind "Deployment" is registered for version "autoscaling/v1""#)
        .await;
    let whole = json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"replicas": 3}});
    check(whole, "converting (v1.Deployment) to (autoscaling.Scale): unknown conversion").await;
    let text = json!({"spec": {"replicas": "3"}});
    check(text, "json: cannot unmarshal string into Go struct field ScaleSpec.spec.replicas of type int32").await;
    let done =
        server.send(Method::PATCH, &format!("{DEPLOYMENTS}/d/scale"), MERGE, json!({"kind": "Scale", "spec": {"replicas": 3}})).await;
    assert_eq!((done.code, &done.body["spec"]["replicas"]), (200, &json!(3)), "{}", done.body);
}

/// Objects that were stored before the server wrote all of Go's zeros.
#[tokio::test]
async fn an_older_form_in_the_store_is_no_change() {
    let server = server().await;
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let set = json!({"metadata": {"name": "s"}, "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": template}});
    let path = "/apis/apps/v1/namespaces/default/statefulsets";
    let made = server.post(path, set).await;
    assert_eq!((&made["spec"]["serviceName"], &made["status"]), (&json!(""), &json!({"availableReplicas": 0, "replicas": 0})));
    let mut old = made.clone();
    old["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    old["spec"].as_object_mut().unwrap().remove("serviceName");
    let key = "/registry/statefulsets/default/s";
    let revision = server.0.engine.put(PutRequest::new(key, old.to_string())).await.unwrap().to_string();
    let patch = |labels: Value| json!({"metadata": {"labels": labels}});
    let same = server.send(Method::PATCH, &format!("{path}/s"), MERGE, patch(json!({}))).await;
    assert_eq!((same.code, &same.body["metadata"]["resourceVersion"]), (200, &json!(revision)), "{}", same.body);
    let labelled = server.send(Method::PATCH, &format!("{path}/s"), MERGE, patch(json!({"x": "y"}))).await;
    assert_eq!((labelled.code, &labelled.body["metadata"]["generation"]), (200, &json!(1)), "{}", labelled.body);
}

#[tokio::test]
async fn an_evicted_pod_is_told_why_it_goes() {
    let server = server().await;
    let metadata = json!({"name": "held", "finalizers": ["example.com/wait"]});
    server.post(PODS, json!({"metadata": metadata, "spec": {"containers": [{"name": "c", "image": "i"}]}})).await;
    server.post(&format!("{PODS}/held/eviction"), json!({"metadata": {"name": "held"}})).await;
    let pod = server.send(Method::GET, &format!("{PODS}/held"), JSON, "").await.body;
    assert!(pod["metadata"]["deletionTimestamp"].is_string(), "{pod}");
    let condition =
        pod["status"]["conditions"].as_array().unwrap().iter().find(|condition| condition["type"] == "DisruptionTarget").unwrap();
    let said = ["status", "reason", "message"].map(|field| condition[field].as_str().unwrap());
    assert_eq!(said, ["True", "EvictionByEvictionAPI", "Eviction API: evicting"]);
}

/// Between the store's write and the request no other task runs here: the cache is behind, as it may be beside another server.
#[tokio::test]
async fn an_update_sees_what_another_server_has_just_done() {
    use store::Kv;
    use tower::ServiceExt;

    const KEY: &str = "/registry/configmaps/default/c";
    let tasks = base::Tasks::new();
    let kv = std::sync::Arc::new(store::Engine::in_memory(store::EngineOptions::default(), &tasks));
    let server = apiserver::ApiServer::new(apiserver::Options::default(), kv.clone()).unwrap();
    server.start(&tasks).await.unwrap();
    let ask = async |method: &str, path: &str, body: serde_json::Value| {
        let request = http::Request::builder().method(method).uri(format!("/api/v1/namespaces/default/configmaps{path}"));
        let request = request.header("content-type", "application/merge-patch+json");
        let request = request.extension(client::InProcessUser::new("root", &["system:masters"]));
        let body = http_body_util::Full::new(bytes::Bytes::from(body.to_string()));
        server.service().oneshot(request.body(body).unwrap()).await.unwrap().status().as_u16()
    };
    let other = async |value: &str| {
        let map = json!({"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": "c", "namespace": "default"}, "data": {"a": value}});
        kv.put(store::PutRequest::new(KEY, map.to_string())).await.unwrap();
        kv.status().await.unwrap().revision
    };
    let stored = async || {
        let found = kv.range(store::RangeRequest::new(store::KeyRange::one(KEY))).await.unwrap();
        serde_json::from_slice::<serde_json::Value>(&found.kvs[0].value).unwrap()["data"].clone()
    };
    let cached = async |value: &str| {
        other(value).await;
        assert_eq!(ask("GET", "", json!({})).await, 200);
    };

    // By the cache it would change nothing, be a conflict, and lose the other's change.
    cached("1").await;
    other("2").await;
    assert_eq!((ask("PATCH", "/c", json!({"data": {"a": "1"}})).await, stored().await), (200, json!({"a": "1"})));
    cached("1").await;
    let version = other("2").await.to_string();
    assert_eq!(ask("PATCH", "/c", json!({"metadata": {"resourceVersion": version}, "data": {"a": "3"}})).await, 200);
    cached("1").await;
    other("2").await;
    assert_eq!((ask("PATCH", "/c", json!({"data": {"b": "1"}})).await, stored().await), (200, json!({"a": "2", "b": "1"})));
    cached("1").await;
    kv.delete(store::KeyRange::one(KEY)).await.unwrap();
    assert_eq!(ask("PATCH", "/c", json!({"data": {"a": "1"}})).await, 404);

    // So does a read, and it knows of what the cache could not take.
    cached("1").await;
    assert_eq!(ask("GET", "/c", json!({})).await, 200);
    kv.delete(store::KeyRange::one(KEY)).await.unwrap();
    assert_eq!(ask("GET", "/c", json!({})).await, 404);
    cached("1").await;
    kv.put(store::PutRequest::new(KEY, "no JSON")).await.unwrap();
    assert_eq!((ask("GET", "", json!({})).await, ask("GET", "/c", json!({})).await), (500, 500));
    tasks.stop();
}

#[tokio::test]
async fn who_prefers_it_is_told_name_and_version_alone() {
    let server = server().await;
    let ask = async |method, path: &str, media, body: Value| {
        let (code, _, body) = server.0.ask(method, path, &[("content-type", media), ("prefer", "return=minimal")], body.to_string()).await;
        (code, serde_json::from_slice::<Value>(&body).unwrap())
    };
    let (code, made) = ask(Method::POST, MAPS, JSON, json!({"metadata": {"generateName": "a-"}, "data": {"k": "v"}})).await;
    let path = format!("{MAPS}/{}", made["metadata"]["name"].as_str().unwrap());
    let (_, patched) = ask(Method::PATCH, &path, MERGE, json!({"data": {"k": "w"}})).await;
    let (_, whole) = ask(Method::GET, &path, JSON, Value::Null).await;
    assert_eq!((code, &whole["data"]["k"]), (201, &json!("w")));
    let metadata = json!({"name": whole["metadata"]["name"], "resourceVersion": whole["metadata"]["resourceVersion"]});
    assert_eq!(patched, json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": metadata}));
    assert_ne!(made, patched);
}

#[tokio::test]
async fn a_binding_leaves_the_rest_of_the_spec_as_it_is() {
    let server = server().await;
    let pod = |name: &str, gates: Value| {
        let containers = json!([{"name": "c", "image": "i", "args": ["}\"spec\":{\\"]}]);
        json!({"metadata": {"name": name}, "spec": {"containers": containers, "nodeSelector": {"nodeName": "x"}, "schedulingGates": gates}})
    };
    let bind = async |name: &str, node: &str| {
        let binding = json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}, "target": {"name": node}});
        server.send(Method::POST, &format!("{PODS}/{name}/binding"), JSON, binding).await.code
    };
    let mut expected = server.post(PODS, pod("free", json!([]))).await;
    server.post(PODS, pod("gated", json!([{"name": "wait"}]))).await;
    let codes = [bind("free", "Not a name").await, bind("free", "n").await, bind("free", "other").await, bind("gated", "n").await];
    assert_eq!(codes, [422, 201, 409, 409]);
    expected["spec"]["nodeName"] = "n".into();
    let bound = server.send(Method::GET, &format!("{PODS}/free"), JSON, "").await.body;
    assert_eq!((&bound["spec"], &bound["metadata"]["managedFields"]), (&expected["spec"], &expected["metadata"]["managedFields"]));
}
