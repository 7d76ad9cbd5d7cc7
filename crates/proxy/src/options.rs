//! Flags and the configuration file of kube-proxy, with upstream's names and defaults.
//! Source: cmd/kube-proxy/app/options.go, staging/src/k8s.io/kube-proxy/config/v1alpha1, pkg/proxy/apis/config/v1alpha1/defaults.go.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::features::Features;
use api::release::Release;
use base::logging::LogOptions;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::compile::{LocalTraffic, Mode, NodePorts, Settings};
use crate::idle;

const API_VERSION: &str = "kubeproxy.config.k8s.io/v1alpha1";
const KIND: &str = "KubeProxyConfiguration";

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("read {path}: {source}")]
    Read { path: PathBuf, source: std::io::Error },
    #[error("{path}: {message}")]
    Parse { path: PathBuf, message: String },
    #[error("{field}: Invalid value: {value:?}: {message}")]
    Invalid { field: &'static str, value: String, message: String },
}

/// kube-proxy's flags.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    #[command(flatten)]
    pub command_line: serve::CommandLine<Options>,
    /// The Kubernetes version whose feature gates apply. Also applies with --config.
    #[arg(long, value_parser = Release::emulated, default_value_t)]
    pub emulated_version: Release,
    /// Comma-separated NAME=true|false pairs.
    #[arg(long, value_delimiter = ',')]
    pub feature_gates: Vec<String>,
    /// The path to the configuration file. Other flags are ignored then.
    #[arg(long, default_value = "")]
    pub config: String,
    /// Remove the rules of kube-proxy and exit.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub cleanup: bool,
    #[arg(long, default_value = "")]
    pub kubeconfig: String,
    #[arg(long, default_value = "")]
    pub master: String,
    /// The name of this node's Node object; the host's name if unset.
    #[arg(long, default_value = "")]
    pub hostname_override: String,
    /// Overrides the node's primary IP.
    #[arg(long, default_value = "0.0.0.0")]
    pub bind_address: String,
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub bind_address_hard_fail: bool,
    #[arg(long, default_value = "0.0.0.0:10256")]
    pub healthz_bind_address: String,
    #[arg(long, default_value = "127.0.0.1:10249")]
    pub metrics_bind_address: String,
    /// How rules are written: nftables, which is the default, or iptables.
    #[arg(long, default_value = "")]
    pub proxy_mode: String,
    /// The CIDRs of the cluster's pods.
    #[arg(long, default_value = "")]
    pub cluster_cidr: String,
    /// How local pod traffic is detected: ClusterCIDR, NodeCIDR, BridgeInterface, InterfaceNamePrefix.
    #[arg(long, default_value = "")]
    pub detect_local_mode: String,
    #[arg(long, default_value = "")]
    pub pod_bridge_interface: String,
    #[arg(long, default_value = "")]
    pub pod_interface_name_prefix: String,
    /// Networks on whose addresses node ports are open, or `primary`.
    #[arg(long, value_delimiter = ',')]
    pub nodeport_addresses: Vec<String>,
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub masquerade_all: bool,
    /// Requests per second to the API server; unlimited by default.
    #[arg(long, default_value_t = 0.0, hide_default_value = true)]
    pub kube_api_qps: f32,
    #[arg(long, default_value_t = 32768)]
    pub conntrack_max_per_core: u32,
    #[arg(long, default_value_t = 131072)]
    pub conntrack_min: u32,
    #[arg(long, default_value = "24h")]
    pub conntrack_tcp_timeout_established: String,
    #[arg(long, default_value = "1h")]
    pub conntrack_tcp_timeout_close_wait: String,
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub conntrack_tcp_be_liberal: bool,
    #[arg(long, default_value = "0s")]
    pub conntrack_udp_timeout: String,
    #[arg(long, default_value = "0s")]
    pub conntrack_udp_timeout_stream: String,
    #[arg(long, default_value_t = -999, allow_hyphen_values = true)]
    pub oom_score_adj: i32,
    #[arg(long, default_value_t = 14)]
    pub iptables_masquerade_bit: u8,
    /// In the mode iptables node ports are open at 127.0.0.1 too.
    #[arg(long, default_value_t = true, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub iptables_localhost_nodeports: bool,
    #[arg(long, default_value = "30s")]
    pub iptables_sync_period: String,
    #[arg(long, default_value = "1s")]
    pub iptables_min_sync_period: String,
    /// Perform the initialization that needs full root privileges, and exit. Afterwards CAP_NET_ADMIN is enough.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub init_only: bool,
    /// Write the effective configuration to this file, and exit.
    #[arg(long, default_value = "")]
    pub write_config_to: String,
    #[command(flatten)]
    pub log: LogOptions,
    #[command(flatten)]
    pub idle: idle::Flags,
}

