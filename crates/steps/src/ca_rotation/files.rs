//! A control plane's CA files. A certificate and its key must change together, so changes go through a journal.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use node_state::layout::{self, Layout};
use pki::files::{CERTIFICATE_MODE, KEY_MODE, read, read_required, write};
use pki::{Authority, Certificate};

use super::{AUTHORITIES, Phase, Rotation, service_account};

pub(crate) const JOURNAL: &str = "ca-rotation.json";
pub const CROSS: &str = "ca-cross.crt";

/// Records the files of the rotation's phase for [`commit`]. `keys`: the new private keys, by file stem.
pub fn stage(layout: &Layout, rotation: &Rotation, keys: &BTreeMap<String, String>) -> Result<()> {
    let mut journal = service_account::files(layout, rotation.key_change, rotation.phase, keys.get(service_account::STEM))?;
    for (stem, succession) in AUTHORITIES.iter().filter_map(|(stem, _)| rotation.authorities.get_key_value(*stem)) {
        let (certificate_file, key_file) = (format!("{stem}.crt"), format!("{stem}.key"));
        let bundle = succession.verified_bundle(rotation.phase, &read_required(&layout.pki().join(&certificate_file))?)?;
        let key = match keys.get(stem).filter(|_| rotation.phase != Phase::Trust) {
            Some(key) => key.clone(),
            None => read_required(&layout.pki().join(&key_file))?,
        };
        // The daemon would not start with a mismatched pair, or with a CA from a clock that is far ahead.
        let usable = Authority::load(&bundle, &key).and_then(|ca| ca.certificate.check_time(base::clock::now()));
        usable.with_context(|| format!("the next {certificate_file}"))?;
        journal.extend([(certificate_file, bundle), (key_file, key)]);
    }
    if rotation.phase != Phase::Trust {
        journal.insert(CROSS.into(), rotation.cluster_ca()?.cross.clone());
    }
    Ok(write(&layout.pki().join(JOURNAL), &serde_json::to_vec(&journal)?, KEY_MODE)?)
}

/// Applies the journal, if there is one.
pub fn commit(layout: &Layout) -> Result<()> {
    let path = layout.pki().join(JOURNAL);
    let Some(journal) = layout::read_json::<BTreeMap<String, String>>(&path)? else { return Ok(()) };
    for (name, content) in journal {
        write(&layout.pki().join(&name), content.as_bytes(), if name.contains(".key") { KEY_MODE } else { CERTIFICATE_MODE })?;
    }
    layout::remove(&path)
}

/// The certificates that link the signing CA to its predecessors.
pub fn cross_chain(layout: &Layout) -> Result<Option<String>> {
    let Some(chain) = read(&layout.pki().join(CROSS))? else { return Ok(None) };
    let signer = Certificate::from_pem(&read_required(&layout.pki().join("ca.crt"))?)?;
    Ok((Certificate::from_pem(&chain).context(CROSS)?.public_der == signer.public_der).then_some(chain))
}

/// Most programs read `ca.crt` only at startup. With this chain, those in running pods still verify the API server.
pub fn append_cross_chain(layout: &Layout) -> Result<()> {
    let Some(chain) = cross_chain(layout)? else { return Ok(()) };
    let path = layout.pki().join("apiserver.crt");
    let served = read_required(&path)?;
    if pki::certificate::bundle_from_pem(&served)?.len() == 1 {
        write(&path, format!("{}\n{chain}", served.trim_end()).as_bytes(), CERTIFICATE_MODE)?;
    }
    Ok(())
}
