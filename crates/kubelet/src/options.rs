//! The kubelet's flags and its configuration files, resolved into one `Settings`. Flags win over the files, as upstream.

mod config;
mod fields;
mod file;
mod further;
mod gates;
mod given;
mod protection;
mod shape;
mod validation;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use api::core::v1::Taint;
use api::features::{Features, Gate};
use api::release::Release;
use base::flags::Further;
use base::logging::LogOptions;
use host::cgroups::Hierarchies;
use host::cpus::CpuSet;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use config::Logging;
pub use config::{CpuPolicy, Enforced, KubeletConfiguration, MemoryPolicy, Mode, ReservationPolicy, SwapBehavior, TopologyPolicy};
pub use given::Given;
use shape::Shape;

use crate::cgroups::Driver;
use crate::cgroups::memory_qos::MemoryQos;
use crate::cpus::Wishes;
use crate::credentials::Plugins;
use crate::eviction::thresholds::{self, Threshold};
use crate::image_access::Verification;
use crate::paths;
use crate::probes::http::Target;
use crate::server::images::ImageReceiver;
use crate::shutdown::{self, Stage};
use crate::source::url;
use crate::topology;

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("failed to load kubelet config file, path: {path}, error: {cause}")]
    File { path: String, cause: String },
    #[error("invalid configuration: {0}")]
    Invalid(String),
}

/// Upstream's flags (cmd/kubelet/app/options). An absent flag leaves the decision to `--config`, then to the default.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Options {
    #[command(flatten)]
    pub command_line: serve::CommandLine<Options>,
    /// The Kubernetes version to behave as
    #[arg(long, value_parser = Release::emulated, default_value_t)]
    pub emulated_version: Release,
    /// Log verbosity: 0 to 3 info, 4 and 5 debug, 6 and above trace
    #[arg(short = 'v', long = "v")]
    pub verbosity: Option<u32>,
    /// The file with the KubeletConfiguration (kubelet.config.k8s.io/v1beta1)
    #[arg(long)]
    pub config: Option<PathBuf>,
    /// Directory of *.conf drop-ins, which override --config in name order
    #[arg(long)]
    pub config_dir: Option<PathBuf>,
    /// Kubeconfig file for connecting to the API server
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
    /// Kubeconfig used to request a client certificate; the result is written to --kubeconfig
    #[arg(long)]
    pub bootstrap_kubeconfig: Option<PathBuf>,
    /// The name of this node, instead of the host's name
    #[arg(long)]
    pub hostname_override: Option<String>,
    /// The node's own address, or one of each family, comma-separated
    #[arg(long, value_delimiter = ',')]
    pub node_ip: Vec<IpAddr>,
    /// Published as ExternalIP. Set by `up` and `join`; upstream's kubelet has no such flag.
    #[arg(skip)]
    pub node_external_ip: Vec<IpAddr>,
    /// Where volumes and pod files are kept
    #[arg(long)]
    pub root_dir: Option<PathBuf>,
    /// Directory for the kubelet's generated certificates
    #[arg(long)]
    pub cert_dir: Option<PathBuf>,
    /// Labels of the node when it registers: k=v, comma-separated
    #[arg(long, value_delimiter = ',')]
    pub node_labels: Vec<String>,
    /// `external`: a cloud-controller-manager sets the node's addresses; the node is tainted until then
    #[arg(long)]
    pub cloud_provider: Option<String>,
    /// CredentialProviderConfig file or directory, which maps registries to credential provider plugins
    #[arg(long)]
    pub image_credential_provider_config: Option<PathBuf>,
    /// Directory of the credential provider plugin binaries
    #[arg(long)]
    pub image_credential_provider_bin_dir: Option<PathBuf>,
    #[arg(skip)]
    pub image_receiver: Option<std::sync::Arc<dyn ImageReceiver>>,
    /// Emptied before disk pressure is reported or relieved.
    #[arg(skip)]
    pub trash: Option<trash::Trash>,
    /// Flags that are fields of the KubeletConfiguration too.
    #[command(flatten)]
    pub given: Given,
    /// Settings of the embedding process, which files and flags override.
    #[arg(skip)]
    pub defaults: Given,
    #[command(flatten)]
    pub further: Further<further::Taken>,
}

