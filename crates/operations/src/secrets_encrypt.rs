//! `oxikube secrets-encrypt`.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use apiserver::secrets_encryption::{PATH, Stage, Status};
use client::Client;
use http::Method;
use node_state::Installation;
use node_state::installation::encryption::provider_config;
use steps::secrets_encryption::{annotate, check_control_planes};
use steps::{preflight, probe, say};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Before a rollback to such a release: blocks further rotations and refreshes the key file. A node that is broken must still be able to roll back.
pub async fn prepare_rollback(node: &Installation) {
    if !node.is_etcd_member() || provider_config(&node.config).is_some() {
        return;
    }
    let prepare = async {
        let client = connect(node).await?;
        annotate(&client, node, false).await?;
        request(&client, Method::GET).await
    };
    if !matches!(tokio::time::timeout(Duration::from_secs(10), prepare).await, Ok(Ok(_))) {
        say!(
            "Warning: the cluster could not be notified. Do not turn on secrets encryption or rotate its keys until this node is upgraded again."
        );
    }
}

async fn connect(node: &Installation) -> Result<Client> {
    preflight::as_root("secrets-encrypt")?;
    ensure!(node.is_control_plane(), "this node is a worker. Run `oxikube secrets-encrypt` on a control plane");
    probe::connect(&node.kubeconfig()).await
}

async fn request(client: &Client, method: Method) -> Result<Status> {
    let request = http::Request::builder().method(method).uri(PATH).body(Vec::new())?;
    let response = tokio::time::timeout(TIMEOUT, client.request_text(request)).await.context("the API server does not respond")?;
    let text = response.map_err(|error| match error {
        kube::Error::Api(status) if status.code == 404 => anyhow!("the API server runs an older version. Upgrade it with `oxikube up`"),
        kube::Error::Api(status) => anyhow!("{}", status.message),
        other => anyhow!("cannot reach the API server: {}", probe::explain(&other.into())),
    })?;
    Ok(serde_json::from_str(&text)?)
}

pub async fn status(node: &Installation) -> Result<Status> {
    request(&connect(node).await?, Method::GET).await
}

/// Starts a rotation, or joins the one in progress, and waits for its end.
pub async fn rotate_keys(node: &Installation, mut progress: impl FnMut(&Status)) -> Result<Status> {
    const CONTINUES: &str = "the rotation has not finished and continues in the background (see `oxikube secrets-encrypt status`)";
    let client = connect(node).await?;
    if request(&client, Method::GET).await?.stage == Stage::Enabled {
        check_control_planes(node, &client).await.context("cannot rotate the keys")?;
    }
    let mut status = request(&client, Method::POST).await?;
    while status.stage == Stage::Reencrypting {
        if let Some(error) = status.error {
            bail!("{CONTINUES}: {error}");
        }
        progress(&status);
        tokio::time::sleep(POLL_INTERVAL).await;
        status = request(&client, Method::GET).await.context(CONTINUES)?;
    }
    Ok(status)
}
