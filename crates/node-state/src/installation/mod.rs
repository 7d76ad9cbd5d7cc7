//! A node as it is installed on this host: its directories, identity and configuration, and how they are stored.

pub mod encryption;
pub mod epoch;
pub mod legacy;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use api::release::Release;

use crate::config::{self, Config, Effective, Sources};
use crate::identity::{Datastore, Identity, Role, WITNESS_SUFFIX};
use crate::layout::{self, Layout, NetworkFolders};
use crate::networking::Networking;
use crate::servers;

#[derive(Clone)]
pub struct Installation {
    pub layout: Layout,
    pub identity: Identity,
    pub sources: Sources,
    pub config: Config,
}

impl Installation {
    /// The node as it was last started, whatever the configuration file says now. `None` if there is none.
    pub fn load(layout: &Layout) -> Result<Option<Self>> {
        let layout = recorded_layout(layout)?;
        let stored: Option<Sources> = layout::read_json(&layout.settings_file())?;
        let (is_stored, mut sources) = (stored.is_some(), stored.unwrap_or_default());
        let legacy = legacy::State::read(&layout)?;
        if let Some(legacy) = legacy.as_ref().filter(|legacy| legacy.is_authoritative() || !is_stored) {
            legacy.import(&mut sources)?;
        }
        let identity = match (Identity::read(&layout)?, legacy) {
            (Some(identity), legacy) if !legacy.as_ref().is_some_and(legacy::State::is_authoritative) => identity,
            (_, Some(legacy)) => Identity { cluster_id: pki::files::read(&layout.cluster_id_file())?, ..legacy.identity(&layout)? },
            (_, None) => return Ok(None),
        };
        let node = Self { config: sources.config()?, layout, identity, sources };
        node.register_servers();
        Ok(Some(node))
    }

    pub fn require(layout: &Layout) -> Result<Self> {
        let data = layout.data.display();
        Self::load(layout)?.with_context(|| format!("no cluster found in {data}. Create one with `oxikube up`, or use `oxikube join`"))
    }

    /// Lets this process's clients fail over between the cluster's API servers, and keeps them away from any other cluster.
    pub fn register_servers(&self) {
        if let Some(joined) = self.identity.joined.as_ref().filter(|_| self.is_witness()) {
            servers::recall(&self.layout, &joined.endpoint);
        }
        if let (Role::Worker, Some(joined)) = (self.identity.role, &self.identity.joined) {
            servers::recall(&self.layout, &joined.endpoint);
            if let Some(id) = &self.identity.cluster_id {
                client::servers::pin_cluster(&joined.endpoint, id);
            }
            if let Some(epoch) = epoch::Record::read(self).ok().and_then(|record| record.epoch) {
                client::servers::pin_epoch(&joined.endpoint, epoch.number);
            }
        }
    }

    pub fn with_sources(&self, sources: Sources) -> Result<Self> {
        Ok(Self { config: sources.config()?, sources, ..self.clone() })
    }

    /// Stores the configuration files and the state. Each write is atomic, and the next start completes an interrupted sequence.
    pub fn save(&self) -> Result<()> {
        self.layout.claim()?;
        self.unsaved_files().iter().try_for_each(|(path, text)| layout::write_private(path, text.as_bytes()))?;
        self.save_state()
    }

    /// The operator's files that [`Self::save`] would write.
    pub fn unsaved_files(&self) -> Vec<(PathBuf, &str)> {
        let mut files = self.sources.unsaved_drop_ins(&self.config_file());
        // Follow a symlink: the operator may keep the file elsewhere.
        let file = self.config_file().canonicalize().unwrap_or_else(|_| self.config_file());
        if config::read_text(&file).ok().flatten().as_ref() != Some(&self.sources.text) {
            files.push((file, &self.sources.text));
        }
        files
    }

    /// Like [`Self::save`], but leaves the configuration file, which the operator may have edited since the start.
    pub fn save_state(&self) -> Result<()> {
        layout::write_json(&self.layout.settings_file(), &self.sources)?;
        self.identity.write(&self.layout)?;
        if let Some(id) = &self.identity.cluster_id {
            layout::write_private(&self.layout.cluster_id_file(), id.as_bytes())?;
        }
        legacy::write(self)
    }

    /// The settings with which the node last became ready.
    pub fn last_good(&self) -> Result<Option<Sources>> {
        layout::read_json(&self.layout.good_settings_file())
    }

    pub fn config_file(&self) -> PathBuf {
        config_file(&self.layout, &self.sources)
    }

