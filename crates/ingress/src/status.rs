//! Publishes the addresses of the serving nodes in the status of Ingresses.

use std::net::IpAddr;
use std::sync::Arc;

use api::networking::v1::Ingress;
use client::{Api, Client, key_of};
use hashbrown::HashSet;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use crate::nginx::Policy;

fn addresses(ingress: &Ingress) -> Vec<&str> {
    let status = ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    status.and_then(|balancer| balancer.ingress.as_ref()).into_iter().flatten().filter_map(|point| point.ip.as_deref()).collect()
}

/// The UIDs of the Ingresses whose status is this controller's. Equal addresses prove nothing: another controller may run on the same nodes.
pub type Served = HashSet<Option<String>>;

/// Ours name the addresses; those that are not ours any more lose them.
pub async fn publish(client: &Client, ours: &[Arc<Policy>], all: &[Arc<Ingress>], reached_at: &[IpAddr], served: &mut Served) {
    let own: Vec<String> = reached_at.iter().map(ToString::to_string).collect();
    let own: Vec<&str> = own.iter().map(String::as_str).collect();
    let previous = std::mem::replace(served, ours.iter().map(|policy| policy.ingress.metadata.uid.clone()).collect());
    for ingress in all {
        let is_ours = served.contains(&ingress.metadata.uid);
        let wanted: &[&str] = if is_ours { &own } else { &[] };
        let present = addresses(ingress);
        if present == wanted || (!is_ours && (present != own || !previous.contains(&ingress.metadata.uid))) {
            continue;
        }
        let points: Value = wanted.iter().map(|ip| json!({ "ip": ip })).collect();
        let points = if wanted.is_empty() { Value::Null } else { points };
        let patch = json!({"metadata": {"uid": ingress.metadata.uid}, "status": {"loadBalancer": {"ingress": points}}});
        let key = key_of(ingress.as_ref());
        let api = Api::<Ingress>::namespaced(client.clone(), &key.namespace);
        if let Err(error) = api.patch_status(&key.name, &PatchParams::default(), &Patch::Merge(patch)).await {
            served.insert(ingress.metadata.uid.clone());
            tracing::debug!(%error, ingress = %key, "cannot write the object's status");
        }
    }
}
