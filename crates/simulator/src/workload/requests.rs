//! A user's API requests.

use std::time::Duration;

use client::kube::Error;
use serde_json::{Value, json};

use super::{NAMESPACE, User};
use crate::object::text;

fn api_version(kind: &str) -> &'static str {
    match kind {
        "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet" => "apps/v1",
        "Job" | "CronJob" => "batch/v1",
        "PodDisruptionBudget" => "policy/v1",
        "StorageClass" => "storage.k8s.io/v1",
        "CustomResourceDefinition" => "apiextensions.k8s.io/v1",
        "ValidatingWebhookConfiguration" => "admissionregistration.k8s.io/v1",
        "Widget" => "example.com/v1",
        _ => "v1",
    }
}

fn collection(kind: &str) -> String {
    let global = ["Namespace", "Node", "PersistentVolume", "StorageClass", "CustomResourceDefinition", "ValidatingWebhookConfiguration"];
    let scope = if global.contains(&kind) { String::new() } else { format!("/namespaces/{NAMESPACE}") };
    let (version, suffix) = (api_version(kind), if kind.ends_with('s') { "es" } else { "s" });
    format!("/{}/{version}{scope}/{}{suffix}", if version == "v1" { "api" } else { "apis" }, kind.to_lowercase())
}

impl User {
    /// False if a retry could succeed.
    async fn send(&self, method: &str, path: String, body: &Value) -> bool {
        let media = if method == "PATCH" { "application/strategic-merge-patch+json" } else { "application/json" };
        let request = http::Request::builder().method(method).uri(&path).header("content-type", media);
        match self.client.request_text(request.body(body.to_string().into_bytes()).expect("a valid request")).await {
            Ok(_) => true,
            Err(Error::Api(status)) => {
                // An invalid manifest would silently remove part of the workload.
                let is_invalid = matches!(status.code, 400 | 415 | 422) && !status.message.contains("allocate");
                assert!(!is_invalid, "{method} {path}: {}", status.message);
                status.code == 404
            }
            Err(_) => false,
        }
    }

    async fn insist(&self, method: &str, kind: &str, name: &str, body: Value) {
        while !self.send(method, format!("{}/{name}", collection(kind)), &body).await {
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    }

    pub(super) async fn post(&self, mut object: Value) {
        object["apiVersion"] = api_version(text(&object["kind"])).into();
        self.send("POST", collection(text(&object["kind"])), &object).await;
    }

    pub(super) async fn post_all(&self, objects: Vec<Value>) {
        futures::future::join_all(objects.into_iter().map(|object| self.post(object))).await;
    }

    pub(super) async fn patch(&self, kind: &str, name: &str, spec: Value) {
        self.send("PATCH", format!("{}/{name}", collection(kind)), &json!({"spec": spec})).await;
    }

    pub(super) async fn patch_with_retries(&self, kind: &str, name: &str, spec: Value) {
        self.insist("PATCH", kind, name, json!({"spec": spec})).await;
    }

    pub(super) async fn delete(&self, kind: &str, name: &str, policy: &str) {
        self.send("DELETE", format!("{}/{name}", collection(kind)), &json!({"propagationPolicy": policy})).await;
    }

    pub(super) async fn delete_with_retries(&self, kind: &str, name: &str) {
        self.insist("DELETE", kind, name, json!({})).await;
    }

    pub(super) async fn evict(&self, name: &str) {
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
        self.send("POST", format!("{}/{name}/eviction", collection("Pod")), &eviction).await;
    }
}
