//! A restore does not undo a rotation on a host that has the newer keys: workers trust only those, and the old ones may have leaked.

use anyhow::Result;
use backup::Files;
use node_state::Layout;
use pki::certificate::bundle_from_pem;
use pki::files::read_required;
use pki::service_account::DecryptionKeys;
use pki::{Authority, Certificate};

use super::files::{CROSS, JOURNAL, cross_chain};
use super::{AUTHORITIES, NAME, NAMESPACE};

/// Puts this host's CAs and service account keys into `restored`, if a completed rotation made them from the backup's. Returns whether it did.
pub fn keep_newer_keys(layout: &Layout, restored: &mut Files) -> Result<bool> {
    let path = |name: &str| layout.pki().join(name);
    // Damaged keys are a reason to restore.
    let Some(Ok(Some(mut keys))) = restored.text(&path("ca.crt")).map(|saved| newer_keys(layout, saved)) else { return Ok(false) };
    // The snapshot's encryption keys are wrapped with one of the backup's keys.
    let saved: DecryptionKeys =
        restored.text(&path(DecryptionKeys::FILE)).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    for key in saved.iter().map(String::as_str).chain(restored.text(&path("sa.key"))) {
        if !keys.previous.iter().any(|known| known == key) {
            keys.previous.push(key.into());
        }
    }
    let authorities = AUTHORITIES.iter().flat_map(|(stem, _)| [format!("{stem}.crt"), format!("{stem}.key")]);
    for name in authorities.chain([CROSS, "sa.key", "sa.pub"].map(String::from)) {
        restored.add(&path(&name))?;
    }
    restored.insert(path(DecryptionKeys::FILE), serde_json::to_vec(&keys)?);
    restored.0.remove(&path(JOURNAL));
    Ok(true)
}

fn newer_keys(layout: &Layout, saved: &str) -> Result<Option<DecryptionKeys>> {
    let read = |name: &str| read_required(&layout.pki().join(name));
    let (own, Some(chain)) = (read("ca.crt")?, cross_chain(layout)?) else { return Ok(None) };
    for (stem, _) in AUTHORITIES {
        Authority::load(&read(&format!("{stem}.crt"))?, &read(&format!("{stem}.key"))?)?;
    }
    pki::PrivateKey::from_pem(&read("sa.key")?)?;
    let parse = |pem: &str| bundle_from_pem(pem)?.into_iter().map(Certificate::from_der).collect::<pki::Result<Vec<_>>>();
    let (links, saved) = (parse(&chain)?, parse(saved)?);
    let is_successor = links.iter().any(|link| saved.iter().any(|ca| pki::verify::is_signed_by(link, ca)));
    Ok((is_successor && parse(&own)?.len() == 1).then_some(DecryptionKeys::beside(&layout.pki().join("sa.key"))?))
}

/// Whether a datastore key holds the state of a rotation, which is obsolete under newer keys.
pub fn is_rotation_state(key: &[u8]) -> bool {
    let Some(rest) = key.strip_suffix(NAME.as_bytes()) else { return false };
    ["configmaps", "secrets"].iter().any(|resource| rest.ends_with(format!("/{resource}/{NAMESPACE}/").as_bytes()))
}
