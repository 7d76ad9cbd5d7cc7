//! The built-in network in `/etc/cni/net.d` and `/opt/cni/bin`. containerd gets a copy of the first configuration there that uses this network.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use anyhow::{Context, Result, ensure};
use network::cni::chain;
use network::cni::directories::{self, CONFLIST, PLUGIN};
use node_state::ownership::entries;
use node_state::{Layout, layout};
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Record {
    /// Files that were there before this node, with their modification times. They are ignored until they change: the Multus of a deleted cluster
    /// would fail every pod.
    stale: BTreeMap<String, SystemTime>,
    created_directories: BTreeSet<PathBuf>,
    /// Keeps chained plugins from `down` to the next `up`.
    withdrawn: Option<Value>,
}

pub struct Cni {
    pub config: PathBuf,
    pub plugins: PathBuf,
    kubelet: PathBuf,
    record: PathBuf,
    layout: Layout,
}

impl Cni {
    pub fn new(root: &Path, layout: &Layout) -> Self {
        let [config, plugins, kubelet] = ["etc/cni/net.d", "opt/cni/bin", "var/lib/kubelet"].map(|path| root.join(path));
        Self { config, plugins, kubelet, record: layout.data.join("cni/published.json"), layout: layout.clone() }
    }

    /// The plugin is written first and removed last.
    pub fn is_published(&self) -> bool {
        directories::is_lent(&self.plugins.join(PLUGIN))
    }

    pub fn publish(&self, executable: &Path) -> Result<()> {
        // Its runtime might attach its pods to our network.
        let has_other_kubelet = self.kubelet.canonicalize().ok() != self.layout.kubelet().canonicalize().ok()
            && !entries(&self.kubelet.join("pods")).is_empty();
        ensure!(!has_other_kubelet, "another kubelet has pods in {}, and may use {}", self.kubelet.display(), self.config.display());
        let mut record = self.read_record().map_or_else(|| self.first_record(), Ok)?;
        let missing = self.config.ancestors().chain(self.plugins.ancestors()).filter(|path| !path.exists());
        record.created_directories.extend(missing.map(Path::to_owned));
        layout::write_json(&self.record, &record)?;
        for directory in [&self.config, &self.plugins] {
            let writable = fs::create_dir_all(directory).and_then(|()| Ok(rustix::fs::access(directory, rustix::fs::Access::WRITE_OK)?));
            writable.with_context(|| format!("cannot write to {}", directory.display()))?;
        }
        let installed =
            directories::wrap(&self.plugins.join(PLUGIN), executable).and_then(|()| directories::lend(&self.plugins, executable));
        installed.with_context(|| format!("installing plugins in {}", self.plugins.display()))?;
        if let Some(list) = record.withdrawn.take() {
            chain::write(&self.config.join(CONFLIST), &list).with_context(|| format!("restoring {CONFLIST}"))?;
        }
        layout::write_json(&self.record, &record)
    }

    fn first_record(&self) -> Result<Record> {
        // An earlier cluster's list has that cluster's CIDRs and add-ons.
        layout::remove(&self.config.join(CONFLIST))?;
        let stale = self.preceding().filter_map(|name| self.modified(&name).map(|time| (name, time))).collect();
        Ok(Record { stale, ..Record::default() })
    }

    fn read_record(&self) -> Option<Record> {
        layout::read_json(&self.record).ok()?
    }

    fn modified(&self, name: &str) -> Option<SystemTime> {
        self.config.join(name).metadata().ok()?.modified().ok()
    }

    /// The files that a runtime would prefer to ours.
    fn preceding(&self) -> impl Iterator<Item = String> {
        directories::others(&self.config).unwrap_or_default().into_iter().filter(|name| name.as_str() < CONFLIST)
    }

    fn usable(&self, name: &str) -> Option<Value> {
        let is_stale = || self.read_record().is_some_and(|record| record.stale.get(name).copied() == self.modified(name));
        chain::read(&self.config.join(name)).filter(|config| config.is_object() && chain::uses_own_network(config) && !is_stale())
    }

    /// A file that this node ignores, but that an add-on would take for the pod network.
    pub fn shadowing_file(&self) -> Option<PathBuf> {
        self.preceding().find(|name| self.usable(name).is_none()).map(|name| self.config.join(name))
    }

    /// While no file is usable, containerd keeps the last configuration.
    pub fn sync(&self) -> io::Result<()> {
        let selected = self.preceding().chain([CONFLIST.to_owned()]).find_map(|name| self.usable(&name).map(|config| (name, config)));
        let Some((file, config)) = selected else { return Ok(()) };
        // All of them, because plugins call each other.
        for plugin in entries(&self.plugins) {
            let link = self.layout.cni_bin().join(plugin.file_name().unwrap_or_default());
            if link.symlink_metadata().is_err() {
                std::os::unix::fs::symlink(plugin, link)?;
            }
        }
        if chain::write(&self.layout.cni_conf().join(CONFLIST), &chain::into_list(config))? {
            tracing::info!(file, "applied the CNI configuration");
        }
        Ok(())
    }

    /// Returns whether containerd's configuration changed.
    pub fn unchain(&self) -> io::Result<bool> {
        let applied = self.layout.cni_conf().join(CONFLIST);
        let plain = [&applied, &self.config.join(CONFLIST)].into_iter().find_map(|path| chain::unchained(chain::read(path)?));
        plain.filter(|_| applied.exists()).map_or(Ok(false), |plain| chain::write(&applied, &plain))
    }

    pub fn withdraw(&self) -> Result<()> {
        if !self.is_published() {
            return Ok(());
        }
        let path = self.config.join(CONFLIST);
        if let (Some(record), Some(list)) = (self.read_record(), chain::read(&path))
            && chain::unchained(list.clone()).is_some_and(|plain| plain != list)
        {
            // A full disk must not prevent `down`.
            super::log(layout::write_json(&self.record, &Record { withdrawn: Some(list), ..record }));
        }
        layout::remove(&path)?;
        directories::take_back(&self.plugins).with_context(|| format!("removing plugins from {}", self.plugins.display()))
    }

    /// Only those that this node created, and only if they are empty.
    pub fn remove_directories(&self) {
        self.read_record().unwrap_or_default().created_directories.iter().rev().for_each(|directory| _ = fs::remove_dir(directory));
    }
}
