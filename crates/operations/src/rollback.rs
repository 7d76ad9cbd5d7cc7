//! `oxikube rollback`.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result, bail};
use node_state::Installation;
use node_state::installation::{encryption, legacy};
use node_state::layout::Layout;
use steps::binary::{exchange, installed_binary};
use steps::unit::{self, STOP_TIMEOUT};
use steps::{preflight, say};

use crate::secrets_encrypt;

/// Swaps this binary with the previous one and starts that. A second rollback returns to this one.
pub async fn rollback(layout: &Layout) -> Result<()> {
    preflight::as_root("rollback")?;
    let node = Installation::require(layout)?;
    let _lock = node.layout.lock()?;
    let (previous, own) = (node.layout.former_program(), installed_binary()?);
    if !previous.exists() {
        bail!("cannot roll back: no previous binary at {}. One is saved when `oxikube up` upgrades a running node", previous.display());
    }
    let help = Command::new(&previous).args(["up", "--help"]).output().with_context(|| format!("running {}", previous.display()))?;
    let help = String::from_utf8_lossy(&help.stdout);
    crate::portability::check(&node, &previous, &help)?;
    let reads_config = help.contains("--unset");
    let ignored = if reads_config { Vec::new() } else { legacy::unsupported(&node)? };
    if !ignored.is_empty() {
        say!("Warning: the previous version ignores these settings until you upgrade again: {}", ignored.join(", "));
    }
    if !help.contains("--secrets-encryption") {
        secrets_encrypt::prepare_rollback(&node).await;
        if encryption::is_in_use(&node) && !help.contains("--kube-apiserver-arg") {
            bail!("cannot roll back: Secrets are encrypted, and the previous version cannot read them");
        }
        // Encryption may have been turned on since the state was last saved.
        legacy::write(&node)?;
    }
    if !reads_config {
        unit::disable_notify(&node.layout)?;
    }
    exchange(&previous, &own)?;
    say!("Restored the previous binary to {}.", own.display());
    unit::stop(&node.layout, STOP_TIMEOUT).await?;
    let mut start = Command::new(&own);
    match reads_config || help.contains("--again") {
        true => start.args(node.start_command()),
        false => start.arg("up").args(explicit_flags(&node)),
    };
    Err(start.arg0("oxikube").args(node.layout.flags()).exec()).with_context(|| format!("running {}", own.display()))
}

/// For the first release, which stored no settings.
fn explicit_flags(node: &Installation) -> Vec<OsString> {
    let config = &node.config;
    let told = [
        ("--node-name", Some(node.name().to_owned())),
        ("--node-ip", config.node_ip.as_ref().map(ToString::to_string)),
        ("--container-runtime-endpoint", config.container_runtime_endpoint.clone()),
        ("--apiserver-bind-port", Some(config.apiserver_bind_port.to_string())),
        ("--kubelet-port", Some(config.kubelet_port.to_string())),
        ("--service-cidr", Some(config.service_cidr.to_string())),
        ("--pod-network-cidr", Some(config.pod_network_cidr.to_string())),
        ("--service-dns-domain", Some(config.service_dns_domain.clone())),
    ];
    let given = told.into_iter().filter_map(|(flag, value)| Some([flag.into(), value?.into()]));
    given
        .flatten()
        .chain(config.apiserver_cert_extra_sans.iter().flat_map(|name| ["--apiserver-cert-extra-sans".into(), name.into()]))
        .collect()
}
