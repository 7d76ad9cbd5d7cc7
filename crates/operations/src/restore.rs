//! `oxikube backup restore` and `oxikube recover-quorum`.

use anyhow::{Context, Result, ensure};
use backup::{Files, Manifest, Recipients, Request};
use etcd::snapshot::{SnapshotFile, Source};
use node_state::config::Changes;
use node_state::identity::{self, Identity};
use node_state::{Installation, Layout, layout};
use steps::backups::{Input, save};
use steps::unit::{self, STOP_TIMEOUT};
use steps::{preflight, say};

use crate::install::{self, Cluster, Staging, Target};
use crate::plan::restore::{Host, plan};

/// Returns the started node, or `None` after a dry run.
pub async fn restore(input: &Input, target: &Target) -> Result<Option<Installation>> {
    preflight::as_root("backup restore")?;
    let staging = Staging::create(target)?;
    let cluster = extract(input, target, &staging).context("nothing was changed")?;
    staging.install(cluster, target).await
}

fn extract(input: &Input, target: &Target, staging: &Staging) -> Result<Cluster> {
    let contents = match input.read(&steps::backups::settings(&staging.layout, &target.changes)?, Some(&staging.directory)) {
        Err(error) if matches!(error.downcast_ref(), Some(backup::Error::NotABackup)) => {
            // A plain etcd snapshot has no keys, so it only fits the node that already has them.
            let node = staging.existing.as_ref().filter(|node| node.is_control_plane());
            let Some((node, snapshot)) = node.zip(SnapshotFile::open(&input.location).ok()) else { return Err(error) };
            say!("This is an etcd snapshot: the node keeps its certificates and configuration.");
            let node = &node.with_release(steps::cluster_version::of_snapshot(&snapshot)?);
            return cluster(&Manifest::new(node.name(), &node.layout.config, &node.layout.data), save::files(node)?, snapshot);
        }
        contents => contents?,
    };
    let Manifest { node, created, data_dir, .. } = &contents.manifest;
    say!("Verified the backup of node {node} from {created:.0}.");
    if *data_dir != staging.layout.data {
        let problem = format!("this node's local-path PersistentVolumes refer to {}", data_dir.display());
        ensure!(contents.volumes.count == 0, "{problem}: restore with that --data-dir");
        say!("Warning: {problem}, which is not the data directory here.");
    }
    if contents.manifest.separate_volumes && !steps::backups::has_separate_volumes(&staging.layout) {
        say!("Warning: the volumes had a disk of their own, but none is mounted at {}.", staging.layout.volumes().display());
    }
    contents.volumes.warnings().for_each(|warning| say!("Warning: {warning}"));
    match contents.volumes.count {
        0 => say!("It has no local-path volumes; those on this host are left as they are."),
        count => say!("It has {count} local-path volume(s)."),
    }
    cluster(&contents.manifest, contents.files, SnapshotFile::open(&staging.directory.snapshot())?)
}

fn cluster(manifest: &Manifest, mut files: Files, snapshot: SnapshotFile) -> Result<Cluster> {
    let origin = Layout { data: manifest.data_dir.clone(), config: manifest.config_dir.clone(), run: layout::RUN.into() };
    let mut take = |path: std::path::PathBuf| files.0.remove(&path).with_context(|| format!("the backup lacks {}", path.display()));
    let saved: Identity = serde_json::from_slice(&take(origin.identity_file())?.content).context("the backup's identity")?;
    ensure!(saved.format <= identity::FORMAT, "the backup was taken by a newer version of oxikube: restore it with that version");
    let sources = serde_json::from_slice(&take(origin.settings_file())?.content).context("the backup's settings")?;
    if saved.datastore == identity::Datastore::Member {
        say!(
            "This node becomes the only control plane. To add another one back, run the command from `oxikube token --control-plane` on it. \
             If it is lost: kubectl delete node NAME"
        );
    }
    Ok(Cluster {
        snapshot,
        files,
        config_dir: origin.config,
        sources,
        is_from_backup: true,
        node_name: saved.node_name,
        id: saved.cluster_id,
    })
}

/// Makes this member the only control plane, with everything that it has received. This goes through a restore, because the member may be behind what
/// clients have seen, and its former peers must not recognize it.
pub async fn recover_quorum(given: &Layout, dry_run: bool) -> Result<Option<Installation>> {
    preflight::as_root("recover-quorum")?;
    let archive = given.recovery_archive();
    let is_resumed = given.restore_marker().exists() && archive.exists();
    if !is_resumed {
        let node = Installation::require(given)?;
        let _lock = node.layout.lock()?;
        ensure!(node.is_etcd_member(), "this node is not an etcd member, so it has no quorum to recover. Start it with `oxikube up`");
        if let Some(data) = steps::neighbors::other_run_directory_user(&node.layout) {
            return Err(crate::plan::Refusal::OtherNode(data).into());
        }
        let steps = plan(&Host { live_peers: install::live_peers(&node), is_running: true, ..Host::default() }, true)?;
        install::check_recovery(&node.layout)?;
        let request = save::request(&node, Source::LastMember(node.layout.etcd()))?;
        if dry_run {
            (1..).zip(steps).for_each(|(number, step)| say!("{number}. {step}"));
            return Ok(None);
        }
        // Not encrypted: the node has no private key to read it back.
        let request = Request { volumes: None, recipients: Recipients::default(), ..request };
        say!("Stopping the daemon and reading this member's data. Pods keep running.");
        unit::stop(&node.layout, STOP_TIMEOUT).await?;
        backup::save(&request, &archive, &mut steps::backups::terminal_progress())?;
    }
    let target = Target { layout: given.clone(), changes: Changes::default(), force: true, dry_run, ignore_preflight_errors: true };
    restore(&Input { location: archive, identity: None }, &target).await
}
