//! NodeRestriction: a kubelet changes only its own node and the pods bound to it (plugin/pkg/admission/noderestriction).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::StatusError;
use api::authentication::v1::TokenRequest;
use api::certificates::v1::CertificateSigningRequest;
use api::certificates::v1beta1::{PodCertificateRequest, PodCertificateRequestSpec};
use api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, ServiceAccount, Volume};
use api::features::Gate;
use api::resource::v1::ResourceSlice;
use api::storage::v1::CSIDriver;
use base::Boxed;

use super::{AdmissionRequest, Operation, Plugin, certificates, forbid};
use crate::Objects;
use crate::auth::{Attributes, Authorizer, node_name};
use crate::changes::NODE_SIGNER_RESTRICTION;
use crate::pod_refs::{MIRROR, all_refs};

pub struct NodeRestriction {
    objects: Objects,
    /// May allow a node other audiences and signers than those of its pods' volumes.
    authorizer: Arc<dyn Authorizer>,
}

type Checked = Result<(), StatusError>;

impl NodeRestriction {
    pub fn new(objects: Objects, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { objects, authorizer }
    }

    fn pod(&self, node: &str, request: &AdmissionRequest<'_>) -> Checked {
        let bound = |pod: Option<&Pod>| pod.and_then(|p| p.spec.as_ref()).and_then(|s| s.node_name.as_deref()) == Some(node);
        match (request.subresource, request.operation) {
            ("", Operation::Create) => self.new_pod(node, request),
            ("", Operation::Delete) if bound(request.old()) => Ok(()),
            ("", Operation::Delete) => Err(forbid(request, format!("node {node:?} can only delete pods with spec.nodeName set to itself"))),
            ("", _) => {
                Err(forbid(request, format!("unexpected operation \"UPDATE\", node {node:?} can only create and delete mirror pods")))
            }
            ("status", Operation::Update) => pod_status(node, request, bound(request.old())),
            ("eviction", Operation::Create) => {
                let pod: Option<Arc<Pod>> = self.objects.get(Some(request.namespace), request.name);
                let pod = pod.ok_or_else(|| StatusError::not_found("", "pods", request.name))?;
                if bound(Some(&pod)) {
                    return Ok(());
                }
                Err(forbid(request, format!("node {node} can only evict pods with spec.nodeName set to itself")))
            }
            (other, _) => Err(forbid(request, format!("unexpected pod subresource {other:?}, only 'status' and 'eviction' are allowed"))),
        }
    }

    fn new_pod(&self, node: &str, request: &AdmissionRequest<'_>) -> Checked {
        let Some(pod) = request.get::<Pod>() else { return Ok(()) };
        if let Err(cause) = mirror_pod(node, pod) {
            return Err(forbid(request, cause));
        }
        let uid = pod.metadata.owner_references.iter().flatten().map(|owner| owner.uid.as_str()).next().unwrap_or_default();
        let found: Option<Arc<Node>> = self.objects.get(None, node);
        let found = found.ok_or_else(|| StatusError::not_found("", "nodes", node))?;
        match found.metadata.uid.as_deref() {
            Some(expected) if expected == uid => Ok(()),
            expected => {
                let expected = expected.unwrap_or_default();
                Err(forbid(request, format!("node {node} UID mismatch: expected {expected} got {uid}")))
            }
        }
    }

