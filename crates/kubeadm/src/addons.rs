//! What pods need of every cluster: cluster DNS behind the Service kube-dns, and kube-proxy on every node (cmd/kubeadm/app/phases/addons).

use anyhow::Result;
use serde_json::{Value, json};

use crate::components::{self, PROXY_FILES};
use crate::config::yaml;
use crate::image;
use crate::objects::{cluster_binding, cluster_role, config_map, group};
use crate::settings::Settings;

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const DNS_FILES: &str = "/etc/coredns";

/// A kubeconfig for a pod, with its service account.
fn kubeconfig(server: &str) -> Result<String> {
    yaml(&json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "default",
        "clusters": [{ "name": "default", "cluster": { "certificate-authority": format!("{ACCOUNT}/ca.crt"), "server": server } }],
        "contexts": [{ "name": "default", "context": { "cluster": "default", "namespace": "default", "user": "default" } }],
        "users": [{ "name": "default", "user": { "tokenFile": format!("{ACCOUNT}/token") } }],
    }))
}

fn account(name: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": name, "namespace": "kube-system" } })
}

fn subject(name: &str) -> Value {
    json!({ "kind": "ServiceAccount", "name": name, "namespace": "kube-system" })
}

fn mounted(map: &str, path: &str) -> (Value, Value) {
    (json!({ "name": map, "configMap": { "name": map } }), json!({ "name": map, "mountPath": path }))
}

/// kube-proxy in the host's network on every node, whatever its taints.
pub fn proxy(settings: &Settings) -> Result<Vec<Value>> {
    let config = components::proxy(settings.proxy.as_ref(), &settings.cluster);
    // Nothing else routes Services yet, so it needs the API server's own address.
    let files = json!({ "config.conf": yaml(&config)?, "kubeconfig.conf": kubeconfig(&format!("https://{}", settings.endpoint()))? });
    let (volume, mount) = mounted("kube-proxy", PROXY_FILES);
    let mut command = vec!["kube-proxy".into(), format!("--config={PROXY_FILES}/config.conf"), "--hostname-override=$(NODE_NAME)".into()];
    command.extend(settings.cluster.version_flag());
    let container = json!({
        "name": "kube-proxy", "image": image::PROGRAM, "imagePullPolicy": "IfNotPresent",
        "command": command,
        "env": [{ "name": "NODE_NAME", "valueFrom": { "fieldRef": { "fieldPath": "spec.nodeName" } } }],
        "securityContext": { "privileged": true }, "volumeMounts": [mount],
    });
    let spec = json!({
        "containers": [container], "volumes": [volume], "hostNetwork": true, "priorityClassName": "system-node-critical",
        "serviceAccountName": "kube-proxy", "nodeSelector": { "kubernetes.io/os": "linux" }, "tolerations": [{ "operator": "Exists" }],
    });
    let labels = json!({ "k8s-app": "kube-proxy" });
    let set = json!({
        "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": { "name": "kube-proxy", "namespace": "kube-system", "labels": labels },
        "spec": { "selector": { "matchLabels": labels }, "updateStrategy": { "type": "RollingUpdate" },
            "template": { "metadata": { "labels": labels }, "spec": spec } },
    });
    let binding = cluster_binding("kubeadm:node-proxier", "system:node-proxier", &[subject("kube-proxy")]);
    Ok(vec![account("kube-proxy"), binding, config_map("kube-system", "kube-proxy", files), set])
}