/// The configuration file: `kubeproxy.config.k8s.io/v1alpha1`, KubeProxyConfiguration. Empty fields take the defaults.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
struct File {
    api_version: String,
    kind: String,
    bind_address: String,
    bind_address_hard_fail: bool,
    client_connection: ClientConnection,
    #[serde(rename = "clusterCIDR")]
    cluster_cidr: String,
    conntrack: Conntrack,
    detect_local: DetectLocal,
    detect_local_mode: String,
    feature_gates: Option<BTreeMap<String, bool>>,
    healthz_bind_address: String,
    hostname_override: String,
    metrics_bind_address: String,
    mode: String,
    nftables: Rules,
    iptables: Rules,
    logging: Logging,
    node_port_addresses: Option<Vec<String>>,
    oom_score_adj: Option<i32>,
    /// What is said and has no effect.
    #[serde(skip)]
    idle: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
struct ClientConnection {
    kubeconfig: String,
    qps: f32,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
struct Conntrack {
    max_per_core: Option<u32>,
    min: Option<u32>,
    tcp_established_timeout: Option<String>,
    tcp_close_wait_timeout: Option<String>,
    tcp_be_liberal: bool,
    udp_timeout: Option<String>,
    udp_stream_timeout: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
struct DetectLocal {
    bridge_interface: String,
    interface_name_prefix: String,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct Logging {
    format: String,
    verbosity: u32,
}

impl Logging {
    fn options(&self) -> Result<LogOptions, ConfigError> {
        let format = Some(self.format.as_str()).filter(|name| !name.is_empty());
        let logging_format = format.map(|name| name.parse().or_else(|why: &str| invalid("Logging.Format", name, why))).transpose()?;
        Ok(LogOptions { verbosity: Some(self.verbosity), logging_format })
    }
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
struct Rules {
    masquerade_all: bool,
    masquerade_bit: Option<u8>,
    /// Of iptables only.
    localhost_node_ports: Option<bool>,
    sync_period: String,
    min_sync_period: String,
}

/// The configuration that the proxy runs with.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    pub features: Features,
    /// For `/flagz`.
    pub flags: BTreeMap<String, String>,
    pub node_name: String,
    /// `None`: from inside a cluster or handed over by the composing process.
    pub kubeconfig: Option<PathBuf>,
    /// Requests a second; `None`: no limit.
    pub qps: Option<f32>,
    pub settings: Settings,
    /// Overrides the Node's addresses.
    pub node_ips: Vec<IpAddr>,
    /// `None`: not served.
    pub healthz: Option<SocketAddr>,
    pub metrics: Option<SocketAddr>,
    /// A port that is taken stops the proxy instead of being logged.
    pub bind_hard_fail: bool,
    /// How often the rules are looked at though nothing changed.
    pub sync_period: Duration,
    /// The least time between two writes of rules.
    pub min_sync_period: Duration,
    pub conntrack: ConntrackLimits,
    /// For the kernel that has to end some process.
    pub oom_score_adj: i32,
    /// Flags and fields that were set and have no effect.
    pub idle: Vec<String>,
}

/// Sysctls of connection tracking; 0 leaves what is there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConntrackLimits {
    pub max_per_core: u32,
    pub min: u32,
    pub tcp_established: Duration,
    pub tcp_close_wait: Duration,
    pub tcp_be_liberal: bool,
    pub udp: Duration,
    pub udp_stream: Duration,
}

impl Options {
    /// The configuration that flags or the file ask for. `hostname` names the node if nothing else does.
    pub fn config(&self, hostname: &str) -> Result<Config, ConfigError> {
        let file = if self.config.is_empty() { self.as_file() } else { read_file(Path::new(&self.config))? };
        // Upstream lets this one flag win over the file.
        let hostname = if self.hostname_override.is_empty() { hostname } else { &self.hostname_override };
        let mut config = Config { flags: self.command_line.flags(), ..file.config(hostname)? };
        let from_file = file.feature_gates.iter().flatten().map(|(name, value)| format!("{name}={value}"));
        let (features, rejected) = self.features(from_file);
        config.features = features;
        config.idle.extend(rejected);
        Ok(config)
    }