    async fn token(&self, node: &str, request: &AdmissionRequest<'_>) -> Checked {
        let Some(token) = request.get::<TokenRequest>() else { return Ok(()) };
        let spec = token.spec.as_ref();
        let reference = spec.and_then(|s| s.bound_object_ref.as_ref());
        let is = |field: Option<&String>, value: &str| field.is_some_and(|f| f == value);
        let Some(reference) = reference.filter(|r| is(r.api_version.as_ref(), "v1") && is(r.kind.as_ref(), "Pod")) else {
            return Err(forbid(request, "node requested token not bound to a pod"));
        };
        let name = reference.name.as_deref().unwrap_or_default();
        let uid = reference.uid.as_deref().unwrap_or_default();
        if name.is_empty() {
            return Err(forbid(request, "node requested token not bound to a pod"));
        }
        if uid.is_empty() {
            return Err(forbid(request, "node requested token with a pod binding without a uid"));
        }
        let pod: Option<Arc<Pod>> = self.objects.get(Some(request.namespace), name);
        let pod = pod.ok_or_else(|| StatusError::not_found("", "pods", name))?;
        if pod.metadata.uid.as_deref() != Some(uid) {
            return Err(forbid(
                request,
                format!(
                    "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been deleted and then recreated"
                ),
            ));
        }
        if pod.spec.as_ref().and_then(|s| s.node_name.as_deref()) != Some(node) {
            return Err(forbid(request, "node requested token bound to a pod scheduled on a different node"));
        }
        if !request.features.has(Gate::ServiceAccountNodeAudienceRestriction) {
            return Ok(());
        }
        let audience = match spec.and_then(|s| s.audiences.as_deref()).unwrap_or_default() {
            [] => "",
            [audience] => audience,
            _ => return Err(forbid(request, "node may only request 0 or 1 audiences")),
        };
        if self.is_audience(&pod, audience) {
            return Ok(());
        }
        // No volume names that of a credential provider.
        if self.may(request, "request-serviceaccounts-token-audience", audience, request.name).await {
            return Ok(());
        }
        Err(forbid(request, format!("{} is not authorized to request tokens for audience {audience:?}", request.user.name)))
    }

    async fn may(&self, request: &AdmissionRequest<'_>, verb: &str, resource: &str, account: &str) -> bool {
        let (group, namespace, asked) = (request.info.group, request.namespace, Attributes::of_path(request.user, verb, ""));
        let asked = Attributes { is_resource: true, group, version: request.info.version, resource, namespace, name: account, ..asked };
        self.authorizer.authorize(&asked).await.is_allowed()
    }

    async fn signer(&self, request: &AdmissionRequest<'_>, spec: &PodCertificateRequestSpec, pod: &Pod) -> Checked {
        let (signer, verb) = (&spec.signer_name, "request-serviceaccounts-podcertificate-signer");
        // In RBAC a slash would begin a subresource.
        if mounts_signer(pod, signer) || self.may(request, verb, &signer.replace('/', ":"), &spec.service_account_name).await {
            return Ok(());
        }
        let pod = format!("{}/{}", request.namespace, spec.pod_name);
        Err(forbid(request, format!("pod {pod:?} does not mount a podCertificate projected volume for signer {signer:?}")))
    }

    /// A node has keys certified for its own pods only.
    async fn pod_certificate(&self, node: &str, request: &AdmissionRequest<'_>) -> Checked {
        let Some(spec) = request.get::<PodCertificateRequest>().map(|wanted| &wanted.spec) else { return Ok(()) };
        if spec.node_name != node {
            let cause = format!("PodCertificateRequest.Spec.NodeName={:?}, which is not the requesting node {node:?}", spec.node_name);
            return Err(forbid(request, cause));
        }
        let pod: Option<Arc<Pod>> = self.objects.get(Some(request.namespace), &spec.pod_name);
        let pod = pod.ok_or_else(|| StatusError::not_found("", "pods", &spec.pod_name))?;
        certified(node, spec, &pod).map_err(|cause| forbid(request, cause))?;
        // Signers copy these UIDs into the certificate without checking them.
        let node_uid = self.objects.get::<Node>(None, node).and_then(|node| node.metadata.uid.clone());
        let account = self.objects.get::<ServiceAccount>(Some(request.namespace), &spec.service_account_name);
        let account_uid = account.and_then(|account| account.metadata.uid.clone());
        for (kind, named, actual) in [("node", &spec.node_uid, node_uid), ("service account", &spec.service_account_uid, account_uid)] {
            if actual.as_ref() != Some(named) {
                let pod = &spec.pod_name;
                return Err(forbid(
                    request,
                    format!("PodCertificateRequest for pod {pod:?} names {kind} UID {named:?}, which is not current"),
                ));
            }
        }
        if request.features.includes(NODE_SIGNER_RESTRICTION) { self.signer(request, spec, &pod).await } else { Ok(()) }
    }