/// Everything decided.
#[derive(Clone, Debug)]
pub struct Settings {
    pub node_name: String,
    pub hostname: String,
    pub node_ips: Vec<IpAddr>,
    pub external_ips: Vec<IpAddr>,
    pub root_dir: PathBuf,
    pub cert_dir: PathBuf,
    pub node_labels: BTreeMap<String, String>,
    /// Somebody else tells the node's addresses.
    pub in_cloud: bool,
    pub features: Features,
    pub diagnostics: serve::Diagnostics,
    pub topology: Option<topology::Policy>,
    pub memory_qos: Option<MemoryQos>,
    pub image_verification: Verification,
    pub resolv_conf: PathBuf,
    pub tls_limits: pki::tls::Limits,
    /// As set; the runtime's word counts more.
    pub cgroup_driver: Option<Driver>,
    pub eviction: Vec<Threshold>,
    /// How pods end when the machine goes down.
    pub shutdown: Vec<Stage>,
    pub credentials: Plugins,
    pub image_receiver: Option<std::sync::Arc<dyn ImageReceiver>>,
    pub trash: Option<trash::Trash>,
    pub cpu_wishes: Wishes,
    /// CPUs that are not for pods, where they are told one by one.
    pub reserved_cpus: Option<CpuSet>,
    /// Where static pods are asked for.
    pub static_pod_url: Option<Target>,
    pub config: KubeletConfiguration,
    /// The whole configuration, for /configz.
    pub effective: Value,
}

impl Options {
    /// How to log, as flags and files say. Those that cannot be read are reported by `resolve`.
    pub fn log(&self) -> LogOptions {
        let files = file::read(self.config.as_deref(), self.config_dir.as_deref()).unwrap_or_default();
        let told = Logging::deserialize(&files.whole(&self.given)["logging"]).unwrap_or_default();
        LogOptions { verbosity: self.verbosity.or(Some(told.verbosity)), logging_format: told.format }
    }

    /// Reads the files, applies the flags on them and upstream's defaults below them.
    pub fn resolve(&self) -> Result<Settings, ConfigError> {
        self.further.check().map_err(ConfigError::Invalid)?;
        let mut files = self.defaults.clone();
        files.patch(file::read(self.config.as_deref(), self.config_dir.as_deref())?);
        let mut effective = files.whole(&self.given);
        let features = gates::apply(self.emulated_version, &mut effective)?;
        let idle = given::check(&effective).map_err(ConfigError::Invalid)?;
        let ignored = self.further.ignored();
        let flags = further::IGNORED.iter().filter(|(name, ..)| ignored.contains(name)).map(|(name, _, why)| (*name, *why));
        for (setting, why) in flags.chain(idle) {
            tracing::info!(setting, why, "this setting has no effect here");
        }
        let config = config::decode(&effective)?;
        validation::host(&config, Hierarchies::default().version()).map_err(ConfigError::Invalid)?;
        if config.protect_kernel_defaults {
            protection::kernel_defaults(Path::new("/proc/sys")).map_err(ConfigError::Invalid)?;
        }
        if config.fail_cgroup_v1 {
            protection::cgroup_version(Path::new("/sys/fs/cgroup")).map_err(ConfigError::Invalid)?;
        }
        self.settings(config, effective, features)
    }

