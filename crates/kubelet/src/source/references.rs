//! Finds references to API objects in static pods (PreventStaticPodAPIReferences).
//!
//! The kubelet would resolve them with the node's credentials, which can read the Secrets of every pod on the node. The API server also rejects
//! the mirror of such a pod, so it would run unseen.

use api::core::v1::{Container, Pod, Volume};
use codec::Codec;

use crate::pod::{ephemeral_containers, init_containers, regular_containers, spec};

/// The first kind of API object that the pod references.
pub fn find(pod: &Pod) -> Option<&'static str> {
    let (spec, ephemeral) = (spec(pod), ephemeral_containers(pod));
    first([
        (spec.service_account_name.iter().chain(&spec.service_account).any(|name| !name.is_empty()), "serviceaccounts"),
        (spec.image_pull_secrets.iter().flatten().any(|secret| !secret.name.is_empty()), "secrets"),
        (spec.resource_claims.as_ref().is_some_and(|claims| !claims.is_empty()), "resourceclaims"),
    ])
    .or_else(|| init_containers(pod).iter().chain(regular_containers(pod)).chain(&ephemeral).find_map(of_container))
    .or_else(|| spec.volumes.iter().flatten().find_map(of_volume))
}

fn first<const N: usize>(references: [(bool, &'static str); N]) -> Option<&'static str> {
    references.into_iter().find_map(|(is_present, resource)| is_present.then_some(resource))
}

fn of_container(container: &Container) -> Option<&'static str> {
    let keys = || container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref());
    let objects = || container.env_from.iter().flatten();
    first([
        (keys().any(|from| from.secret_key_ref.is_some()) || objects().any(|from| from.secret_ref.is_some()), "secrets"),
        (keys().any(|from| from.config_map_key_ref.is_some()) || objects().any(|from| from.config_map_ref.is_some()), "configmaps"),
    ])
}

/// By field name, so that a source from a later Kubernetes version is refused until it is listed here.
fn of_volume(volume: &Volume) -> Option<&'static str> {
    let volume = volume.encode_value();
    let projections = volume["projected"]["sources"].as_array().into_iter().flatten();
    let mut sources = std::iter::once(&volume).chain(projections).filter_map(|value| value.as_object()).flat_map(|fields| fields.keys());
    sources.find_map(|source| match source.as_str() {
        "name" | "projected" | "downwardAPI" | "emptyDir" | "hostPath" | "image" | "nfs" => None,
        "secret" => Some("secrets"),
        "configMap" => Some("configmaps"),
        "persistentVolumeClaim" | "ephemeral" => Some("persistentvolumeclaims"),
        "csi" => Some("csidrivers"),
        "serviceAccountToken" => Some("serviceaccounts"),
        "clusterTrustBundle" => Some("clustertrustbundles"),
        "podCertificate" => Some("podcertificates"),
        _ => Some("volumes of an unsupported type"),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn static_pods_reference_no_api_objects() {
        let volume = |kind: &str, source: Value| json!({"volumes": [{"name": "v", kind: source}]});
        let projected = |kind: &str| volume("projected", json!({"sources": [{"downwardAPI": {}}, {kind: {}}]}));
        let env = |list: &str, kind: &str| json!({list: [{"name": "c", "env": [{"name": "A", "valueFrom": {kind: {}}}]}]});
        let env_from = |kind: &str| json!({"containers": [{"name": "c", "envFrom": [{kind: {"name": "x"}}]}]});
        for (spec, expected) in [
            (json!({"serviceAccountName": "", "imagePullSecrets": [], "resourceClaims": []}), None),
            (volume("hostPath", json!({"path": "/x"})), None),
            (projected("downwardAPI"), None),
            (env("containers", "fieldRef"), None),
            (json!({"serviceAccountName": "a"}), Some("serviceaccounts")),
            (json!({"imagePullSecrets": [{"name": "a"}]}), Some("secrets")),
            (json!({"resourceClaims": [{"name": "a"}]}), Some("resourceclaims")),
            (env("initContainers", "secretKeyRef"), Some("secrets")),
            (env("ephemeralContainers", "configMapKeyRef"), Some("configmaps")),
            (env_from("secretRef"), Some("secrets")),
            (env_from("configMapRef"), Some("configmaps")),
            (volume("secret", json!({})), Some("secrets")),
            (volume("ephemeral", json!({})), Some("persistentvolumeclaims")),
            (volume("csi", json!({"driver": "d"})), Some("csidrivers")),
            (volume("gitRepo", json!({"repository": "r"})), Some("volumes of an unsupported type")),
            (projected("configMap"), Some("configmaps")),
            (projected("serviceAccountToken"), Some("serviceaccounts")),
            (projected("podCertificate"), Some("podcertificates")),
        ] {
            assert_eq!(find(&serde_json::from_value(json!({"spec": spec})).unwrap()), expected, "{spec}");
        }
    }
}
