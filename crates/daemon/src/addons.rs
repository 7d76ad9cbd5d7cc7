//! Objects that every cluster of `oxikube up` has beside those that components make: the admins' rights, cluster DNS with its
//! Service and its rights, the rights of the pod network's agent, the default StorageClass with its provisioner's rights.

use std::net::IpAddr;

use anyhow::{Context, Result};
use api::core::v1::ConfigMap;
use api::storage::v1::StorageClass;
use client::{Api, Client};
use codec::Codec;
use kube::api::PostParams;
use node_state::Installation;
use node_state::config::Addon;
use serde_json::{Value, json};
use steps::labels;
use steps::objects::apply;

const DNS_SLICES: [&str; 2] = ["kube-dns-oxikube", "kube-dns-oxikube-2"];

/// Applies the objects with the field manager `oxikube`.
pub async fn ensure(client: &Client, installation: &Installation) -> Result<()> {
    // What kubeadm makes for the group in admin.conf (cmd/kubeadm/app/phases/kubeconfig/kubeconfig.go).
    let admins = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
        "metadata": { "name": "kubeadm:cluster-admins" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin" },
        "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "kubeadm:cluster-admins" }],
    });
    // What CoreDNS has (cluster/addons/dns/coredns).
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
        "metadata": { "name": "system:coredns", "labels": { "kubernetes.io/bootstrapping": "rbac-defaults" } },
        "rules": [
            { "apiGroups": [""], "resources": ["endpoints", "services", "pods", "namespaces"], "verbs": ["list", "watch"] },
            { "apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"], "verbs": ["list", "watch"] },
            // Ours reads its Corefile there itself, and says in an event what is wrong with it.
            { "apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["coredns"], "verbs": ["get", "list", "watch"] },
            { "apiGroups": ["", "events.k8s.io"], "resources": ["events"], "verbs": ["create", "patch", "update"] },
        ],
    });
    let account = json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": "coredns", "namespace": "kube-system" } });
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
        "metadata": { "name": "system:coredns", "labels": { "kubernetes.io/bootstrapping": "rbac-defaults" } },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "system:coredns" },
        "subjects": [{ "kind": "ServiceAccount", "name": "coredns", "namespace": "kube-system" }],
    });
    // The pod network's agents look at nodes, for their addresses and their parts of the pod network, and at whatever network policies speak of.
    let network_role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
        "metadata": { "name": "oxikube:network" },
        "rules": [
            { "apiGroups": [""], "resources": ["namespaces", "nodes", "pods"], "verbs": ["get", "list", "watch"] },
            { "apiGroups": ["networking.k8s.io"], "resources": ["networkpolicies"], "verbs": ["get", "list", "watch"] },
            { "apiGroups": ["policy.networking.k8s.io"], "resources": ["*"], "verbs": ["get", "list", "watch"] },
            { "apiGroups": ["apiextensions.k8s.io"], "resources": ["customresourcedefinitions"], "verbs": ["get", "list", "watch"] },
            // On the node or policy that something is wrong with.
            { "apiGroups": ["", "events.k8s.io"], "resources": ["events"], "verbs": ["create", "patch", "update"] },
        ],
    });
    let network_account =
        json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": "oxikube-network", "namespace": "kube-system" } });
    let network_binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
        "metadata": { "name": "oxikube:network" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "oxikube:network" },
        "subjects": [{ "kind": "ServiceAccount", "name": "oxikube-network", "namespace": "kube-system" }],
    });
    for object in [admins, account, role, binding, network_account, network_role, network_binding] {
        apply(client, object).await?;
    }
    if installation.config.has(Addon::Runtimes) {
        node_runtime::containerd::runtimes::create_classes(client).await?;
    }
    match installation.config.has(Addon::Coredns) {
        true => dns(client, installation).await?,
        false => remove_dns(client).await.context("removing the built-in DNS Service")?,
    }
    match installation.config.has(Addon::LocalStorage) {
        true => storage(client).await,
        false => remove_storage(client).await.context("removing StorageClass local-path"),
    }
}

async fn dns(client: &Client, installation: &Installation) -> Result<()> {
    let service_ips = installation.networking().service_addresses(10)?;
    let service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": { "name": "kube-dns", "namespace": "kube-system",
            "labels": { "k8s-app": "kube-dns", "kubernetes.io/cluster-service": "true", "kubernetes.io/name": "CoreDNS" } },
        // No selector: DNS runs in a process of the node, not in a pod.
        "spec": { "clusterIP": service_ips[0], "clusterIPs": service_ips, "ipFamilyPolicy": "PreferDualStack", "ports": [
            { "name": "dns", "port": 53, "protocol": "UDP", "targetPort": labels::DNS_PORT },
            { "name": "dns-tcp", "port": 53, "protocol": "TCP", "targetPort": labels::DNS_PORT },
        ] },
    });
    apply(client, service).await?;
    // The node-dns controller publishes the endpoints of nodes that joined.
    for (name, address) in DNS_SLICES.iter().zip(installation.addresses()?).filter(|_| installation.identity.joined.is_none()) {
        apply(client, slice(installation.name(), name, &address)).await?;
    }
    corefile(client, &installation.config.service_dns_domain).await
}

