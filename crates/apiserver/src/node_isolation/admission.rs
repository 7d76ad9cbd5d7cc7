//! Limits on what nodes and bootstrap tokens write, beyond NodeRestriction.

use std::net::IpAddr;

use api::StatusError;
use api::certificates::v1::CertificateSigningRequest;
use api::coordination::v1::Lease;
use api::core::v1::{Node, PersistentVolume};
use api::virtual_ip;
use base::Boxed;
use ipnet::IpNet;

use super::names::ReservedNames;
use super::{CONTROL_PLANES, NodeIsolation, volumes};
use crate::admission::{AdmissionRequest, Operation, Plugin, forbid, is_forbidden_label};
use crate::auth::node_name;
use crate::{Objects, Options};

pub const HOSTNAME: &str = "kubernetes.io/hostname";
/// Taints under `node.kubernetes.io/` that mirror what the node reports itself.
const CONDITION_TAINTS: [&str; 7] =
    ["not-ready", "unreachable", "unschedulable", "memory-pressure", "disk-pressure", "pid-pressure", "network-unavailable"];

#[derive(Debug, thiserror::Error)]
pub enum Violation {
    #[error("a node can only create a volume for a local-path claim that was scheduled to it")]
    ForeignClaim,
    #[error("a node can only create the local-path volume that the claim requests, on itself")]
    VolumeSpec,
    #[error("a node can only remove the provisioner's finalizer from its own deleted volumes")]
    VolumeUpdate,
    #[error("a node can only delete its own released volumes with reclaim policy Delete")]
    VolumeDelete,
    #[error("in this namespace a node can only write the Leases of load balancer addresses")]
    Lease,
    #[error("a node cannot delete itself while it has the {0} {1}")]
    Protected(&'static str, String),
    #[error("a node cannot set its own {0}")]
    Field(&'static str),
    #[error("{0:?} is not a routable unicast IP address")]
    NotUnicast(String),
    #[error("address {0} is in the cluster's Service or pod CIDR {1}")]
    ClusterAddress(IpAddr, IpNet),
    #[error("{0} belongs to node {1:?}")]
    OtherNode(String, String),
    #[error("{0} is a name of the API server or of a Service")]
    ServerName(String),
    #[error("a bootstrap token cannot take over node {0:?}, which is Ready or a control plane. If it is gone: kubectl delete node {0}")]
    NodeInUse(String),
    #[error("cannot check the requested names: {0}")]
    Certificate(#[from] pki::Error),
}

pub fn require(condition: bool, violation: Violation) -> Result<(), Violation> {
    if condition { Ok(()) } else { Err(violation) }
}

pub fn ready_status(node: &Node) -> Option<&str> {
    node.status.as_ref()?.conditions.iter().flatten().find(|condition| condition.type_ == "Ready").map(|ready| ready.status.as_str())
}

fn label<'n>(node: &'n Node, key: &str) -> Option<&'n String> {
    node.metadata.labels.as_ref()?.get(key)
}

pub struct Limits {
    objects: Objects,
    reserved: ReservedNames,
}

impl Limits {
    pub fn new(objects: &Objects, isolation: &NodeIsolation, options: &Options) -> Self {
        Self { objects: objects.clone(), reserved: ReservedNames::new(objects.clone(), isolation, options) }
    }

