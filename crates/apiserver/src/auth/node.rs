//! The Node authorizer: a kubelet reads only what its own pods need (plugin/pkg/auth/authorizer/node).

use std::sync::{Arc, Weak};

use api::certificates::v1beta1::PodCertificateRequest;
use api::core::v1::{PersistentVolume, Pod};
use api::rbac::v1::PolicyRule;
use api::resource::v1::ResourceSlice;
use api::selector::FieldSelector;
use api::storage::v1::VolumeAttachment;
use base::Boxed;
use hashbrown::HashMap;
use parking_lot::Mutex;

use super::identity::node_name;
use super::rbac::{defaults, rules};
use super::{Attributes, Authorizer, Decision};
use crate::Objects;
use crate::cache::Entry;
use crate::pod_refs::{PodRefs, pod_refs};

/// What the pods of a node refer to. The weak entry identifies the pod's version.
type Known = Arc<[(Weak<Entry>, Arc<PodRefs>)]>;

pub struct NodeAuthorizer {
    objects: Objects,
    rules: Vec<PolicyRule>,
    /// By node: a pod is decoded once per revision, when its node first asks.
    known: Mutex<HashMap<String, Known>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum What {
    Secret,
    ConfigMap,
    Claim,
    Volume,
    ResourceClaim,
    ServiceAccount,
    Attachment,
    Pod,
    Slice,
    PodCertificate,
}

fn no(reason: impl Into<String>) -> Decision {
    Decision::NoOpinion(reason.into())
}

impl NodeAuthorizer {
    pub fn new(objects: Objects) -> Self {
        Self { objects, rules: defaults::node_rules(), known: Mutex::default() }
    }

    fn decide(&self, node: &str, asked: &Attributes<'_>) -> Decision {
        if asked.is_resource {
            match (asked.group, asked.resource) {
                ("", "secrets") => return self.read(node, What::Secret, asked),
                ("", "configmaps") => return self.read(node, What::ConfigMap, asked),
                ("", "persistentvolumeclaims") if asked.subresource == "status" => {
                    return match asked.verb {
                        "update" | "patch" => self.related(node, What::Claim, asked),
                        _ => no("can only get/update/patch this type"),
                    };
                }
                ("", "persistentvolumeclaims") => return self.get(node, What::Claim, asked),
                ("", "persistentvolumes") => return self.get(node, What::Volume, asked),
                ("resource.k8s.io", "resourceclaims") => return self.get(node, What::ResourceClaim, asked),
                ("storage.k8s.io", "volumeattachments") => return self.get(node, What::Attachment, asked),
                ("", "serviceaccounts") => return self.service_account(node, asked),
                ("coordination.k8s.io", "leases") => return lease(node, asked),
                ("storage.k8s.io", "csinodes") => return csi_node(node, asked),
                ("resource.k8s.io", "resourceslices") => return self.slice(node, asked),
                ("certificates.k8s.io", "podcertificaterequests") => return self.pod_certificate(node, asked),
                ("", "nodes") => return own_node(node, asked),
                ("", "pods") => return self.pod(node, asked),
                _ => {}
            }
        }
        if self.rules.iter().any(|rule| rules::allows(rule, asked)) { Decision::ALLOW } else { no("") }
    }

    fn get(&self, node: &str, what: What, asked: &Attributes<'_>) -> Decision {
        if asked.verb != "get" {
            return no("can only get individual resources of this type");
        }
        if !asked.subresource.is_empty() {
            return no("cannot get subresource");
        }
        self.related(node, what, asked)
    }

    fn read(&self, node: &str, what: What, asked: &Attributes<'_>) -> Decision {
        if !matches!(asked.verb, "get" | "list" | "watch") {
            return no("can only read resources of this type");
        }
        if !asked.subresource.is_empty() {
            return no("cannot read subresource");
        }
        if asked.namespace.is_empty() {
            return no("can only read namespaced object of this type");
        }
        self.related(node, what, asked)
    }

    fn service_account(&self, node: &str, asked: &Attributes<'_>) -> Decision {
        if asked.verb == "get" && asked.subresource.is_empty() {
            return self.get(node, What::ServiceAccount, asked);
        }
        if asked.verb != "create" || asked.name.is_empty() {
            return no("can only create tokens for individual service accounts");
        }
        if asked.subresource != "token" {
            return no("can only create token subresource of serviceaccount");
        }
        self.related(node, What::ServiceAccount, asked)
    }

    fn slice(&self, node: &str, asked: &Attributes<'_>) -> Decision {
        if !asked.subresource.is_empty() {
            return no("cannot authorize ResourceSlice subresources");
        }
        match asked.verb {
            "create" => Decision::ALLOW,
            "get" | "update" | "patch" | "delete" => self.related(node, What::Slice, asked),
            "watch" | "list" | "deletecollection" if selects(asked, "nodeName", node) || selects(asked, "spec.nodeName", node) => {
                Decision::ALLOW
            }
            "watch" | "list" | "deletecollection" => no("can only list/watch/deletecollection resourceslices with nodeName field selector"),
            _ => no(
                "only the following verbs are allowed for a ResourceSlice: get, watch, list, create, update, patch, delete, deletecollection",
            ),
        }
    }

