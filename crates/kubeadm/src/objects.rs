//! Objects as JSON: applying them, and those that many phases need, such as rights.

use std::time::Duration;

use anyhow::{Context, Result};
use client::{Api, Client};
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::core::{ApiResource, GroupVersionKind};
use serde_json::{Value, json};

pub const RBAC: &str = "rbac.authorization.k8s.io";
/// For one request, which may pass webhooks.
const PATIENCE: Duration = Duration::from_secs(35);
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// `Kind namespace/name`
pub fn title(object: &Value) -> String {
    let text = |path: &str| object.pointer(path).and_then(Value::as_str).unwrap_or_default();
    let namespace = text("/metadata/namespace");
    format!("{} {namespace}{}{}", text("/kind"), if namespace.is_empty() { "" } else { "/" }, text("/metadata/name"))
}

/// Applies one object as the field manager `manager`.
pub async fn apply(client: &Client, manager: &str, object: &Value) -> Result<()> {
    let text = |path: &str| object.pointer(path).and_then(Value::as_str).unwrap_or_default();
    let (api_version, namespace) = (text("/apiVersion"), text("/metadata/namespace"));
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, text("/kind")));
    let api: Api<DynamicObject> = if namespace.is_empty() {
        Api::all_with(client.clone(), &resource)
    } else {
        Api::namespaced_with(client.clone(), namespace, &resource)
    };
    api.patch(text("/metadata/name"), &PatchParams::apply(manager).force(), &Patch::Apply(object))
        .await
        .with_context(|| format!("applying {}", title(object)))?;
    Ok(())
}

/// The same, again and again for `limit`: a load balancer takes a while to find a new API server, and that to make its namespaces and roles.
pub async fn apply_within(client: &Client, object: &Value, limit: Duration) -> Result<()> {
    let started = base::clock::monotonic();
    loop {
        let applied = tokio::time::timeout(PATIENCE, apply(client, crate::connection::AGENT, object)).await;
        let Err(error) = applied.with_context(|| format!("applying {}", title(object))).flatten() else { return Ok(()) };
        let is_wrong = matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if matches!(status.code, 400 | 422));
        if is_wrong || started.elapsed() > limit {
            return Err(error);
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

pub fn group(name: &str) -> Value {
    json!({ "apiGroup": RBAC, "kind": "Group", "name": name })
}

pub fn config_map(namespace: &str, name: &str, data: Value) -> Value {
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name, "namespace": namespace }, "data": data })
}

pub fn cluster_role(name: &str, rules: &Value) -> Value {
    json!({ "apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRole", "metadata": { "name": name }, "rules": rules })
}

pub fn cluster_binding(name: &str, role: &str, subjects: &[Value]) -> Value {
    json!({
        "apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRoleBinding", "metadata": { "name": name },
        "roleRef": { "apiGroup": RBAC, "kind": "ClusterRole", "name": role }, "subjects": subjects,
    })
}

/// A role that reads one object, `configmaps/NAME` or `secrets/NAME`, and its binding.
pub fn reader(namespace: &str, name: &str, object: &str, subjects: &[Value]) -> [Value; 2] {
    let (resource, object) = object.split_once('/').unwrap_or(("configmaps", object));
    let metadata = json!({ "name": name, "namespace": namespace });
    let rule = json!({ "apiGroups": [""], "resources": [resource], "resourceNames": [object], "verbs": ["get"] });
    [
        json!({ "apiVersion": format!("{RBAC}/v1"), "kind": "Role", "metadata": metadata, "rules": [rule] }),
        json!({
            "apiVersion": format!("{RBAC}/v1"), "kind": "RoleBinding", "metadata": metadata,
            "roleRef": { "apiGroup": RBAC, "kind": "Role", "name": name }, "subjects": subjects,
        }),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_may_pass_is_tried_again() {
        for (codes, is_applied) in [([503, 200], true), ([422, 200], false)] {
            let mut codes = codes.into_iter();
            let answers = tower::service_fn(move |_: http::Request<kube::client::Body>| {
                let code: u16 = codes.next().unwrap();
                let answer = json!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "code": code });
                std::future::ready(http::Response::builder().status(code).body(kube::client::Body::from(answer.to_string().into_bytes())))
            });
            let applied = apply_within(&Client::new(answers, "default"), &config_map("a", "b", json!({})), PATIENCE).await;
            assert_eq!(applied.is_ok(), is_applied, "{applied:?}");
        }
    }
}
