//! Creates bootstrap tokens and the join commands that use them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use api::core::v1::ConfigMap;
use api::release::Release;
use client::{Api, Client};
use kube::api::{Patch, PatchParams};
use kubeadm::joining::cluster_info;
use kubeadm::token::{Token, hash_of_authority, register};
use kubeadm::{BootstrapToken, Span};
use node_state::Installation;
use serde_json::{Value, json};
use steps::objects::apply;
use steps::{credentials, ha_request, probe};

/// kubeadm's default.
pub const LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Uploads the encrypted CAs, and returns the flags that turn a join command into one for a control plane.
pub async fn control_plane_flags(node: &Installation) -> Result<String> {
    member_flags(node, "--control-plane").await
}

pub async fn witness_flags(node: &Installation) -> Result<String> {
    member_flags(node, "--witness").await
}

async fn member_flags(node: &Installation, role: &str) -> Result<String> {
    ensure!(node.layout.pki().join("ca.key").exists(), "the CA's private key is not on this node");
    ha_request::check(node)?;
    credentials::ensure_shared(node)?;
    let client = probe::connect(&node.kubeconfig()).await?;
    ensure!(
        !steps::ca_rotation::is_in_progress(&client).await?,
        "a CA rotation is in progress. Finish it first: oxikube certificate rotate-ca"
    );
    let key = kubeadm::share(&client, &node.layout.pki()).await?;
    // Releases that would join without the cluster's encryption settings reject this flag.
    let id = node.identity.cluster_id.as_ref().map(|id| format!("--cluster-id {id} ")).unwrap_or_default();
    // Likewise for those that would serve another version, and drop the fields that it lacks.
    let version = if node.release() == Release::UNRECORDED { String::new() } else { format!("--kubernetes-version {} ", node.release()) };
    Ok(format!("{id}{version}{role} --certificate-key {key}"))
}

pub async fn join_command(node: &Installation, lifetime: Duration) -> Result<String> {
    ensure!(node.is_control_plane(), "this node is a worker. Run `oxikube token` on a control plane");
    ensure!(!node.is_witness(), "this node is a witness. Run `oxikube token` on a control plane");
    let client = probe::connect(&node.kubeconfig()).await?;
    let token = Token::random();
    let description = "Created by oxikube for joining nodes.".into();
    let mut wanted = BootstrapToken { token: token.to_string(), description, ttl: Some(Span(lifetime)), ..BootstrapToken::default() };
    wanted.fill();
    register(&client, &wanted).await?;
    let ca = pki::files::read_required(&node.layout.pki().join("ca.crt"))?;
    // Just after a start at a new address, cluster-info may still name the old one.
    let info = cluster_info(&node.endpoint()?, &ca)?;
    apply(&client, info.clone()).await?;
    sign(&client, &info, &token).await?;
    let server = node.own_url()?;
    Ok(format!(
        "oxikube join {} --token {token} --discovery-token-ca-cert-hash {}",
        server.trim_start_matches("https://"),
        hash_of_authority(&ca)?
    ))
}

/// The bootstrap signer would do this, but it does not run during a leader election, and `join` would call the token unknown.
async fn sign(client: &Client, info: &Value, token: &Token) -> Result<()> {
    let kubeconfig = info["data"]["kubeconfig"].as_str().context("cluster-info has no kubeconfig")?;
    let signature = pki::detached::sign(kubeconfig, &token.id, &token.secret);
    let patch = Patch::Merge(json!({ "data": { format!("jws-kubeconfig-{}", token.id): signature } }));
    Api::<ConfigMap>::namespaced(client.clone(), "kube-public").patch("cluster-info", &PatchParams::default(), &patch).await?;
    Ok(())
}