    /// What the next start would use, for `oxikube config show`.
    pub fn effective_config(layout: &Layout, file: Option<&Path>) -> Result<(PathBuf, Vec<Effective>)> {
        let layout = recorded_layout(layout)?;
        let sources = desired_sources(&layout, file)?;
        Ok((config_file(&layout, &sources), sources.effective()?))
    }

    pub fn name(&self) -> &str {
        &self.identity.node_name
    }

    pub fn is_control_plane(&self) -> bool {
        self.identity.role == Role::ControlPlane
    }

    pub fn is_witness(&self) -> bool {
        self.identity.witness
    }

    pub fn member_name(&self) -> String {
        format!("{}{}", self.name(), if self.is_witness() { WITNESS_SUFFIX } else { "" })
    }

    pub fn release(&self) -> Release {
        self.config.kubernetes_version
    }

    #[must_use]
    pub fn with_release(&self, release: Release) -> Self {
        let mut node = self.clone();
        node.sources.record_release(release);
        node.config.kubernetes_version = release;
        node
    }

    pub fn is_etcd_member(&self) -> bool {
        self.identity.datastore == Datastore::Member
    }

    /// The arguments that start this node with its stored settings, in every release.
    pub fn start_command(&self) -> &'static [&'static str] {
        if self.identity.joined.is_some() { &["join"] } else { &["up", "--again"] }
    }

    /// The most privileged kubeconfig on this node.
    pub fn kubeconfig(&self) -> PathBuf {
        if self.is_control_plane() {
            return self.layout.admin_credentials();
        }
        Some(self.private_kubeconfig()).filter(|path| path.exists()).unwrap_or_else(|| self.layout.kubelet_conf())
    }

    pub fn private_kubeconfig(&self) -> PathBuf {
        self.layout.private_kubeconfigs().join(if self.is_control_plane() { "admin.conf" } else { "kubelet.conf" })
    }

    pub fn networking(&self) -> Networking {
        Networking { service_cidr: self.config.service_cidr.clone(), pod_cidr: self.config.pod_network_cidr.clone() }
    }

    /// This node's addresses, the primary IP family first.
    pub fn addresses(&self) -> Result<Vec<IpAddr>> {
        let pinned = crate::node_address::pinned().filter(|_| self.config.node_ip.is_none());
        pinned.map_or_else(|| self.networking().addresses(self.config.node_ip.as_ref()), Ok)
    }

    pub fn address(&self) -> Result<IpAddr> {
        Ok(self.addresses()?[0])
    }

    /// The URL of the API server on this node.
    pub fn own_url(&self) -> Result<String> {
        Ok(format!("https://{}", SocketAddr::new(self.address()?, self.config.apiserver_bind_port)))
    }

    /// The URL that nodes know the cluster by.
    pub fn endpoint(&self) -> Result<String> {
        self.recorded_endpoint().map_or_else(|| self.own_url(), |url| Ok(url.clone()))
    }

    pub fn recorded_endpoint(&self) -> Option<&String> {
        self.identity.joined.as_ref().map(|joined| &joined.endpoint).or(self.identity.endpoint.as_ref())
    }

    /// The URL in this node's kubeconfigs.
    pub fn api_url(&self) -> Result<String> {
        if self.is_control_plane() && !self.is_witness() { self.own_url() } else { self.endpoint() }
    }

    pub fn has_managed_runtime(&self) -> bool {
        self.config.container_runtime_endpoint.is_none()
    }

    pub fn runtime_socket(&self) -> PathBuf {
        match &self.config.container_runtime_endpoint {
            Some(endpoint) => PathBuf::from(endpoint.strip_prefix("unix://").unwrap_or(endpoint)),
            None => self.layout.containerd_socket(),
        }
    }

    /// Where the managed containerd looks for CNI plugins and their configuration.
    pub fn network_folders(&self) -> NetworkFolders {
        if self.config.has_external_cni() { layout::external_cni_folders() } else { self.layout.network_folders() }
    }

    /// A standalone control plane under `root`, configured by `text`. Nothing is written.
    #[expect(clippy::unwrap_used, reason = "only for tests, which are in several crates")]
    pub fn example(root: &Path, text: &str) -> Self {
        let sources = Sources { text: format!("node-ip: 192.0.2.1\n{text}"), ..Sources::default() };
        let identity = Identity::new(Role::ControlPlane, Datastore::Standalone, "one".into());
        Self { layout: Layout::under(root), identity, config: sources.config().unwrap(), sources }
    }
}

