//! Tests against a fake API server, for states that are slow or impossible to produce on the end-to-end cluster.

use bytes::Bytes;
use serde_json::{Value, json};

use super::*;
use crate::object::Json;
use crate::resource::Resource;

const LONG_AGO: &str = "2020-01-01T00:00:00Z";

/// Serves its objects, but no history.
#[derive(Default)]
struct Server {
    objects: Vec<Value>,
    forbidden: Option<&'static str>,
}

impl Source for Server {
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Bytes, ReadError>> {
        let response = self.respond(path).map(|body| body.to_string().into());
        Box::pin(std::future::ready(response.map_err(|code| ReadError::Status { code, message: code.to_string() })))
    }
}

impl Server {
    fn respond(&self, path: &str) -> Result<Value, u16> {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let home = |object: &Value, namespace| Resource::known(object.text("kind")).unwrap().path(namespace);
        let mut objects = self.objects.iter();
        match query {
            _ if self.forbidden.is_some_and(|resource| path.contains(resource)) => Err(403),
            _ if path.ends_with("/log") => Ok("login with hunter2".into()),
            _ if path.ends_with("/v1") => Ok(json!({})),
            "" => objects.find(|object| path == format!("{}/{}", home(object, "ns"), object.text("metadata.name"))).cloned().ok_or(404),
            _ if query.contains("Exact") => Err(410),
            _ => Ok(
                json!({"metadata": {}, "items": objects.filter(|object| home(object, "ns") == path || home(object, "") == path).collect::<Vec<_>>()}),
            ),
        }
    }

    fn add(&mut self, kind: &str, name: &str, mut object: Value) -> &mut Value {
        object["kind"] = kind.into();
        let namespace = if Resource::known(kind).unwrap().namespaced { "ns" } else { "" };
        for (field, value) in [("name", name), ("uid", name), ("namespace", namespace), ("creationTimestamp", LONG_AGO)] {
            object["metadata"][field] = value.into();
        }
        self.objects.push(object);
        self.objects.last_mut().unwrap()
    }

    /// A pod that needs Secret `db`, with one container in the given state.
    fn pod(&mut self, name: &str, state: &Value) -> &mut Value {
        let spec =
            json!({"nodeName": "node", "containers": [{"name": "main", "image": "app", "envFrom": [{"secretRef": {"name": "db"}}]}]});
        let status = json!({"containerStatuses": [{"name": "main", "state": state}]});
        self.add("Pod", name, json!({"metadata": {"labels": {"app": "web"}}, "spec": spec, "status": status}))
    }

    fn with_node(ready: &str) -> Self {
        let mut server = Self::default();
        server.add(
            "Node",
            "node",
            json!({"status": {"allocatable": {"cpu": "1", "pods": "9"}, "conditions": [{"type": "Ready", "status": ready}]}}),
        );
        server
    }

    async fn report(&self) -> Report {
        diagnose(self, &Query::Cluster).await.unwrap()
    }

    async fn reasons(&self) -> Vec<String> {
        self.report().await.findings.into_iter().map(|finding| finding.reason).collect()
    }
}

fn waiting(reason: &str, message: &str) -> Value {
    json!({"waiting": {"reason": reason, "message": message}})
}

#[tokio::test]
async fn pods_on_a_dead_node_are_one_finding() {
    let mut server = Server::with_node("Unknown");
    for index in 0..200 {
        server.pod(&format!("web-{index}"), &waiting("ImagePullBackOff", "stale"));
    }
    assert_eq!(server.reasons().await, ["NodeNotReady"]);
    assert!(server.report().await.to_string().contains("and 196 more"));
}

#[tokio::test]
async fn an_unfenced_node_explains_why_stateful_pods_stay() {
    let mut server = Server::with_node("Unknown");
    assert!(server.report().await.to_string().contains("watchdog"));
    server.objects[0]["spec"] = json!({"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoSchedule"}]});
    assert!(!server.report().await.to_string().contains("watchdog"));
}

