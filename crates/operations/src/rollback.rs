//! `oxikube rollback`.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use node_state::Installation;
use node_state::installation::{encryption, legacy};
use node_state::layout::Layout;
use steps::binary::{exchange, installed_binary};
use steps::unit::{self, STOP_TIMEOUT};
use steps::{preflight, say};

use crate::capabilities::{self, Capability};
use crate::plan::rollback::{Step, plan};
use crate::secrets_encrypt;

/// Swaps this binary with the previous one and starts that. A second rollback returns to this one.
pub async fn run(layout: &Layout, dry_run: bool) -> Result<()> {
    preflight::as_root("rollback")?;
    let node = Installation::require(layout)?;
    let _lock = node.layout.lock()?;
    let (previous, own) = (node.layout.former_program(), installed_binary()?);
    if !previous.exists() {
        bail!("cannot roll back: no previous binary at {}. One is saved when `oxikube up` upgrades a running node", previous.display());
    }
    let version = capabilities::of(&previous).context("cannot roll back")?;
    let capabilities = version.capabilities.clone();
    check(&node, &capabilities)?;
    // A node whose daemon is down must still be able to roll back.
    let has_witness = steps::agent::members(&node).await.is_ok_and(|members| members.iter().any(|member| member.witness().is_some()));
    version.check(&node, has_witness).context("cannot roll back to the previous binary")?;
    for (number, step) in (1..).zip(plan(&capabilities, encryption::is_in_use(&node))?) {
        match step {
            _ if dry_run => say!("{number}. {step}"),
            Step::FreezeKeys => {
                secrets_encrypt::prepare_rollback(&node).await;
                // Encryption may have been turned on since the state was last saved.
                legacy::write(&node)?;
            }
            Step::DisableNotify => unit::disable_notify(&node.layout)?,
            Step::ExchangeBinaries => {
                exchange(&previous, &own)?;
                say!("Restored the previous binary to {}.", own.display());
            }
            Step::Stop => {
                unit::stop(&node.layout, STOP_TIMEOUT).await?;
                steps::standard_paths::withdraw_for_rollback(&node.layout);
            }
            Step::RemovePrivateKubeconfigs => trash::remove(&node.layout.private_kubeconfigs())?,
            Step::Start => {
                let mut start = Command::new(&own);
                match capabilities.contains(&Capability::StoredSettings) {
                    true => start.args(node.start_command()),
                    false => start.arg("up").args(explicit_flags(&node)),
                };
                return Err(start.arg0("oxikube").args(node.layout.flags()).exec()).with_context(|| format!("running {}", own.display()));
            }
        }
    }
    Ok(())
}

fn check(node: &Installation, previous: &[Capability]) -> Result<()> {
    if let Some(data) = steps::neighbors::other_run_directory_user(&node.layout) {
        return Err(crate::plan::Refusal::OtherNode(data).into());
    }
    // The previous binary reads the operator's files after this daemon has stopped.
    let mut edited = node_state::installation::desired_sources(&node.layout, None).context("cannot roll back")?;
    edited.read_files()?;
    let mut applied = node.sources.clone();
    applied.read_reloaded_files()?;
    let edits = crate::fallback::differences(&edited, &applied)?;
    ensure!(edits.is_empty(), "cannot roll back with unapplied edits: {}. Undo them, or run `oxikube up` first", edits.join(", "));
    if !previous.contains(&Capability::PrivateKubeconfigs) {
        steps::kubeconfigs::check_public(node).context("cannot roll back")?;
    }
    if !previous.contains(&Capability::ConfigFile) {
        let ignored = legacy::unsupported(node)?;
        if !ignored.is_empty() {
            say!("Warning: the previous version ignores these settings until you upgrade again: {}", ignored.join(", "));
        }
    } else if !previous.contains(&Capability::K3sConfig) {
        crate::portability::check(node, &node.layout.former_program())?;
    }
    Ok(())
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
