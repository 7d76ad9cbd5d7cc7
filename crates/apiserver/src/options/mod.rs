//! Flags of kube-apiserver, with upstream's names and defaults.

mod connections;
mod elsewhere;
pub mod file;
mod further;
mod served;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use api::features::{Features, Gate};
use api::release::Release;
use clap::Args;

use crate::admission::AdmissionOptions;
use crate::audit::AuditOptions;
use crate::auth::AuthOptions;
use crate::storage::MediaType;
pub use connections::ConnectionOptions;
pub use elsewhere::Elsewhere;

#[derive(Args, Clone, Debug)]
pub struct Options {
    /// Comes first, as it tells the whole command line: what the others read is taken out of it.
    #[command(flatten)]
    pub command_line: serve::CommandLine<Self>,
    #[command(flatten)]
    pub further: base::flags::Further<further::Taken>,
    /// Names the identity Lease. The default is the kernel's host name.
    #[arg(skip)]
    pub hostname: Option<String>,
    /// Whether the rest of the control plane runs in this process, where no port answers for it.
    #[arg(skip)]
    pub shares_process: bool,
    /// Keeps out the nodes of the cluster's other epochs.
    #[arg(skip)]
    pub node_gate: Option<std::sync::Arc<dyn crate::NodeGate>>,
    /// Leaves `metrics.k8s.io` to a metrics-server that the operator installs.
    #[arg(skip)]
    pub disable_resource_metrics: bool,
    /// Address to listen on.
    #[arg(long, default_value = "0.0.0.0")]
    pub bind_address: IpAddr,
    /// HTTPS port; 0 takes any free one.
    #[arg(long, default_value_t = 6443)]
    pub secure_port: u16,
    /// Address advertised to the cluster; by default it is determined from the routes.
    #[arg(long)]
    pub advertise_address: Option<IpAddr>,
    /// Host name, with an optional port, in the service account key discovery URL; defaults to the advertised address.
    #[arg(long, default_value = "")]
    pub external_hostname: String,
    /// Directory of apiserver.crt and apiserver.key, unless --tls-cert-file is set. If they are missing, a self-signed pair is generated.
    #[arg(long, default_value = "/var/run/kubernetes")]
    pub cert_dir: PathBuf,
    #[arg(long)]
    pub tls_cert_file: Option<PathBuf>,
    #[arg(long)]
    pub tls_private_key_file: Option<PathBuf>,
    /// Endpoints of etcd. Without them the embedded datastore of --data-dir is used.
    #[arg(long, value_delimiter = ',')]
    pub etcd_servers: Vec<String>,
    /// Per-resource etcd servers, using the same certificates: GROUP/RESOURCE#URL;URL,... such as /events#https://10.0.0.9:2379
    #[arg(long, value_delimiter = ',')]
    pub etcd_servers_overrides: Vec<String>,
    #[arg(long)]
    pub etcd_cafile: Option<PathBuf>,
    #[arg(long)]
    pub etcd_certfile: Option<PathBuf>,
    #[arg(long)]
    pub etcd_keyfile: Option<PathBuf>,
    #[arg(long, default_value = "/registry")]
    pub etcd_prefix: String,
    /// Storage format of objects: JSON, which needs no translation for clients, or application/vnd.kubernetes.protobuf, which is upstream's
    /// default. Both are read.
    #[arg(long, default_value = "application/json")]
    pub storage_media_type: MediaType,
    /// EncryptionConfiguration file for encryption at rest.
    #[arg(long)]
    pub encryption_provider_config: Option<PathBuf>,
    /// Reload --encryption-provider-config when it changes.
    #[arg(long, num_args = 0..=1, default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set)]
    pub encryption_provider_config_automatic_reload: bool,
    /// Where the keys of `oxikube up --secrets-encryption` are mirrored. With it the server follows them once any control plane turns encryption on.
    #[arg(skip)]
    pub managed_keys_file: Option<PathBuf>,
    /// Fail the start, before any object is written, if a stored object cannot be decrypted. For a start with changed encryption settings.
    #[arg(skip)]
    pub require_decryptable: bool,
    /// Interval between compactions; 0 disables them.
    #[arg(long, default_value = "5m0s", value_parser = base::duration::parse)]
    pub etcd_compaction_interval: std::time::Duration,
    /// Timeout of the datastore check in `/readyz`.
    #[arg(long, default_value = "2s", value_parser = base::duration::parse)]
    pub etcd_readycheck_timeout: std::time::Duration,
    /// Directory of the embedded datastore.
    #[arg(long, default_value = "/var/lib/oxikube/store")]
    pub data_dir: PathBuf,
    /// Service CIDR, or one of each IP family, comma-separated.
    #[arg(long, default_value = "10.96.0.0/12")]
    pub service_cluster_ip_range: String,
    #[arg(long, default_value = "30000-32767")]
    pub service_node_port_range: String,
    #[arg(long, default_value = "1h0m0s", value_parser = base::duration::parse)]
    pub event_ttl: std::time::Duration,
    /// Must match kube-controller-manager's flag. If `false`, deletions add no garbage collection finalizers.
    #[arg(long, num_args = 0..=1, default_value = "true", default_missing_value = "true", action = clap::ArgAction::Set)]
    pub enable_garbage_collector: bool,
    /// Whether requests are queued by FlowSchemas and PriorityLevelConfigurations.
    #[arg(long, num_args = 0..=1, default_value = "true", default_missing_value = "true", action = clap::ArgAction::Set)]
    pub enable_priority_and_fairness: bool,
    /// Added to --max-mutating-requests-inflight, the total concurrency limit; without priority and fairness, the limit for reads. 0 is
    /// unlimited.
    #[arg(long, default_value_t = 400)]
    pub max_requests_inflight: usize,
    #[arg(long, default_value_t = 200)]
    pub max_mutating_requests_inflight: usize,
    #[arg(long)]
    pub kubelet_client_certificate: Option<PathBuf>,
    #[arg(long)]
    pub kubelet_client_key: Option<PathBuf>,
    #[arg(long)]
    pub kubelet_certificate_authority: Option<PathBuf>,
    #[arg(long, value_delimiter = ',', default_value = "Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP")]
    pub kubelet_preferred_address_types: Vec<String>,
    #[arg(long)]
    pub proxy_client_cert_file: Option<PathBuf>,
    #[arg(long)]
    pub proxy_client_key_file: Option<PathBuf>,
    /// CA bundle that verifies the other API servers. With it, requests for built-in resources that only they serve are forwarded to them.
    #[arg(long, value_parser = |text: &str| text.parse::<PathBuf>())]
    pub peer_ca_file: Option<PathBuf>,
    /// IP address at which other API servers reach this one; defaults to the advertised address.
    #[arg(long, default_value = "")]
    pub peer_advertise_ip: String,
    /// Port at which other API servers reach this one; defaults to --secure-port.
    #[arg(long, default_value = "")]
    pub peer_advertise_port: String,
    /// Endpoint reconciler of the kubernetes Service: `lease` (or `master-count`), or `none` to manage the endpoints externally.
    #[arg(long, default_value = "lease", value_parser = ["lease", "master-count", "none"])]
    pub endpoint_reconciler_type: String,
    /// Node port of the kubernetes Service; 0 for none. Applies when the Service is created.
    #[arg(long, default_value_t = 0)]
    pub kubernetes_service_node_port: u16,
    /// EgressSelectorConfiguration file: proxies for reaching nodes, pods and Services.
    #[arg(long)]
    pub egress_selector_config_file: Option<PathBuf>,
    /// TracingConfiguration file: collector endpoint and sampling rate.
    #[arg(long)]
    pub tracing_config_file: Option<PathBuf>,
    #[command(flatten)]
    pub auth: AuthOptions,
    #[command(flatten)]
    pub admission: AdmissionOptions,
    #[command(flatten)]
    pub audit: AuditOptions,
    /// Whether privileged containers may run.
    #[arg(long, num_args = 0..=1, default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set)]
    pub allow_privileged: bool,
    /// Timeout of non-streaming requests; 0 disables it.
    #[arg(long, default_value = "1m0s", value_parser = base::duration::parse)]
    pub request_timeout: std::time::Duration,
    /// Minimum duration in seconds of a watch without a timeout; the maximum is twice that.
    #[arg(long, default_value_t = 1800)]
    pub min_request_timeout: u64,
    #[command(flatten)]
    pub connections: ConnectionOptions,
    #[command(flatten)]
    pub log: base::logging::LogOptions,
    /// Whether /debug/flags is served. There are no profiles.
    #[arg(long, num_args = 0..=1, default_value = "true", default_missing_value = "true", action = clap::ArgAction::Set)]
    pub profiling: bool,
    /// The Kubernetes version to serve.
    #[arg(long, value_parser = Release::emulated, default_value_t)]
    pub emulated_version: Release,
    /// Feature gates: NAME=true,...
    #[arg(long, value_delimiter = ',')]
    pub feature_gates: Vec<String>,
    /// Built-in APIs to switch on or off: GROUP/VERSION=true, api/beta=true, ...
    #[arg(long, value_delimiter = ',')]
    pub runtime_config: Vec<String>,
}

