//! Which keys a node's API server encrypts with: generated ones, or the operator's EncryptionConfiguration.

use std::path::PathBuf;

use anyhow::{Result, ensure};

use crate::config::{Config, arg_name, input_file};
use crate::{Installation, Layout};

pub const PROVIDER_CONFIG: &str = "encryption-provider-config";

pub fn key_file(layout: &Layout) -> PathBuf {
    layout.pki().join("secrets-encryption-keys.json")
}

/// The operator's own EncryptionConfiguration.
pub fn provider_config(config: &Config) -> Option<&std::path::Path> {
    input_file(config.kube_apiserver_arg.iter().rfind(|arg| arg_name(arg) == PROVIDER_CONFIG)?)
}

pub fn validate(config: &Config) -> Result<()> {
    ensure!(
        !config.secrets_encryption || provider_config(config).is_none(),
        "--secrets-encryption cannot be combined with --kube-apiserver-arg {PROVIDER_CONFIG}. To switch between them, see docs/secrets-encryption.md"
    );
    Ok(())
}

/// The API server flag that gives the keys to a release without `--secrets-encryption`.
pub fn legacy_arg(layout: &Layout) -> String {
    format!("{PROVIDER_CONFIG}={}", key_file(layout).display())
}

pub fn is_in_use(node: &Installation) -> bool {
    node.is_control_plane() && provider_config(&node.config).is_none() && key_file(&node.layout).exists()
}
