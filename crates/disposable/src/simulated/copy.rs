//! `--from`: takes a backup's objects, and of its settings and keys only what is needed to serve them. The CA is new.

use std::fs::File;

use anyhow::{Context, Result};
use backup::{AtPath, Contents, Destination, Identities};
use client::Client;
use etcd::snapshot::SnapshotFile;
use node_state::config::{Sources, Values, arg_name};
use node_state::installation::encryption::{key_file, provider_config};
use node_state::{Layout, layout};
use serde_json::{Value, json};

use crate::cluster::create_directory;
use crate::progress::{Progress, report};
use crate::settings::is_in;
use crate::spec::Backup;

/// An allowlist, because other settings can name the original's files and servers.
const KEPT_SETTINGS: &str = "service-cidr pod-network-cidr service-dns-domain";
const KEPT_FLAGS: &str = "feature-gates runtime-config enable-admission-plugins disable-admission-plugins service-node-port-range etcd-prefix \
    allow-privileged node-cidr-mask-size node-cidr-mask-size-ipv4 node-cidr-mask-size-ipv6 allocate-node-cidrs";
const PROVIDER_FLAG: &str = "encryption-provider-config";
const WEBHOOK_PLUGINS: [&str; 3] = ["MutatingAdmissionWebhook", "ValidatingAdmissionWebhook", "ImagePolicyWebhook"];

/// Builds the datastore, and returns the copy's settings with `overrides` on top.
pub async fn restore(backup: &Backup, layout: Layout, overrides: &Values, progress: &Progress) -> Result<Values> {
    let (source, progress) = (backup.clone(), progress.clone());
    let restoring = tokio::task::spawn_blocking(move || {
        let contents = extract(&source, &layout, &progress)?;
        import_settings(&contents, &layout, &progress)
    });
    let mut values = restoring.await?.with_context(|| format!("cannot use the backup {}", backup.file.display()))?;
    values.merge(overrides);
    Ok(values)
}

fn extract(backup: &Backup, layout: &Layout, progress: &Progress) -> Result<Contents> {
    let identities = backup.identity.as_deref().map(Identities::load).transpose()?.unwrap_or_default();
    let (mut file, mut log) = (File::open(&backup.file)?, backup::Progress::new(report));
    let staging = Destination::without_volumes(layout.restore_staging());
    create_directory(&staging.datastore.path, 0o700)?;
    progress.say(format!("Reading the backup ({})", backup::human_bytes(file.metadata()?.len())));
    let contents = backup::read(&mut file, None, &identities, Some(&staging), &mut log)?;
    progress.say(format!("Loading the state of {:.0}", contents.manifest.created));
    // A copy may be given another version, to rehearse an upgrade.
    let keep = |key: &[u8]| !key.starts_with(b"/registry/masterleases/") && key != steps::cluster_version::KEY.as_bytes();
    backup::datastore::restore(&SnapshotFile::open(&staging.snapshot())?, &layout.store(), &keep, &mut log)?;
    std::fs::remove_dir_all(&staging.datastore.path).at(&staging.datastore.path)?;
    Ok(contents)
}

fn import_settings(contents: &Contents, layout: &Layout, progress: &Progress) -> Result<Values> {
    let origin = Layout { data: contents.manifest.data_dir.clone(), config: contents.manifest.config_dir.clone(), run: layout::RUN.into() };
    let saved = |path: &std::path::Path| contents.files.text(path).with_context(|| format!("it lacks {}", path.display()));
    let sources: Sources = serde_json::from_str(saved(&origin.settings_file())?)?;
    let (mut values, ignored) = select(&sources.values()?);
    values.set(node_state::config::VERSION_KEY, json!(sources.config()?.kubernetes_version));
    if !ignored.is_empty() {
        progress.say(format!("Note: the copy does not use these settings of the original: {}", ignored.join(", ").escape_debug()));
    }
    if let Some(file) = provider_config(&sources.config()?) {
        let own = layout.config.join("encryption.yaml");
        layout::write_private(&own, saved(file)?.as_bytes())?;
        values.set("kube-apiserver-arg", json!([format!("{PROVIDER_FLAG}={}", own.display())]));
    }
    if let Ok(keys) = saved(&key_file(&origin)) {
        layout::write_private(&key_file(layout), keys.as_bytes())?;
        // The key list in the datastore is encrypted with the service account key.
        for name in ["sa.key", "sa.pub"] {
            layout::write_private(&layout.pki().join(name), saved(&origin.pki().join(name))?.as_bytes())?;
        }
    }
    Ok(values)
}