/// The spec of a DNS pod, and the ConfigMap `name` with its kubeconfig for the API server at `endpoint`.
pub fn dns_pod(name: &str, endpoint: &str, domain: &str) -> Result<(Value, Value)> {
    let files = json!({ "kubeconfig.conf": kubeconfig(&format!("https://{endpoint}"))? });
    let (volume, mount) = mounted(name, DNS_FILES);
    let command = [
        "coredns".to_owned(),
        format!("--kubeconfig={DNS_FILES}/kubeconfig.conf"),
        "--dns-listen=$(POD_IPS)".into(),
        format!("--dns-domain={domain}"),
        "--dns-health-address=0.0.0.0:8080".into(),
        "--dns-ready-address=0.0.0.0:8181".into(),
        "--dns-metrics-address=0.0.0.0:9153".into(),
    ];
    let ask = |path: &str, port: u16| json!({ "httpGet": { "path": path, "port": port, "scheme": "HTTP" } });
    let port = |name: &str, port: u16, protocol: &str| json!({ "name": name, "containerPort": port, "protocol": protocol });
    let mut liveness = ask("/health", 8080);
    (liveness["initialDelaySeconds"], liveness["timeoutSeconds"]) = (json!(60), json!(5));
    let container = json!({
        "name": "coredns", "image": image::PROGRAM, "imagePullPolicy": "IfNotPresent", "command": command,
        "env": [{ "name": "POD_IPS", "valueFrom": { "fieldRef": { "fieldPath": "status.podIPs" } } }],
        "ports": [port("dns", 53, "UDP"), port("dns-tcp", 53, "TCP"), port("metrics", 9153, "TCP")],
        "resources": { "requests": { "cpu": "100m", "memory": "70Mi" }, "limits": { "memory": "170Mi" } },
        "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "add": ["NET_BIND_SERVICE"], "drop": ["ALL"] }, "readOnlyRootFilesystem": true },
        "livenessProbe": liveness, "readinessProbe": ask("/ready", 8181), "volumeMounts": [mount],
    });
    let apart = json!({ "weight": 100, "podAffinityTerm": {
        "labelSelector": { "matchExpressions": [{ "key": "k8s-app", "operator": "In", "values": ["kube-dns"] }] }, "topologyKey": "kubernetes.io/hostname" } });
    let spec = json!({
        "containers": [container], "volumes": [volume], "priorityClassName": "system-cluster-critical", "serviceAccountName": "coredns",
        // Itself it asks the host's servers.
        "dnsPolicy": "Default", "nodeSelector": { "kubernetes.io/os": "linux" },
        "affinity": { "podAntiAffinity": { "preferredDuringSchedulingIgnoredDuringExecution": [apart] } },
        "tolerations": [{ "key": "CriticalAddonsOnly", "operator": "Exists" }, { "key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule" }],
    });
    Ok((spec, config_map("kube-system", name, files)))
}

/// Cluster DNS under the names of the one that others install.
pub fn dns(settings: &Settings, replicas: Option<i32>) -> Result<Vec<Value>> {
    let (spec, files) = dns_pod("coredns", &settings.endpoint(), &settings.cluster.networking.dns_domain)?;
    let labels = json!({ "k8s-app": "kube-dns" });
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "coredns", "namespace": "kube-system", "labels": labels },
        "spec": { "replicas": replicas.unwrap_or(2), "selector": { "matchLabels": labels }, "strategy": { "type": "RollingUpdate", "rollingUpdate": { "maxUnavailable": 1 } },
            "template": { "metadata": { "labels": labels }, "spec": spec } },
    });
    let rules = json!([
        { "apiGroups": [""], "resources": ["endpoints", "services", "pods", "namespaces"], "verbs": ["list", "watch"] },
        { "apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"], "verbs": ["list", "watch"] },
        // Ours reads its Corefile there itself, and says in an event what is wrong with it.
        { "apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["coredns"], "verbs": ["get", "list", "watch"] },
        { "apiGroups": ["", "events.k8s.io"], "resources": ["events"], "verbs": ["create", "patch", "update"] },
    ]);
    let binding = cluster_binding("system:coredns", "system:coredns", &[subject("coredns")]);
    Ok(vec![account("coredns"), cluster_role("system:coredns", &rules), binding, files, service(settings)?, deployment])
}

fn service(settings: &Settings) -> Result<Value> {
    let port = |name: &str, port: u16, protocol: &str| json!({ "name": name, "port": port, "protocol": protocol, "targetPort": port });
    let addresses = settings.service_addresses(10)?;
    Ok(json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": { "name": "kube-dns", "namespace": "kube-system", "annotations": { "prometheus.io/port": "9153", "prometheus.io/scrape": "true" },
            "labels": { "k8s-app": "kube-dns", "kubernetes.io/cluster-service": "true", "kubernetes.io/name": "CoreDNS" } },
        "spec": { "clusterIP": addresses[0], "clusterIPs": addresses, "ipFamilyPolicy": "PreferDualStack", "selector": { "k8s-app": "kube-dns" },
            "ports": [port("dns", 53, "UDP"), port("dns-tcp", 53, "TCP"), port("metrics", 9153, "TCP")] },
    }))
}

/// The rights of the group in admin.conf.
pub fn admins() -> Value {
    cluster_binding("kubeadm:cluster-admins", "cluster-admin", &[group("kubeadm:cluster-admins")])
}
