//! etcd's command line, environment and configuration file, down to what this server needs. Reads no file but the configuration's.

mod command_line;
pub(crate) mod file;
mod log;
mod named;
mod tls;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde::Deserialize;

use self::command_line::path;
pub use self::command_line::{Asked, command_line, switch};
pub use self::named::Named;
pub use self::tls::{ClientTls, PeerTls, TlsFiles};
use crate::bootstrap::urls::check_url;

const HEARTBEAT_MS: u64 = 100;
const ELECTION_MS: u64 = 1000;
/// etcd's maxElectionMs.
const MAX_ELECTION_MS: u64 = 50_000;
const SNAPSHOT_COUNT: u64 = 10_000;
const WATCH_PROGRESS: Duration = Duration::from_secs(600);
/// Shorter ones are stretched to this (minWatchProgressInterval).
const MIN_WATCH_PROGRESS: Duration = Duration::from_millis(100);
/// etcd's defaults for quiet connections.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(7200);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// etcd's DefaultQuotaBytes.
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

#[derive(Debug, thiserror::Error)]
pub enum OptionsError {
    #[error("--{flag}: {reason}")]
    Flag { flag: &'static str, reason: String },
    #[error("the configuration file {path}: {reason}", path = path.display())]
    File { path: PathBuf, reason: String },
    #[error("{0}")]
    Cluster(String),
}

fn wrong(flag: &'static str, reason: impl Into<String>) -> OptionsError {
    OptionsError::Flag { flag, reason: reason.into() }
}

/// Flags with etcd's names and defaults; each is also an `ETCD_...` variable (see `command_line`) and a key of the configuration file.
#[derive(Args, Clone, Debug, Deserialize)]
#[command(args_override_self = true)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct Options {
    /// YAML configuration file; if set, other flags and environment variables are ignored.
    #[arg(long, value_parser = path)]
    #[serde(skip)]
    pub config_file: Option<PathBuf>,
    #[arg(long, default_value = "default")]
    pub name: String,
    /// Data directory; defaults to `NAME.etcd`.
    #[arg(long, value_parser = path)]
    pub data_dir: Option<PathBuf>,
    /// Dedicated WAL directory; defaults to one in the data directory.
    #[arg(long, value_parser = path)]
    pub wal_dir: Option<PathBuf>,
    #[arg(long, default_value = "http://localhost:2379")]
    pub listen_client_urls: String,
    /// URLs for HTTP clients; if set, --listen-client-urls serves only gRPC.
    #[arg(long)]
    pub listen_client_http_urls: Option<String>,
    #[arg(long, default_value = "http://localhost:2379")]
    pub advertise_client_urls: String,
    #[arg(long, default_value = "http://localhost:2380")]
    pub listen_peer_urls: String,
    #[arg(long, default_value = "http://localhost:2380")]
    pub initial_advertise_peer_urls: String,
    /// `NAME=PEER_URL,NAME=PEER_URL`; defaults to this member's name and advertised peer URLs.
    #[arg(long)]
    pub initial_cluster: Option<String>,
    #[arg(long, default_value = "etcd-cluster")]
    pub initial_cluster_token: String,
    #[arg(long, default_value = "new")]
    pub initial_cluster_state: String,
    /// v2 discovery URL (no longer supported).
    #[arg(long)]
    pub discovery: Option<String>,
    /// The domain whose SRV records list the initial members.
    #[arg(long)]
    pub discovery_srv: Option<String>,
    /// Suffix of the SRV service name used for discovery.
    #[arg(long)]
    pub discovery_srv_name: Option<String>,
    /// Client URLs of another cluster, in which new members find each other by `--discovery-token`.
    #[arg(long)]
    pub discovery_endpoints: Option<String>,
    #[arg(long)]
    pub discovery_token: Option<String>,
    #[arg(long, value_parser = path)]
    pub discovery_cacert: Option<PathBuf>,
    #[arg(long, value_parser = path)]
    pub discovery_cert: Option<PathBuf>,
    #[arg(long, value_parser = path)]
    pub discovery_key: Option<PathBuf>,
    /// Form a new single-member cluster from this member's data, after the others are permanently lost. Use for one start only.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", value_parser = switch, action = clap::ArgAction::Set)]
    pub force_new_cluster: bool,
    /// Reject membership changes that would cause quorum loss.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", value_parser = switch, action = clap::ArgAction::Set)]
    pub strict_reconfig_check: bool,
    /// Serve linearizable reads from the leader's lease, without a quorum round trip; needs bounded clock drift. Not an upstream flag.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", value_parser = switch, action = clap::ArgAction::Set)]
    pub lease_reads: bool,
    /// Log entries that are kept for slow members.
    #[arg(long, default_value_t = SNAPSHOT_COUNT)]
    pub snapshot_count: u64,
    #[arg(long)]
    pub listen_metrics_urls: Option<String>,
    #[command(flatten)]
    #[serde(rename = "client-transport-security")]
    pub client_tls: ClientTls,
    #[command(flatten)]
    #[serde(rename = "peer-transport-security")]
    pub peer_tls: PeerTls,
    /// Backend quota in bytes; 0 is 2 GiB, negative disables it.
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    pub quota_backend_bytes: i64,
    /// `periodic` or `revision`.
    #[arg(long, default_value = "periodic")]
    pub auto_compaction_mode: String,
    /// A duration or hours in periodic mode, a number of revisions in revision mode; 0: never.
    #[arg(long, default_value = "0")]
    pub auto_compaction_retention: String,
    #[arg(long, default_value_t = HEARTBEAT_MS)]
    pub heartbeat_interval: u64,
    #[arg(long, default_value_t = ELECTION_MS)]
    pub election_timeout: u64,
    #[arg(long, default_value_t = 3 << 19)]
    pub max_request_bytes: usize,
    #[arg(long, default_value_t = 128)]
    pub max_txn_ops: usize,
    #[arg(long, default_value_t = u32::MAX)]
    pub max_concurrent_streams: u32,
    #[command(flatten)]
    #[serde(flatten)]
    pub web: Web,
    #[command(flatten)]
    #[serde(flatten)]
    pub auth: AuthOptions,
    /// The others.
    #[command(flatten)]
    #[serde(skip)]
    pub named: Named,
    /// Keys of the configuration file that are none.
    #[arg(skip)]
    #[serde(skip)]
    pub unknown: Vec<String>,
}

