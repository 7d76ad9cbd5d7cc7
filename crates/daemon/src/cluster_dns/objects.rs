//! The Service, Corefile and permissions of built-in DNS.

use std::net::IpAddr;

use anyhow::{Context, Result};
use api::core::v1::{ConfigMap, Service};
use client::{Api, Client};
use codec::Codec;
use controllers::DNS_BOOTSTRAP_SLICES;
use controllers::built_in::{Component, DNS_SERVICE, NAMESPACE, SKIP_MIRROR};
use kube::api::PostParams;
use kubeadm::objects::{cluster_binding, cluster_role};
use node_state::Installation;
use node_state::config::Addon;
use serde_json::{Value, json};
use steps::labels;
use steps::objects::{apply, made};

/// Whether the user's own Service has the name or the address of cluster DNS.
pub fn is_replacement(service: &Service, address: IpAddr) -> bool {
    let Some(spec) = &service.spec else { return false };
    match service.metadata.name.as_deref() {
        Some(DNS_SERVICE) => spec.selector.is_some(),
        _ => spec.cluster_ip == Some(address.to_string()),
    }
}

pub async fn is_replaced(client: &Client, node: &Installation) -> Result<bool> {
    let address = node.networking().service_addresses(10)?[0];
    let services = Api::<Service>::namespaced(client.clone(), NAMESPACE).list(&Default::default()).await.context("listing Services")?;
    Ok(services.items.iter().any(|service| is_replacement(service, address)))
}

pub async fn ensure(client: &Client, node: &Installation) -> Result<()> {
    // CoreDNS' manifests overwrite and delete system:coredns, so the built-in server must not depend on it.
    grant(client, "oxikube:dns").await?;
    let is_ours = !is_replaced(client, node).await?;
    if is_ours {
        // Without a field it would have no manager, and so not be a replaceable default.
        let metadata = json!({ "name": "coredns", "namespace": NAMESPACE, "labels": { "k8s-app": "kube-dns" } });
        apply(client, json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata })).await?;
        grant(client, "system:coredns").await?;
    }
    if !node.config.has(Addon::Coredns) {
        return remove(client).await.context("removing the built-in DNS Service");
    }
    if is_ours {
        apply(client, service(&node.networking().service_addresses(10)?)).await?;
        corefile(client, &node.config.service_dns_domain).await?;
    }
    // The node-dns controller publishes the endpoints of nodes that joined.
    for (name, address) in DNS_BOOTSTRAP_SLICES.iter().zip(node.addresses()?).filter(|_| node.identity.joined.is_none()) {
        apply(client, slice(node.name(), name, &address)).await?;
    }
    Ok(())
}

async fn grant(client: &Client, name: &str) -> Result<()> {
    let rules = json!([
        { "apiGroups": [""], "resources": ["endpoints", "services", "pods", "namespaces"], "verbs": ["list", "watch"] },
        { "apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"], "verbs": ["list", "watch"] },
        // Unlike CoreDNS, it watches its Corefile, and reports errors in events.
        { "apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["coredns"], "verbs": ["get", "list", "watch"] },
        { "apiGroups": ["", "events.k8s.io"], "resources": ["events"], "verbs": ["create", "patch", "update"] },
    ]);
    let account = json!({ "kind": "ServiceAccount", "name": "coredns", "namespace": NAMESPACE });
    for mut object in [cluster_role(name, &rules), cluster_binding(name, name, &[account])] {
        object["metadata"]["labels"] = json!({ "kubernetes.io/bootstrapping": "rbac-defaults" });
        apply(client, object).await?;
    }
    Ok(())
}

/// It has no selector, so its target ports matter only to a manifest that is applied over it.
fn service(addresses: &[IpAddr]) -> Value {
    let ports = Component::Dns
        .ports()
        .map(|(name, port, protocol)| json!({ "name": name, "port": port, "protocol": protocol, "targetPort": port }));
    let ports: Vec<_> = ports.collect();
    json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": { "name": DNS_SERVICE, "namespace": NAMESPACE, "labels": {
            "k8s-app": "kube-dns", "kubernetes.io/cluster-service": "true", "kubernetes.io/name": "CoreDNS", SKIP_MIRROR: "true" } },
        "spec": { "clusterIP": addresses[0], "clusterIPs": addresses, "ipFamilyPolicy": "PreferDualStack", "ports": ports },
    })
}

/// A Service with a selector belongs to the operator's own DNS, and stays.
async fn remove(client: &Client) -> kube::Result<()> {
    let services = Api::<Service>::namespaced(client.clone(), "kube-system");
    if services.get_opt("kube-dns").await?.and_then(|service| service.spec).is_some_and(|spec| spec.selector.is_none()) {
        services.delete("kube-dns", &Default::default()).await?;
    }
    let slices = Api::<api::discovery::v1::EndpointSlice>::namespaced(client.clone(), "kube-system");
    for name in DNS_BOOTSTRAP_SLICES {
        if slices.get_opt(name).await?.is_some() {
            slices.delete(name, &Default::default()).await?;
        }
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
