//! Detects changes to the inputs that a node reads only at startup.

use std::collections::BTreeMap;
use std::path::Path;

use node_state::Installation;
use sha2::{Digest, Sha256};

/// Fingerprints of everything besides the settings that is read only at startup. `up` restarts the node when one differs.
pub fn inputs(node: &Installation) -> BTreeMap<String, String> {
    let digest = |path: &Path| node.sources.file(path).map(|text| hex::encode(Sha256::digest(text))).unwrap_or_default();
    let files = node.config.referenced_files().into_iter().filter(|path| path.is_file() || !path.exists());
    let mut inputs: BTreeMap<_, _> = files.map(|path| (path.display().to_string(), digest(&path))).collect();
    inputs.insert("containerd configuration".into(), crate::managed_runtime::fingerprint(node));
    inputs.insert("node address".into(), format!("{:?}", node.addresses().unwrap_or_default()));
    inputs
}
