//! Admission policies and the rules of custom resources over the in-process service.

use http::Method;
use serde_json::{Value, json};

use crate::server::{Running, THINGS, start};

const REGISTRATION: &str = "/apis/admissionregistration.k8s.io/v1";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

struct Server(Running);

async fn server() -> Server {
    let server = Server(start(|_| {}).await);
    // The server may have made it already.
    let default = json!({"metadata": {"name": "default", "labels": {"env": "prod"}}});
    server.post("/api/v1/namespaces", default.clone()).await;
    assert_eq!(server.send(Method::PATCH, "/api/v1/namespaces/default", "application/merge-patch+json", default).await.0, 200);
    server
}

impl Server {
    async fn send(&self, method: Method, path: &str, kind: &str, body: Value) -> (u16, Value, Vec<String>) {
        self.0.send(method, path, kind, body).await
    }

    async fn post(&self, path: &str, body: Value) -> (u16, Value) {
        let (code, value, _) = self.send(Method::POST, path, "application/json", body).await;
        (code, value)
    }

    /// Makes an object and waits until the cache has it.
    async fn make(&self, path: &str, object: Value) {
        let (code, made) = self.post(path, object).await;
        assert_eq!(code, 201, "{made}");
        let (name, version) = (made["metadata"]["name"].as_str().unwrap(), made["metadata"]["resourceVersion"].as_str().unwrap());
        assert_eq!(self.send(Method::GET, &format!("{path}/{name}?resourceVersion={version}"), "", Value::Null).await.0, 200);
    }

    /// A policy about configmaps, bound.
    async fn policy(&self, kind: &str, name: &str, mut spec: Value, mut binding: Value) {
        let rule = json!({"operations": ["CREATE", "UPDATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]});
        spec["matchConstraints"] = json!({"resourceRules": [rule]});
        binding["policyName"] = name.into();
        self.make(&format!("{REGISTRATION}/{kind}policies"), json!({"metadata": {"name": name}, "spec": spec})).await;
        self.make(&format!("{REGISTRATION}/{kind}policybindings"), json!({"metadata": {"name": name}, "spec": binding})).await;
    }
}

fn map(name: &str, data: Value) -> Value {
    json!({"metadata": {"name": name}, "data": data})
}

#[tokio::test]
async fn writes_must_satisfy_policies() {
    let server = server().await;
    server.make(MAPS, map("limits", json!({"max": "2"}))).await;
    let spec = json!({
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "matchConditions": [{"name": "not-limits", "expression": "object.metadata.name != 'limits'"}],
        "variables": [{"name": "count", "expression": "has(object.data) ? size(object.data) : 0"}],
        "validations": [
            {"expression": "variables.count <= int(params.data.max)",
                "messageExpression": "'at most ' + params.data.max + ' in ' + namespaceObject.metadata.labels['env']", "reason": "Forbidden"},
            {"expression": "authorizer.requestResource.check('delete').allowed() && request.userInfo.username == 'root'"},
        ],
    });
    server
        .policy(
            "validatingadmission",
            "few",
            spec,
            json!({"validationActions": ["Deny"], "paramRef": {"name": "limits", "parameterNotFoundAction": "Deny"}}),
        )
        .await;
    assert_eq!(server.post(MAPS, map("a", json!({"a": "1"}))).await.0, 201);
    let (code, refused) = server.post(MAPS, map("b", json!({"a": "1", "b": "2", "c": "3"}))).await;
    let expected = "configmaps \"b\" is forbidden: ValidatingAdmissionPolicy 'few' with binding 'few' denied request: at most 2 in prod";
    assert_eq!((code, refused["message"].as_str(), refused["reason"].as_str()), (403, Some(expected), Some("Forbidden")));
    let (code, _, _) =
        server.send(Method::PATCH, &format!("{MAPS}/a"), "application/merge-patch+json", json!({"data": {"b": "", "c": ""}})).await;
    assert_eq!(code, 403, "an update is judged too");
    // Others only say so.
    server
        .policy(
            "validatingadmission",
            "named",
            json!({"validations": [{"expression": "object.data.a == 'x'"}]}),
            json!({"validationActions": ["Warn"]}),
        )
        .await;
    let (code, _, warnings) = server.send(Method::POST, MAPS, "application/json", map("c", json!({"a": "1"}))).await;
    let expected = "Validation failed for ValidatingAdmissionPolicy 'named' with binding 'named': failed expression: object.data.a == 'x'";
    assert!(code == 201 && warnings.iter().any(|warning| warning.contains(expected)), "{code} {warnings:?}");
}

#[tokio::test]
async fn errors_are_the_failure_policys() {
    let server = server().await;
    let spec = |failure: &str| json!({"failurePolicy": failure, "validations": [{"expression": "object.data.missing == 'x'"}]});
    server.policy("validatingadmission", "ignored", spec("Ignore"), json!({"validationActions": ["Deny"]})).await;
    assert_eq!(server.post(MAPS, map("a", json!({"a": "1"}))).await.0, 201);
    server.policy("validatingadmission", "strict", spec("Fail"), json!({"validationActions": ["Deny"]})).await;
    let (code, refused) = server.post(MAPS, map("b", json!({"a": "1"}))).await;
    let message = refused["message"].as_str().unwrap();
    assert!(
        code == 422 && message.ends_with("expression 'object.data.missing == 'x'' resulted in error: no such key: missing"),
        "{code} {message}"
    );
    // A policy can always be taken away.
    let path = format!("{REGISTRATION}/validatingadmissionpolicies/strict");
    assert_eq!(server.send(Method::DELETE, &path, "", Value::Null).await.0, 200);
}

#[tokio::test]
async fn policies_change_what_is_written() {
    let server = server().await;
    let spec = json!({"reinvocationPolicy": "Never", "mutations": [
        {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": "Object{metadata: Object.metadata{labels: {'by': request.userInfo.username}}}"}},
        {"patchType": "JSONPatch", "jsonPatch": {"expression":
            "[JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('a/b'), value: object.metadata.labels['by'] + '-1'}].filter(p, !(has(object.data) && has(object.data.plain)))"}},
    ]});
    let wrong = json!({"metadata": {"name": "w"}, "spec": {"mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": "1"}}]}});
    assert_eq!(server.post(&format!("{REGISTRATION}/mutatingadmissionpolicies"), wrong).await.0, 422);
    server.policy("mutatingadmission", "labels", spec, json!({})).await;
    let (code, made) = server.post(MAPS, map("a", json!({}))).await;
    assert_eq!((code, &made["metadata"]["labels"]), (201, &json!({"by": "root", "a/b": "root-1"})), "{made}");
    let (_, made) = server.post(MAPS, map("b", json!({"plain": "1"}))).await;
    assert_eq!(made["metadata"]["labels"], json!({"by": "root"}));
}

#[tokio::test]
async fn parameters_are_of_any_kind_and_any_number() {
    let server = server().await;
    server.0.define_things(json!({"type": "string"})).await;
    let kind = json!({"apiVersion": "example.com/v1", "kind": "Thing"});
    let wanted = json!({"selector": {"matchLabels": {"use": "yes"}}, "parameterNotFoundAction": "Deny"});
    let mutation = json!({"expression": "Object{data: {params.metadata.name: variables.text}}"});
    let spec = json!({"paramKind": kind, "reinvocationPolicy": "IfNeeded", "variables": [{"name": "text", "expression": "params.spec + '!'"}],
        "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": mutation}]});
    server.policy("mutatingadmission", "fill", spec, json!({"paramRef": wanted})).await;
    let (_, refused) = server.post(MAPS, map("a", json!({}))).await;
    assert!(refused["message"].as_str().unwrap().contains("no params found"), "{refused}");
    for (name, used) in [("one", "yes"), ("two", "yes"), ("three", "no")] {
        let metadata = json!({"name": name, "labels": {"use": used}});
        server.make(THINGS, json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": metadata, "spec": name})).await;
    }
    let (_, made) = server.post(MAPS, map("a", json!({}))).await;
    assert_eq!(made["data"], json!({"one": "one!", "two": "two!"}), "{made}");
}

