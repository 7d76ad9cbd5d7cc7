//! CA rotation. The command advances a [`Rotation`] that is stored in the cluster; each node's daemon follows it, and reports on its Node
//! which CAs it runs with. Either side can be interrupted at any point.

pub mod authorities;
pub mod files;
pub mod plan;
pub mod restore;
pub mod service_account;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use api::core::v1::ConfigMap;
use client::{Api, Client};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use self::authorities::Succession;

pub const NAMESPACE: &str = "kube-system";
/// The ConfigMap with the public state, and the Secret with the encrypted new keys.
pub const NAME: &str = "oxikube-ca";
const KEY: &str = "rotation";
/// On a Node: the [`fingerprint`] of the bundle that its daemon started with, once its certificates are from the first CA in it.
pub const ANNOTATION: &str = "oxikube.io/ca-bundle";
pub const CLUSTER_CA: &str = "ca";
/// File stems under `pki/`, and common names.
const AUTHORITIES: [(&str, &str); 3] = [(CLUSTER_CA, "kubernetes"), ("front-proxy-ca", "front-proxy-ca"), ("etcd/ca", "etcd-ca")];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Both CAs are trusted, and the old one signs.
    Trust,
    /// Both are trusted, and the new one signs.
    Reissue,
    /// Only the new one is trusted.
    Retire,
    Complete,
}

/// Who may apply the phase. Control planes go one at a time to keep quorum, and before workers, which need their signer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Turn {
    Nobody,
    ControlPlane(String),
    Workers,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    pub phase: Phase,
    pub turn: Turn,
    /// By file stem.
    pub authorities: BTreeMap<String, Succession>,
    #[serde(default, rename = "serviceAccountKey")]
    pub key_change: service_account::KeyChange,
}

impl Rotation {
    pub fn decode(map: &ConfigMap) -> Result<Self> {
        let text = map.data.as_ref().and_then(|data| data.get(KEY)).map_or("", String::as_str);
        serde_json::from_str(text).with_context(|| format!("ConfigMap {NAMESPACE}/{NAME} is damaged"))
    }

    pub fn encode(&self, mut map: ConfigMap) -> Result<ConfigMap> {
        map.metadata.name = Some(NAME.into());
        map.data = Some([(KEY.to_owned(), serde_json::to_string(self)?)].into());
        Ok(map)
    }

    pub fn cluster_ca(&self) -> Result<&Succession> {
        self.authorities.get(CLUSTER_CA).context("the rotation has no cluster CA")
    }
}

pub fn config_maps(client: &Client) -> Api<ConfigMap> {
    Api::namespaced(client.clone(), NAMESPACE)
}

pub async fn is_in_progress(client: &Client) -> Result<bool> {
    let rotation = config_maps(client).get_opt(NAME).await?.as_ref().map(Rotation::decode).transpose()?;
    Ok(rotation.is_some_and(|rotation| rotation.phase != Phase::Complete))
}

/// Gives a joining control plane the cross-signed chain, because pods from before the last rotation will connect to it too.
pub async fn inherit(client: &Client, layout: &node_state::Layout) -> Result<()> {
    let Some(map) = config_maps(client).get_opt(NAME).await.context("reading the state of CA rotation")? else { return Ok(()) };
    let rotation = Rotation::decode(&map)?;
    let cross = &rotation.cluster_ca()?.cross;
    pki::Certificate::from_pem(cross).context("the cross-signed CA")?;
    Ok(pki::files::write(&layout.pki().join(files::CROSS), cross.as_bytes(), pki::files::CERTIFICATE_MODE)?)
}

/// Depends on the order of the certificates, because the first one signs.
pub fn fingerprint(bundle: &str) -> Result<String> {
    let certificates = pki::certificate::bundle_from_pem(bundle)?;
    Ok(hex::encode(certificates.iter().fold(Sha256::new(), |digest, der| digest.chain_update(der)).finalize()))
}
