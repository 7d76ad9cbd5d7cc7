//! How hosts learn each other's epoch. Both ways prove possession of an API server's key, which only control planes have. Neither needs a client
//! certificate, which a member that has missed a CA rotation no longer has.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::Client;
use node_state::epoch::Epoch;
use node_state::{Installation, Layout};
use pki::files::read_required;
use pki::jws::{self, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use tracing::instrument::WithSubscriber;

/// Returns a [`Statement`] to clients that name the cluster's ID.
pub const PATH: &str = "/oxikube/epoch";
/// The request header that delivers a notice.
pub const NOTICE: &str = "oxikube-epoch-notice";
/// Every API server's certificate has this name, and no node can obtain it.
const SERVER_NAME: &str = "kubernetes.default.svc";
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Statement {
    pub epoch: Epoch,
    pub server: SocketAddr,
    pub has_quorum: bool,
    pub time: jiff::Timestamp,
    pub notice: Option<String>,
}

fn request(cluster_id: Option<&str>) -> Result<http::request::Builder> {
    Ok(http::Request::get(PATH).header(client::servers::CLUSTER_ID, cluster_id.context("the cluster's ID is not known yet")?))
}

/// `None` from a release without epochs.
pub async fn ask(client: &Client, cluster_id: Option<&str>) -> Result<Option<Statement>> {
    let response = client.request_text(request(cluster_id)?.body(Vec::new())?);
    match tokio::time::timeout(TIMEOUT, response).await.context("the API server does not respond")? {
        Err(kube::Error::Api(status)) if matches!(status.code, 401 | 403 | 404) => Ok(None),
        response => Ok(Some(serde_json::from_str(&response?)?)),
    }
}

fn config() -> Result<kube::Config> {
    Ok(kube::Config::new(format!("https://{SERVER_NAME}").parse()?))
}

/// Asks the API server at `address` (`host:port`), which must be of the node's cluster.
pub async fn ask_at(node: &Installation, address: String) -> Result<Option<Statement>> {
    let (mut config, roots) = (config()?, pki::certificate::bundle_from_pem(&read_required(&node.layout.pki().join("ca.crt"))?)?);
    config.root_cert = Some(roots.iter().map(|der| der.to_vec()).collect());
    // Most of these addresses are expected to be down, and the client library logs each failure as an error.
    let ask = async { ask(&client::pinned(config, address)?, node.identity.cluster_id.as_deref()).await };
    ask.with_subscriber(tracing::subscriber::NoSubscriber::new()).await
}

/// The statements of those that respond, by address.
pub async fn survey(node: &Installation, addresses: Vec<String>) -> Vec<(String, Statement)> {
    let asked = addresses.into_iter().map(|address| async move { Some((address.clone(), ask_at(node, address).await.ok()??)) });
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}

/// Sends `notice` to those of `servers` that listen. They are not verified: they may have a retired CA, and their response is ignored.
pub async fn notify(node: &Installation, servers: &[SocketAddr], notice: &str) {
    let send = |server: SocketAddr| async move {
        let mut config = config()?;
        config.accept_invalid_certs = true;
        let request = request(node.identity.cluster_id.as_deref())?.header(NOTICE, notice).body(kube::client::Body::empty())?;
        anyhow::Ok(tokio::time::timeout(TIMEOUT, client::pinned(config, server.to_string())?.send(request)).await.is_ok())
    };
    let sent: Vec<_> = servers.iter().copied().map(send).collect();
    futures::future::join_all(sent).with_subscriber(tracing::subscriber::NoSubscriber::new()).await;
}

/// The claims of a notice, which is a JSON Web Signature.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Notice {
    cluster_id: String,
    epoch: Epoch,
    /// The signer's certificates, in PEM. After a rotation they lead to the earlier CAs too.
    chain: String,
}

pub fn sign(layout: &Layout, cluster_id: &str, epoch: &Epoch) -> Result<String> {
    // Re-encoded, in case the operator's file also holds the key.
    let certificates = pki::certificate::bundle_from_pem(&read_required(&layout.pki().join("apiserver.crt"))?)?;
    let chain = certificates.iter().map(|der| pki::certificate::to_pem(der)).collect();
    let claims = serde_json::to_vec(&Notice { cluster_id: cluster_id.into(), epoch: epoch.clone(), chain })?;
    Ok(SigningKey::from_pem(&read_required(&layout.pki().join("apiserver.key"))?)?.sign(&claims)?)
}

pub fn verify(notice: &str, cluster_id: &str, ca_pem: &str) -> Result<Epoch> {
    let claims: Notice = serde_json::from_value(jws::peek_claims(notice).context("it is not a JSON Web Signature")?)?;
    ensure!(claims.cluster_id == cluster_id, "it is for another cluster");
    let signer = pki::Certificate::from_pem(&claims.chain)?;
    ensure!(signer.is_for(SERVER_NAME) && !signer.common_name.starts_with("system:node:"), "its signer is not an API server");
    pki::verify::check_chain(&claims.chain, ca_pem, true, base::clock::now())?;
    jws::verify_with(notice, &VerifyingKey::from_der(&signer.public_der)?).context("its signature is invalid")?;
    Ok(claims.epoch)
}