#[tokio::test]
async fn forbidden_is_not_missing() {
    let mut server = Server::with_node("True");
    server.pod("web", &waiting("CreateContainerConfigError", ""));
    assert_eq!(server.reasons().await, ["SecretMissing"]);
    server.forbidden = Some("secrets");
    assert_eq!(server.reasons().await, ["ContainerStartFailed"]);
    assert_eq!(server.report().await.unreadable[0].resource, "Secret/db in namespace ns");
}

#[tokio::test]
async fn a_stalled_pod_without_evidence_is_unexplained() {
    let mut server = Server::with_node("True");
    server.pod("web", &waiting("ContainerCreating", ""));
    assert_eq!(server.reasons().await, ["Unexplained"]);
    server.objects[1]["metadata"]["creationTimestamp"] = json!(base::clock::now());
    assert!(server.report().await.healthy);
}

#[tokio::test]
async fn a_surge_pod_may_wait_for_a_terminating_one() {
    let mut server = Server::with_node("True");
    let (now, containers) = (json!(base::clock::now()), json!([{"name": "main", "resources": {"requests": {"cpu": "1"}}}]));
    let status = |kind, status| json!({"conditions": [{"type": kind, "status": status}]});
    server.add("Pod", "old", json!({"spec": {"nodeName": "node", "containers": containers}, "status": status("Ready", "True")}));
    let new = server.add("Pod", "new", json!({"spec": {"containers": containers}, "status": status("PodScheduled", "False")}));
    new["metadata"]["creationTimestamp"] = now.clone();
    assert_eq!(server.reasons().await, ["InsufficientResources"]);
    server.objects[1]["metadata"]["deletionTimestamp"] = now;
    assert!(server.report().await.healthy);
}

#[tokio::test]
async fn a_denied_pull_leads_to_the_missing_pull_secret() {
    let mut server = Server::with_node("True");
    server.pod("web", &waiting("ErrImagePull", "401 Unauthorized\n\u{1b}[2J"));
    assert_eq!(server.reasons().await, ["ImagePullDenied"]);
    assert!(server.report().await.to_string().contains("Unauthorized  [2J"));
    server.objects[1]["spec"]["imagePullSecrets"] = json!([{"name": "registry"}]);
    assert_eq!(server.reasons().await, ["SecretMissing"]);
}

#[tokio::test]
async fn output_from_before_a_secret_changed_is_withheld() {
    let mut server = Server::with_node("True");
    server.pod("web", &json!({"terminated": {"exitCode": 1, "startedAt": LONG_AGO}}));
    let write = json!({"manager": "vault", "time": "2021-01-01T00:00:00Z", "fieldsV1": {"f:data": {"f:password": {}}}});
    server.add("Secret", "db", json!({"metadata": {"managedFields": [write]}, "data": {"password": "bmV3"}}));
    let text = server.report().await.to_string();
    assert!(text.contains("withheld") && !text.contains("hunter2"), "{text}");
    assert!(text.contains("by vault") && text.contains("? data.password"), "{text}");
}

