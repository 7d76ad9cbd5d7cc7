//! What commands send, to a server of scripted answers.

use std::time::Duration;

use client::script::{Script, status};

use super::*;

/// Runs a line whose `FILE` has these objects. Gives back the first line of the error, and the requests that write.
async fn sent(line: &str, file: &str, answers: &[Value]) -> (String, Vec<String>) {
    let kind = |kind: &str, scope: &str| json!({"resource": kind.to_lowercase() + "s", "responseKind": {"kind": kind}, "scope": scope});
    let group = |name: &str, kinds: Value| json!({"metadata": {"name": name}, "versions": [{"version": "v1", "resources": kinds}]});
    let core = group("", json!([kind("Pod", "Namespaced"), kind("Node", "Cluster")]));
    let apps = group("apps", json!([kind("Deployment", "Namespaced")]));
    let rbac = group("rbac.authorization.k8s.io", json!([kind("RoleBinding", "Namespaced")]));
    let discovery = [json!([core]), json!([apps, rbac])].map(|items| json!({"kind": "APIGroupDiscoveryList", "items": items}));
    let script = Script::new(discovery.iter().chain(answers).map(Value::to_string));
    answers.iter().enumerate().filter(|(_, answer)| answer["code"] == 404).for_each(|(at, _)| script.code(at + 2, 404));
    let path = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&path, file).unwrap();
    let (_, command, rest) = command::find(line.replace("FILE", path.path().to_str().unwrap()).split(' ').map(str::to_owned).collect());
    let result = tokio::time::timeout(Duration::from_secs(5), Call::scripted(command, &rest.join(" "), &script)).await.expect(line);
    let error = result.err().map(|error| error.to_string()).unwrap_or_default();
    let writes = script.requests().into_iter().filter(|request| !request.starts_with("GET")).collect();
    (error.lines().next().unwrap_or_default().to_owned(), writes)
}

fn deployment(name: &str) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": "default", "labels": {"l": name}},
        "spec": {"template": {"spec": {"containers": [{"name": "c", "image": "i"}]}}}})
}

const PATH: &str = "PATCH /apis/apps/v1/namespaces/default/deployments/b";

#[tokio::test]
async fn what_is_refused_changes_nothing() {
    for (line, words) in [
        ("drain --selector=", "You must provide one or more resources by argument or filename."),
        ("cordon deployment/b", "expected resource of type node, got \"apps/v1, Resource=deployments\""),
        ("delete pod ..", "invalid resource name \"..\": [may not be '..']"),
        (
            "apply -f FILE --server-side --prune --all",
            "--prune is in alpha and doesn't currently work on objects created by server-side apply",
        ),
    ] {
        assert_eq!(sent(line, "", &[deployment("b")]).await, (words.to_owned(), Vec::new()));
    }
}

#[tokio::test]
async fn a_selector_also_chooses_among_files() {
    let (file, b) = (format!("{}{}", deployment("a"), deployment("b")), deployment("b"));
    let (_, writes) = sent("scale -f FILE -l l=b --replicas=0", &file, std::slice::from_ref(&b)).await;
    assert_eq!(writes, [format!(r#"{PATH}/scale {{"spec":{{"replicas":0}}}}"#)]);
    let (_, writes) = sent("rollout pause -f FILE -l l=b", &file, &[b.clone(), b]).await;
    assert_eq!(writes, [format!(r#"{PATH}?fieldManager=kubectl-rollout {{"spec":{{"paused":true}}}}"#)]);
}

#[tokio::test]
async fn files_need_not_be_in_the_cluster_for_a_dry_run() {
    for line in ["expose --port=80", "scale --replicas=1", "patch -p {}"] {
        let line = format!("{line} -f FILE --dry-run=client");
        assert_eq!(sent(&line, &deployment("b").to_string(), &[]).await, (String::new(), Vec::new()));
    }
}

#[tokio::test]
async fn a_command_line_is_recorded_without_credentials() {
    let (_, writes) = sent("scale deployment b --replicas=2 --token=x --record", "", &vec![deployment("b"); 3]).await;
    let cause = "kubectl scale deployment b --replicas=2 --record=true";
    assert_eq!(writes[1], format!("{PATH} {}", json!({"metadata": {"annotations": {"kubernetes.io/change-cause": cause}}})));
}

#[tokio::test]
async fn a_new_object_has_no_nulls() {
    let file = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {nodeSelector: {a: null, b: c}}}";
    let (_, writes) = sent("apply -f FILE", file, &[status(404, "NotFound"), json!({})]).await;
    assert!(writes[0].ends_with(r#""spec":{"nodeSelector":{"b":"c"}}}"#), "{writes:?}");
}

#[tokio::test]
async fn only_what_is_named_is_changed() {
    let answers = vec![deployment("b"); 2];
    let (_, writes) = sent("label deployment b l-", "", &answers).await;
    assert!(writes[0].ends_with(r#"{"metadata":{"labels":{"l":null}}}"#), "{writes:?}");
    let (error, writes) = sent("set image deployment b x=y c=j", "", &answers).await;
    assert_eq!(error, "error: unable to find container named \"x\"");
    assert!(writes[0].contains(r#""containers":[{"image":"j","name":"c"}]"#), "{writes:?}");
    assert_eq!(sent("delete node n -A", "", &[json!({})]).await.1.len(), 1);
}

#[tokio::test]
async fn a_subject_with_an_empty_group_is_there_already() {
    let mut binding = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": "b"},
        "subjects": [{"kind": "ServiceAccount", "name": "a"}]});
    let live = binding.clone();
    binding["subjects"][0]["apiGroup"] = "".into();
    assert_eq!(sent("auth reconcile -f FILE", &binding.to_string(), &[live]).await, (String::new(), Vec::new()));
}

#[tokio::test]
async fn the_namespace_that_is_named_is_pruned() {
    let left = json!({"metadata": {"name": "p", "namespace": "a", "annotations": {last_applied::ANNOTATION: "{}"}}});
    let answers = [status(404, "NotFound"), json!({}), json!({"items": [left]}), json!({})];
    let line = "apply -f FILE -n a --prune --all --prune-allowlist=core/v1/Pod";
    let (_, writes) = sent(line, "{apiVersion: v1, kind: Node, metadata: {name: x}}", &answers).await;
    assert!(writes[1].starts_with("DELETE /api/v1/namespaces/a/pods/p "), "{writes:?}");
}

#[tokio::test]
async fn scaling_ends_at_the_first_failure() {
    let file = format!("{}{}", deployment("a"), deployment("b"));
    let (error, writes) = sent("scale -f FILE --replicas=0", &file, &[status(404, "NotFound"), deployment("b")]).await;
    assert!(!error.is_empty() && writes.len() == 1, "{error} {writes:?}");
}
