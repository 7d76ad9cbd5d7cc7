//! Removes the cluster-wide roles that earlier releases bound to all nodes. The API server's node isolation replaces them.
//!
//! An API server of such a release still needs them for its workers, and creates them again when it starts.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use api::authorization::v1::SubjectAccessReview;
use api::rbac::v1::{ClusterRole, ClusterRoleBinding};
use client::{Api, Client};
use codec::Codec;
use kube::api::{DeleteParams, PostParams};
use node_state::Installation;
use serde_json::json;
use steps::join::control_plane::control_planes;

const BINDINGS: [&str; 5] =
    ["oxikube:nodes:node-proxier", "oxikube:nodes:network", "oxikube:nodes:coredns", "oxikube:nodes:local-path", "oxikube:nodes:leave"];
const ROLE: &str = "oxikube:leave";
const INTERVAL: Duration = Duration::from_secs(10);

/// Retries until they are gone. After a rollback, the next upgrade of that control plane gets here again.
pub async fn keep(node: Arc<Installation>, admin: Client) {
    let mut reported = String::new();
    while let Err(error) = remove(&node, &admin).await {
        let reason = format!("{error:#}");
        if reason != reported {
            tracing::warn!(reason, "nodes keep the permissions of the previous release for now");
            reported = reason;
        }
        tokio::time::sleep(INTERVAL).await;
    }
    std::future::pending().await
}

async fn remove(node: &Installation, admin: &Client) -> Result<()> {
    let (bindings, roles) = (Api::<ClusterRoleBinding>::all(admin.clone()), Api::<ClusterRole>::all(admin.clone()));
    let mut present = Vec::new();
    for name in BINDINGS {
        present.extend(bindings.get_opt(name).await?.map(|_| name));
    }
    if node.is_etcd_member() && !present.is_empty() {
        for address in control_planes(admin).await? {
            let checked = tokio::time::timeout(INTERVAL, check_isolates(node, address)).await;
            checked.map_err(anyhow::Error::from).flatten().with_context(|| format!("the API server at {address}"))?;
        }
    }
    for name in present {
        bindings.delete(name, &DeleteParams::default()).await?;
        tracing::info!(name, "removed an obsolete ClusterRoleBinding");
    }
    if roles.get_opt(ROLE).await?.is_some() {
        roles.delete(ROLE, &DeleteParams::default()).await?;
    }
    Ok(())
}

async fn check_isolates(node: &Installation, address: IpAddr) -> Result<()> {
    let mut config = client::config(&node.kubeconfig()).await?;
    let server = SocketAddr::new(address, node.config.apiserver_bind_port);
    config.cluster_url = format!("https://{server}").parse()?;
    let review = SubjectAccessReview::decode_value(&json!({ "spec": {
        "user": format!("system:node:{}", node.name()), "groups": ["system:nodes"],
        "resourceAttributes": { "verb": "list", "resource": "namespaces" },
    } }))?;
    // Our usual client could fail over to another server.
    let review =
        Api::<SubjectAccessReview>::all(client::pinned(config, server.to_string())?).create(&PostParams::default(), &review).await?;
    ensure!(
        review.status.and_then(|status| status.reason).as_deref() == Some(apiserver::node_isolation::ALLOWED),
        "it is not upgraded yet"
    );
    Ok(())
}
