//! The objects that users create, with random settings.

use serde_json::{Value, json};

use super::STATIC_CLASS;
use crate::scenario::Random;

/// The version whose pods never become ready.
pub const BROKEN: u64 = 0;

pub fn object(kind: &str, name: &str, spec: Value) -> Value {
    json!({"kind": kind, "metadata": {"name": name}, "spec": spec})
}

pub fn container(version: u64) -> Value {
    let delay = if version == BROKEN { 1_000_000 } else { u64::from(version > 1) * 2 };
    json!({"name": "main", "image": format!("v{version}"), "readinessProbe": {"tcpSocket": {"port": 80}, "initialDelaySeconds": delay}})
}

fn template(app: &str, cpu: u64) -> Value {
    let mut container = container(1);
    container["resources"] = json!({"requests": {"cpu": cpu.to_string()}});
    let toleration = json!({"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5});
    let spec = json!({"containers": [container], "tolerations": [toleration], "automountServiceAccountToken": false});
    json!({"metadata": {"labels": {"app": app}}, "spec": spec})
}

fn controller(kind: &str, name: &str, random: &mut Random, mut spec: Value) -> Value {
    spec["selector"] = json!({"matchLabels": {"app": name}});
    spec["template"] = template(name, 1);
    spec["minReadySeconds"] = random.pick([0, 0, 0, 2]).into();
    spec["revisionHistoryLimit"] = random.pick([1, 10]).into();
    object(kind, name, spec)
}

fn rolling_update((surge, unavailable): (u64, u64)) -> Value {
    json!({"rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}})
}

pub fn deployment(name: &str, random: &mut Random) -> Value {
    let strategy = if random.percent(15) {
        json!({"type": "Recreate"})
    } else {
        rolling_update(random.pick([(1, 0), (0, 1), (1, 1), (2, 0), (1, 1), (2, 0)]))
    };
    let spec = json!({"replicas": random.pick([3, 4, 4]), "strategy": strategy});
    controller("Deployment", name, random, spec)
}

pub fn stateful_set(name: &str, random: &mut Random) -> Value {
    let mut spec = json!({"replicas": 3, "serviceName": name, "podManagementPolicy": random.pick(["OrderedReady", "Parallel"])});
    if random.percent(50) {
        spec["volumeClaimTemplates"] = json!([claim("data", "local")]);
        let mut policy = || random.pick(["Retain", "Delete"]);
        spec["persistentVolumeClaimRetentionPolicy"] = json!({"whenDeleted": policy(), "whenScaled": policy()});
    }
    controller("StatefulSet", name, random, spec)
}

pub fn daemon_set(name: &str, random: &mut Random) -> Value {
    let spec = json!({"updateStrategy": rolling_update(random.pick([(1, 0), (0, 1), (0, 2)]))});
    controller("DaemonSet", name, random, spec)
}

pub fn job_spec(name: &str, completions: u64, random: &mut Random) -> Value {
    let mut template = template(name, 1);
    template["spec"]["restartPolicy"] = "Never".into();
    let (time, code) = (random.pick(["1s", "3s", "10s"]), random.pick(["0", "0", "0", "1"]));
    template["metadata"]["annotations"] = json!({"hollow.oxikube.io/runs-for": time, "hollow.oxikube.io/exit-code": code});
    json!({"template": template, "completions": completions, "parallelism": random.range(1..=3), "backoffLimit": random.range(1..=2),
        "completionMode": random.pick(["NonIndexed", "NonIndexed", "Indexed"]), "ttlSecondsAfterFinished": random.pick([None, Some(5)]),
        "podReplacementPolicy": random.pick(["Failed", "TerminatingOrFailed"])})
}

pub fn cron_job(name: &str, random: &mut Random) -> Value {
    let spec = json!({"schedule": "* * * * *", "concurrencyPolicy": random.pick(["Allow", "Forbid", "Replace"]),
        "successfulJobsHistoryLimit": random.range(0..=1), "jobTemplate": {"spec": job_spec(name, 2, random)}});
    object("CronJob", name, spec)
}

pub fn pod(app: &str, cpu: u64) -> Value {
    let mut pod = template(app, cpu);
    pod["kind"] = "Pod".into();
    pod["metadata"]["generateName"] = format!("{app}-").into();
    pod
}

pub fn large_pod(random: &mut Random) -> Value {
    let mut pod = pod("large", random.range(3..=6));
    if random.percent(30) {
        pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 80, "hostPort": 80}]);
    }
    pod
}

pub fn consumer(claim: &str) -> Value {
    let mut pod = pod(claim, 0);
    pod["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]);
    pod
}

pub fn claim(name: &str, class: &str) -> Value {
    let spec = json!({"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    object("PersistentVolumeClaim", name, spec)
}

pub fn volume(node: &str, class: &str) -> Value {
    let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]});
    let spec = json!({"storageClassName": class, "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
        "local": {"path": "/disk"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
    object("PersistentVolume", &format!("{class}-{node}"), spec)
}

pub fn storage_classes() -> Vec<Value> {
    let (manual, delayed) = ("kubernetes.io/no-provisioner", "WaitForFirstConsumer");
    let class = |(name, provisioner, mode)| json!({"kind": "StorageClass", "metadata": {"name": name}, "provisioner": provisioner, "volumeBindingMode": mode});
    [("local", "oxikube.io/local-path", delayed), (STATIC_CLASS, manual, delayed), ("immediate", manual, "Immediate")].map(class).into()
}

pub fn service(random: &mut Random) -> Value {
    let spec = json!({"type": random.pick(["ClusterIP", "NodePort"]), "selector": {"app": random.pick(["backend", "web"])}, "ports": [{"port": 80}]});
    object("Service", &format!("service-{}", random.range(0..=4)), spec)
}

pub fn budget(app: &str) -> Value {
    object("PodDisruptionBudget", app, json!({"minAvailable": 2, "selector": {"matchLabels": {"app": app}}}))
}

pub fn quota_spec(pods: u64) -> Value {
    json!({"hard": {"pods": pods.to_string(), "services": "3"}})
}

pub fn definition() -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let spec = json!({"group": "example.com", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]});
    object("CustomResourceDefinition", "widgets.example.com", spec)
}

/// Its Service does not exist, so every call fails.
pub fn webhook(resource: &str, operation: &str) -> Value {
    let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": [operation], "resources": [format!("{resource}/*")]});
    let webhook = json!({"name": "down.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None", "rules": [rule],
        "clientConfig": {"service": {"namespace": "default", "name": "down"}}});
    json!({"kind": "ValidatingWebhookConfiguration", "metadata": {"name": resource}, "webhooks": [webhook]})
}