    /// Whether the pod's volumes or their CSI drivers ask for tokens of this audience.
    fn is_audience(&self, pod: &Pod, audience: &str) -> bool {
        let volumes = || pod.spec.iter().flat_map(|s| s.volumes.iter().flatten());
        let sources = volumes().filter_map(|v| v.projected.as_ref()).flat_map(|p| p.sources.iter().flatten());
        let mut tokens = sources.filter_map(|s| s.service_account_token.as_ref());
        let asks = |driver: &str| {
            let driver = self.objects.get::<CSIDriver>(None, driver);
            driver.is_some_and(|driver| driver.spec.token_requests.iter().flatten().any(|t| t.audience == audience))
        };
        let driver_of = |claim: &String| {
            let claim = self.objects.get::<PersistentVolumeClaim>(pod.metadata.namespace.as_deref(), claim)?;
            let volume = self.objects.get::<PersistentVolume>(None, claim.spec.as_ref()?.volume_name.as_deref()?)?;
            Some(volume.spec.as_ref()?.csi.as_ref()?.driver.clone())
        };
        tokens.any(|t| t.audience.as_deref().unwrap_or_default() == audience)
            || volumes().filter_map(|v| v.csi.as_ref()).any(|csi| asks(&csi.driver))
            || all_refs(pod).claims.iter().filter_map(driver_of).any(|driver| asks(&driver))
    }
}

fn mounts_signer(pod: &Pod, signer: &str) -> bool {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let sources = volumes.filter_map(|volume| volume.projected.as_ref()?.sources.as_ref()).flatten();
    sources.filter_map(|source| source.pod_certificate.as_ref()).any(|certificate| certificate.signer_name == signer)
}

fn certified(node: &str, wanted: &PodCertificateRequestSpec, pod: &Pod) -> Result<(), String> {
    let is_mirror = pod.metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(MIRROR));
    let spec = pod.spec.clone().unwrap_or_default();
    let account = spec.service_account_name.unwrap_or_default();
    if is_mirror {
        Err(format!("pod {:?} is a mirror pod", wanted.pod_name))
    } else if pod.metadata.uid.as_ref() != Some(&wanted.pod_uid) {
        Err(format!(
            "PodCertificateRequest for pod {:?} contains pod UID {:?}, which differs from the running pod",
            wanted.pod_name, wanted.pod_uid
        ))
    } else if spec.node_name.as_deref() != Some(node) {
        Err(format!("pod {:?} is not running on the requesting node {node:?}", wanted.pod_name))
    } else if account != wanted.service_account_name {
        let given = &wanted.service_account_name;
        Err(format!(
            "PodCertificateRequest for pod {:?} contains serviceAccountName {given:?} that differs from {account:?}",
            wanted.pod_name
        ))
    } else {
        Ok(())
    }
}

/// What a node may say in a pod that it makes.
fn mirror_pod(node: &str, pod: &Pod) -> Result<(), String> {
    if !pod.metadata.annotations.as_ref().is_some_and(|a| a.contains_key(MIRROR)) {
        return Err(format!("pod does not have {MIRROR:?} annotation, node {node:?} can only create mirror pods"));
    }
    if pod.spec.as_ref().and_then(|s| s.node_name.as_deref()) != Some(node) {
        return Err(format!("node {node:?} can only create pods with spec.nodeName set to itself"));
    }
    match pod.metadata.owner_references.as_deref().unwrap_or_default() {
        [] => return Err(format!("node {node:?} can only create pods with an owner reference set to itself")),
        [owner] => {
            if owner.api_version != "v1" || owner.kind != "Node" || owner.name != node {
                return Err(format!("node {node:?} can only create pods with an owner reference set to itself"));
            }
            if owner.controller != Some(true) {
                return Err(format!("node {node:?} can only create pods with a controller owner reference set to itself"));
            }
            if owner.block_owner_deletion == Some(true) {
                return Err(format!("node {node:?} must not set blockOwnerDeletion on an owner reference"));
            }
        }
        _ => return Err(format!("node {node:?} can only create pods with a single owner reference set to itself")),
    }
    let refs = all_refs(pod);
    let what = if !refs.service_account.is_empty() {
        "a service account"
    } else if !refs.secrets.is_empty() {
        "secrets"
    } else if !refs.config_maps.is_empty() {
        "configmaps"
    } else if refs.cluster_trust_bundles {
        "clustertrustbundles"
    } else if !refs.claims.is_empty() {
        "persistentvolumeclaims"
    } else if !refs.resource_claims.is_empty() || pod.spec.iter().any(|spec| spec.resource_claims.iter().flatten().next().is_some()) {
        "resourceclaims"
    } else if let Some(what) = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).find_map(implicit_reference) {
        what
    } else {
        return Ok(());
    };
    Err(format!("node {node:?} can not create pods that reference {what}"))
}

