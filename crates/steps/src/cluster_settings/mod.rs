//! Shares cluster-wide settings, and the files that they name, between control planes.
//!
//! They are one datastore key, so that a control plane can adopt them before its API server starts. The value holds encryption keys, so it is
//! itself encrypted, with a key derived from the service-account signing key: every control plane has that, and no snapshot does.

mod entries;

use anyhow::{Result, bail, ensure};
use node_state::config::{Changes, arg_name};
use node_state::layout::{self, Layout};
use node_state::{Installation, notes};
use store::{Compare, KeyRange, Kv, Op, PutRequest, RangeRequest, Revision, Txn};

use self::entries::{Entries, Merge};
use crate::ca_rotation::service_account::{self, Generation};
use crate::components;

pub const KEY: &str = "/oxikube/cluster-settings";
const ENCRYPTION: &str = "kube-apiserver-arg=encryption-provider-config";
#[derive(Default)]
pub struct Published {
    /// `None`: nothing was published, or with another signing key.
    entries: Option<Entries>,
    revision: Revision,
    /// Encrypted before a rotation, so a joining control plane could not read them.
    has_previous_key: bool,
}

impl Published {
    pub async fn read(kv: &dyn Kv, layout: &Layout) -> Result<Self> {
        let Some(stored) = kv.range(RangeRequest::new(KeyRange::one(KEY))).await?.kvs.pop() else { return Ok(Self::default()) };
        let revision = stored.mod_revision;
        let Some((json, generation)) = service_account::decrypt(layout, KEY, &stored.value)? else {
            tracing::warn!("the cluster-wide settings were published with another sa.key; ignoring them");
            return Ok(Self { revision, ..Self::default() });
        };
        Ok(Self { entries: Some(serde_json::from_slice(&json)?), revision, has_previous_key: generation == Generation::Previous })
    }

    pub fn exists(&self) -> bool {
        self.entries.is_some()
    }

    fn merge(&self, local: &Entries, layout: &Layout) -> Result<Merge> {
        // Without a record, nothing has been removed from it.
        let base = layout::read_json(&layout.shared_settings_file())?.filter(|_| self.exists());
        Ok(entries::merge(local, self.entries.as_ref().unwrap_or(&Entries::new()), base.as_ref()))
    }

    fn get(&self, name: &str) -> Option<&entries::Entry> {
        self.entries.as_ref()?.get(name)
    }

    /// Gives a joining control plane the cluster's settings, and refuses its own where they differ.
    pub fn inherit(&self, node: &mut Installation) -> Result<()> {
        layout::remove(&node.layout.shared_settings_file())?;
        let merge = self.merge(&entries::of(node)?, &node.layout)?;
        let mut mismatches = merge.conflicts;
        mismatches.extend(
            merge.publish.into_iter().filter(|name| name == ENCRYPTION || (name == "secrets-encryption" && node.config.secrets_encryption)),
        );
        ensure!(
            mismatches.is_empty(),
            "these settings differ from the cluster's: {}. Leave them out: a control plane receives cluster-wide settings when it joins",
            mismatches.join(", ")
        );
        for entry in merge.adopt.iter().filter_map(|name| self.get(name)) {
            let Some(path) = entry.path(&node.layout) else { continue };
            if pki::files::read(&path)?.is_some_and(|present| Some(present) != entry.file) {
                bail!("{} differs from the cluster's file. Move it away: a control plane receives it when it joins", path.display());
            }
        }
        *node = self.adopted(node, &merge.adopt)?;
        self.write_files(&node.layout, &merge.adopt)?;
        components::load_apiserver_files(node)
    }

    /// At startup: takes over what other control planes have changed. Settings that cannot work here do not keep the node down.
    pub async fn catch_up(&self, node: &mut Installation, kv: &dyn Kv) -> Result<()> {
        let names = self.merge(&entries::of(node)?, &node.layout)?.adopt;
        if names.is_empty() {
            return Ok(());
        }
        let (next, list) = (self.adopted(node, &names)?, names.join(", "));
        if let Err(error) = verify(&next, kv).await {
            notes::tell(&node.layout, &format!("Cannot adopt cluster-wide settings from another control plane ({list}): {error:#}"));
            return Ok(());
        }
        self.write_files(&node.layout, &names)?;
        // The operator's unapplied edits stay in the file.
        let is_edited = pki::files::read(&node.config_file()).is_ok_and(|text| text.is_some_and(|text| text != node.sources.text));
        *node = next;
        if is_edited { node.save_state() } else { node.save() }?;
        notes::tell(&node.layout, &format!("Adopted cluster-wide settings from another control plane: {list}."));
        Ok(())
    }

    /// `node` with the cluster's values of these settings.
    fn adopted(&self, node: &Installation, names: &[String]) -> Result<Installation> {
        let (mut sources, present) = (node.sources.clone(), node.sources.values()?.entries());
        for name in names {
            let value = self.get(name).map(|entry| entry.value(&node.layout));
            if value.as_ref() != present.get(name) {
                sources.change(&Changes { unset: vec![name.clone()], ..Changes::default() })?;
                value.into_iter().for_each(|value| sources.inherited.set(arg_name(name), value));
            }
        }
        sources.files.extend(self.files(&node.layout, names));
        node.with_sources(sources)
    }

    fn files(&self, layout: &Layout, names: &[String]) -> Vec<(std::path::PathBuf, String)> {
        names.iter().filter_map(|name| self.get(name)).filter_map(|entry| entry.path(layout).zip(entry.file.clone())).collect()
    }

    fn write_files(&self, layout: &Layout, names: &[String]) -> Result<()> {
        for (path, contents) in self.files(layout, names) {
            match pki::files::read(&path)? {
                None => node_state::ownership::record_created(layout, &path, contents.as_bytes())?,
                // The previous file may hold the only copy of a key.
                Some(previous) if previous != contents => {
                    layout::write_private(
                        &path.with_added_extension(format!("{}.bak", base::clock::now().as_second())),
                        previous.as_bytes(),
                    )?;
                }
                Some(_) => {}
            }
            layout::write_private(&path, contents.as_bytes())?;
        }
        Ok(())
    }
}

/// Whether a control plane could run with these settings on this datastore.
pub async fn verify(node: &Installation, kv: &dyn Kv) -> Result<()> {
    components::load_apiserver_files(node)?;
    components::scheduler(node)?;
    components::controller_manager(node)?;
    crate::encryption_check::can_read(node, kv).await
}

/// Publishes the changes that this node runs with.
pub async fn publish(kv: &dyn Kv, node: &Installation) -> Result<Merge> {
    let (published, local) = (Published::read(kv, &node.layout).await?, entries::of(node)?);
    let merge = published.merge(&local, &node.layout)?;
    if !merge.publish.is_empty() || !published.exists() || published.has_previous_key {
        let mut entries = published.entries.unwrap_or_default();
        entries.retain(|name, _| !merge.publish.contains(name));
        entries.extend(local.into_iter().filter(|(name, _)| merge.publish.contains(name)));
        let sealed = service_account::encrypt(&node.layout, KEY, &serde_json::to_vec(&entries)?)?;
        let (compare, success) = (vec![Compare::mod_revision(KEY, published.revision)], vec![Op::Put(PutRequest::new(KEY, sealed))]);
        ensure!(kv.txn(Txn { compare, success, ..Txn::default() }).await?.succeeded, "another control plane changed them at the same time");
    }
    layout::write_json(&node.layout.shared_settings_file(), &merge.base)?;
    Ok(merge)
}