#[tokio::test]
async fn the_graph_marks_the_path_to_the_cause() {
    let mut server = Server::with_node("True");
    server.pod("bad", &waiting("CreateContainerConfigError", ""));
    server.pod("good", &Value::Null)["status"]["conditions"] = json!([{"type": "Ready", "status": "True"}]);
    server.add("Service", "web", json!({"spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 80}]}}));
    server.add("HTTPRoute", "site", json!({"spec": {"rules": [{"backendRefs": [{"name": "web", "port": 80}]}]}}));
    let graph = json!(graph(&server, "ns").await.unwrap());
    let edges: Vec<_> = graph.items("edges").map(|edge| (edge.text("from"), edge.text("to"), edge.flag("broken"))).collect();
    let service = "Service/web";
    assert_eq!(
        edges,
        [("HTTPRoute/site", service, true), ("Pod/bad", "Secret/db", true), (service, "Pod/bad", true), (service, "Pod/good", false)]
    );
    assert!(graph.items("nodes").any(|node| node["id"] == "Secret/db" && node["state"] == "missing"));
}

#[tokio::test]
async fn a_webhook_that_blocks_its_own_pods_is_the_cause() {
    let mut server = Server::default();
    let hook = json!({"name": "check", "clientConfig": {"service": {"namespace": "ns", "name": "hook"}}});
    server.add("ValidatingWebhookConfiguration", "config", json!({"webhooks": [hook]}));
    server.add("Service", "hook", json!({"spec": {"selector": {"app": "hook"}}}));
    server.add("StatefulSet", "set", json!({"spec": {"replicas": 1, "template": {"metadata": {"labels": {"app": "hook"}}}}}));
    server.add(
        "Event",
        "e",
        json!({"involvedObject": {"uid": "set"}, "reason": "FailedCreate", "message": "failed calling webhook \"check\""}),
    );
    assert_eq!(server.reasons().await, ["WebhookUnavailable"]);
}

#[test]
fn commands_pass_text_through_a_shell_unchanged() {
    let text = "it's $HOME `true`; \"x\"";
    let mut fix = Fix::new("").run("label", &Ref::new("Node", "", text), &["a=<VALUE>", "<VALUE>b"]).input("VALUE");
    fix.set_flags(&["--context=my cluster".into()]);
    let script = format!("kubectl() {{ printf '%s|' \"$@\"; }}; {}", fix.command.unwrap());
    let run = |value| {
        String::from_utf8(std::process::Command::new("sh").args(["-c", &script]).env("VALUE", value).output().unwrap().stdout).unwrap()
    };
    assert_eq!(run("1 2"), format!("--context=my cluster|label|node/{text}|a=1 2|1 2b|"));
    assert_eq!(run(""), "");
}

#[tokio::test]
async fn credentials_are_hidden_wherever_a_pod_echoes_them() {
    let mut server = Server::with_node("True");
    server.add("Secret", "db", json!({"data": {"binary": "aHVzaABlbmQ="}}));
    server.pod("binary", &waiting("RunContainerError", r#"invalid variable "V=hush\x00end""#));
    server.pod("path", &waiting("CreateContainerConfigError", "subPath /hush is absolute"));
    server.pod("pull", &waiting("ErrImagePull", "proxy http://app:hush@proxy refused"));
    server.pod("stalled", &waiting("ContainerCreating", ""));
    server.add("Event", "e", json!({"involvedObject": {"uid": "stalled", "fieldPath": "spec.containers{main}"}, "message": "hook: hush"}));
    for (name, value) in [("DB_PASSWORD", "hunter2"), ("URL", "mysql://app:hunter2@db")] {
        let pod = server.pod(&name[..2], &json!({"terminated": {"exitCode": 1}}));
        pod["spec"]["containers"][0]["env"] = json!([{"name": name, "value": value}]);
    }
    let text = server.report().await.to_string();
    assert!(!text.contains("hush") && !text.contains("hunter2") && text.matches("<hidden>").count() == 6, "{text}");
}

#[test]
fn diffs_hide_credentials_and_keep_the_rest() {
    let version = |n: u8| {
        let env = json!([{"name": "API_TOKEN", "value": format!("hush{n}")}, {"name": "URL", "value": format!("amqp://a:hush@mq{n}")}]);
        let key = format!("-----BEGIN PRIVATE KEY-----\nhush{n}\n-----END PRIVATE KEY-----");
        json!({"env": env, "args": ["--password", format!("hush{n}")], "data": {"pem": key}, "binaryData": {"jks": format!("hush{n}")}})
    };
    let text = Change::between(&Ref::new("Widget", "ns", "a"), &version(1), &version(2)).unwrap().to_string();
    assert!(!text.contains("hush") && text.contains("amqp://<hidden>@mq2"), "{text}");
}
