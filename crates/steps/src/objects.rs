//! Applies the API objects that oxikube manages.

use anyhow::Result;
use client::Client;

/// Applies one object as the field manager `oxikube`.
pub async fn apply(client: &Client, object: serde_json::Value) -> Result<()> {
    kubeadm::objects::apply(client, "oxikube", &object).await
}