/// API objects that a volume depends on, beyond those in `PodRefs`.
fn implicit_reference(volume: &Volume) -> Option<&'static str> {
    let projections = || volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
    let references = [
        (volume.csi.is_some(), "csidrivers (via CSI volumes)"),
        (volume.glusterfs.is_some(), "endpoints (via glusterFS volumes)"),
        (projections().any(|source| source.service_account_token.is_some()), "serviceaccounts (via projected volumes)"),
        (projections().any(|source| source.pod_certificate.is_some()), "podcertificates"),
    ];
    references.into_iter().find_map(|(is_present, what)| is_present.then_some(what))
}

fn pod_status(node: &str, request: &AdmissionRequest<'_>, is_bound: bool) -> Checked {
    if !is_bound {
        return Err(forbid(request, format!("node {node:?} can only update pod status for pods with spec.nodeName set to itself")));
    }
    let (Some(old), Some(new)) = (request.old::<Pod>(), request.get::<Pod>()) else { return Ok(()) };
    if old.metadata.labels != new.metadata.labels {
        return Err(forbid(request, format!("node {node:?} cannot update labels through pod status")));
    }
    let claims = |pod: &Pod| {
        let status = pod.status.clone().unwrap_or_default();
        (status.resource_claim_statuses.unwrap_or_default(), status.extended_resource_claim_status)
    };
    if claims(old) != claims(new) {
        return Err(forbid(request, format!("node {node:?} cannot update resource claim statues")));
    }
    Ok(())
}

fn node_object(node: &str, request: &AdmissionRequest<'_>) -> Checked {
    let new = request.get::<Node>();
    let name = if request.name.is_empty() { new.and_then(|n| n.metadata.name.as_deref()).unwrap_or_default() } else { request.name };
    if name != node {
        return Err(forbid(request, format!("node {node:?} is not allowed to modify node {name:?}")));
    }
    let Some(new) = new else { return Ok(()) };
    let labels = |node: &Node| node.metadata.labels.clone().unwrap_or_default();
    match (request.operation, request.old::<Node>()) {
        (Operation::Create, _) => {
            let bad = forbidden_labels(&labels(new), &BTreeMap::new());
            if !bad.is_empty() {
                return Err(forbid(request, format!("node {node:?} is not allowed to set the following labels: {}", bad.join(", "))));
            }
        }
        (Operation::Update, Some(old)) => {
            let taints = |node: &Node| node.spec.as_ref().and_then(|s| s.taints.clone()).unwrap_or_default();
            if taints(new) != taints(old) {
                return Err(forbid(request, format!("node {node:?} is not allowed to modify taints")));
            }
            // With an owner that does not exist the garbage collector would delete it, and it could come back without its taints.
            if new.metadata.owner_references.as_deref().unwrap_or_default() != old.metadata.owner_references.as_deref().unwrap_or_default()
            {
                return Err(forbid(request, format!("node {node:?} is not allowed to modify ownerReferences")));
            }
            let bad = forbidden_labels(&labels(new), &labels(old));
            if !bad.is_empty() {
                return Err(forbid(request, format!("is not allowed to modify labels: {}", bad.join(", "))));
            }
        }
        _ => {}
    }
    Ok(())
}

/// Labels that differ and are not a kubelet's to set (staging/src/k8s.io/kubelet/pkg/apis/well_known_labels.go).
fn forbidden_labels(new: &BTreeMap<String, String>, old: &BTreeMap<String, String>) -> Vec<String> {
    let keys: BTreeSet<&String> = new.keys().chain(old.keys()).filter(|key| new.get(*key) != old.get(*key)).collect();
    keys.into_iter().filter(|key| is_forbidden_label(key)).cloned().collect()
}

