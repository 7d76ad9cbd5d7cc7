//! What users do with each workload.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::manifests::{self, BROKEN, object};
use super::{NAMESPACE, STATIC_CLASS, User, Workload};
use crate::cluster::NODES;
use crate::object::{Object, text};
use crate::world::{note, world};

const WEBHOOK: &str = "ValidatingWebhookConfiguration";

fn list(kind: &str, prefix: &str) -> Vec<Arc<Object>> {
    world().objects.of(kind).filter(|object| object.meta.name.starts_with(prefix)).cloned().collect()
}

fn version_patch(version: u64) -> Value {
    json!({"template": {"spec": {"containers": [manifests::container(version)]}}})
}

impl User {
    pub async fn prepare_cluster(&self) {
        self.post_all(manifests::storage_classes()).await;
        self.post(object("Namespace", NAMESPACE, json!({}))).await;
    }

    pub async fn create(&mut self, workload: Workload) {
        let random = &mut self.random;
        let objects = match workload {
            Workload::Deployments => vec![manifests::deployment("web", random)],
            Workload::StatefulSets => vec![manifests::stateful_set("store", random)],
            Workload::DaemonSets => vec![manifests::daemon_set("agent", random)],
            Workload::Jobs => {
                let name = random.pick(["batch-a", "batch-b"]);
                vec![object("Job", name, manifests::job_spec(name, 3, random))]
            }
            Workload::CronJobs => vec![manifests::cron_job("periodic", random)],
            Workload::Services => vec![manifests::service(random), manifests::service(random), manifests::pod("backend", 0)],
            Workload::Quotas => {
                vec![object("ResourceQuota", "quota", manifests::quota_spec(random.range(2..=6))), manifests::pod("single", 0)]
            }
            Workload::Evictions if random.percent(30) => vec![manifests::stateful_set("store", random), manifests::budget("store")],
            Workload::Evictions => vec![manifests::deployment("guarded", random), manifests::budget("guarded")],
            Workload::LargePods => vec![manifests::large_pod(random), manifests::large_pod(random)],
            Workload::Claims => return self.create_claims().await,
            Workload::CustomResources => return self.create_widgets().await,
        };
        self.post_all(objects).await;
    }

    /// The bounds of a rollout apply only while no other user interferes, so one gets a head start.
    pub async fn begin_rollout(&self) {
        self.patch("Deployment", "web", version_patch(2)).await;
        sleep(Duration::from_secs(4)).await;
    }

    /// Two claims that compete for the volumes of one class.
    async fn create_claims(&mut self) {
        let class = self.random.pick([STATIC_CLASS, STATIC_CLASS, "local", "immediate"]);
        let names = [0..=2, 3..=5].map(|numbers| format!("claim-{}", self.random.range(numbers)));
        let mut objects: Vec<_> = names.iter().map(|name| manifests::claim(name, class)).collect();
        objects.extend((class != "local").then(|| manifests::volume(self.random.pick(NODES), class)));
        self.post_all(objects).await;
        self.post_all(names.iter().map(|name| manifests::consumer(name)).collect()).await;
    }

    /// A custom object, and a ConfigMap that several of them own.
    async fn create_widgets(&mut self) {
        if list("CustomResourceDefinition", "").is_empty() {
            self.post(manifests::definition()).await;
            sleep(Duration::from_millis(100)).await;
        }
        let name = format!("widget-{}", self.random.range(0..=3));
        self.post(object("Widget", &name, json!({}))).await;
        let reference = |owner: &Arc<Object>| {
            let (name, uid, blocks) = (&owner.meta.name, &owner.meta.uid, self.random.percent(50));
            json!({"apiVersion": "example.com/v1", "kind": "Widget", "name": name, "uid": uid, "blockOwnerDeletion": blocks})
        };
        let owners: Vec<Value> = list("Widget", "").iter().map(reference).collect();
        self.post(json!({"kind": "ConfigMap", "metadata": {"generateName": "widget-part-", "ownerReferences": owners}})).await;
    }

    pub async fn act(mut self, workload: Workload) {
        if list("Namespace", NAMESPACE).is_empty() {
            self.post(object("Namespace", NAMESPACE, json!({}))).await;
            return self.create(workload).await;
        }
        let (size, flag) = (self.random.range(0..=4), self.random.percent(40));
        match (workload, self.random.range(0..=99)) {
            (_, 0) | (Workload::Quotas, 1..8) => self.delete("Namespace", NAMESPACE, "Background").await,
            (_, 1..3) | (Workload::Evictions, ..25) => self.drain().await,
            (Workload::Deployments, ..8) => self.update("Deployment", "web", json!({"paused": flag})).await,
            (Workload::Deployments, _) => self.operate(workload, "Deployment", "web").await,
            (Workload::StatefulSets, _) => self.operate(workload, "StatefulSet", "store").await,
            (Workload::DaemonSets, _) => self.operate(workload, "DaemonSet", "agent").await,
            (Workload::Jobs, ..15) => self.update("Job", "batch", json!({"parallelism": size.max(1)})).await,
            (Workload::Jobs, ..25) => self.update("Job", "batch", json!({"suspend": flag})).await,
            (Workload::Jobs, ..60) => self.delete_any(if flag { "Job" } else { "Pod" }, "batch").await,
            (Workload::CronJobs, ..20) => self.update("CronJob", "", json!({"suspend": flag})).await,
            (Workload::CronJobs, ..45) => self.delete_any(if flag { "CronJob" } else { "Job" }, "periodic").await,
            (Workload::Claims, ..20) => self.delete_any("PersistentVolume", "").await,
            (Workload::Claims, ..80) => self.delete_any(if flag { "PersistentVolumeClaim" } else { "Pod" }, "claim").await,
            (Workload::Services, ..20) => {
                self.update("Service", "service", json!({"type": if flag { "ClusterIP" } else { "NodePort" }})).await
            }
            (Workload::Services, ..50) => self.delete_any("Service", "service").await,
            (Workload::Services, ..65) => self.delete_any("Pod", "backend").await,
            (Workload::Quotas, ..30) => self.update("ResourceQuota", "", manifests::quota_spec(size * 2)).await,
            (Workload::Quotas, ..38) => self.delete_any("ResourceQuota", "").await,
            (Workload::Quotas, ..60) => self.delete_any("Pod", "").await,
            (Workload::CustomResources, ..12) => self.delete("CustomResourceDefinition", "widgets.example.com", "Background").await,
            (Workload::CustomResources, ..50) => self.delete_any("Widget", "").await,
            (Workload::Evictions, ..65) => self.evict_all(|pod| matches!(pod.app(), "guarded" | "store")).await,
            (Workload::Evictions, ..72) => self.delete_any("Pod", "guarded").await,
            (Workload::LargePods, ..60) => self.delete_any("Pod", "large").await,
            _ => self.create(workload).await,
        }
    }