    fn pod_certificate(&self, node: &str, asked: &Attributes<'_>) -> Decision {
        match (asked.subresource, asked.verb) {
            ("", "create") => Decision::ALLOW,
            ("", "get") => self.related(node, What::PodCertificate, asked),
            ("", "list" | "watch") if selects(asked, "spec.nodeName", node) => Decision::ALLOW,
            ("", "list" | "watch") => no("can only list/watch podcertificaterequests with nodeName field selector"),
            ("", verb) => no(format!("nodes may not {verb} podcertificaterequests")),
            _ => no("nodes may not access the status subresource of PodCertificateRequests"),
        }
    }

    fn pod(&self, node: &str, asked: &Attributes<'_>) -> Decision {
        match (asked.subresource, asked.verb) {
            ("", "get") => self.related(node, What::Pod, asked),
            ("", "list" | "watch") if selects(asked, "spec.nodeName", node) => Decision::ALLOW,
            ("", "list" | "watch") if !asked.name.is_empty() => self.related(node, What::Pod, asked),
            ("", "list" | "watch") => no("can only list/watch pods with spec.nodeName field selector"),
            // Which pods is for the NodeRestriction admission plugin.
            ("", "create" | "delete") | ("status", "update" | "patch") | ("eviction", "create") => Decision::ALLOW,
            _ => no(""),
        }
    }

    fn related(&self, node: &str, what: What, asked: &Attributes<'_>) -> Decision {
        if asked.name.is_empty() {
            return no("No Object name found");
        }
        if self.is_related(node, what, asked.namespace, asked.name) {
            Decision::ALLOW
        } else {
            no(format!("no relationship found between node '{node}' and this object"))
        }
    }

    fn is_related(&self, node: &str, what: What, namespace: &str, name: &str) -> bool {
        let own = |field: Option<&str>| field == Some(node);
        match what {
            What::Pod => self.objects.indexed::<Pod>(node).iter().any(|pod| pod.namespace() == Some(namespace) && pod.name() == name),
            What::Slice => self.objects.get::<ResourceSlice>(None, name).is_some_and(|slice| own(slice.spec.node_name.as_deref())),
            What::Attachment => self.objects.get::<VolumeAttachment>(None, name).is_some_and(|a| own(Some(&a.spec.node_name))),
            // The kubelet needs the 404 for a request that was cleaned up.
            What::PodCertificate => {
                self.objects.get::<PodCertificateRequest>(Some(namespace), name).is_none_or(|r| r.spec.node_name == node)
            }
            What::Volume => {
                let volume = self.objects.get::<PersistentVolume>(None, name);
                volume.as_deref().and_then(claim_of).is_some_and(|(namespace, claim)| self.is_related(node, What::Claim, namespace, claim))
            }
            What::Secret => {
                self.any_pod(node, namespace, |refs| refs.secrets.contains(name)) || self.secret_of_volume(node, namespace, name)
            }
            What::ConfigMap => self.any_pod(node, namespace, |refs| refs.config_maps.contains(name)),
            What::Claim => self.any_pod(node, namespace, |refs| refs.claims.contains(name)),
            What::ResourceClaim => self.any_pod(node, namespace, |refs| refs.resource_claims.contains(name)),
            What::ServiceAccount => self.any_pod(node, namespace, |refs| refs.service_account == name),
        }
    }

    fn any_pod(&self, node: &str, namespace: &str, test: impl Fn(&PodRefs) -> bool) -> bool {
        self.pods_of(node).iter().any(|(pod, refs)| pod.namespace() == Some(namespace) && test(refs))
    }

    fn pods_of(&self, node: &str) -> Vec<(Arc<Entry>, Arc<PodRefs>)> {
        let before = self.known.lock().get(node).cloned().unwrap_or_default();
        let with_refs = |pod: Arc<Entry>| {
            let known = before.iter().find(|(version, _)| version.as_ptr() == Arc::as_ptr(&pod)).map(|(_, refs)| refs.clone());
            known.or_else(|| Some(Arc::new(pod_refs(&self.objects.decode_entry(&pod)?)))).map(|refs| (pod, refs))
        };
        let pods: Vec<_> = self.objects.indexed::<Pod>(node).into_iter().filter_map(with_refs).collect();
        let (now, mut known) = (pods.iter().map(|(pod, refs)| (Arc::downgrade(pod), refs.clone())).collect(), self.known.lock());
        // Removed nodes never ask again. Sweeping only before the map grows keeps the cost per request constant.
        if known.len() == known.capacity() {
            known.retain(|_, pods| pods.iter().any(|(version, _)| version.strong_count() > 0));
            let kept = known.len();
            known.reserve(kept);
        }
        known.insert(node.to_owned(), now);
        pods
    }