    fn check(&self, request: &AdmissionRequest<'_>) -> Result<(), Violation> {
        let csr = request.get::<CertificateSigningRequest>().filter(|_| request.operation == Operation::Create);
        let signed_by =
            |signer: &str| csr.filter(|csr| csr.spec.signer_name == signer).map(|csr| pki::Request::from_pem(&csr.spec.request.0));
        if request.user.is_in("system:bootstrappers")
            && let Some(csr) = signed_by("kubernetes.io/kube-apiserver-client-kubelet")
        {
            return self.check_bootstrap(&csr?);
        }
        let Some(node) = node_name(request.user).filter(|_| !request.user.is_in(CONTROL_PLANES)) else { return Ok(()) };
        if let Some(csr) = signed_by("kubernetes.io/kubelet-serving") {
            return self.reserved.check_serving_request(&csr?);
        }
        if let Some(lease) = request.get::<Lease>().filter(|_| request.namespace == virtual_ip::NAMESPACE) {
            return require(
                virtual_ip::is_pool_lease(request.namespace, lease.metadata.name.as_deref().unwrap_or_default()),
                Violation::Lease,
            );
        }
        match (request.get::<Node>(), request.old::<Node>()) {
            (Some(new), old) => return self.check_node(node, new, old),
            (None, Some(old)) => return check_leave(old),
            (None, None) => {}
        }
        match (request.get::<PersistentVolume>(), request.old::<PersistentVolume>()) {
            (Some(new), None) => volumes::check_create(&self.objects, node, new),
            (Some(new), Some(old)) => volumes::check_update(node, new, old),
            (None, Some(old)) => volumes::check_delete(node, old),
            (None, None) => Ok(()),
        }
    }

    /// A worker that is not Ready may be bootstrapped again: that is how it recovers from an expired certificate.
    fn check_bootstrap(&self, csr: &pki::Request) -> Result<(), Violation> {
        let name = csr.common_name.strip_prefix("system:node:").unwrap_or_default();
        let Some(node) = self.objects.get::<Node>(None, name) else { return Ok(()) };
        let is_in_use = ready_status(&node) == Some("True") || label(&node, "node-role.kubernetes.io/control-plane").is_some();
        require(!is_in_use, Violation::NodeInUse(name.into()))
    }

    fn check_node(&self, name: &str, new: &Node, old: Option<&Node>) -> Result<(), Violation> {
        // Every other node routes these CIDRs to it.
        let cidrs = |node: &Node| -> Vec<String> {
            node.spec.iter().flat_map(|spec| spec.pod_cidr.iter().chain(spec.pod_cidrs.iter().flatten())).cloned().collect()
        };
        require(cidrs(new) == old.map(cidrs).unwrap_or_default(), Violation::Field("spec.podCIDRs"))?;
        // By deleting the owner later, it could have the garbage collector remove its taints.
        require(old.is_some() || new.metadata.owner_references.as_ref().is_none_or(Vec::is_empty), Violation::Field("ownerReferences"))?;
        // Pods follow their local volumes by this label.
        if let Some(host) = label(new, HOSTNAME).filter(|host| *host != name && Some(*host) != old.and_then(|old| label(old, HOSTNAME))) {
            require(self.objects.get::<Node>(None, host).is_none(), Violation::OtherNode(format!("{HOSTNAME}={host}"), host.clone()))?;
        }
        self.reserved.check_addresses(new, old)
    }
}

/// A deleted node can register again, so it may delete itself only if that removes nothing that it could not change anyway.
fn check_leave(node: &Node) -> Result<(), Violation> {
    let is_condition = |key: &str| key.strip_prefix("node.kubernetes.io/").is_some_and(|name| CONDITION_TAINTS.contains(&name));
    if let Some(taint) = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).find(|taint| !is_condition(&taint.key)) {
        return Err(Violation::Protected("taint", taint.key.clone()));
    }
    let protected = node.metadata.labels.iter().flatten().find(|(key, _)| is_forbidden_label(key));
    protected.map_or(Ok(()), |(key, _)| Err(Violation::Protected("label", key.clone())))
}

impl Plugin for Limits {
    fn name(&self) -> &'static str {
        "NodeIsolation"
    }

    fn resources(&self) -> &'static [&'static str] {
        &["nodes", "persistentvolumes", "certificatesigningrequests"]
    }

    /// Like NodeRestriction it runs before mutating webhooks, whose additions are not the node's.
    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if request.operation == Operation::Connect || request.rounds.is_second() {
                return Ok(());
            }
            self.check(request).map_err(|violation| forbid(request, violation.to_string()))
        })
    }
}