/// Plain HTTP on the sockets for clients.
#[derive(Args, Clone, Debug, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Web {
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", value_parser = switch, action = clap::ArgAction::Set)]
    pub enable_grpc_gateway: bool,
    /// Allowed CORS origins; `*` allows all.
    #[arg(long, default_value = "*")]
    pub cors: String,
    /// Host names accepted from clients without TLS; `*` allows all.
    #[arg(long, default_value = "*")]
    pub host_whitelist: String,
}

impl Default for Web {
    fn default() -> Self {
        Self { enable_grpc_gateway: true, cors: "*".into(), host_whitelist: "*".into() }
    }
}

/// Users' passwords and tokens.
#[derive(Args, Clone, Debug, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct AuthOptions {
    /// `simple`, or `jwt,sign-method=METHOD,priv-key=FILE,pub-key=FILE,ttl=DURATION`.
    #[arg(long, default_value = "simple")]
    pub auth_token: String,
    /// bcrypt cost for password hashes, 4 to 31.
    #[arg(long, default_value_t = 10)]
    pub bcrypt_cost: u32,
    /// Idle lifetime of a simple token, in seconds.
    #[arg(long, default_value_t = 300)]
    pub auth_token_ttl: u64,
}

impl Default for AuthOptions {
    fn default() -> Self {
        Self { auth_token: "simple".into(), bcrypt_cost: 10, auth_token_ttl: 300 }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            config_file: None,
            name: "default".into(),
            data_dir: None,
            wal_dir: None,
            listen_client_urls: "http://localhost:2379".into(),
            listen_client_http_urls: None,
            advertise_client_urls: "http://localhost:2379".into(),
            listen_peer_urls: "http://localhost:2380".into(),
            initial_advertise_peer_urls: "http://localhost:2380".into(),
            initial_cluster: None,
            initial_cluster_token: "etcd-cluster".into(),
            initial_cluster_state: "new".into(),
            discovery: None,
            discovery_srv: None,
            discovery_srv_name: None,
            discovery_endpoints: None,
            discovery_token: None,
            discovery_cacert: None,
            discovery_cert: None,
            discovery_key: None,
            force_new_cluster: false,
            strict_reconfig_check: true,
            lease_reads: false,
            snapshot_count: SNAPSHOT_COUNT,
            listen_metrics_urls: None,
            client_tls: ClientTls::default(),
            peer_tls: PeerTls::default(),
            quota_backend_bytes: 0,
            auto_compaction_mode: "periodic".into(),
            auto_compaction_retention: "0".into(),
            heartbeat_interval: HEARTBEAT_MS,
            election_timeout: ELECTION_MS,
            max_request_bytes: 3 << 19,
            max_txn_ops: 128,
            max_concurrent_streams: u32::MAX,
            web: Web::default(),
            auth: AuthOptions::default(),
            named: Named::default(),
            unknown: Vec::new(),
        }
    }
}