    /// Earlier releases accepted any gate here, so an invalid one is reported instead of stopping the node.
    fn features(&self, from_file: impl Iterator<Item = String>) -> (Features, Vec<String>) {
        let (mut features, mut accepted, mut rejected) = (Features::of(self.emulated_version), Vec::new(), Vec::new());
        for gate in from_file.chain(self.feature_gates.iter().cloned()) {
            accepted.push(gate);
            match Features::parse(self.emulated_version, &accepted) {
                Ok(parsed) => features = parsed,
                Err(error) => rejected.extend(accepted.pop().map(|gate| format!("{gate} ({error})"))),
            }
        }
        (features, rejected)
    }

    /// How to log: flags count more than the file. One that cannot be read is reported by `config`.
    pub fn log(&self) -> LogOptions {
        let file = (!self.config.is_empty()).then(|| read_file(Path::new(&self.config)).and_then(|file| file.logging.options()));
        self.log.or(file.and_then(Result::ok).unwrap_or_default())
    }

    /// For `--write-config-to`: a file that means the same as the flags.
    pub fn written(&self) -> Result<String, ConfigError> {
        let gates = self.features(std::iter::empty()).0.changed().map(|(gate, value)| (gate.to_string(), value)).collect();
        let text = yaml::text(&serde_json::json!(File { feature_gates: Some(gates), ..self.as_file() }));
        text.map_err(|message| ConfigError::Parse { path: self.write_config_to.clone().into(), message })
    }

