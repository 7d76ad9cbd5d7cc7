//! The flags that describe a disposable cluster, for `cluster create`, `cluster run` and `kind create cluster`.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use api::release::Release;
use disposable::{Backup, Kind, Label, Mount, OnNodes, PortMapping, RealSpec, Spec, kind};

use super::absolute;

#[derive(clap::Args)]
pub struct Options {
    /// Number of nodes, including control planes; with --from, nodes to add [default: one per control plane]
    #[arg(long, value_name = "N")]
    nodes: Option<u32>,
    /// Number of control planes; high availability needs 3
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=9), conflicts_with_all = ["simulated", "from"])]
    control_planes: u32,
    /// Kubernetes version; `oxikube version` lists the default and the supported ones
    #[arg(long, value_name = "VERSION")]
    kubernetes_version: Option<Release>,
    /// Run a control plane with hollow nodes: no containers, and no root
    #[arg(long)]
    simulated: bool,
    /// Resources of each simulated node, such as cpu=64,nvidia.com/gpu=8
    #[arg(long, value_name = "NAME=AMOUNT", value_delimiter = ',', value_parser = kubelet::hollow::capacity)]
    capacity: Vec<(String, String)>,
    /// Start a simulated copy of the cluster in this backup file; the copy cannot open connections
    #[arg(long, value_name = "BACKUP", value_parser = absolute)]
    from: Option<PathBuf>,
    /// File with the age private key of an encrypted backup
    #[arg(long, value_name = "FILE", value_parser = absolute, requires = "from")]
    identity: Option<PathBuf>,
    /// Address of the API server on the host [default: a free port of 127.0.0.1]
    #[arg(long, value_name = "IP:PORT")]
    api_address: Option<SocketAddr>,
    /// Configuration file of `oxikube up`, for all nodes, or of kind; - is the standard input
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    real: RealOptions,
}

#[derive(clap::Args)]
#[group(args = ["port", "mount", "node_label", "registries", "containerd_config", "registry", "host_port"], conflicts_with_all = ["simulated", "from"])]
struct RealOptions {
    /// Publish a port of the nodes on the host, by default on 127.0.0.1 (repeatable)
    #[arg(long, value_name = "[ADDRESS:]HOST:NODE[/udp][@NODE]")]
    port: Vec<PortMapping>,
    /// Mount a file or directory of the host in the nodes (repeatable)
    #[arg(long, value_name = "HOST_PATH:NODE_PATH[:ro][@NODE]")]
    mount: Vec<OnNodes<Mount>>,
    /// Label the nodes, or one such as @worker2 (repeatable)
    #[arg(long, value_name = "KEY=VALUE[@NODE]")]
    node_label: Vec<OnNodes<Label>>,
    /// registries.yaml with mirrors and credentials, for all nodes
    #[arg(long, value_name = "FILE")]
    registries: Option<PathBuf>,
    /// TOML file to merge into containerd's configuration, for all nodes
    #[arg(long, value_name = "FILE")]
    containerd_config: Option<PathBuf>,
    #[command(flatten)]
    loopback: RegistryOptions,
}

#[derive(clap::Args)]
pub struct RegistryOptions {
    /// Serve an image registry at localhost:PORT, for the host and the nodes [default port: 5001]
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "5001")]
    registry: Option<NonZeroU16>,
    /// Let the nodes reach this TCP port of the host at localhost:PORT (repeatable)
    #[arg(long, value_name = "PORT")]
    host_port: Vec<NonZeroU16>,
}

impl RegistryOptions {
    pub fn apply(self, spec: &mut RealSpec) {
        spec.registry = self.registry.map(NonZeroU16::get);
        spec.host_ports.extend(self.host_port.into_iter().map(NonZeroU16::get));
    }
}

impl RealOptions {
    fn apply(self, spec: &mut RealSpec) -> Result<()> {
        spec.ports.extend(self.port);
        spec.mounts.extend(self.mount);
        spec.labels.extend(self.node_label);
        self.loopback.apply(spec);
        for (path, text) in [(self.registries, &mut spec.registries_text), (self.containerd_config, &mut spec.containerd_config)] {
            let Some(path) = path else { continue };
            ensure!(text.replace(read_input(&path)?).is_none(), "{} cannot be combined with containerdConfigPatches", path.display());
        }
        Ok(())
    }
}

/// Translates kind's configuration, and prints the warnings.
pub fn translate(config: Option<&str>, name: &str, image: &str, wait: Duration) -> Result<kind::Translation> {
    let any_version = std::env::var(kind::ANY_VERSION_VARIABLE).is_ok_and(|value| api::features::boolean(&value) == Some(true));
    let directory = &std::env::current_dir()?;
    let translation = kind::translate(kind::Request { config, name, image, wait_seconds: wait.as_secs(), any_version, directory })?;
    translation.warnings.iter().for_each(|warning| disposable::report(&format!("Warning: {warning}")));
    Ok(translation)
}

impl Options {
    pub fn spec(self, name: &str) -> Result<Spec> {
        ensure!(self.capacity.is_empty() || self.simulated || self.from.is_some(), "--capacity needs --simulated or --from");
        let kind = match self.from {
            Some(file) => Kind::Copy(Backup { file, identity: self.identity }),
            None if self.simulated => Kind::Simulated,
            None => Kind::Real(Box::new(RealSpec { control_planes: self.control_planes, ..RealSpec::default() })),
        };
        let mut spec = Spec {
            nodes: self.nodes.unwrap_or(kind.default_nodes()),
            kind,
            config_text: self.config.as_deref().map(read_input).transpose()?,
            capacity: self.capacity,
            config: self.config,
            api_address: self.api_address,
            kubernetes_version: self.kubernetes_version,
            ..Spec::default()
        };
        if let Some(text) = spec.config_text.as_deref().filter(|text| kind::is_config(text)) {
            let is_plain = matches!(spec.kind, Kind::Real(_)) && self.nodes.is_none() && self.control_planes == 1;
            ensure!(is_plain, "kind's configuration file cannot be used with --nodes, --control-planes, --simulated or --from");
            let image = self.kubernetes_version.map(|release| format!("kindest/node:{}", release.git_version())).unwrap_or_default();
            let translated = translate(Some(text), name, &image, Duration::ZERO)?.spec;
            spec = Spec { context: None, api_address: self.api_address.or(translated.api_address), ..translated };
        } else {
            disposable::resolve_config(&mut spec)?.iter().for_each(|warning| eprintln!("Warning: {warning}"));
        }
        if let Kind::Real(real) = &mut spec.kind {
            self.real.apply(real)?;
        }
        Ok(spec)
    }
}

/// A file, or for `-` the standard input. The supervisor could open neither that nor a shell's `<(...)`.
pub fn read_input(path: &Path) -> Result<String> {
    let text = if path == Path::new("-") { std::io::read_to_string(std::io::stdin()) } else { std::fs::read_to_string(path) };
    text.with_context(|| format!("cannot read {}", path.display()))
}