    /// Secrets that volumes of the node's pods need to be mounted.
    fn secret_of_volume(&self, node: &str, namespace: &str, secret: &str) -> bool {
        let pods = self.pods_of(node);
        let claims =
            pods.iter().flat_map(|(pod, refs)| refs.claims.iter().map(|claim| format!("{}/{claim}", pod.namespace().unwrap_or_default())));
        let entries = claims.flat_map(|claim| self.objects.indexed::<PersistentVolume>(&claim));
        entries.filter_map(|entry| self.objects.decode_entry::<PersistentVolume>(&entry)).any(|volume| {
            let Some((claim_namespace, claim)) = claim_of(&volume) else { return false };
            let Some(spec) = &volume.spec else { return false };
            let of_csi =
                spec.csi.iter().flat_map(|csi| [&csi.node_publish_secret_ref, &csi.node_stage_secret_ref, &csi.node_expand_secret_ref]);
            let others = spec.iscsi.iter().map(|v| &v.secret_ref).chain(spec.flex_volume.iter().map(|v| &v.secret_ref));
            let mut named = of_csi.chain(others).flatten().filter(|s| s.name.as_deref() == Some(secret));
            named.any(|s| s.namespace.as_deref().filter(|own| !own.is_empty()).unwrap_or(claim_namespace) == namespace)
                && self.is_related(node, What::Claim, claim_namespace, claim)
        })
    }
}

fn claim_of(volume: &PersistentVolume) -> Option<(&str, &str)> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some((claim.namespace.as_deref()?, claim.name.as_deref()?))
}

fn selects(asked: &Attributes<'_>, field: &str, value: &str) -> bool {
    FieldSelector::parse(asked.field_selector).is_ok_and(|selector| selector.exact(field) == Some(value))
}

fn lease(node: &str, asked: &Attributes<'_>) -> Decision {
    if !matches!(asked.verb, "get" | "create" | "update" | "patch" | "delete") {
        return no("can only get, create, update, patch, or delete a node lease");
    }
    if asked.namespace != "kube-node-lease" {
        return no("can only access leases in the \"kube-node-lease\" system namespace");
    }
    // The name of one that is created is checked by the NodeRestriction admission plugin.
    if asked.verb != "create" && asked.name != node {
        return no("can only access node lease with the same name as the requesting node");
    }
    Decision::ALLOW
}

fn csi_node(node: &str, asked: &Attributes<'_>) -> Decision {
    if !matches!(asked.verb, "get" | "create" | "update" | "patch" | "delete") {
        return no("can only get, create, update, patch, or delete a CSINode");
    }
    if !asked.subresource.is_empty() {
        return no("cannot authorize CSINode subresources");
    }
    if asked.verb != "create" && asked.name != node {
        return no("can only access CSINode with the same name as the requesting node");
    }
    Decision::ALLOW
}

fn own_node(node: &str, asked: &Attributes<'_>) -> Decision {
    match (asked.subresource, asked.verb) {
        ("", "create" | "update" | "patch") | ("status", "update" | "patch") => Decision::ALLOW,
        ("", "get" | "list" | "watch") => match asked.name {
            name if name == node => Decision::ALLOW,
            "" if selects(asked, "metadata.name", node) => Decision::ALLOW,
            "" => no(format!("node '{node}' cannot read all nodes, only its own Node object")),
            name => no(format!("node '{node}' cannot read '{name}', only its own Node object")),
        },
        _ => no(""),
    }
}

impl Authorizer for NodeAuthorizer {
    fn authorize<'a>(&'a self, asked: &'a Attributes<'_>) -> Boxed<'a, Decision> {
        Box::pin(async move {
            match node_name(asked.user) {
                None => no(""),
                Some("") => no(format!("unknown node for user {:?}", asked.user.name)),
                Some(node) => self.decide(node, asked),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::UserInfo;

    fn asks<'a>(user: &'a UserInfo, verb: &'a str, resource: &'a str, name: &'a str, field_selector: &'a str) -> Attributes<'a> {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        Attributes {
            user,
            verb,
            is_resource: true,
            group: "",
            version: "v1",
            resource,
            subresource,
            namespace: "kube-node-lease",
            name,
            path: "",
            field_selector,
            label_selector: "",
        }
    }

    #[test]
    fn nodes_see_themselves() {
        let user = UserInfo::default();
        let check = |decide: fn(&str, &Attributes<'_>) -> Decision, verb, resource, name, fields, expected: bool| {
            let decision = decide("n1", &asks(&user, verb, resource, name, fields));
            assert_eq!(decision.is_allowed(), expected, "{verb} {resource} {name} {fields}: {decision:?}");
        };
        check(own_node, "get", "nodes", "n1", "", true);
        check(own_node, "get", "nodes", "n2", "", false);
        check(own_node, "list", "nodes", "", "", false);
        check(own_node, "watch", "nodes", "", "metadata.name=n1", true);
        check(own_node, "patch", "nodes/status", "n1", "", true);
        check(own_node, "delete", "nodes", "n1", "", false);
        check(lease, "create", "leases", "", "", true);
        check(lease, "update", "leases", "n2", "", false);
        check(lease, "list", "leases", "n1", "", false);
        check(csi_node, "update", "csinodes", "n1", "", true);
        check(csi_node, "update", "csinodes/status", "n1", "", false);
    }
}