    fn as_file(&self) -> File {
        // Upstream has one set of flags for both modes.
        let rules = Rules {
            masquerade_all: self.masquerade_all,
            masquerade_bit: Some(self.iptables_masquerade_bit),
            localhost_node_ports: Some(self.iptables_localhost_nodeports),
            sync_period: self.iptables_sync_period.clone(),
            min_sync_period: self.iptables_min_sync_period.clone(),
        };
        File {
            api_version: API_VERSION.into(),
            kind: KIND.into(),
            bind_address: self.bind_address.clone(),
            bind_address_hard_fail: self.bind_address_hard_fail,
            client_connection: ClientConnection { kubeconfig: self.kubeconfig.clone(), qps: self.kube_api_qps },
            cluster_cidr: self.cluster_cidr.clone(),
            conntrack: Conntrack {
                max_per_core: Some(self.conntrack_max_per_core),
                min: Some(self.conntrack_min),
                tcp_established_timeout: Some(self.conntrack_tcp_timeout_established.clone()),
                tcp_close_wait_timeout: Some(self.conntrack_tcp_timeout_close_wait.clone()),
                tcp_be_liberal: self.conntrack_tcp_be_liberal,
                udp_timeout: Some(self.conntrack_udp_timeout.clone()),
                udp_stream_timeout: Some(self.conntrack_udp_timeout_stream.clone()),
            },
            detect_local: DetectLocal {
                bridge_interface: self.pod_bridge_interface.clone(),
                interface_name_prefix: self.pod_interface_name_prefix.clone(),
            },
            detect_local_mode: self.detect_local_mode.clone(),
            feature_gates: None,
            healthz_bind_address: self.healthz_bind_address.clone(),
            hostname_override: self.hostname_override.clone(),
            metrics_bind_address: self.metrics_bind_address.clone(),
            mode: self.proxy_mode.clone(),
            // Those of the other mode have no such field.
            nftables: Rules { localhost_node_ports: None, ..rules.clone() },
            iptables: rules,
            logging: Logging {
                format: self.log.logging_format.unwrap_or_default().name().into(),
                verbosity: self.log.verbosity.unwrap_or_default(),
            },
            node_port_addresses: Some(self.nodeport_addresses.clone()),
            oom_score_adj: Some(self.oom_score_adj),
            idle: self.idle.given(),
        }
    }
}

fn read_file(path: &Path) -> Result<File, ConfigError> {
    let text = std::fs::read_to_string(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    let parse = |message: String| ConfigError::Parse { path: path.to_owned(), message };
    let mut file: File = yaml::read(&text).map_err(parse)?;
    file.idle = idle::fields(&yaml::value(&text).map_err(|e| parse(e.to_string()))?);
    if (file.api_version.as_str(), file.kind.as_str()) != (API_VERSION, KIND) {
        let message = format!(
            "is a {:?} of {:?}; kube-proxy reads KubeProxyConfiguration of kubeproxy.config.k8s.io/v1alpha1",
            file.kind, file.api_version
        );
        return Err(parse(message));
    }
    Ok(file)
}

fn invalid<T>(field: &'static str, value: impl Into<String>, message: impl Into<String>) -> Result<T, ConfigError> {
    Err(ConfigError::Invalid { field, value: value.into(), message: message.into() })
}

impl File {
    fn config(&self, hostname: &str) -> Result<Config, ConfigError> {
        self.logging.options()?;
        let mode = match self.mode.as_str() {
            "" | "nftables" => Mode::Nftables,
            "iptables" => Mode::Iptables,
            other => return invalid("Mode", other, "must be iptables, nftables or blank"),
        };
        let rules = if mode == Mode::Iptables { &self.iptables } else { &self.nftables };
        let bind: Option<IpAddr> = match self.bind_address.as_str() {
            "" => None,
            text => Some(parse("BindAddress", text, "not a valid textual representation of an IP address")?),
        };
        let name = if self.hostname_override.is_empty() { hostname } else { &self.hostname_override };
        let masquerade_bit = rules.masquerade_bit.unwrap_or(14);
        if masquerade_bit > 31 {
            return invalid("NFTables.MasqueradeBit", masquerade_bit.to_string(), "must be within the range [0, 31]");
        }
        let seconds =
            |field, text: &str, default: u64| if text.is_empty() { Ok(Duration::from_secs(default)) } else { duration(field, text) };
        Ok(Config {
            features: Features::default(),
            flags: BTreeMap::new(),
            // Node names are lower case. Source: pkg/util/node/node.go.
            node_name: name.trim().to_ascii_lowercase(),
            kubeconfig: (!self.client_connection.kubeconfig.is_empty()).then(|| self.client_connection.kubeconfig.clone().into()),
            qps: Some(self.client_connection.qps).filter(|qps| *qps > 0.0),
            settings: Settings {
                local_traffic: self.local_traffic()?,
                mode,
                node_ports: self.node_ports(mode)?,
                localhost_node_ports: mode == Mode::Iptables && rules.localhost_node_ports.unwrap_or(true),
                masquerade_all: rules.masquerade_all,
                masquerade_bit,
            },
            node_ips: bind.into_iter().filter(|ip| !ip.is_unspecified()).collect(),
            healthz: address("HealthzBindAddress", &self.healthz_bind_address, 10256, "0.0.0.0:10256")?,
            metrics: address("MetricsBindAddress", &self.metrics_bind_address, 10249, "127.0.0.1:10249")?,
            bind_hard_fail: self.bind_address_hard_fail,
            sync_period: seconds("NFTables.SyncPeriod", &rules.sync_period, 30)?,
            min_sync_period: seconds("NFTables.MinSyncPeriod", &rules.min_sync_period, 1)?,
            conntrack: self.conntrack()?,
            oom_score_adj: self.oom_score_adj.unwrap_or(-999),
            idle: self.idle.clone(),
        })
    }

    fn local_traffic(&self) -> Result<LocalTraffic, ConfigError> {
        let cidrs = |text: &str| {
            let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
            parts
                .map(|part| parse::<IpNet>("ClusterCIDR", part, "must be a valid CIDR block (e.g. 10.100.0.0/16 or fde4:8dba:82e1::/48)"))
                .collect::<Result<Vec<_>, _>>()
        };
        match self.detect_local_mode.as_str() {
            "" | "ClusterCIDR" => {
                let cidrs: Vec<IpNet> = cidrs(&self.cluster_cidr)?;
                Ok(if cidrs.is_empty() { LocalTraffic::Unknown } else { LocalTraffic::Cidrs(cidrs) })
            }
            "NodeCIDR" => Ok(LocalTraffic::NodeCidrs),
            "BridgeInterface" => Ok(LocalTraffic::Bridge(interface("BridgeInterface", &self.detect_local.bridge_interface)?)),
            "InterfaceNamePrefix" => {
                Ok(LocalTraffic::InterfacePrefix(interface("InterfaceNamePrefix", &self.detect_local.interface_name_prefix)?))
            }
            other => invalid("DetectLocalMode", other, "must be ClusterCIDR, NodeCIDR, BridgeInterface, InterfaceNamePrefix or blank"),
        }
    }

    fn node_ports(&self, mode: Mode) -> Result<NodePorts, ConfigError> {
        let list = self.node_port_addresses.as_deref().unwrap_or_default();
        match list {
            // The modes differ in what is open unless it is said.
            [] if mode == Mode::Iptables => Ok(NodePorts::Cidrs(["0.0.0.0/0", "::/0"].iter().filter_map(|all| all.parse().ok()).collect())),
            [] => Ok(NodePorts::Primary),
            [one] if one == "primary" => Ok(NodePorts::Primary),
            many => {
                let cidrs = many.iter().map(|c| parse("NodePortAddresses", c, "must be a valid CIDR block or 'primary'"));
                Ok(NodePorts::Cidrs(cidrs.collect::<Result<_, _>>()?))
            }
        }
    }

    fn conntrack(&self) -> Result<ConntrackLimits, ConfigError> {
        let of = |field, text: &Option<String>, default: u64| match text.as_deref() {
            None | Some("") => Ok(Duration::from_secs(default)),
            Some(text) => duration(field, text),
        };
        let conntrack = &self.conntrack;
        Ok(ConntrackLimits {
            max_per_core: conntrack.max_per_core.unwrap_or(32768),
            min: conntrack.min.unwrap_or(131072),
            tcp_established: of("Conntrack.TCPEstablishedTimeout", &conntrack.tcp_established_timeout, 86400)?,
            tcp_close_wait: of("Conntrack.TCPCloseWaitTimeout", &conntrack.tcp_close_wait_timeout, 3600)?,
            tcp_be_liberal: conntrack.tcp_be_liberal,
            udp: of("Conntrack.UDPTimeout", &conntrack.udp_timeout, 0)?,
            udp_stream: of("Conntrack.UDPStreamTimeout", &conntrack.udp_stream_timeout, 0)?,
        })
    }
}

fn parse<T: std::str::FromStr>(field: &'static str, text: &str, message: &str) -> Result<T, ConfigError> {
    text.parse().or_else(|_| invalid(field, text, message))
}

/// The name becomes part of a rule.
fn interface(field: &'static str, name: &str) -> Result<String, ConfigError> {
    let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.');
    if name.is_empty() || name.len() > 15 || !name.bytes().all(plain) {
        return invalid(field, name, "must be the name of a network interface");
    }
    Ok(name.to_owned())
}

/// An address with or without a port. `0` and a port of 0 turn the server off.
fn address(field: &'static str, text: &str, port: u16, default: &str) -> Result<Option<SocketAddr>, ConfigError> {
    let text = if text.is_empty() { default } else { text };
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(Some(SocketAddr::new(ip, port)));
    }
    let address: SocketAddr = match text.strip_prefix(':') {
        Some(port) => parse(field, &format!("0.0.0.0:{port}"), "must be IP:port")?,
        None => parse(field, text, "must be IP:port")?,
    };
    Ok((address.port() != 0).then_some(address))
}

/// A duration as Go writes it: `1h30m`, `1.5s`, `500ms`. Negative ones make no sense here.
fn duration(field: &'static str, text: &str) -> Result<Duration, ConfigError> {
    let message = "must be a duration such as 30s or 1h30m";
    base::duration::parse(text).map_err(|_| ConfigError::Invalid { field, value: text.to_owned(), message: message.into() })
}

#[cfg(test)]
mod tests {
    use base::logging::Format;
    use clap::{Args, FromArgMatches};

