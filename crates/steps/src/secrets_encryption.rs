//! `--secrets-encryption`. The API servers keep and rotate the keys; this module decides when that is safe.

use anyhow::{Context, Result, ensure};
use api::core::v1::Node;
use apiserver::ApiServer;
pub use apiserver::secrets_encryption::{Stage, Status};
use client::{Api, Client, ResourceExt};
use kube::api::{ListParams, Patch, PatchParams};
use node_state::installation::encryption::{PROVIDER_CONFIG, is_in_use, key_file, provider_config};
use node_state::{Installation, notes};
use serde_json::json;

/// On the Node of a control plane whose API server follows the key list. It outlasts a shutdown, unlike anything that could be asked of the server.
const FOLLOWS_KEYS: &str = "oxikube.io/follows-encryption-keys";
pub fn configure(options: &mut apiserver::Options, node: &Installation) -> Result<()> {
    options.managed_keys_file = Some(key_file(&node.layout));
    // An operator who names this gate is about to delete the objects of a lost key. Its default, which is on from 1.37, says nothing.
    let gate = api::features::Gate::AllowUnsafeMalformedObjectDeletion;
    let is_requested = options.feature_gates.iter().any(|setting| setting.contains(gate.name())) && options.features().has(gate);
    options.require_decryptable = providers_changed(node)? && !is_requested;
    Ok(())
}

/// Since the last successful start.
pub fn providers_changed(node: &Installation) -> Result<bool> {
    let Some(previous) = node.last_good()? else { return Ok(false) };
    let modified = |path: &std::path::Path| path.metadata().and_then(|metadata| metadata.modified()).ok();
    let file = provider_config(&node.config);
    if let Some((path, applied)) = provider_config(&previous.config()?).and_then(|path| previous.files.get_key_value(path)) {
        return Ok(file != Some(path) || node.sources.file(path).ok().as_ref() != Some(applied));
    }
    Ok(file != provider_config(&previous.config()?) || file.and_then(modified) > modified(&node.layout.good_settings_file()))
}

/// Runs once the API server serves, before any other component writes a Secret.
pub async fn start(node: &Installation, server: &ApiServer, admin: &Client) -> Result<()> {
    if provider_config(&node.config).is_some() {
        return Ok(());
    }
    match (node.config.secrets_encryption, server.secrets_encryption().stage().await?) {
        (true, Stage::Disabled) => {
            check_control_planes(node, admin).await.context("cannot turn on --secrets-encryption")?;
            server.secrets_encryption().enable().await?;
        }
        (false, Stage::Reencrypting | Stage::Enabled) => {
            notes::tell(&node.layout, "Secrets stay encrypted although --secrets-encryption is not set. See docs/secrets-encryption.md.");
        }
        _ => {}
    }
    // So that a downgrade by the package manager finds the key file too.
    if is_in_use(node) { node_state::installation::legacy::write(node) } else { Ok(()) }
}

/// Records on a control plane's Node whether it follows the key list.
pub async fn announce(client: &Client, node: &Installation) -> Result<()> {
    annotate(client, node, provider_config(&node.config).is_none()).await
}

pub async fn annotate(client: &Client, node: &Installation, follows: bool) -> Result<()> {
    if node.is_etcd_member() {
        let patch = json!({ "metadata": { "annotations": { FOLLOWS_KEYS: follows.then_some("true") } } });
        Api::<Node>::all(client.clone())
            .patch(node.name(), &PatchParams::default(), &Patch::Merge(&patch))
            .await
            .context("annotating the node")?;
    }
    Ok(())
}

/// A control plane that does not follow the key list could not read Secrets under a new key, and would write them under a retired one.
pub async fn check_control_planes(node: &Installation, client: &Client) -> Result<()> {
    if !node.is_etcd_member() {
        return Ok(());
    }
    let planes = Api::<Node>::all(client.clone()).list(&ListParams::default().labels("node-role.kubernetes.io/control-plane")).await?.items;
    let behind = planes.iter().filter(|plane| !plane.annotations().contains_key(FOLLOWS_KEYS)).map(ResourceExt::name_any);
    let behind: Vec<String> = behind.filter(|name| name != node.name()).collect();
    ensure!(
        behind.is_empty(),
        "these control planes run an older version or their own {PROVIDER_CONFIG}: {}. Run this version's `oxikube up` on them, or delete the Nodes of those that are gone",
        behind.join(", ")
    );
    Ok(())
}