/// A Service with a selector belongs to the operator's own DNS, and stays.
async fn remove_dns(client: &Client) -> kube::Result<()> {
    let services = Api::<api::core::v1::Service>::namespaced(client.clone(), "kube-system");
    if services.get_opt("kube-dns").await?.and_then(|service| service.spec).is_some_and(|spec| spec.selector.is_none()) {
        services.delete("kube-dns", &Default::default()).await?;
    }
    let slices = Api::<api::discovery::v1::EndpointSlice>::namespaced(client.clone(), "kube-system");
    for name in DNS_SLICES {
        if slices.get_opt(name).await?.is_some() {
            slices.delete(name, &Default::default()).await?;
        }
    }
    Ok(())
}

/// Existing volumes and their data stay.
async fn remove_storage(client: &Client) -> kube::Result<()> {
    let classes = Api::<StorageClass>::all(client.clone());
    let is_replaced = |class: &StorageClass| {
        class.metadata.managed_fields.as_ref().is_some_and(|all| all.iter().all(|entry| entry.manager.as_deref() != Some("oxikube")))
    };
    if classes.get_opt("local-path").await?.is_some_and(|class| class.provisioner == "oxikube.io/local-path" && !is_replaced(&class)) {
        classes.delete("local-path", &Default::default()).await?;
    }
    Ok(())
}

/// The settings of cluster DNS, for whoever wants others.
async fn corefile(client: &Client, domain: &str) -> Result<()> {
    let map = ConfigMap::decode_value(&json!({
        "metadata": { "name": "coredns", "namespace": "kube-system" },
        "data": { "Corefile": dns::usual_corefile(domain, 5, "/etc/resolv.conf") },
    }))?;
    made(Api::namespaced(client.clone(), "kube-system").create(&PostParams::default(), &map).await).context("creating ConfigMap coredns")
}

/// Some objects are only made, never changed: they are the user's.
fn made<T>(outcome: kube::Result<T>) -> kube::Result<()> {
    match outcome {
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
        outcome => outcome.map(drop),
    }
}

/// Where cluster DNS answers on the first node in one family.
fn slice(node: &str, name: &str, address: &IpAddr) -> Value {
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": { "name": name, "namespace": "kube-system",
            "labels": { "kubernetes.io/service-name": "kube-dns", "endpointslice.kubernetes.io/managed-by": "oxikube" } },
        "addressType": if address.is_ipv6() { "IPv6" } else { "IPv4" },
        "endpoints": [{ "addresses": [address], "nodeName": node, "hints": { "forNodes": [{ "name": node }] },
            "conditions": { "ready": true, "serving": true, "terminating": false } }],
        "ports": [
            { "name": "dns", "port": labels::DNS_PORT, "protocol": "UDP" },
            { "name": "dns-tcp", "port": labels::DNS_PORT, "protocol": "TCP" },
        ],
    })
}

/// Claims without a class get a folder of the node where their first pod runs.
async fn storage(client: &Client) -> Result<()> {
    let rule = |group: &str, resource: &str, verbs: &[&str]| json!({ "apiGroups": [group], "resources": [resource], "verbs": verbs });
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
        "metadata": { "name": "oxikube:local-path" },
        "rules": [
            rule("", "persistentvolumes", &["create", "delete", "get", "list", "update", "watch"]),
            rule("", "persistentvolumeclaims", &["get", "list", "watch"]),
            rule("storage.k8s.io", "storageclasses", &["get", "list", "watch"]),
            rule("", "events", &["create", "patch", "update"]),
            rule("events.k8s.io", "events", &["create", "patch", "update"]),
        ],
    });
    let account =
        json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": "oxikube-local-path", "namespace": "kube-system" } });
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
        "metadata": { "name": "oxikube:local-path" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "oxikube:local-path" },
        "subjects": [{ "kind": "ServiceAccount", "name": "oxikube-local-path", "namespace": "kube-system" }],
    });
    for object in [role, account, binding] {
        apply(client, object).await?;
    }
    // The newest default class takes precedence, so recreating ours must not displace the user's.
    const DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";
    let others = Api::<StorageClass>::all(client.clone()).list(&Default::default()).await?.items;
    let is_default = !others.iter().filter_map(|class| class.metadata.annotations.as_ref()?.get(DEFAULT)).any(|value| value == "true");
    let class = StorageClass::decode_value(&json!({
        "metadata": { "name": "local-path", "annotations": { DEFAULT: is_default.to_string() } },
        "provisioner": "oxikube.io/local-path", "volumeBindingMode": "WaitForFirstConsumer", "reclaimPolicy": "Delete",
    }))?;
    // Which class is the default one is up to the user.
    made(Api::all(client.clone()).create(&PostParams::default(), &class).await).context("creating StorageClass local-path")
}
