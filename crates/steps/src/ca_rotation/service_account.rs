//! The service account key in each phase of a rotation: first trusted, then signing, and finally the only one that verifies new tokens.

use std::collections::BTreeMap;

use anyhow::Result;
use base64::Engine;
use node_state::Layout;
use pki::PrivateKey;
use pki::files::read_required;
use pki::service_account::{DecryptionKeys, RetiredKey};
use serde::{Deserialize, Serialize};

use super::Phase;

/// Its name among the successors' keys.
pub const STEM: &str = "sa";
/// On a control plane's Node, with the value of [`super::ANNOTATION`]. A release that rotates only CAs does not update it.
pub const ANNOTATION: &str = "oxikube.io/service-account-keys";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyChange {
    #[default]
    Keep,
    /// The old key still verifies the tokens of existing pods and Secrets.
    Rotate,
    /// No earlier key verifies anything.
    Revoke,
}

/// The files that change in `phase`, by name. `next`: the new private key.
pub(super) fn files(layout: &Layout, change: KeyChange, phase: Phase, next: Option<&String>) -> Result<BTreeMap<String, String>> {
    let path = layout.pki().join("sa.key");
    let (mut signing, mut others) = (read_required(&path)?, DecryptionKeys::beside(&path)?);
    let mut public = read_required(&layout.pki().join("sa.pub"))?;
    match (phase, next) {
        _ if change == KeyChange::Keep => return Ok(BTreeMap::new()),
        (Phase::Trust, Some(next)) => {
            public = format!("{}\n{}", public.trim_end(), PrivateKey::from_pem(next)?.public_pem());
            others.next = Some(next.clone());
        }
        (Phase::Reissue, Some(next)) => {
            others.previous.insert(0, std::mem::replace(&mut signing, next.clone()));
            others.next = None;
        }
        (Phase::Trust | Phase::Reissue, None) => anyhow::bail!("the rotation has no service account key"),
        (Phase::Retire | Phase::Complete, _) => public = retire(&public, &PrivateKey::from_pem(&signing)?, change),
    }
    Ok([("sa.key".into(), signing), ("sa.pub".into(), public), (DecryptionKeys::FILE.into(), serde_json::to_string(&others)?)].into())
}

fn retire(public: &str, signing: &PrivateKey, change: KeyChange) -> String {
    let decode = |block: &str| {
        let text: String = block.split_once("-----END")?.0.split_whitespace().collect();
        base64::engine::general_purpose::STANDARD.decode(text).ok()
    };
    let replaced = public.split("-----BEGIN PUBLIC KEY-----").skip(1).filter_map(decode).filter(|der| *der != signing.public_der());
    let retired = replaced.map(|public_der| RetiredKey { since: base::clock::now(), public_der }).chain(RetiredKey::all_in(public));
    std::iter::once(signing.public_pem()).chain(retired.filter(|_| change == KeyChange::Rotate).map(|key| key.to_string())).collect()
}

/// Which generation of `sa.key` decrypted a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Generation {
    Previous,
    CurrentOrNext,
}

/// Every control plane has `sa.key`, and no reader of Secrets or snapshots does.
fn derive(purpose: &str, key: &str) -> String {
    use sha2::Digest;
    hex::encode(sha2::Sha256::new().chain_update(purpose).chain_update(key.trim()).finalize())
}

/// Encrypts `plain` for the other control planes.
pub fn encrypt(layout: &Layout, purpose: &str, plain: &[u8]) -> Result<Vec<u8>> {
    kubeadm::encrypt(&kubeadm::cipher(&derive(purpose, &read_required(&layout.pki().join("sa.key"))?))?, plain)
}

/// `None` if none of this node's keys fits.
pub fn decrypt(layout: &Layout, purpose: &str, encrypted: &[u8]) -> Result<Option<(Vec<u8>, Generation)>> {
    let path = layout.pki().join("sa.key");
    let DecryptionKeys { next, previous } = DecryptionKeys::beside(&path)?;
    let current = std::iter::once(read_required(&path)?).chain(next).map(|key| (key, Generation::CurrentOrNext));
    let mut keys = current.chain(previous.into_iter().map(|key| (key, Generation::Previous)));
    Ok(keys.find_map(|(key, generation)| {
        Some((kubeadm::decrypt(&kubeadm::cipher(&derive(purpose, &key)).ok()?, encrypted).ok()?, generation))
    }))
}
