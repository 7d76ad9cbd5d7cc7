//! Names that stand for other resources follow when those are renamed.

use serde_json::Value;

use super::resource::{Name, Resource, plain, visit};
use crate::pods::spec_path;

/// Fields with the name of a resource: its kind, the kind that refers to it (empty: whatever describes pods, from the pod's spec on), and where.
const REFERENCES: &[(&str, &str, &str)] = &[
    ("ConfigMap", "", "containers/env/valueFrom/configMapKeyRef/name"),
    ("ConfigMap", "", "containers/envFrom/configMapRef/name"),
    ("ConfigMap", "", "initContainers/env/valueFrom/configMapKeyRef/name"),
    ("ConfigMap", "", "initContainers/envFrom/configMapRef/name"),
    ("ConfigMap", "", "volumes/configMap/name"),
    ("ConfigMap", "", "volumes/projected/sources/configMap/name"),
    ("ConfigMap", "ClusterRole", "rules/resourceNames"),
    ("ConfigMap", "Ingress", r"metadata/annotations/nginx.ingress.kubernetes.io\/fastcgi-params-configmap"),
    ("ConfigMap", "Role", "rules/resourceNames"),
    ("Secret", "", "containers/env/valueFrom/secretKeyRef/name"),
    ("Secret", "", "containers/envFrom/secretRef/name"),
    ("Secret", "", "imagePullSecrets/name"),
    ("Secret", "", "initContainers/env/valueFrom/secretKeyRef/name"),
    ("Secret", "", "initContainers/envFrom/secretRef/name"),
    ("Secret", "", "volumes/csi/nodePublishSecretRef/name"),
    ("Secret", "", "volumes/projected/sources/secret/name"),
    ("Secret", "", "volumes/secret/secretName"),
    ("Secret", "ClusterRole", "rules/resourceNames"),
    ("Secret", "Ingress", r"metadata/annotations/ingress.kubernetes.io\/auth-secret"),
    ("Secret", "Ingress", r"metadata/annotations/nginx.ingress.kubernetes.io\/auth-secret"),
    ("Secret", "Ingress", r"metadata/annotations/nginx.ingress.kubernetes.io\/auth-tls-secret"),
    ("Secret", "Ingress", "spec/tls/secretName"),
    ("Secret", "PersistentVolume", "spec/azureFile/secretName"),
    ("Secret", "PersistentVolume", "spec/csi/controllerPublishSecretRef/name"),
    ("Secret", "PersistentVolume", "spec/csi/nodePublishSecretRef/name"),
    ("Secret", "PersistentVolume", "spec/csi/nodeStageSecretRef/name"),
    ("Secret", "Role", "rules/resourceNames"),
    ("Secret", "Service", "spec/template/spec/containers/env/valueFrom/secretKeyRef/name"),
    ("Secret", "ServiceAccount", "imagePullSecrets/name"),
    ("Secret", "ServiceAccount", "secrets/name"),
    ("Secret", "StorageClass", "parameters/adminSecretName"),
    ("Secret", "StorageClass", "parameters/secretName"),
    ("Secret", "StorageClass", "parameters/secretRef"),
    ("Secret", "StorageClass", "parameters/userSecretName"),
    ("ServiceAccount", "", "serviceAccountName"),
    ("PersistentVolumeClaim", "", "volumes/persistentVolumeClaim/claimName"),
    ("PersistentVolume", "ClusterRole", "rules/resourceNames"),
    ("PersistentVolume", "PersistentVolumeClaim", "spec/volumeName"),
    ("PriorityClass", "", "priorityClassName"),
    ("StorageClass", "PersistentVolume", "spec/storageClassName"),
    ("StorageClass", "PersistentVolumeClaim", "spec/storageClassName"),
    ("StorageClass", "StatefulSet", "spec/volumeClaimTemplates/spec/storageClassName"),
    ("IngressClass", "Ingress", "spec/ingressClassName"),
    ("Service", "Ingress", "spec/backend/serviceName"),
    ("Service", "Ingress", "spec/defaultBackend/service/name"),
    ("Service", "Ingress", "spec/rules/http/paths/backend/service/name"),
    ("Service", "Ingress", "spec/rules/http/paths/backend/serviceName"),
    ("Service", "StatefulSet", "spec/serviceName"),
    ("ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding", "spec/policyName"),
    ("MutatingAdmissionPolicy", "MutatingAdmissionPolicyBinding", "spec/policyName"),
];