    async fn operate(&mut self, workload: Workload, kind: &str, name: &str) {
        let Some(current) = list(kind, name).pop() else { return self.create(workload).await };
        // A StatefulSet does not recover from a broken version by itself, as upstream documents.
        let (version, replicas) = (self.random.range(u64::from(kind == "StatefulSet")..=4), self.random.pick([0, 1, 2, 3, 4, 4, 5]));
        // The bounds of a rollout can be checked only while nothing else disturbs it, which is likeliest at first.
        if current.meta.generation == 1 && self.random.percent(60) {
            return self.patch(kind, name, version_patch(version.max(2))).await;
        }
        match self.random.range(0..=99) {
            ..35 => self.patch(kind, name, version_patch(version)).await,
            35..55 => {
                self.patch(kind, name, version_patch(version)).await;
                sleep(self.random.millis([50, 4000])).await;
                // Like `kubectl rollout undo`, this restores the previous template.
                let previous = text(&current.container()["image"])[1..].parse().expect("images are named by version");
                self.patch(kind, name, version_patch(previous)).await;
            }
            55..75 if kind != "DaemonSet" => self.patch(kind, &format!("{name}/scale"), json!({"replicas": replicas})).await,
            55..90 => self.delete_any("Pod", name).await,
            _ => self.delete_any(kind, name).await,
        }
    }

    async fn update(&mut self, kind: &str, prefix: &str, spec: Value) {
        if let Some(object) = self.random.choose(&list(kind, prefix)) {
            self.patch(kind, &object.meta.name, spec).await;
        }
    }

    async fn delete_any(&mut self, kind: &str, prefix: &str) {
        let policy = self.random.pick(["Background", "Background", "Background", "Foreground", "Orphan"]);
        if let Some(object) = self.random.choose(&list(kind, prefix)) {
            self.delete(kind, &object.meta.name, policy).await;
        }
    }

    async fn evict_all(&self, is_selected: impl Fn(&Object) -> bool) {
        let mut pods = list("Pod", "");
        pods.retain(|pod| is_selected(pod));
        join_all(pods.iter().map(|pod| self.evict(&pod.meta.name))).await;
    }

    async fn drain(&mut self) {
        let node = self.random.pick(NODES);
        self.patch("Node", node, json!({"unschedulable": true})).await;
        for _ in 0..2 {
            self.evict_all(|pod| pod.node() == node && pod.app() != "agent").await;
            sleep(self.random.millis([5000])).await;
        }
        self.patch("Node", node, json!({"unschedulable": null})).await;
    }

    pub async fn delete_node(&self, name: &str) {
        self.delete_with_retries("Node", name).await;
    }

    pub async fn fail_webhook(mut self, resource: &str, duration: Duration) {
        let operation = self.random.pick(["CREATE", "UPDATE", "DELETE", "*"]);
        note(format!("a webhook fails for {operation} of {resource} for {duration:?}"));
        self.post(manifests::webhook(resource, operation)).await;
        sleep(duration).await;
        self.delete_with_retries(WEBHOOK, resource).await;
    }

    /// Undoes what users did to hold workloads back. Other objects are not touched, because that would hide a missed event.
    pub async fn remove_obstacles(&self) {
        for webhook in list(WEBHOOK, "") {
            self.delete_with_retries(WEBHOOK, &webhook.meta.name).await;
        }
        let objects: Vec<_> = world().objects.all().cloned().collect();
        for object in objects {
            let (kind, name, spec) = (object.kind.as_str(), &object.meta.name, &object.spec);
            if matches!(kind, "Deployment" | "DaemonSet") && object.container()["image"] == format!("v{BROKEN}") {
                self.patch_with_retries(kind, name, version_patch(1)).await;
            }
            let patch = match kind {
                "Node" if spec["unschedulable"] == true => json!({"unschedulable": null}),
                "Deployment" if spec["paused"] == true => json!({"paused": false}),
                "Job" if spec["suspend"] == true => json!({"suspend": false}),
                "CronJob" => json!({"suspend": true}),
                "ResourceQuota" => manifests::quota_spec(999),
                _ => continue,
            };
            self.patch_with_retries(kind, name, patch).await;
        }
    }
}