/// When the server compacts by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    Never,
    /// Keeps what is younger.
    Periodic(Duration),
    /// Keeps so many revisions.
    Revisions(i64),
}

impl Options {
    /// The options of the configuration file, where one is named.
    pub fn resolve(self) -> Result<Self, OptionsError> {
        let given = |path: Option<PathBuf>| path.filter(|path| !path.as_os_str().is_empty());
        let Some(path) = given(self.config_file) else {
            let (discovery_cacert, discovery_cert) = (given(self.discovery_cacert), given(self.discovery_cert));
            let (wal_dir, discovery_key) = (given(self.wal_dir), given(self.discovery_key));
            let options = Self { config_file: None, wal_dir, discovery_cacert, discovery_cert, discovery_key, ..self };
            return Ok(options.with_default_host(base::address::outward(false)));
        };
        let wrong = |reason: String| OptionsError::File { path: path.clone(), reason };
        let text = std::fs::read_to_string(&path).map_err(|error| wrong(error.to_string()))?;
        Ok(file::parse(&text).map_err(wrong)?.with_default_host(base::address::outward(false)))
    }

    /// A member that listens for peers on 0.0.0.0 advertises the default route's address, unless it was given a URL
    /// (server/embed/config.go, UpdateDefaultClusterFromName). An `--initial-cluster` that names localhost keeps it.
    fn with_default_host(mut self, host: Option<std::net::IpAddr>) -> Self {
        let default = Self::default().initial_advertise_peer_urls;
        let is_listed = self.initial_cluster.as_ref().is_some_and(|cluster| cluster.contains(&default));
        let wildcard = self.listen_peer_urls.split(',').next().and_then(|url| url.split_once("://0.0.0.0:"));
        if let (Some(host), Some((_, port))) = (host, wildcard)
            && self.initial_advertise_peer_urls == default
            && !is_listed
        {
            self.initial_advertise_peer_urls = format!("http://{host}:{port}");
        }
        self
    }

    pub fn data_dir(&self) -> PathBuf {
        self.data_dir
            .clone()
            .filter(|dir| !dir.as_os_str().is_empty())
            .unwrap_or_else(|| Path::new(&format!("{}.etcd", self.name)).to_owned())
    }

