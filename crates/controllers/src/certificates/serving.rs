//! Approves the serving certificates of kubelets for the name and the addresses that their Node objects have. Upstream leaves that to a person or an add-on, so
//! it runs only where `--controllers` names it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::certificates::v1::CertificateSigningRequest;
use api::core::v1::Node;
use client::{Api, Client, Informer, ResourceExt, WorkQueue};
use kube::api::PostParams;
use parking_lot::Mutex;
use pki::Request;

use super::{APPROVED, DENIED, certificate, checks, condition, with_condition};
use crate::context::Context;
use crate::frame::{Controller, Next, Result};

/// Upstream's controllers have no right to this, so it has an account of its own; who starts it binds the rights.
pub const ACCOUNT: &str = "kubelet-serving-approver";
/// Another node may give up an address that the request names.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

const BY_ADDRESS: &str = "address";

pub struct ServingApprover {
    requests: Informer<CertificateSigningRequest>,
    nodes: Informer<Node>,
    client: Client,
    /// Requests by node name. A new node registers a moment after it has asked, and `join` waits for the certificate.
    waiting: Arc<Mutex<BTreeMap<String, String>>>,
}

impl ServingApprover {
    pub fn new(context: &Context) -> Self {
        let nodes = context.informer::<Node>();
        nodes.index(BY_ADDRESS, |node| addresses(node).cloned().collect());
        Self { requests: context.informer(), nodes, client: context.client(ACCOUNT), waiting: Arc::default() }
    }
}

fn addresses(node: &Node) -> impl Iterator<Item = &String> {
    node.status.iter().flat_map(|status| status.addresses.iter().flatten()).map(|known| &known.address)
}

fn has_address(node: &Node, address: &str) -> bool {
    addresses(node).any(|known| known == address)
}

/// Whether all names in the request are the node's own, and no other node's.
fn is_own<'a>(request: &Request, name: &str, mut nodes: impl Iterator<Item = &'a Node>) -> bool {
    let addresses: Vec<String> = request.ip_addresses.iter().map(ToString::to_string).collect();
    let names_fit = request.dns_names.iter().all(|dns| dns == name);
    let mut known = false;
    let addresses_fit = nodes.all(|node| {
        if node.metadata.name.as_deref() == Some(name) {
            known = true;
            addresses.iter().all(|address| has_address(node, address))
        } else {
            !addresses.iter().any(|address| has_address(node, address))
        }
    });
    names_fit && addresses_fit && known
}

impl Controller for ServingApprover {
    type Key = String;

    fn name(&self) -> &'static str {
        "kubelet-serving-certificate-approving-controller"
    }

    fn watch(&self, queue: &WorkQueue<String>) {
        let (retries, waiting) = (queue.clone(), self.waiting.clone());
        self.nodes.on_change(move |delta| waiting.lock().remove(&delta.object().name_any()).into_iter().for_each(|name| retries.add(name)));
        let queue = queue.clone();
        self.requests.on_change(move |delta| queue.add(delta.object().name_any()));
    }

    async fn synced(&self) {
        tokio::join!(self.requests.synced(), self.nodes.synced());
    }

    async fn reconcile(&self, name: &String) -> Result<Next> {
        let Some(csr) = self.requests.get(None, name) else { return Ok(Next::Done) };
        let decided = certificate(&csr).is_some() || condition(&csr, APPROVED).or(condition(&csr, DENIED)).is_some();
        if decided || csr.spec.signer_name != checks::KUBELET_SERVING {
            return Ok(Next::Done);
        }
        let Ok(request) = Request::from_pem(&csr.spec.request.0) else { return Ok(Next::Done) };
        let usages = csr.spec.usages.as_deref().unwrap_or_default();
        // Only the node itself asks for its certificate.
        let node =
            csr.spec.username.as_deref().filter(|user| *user == request.common_name).and_then(|user| user.strip_prefix("system:node:"));
        let Some(node) = node.filter(|_| checks::check(checks::KUBELET_SERVING, &request, usages).is_ok()) else { return Ok(Next::Done) };
        self.waiting.lock().insert(node.to_owned(), name.clone());
        let holders = request.ip_addresses.iter().flat_map(|address| self.nodes.by_index(BY_ADDRESS, &address.to_string()));
        let nodes: Vec<_> = self.nodes.get(None, node).into_iter().chain(holders).collect();
        if !is_own(&request, node, nodes.iter().map(|node| &**node)) {
            return Ok(Next::After(LOOK_AGAIN));
        }
        let approved =
            with_condition(&csr, APPROVED, "AutoApproved", "Auto approving kubelet serving certificate: the names are the node's.".into());
        let requests = Api::<CertificateSigningRequest>::all(self.client.clone());
        requests.replace_subresource("approval", name, &PostParams::default(), &approved).await?;
        Ok(Next::Done)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_must_be_the_nodes_own() {
        let node = |name: &str, address: &str| -> Node {
            serde_json::from_value(
                json!({"metadata": {"name": name}, "status": {"addresses": [{"type": "InternalIP", "address": address}]}}),
            )
            .unwrap()
        };
        let nodes = [node("a", "192.0.2.1"), node("b", "192.0.2.2")];
        let check = |name: &str, dns: &str, ip: &str, expected: bool| {
            let request = Request { dns_names: vec![dns.into()], ip_addresses: vec![ip.parse().unwrap()], ..Request::default() };
            assert_eq!(is_own(&request, name, nodes.iter()), expected, "{name} {dns} {ip}");
        };
        check("a", "a", "192.0.2.1", true);
        check("a", "b", "192.0.2.1", false);
        check("a", "a", "192.0.2.2", false);
        check("a", "a", "192.0.2.9", false);
        check("c", "c", "192.0.2.9", false);
    }
}
