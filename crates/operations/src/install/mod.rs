//! Installs a cluster from a snapshot and its files. The new datastore is built and checked before anything on the host is stopped or replaced.

mod adapt;
mod disks;
mod rehearse;
mod replace;

use std::fs::File;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use backup::{AtPath, Destination, Files, Scratch};
use etcd::snapshot::SnapshotFile;
use node_state::backup_ledger::Ledger;
use node_state::config::{Changes, Sources};
use node_state::{Installation, Layout, installation};
use steps::backups::reserve::{self, Urgency};
use steps::preflight;
use steps::stop_pods::StopMode;
use steps::unit::{self, STOP_TIMEOUT};
use steps::{cluster_settings, ha_request, say};

pub use self::adapt::relocate;
pub use self::replace::check_recovery;
use crate::plan::Refusal;
use crate::plan::restore::{Host, Step, plan};

/// Where and how to install.
pub struct Target {
    pub layout: Layout,
    /// Applied on top of the restored settings.
    pub changes: Changes,
    pub force: bool,
    pub dry_run: bool,
    /// Install the data even if the node is not expected to start, or to decrypt all of it.
    pub ignore_preflight_errors: bool,
}

/// What to install.
pub struct Cluster {
    pub snapshot: SnapshotFile,
    pub files: Files,
    /// The configuration directory that `files` and `sources` refer to.
    pub config_dir: PathBuf,
    pub sources: Sources,
    /// `sources` are those of a node that may still be running elsewhere.
    pub is_from_backup: bool,
    pub node_name: String,
    pub id: Option<String>,
}

/// Scratch directories on the disks of the data directory and of the volumes, and the node's lock. Dropping it removes the directories.
pub struct Staging {
    pub layout: Layout,
    pub existing: Option<Installation>,
    pub directory: Destination,
    /// Parents of the scratch directories that did not exist, innermost first.
    created: Vec<PathBuf>,
    _lock: Option<File>,
}

impl Staging {
    /// Refuses early what would be refused after a long download.
    pub fn create(target: &Target) -> Result<Self> {
        let given = &target.layout;
        // Unreadable state counts as existing data, which --force replaces.
        let layout = installation::recorded_layout(given).map_or_else(|_| given.clone(), |recorded| given.or(recorded));
        let existing = Installation::load(&layout).ok().flatten();
        if let Some(data) = steps::neighbors::other_run_directory_user(&layout) {
            return Err(Refusal::OtherNode(data).into());
        }
        ensure!(!layout.removal_marker().exists(), Refusal::RemovalInterrupted);
        if !layout.has_cluster() && kubeadm::daemon::running(&layout.pid_file(), "oxikube").is_some() {
            return Err(Refusal::RunDirectoryInUse(layout.run).into());
        }
        plan(&Host { conflicts: replace::existing_state(&layout)?, ..Host::default() }, target.force)?;
        let volumes = layout.volumes();
        ensure!(
            volumes.exists() || !volumes.is_symlink(),
            "{} links to a directory that does not exist. Mount its disk",
            volumes.display()
        );
        let created = [volumes.clone(), layout.data.clone()].into_iter().filter(|path| !path.exists()).collect();
        let scratch =
            |path: PathBuf, urgency| reserve::of(&path, &layout, existing.as_ref(), urgency).map(|reserve| Scratch { path, reserve });
        let directory = Destination {
            datastore: scratch(layout.restore_staging(), Urgency::Rescue)?,
            volumes: Some(scratch(volumes.join(trash::STAGING), Urgency::Refill)?),
        };
        std::fs::DirBuilder::new().recursive(true).mode(0o711).create(&layout.data).at(&layout.data)?;
        let staging = Self { _lock: layout.lock()?, directory, layout, existing, created };
        staging.clear()?;
        steps::backups::create_private(&staging.directory.datastore.path)?;
        Ok(staging)
    }

    fn clear(&self) -> trash::Result<()> {
        self.directory.volumes.iter().chain([&self.directory.datastore]).try_for_each(|scratch| trash::remove(&scratch.path))
    }

    fn datastore(&self) -> PathBuf {
        self.directory.datastore.path.join("store")
    }

    fn is_running(&self) -> bool {
        kubeadm::daemon::running(&self.layout.pid_file(), "oxikube").is_some()
    }