/// Whether a kubelet is forbidden to set this label on its own node.
pub fn is_forbidden_label(key: &str) -> bool {
    const OWN: &[&str] = &[
        "kubernetes.io/hostname",
        "kubernetes.io/os",
        "kubernetes.io/arch",
        "topology.kubernetes.io/zone",
        "topology.kubernetes.io/region",
        "failure-domain.beta.kubernetes.io/zone",
        "failure-domain.beta.kubernetes.io/region",
        "node.kubernetes.io/instance-type",
        "beta.kubernetes.io/instance-type",
        "beta.kubernetes.io/os",
        "beta.kubernetes.io/arch",
    ];
    let namespace = key.split_once('/').map_or("", |(namespace, _)| namespace);
    let below = |domain: &str| namespace == domain || namespace.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
    if below("node-restriction.kubernetes.io") {
        return true;
    }
    let is_ours = below("kubernetes.io") || below("k8s.io");
    is_ours && !OWN.contains(&key) && !below("kubelet.kubernetes.io") && !below("node.kubernetes.io")
}

fn claim_status(node: &str, request: &AdmissionRequest<'_>) -> Checked {
    if request.subresource != "status" {
        return Err(forbid(request, "may only update PVC status"));
    }
    let (Some(old), Some(new)) = (request.old::<PersistentVolumeClaim>(), request.get::<PersistentVolumeClaim>()) else { return Ok(()) };
    let stripped = |claim: &PersistentVolumeClaim| {
        let mut claim = claim.clone();
        claim.metadata.resource_version = None;
        claim.metadata.managed_fields = None;
        if let Some(status) = &mut claim.status {
            status.capacity = None;
            status.conditions = None;
            status.allocated_resources = None;
            status.allocated_resource_statuses = None;
        }
        claim
    };
    if stripped(old) != stripped(new) {
        let cause = format!("node {node:?} is not allowed to update fields other than status.capacity and status.conditions");
        return Err(forbid(request, cause));
    }
    Ok(())
}

fn same_name(node: &str, request: &AdmissionRequest<'_>, cause: &str) -> Checked {
    let name = if request.name.is_empty() {
        request.new_object().and_then(|o| o.meta().name.as_deref()).unwrap_or_default()
    } else {
        request.name
    };
    if name == node { Ok(()) } else { Err(forbid(request, cause)) }
}

fn slice(node: &str, request: &AdmissionRequest<'_>) -> Checked {
    let of = |slice: Option<&ResourceSlice>| slice.is_some_and(|s| s.spec.node_name.as_deref() == Some(node));
    match request.operation {
        Operation::Create if !of(request.get()) => {
            Err(forbid(request, "can only create ResourceSlice with the same NodeName as the requesting node"))
        }
        Operation::Update if !of(request.old()) => {
            Err(forbid(request, "can only update ResourceSlice with the same NodeName as the requesting node"))
        }
        Operation::Delete if !of(request.old()) => {
            Err(forbid(request, "can only delete ResourceSlice with the same NodeName as the requesting node"))
        }
        _ => Ok(()),
    }
}

/// Nodes ask for certificates of their own name only.
fn signing_request(node: &str, request: &AdmissionRequest<'_>) -> Checked {
    let Some(csr) = request.get::<CertificateSigningRequest>().filter(|_| request.operation == Operation::Create) else { return Ok(()) };
    if !matches!(csr.spec.signer_name.as_str(), "kubernetes.io/kubelet-serving" | "kubernetes.io/kube-apiserver-client-kubelet") {
        return Ok(());
    }
    let wanted = format!("system:node:{node}");
    match certificates::subject(&csr.spec.request.0) {
        Err(cause) => Err(forbid(request, format!("unable to parse csr: {cause}"))),
        Ok((name, _)) if name == wanted => Ok(()),
        Ok(_) => Err(forbid(request, format!("can only create a node CSR with CN={wanted}"))),
    }
}

