//! Records which backups this host has written, and which destinations it only inherited. A restore or a disk image copies a node's name, settings
//! and S3 credentials; it does not copy the right to use them.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Result;
use backup::AtPath;
use backup::catalog::{self, Entry, Name, Trigger};
use backup::retention::{Coverage, Owned};
use host::Fingerprint;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::config::Config;
use crate::{Installation, Layout, layout};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ledger {
    host: String,
    data_dir: PathBuf,
    /// Distinguishes the names of a copy's backups from the original's.
    suffix: String,
    /// Directories and S3 URLs that this host must not change until an operator allows it.
    pub inherited: BTreeSet<String>,
    /// The automatic backups, in the order of writing.
    pub owned: Vec<Owned>,
}

fn file(layout: &Layout) -> PathBuf {
    layout.data.join("backups.json")
}

/// The backup directory and the S3 URL, if other hosts may use them too.
fn destinations(layout: &Layout, config: &Config) -> [Option<String>; 2] {
    let directory = config.backup_dir.as_ref().filter(|directory| !directory.starts_with(&layout.data));
    let directory = directory.map(|directory| directory.components().collect::<PathBuf>().display().to_string());
    [directory, config.backup_s3_url.as_ref().map(|url| url.trim_end_matches('/').to_owned())]
}

/// Whether the default backup directory is on this node's own disk.
fn is_private(layout: &Layout) -> bool {
    !layout.backups().is_symlink() && trash::mount_id(&layout.backups()).ok() == trash::mount_id(&layout.data).ok()
}

impl Ledger {
    pub fn load(node: &Installation) -> Result<Self> {
        Self::load_on(node, &Fingerprint::current())
    }

    fn load_on(node: &Installation, host: &Fingerprint) -> Result<Self> {
        let layout = &node.layout;
        let (mut ledger, is_original) = match std::fs::read(file(layout)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => (Self::import(node), true),
            read => {
                // A damaged ledger owns nothing, and may be a copy's.
                let ledger: Self = serde_json::from_slice(&read.at(&file(layout))?).unwrap_or_default();
                let Ok(recorded) = ledger.host.parse::<Fingerprint>();
                let is_original = recorded.is_same_host(host) && ledger.data_dir.canonicalize().ok() == layout.data.canonicalize().ok();
                (ledger, is_original)
            }
        };
        (ledger.host, ledger.data_dir) = (host.to_string(), layout.data.clone());
        if !is_original {
            ledger.become_copy(layout, &node.sources.config()?);
        }
        Ok(ledger)
    }

    /// Earlier releases kept no ledger. Only in the node's own directory does a name show who wrote a backup.
    fn import(node: &Installation) -> Self {
        let mut entries = catalog::list(&node.layout.backups()).ok().filter(|_| is_private(&node.layout)).unwrap_or_default();
        let mut ledger = Self::default();
        entries.retain(|entry| [ledger.origin(node).as_str(), node.name()].contains(&entry.name.origin.as_str()));
        entries.sort_by_key(|entry| entry.name.created);
        entries.iter().for_each(|entry| ledger.record(entry, Coverage::Complete));
        ledger
    }

    /// The daemon and commands both write the ledger.
    pub fn update<T>(node: &Installation, change: impl FnOnce(&mut Self) -> T) -> Result<T> {
        let path = file(&node.layout).with_extension("lock");
        let lock = File::options().append(true).create(true).mode(0o600).open(&path).at(&path)?;
        lock.lock().at(&path)?;
        let mut ledger = Self::load(node)?;
        let result = change(&mut ledger);
        layout::write_json(&file(&node.layout), &ledger).map(|()| result)
    }

    /// Before `restored` replaces `existing`. `saved`: the settings in the backup. A node that is restored in place keeps the rights that it had.
    pub fn prepare_restore(restored: &Installation, existing: Option<&Installation>, saved: &Config) -> Result<()> {
        let layout = &restored.layout;
        let same = existing.filter(|node| node.name() == restored.name() && node.identity.cluster_id == restored.identity.cluster_id);
        let is_new = existing.is_none() && !file(layout).exists();
        Self::update(existing.unwrap_or(restored), |ledger| match same {
            Some(node) => {
                let present = destinations(layout, &node.config);
                ledger.inherited.extend(destinations(layout, saved).into_iter().filter(|saved| !present.contains(saved)).flatten());
            }
            None => {
                // Backups on a new host were brought there by the operator.
                ledger.owned.retain(|_| !is_new);
                ledger.become_copy(layout, saved);
            }
        })
    }

    fn become_copy(&mut self, layout: &Layout, original: &Config) {
        self.suffix = format!("-{:.6}", format!("{:x}", Sha256::digest(format!("{} {}", self.host, layout.data.display()))));
        self.inherited.extend(destinations(layout, original).into_iter().flatten());
        self.owned.retain(|own| Path::new(&own.location).starts_with(layout.backups()) && is_private(layout));
    }

    /// Node and cluster, as backups are named.
    pub fn origin(&self, node: &Installation) -> String {
        let cluster = node.identity.cluster_id.as_ref().map(|id| format!("-{id:.8}")).unwrap_or_default();
        format!("{:.128}{cluster}{}", node.name(), self.suffix)
    }

