//! What a release can do, as `oxikube version -o json` states it. A rollback asks the previous binary.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use api::release::Release;
use node_state::Installation;
use node_state::config::{self, KEYS, VERSION_KEY};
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
    /// It can be a witness, and keeps the etcd members of witnesses.
    Witness,
    /// It follows `oxikube upgrade`.
    ClusterUpgrade,
    /// Of a newer release.
    #[serde(other)]
    Unknown,
}

use Capability::*;

pub const OWN: &[Capability] =
    &[StoredSettings, ApiserverArgs, ConfigFile, SecretsEncryption, K3sConfig, PrivateKubeconfigs, Witness, ClusterUpgrade];

/// Releases up to 0.3.0 state nothing, and are recognized by these flags. This list never grows.
const BY_FLAG: [(&str, Capability); 5] = [
    ("--again", StoredSettings),
    ("--unset", StoredSettings),
    ("--unset", ConfigFile),
    ("--kube-apiserver-arg", ApiserverArgs),
    ("--secrets-encryption", SecretsEncryption),
];

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Version {
    pub capabilities: Vec<Capability>,
    /// Empty for a release that serves only [`Release::UNRECORDED`].
    #[serde(default)]
    kubernetes_versions: Vec<String>,
    #[serde(default)]
    settings: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Incompatible {
    #[error("that binary does not serve Kubernetes {0}. Change the cluster's version first: oxikube upgrade --kubernetes-version VERSION")]
    Release(Release),
    #[error("that binary does not support witnesses, and would remove them from etcd. Run `oxikube leave` on each witness first")]
    Witness,
    #[error(
        "that binary does not have these settings: {0}. Remove each with `oxikube up --unset KEY`; a cluster-wide one on a control plane"
    )]
    Settings(String),
}

pub(crate) fn of(binary: &Path) -> Result<Version> {
    let run = |arguments: &[&str]| Command::new(binary).args(arguments).output().with_context(|| format!("running {}", binary.display()));
    let mut version: Version = serde_json::from_slice(&run(&["version", "-o", "json"])?.stdout).unwrap_or_default();
    if !version.settings.is_empty() {
        return Ok(version);
    }
    let help = run(&["up", "--help"])?;
    ensure!(help.status.success(), "{} is damaged: {}", binary.display(), help.status);
    let help = String::from_utf8_lossy(&help.stdout);
    if version.capabilities.is_empty() {
        version.capabilities = BY_FLAG.into_iter().filter(|(flag, _)| help.contains(flag)).map(|(_, capability)| capability).collect();
    }
    version.settings = help.split([' ', '[', '\n']).filter_map(|word| word.strip_prefix("--")).map(str::to_owned).collect();
    Ok(version)
}

impl Version {
    /// Whether this binary can take over `node`. `has_witness`: one of the etcd members that the node knows is a witness.
    pub fn check(&self, node: &Installation, has_witness: bool) -> Result<()> {
        let is_implied = self.kubernetes_versions.is_empty() && node.release() == Release::UNRECORDED;
        ensure!(is_implied || self.kubernetes_versions.contains(&node.release().to_string()), Incompatible::Release(node.release()));
        ensure!(self.capabilities.contains(&Witness) || !(has_witness || node.is_witness()), Incompatible::Witness);
        // An unknown key in the file fails the start, and one from the cluster is silently ignored.
        let (in_file, inherited) = (node.sources.file_values()?.0, &node.sources.inherited.0);
        let is_inherited =
            |key: &config::Key| key.name != VERSION_KEY && inherited.get(key.name).is_some_and(|value| *value != (key.default)());
        let used = KEYS.iter().filter(|key| key.scope != config::Scope::Join && (in_file.contains_key(key.name) || is_inherited(key)));
        let unknown: Vec<&str> = used.map(|key| key.name).filter(|name| !self.settings.iter().any(|known| known == name)).collect();
        // Releases without the file keep their own state, and `rollback` warns about what that lacks.
        ensure!(unknown.is_empty() || !self.capabilities.contains(&ConfigFile), Incompatible::Settings(unknown.join(", ")));
        Ok(())
    }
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

    #[test]
    fn an_older_binary_takes_over_only_what_it_supports() {
        let older = Version { capabilities: vec![ConfigFile], settings: vec!["node-ip".into()], ..Version::default() };
        let node = |text, minor| Installation::example("/nonexistent".as_ref(), text).with_release(Release::of(minor));
        let check = |node, has_witness| older.check(&node, has_witness).map_err(|error| error.downcast::<Incompatible>().unwrap());
        assert_eq!(check(node("", 36), false), Ok(()));
        assert_eq!(check(node("", 37), false), Err(Incompatible::Release(Release::of(37))));
        assert_eq!(check(node("", 36), true), Err(Incompatible::Witness));
        let mut worker = node("remote-upgrade: true", 36);
        worker.sources.inherited.set("disable", serde_json::json!(["coredns"]));
        assert_eq!(check(worker, false), Err(Incompatible::Settings("remote-upgrade, disable".into())));
    }
}
