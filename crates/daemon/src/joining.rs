//! What a cluster needs so that other machines can join it, as kubeadm leaves it (cmd/kubeadm/app/phases/bootstraptoken, uploadconfig): the public
//! `cluster-info`, the configuration that new nodes read, the rights of tokens and of nodes.

use anyhow::Result;
use client::Client;
use kubeadm::joining::{cluster_info, node_reader, public_reader, rights_of_tokens};
use kubeadm::objects::{cluster_binding, cluster_role, config_map};
use node_state::Installation;
use serde_json::{Value, json};
use steps::join::discovery::Settings;
use steps::objects::apply;

/// Applies the objects.
pub async fn ensure(client: &Client, node: &Installation, ca_pem: &str) -> Result<()> {
    let readers = [public_reader(), node_reader("kubeadm:nodes-kubeadm-config", "kubeadm-config")].concat();
    let maps = vec![cluster_info(&node.endpoint()?, ca_pem)?, settings(node)?];
    let objects = [maps, readers, rights_of_tokens(), serving_approver()].concat();
    // Beside one another: they share the store's syncs.
    futures::future::try_join_all(objects.into_iter().map(|object| apply(client, object))).await.map(drop)
}

pub fn settings(node: &Installation) -> Result<Value> {
    Ok(config_map("kube-system", "kubeadm-config", Settings::encode(node)?))
}

/// Nodes themselves get no roles beyond kubeadm's: see `apiserver::node_isolation`.
fn serving_approver() -> Vec<Value> {
    let approver = json!({ "kind": "ServiceAccount", "name": controllers::SERVING_APPROVER, "namespace": "kube-system" });
    vec![
        cluster_role(
            "oxikube:kubelet-serving-approver",
            &json!([
                { "apiGroups": ["certificates.k8s.io"], "resources": ["certificatesigningrequests/approval"], "verbs": ["update"] },
                { "apiGroups": ["certificates.k8s.io"], "resources": ["signers"], "resourceNames": ["kubernetes.io/kubelet-serving"], "verbs": ["approve"] },
            ]),
        ),
        cluster_binding("oxikube:kubelet-serving-approver", "oxikube:kubelet-serving-approver", &[approver]),
    ]
}