/// Objects within objects that have a name, and a namespace or a kind beside it.
const PAIRS: &[(&str, &str)] = &[
    ("APIService", "spec/service"),
    ("ClusterRoleBinding", "roleRef"),
    ("ClusterRoleBinding", "subjects"),
    ("CustomResourceDefinition", "spec/conversion/webhook/clientConfig/service"),
    ("HorizontalPodAutoscaler", "spec/scaleTargetRef"),
    ("MutatingWebhookConfiguration", "webhooks/clientConfig/service"),
    ("RoleBinding", "roleRef"),
    ("RoleBinding", "subjects"),
    ("ValidatingWebhookConfiguration", "webhooks/clientConfig/service"),
];

/// What a renamed resource was called, and what it is called now.
struct Renamed {
    kind: String,
    names: Vec<Name>,
    trail: Vec<usize>,
    is_namespaced: bool,
}

impl Renamed {
    fn now(&self) -> &Name {
        &self.names[self.names.len() - 1]
    }
}

/// Where what is referred to must be.
#[derive(Clone, Copy)]
enum ReferenceScope<'a> {
    /// In the namespace where the one who refers to it has ended up.
    Now(&'a str),
    /// In the one that the reference names, at any time.
    Ever(&'a str),
    /// What has no namespace itself refers to all.
    Any,
}

/// Gives references the names that resources have by now.
pub fn follow(resources: &mut [Resource]) {
    let renamed: Vec<Renamed> = resources
        .iter()
        .filter(|resource| resource.names.len() > 1)
        .map(|resource| Renamed {
            kind: resource.kind().to_owned(),
            names: resource.names.clone(),
            trail: resource.trail.clone(),
            is_namespaced: resource.is_namespaced(),
        })
        .collect();
    for resource in resources {
        let (kind, trail) = (resource.kind().to_owned(), resource.trail.clone());
        let home = resource.namespace().to_owned();
        let place = if resource.is_namespaced() { ReferenceScope::Now(&home) } else { ReferenceScope::Any };
        let pods = spec_path(&kind);
        for (to, from, path) in REFERENCES {
            let path = match (*from, pods) {
                ("", Some(pods)) => format!("{pods}/{path}"),
                (from, _) if from == kind => (*path).to_owned(),
                _ => continue,
            };
            visit(&mut resource.object, &path, false, &mut |name| {
                if let Some(found) = name.as_str().and_then(|name| find(&renamed, to, name, place, &trail)) {
                    *name = found.now().1.clone().into();
                }
            });
        }
        for (_, path) in PAIRS.iter().filter(|(from, _)| *from == kind) {
            visit(&mut resource.object, path, false, &mut |pair| follow_pair(pair, &renamed, place, &trail));
        }
    }
}

fn follow_pair(pair: &mut Value, renamed: &[Renamed], place: ReferenceScope<'_>, trail: &[usize]) {
    let kind = pair["kind"].as_str().unwrap_or("Service").to_owned();
    let Some(name) = pair["name"].as_str() else { return };
    let namespace = pair["namespace"].as_str().map(str::to_owned);
    let place = namespace.as_deref().map_or(place, ReferenceScope::Ever);
    let Some(found) = find(renamed, &kind, name, place, trail) else { return };
    let (place, name) = found.now();
    pair["name"] = name.clone().into();
    if matches!(kind.as_str(), "Service" | "ServiceAccount") && !place.is_empty() {
        pair["namespace"] = place.clone().into();
    }
}

/// The resource that somebody means by a name: of several, the one that came the same way.
fn find<'a>(renamed: &'a [Renamed], kind: &str, name: &str, place: ReferenceScope<'_>, trail: &[usize]) -> Option<&'a Renamed> {
    let is_meant = |candidate: &&Renamed| {
        let is_near = |then: &str| match place {
            ReferenceScope::Now(home) if candidate.is_namespaced => plain(home) == plain(&candidate.now().0),
            ReferenceScope::Ever(said) if candidate.is_namespaced => plain(said) == plain(then),
            _ => true,
        };
        candidate.kind == kind && candidate.names.iter().any(|(then, known)| known == name && is_near(then))
    };
    let common = |candidate: &&Renamed| candidate.trail.iter().zip(trail).take_while(|(one, other)| one == other).count();
    // The first of equals, as upstream.
    renamed.iter().filter(is_meant).rev().max_by_key(common)
}