    /// The configured directory and S3 URL, each if it is inherited.
    pub fn suspended(&self, node: &Installation) -> [Option<String>; 2] {
        destinations(&node.layout, &node.config).map(|destination| destination.filter(|destination| self.inherited.contains(destination)))
    }

    /// The node's settings without the inherited destinations.
    pub fn permitted(&self, node: &Installation) -> Config {
        let (config, [directory, url]) = (node.config.clone(), self.suspended(node));
        let backup_dir = config.backup_dir.filter(|_| directory.is_none());
        Config { backup_dir, backup_s3_url: config.backup_s3_url.filter(|_| url.is_none()), ..config }
    }

    pub fn warning(&self, node: &Installation) -> Option<String> {
        let suspended = self.suspended(node).into_iter().flatten().reduce(|directory, url| format!("{directory} and {url}"))?;
        Some(format!(
            "backups to {suspended} are suspended, because this host was restored or cloned. If it replaces the original: oxikube backup resume"
        ))
    }

    pub fn find(&self, entry: &Entry) -> Option<&Owned> {
        self.owned.iter().find(|own| own.is(entry))
    }

    pub fn record(&mut self, entry: &Entry, coverage: Coverage) {
        if entry.name.trigger != Trigger::Manual && self.find(entry).is_none() {
            self.owned.push(Owned { location: entry.location.clone(), bytes: entry.bytes, coverage });
        }
    }
}

/// What `down --delete-data` removes of the default backup directory: this node's automatic backups, or the directory if it has nothing else.
pub fn deletable(layout: &Layout) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(layout.backups()) else { return Vec::new() };
    let ledger = layout::read_json::<Ledger>(&file(layout)).unwrap_or_else(|_| Some(Ledger::default()));
    let is_own = |path: &PathBuf| {
        let text = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let is_recorded = ledger.as_ref().is_none_or(|ledger| ledger.owned.iter().any(|own| Path::new(&own.location) == path));
        let is_automatic = Name::parse(text.trim_end_matches(".partial")).is_some_and(|name| name.trigger != Trigger::Manual);
        is_automatic && (is_recorded || text.ends_with(".partial"))
    };
    match entries.flatten().map(|entry| entry.path()).partition::<Vec<_>, _>(is_own) {
        _ if !is_private(layout) => Vec::new(),
        (_, others) if others.is_empty() => vec![layout.backups()],
        (own, _) => own,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(root: &Path, backups: &[&str]) -> Installation {
        let node = Installation::example(root, "backup-s3-url: s3://b/prod/\nbackup-dir: /nfs/\n");
        std::fs::create_dir_all(node.layout.backups()).unwrap();
        backups.iter().for_each(|name| std::fs::write(path(&node, name), "").unwrap());
        node
    }

    fn path(node: &Installation, name: &str) -> PathBuf {
        node.layout.backups().join(format!("{name}_2026-01-01T000000Z.tar.gz"))
    }

    #[test]
    fn a_clone_or_a_damaged_ledger_has_no_rights_outside_the_host() {
        let root = tempfile::tempdir().unwrap();
        let node = node(root.path(), &["scheduled_one"]);
        let on = |host: &str| Ledger::load_on(&node, &host.parse().unwrap()).unwrap();
        let rights = |ledger: Ledger| {
            let config = ledger.permitted(&node);
            (config.backup_s3_url.is_some(), config.backup_dir.is_some(), ledger.owned.len(), ledger.origin(&node) == "one")
        };
        let mut original = on("u/a");
        original.owned.push(Owned { location: "s3://b/prod/x".into(), bytes: 1, coverage: Coverage::Complete });
        layout::write_json(&file(&node.layout), &original).unwrap();
        assert_eq!(rights(on("u/a")), (true, true, 2, true));
        assert_eq!(rights(on("v/b")), (false, false, 1, false));
        std::fs::write(file(&node.layout), "").unwrap();
        assert_eq!(rights(on("u/a")), (false, false, 0, false));
    }

    #[test]
    fn a_restore_grants_nothing_that_the_host_did_not_have() {
        let root = tempfile::tempdir().unwrap();
        let [original, spare] = ["original", "spare"].map(|name| node(&root.path().join(name), &["scheduled_one"]));
        for (node, existing, expected) in
            [(&original, Some(&original), (false, 1)), (&spare, None, (true, 0)), (&spare, Some(&spare), (true, 0))]
        {
            Ledger::prepare_restore(node, existing, &original.config).unwrap();
            let ledger = Ledger::load(node).unwrap();
            assert_eq!((ledger.warning(node).is_some(), ledger.owned.len()), expected);
        }
    }

    #[test]
    fn deleting_a_node_keeps_manual_and_foreign_backups() {
        let root = tempfile::tempdir().unwrap();
        let own = node(root.path(), &["scheduled_one"]);
        Ledger::update(&own, |_| ()).unwrap();
        assert_eq!(deletable(&own.layout), [own.layout.backups()]);
        node(root.path(), &["manual_one", "scheduled_two", "pre-upgrade_one"]);
        assert_eq!(deletable(&own.layout), [path(&own, "scheduled_one")]);
    }
}
