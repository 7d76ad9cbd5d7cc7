//! Objects that every cluster of `oxikube up` has beside those that components make: the admins' rights, cluster DNS with its
//! Service and its rights, the rights of the pod network's agent, the default StorageClass with its provisioner's rights.

use anyhow::{Context, Result};
use api::storage::v1::StorageClass;
use client::{Api, Client};
use codec::Codec;
use kube::api::PostParams;
use node_state::Installation;
use node_state::config::Addon;
use serde_json::json;
use steps::objects::{apply, made};

/// Applies the objects with the field manager `oxikube`.
pub async fn ensure(client: &Client, installation: &Installation) -> Result<()> {
    // What kubeadm makes for the group in admin.conf (cmd/kubeadm/app/phases/kubeconfig/kubeconfig.go).
    let admins = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
        "metadata": { "name": "kubeadm:cluster-admins" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin" },
        "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "kubeadm:cluster-admins" }],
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
    for object in [admins, network_account, network_role, network_binding] {
        apply(client, object).await?;
    }
    if installation.config.has(Addon::Runtimes) {
        node_runtime::containerd::runtimes::create_classes(client).await?;
    }
    crate::cluster_dns::objects::ensure(client, installation).await?;
    match installation.config.has(Addon::LocalStorage) {
        true => storage(client).await,
        false => remove_storage(client).await.context("removing StorageClass local-path"),
    }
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