impl Options {
    /// Refuses what asks for a protection that is not there.
    pub fn check(&self) -> Result<(), String> {
        self.further.check()?;
        self.rows()?;
        self.elsewhere()?;
        if self.auth.service_account_signing_endpoint.is_some() && !self.features().has(Gate::ExternalServiceAccountTokenSigner) {
            return Err("--service-account-signing-endpoint requires the ExternalServiceAccountTokenSigner feature gate".into());
        }
        self.connections.check()
    }

    /// The stores that `--etcd-servers-overrides` asks for.
    pub fn elsewhere(&self) -> Result<Vec<Elsewhere>, String> {
        elsewhere::read(&self.etcd_servers_overrides).map(|(found, _)| found)
    }

    /// The kinds that `--runtime-config` and `--feature-gates` leave.
    pub fn rows(&self) -> Result<Vec<&'static dyn kinds::Row>, String> {
        let features = Features::parse(self.emulated_version, &self.feature_gates).map_err(|error| error.to_string())?;
        served::rows(&self.runtime_config, &features).map_err(|error| format!("--runtime-config: {error}"))
    }

    /// Where this server shows the keys of service accounts, if it knows how it is reached.
    pub(crate) fn keys_address(&self) -> Option<String> {
        let (name, port) = (self.external_hostname.as_str(), Some(self.secure_port).filter(|port| *port != 0)?);
        let host = match name.parse() {
            Ok(address) => SocketAddr::new(address, port).to_string(),
            Err(_) if name.is_empty() => SocketAddr::new(crate::effects::bootstrap::advertised(self)?, port).to_string(),
            Err(_) if name.contains(':') => name.to_owned(),
            Err(_) => format!("{name}:{port}"),
        };
        Some(format!("https://{host}/openid/v1/jwks"))
    }

    /// For startup, after [`Self::check`]. Requests use `Core::features`.
    pub fn features(&self) -> Features {
        Features::parse(self.emulated_version, &self.feature_gates).unwrap_or_else(|_| Features::of(self.emulated_version))
    }

    /// `--peer-ca-file`, if everything else that the peer proxy needs is present.
    pub(crate) fn peer_ca(&self) -> Option<&PathBuf> {
        let features = self.features();
        let is_enabled = features.has(Gate::UnknownVersionInteroperabilityProxy) && features.has(Gate::APIServerIdentity);
        self.peer_ca_file.as_ref().filter(|file| is_enabled && self.proxy_client_cert_file.is_some() && !file.as_os_str().is_empty())
    }

    /// Where other API servers reach this one, which listens on `port`.
    pub(crate) fn peer_address(&self, port: u16) -> Option<SocketAddr> {
        let ip = self.peer_advertise_ip.parse().ok().or_else(|| crate::effects::bootstrap::advertised(self))?;
        Some(SocketAddr::new(ip, self.peer_advertise_port.parse().unwrap_or(port)))
    }

    /// What was asked for and has no effect.
    pub fn idle(&self) -> Vec<String> {
        // Upstream refuses these, but earlier releases started with them.
        let unusable = [
            ("peer-ca-file", self.peer_ca_file.is_some() && self.peer_ca().is_none()),
            ("peer-advertise-ip", !self.peer_advertise_ip.is_empty() && self.peer_advertise_ip.parse::<IpAddr>().is_err()),
            ("peer-advertise-port", !self.peer_advertise_port.is_empty() && self.peer_advertise_port.parse::<u16>().is_err()),
        ];
        let unusable = unusable.into_iter().filter_map(|(name, is_unusable)| is_unusable.then_some(name));
        let named = self.further.ignored().into_iter().chain(unusable).map(str::to_owned);
        let nowhere = elsewhere::read(&self.etcd_servers_overrides).map(|(_, idle)| idle).unwrap_or_default();
        named.chain(nowhere.iter().map(|name| format!("etcd-servers-overrides={name}"))).collect()
    }
}