    fn settings(&self, config: KubeletConfiguration, effective: Value, features: Features) -> Result<Settings, ConfigError> {
        let invalid = |text: String| ConfigError::Invalid(text);
        validation::check(&config, &features).map_err(invalid)?;
        let hostname = hostname();
        let root_dir = self.root_dir.clone().unwrap_or_else(|| "/var/lib/kubelet".into());
        let driver = Some(&config.cgroup_driver).filter(|name| !name.is_empty());
        let unknown = |name: &String| invalid(format!("cgroupDriver {name:?} is not one of cgroupfs, systemd"));
        let provider = self.cloud_provider.as_deref().unwrap_or_default();
        if !matches!(provider, "" | "external") {
            return Err(invalid(format!("--cloud-provider={provider}: in-tree cloud providers are not supported: use external")));
        }
        Ok(Settings {
            node_name: self.hostname_override.as_ref().map_or_else(|| hostname.clone(), |name| name.trim().to_lowercase()),
            hostname,
            node_ips: self.node_ip.clone(),
            external_ips: self.node_external_ip.clone(),
            cert_dir: self.cert_dir.clone().unwrap_or_else(|| root_dir.join("pki")),
            root_dir,
            node_labels: labels(&self.node_labels)?,
            diagnostics: serve::Diagnostics::new("kubelet", features.clone(), self.command_line.flags()),
            topology: topology::Policy::read(&config, &features).map_err(|error| invalid(error.to_string()))?,
            memory_qos: MemoryQos::read(&config, &features),
            image_verification: image_verification(&config, &features)?,
            in_cloud: provider == "external",
            resolv_conf: config.resolv_conf.clone().unwrap_or_else(crate::pod::resolver::default_file),
            tls_limits: pki::tls::Limits::of_flags(&config.tls_min_version, &config.tls_cipher_suites)
                .map_err(|reason| invalid(format!("tlsMinVersion, tlsCipherSuites: {reason}")))?,
            cgroup_driver: driver.map(|name| Driver::parse(name).ok_or_else(|| unknown(name))).transpose()?,
            eviction: thresholds::read(&config).map_err(invalid)?,
            shutdown: shutdown::stages(&config),
            cpu_wishes: Wishes::read(config.cpu_manager_policy, config.cpu_manager_policy_options.iter(), &features).map_err(invalid)?,
            reserved_cpus: validation::reserved_cpus(&config).map_err(invalid)?,
            credentials: self.credentials(&features).map_err(invalid)?,
            image_receiver: self.image_receiver.clone(),
            trash: self.trash.clone(),
            static_pod_url: url::target(&config.static_pod_url, &config.static_pod_url_header).map_err(invalid)?,
            config,
            effective,
            features,
        })
    }

    fn credentials(&self, features: &Features) -> Result<Plugins, String> {
        let given = |path: &Option<PathBuf>| path.clone().filter(|path| !path.as_os_str().is_empty());
        let (config, folder) = (given(&self.image_credential_provider_config), given(&self.image_credential_provider_bin_dir));
        Plugins::load(config.as_deref(), folder.as_deref(), features.has(Gate::KubeletServiceAccountTokenForCredentialProviders))
    }
}

fn image_verification(config: &KubeletConfiguration, features: &Features) -> Result<Verification, ConfigError> {
    let policy = Verification::new(&config.image_pull_credentials_verification_policy, &config.preloaded_images_verification_allowlist);
    let policy = policy.map_err(|error| ConfigError::Invalid(error.to_string()))?;
    Ok(if features.has(Gate::KubeletEnsureSecretPulledImages) { policy } else { Verification::Never })
}

/// Of a flag that no field stands for.
fn read<T: DeserializeOwned>(flag: &str, shape: Shape, list: &[String]) -> Result<T, ConfigError> {
    let value = shape.parse(&list.join(",")).and_then(|value| serde_json::from_value(value).map_err(|error| error.to_string()));
    value.map_err(|cause| ConfigError::Invalid(format!("--{flag}: {cause}")))
}

pub fn labels(list: &[String]) -> Result<BTreeMap<String, String>, ConfigError> {
    read("node-labels", Shape::Pairs('='), list)
}

pub fn taints(list: &[String]) -> Result<Vec<Taint>, ConfigError> {
    read("register-with-taints", Shape::Taints, list)
}

/// The host's name, in lower case as upstream makes it.
pub fn hostname() -> String {
    rustix::system::uname().nodename().to_string_lossy().trim().to_lowercase()
}

impl Settings {
    /// How many bring static pods.
    pub fn static_sources(&self) -> usize {
        usize::from(self.config.static_pod_path.is_some()) + usize::from(self.static_pod_url.is_some())
    }

    /// The value of kubernetes.io/hostname: the node's name, which upstream's hostname override is.
    pub fn hostname_label(&self) -> String {
        self.node_name.clone()
    }

    /// A path below the root folder as plugins know it, who have that folder in their containers as `/var/lib/kubelet`: a link there leads to it.
    pub fn for_plugins(&self, path: &Path) -> String {
        let usual = Path::new(paths::USUAL);
        let inner =
            path.strip_prefix(&self.root_dir).ok().filter(|_| std::fs::read_link(usual).is_ok_and(|target| target == self.root_dir));
        inner.map_or_else(|| path.to_owned(), |inner| usual.join(inner)).display().to_string()
    }
}

#[cfg(test)]
mod tests;
