//! Takes a backup of this control plane, running or stopped. Everything here blocks.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use backup::catalog::Trigger;
use backup::{Files, Manifest, Recipients, Request, Saved, human_bytes};
use etcd::snapshot::{Freshness, Source};
use node_state::backup_ledger::Ledger;
use node_state::{Installation, Layout};

use super::{reserve, store};
use crate::components;

/// The configuration directory may be shared with other software, so only these entries are saved.
const IN_CONFIG: &str = "pki manifests addons registries.yaml certs.d containerd.d admin.conf super-admin.conf controller-manager.conf \
    scheduler.conf kubelet.conf kube-proxy.conf";

/// `oxikube backup save`. Without `file`, the backup goes to the backup directory and the bucket.
pub fn save(node: &Installation, file: Option<&Path>, force: bool) -> Result<()> {
    ensure!(node.is_control_plane(), "this node is a worker: take backups on a control plane");
    let (mut request, mut progress) = (request(node, source(node)?)?, super::terminal_progress());
    let Some(file) = file else {
        let ledger = Ledger::load(node)?;
        let bucket = super::bucket(&ledger.permitted(node))?;
        let (entry, saved) = store::save(node, request, Trigger::Manual, &mut progress)?;
        describe(node, entry.location.as_ref(), &saved);
        if let Some(bucket) = &bucket {
            say!("Uploaded {}", bucket.upload(entry.location.as_ref(), &entry.name, &mut progress)?);
        }
        if let Some(warning) = ledger.warning(node) {
            ensure!(bucket.is_some() || node.config.backup_s3_url.is_none(), "the backup was not uploaded: {warning}");
            say!("Warning: {warning}");
        }
        return Ok(());
    };
    ensure!(super::as_s3_url(file).is_none(), "to upload a backup, leave out FILE and pass --backup-s3-url s3://BUCKET/PREFIX");
    if let Ok(existing) = file.symlink_metadata() {
        ensure!(existing.is_file(), "{} is not a regular file", file.display());
        ensure!(force, "{} already exists. To replace it: --force", file.display());
    }
    request.reserve = reserve::of(file, &node.layout, Some(node), store::urgency(&request, Trigger::Manual))?;
    describe(node, file, &backup::save(&request, file, &mut progress)?);
    Ok(())
}

fn describe(node: &Installation, path: &Path, saved: &Saved) {
    say!("Saved {} ({})", path.display(), human_bytes(saved.bytes));
    if node.config.backup_recipient.is_empty() {
        say!("It is not encrypted, and contains the cluster's private keys and Secrets. To encrypt: --backup-recipient age1...");
    }
    match node.config.backup_volumes {
        true => say!("The local-path volumes of node {} are included; those of other nodes are not.", node.name()),
        false => say!("Local-path volumes are not included. To include this node's: --backup-volumes"),
    }
    saved.volumes.warnings().for_each(|warning| say!("Warning: {warning}"));
    if let changed @ 1.. = saved.volumes.changed_files {
        say!("Warning: {changed} file(s) in volumes changed while they were read. Stop their pods for a consistent copy.");
    }
    if saved.freshness == Freshness::Unconfirmed {
        say!("Warning: this etcd member is stopped or has no quorum, so other members may have newer data.");
    }
    if components::has_arg(&node.config.kube_apiserver_arg, "etcd-servers-overrides") {
        say!("Warning: resources that etcd-servers-overrides stores elsewhere are not included.");
    }
}

/// Whether a running daemon serves snapshots. Those of format 1 do not.
pub fn is_online(layout: &Layout) -> bool {
    std::os::unix::net::UnixStream::connect(layout.datastore_socket()).is_ok()
}

pub fn source(node: &Installation) -> Result<Source> {
    let layout = &node.layout;
    if is_online(layout) {
        return Ok(Source::Socket(layout.datastore_socket()));
    }
    ensure!(
        kubeadm::daemon::running(&layout.pid_file(), "oxikube").is_none_or(|pid| pid == rustix::process::getpid()),
        "the daemon does not serve backups: it is starting, or is an older version. `oxikube up` upgrades it, and takes a backup first"
    );
    Ok(if node.is_etcd_member() { Source::Member(layout.etcd()) } else { Source::Standalone(layout.store()) })
}

/// `node.config` says how to back up, and `node.sources` is what gets saved.
pub fn request(node: &Installation, datastore: Source) -> Result<Request> {
    let separate_volumes = super::has_separate_volumes(&node.layout);
    Ok(Request {
        manifest: Manifest { separate_volumes, ..Manifest::new(node.name(), &node.layout.config, &node.layout.data) },
        reserve: trash::Amount::default(),
        files: files(node)?,
        datastore,
        volumes: node.config.backup_volumes.then(|| node.layout.volumes()),
        recipients: Recipients::parse(&node.config.backup_recipient).context("--backup-recipient")?,
    })
}

pub fn files(node: &Installation) -> Result<Files> {
    let (layout, stored, mut files) = (&node.layout, node.sources.config()?, Files::default());
    let required = ["ca.crt", "sa.key"].map(|name| layout.pki().join(name));
    for path in required.iter().chain(&node.config.backup_include) {
        ensure!(path.exists(), "{} is missing, so the backup would be incomplete", path.display());
        files.add(path)?;
    }
    let own = IN_CONFIG.split_whitespace().map(|name| layout.config.join(name));
    let named = [
        &stored.addons_dir,
        &stored.backup_s3_credentials_file,
        &stored.backup_s3_ca_file,
        &stored.dashboard_tls_cert_file,
        &stored.dashboard_tls_private_key_file,
    ];
    for path in own.chain(stored.referenced_files()).chain(named.into_iter().flatten().cloned()) {
        files.add(&path)?;
    }
    for path in node_runtime::containerd::tls_files(layout) {
        files.add(&path)?;
    }
    // An edit that was never applied may lack the key that the snapshot needs.
    let mut sources = node.sources.clone();
    if !layout.fallback_file().exists() {
        sources.read_reloaded_files()?;
    }
    for (path, applied) in std::mem::take(&mut sources.files) {
        if files.text(&path) != Some(&applied) {
            files.insert(path, applied);
        }
    }
    // From memory, because a node of format 1 has neither file yet.
    files.insert(layout.identity_file(), serde_json::to_vec_pretty(&node.identity)?);
    files.insert(layout.settings_file(), serde_json::to_vec_pretty(&sources)?);
    Ok(files)
}