fn config_file(layout: &Layout, sources: &Sources) -> PathBuf {
    sources.path.clone().unwrap_or_else(|| layout.config.join(config::FILE_NAME))
}

/// The stored settings with the current contents of the configuration file. A deleted file does not reset them: that could turn encryption off.
pub fn desired_sources(layout: &Layout, named: Option<&Path>) -> Result<Sources> {
    let mut sources: Sources = layout::read_json(&layout.settings_file())?.unwrap_or_default();
    let is_stored = !sources.text.is_empty();
    if named.is_some_and(|named| named != config_file(layout, &sources)) {
        sources.drop_ins.clear();
    }
    sources.path = named.map(Path::to_owned).or(sources.path);
    let path = config_file(layout, &sources);
    sources.read_drop_ins(&path)?;
    match config::read_text(&path)? {
        Some(text) if !text.trim().is_empty() => sources.text = text,
        None if named.is_some() && sources.drop_ins.is_empty() => bail!("--config {}: no such file", path.display()),
        _ => {}
    }
    // Checked under its full path, for the error message.
    Sources { path: Some(path), ..sources.clone() }.file_values()?;
    if let Some(legacy) = legacy::State::read(layout)?.filter(|legacy| legacy.is_authoritative() || !is_stored) {
        legacy.import(&mut sources)?;
    }
    Ok(sources)
}

/// The run and configuration directories that the node in `given.data` was started with. A mistyped or omitted one may be another cluster's.
pub fn recorded_layout(given: &Layout) -> Result<Layout> {
    Ok(match legacy::State::read(given)?.and_then(|state| state.layout()) {
        Some(recorded) => corrected(given, &recorded),
        None => given.clone(),
    })
}

fn corrected(given: &Layout, recorded: &Layout) -> Layout {
    // A copied data directory records the directories of the original.
    let pick = |own: &PathBuf, other: &PathBuf| if recorded.data == given.data && other.is_absolute() { other } else { own }.clone();
    Layout { data: given.data.clone(), run: pick(&given.run, &recorded.run), config: pick(&given.config, &recorded.config) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_those_of_the_last_start() {
        let layout = |data: &str, run: &str, config: &str| Layout { data: data.into(), run: run.into(), config: config.into() };
        let used = |recorded: Layout| {
            let layout = corrected(&layout("/srv/b", "/run", "/etc/kubernetes"), &recorded);
            format!("{} {}", layout.run.display(), layout.config.display())
        };
        assert_eq!(used(layout("/srv/b/", "/run/b", "/etc/b")), "/run/b /etc/b");
        assert_eq!(used(layout("/srv/a", "/run/a", "/etc/a")), "/run /etc/kubernetes", "a copy");
        assert_eq!(used(layout("/srv/b", "run", "/etc/b")), "/run /etc/b", "relative to an unknown directory");
    }

    #[test]
    fn a_deleted_or_truncated_file_does_not_reset_settings() {
        let directory = tempfile::tempdir().unwrap();
        let node = Installation::example(directory.path(), "kubelet-arg: max-pods=9");
        node.save().unwrap();
        let args = || desired_sources(&node.layout, None).unwrap().config().unwrap().kubelet_arg;
        std::fs::write(node.config_file(), "").unwrap();
        assert_eq!(args(), ["max-pods=9"]);
        std::fs::remove_file(node.config_file()).unwrap();
        assert_eq!(args(), ["max-pods=9"]);
    }

    #[test]
    fn format_2_opens() {
        let layout = Layout::under(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/format-2")));
        let node = Installation::require(&layout).unwrap();
        assert_eq!(node.identity.cluster_id.as_deref(), Some("0ce0e5e5-abdc-479d-8282-6268cd978396"));
        assert_eq!((node.name(), node.identity.role, node.identity.datastore), ("node-1", Role::ControlPlane, Datastore::Standalone));
        let expected = serde_json::json!({
            "apiserver-cert-extra-sans": ["api.example"],
            "kube-apiserver-arg": ["event-ttl=2h"],
            "kubelet-arg": ["max-pods=50"],
            "node-label": ["tier=gold"],
        });
        for sources in [node.last_good().unwrap().unwrap(), desired_sources(&layout, None).unwrap(), node.sources] {
            assert_eq!(serde_json::json!(sources.values().unwrap()), expected);
        }
    }

    #[test]
    fn a_newer_format_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::under(directory.path());
        layout::write(&layout.identity_file(), br#"{"format": 99}"#).unwrap();
        assert!(Installation::load(&layout).err().unwrap().to_string().contains("has format 99"));
    }
}
