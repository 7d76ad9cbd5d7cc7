//! The permission to run one binary on one node, once. It is signed with the key of the cluster's CA, which no API permission reveals or uses
//! for anything but certificates.

use node_state::{Installation, Layout};
use pki::files::read_required;
use pki::jws::{self, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Order {
    pub node: String,
    /// Chosen by the node, so that a recorded order cannot bring an old binary back.
    pub nonce: String,
    pub sha256: String,
    pub size: u64,
    /// The node rolls back unless it is healthy by then.
    pub timeout_seconds: u32,
}

#[derive(Debug, thiserror::Error)]
pub enum OrderError {
    #[error("the order is not signed by the cluster's CA")]
    Signature,
    #[error("the order is for another node, or has been used")]
    Stale,
    #[error("invalid order: {0}")]
    Encoding(#[from] serde_json::Error),
    #[error(transparent)]
    Pki(#[from] pki::Error),
}

impl Order {
    pub fn sign(&self, layout: &Layout) -> Result<String, OrderError> {
        Ok(SigningKey::from_pem(&read_required(&layout.pki().join("ca.key"))?)?.sign(&serde_json::to_vec(self)?)?)
    }

    /// Only the first CA of the bundle counts: it is the cluster's signer, and others may only be trusted for clients.
    pub fn verify(signed: &str, node: &Installation, nonce: &str) -> Result<Self, OrderError> {
        let ca = pki::Certificate::from_pem(&read_required(&node.layout.pki().join("ca.crt"))?)?;
        let claims = jws::verify_with(signed, &VerifyingKey::from_der(&ca.public_der)?).ok_or(OrderError::Signature)?;
        let order: Self = serde_json::from_slice(&claims)?;
        if order.node == node.name() && order.nonce == nonce { Ok(order) } else { Err(OrderError::Stale) }
    }
}
