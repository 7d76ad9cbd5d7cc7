//! Applies the API objects that oxikube manages.

use anyhow::Result;
use client::Client;

/// Applies one object as the field manager `oxikube`.
pub async fn apply(client: &Client, object: serde_json::Value) -> Result<()> {
    kubeadm::objects::apply(client, "oxikube", &object).await
}

/// Some objects are only made, never changed: they are the user's.
pub fn made<T>(outcome: kube::Result<T>) -> kube::Result<()> {
    match outcome {
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
        outcome => outcome.map(drop),
    }
}