    use super::*;

    fn flags(args: &[&str]) -> Options {
        let command = Options::augment_args(clap::Command::new("kube-proxy").no_binary_name(true));
        Options::from_arg_matches(&command.try_get_matches_from(args).unwrap()).unwrap()
    }

    #[test]
    fn defaults_are_upstreams() {
        let config = flags(&[]).config("Node-A").unwrap();
        assert_eq!(config.node_name, "node-a");
        assert_eq!(config.settings, Settings::default());
        assert_eq!((config.healthz, config.metrics), ("0.0.0.0:10256".parse().ok(), "127.0.0.1:10249".parse().ok()));
        assert_eq!((config.sync_period, config.min_sync_period), (Duration::from_secs(30), Duration::from_secs(1)));
        assert_eq!(config.conntrack.tcp_established, Duration::from_secs(86400));
    }

    #[test]
    fn a_file_and_the_same_flags_are_the_same() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.yaml");
        let text = "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\nmode: nftables\nclusterCIDR: 10.244.0.0/16\n\
                    healthzBindAddress: 127.0.0.1:1\nclientConnection: {kubeconfig: /k}\nnodePortAddresses: [10.0.0.0/8]\n\
                    nftables: {minSyncPeriod: 500ms, masqueradeAll: true}\nconntrack: {maxPerCore: null, min: null}\n";
        std::fs::write(&path, text).unwrap();
        let from_file = flags(&["--config", path.to_str().unwrap()]).config("n").unwrap();
        let args = "--proxy-mode=nftables --cluster-cidr=10.244.0.0/16 --healthz-bind-address=127.0.0.1:1 --kubeconfig=/k \
                    --nodeport-addresses=10.0.0.0/8 --iptables-min-sync-period=500ms --masquerade-all";
        let from_flags = flags(&args.split_whitespace().collect::<Vec<_>>()).config("n").unwrap();
        assert_eq!(from_file, Config { flags: from_file.flags.clone(), ..from_flags });
    }