/// What upstream asks of the drivers of devices, so that one on a node changes only what is of that node.
#[tokio::test]
async fn users_are_bound_to_their_nodes() {
    let server = server().await;
    let variables = [
        ("own", "request.userInfo.extra[?'authentication.kubernetes.io/node-name'][0].orValue('')"),
        ("named", "(request.operation == 'DELETE' ? oldObject : object).data.?node.orValue('')"),
    ];
    let validations = json!([{"expression": "variables.own != ''", "message": "of no node"},
        {"expression": "variables.own == variables.named", "messageExpression": "'of ' + variables.own"}]);
    let variables = variables.map(|(name, expression)| json!({"name": name, "expression": expression}));
    let spec = json!({"variables": variables, "validations": validations});
    server.policy("validatingadmission", "bound", spec, json!({"validationActions": ["Deny"]})).await;
    for (node, expected) in [(None, "of no node"), (Some("two"), "of two"), (Some("one"), r#""node":"one""#)] {
        let mut headers = vec![("content-type", "application/json"), ("impersonate-user", "jo"), ("impersonate-group", "system:masters")];
        headers.push(
            node.map_or(("impersonate-extra-other", "a"), |node| ("impersonate-extra-authentication.kubernetes.io%2fnode-name", node)),
        );
        let (_, _, answer) = server.0.ask(Method::POST, MAPS, &headers, map("a", json!({"node": "one"})).to_string()).await;
        assert!(String::from_utf8_lossy(&answer).contains(expected), "{answer:?}");
    }
}

#[tokio::test]
async fn endless_work_is_ended_and_named() {
    let server = server().await;
    let endless = "lists.range(9000).all(a, lists.range(9000).all(b, lists.range(9000).all(c, a + b + c >= 0)))";
    let spec = json!({"validations": [{"expression": endless}] });
    server.policy("validatingadmission", "slow", spec, json!({"validationActions": ["Deny"]})).await;
    let (_, refused) = server.post(MAPS, map("a", json!({}))).await;
    let message = refused["message"].as_str().unwrap();
    assert!(message.contains("ValidatingAdmissionPolicy 'slow'") && message.contains("cost"), "{message}");
}

#[tokio::test]
async fn a_schema_of_3_mb_is_refused() {
    let server = server().await;
    let fields = (0..40_000).map(|index| (format!("f{index}"), json!({"type": "string", "description": "d".repeat(50)})));
    let definition = crate::server::things(json!({"type": "object", "properties": Value::Object(fields.collect())}));
    let (code, refused) = server.post(crate::server::DEFINITIONS, definition).await;
    assert!(code == 413 && refused["message"].as_str().unwrap().contains("limit is 3145728"), "{refused}");
}

#[tokio::test]
async fn the_status_tells_of_fields_that_are_not_there() {
    let server = server().await;
    let spec = json!({"validations": [{"expression": "has(object.data)"}, {"expression": "object.nothing == 1"}]});
    server.policy("validatingadmission", "typo", spec, json!({"validationActions": ["Warn"]})).await;
    let warnings = loop {
        let (_, policy, _) = server.send(Method::GET, &format!("{REGISTRATION}/validatingadmissionpolicies/typo"), "", Value::Null).await;
        match policy["status"]["typeChecking"]["expressionWarnings"].as_array() {
            Some(warnings) => break warnings.clone(),
            None => tokio::task::yield_now().await,
        }
    };
    assert_eq!((warnings.len(), &warnings[0]["fieldRef"]), (1, &json!("spec.validations[1].expression")));
    assert!(warnings[0]["warning"].as_str().unwrap().contains("undefined field 'nothing'"), "{warnings:?}");
}

#[tokio::test]
async fn a_patch_whose_test_fails_is_left_out() {
    let server = server().await;
    let expression =
        "[JSONPatch{op: 'add', path: '/metadata/labels', value: {'seen': 'yes'}}, JSONPatch{op: 'test', path: '/data/a', value: 'x'}]";
    let spec = json!({"reinvocationPolicy": "Never", "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": expression}}]});
    server.policy("mutatingadmission", "tested", spec, json!({})).await;
    for (name, data, expected) in [("a", json!({"a": "x"}), json!({"seen": "yes"})), ("b", json!({"a": "y"}), Value::Null)] {
        let (code, made) = server.post(MAPS, map(name, data)).await;
        assert_eq!((code, &made["metadata"]["labels"]), (201, &expected), "{made}");
    }
    // There is no data to look into.
    let (code, refused) = server.post(MAPS, map("c", Value::Null)).await;
    let message = refused["message"].as_str().unwrap();
    assert!(code == 403 && message.starts_with("policy 'tested' with binding 'tested' denied request: JSON Patch: "), "{refused}");
}