impl Default for Options {
    /// What the command line gives without flags.
    fn default() -> Self {
        use clap::{Command, FromArgMatches};
        let command = Self::augment_args(Command::new("kube-apiserver"));
        let matches = command.get_matches_from(["kube-apiserver"]);
        Self::from_arg_matches(&matches).expect("every flag has a default or is optional")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(flags: &[&str]) -> Options {
        use clap::{Command, FromArgMatches};
        let command = Options::augment_args(Command::new("kube-apiserver"));
        let matches = command.try_get_matches_from([&["kube-apiserver"], flags].concat()).unwrap();
        Options::from_arg_matches(&matches).unwrap()
    }

    #[test]
    fn flags_without_effect_are_named() {
        let check = |flags: &[&str], expected: &[&str]| assert_eq!(parse(flags).idle(), expected, "{flags:?}");
        check(&["--peer-ca-file=ca.crt", "--peer-advertise-ip=", "--peer-advertise-port=x"], &["peer-ca-file", "peer-advertise-port"]);
        check(&["--profiling=false", "--watch-cache", "--v=2", "--logging-format=json"], &[]);
        check(&["--contention-profiling", "--apiserver-count=2"], &["apiserver-count", "contention-profiling"]);
        let overrides = "--etcd-servers-overrides=/events#http://a,example.com/things#http://a";
        check(&[overrides], &["etcd-servers-overrides=example.com/things"]);
    }

    #[test]
    fn what_is_not_there_is_refused() {
        let check = |flag: &str, expected: Option<&str>| {
            let refused = parse(&[flag]).check().err();
            assert_eq!(refused.is_some(), expected.is_some(), "{flag}: {refused:?}");
            assert!(refused.as_deref().unwrap_or_default().contains(expected.unwrap_or_default()), "{flag}: {refused:?}");
        };
        check("--runtime-config=v1=false", Some("v1 is disabled"));
        check("--runtime-config=api/beta=false,api/alpha=false", None);
        check("--runtime-config=api/all=true", None);
        check("--feature-gates=MyOwn=true", Some("unrecognized feature gate: MyOwn"));
        check("--tls-min-version=VersionTLS13", None);
        check("--tls-min-version=VersionTLS14", Some("unknown tls version"));
        check("--tls-cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", None);
        check("--tls-cipher-suites=FAST", Some("unexpected TLS cipher suite"));
        let signer = [
            "--emulated-version=1.35",
            "--service-account-signing-endpoint=@signer",
            "--feature-gates=ExternalServiceAccountTokenSigner=false",
        ];
        assert!(parse(&signer[..2]).check().is_ok() && parse(&signer).check().is_err());
        check("--goaway-chance=0.1", Some("greater than 0.02"));
        check("--strict-transport-security-directives=max-age=5,preload", None);
        check("--strict-transport-security-directives=forever", Some("allowed values"));
        check("--storage-backend=etcd3", None);
        check("--storage-backend=etcd2", Some("allowed values: etcd3"));
        check("--etcd-servers-overrides=/events#http://a;http://b", None);
        check("--etcd-servers-overrides=/events/http://a", Some("must be of format: group/resource#servers"));
    }

    #[test]
    fn all_flags_are_told_by_their_names() {
        use clap::Command;
        let command = Options::augment_args(Command::new("kube-apiserver"));
        let names: Vec<&str> = command.get_arguments().filter_map(clap::Arg::get_long).collect();
        let all = parse(&["--event-ttl=2h"]).command_line.flags();
        assert_eq!(all["event-ttl"], "2h");
        let unknown: Vec<_> = all.iter().filter(|(name, _)| !names.contains(&name.as_str())).collect();
        assert!(unknown.is_empty(), "{unknown:?}");
    }

    #[test]
    fn keys_are_where_the_server_is() {
        for (flag, host) in [
            ("--advertise-address=10.9.9.9", "10.9.9.9:6443"),
            ("--external-hostname=fd00::1", "[fd00::1]:6443"),
            ("--external-hostname=api.test", "api.test:6443"),
            ("--external-hostname=api.test:443", "api.test:443"),
        ] {
            assert_eq!(parse(&[flag]).keys_address(), Some(format!("https://{host}/openid/v1/jwks")));
        }
    }

    #[test]
    fn defaults_are_upstreams() {
        let options = Options::default();
        assert_eq!(options.etcd_compaction_interval.as_secs(), 300);
        assert_eq!(options.idle(), [""; 0]);
        assert_eq!((options.secure_port, options.event_ttl.as_secs(), options.max_requests_inflight), (6443, 3600, 400));
    }
}