    /// Refuses what cannot be (server/embed/config.go, Validate).
    pub fn check_cluster(&self) -> Result<(), OptionsError> {
        let is_set = |value: &Option<String>| value.as_ref().is_some_and(|value| !value.is_empty());
        let v3_discovery = is_set(&self.discovery_endpoints) || is_set(&self.discovery_token);
        let ways = [is_set(&self.initial_cluster), is_set(&self.discovery), is_set(&self.discovery_srv), v3_discovery];
        if ways.into_iter().filter(|is_set| *is_set).count() > 1 {
            let text = "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery\", \"discovery-endpoints\" or \"discovery-srv\"";
            return Err(OptionsError::Cluster(text.into()));
        }
        if is_set(&self.discovery) {
            let reason = "the v2 discovery protocol is not served any more: use --discovery-endpoints with --discovery-token, --discovery-srv or --initial-cluster";
            return Err(wrong("discovery", reason));
        }
        if is_set(&self.discovery_endpoints) != is_set(&self.discovery_token) {
            return Err(wrong("discovery-token", "it and --discovery-endpoints must be set together"));
        }
        if v3_discovery && self.joins()? {
            return Err(OptionsError::Cluster("discovery URL should not be set when joining existing initial cluster".into()));
        }
        self.joins()?;
        self.named.check()?;
        self.peer_urls().map(|_| ())
    }

    /// Whether an empty data folder becomes a member of a cluster that runs.
    pub fn joins(&self) -> Result<bool, OptionsError> {
        match self.initial_cluster_state.as_str() {
            "new" => Ok(false),
            "existing" => Ok(true),
            other => Err(wrong("initial-cluster-state", format!("unexpected value {other:?}: it is \"new\" or \"existing\""))),
        }
    }

    /// Where other members find this one, sorted.
    pub fn peer_urls(&self) -> Result<Vec<String>, OptionsError> {
        let flag = "initial-advertise-peer-urls";
        let mut advertised = urls(flag, &self.initial_advertise_peer_urls)?;
        for url in &advertised {
            check_url(url).map_err(|reason| wrong(flag, reason))?;
        }
        advertised.sort();
        Ok(advertised)
    }

    /// `--initial-cluster`, or what it would be for this member alone.
    pub fn initial_cluster_or_self(&self) -> Result<String, OptionsError> {
        match self.initial_cluster.as_ref().filter(|cluster| !cluster.is_empty()) {
            Some(cluster) => Ok(cluster.clone()),
            None => Ok(self.peer_urls()?.iter().map(|url| format!("{}={url}", self.name)).collect::<Vec<_>>().join(",")),
        }
    }

    /// Settings of the member, which is who `member_id` says.
    pub fn member(&self, cluster_id: u64, member_id: u64, bootstrap: store::Bootstrap) -> Result<store::MemberOptions, OptionsError> {
        let max_learners = self.named.number("max-learners")?.unwrap_or(1);
        Ok(store::MemberOptions {
            heartbeat: Duration::from_millis(self.heartbeat_interval),
            election_timeout: Duration::from_millis(self.election_timeout),
            snapshot_count: self.snapshot_count,
            strict_reconfig: self.strict_reconfig_check,
            lease_reads: self.lease_reads,
            max_learners: usize::try_from(max_learners).unwrap_or(usize::MAX),
            force_new_cluster: self.force_new_cluster,
            pre_vote: self.named.is_on("pre-vote", true)?,
            callers_write: true,
            ..store::MemberOptions::new(cluster_id, member_id, bootstrap)
        })
    }

    /// Whether heartbeats and elections fit (server/embed/config.go, Validate).
    fn check_times(&self) -> Result<(), OptionsError> {
        let (heartbeat, election) = (self.heartbeat_interval, self.election_timeout);
        let reason = if heartbeat == 0 {
            "--heartbeat-interval must be >0 (set to 0ms)".to_owned()
        } else if election == 0 {
            "--election-timeout must be >0 (set to 0ms)".to_owned()
        } else if 5 * heartbeat > election {
            format!("--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]")
        } else if election > MAX_ELECTION_MS {
            format!("--election-timeout[{election}ms] is too long, and should be set less than {MAX_ELECTION_MS}ms")
        } else {
            return Ok(());
        };
        Err(OptionsError::Cluster(reason))
    }