    #[test]
    fn the_older_mode_opens_node_ports_everywhere() {
        let settings = |args: &[&str]| flags(args).config("n").unwrap().settings;
        let iptables = settings(&["--proxy-mode=iptables"]);
        assert_eq!((iptables.mode, iptables.localhost_node_ports), (Mode::Iptables, true));
        assert!(matches!(&iptables.node_ports, NodePorts::Cidrs(all) if all.len() == 2));
        assert!(!settings(&["--proxy-mode=iptables", "--iptables-localhost-nodeports=false"]).localhost_node_ports);
        assert!(!settings(&[]).localhost_node_ports);
    }

    #[test]
    fn what_has_no_effect_is_named() {
        let idle = |args: &[&str]| flags(args).config("n").unwrap().idle;
        assert!(idle(&["--v=2", "--oom-score-adj=5"]).is_empty());
        assert_eq!(idle(&["--profiling", "--ipvs-scheduler=rr"]), ["--ipvs-scheduler", "--profiling"]);
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.yaml");
        // As kubeadm writes it, and three that somebody has added.
        let text = "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\nbindAddress: 0.0.0.0\n\
                    clientConnection: {acceptContentTypes: '', burst: 0, contentType: '', kubeconfig: /k, qps: 0}\nconfigSyncPeriod: 0s\n\
                    ipvs: {excludeCIDRs: null, scheduler: rr, strictARP: false, tcpTimeout: 0s}\nlogging: {flushFrequency: 0, options: {json: {infoBufferSize: '0'}}}\n\
                    winkernel: {enableDSR: false, networkName: ''}\nenableProfiling: true\noomScoreAdj: 7\nconntrak: {min: 1}\n";
        std::fs::write(&path, text).unwrap();
        let config = flags(&["--config", path.to_str().unwrap()]).config("n").unwrap();
        assert_eq!((config.idle.join(" ").as_str(), config.oom_score_adj), ("conntrak.min enableProfiling ipvs.scheduler", 7));
    }

