//! What a release can do, as `oxikube version -o json` states it. A rollback asks the previous binary.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Capability {
    /// `up --again`.
    StoredSettings,
    ApiserverArgs,
    /// `config.yaml`, and readiness notification for systemd.
    ConfigFile,
    SecretsEncryption,
    /// k3s' keys, `config.yaml.d` and registry rewrites.
    K3sConfig,
    PrivateKubeconfigs,
    /// Of a newer release.
    #[serde(other)]
    Unknown,
}

use Capability::*;

pub const OWN: &[Capability] = &[StoredSettings, ApiserverArgs, ConfigFile, SecretsEncryption, K3sConfig, PrivateKubeconfigs];

/// Releases up to 0.3.0 state nothing, and are recognized by these flags. This list never grows.
const BY_FLAG: [(&str, Capability); 5] = [
    ("--again", StoredSettings),
    ("--unset", StoredSettings),
    ("--unset", ConfigFile),
    ("--kube-apiserver-arg", ApiserverArgs),
    ("--secrets-encryption", SecretsEncryption),
];

#[derive(Deserialize)]
struct Version {
    capabilities: Vec<Capability>,
}

pub(crate) fn of(binary: &Path) -> Result<Vec<Capability>> {
    let run = |arguments: &[&str]| Command::new(binary).args(arguments).output().with_context(|| format!("running {}", binary.display()));
    if let Ok(Version { capabilities }) = serde_json::from_slice(&run(&["version", "-o", "json"])?.stdout) {
        return Ok(capabilities);
    }
    let help = run(&["up", "--help"])?;
    ensure!(help.status.success(), "{} is damaged: {}", binary.display(), help.status);
    let help = String::from_utf8_lossy(&help.stdout);
    Ok(BY_FLAG.into_iter().filter(|(flag, _)| help.contains(flag)).map(|(_, capability)| capability).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_release_and_a_damaged_binary() {
        let newer: Version = serde_json::from_str(r#"{"version": "9.0.0", "capabilities": ["config-file", "later"]}"#).unwrap();
        assert_eq!(newer.capabilities, [ConfigFile, Unknown]);
        assert!(of("false".as_ref()).unwrap_err().to_string().contains("is damaged"));
    }
}