    pub fn auto_compaction(&self) -> Result<AutoCompaction, OptionsError> {
        let retention = if self.auto_compaction_retention.is_empty() { "0" } else { self.auto_compaction_retention.as_str() };
        let flag = "auto-compaction-retention";
        match (self.auto_compaction_mode.as_str(), retention.parse::<i64>()) {
            (_, Ok(..0)) => Err(wrong(flag, "it cannot be negative")),
            ("periodic" | "revision" | "", Ok(0)) => Ok(AutoCompaction::Never),
            ("periodic", Ok(hours)) => Ok(AutoCompaction::Periodic(Duration::from_secs(hours.unsigned_abs().saturating_mul(3600)))),
            ("periodic", Err(_)) => {
                let period = base::duration::parse(retention)
                    .ok()
                    .ok_or_else(|| wrong(flag, format!("{retention:?} is neither hours nor a duration like 30m")))?;
                Ok(if period.is_zero() { AutoCompaction::Never } else { AutoCompaction::Periodic(period) })
            }
            ("revision", Ok(revisions)) => Ok(AutoCompaction::Revisions(revisions)),
            ("revision", Err(_)) => Err(wrong(flag, format!("{retention:?} is not a number of revisions"))),
            (mode, _) => Err(wrong("auto-compaction-mode", format!("{mode:?} is neither \"periodic\" nor \"revision\""))),
        }
    }

    pub fn engine(&self) -> Result<store::EngineOptions, OptionsError> {
        self.check_times()?;
        let quota_bytes = match self.quota_backend_bytes {
            0 => DEFAULT_QUOTA_BYTES,
            bytes => u64::try_from(bytes).unwrap_or(u64::MAX),
        };
        let flag = "watch-progress-notify-interval";
        let watch_progress_interval = self.named.period(flag)?.unwrap_or(WATCH_PROGRESS);
        if watch_progress_interval.is_zero() {
            return Err(wrong(flag, "it must be longer than 0s"));
        }
        Ok(store::EngineOptions {
            max_txn_ops: self.max_txn_ops,
            max_request_bytes: self.max_request_bytes,
            quota_bytes,
            min_lease_ttl: self.min_lease_ttl(),
            watch_progress_interval: watch_progress_interval.max(MIN_WATCH_PROGRESS),
            ..store::EngineOptions::default()
        })
    }

    /// How the two sides speak TLS, and with whom.
    pub fn tls(&self) -> Result<(TlsFiles, TlsFiles), OptionsError> {
        let checks_hosts = !self.named.is_on("peer-skip-client-san-verification", false)?;
        Ok((self.client_tls.files(), self.peer_tls.files(checks_hosts)?))
    }

    /// Versions and cipher suites of TLS, of both sides.
    pub fn tls_limits(&self) -> Result<pki::tls::Limits, OptionsError> {
        let text = |name| self.named.text(name).unwrap_or_default();
        pki::tls::Limits::new(text("tls-min-version"), text("tls-max-version"), text("cipher-suites")).map_err(OptionsError::Cluster)
    }

    /// How long certificates hold that members make for themselves.
    pub fn self_signed_days(&self) -> Result<i64, OptionsError> {
        let flag = "self-signed-cert-validity";
        match self.named.number(flag)?.unwrap_or(1) {
            0 => Err(wrong(flag, "selfSignedCertValidity is invalid,it should be greater than 0")),
            years @ 1..=100 => Ok(365 * i64::try_from(years).unwrap_or(1)),
            _ => Err(wrong(flag, "the maximum is 100 years")),
        }
    }

    /// How often a client that is quiet is probed, and how long it may stay silent then; `None`: never.
    pub fn keepalive(&self) -> Result<Option<(Duration, Duration)>, OptionsError> {
        let interval = self.named.period("grpc-keepalive-interval")?.unwrap_or(KEEPALIVE_INTERVAL);
        let timeout = self.named.period("grpc-keepalive-timeout")?.unwrap_or(KEEPALIVE_TIMEOUT);
        Ok((!interval.is_zero() && !timeout.is_zero()).then_some((interval, timeout)))
    }