    #[test]
    fn flags_and_the_file_say_how_to_log() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.yaml");
        let text = |format: &str| format!("apiVersion: {API_VERSION}\nkind: {KIND}\nlogging: {{format: {format}, verbosity: 5}}\n");
        std::fs::write(&path, text("json")).unwrap();
        let file = path.to_str().unwrap();
        let log = |verbosity, format| LogOptions { verbosity: Some(verbosity), logging_format: Some(format) };
        assert_eq!(flags(&["--config", file]).log(), log(5, Format::Json));
        assert_eq!(flags(&["--config", file, "-v=1"]).log(), log(1, Format::Json));
        assert_eq!(flags(&["--config", file]).config("n").unwrap().idle, [""; 0]);
        assert_eq!(flags(&["--v=4", "--logging-format=json"]).log(), log(4, Format::Json));
        std::fs::write(&path, text("yaml")).unwrap();
        let refused = flags(&["--config", file]).config("n").unwrap_err().to_string();
        assert_eq!(refused, "Logging.Format: Invalid value: \"yaml\": Unsupported log format");
    }

    #[test]
    fn a_written_file_means_the_same_as_the_flags() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.yaml");
        for args in
            [&[][..], &["--proxy-mode=iptables", "--cluster-cidr=10.0.0.0/8", "--conntrack-min=5", "--nodeport-addresses=10.0.0.0/8"]]
        {
            std::fs::write(&path, flags(args).written().unwrap()).unwrap();
            let from_file = flags(&["--config", path.to_str().unwrap()]).config("n").unwrap();
            assert_eq!(from_file, Config { flags: from_file.flags.clone(), ..flags(args).config("n").unwrap() });
        }
    }

    #[test]
    fn gates_and_the_version_also_apply_with_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), flags(&["--feature-gates=AllowServiceExternalIPs=false"]).written().unwrap()).unwrap();
        let args = ["--config", file.path().to_str().unwrap(), "--emulated-version=1.37", "--feature-gates=Gone=true"];
        let config = flags(&args).config("n").unwrap();
        assert_eq!(config.features.release().to_string(), "1.37");
        assert!(!config.features.has(api::features::Gate::AllowServiceExternalIPs));
        assert_eq!(config.idle, ["Gone=true (unrecognized feature gate: Gone)"]);
    }

    #[test]
    fn bad_values_are_named() {
        let check = |args: &[&str], expected: &str| {
            let error = flags(args).config("n").unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        };
        check(&["--proxy-mode=ipvs"], "Mode: Invalid value: \"ipvs\": must be iptables, nftables or blank");
        check(&["--cluster-cidr=x"], "ClusterCIDR: Invalid value: \"x\"");
        check(&["--detect-local-mode=BridgeInterface"], "BridgeInterface: Invalid value: \"\"");
        check(&["--nodeport-addresses=primary,10.0.0.0/8"], "NodePortAddresses: Invalid value: \"primary\"");
        check(&["--iptables-sync-period=1x"], "NFTables.SyncPeriod: Invalid value: \"1x\"");
        check(&["--config=/nowhere/at/all"], "read /nowhere/at/all: ");
    }
}