#[tokio::test]
async fn reviews_pass_a_policy_about_everything() {
    let server = server().await;
    let rule = json!({"operations": ["CREATE"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]});
    let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "has(object.metadata.labels)"}]});
    server.make(&format!("{REGISTRATION}/validatingadmissionpolicies"), json!({"metadata": {"name": "all"}, "spec": spec})).await;
    let binding = json!({"metadata": {"name": "all"}, "spec": {"policyName": "all", "validationActions": ["Deny"]}});
    server.make(&format!("{REGISTRATION}/validatingadmissionpolicybindings"), binding).await;
    assert_eq!(server.post(MAPS, map("a", json!({}))).await.0, 422);
    assert_eq!(server.post("/apis/authentication.k8s.io/v1/tokenreviews", json!({"spec": {"token": "a"}})).await.0, 201);
    let review = json!({"spec": {"user": "jo", "nonResourceAttributes": {"verb": "get", "path": "/"}}});
    assert_eq!(server.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", review).await.0, 201);
}

#[tokio::test]
async fn policies_are_chosen_first_and_go_on_after_what_is_ignored() {
    let server = server().await;
    let apply = |expression: &str| json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}});
    let mutations =
        [apply("Object{data: {'a': object.data.missing}}"), apply("Object{metadata: Object.metadata{labels: {'late': 'yes'}}}")];
    server
        .policy(
            "mutatingadmission",
            "a",
            json!({"failurePolicy": "Ignore", "reinvocationPolicy": "Never", "mutations": mutations}),
            json!({}),
        )
        .await;
    let spec = json!({"reinvocationPolicy": "IfNeeded", "mutations": [apply("Object{data: {'a': 'changed'}}")]});
    server.policy("mutatingadmission", "b", spec, json!({"matchResources": {"objectSelector": {"matchLabels": {"late": "yes"}}}})).await;
    let (_, made) = server.post(MAPS, map("a", json!({"a": "1"}))).await;
    assert_eq!((&made["metadata"]["labels"], &made["data"]), (&json!({"late": "yes"}), &json!({"a": "1"})), "{made}");
}
