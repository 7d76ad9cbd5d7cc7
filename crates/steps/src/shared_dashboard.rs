//! The dashboard of `up --dashboard`. It gets no credentials: each user signs in with their own token.

use anyhow::{Context, Result, bail};
use dashboard::Tls;
use node_state::Installation;
use node_state::config::Config;

pub fn url(node: &Installation) -> Result<String> {
    Ok(certificate(node)?.url((node.address()?, node.config.dashboard_port).into()))
}

/// The operator's own certificate, if the dashboard is on and has one.
pub fn custom_certificate(config: &Config) -> Result<Option<Tls>> {
    match (&config.dashboard_tls_cert_file, &config.dashboard_tls_private_key_file) {
        (Some(chain), Some(key)) if config.dashboard => Tls::load(chain, key).map(Some).context("loading --dashboard-tls-cert-file"),
        (Some(_), None) | (None, Some(_)) => bail!("--dashboard-tls-cert-file and --dashboard-tls-private-key-file must be set together"),
        _ => Ok(None),
    }
}

pub fn certificate(node: &Installation) -> Result<Tls> {
    let directory = node.layout.pki();
    match custom_certificate(&node.config)? {
        Some(tls) => Ok(tls),
        None => Ok(Tls::load(&directory.join("apiserver.crt"), &directory.join("apiserver.key"))?),
    }
}