    /// Whether times of calls are measured: `--metrics=extensive`.
    pub fn measures_calls(&self) -> Result<bool, OptionsError> {
        match self.named.text("metrics") {
            None | Some("basic") => Ok(false),
            Some("extensive") => Ok(true),
            Some(other) => Err(wrong("metrics", format!("unsupported level {other:?}: it is \"basic\" or \"extensive\""))),
        }
    }

    /// The names of the flags that were given and do nothing.
    pub fn idle(&self) -> Vec<&'static str> {
        self.named.idle().into_iter().chain(self.client_tls.idle()).collect()
    }

    /// One and a half election timeouts, in whole seconds (server/etcdserver/server.go).
    fn min_lease_ttl(&self) -> Duration {
        let ticks = self.election_timeout / self.heartbeat_interval;
        Duration::from_secs((3 * ticks / 2 * self.heartbeat_interval).div_ceil(1000))
    }
}

/// Splits and checks a list of URLs with a scheme and an address.
pub fn urls(flag: &'static str, list: &str) -> Result<Vec<String>, OptionsError> {
    let urls: Vec<String> = list.split(',').map(str::trim).filter(|url| !url.is_empty()).map(str::to_owned).collect();
    for url in &urls {
        let rest = ["http://", "https://", "unix://", "unixs://"].iter().find_map(|scheme| url.strip_prefix(scheme));
        match rest {
            None => return Err(wrong(flag, format!("{url:?}: URL scheme must be http, https, unix, or unixs"))),
            Some(rest) if url.starts_with("http") && rest.contains('/') => {
                return Err(wrong(flag, format!("{url:?}: URL must not contain a path")));
            }
            Some(_) => {}
        }
    }
    if urls.is_empty() {
        return Err(wrong(flag, "it has no URL"));
    }
    Ok(urls)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }

    fn parse(line: &str) -> Options {
        Line::try_parse_from(std::iter::once("etcd").chain(line.split_whitespace())).unwrap().options
    }

    #[test]
    fn envtest_finds_its_flag_in_the_help() {
        let help = <Line as clap::CommandFactory>::command().render_long_help().to_string();
        assert!(help.lines().any(|line| line.trim_start().starts_with("--unsafe-no-fsync")), "{help}");
    }

    #[test]
    fn a_wildcard_listener_advertises_the_default_route_address() {
        for (flags, expected) in [
            ("--listen-peer-urls=http://0.0.0.0:2390", "http://192.0.2.7:2390"),
            ("--listen-peer-urls=http://127.0.0.1:2380", "http://localhost:2380"),
            ("--listen-peer-urls=http://0.0.0.0:2380 --initial-advertise-peer-urls=http://a:1", "http://a:1"),
            ("--listen-peer-urls=http://0.0.0.0:2380 --initial-cluster=default=http://localhost:2380", "http://localhost:2380"),
        ] {
            assert_eq!(parse(flags).with_default_host("192.0.2.7".parse().ok()).peer_urls().unwrap(), [expected], "{flags}");
        }
    }

    #[test]
    fn a_kubeadm_command_line() {
        let options = parse(
            "--advertise-client-urls=https://10.0.0.1:2379 --cert-file=/pki/server.crt --client-cert-auth=true --data-dir=/var/lib/etcd \
             --experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s \
             --initial-advertise-peer-urls=https://10.0.0.1:2380 --initial-cluster=n1=https://10.0.0.1:2380 --key-file=/pki/server.key \
             --listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379 --listen-metrics-urls=http://127.0.0.1:2381 \
             --listen-peer-urls=https://10.0.0.1:2380 --name=n1 --peer-cert-file=/pki/peer.crt --peer-client-cert-auth=true \
             --peer-key-file=/pki/peer.key --peer-trusted-ca-file=/pki/ca.crt --snapshot-count=10000 --trusted-ca-file=/pki/ca.crt",
        );
        options.check_cluster().unwrap();
        assert_eq!(options.peer_urls().unwrap(), ["https://10.0.0.1:2380"]);
        assert!(options.client_tls.client_cert_auth);
        assert_eq!(options.engine().unwrap().watch_progress_interval, Duration::from_secs(5));
        assert!(options.named.is_on("initial-corrupt-check", false).unwrap());
        assert_eq!(options.min_lease_ttl(), Duration::from_secs(2));
    }

    #[test]
    fn what_cannot_be() {
        let check = |line: &str, expected: &str| {
            let options = parse(line);
            let error = options.check_cluster().and_then(|()| options.engine().map(|_| ())).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        };
        check("--initial-cluster-state odd", "unexpected value");
        check("--discovery http://example.org/x", "v2 discovery protocol");
        check("--discovery-srv example.org --initial-cluster a=http://a:1", "multiple discovery or bootstrap flags are set");
        check("--discovery-token x", "must be set together");
        check("--initial-advertise-peer-urls localhost:2380", "URL scheme must be");
        check("--initial-advertise-peer-urls http://localhost", "does not have the form \"host:port\"");
        check("--heartbeat-interval 0", "--heartbeat-interval must be >0 (set to 0ms)");
        check("--election-timeout 400", "--election-timeout[400ms] should be at least as 5 times as --heartbeat-interval[100ms]");
        check("--election-timeout 60000", "--election-timeout[60000ms] is too long, and should be set less than 50000ms");
        let options = parse("--name b --initial-advertise-peer-urls http://b:2,http://b:1");
        options.check_cluster().unwrap();
        assert_eq!(options.initial_cluster_or_self().unwrap(), "b=http://b:1,b=http://b:2");
        assert!(parse("--initial-cluster-state existing").joins().unwrap());
        assert!(!parse("--strict-reconfig-check=F").strict_reconfig_check);
        assert_eq!(parse("--name a --name b").name, "b", "the last one counts");
        let reads_by_lease = |options: &Options| options.member(1, 1, store::Bootstrap::New(vec![])).unwrap().lease_reads;
        assert!(
            !reads_by_lease(&parse(""))
                && reads_by_lease(&parse("--lease-reads"))
                && reads_by_lease(&file::parse("lease-reads: true").unwrap())
        );
        assert!(!parse("--pre-vote=false").member(1, 1, store::Bootstrap::New(vec![])).unwrap().pre_vote);
        assert!(
            parse("--tls-min-version TLS1.1").tls_limits().is_err() && parse("--self-signed-cert-validity 0").self_signed_days().is_err()
        );
        assert_eq!(parse("--grpc-keepalive-interval 0s").keepalive().unwrap(), None);
        assert_eq!(parse("--max-wals 3 --cert-file=").idle(), ["max-wals"]);
    }

    #[test]
    fn compaction_modes() {
        let check = |line: &str, expected: Result<AutoCompaction, &str>| {
            let found = parse(line).auto_compaction().map_err(|error| error.to_string());
            match (found, expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{line}"),
                (Err(found), Err(expected)) => assert!(found.contains(expected), "{found}"),
                (found, expected) => panic!("{line}: {found:?} instead of {expected:?}"),
            }
        };
        check("", Ok(AutoCompaction::Never));
        check("--auto-compaction-retention 2", Ok(AutoCompaction::Periodic(Duration::from_secs(7200))));
        check("--auto-compaction-retention 5m", Ok(AutoCompaction::Periodic(Duration::from_secs(300))));
        check("--auto-compaction-mode revision --auto-compaction-retention 1000", Ok(AutoCompaction::Revisions(1000)));
        check("--auto-compaction-mode revision --auto-compaction-retention 5m", Err("number of revisions"));
        check("--auto-compaction-mode other --auto-compaction-retention 5", Err("neither"));
        check("--auto-compaction-retention soon", Err("neither hours"));
    }
}