impl Plugin for NodeRestriction {
    fn name(&self) -> &'static str {
        "NodeRestriction"
    }

    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let Some(node) = node_name(request.user) else { return Ok(()) };
            if request.operation == Operation::Connect {
                return Ok(());
            }
            if node.is_empty() {
                return Err(forbid(request, format!("could not determine node from user {:?}", request.user.name)));
            }
            match (request.info.group, request.info.resource) {
                ("", "pods") => self.pod(node, request),
                ("", "nodes") => node_object(node, request),
                ("", "persistentvolumeclaims") => claim_status(node, request),
                ("", "serviceaccounts") if request.subresource == "token" => self.token(node, request).await,
                // Only node isolation authorizes these.
                ("coordination.k8s.io", "leases") if api::virtual_ip::is_pool_lease(request.namespace, request.name) => Ok(()),
                ("coordination.k8s.io", "leases") if request.namespace != "kube-node-lease" => {
                    Err(forbid(request, "can only access leases in the \"kube-node-lease\" system namespace"))
                }
                ("coordination.k8s.io", "leases") => {
                    same_name(node, request, "can only access node lease with the same name as the requesting node")
                }
                ("storage.k8s.io", "csinodes") => {
                    same_name(node, request, "can only access CSINode with the same name as the requesting node")
                }
                ("resource.k8s.io", "resourceslices") => slice(node, request),
                ("certificates.k8s.io", "certificatesigningrequests")
                    if !request.features.has(Gate::AllowInsecureKubeletCertificateSigningRequests) =>
                {
                    signing_request(node, request)
                }
                ("certificates.k8s.io", "podcertificaterequests") if request.operation == Operation::Create => {
                    self.pod_certificate(node, request).await
                }
                _ => Ok(()),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_of_kubelets() {
        let check = |key: &str, expected: bool| assert_eq!(is_forbidden_label(key), expected, "{key}");
        check("kubernetes.io/hostname", false);
        check("node.kubernetes.io/gpu", false);
        check("a.kubelet.kubernetes.io/x", false);
        check("acme.com/team", false);
        check("team", false);
        check("node-role.kubernetes.io/control-plane", true);
        check("node-restriction.kubernetes.io/x", true);
        check("fakekubernetes.io/x", false);
        check("k8s.io/x", true);
    }

    #[test]
    fn keys_of_own_pods_are_certified() {
        let pod = serde_json::json!({"metadata": {"name": "p", "uid": "u"}, "spec": {"nodeName": "n1", "serviceAccountName": "sa", "containers": []}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let wanted = |uid: &str, account: &str| PodCertificateRequestSpec {
            pod_name: "p".into(),
            pod_uid: uid.into(),
            service_account_name: account.into(),
            ..PodCertificateRequestSpec::default()
        };
        assert_eq!(certified("n1", &wanted("u", "sa"), &pod), Ok(()));
        for (node, uid, account) in [("n2", "u", "sa"), ("n1", "x", "sa"), ("n1", "u", "other")] {
            assert!(certified(node, &wanted(uid, account), &pod).is_err(), "{node} {uid} {account}");
        }
    }

    #[test]
    fn mirror_pods_refer_to_nothing() {
        let pod = |change: serde_json::Value| -> Pod {
            let mut value = serde_json::json!({
                "metadata": {"name": "p", "annotations": {MIRROR: "x"},
                    "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": "n1", "uid": "u", "controller": true}]},
                "spec": {"nodeName": "n1", "containers": []},
            });
            json_patch::merge(&mut value, &change);
            serde_json::from_value(value).unwrap()
        };
        let check = |change: serde_json::Value, expected: &str| {
            assert_eq!(mirror_pod("n1", &pod(change)).err().unwrap_or_default(), expected);
        };
        check(serde_json::json!({}), "");
        check(
            serde_json::json!({"metadata": {"annotations": null}}),
            "pod does not have \"kubernetes.io/config.mirror\" annotation, node \"n1\" can only create mirror pods",
        );
        check(serde_json::json!({"spec": {"nodeName": "n2"}}), "node \"n1\" can only create pods with spec.nodeName set to itself");
        check(
            serde_json::json!({"metadata": {"ownerReferences": []}}),
            "node \"n1\" can only create pods with an owner reference set to itself",
        );
        check(
            serde_json::json!({"spec": {"volumes": [{"name": "a", "secret": {"secretName": "s"}}]}}),
            "node \"n1\" can not create pods that reference secrets",
        );
    }
}