/// The settings to keep, and the names of the control plane's flags that are dropped.
fn select(original: &Values) -> (Values, Vec<String>) {
    let (mut kept, mut ignored) = (Values::default(), Vec::new());
    for (entry, value) in original.entries() {
        match entry.split_once('=') {
            Some((_, PROVIDER_FLAG)) => {}
            Some((key @ ("kube-apiserver-arg" | "kube-controller-manager-arg" | "kube-scheduler-arg"), flag)) => {
                match is_in(KEPT_FLAGS, flag) {
                    true => kept.set(key, value),
                    false => ignored.push(flag.to_owned()),
                }
            }
            _ if is_in(KEPT_SETTINGS, arg_name(&entry)) => kept.set(&entry, value),
            _ if entry == "KubeSchedulerConfiguration" => ignored.push(entry),
            _ => {}
        }
    }
    (kept, ignored)
}

pub fn isolate(mut options: apiserver::Options) -> apiserver::Options {
    // Every call would fail, and block the writes that it guards.
    options.admission.enable_admission_plugins.retain(|plugin| !WEBHOOK_PLUGINS.contains(&plugin.as_str()));
    options.admission.disable_admission_plugins.extend(WEBHOOK_PLUGINS.map(String::from));
    // The original rejects the copy's tokens, even where both have the same key.
    options.auth.service_account_issuer = vec!["https://copy.oxikube.invalid".into()];
    options
}

/// Removes aggregated APIs, because unavailable ones block namespace deletion, and reports what else behaves differently.
pub async fn detach(admin: &Client, progress: &Progress) -> Result<()> {
    let note = |text: &str, names: &[String]| {
        if !names.is_empty() {
            progress.say(format!("Note: {text}: {}", names.join(", ").escape_debug()));
        }
    };
    let collection = |group: &str, resource: &str| kube::core::Request::new(format!("/apis/{group}.k8s.io/v1/{resource}"));
    for kind in ["mutating", "validating"] {
        let webhooks = collection("admissionregistration", &format!("{kind}webhookconfigurations"));
        note(&format!("these {kind} webhooks are skipped"), &names_with(admin, &webhooks, "/webhooks").await?);
    }
    let converted = names_with(admin, &collection("apiextensions", "customresourcedefinitions"), "/spec/conversion/webhook").await?;
    note("without their conversion webhooks, these resources work only in their stored version", &converted);
    let services = collection("apiregistration", "apiservices");
    let aggregated = names_with(admin, &services, "/spec/service").await?;
    for name in &aggregated {
        admin.request_text(services.delete(name, &Default::default())?).await?;
    }
    note("these aggregated APIs are removed", &aggregated);
    Ok(())
}

/// The objects that have the field at a JSON pointer.
async fn names_with(admin: &Client, collection: &kube::core::Request, field: &str) -> Result<Vec<String>> {
    let list: Value = serde_json::from_str(&admin.request_text(collection.list(&Default::default())?).await?)?;
    let matching = list["items"].as_array().into_iter().flatten().filter(|item| item.pointer(field).is_some_and(|value| !value.is_null()));
    Ok(matching.filter_map(|item| item["metadata"]["name"].as_str()).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn settings_that_name_files_or_servers_are_dropped() {
        let text = "service-cidr: 10.1.0.0/16\nbackup-s3-url: s3://b\nkube-apiserver-arg: [audit-log-path=/a, feature-gates=A=true, etcd-servers-overrides=x]";
        let (kept, ignored) = select(&Sources { text: text.into(), ..Sources::default() }.values().unwrap());
        assert_eq!(json!(kept), json!({ "service-cidr": "10.1.0.0/16", "kube-apiserver-arg": ["feature-gates=A=true"] }));
        assert_eq!(ignored, ["audit-log-path", "etcd-servers-overrides"]);
    }
}