    /// Everything that can be checked while the node still runs.
    async fn check(&self, cluster: &Cluster, node: &Installation, files: &Files, target: &Target) -> Result<()> {
        let title = "the data cannot be installed";
        preflight::report(title, &replace::problems(self, files)?).context("nothing was changed")?;
        // A migration has made its own checks.
        let problems = if cluster.is_from_backup { rehearse::run(self, node, files, &cluster.snapshot).await? } else { Vec::new() };
        if target.ignore_preflight_errors {
            problems.iter().for_each(|problem| say!("Warning: {problem}"));
            return Ok(());
        }
        preflight::report("the node would not work", &problems)
            .context("nothing was changed (to restore anyway: --ignore-preflight-errors)")
    }

    /// Returns the started node, or `None` after a dry run.
    pub async fn install(self, cluster: Cluster, target: &Target) -> Result<Option<Installation>> {
        let (node, mut files) = adapt::to_host(&cluster, &self.layout, self.existing.as_ref(), &target.changes)?;
        let is_obsolete = adapt::to_new_epoch(&cluster, &node, self.existing.as_ref(), &mut files)?;
        let host = self.observe(&node, &files)?;
        let steps = plan(&host, target.force)?;
        let request = format!("/configmaps/kube-system/{}", ha_request::REQUEST);
        // These describe the previous control planes.
        let keep = |key: &[u8]| {
            !(is_obsolete(key)
                || key.starts_with(b"/registry/masterleases/")
                || key.starts_with(b"/registry/leases/kube-node-lease/")
                || matches!(key.strip_prefix(b"/registry/leases/kube-system/"), Some(b"kube-scheduler" | b"kube-controller-manager"))
                || key.ends_with(request.as_bytes())
                || key == cluster_settings::KEY.as_bytes())
        };
        backup::datastore::restore(&cluster.snapshot, &self.datastore(), &keep, &mut steps::backups::terminal_progress())?;
        self.check(&cluster, &node, &files, target).await?;
        let saved = if cluster.is_from_backup { cluster.sources.config() } else { Sources::default().config() }?;
        drop(cluster);
        if target.dry_run {
            steps.iter().enumerate().for_each(|(index, step)| say!("{}. {step}", index + 1));
            return Ok(None);
        }
        for step in steps {
            match step {
                Step::StopDaemon => _ = unit::stop(&self.layout, STOP_TIMEOUT).await?,
                Step::StopNode => steps::teardown::stop_node(&self.layout, self.existing.as_ref(), StopMode::DEFAULT).await?,
                Step::Replace => Ledger::prepare_restore(&node, self.existing.as_ref(), &saved)
                    .and_then(|()| replace::run(&self, &node, &files))
                    .context("the restore is incomplete; repeat it with --force")?,
                Step::Start => break,
            }
        }
        Ledger::load(&node)?.warning(&node).iter().for_each(|warning| say!("Warning: {warning}"));
        // Frees the scratch space.
        drop(self);
        start_node(node.layout)
            .await
            .map(Some)
            .context("the data is restored, but the node did not start. Fix the cause and run `oxikube up`")
    }

    fn observe(&self, node: &Installation, files: &Files) -> Result<Host> {
        let conflicts = replace::conflicts(self, files)?;
        let replaces_volumes = conflicts.iter().any(|path| path.starts_with(self.layout.volumes()));
        let is_other = |existing: &Installation| {
            let (old, new) = (&existing.config, &node.config);
            let is_other_cluster = node.identity.cluster_id.is_some() && existing.identity.cluster_id != node.identity.cluster_id;
            let is_other_runtime = old.network != new.network || old.container_runtime_endpoint != new.container_runtime_endpoint;
            is_other_cluster || is_other_runtime || existing.name() != node.name()
        };
        Ok(Host {
            live_peers: self.existing.as_ref().map(live_peers).unwrap_or_default(),
            is_running: self.is_running(),
            has_stale_pods: self.existing.as_ref().is_some_and(|existing| replaces_volumes || is_other(existing)),
            conflicts,
        })
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if let Err(error) = self.clear() {
            say!("Warning: {error:#}");
        }
        for directory in &self.created {
            // Fails, as it should, once something is installed.
            let _ = std::fs::remove_dir(directory);
        }
    }
}

async fn start_node(layout: Layout) -> Result<Installation> {
    let _lock = layout.lock()?;
    steps::progress::start(&Installation::require(&layout)?).await?;
    Installation::require(&layout)
}

/// The other control planes, as last seen, that are still running.
pub fn live_peers(node: &Installation) -> Vec<String> {
    let peers = if node.is_etcd_member() { steps::epoch::last_known(node).control_planes } else { Vec::new() };
    steps::epoch::running(node, &peers).iter().map(|peer| peer.ip().to_string()).collect()
}
