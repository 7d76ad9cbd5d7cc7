//! Reserves a Gateway's virtual IPs with a LoadBalancer Service, so that one allocator serves the whole pool.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use api::core::v1::Service;
use api::virtual_ip::{GATEWAY_LABEL, NAMESPACE};
use client::{Api, Client};
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};

use super::World;
use super::types::{GatewaySpec, Object};

/// Manifests by name.
pub type Reservations = BTreeMap<String, Value>;

fn name(gateway: &Object<GatewaySpec>) -> String {
    format!("gateway-{}", gateway.meta.uid.as_deref().unwrap_or_default())
}

/// The Service carries no traffic, but must have a port: 9 is "discard".
fn manifest(gateway: &Object<GatewaySpec>) -> Value {
    let mut spec = json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ipFamilyPolicy": "PreferDualStack", "ports": [{"port": 9}]});
    if let Some(ip) = gateway.spec.addresses.iter().find_map(|address| address.value.parse::<IpAddr>().ok()) {
        spec["loadBalancerIP"] = json!(ip);
    }
    let annotations = json!({"oxikube.io/gateway": format!("{}/{}", gateway.namespace(), gateway.name())});
    let metadata = json!({"name": name(gateway), "labels": {GATEWAY_LABEL.0: GATEWAY_LABEL.1}, "annotations": annotations});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
}

/// Gives each Gateway the addresses that it has so far, and returns the Services that should exist.
pub fn assign(world: &mut World<'_>) -> Reservations {
    let addresses = |gateway| {
        let service = world.lookup.service(NAMESPACE, &name(gateway));
        let ingress = service.iter().filter_map(|service| service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()).flatten();
        ingress.filter_map(|ingress| ingress.ip.as_ref()?.parse().ok()).collect()
    };
    world.virtual_ips = Some(world.gateways.iter().map(addresses).collect());
    world.gateways.iter().map(|gateway| (name(gateway), manifest(gateway))).collect()
}

/// `existing`: all Services of the namespace.
pub async fn reserve(admin: &Client, mut wanted: Reservations, existing: Vec<Arc<Service>>) -> kube::Result<()> {
    let api = Api::<Service>::namespaced(admin.clone(), NAMESPACE);
    for service in existing {
        if service.metadata.labels.as_ref().and_then(|labels| labels.get(GATEWAY_LABEL.0)).is_none_or(|value| value != GATEWAY_LABEL.1) {
            continue;
        }
        let (name, requested) =
            (service.metadata.name.as_deref().unwrap_or_default(), service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_deref()));
        match wanted.get(name) {
            None => _ = client::api::found(api.delete(name, &DeleteParams::default()).await)?,
            Some(manifest) if manifest["spec"]["loadBalancerIP"].as_str() == requested => _ = wanted.remove(name),
            Some(_) => {}
        }
    }
    for (name, manifest) in wanted {
        api.patch_briefly(&name, &PatchParams::apply("oxikube-ingress").force(), &Patch::Apply(manifest)).await?;
    }
    Ok(())
}
