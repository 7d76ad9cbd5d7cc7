//! The settings of a KubeletConfiguration that act, in their types. Which there are, their flags and defaults are in `fields.rs`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use api::core::v1::Taint;
use base::logging::Format;
use serde::de::{Deserialize, Deserializer, Error};
use serde_json::Value;

use super::ConfigError;
use super::fields::FIELDS;
use super::given::Given;
use crate::shutdown::Stage;

#[derive(Clone, Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KubeletConfiguration {
    #[serde(deserialize_with = "given")]
    pub static_pod_path: Option<PathBuf>,
    #[serde(rename = "staticPodURL")]
    pub static_pod_url: String,
    #[serde(rename = "staticPodURLHeader")]
    pub static_pod_url_header: BTreeMap<String, Vec<String>>,
    #[serde(deserialize_with = "duration")]
    pub http_check_frequency: Duration,
    #[serde(deserialize_with = "duration")]
    pub sync_frequency: Duration,
    #[serde(deserialize_with = "duration")]
    pub file_check_frequency: Duration,
    pub address: IpAddr,
    pub port: u16,
    #[serde(deserialize_with = "given")]
    pub tls_cert_file: Option<PathBuf>,
    #[serde(deserialize_with = "given")]
    pub tls_private_key_file: Option<PathBuf>,
    pub tls_cipher_suites: Vec<String>,
    pub tls_min_version: String,
    pub read_only_port: u16,
    pub image_pull_credentials_verification_policy: String,
    pub preloaded_images_verification_allowlist: Vec<String>,
    pub rotate_certificates: bool,
    #[serde(rename = "serverTLSBootstrap")]
    pub server_tls_bootstrap: bool,
    pub authentication: Authentication,
    pub authorization: Authorization,
    #[serde(rename = "registryPullQPS")]
    pub registry_pull_qps: u32,
    pub registry_burst: u32,
    pub enable_debugging_handlers: bool,
    pub healthz_port: u16,
    pub healthz_bind_address: IpAddr,
    pub oom_score_adj: i32,
    pub cluster_domain: String,
    #[serde(rename = "clusterDNS")]
    pub cluster_dns: Vec<String>,
    #[serde(deserialize_with = "duration")]
    pub node_status_update_frequency: Duration,
    #[serde(deserialize_with = "duration")]
    pub node_status_report_frequency: Duration,
    pub node_lease_duration_seconds: i32,
    #[serde(rename = "imageMinimumGCAge", deserialize_with = "duration")]
    pub image_minimum_gc_age: Duration,
    #[serde(rename = "imageMaximumGCAge", deserialize_with = "duration")]
    pub image_maximum_gc_age: Duration,
    #[serde(rename = "imageGCHighThresholdPercent")]
    pub image_gc_high_threshold_percent: i32,
    #[serde(rename = "imageGCLowThresholdPercent")]
    pub image_gc_low_threshold_percent: i32,
    pub cgroup_root: String,
    #[serde(rename = "cgroupsPerQOS")]
    pub cgroups_per_qos: bool,
    pub cgroup_driver: String,
    pub cpu_manager_policy: CpuPolicy,
    pub cpu_manager_policy_options: BTreeMap<String, String>,
    #[serde(deserialize_with = "duration")]
    pub cpu_manager_reconcile_period: Duration,
    #[serde(rename = "reservedSystemCPUs")]
    pub reserved_system_cpus: String,
    #[serde(deserialize_with = "duration")]
    pub runtime_request_timeout: Duration,
    pub max_pods: i64,
    #[serde(rename = "podCIDR")]
    pub pod_cidr: String,
    pub pod_pids_limit: i64,
    pub resolv_conf: Option<PathBuf>,
    #[serde(rename = "cpuCFSQuota")]
    pub cpu_cfs_quota: bool,
    #[serde(rename = "cpuCFSQuotaPeriod", deserialize_with = "duration")]
    pub cpu_cfs_quota_period: Duration,
    #[serde(rename = "singleProcessOOMKill")]
    pub single_process_oom_kill: bool,
    pub node_status_max_images: i64,
    pub serialize_image_pulls: bool,
    pub max_parallel_image_pulls: Option<usize>,
    pub eviction_hard: BTreeMap<String, String>,
    pub eviction_soft: BTreeMap<String, String>,
    pub eviction_soft_grace_period: BTreeMap<String, String>,
    #[serde(deserialize_with = "duration")]
    pub eviction_pressure_transition_period: Duration,
    pub eviction_max_pod_grace_period: i64,
    pub eviction_minimum_reclaim: BTreeMap<String, String>,
    pub pods_per_core: i64,
    pub protect_kernel_defaults: bool,
    pub feature_gates: BTreeMap<String, bool>,
    pub fail_swap_on: bool,
    pub memory_swap: MemorySwap,
    #[serde(deserialize_with = "bytes")]
    pub container_log_max_size: u64,
    pub container_log_max_files: u32,
    #[serde(deserialize_with = "duration")]
    pub container_log_monitor_interval: Duration,
    pub system_reserved: BTreeMap<String, String>,
    pub kube_reserved: BTreeMap<String, String>,
    pub system_reserved_cgroup: String,
    pub kube_reserved_cgroup: String,
    pub enforce_node_allocatable: Vec<Enforced>,
    pub allowed_unsafe_sysctls: Vec<String>,
    #[serde(rename = "providerID", deserialize_with = "given")]
    pub provider_id: Option<String>,
    pub logging: Logging,
    pub enable_system_log_handler: bool,
    pub enable_system_log_query: bool,
    #[serde(deserialize_with = "duration")]
    pub shutdown_grace_period: Duration,
    #[serde(deserialize_with = "duration")]
    pub shutdown_grace_period_critical_pods: Duration,
    pub shutdown_grace_period_by_pod_priority: Option<Vec<Stage>>,
    pub crash_loop_back_off: CrashLoopBackOff,
    pub seccomp_default: bool,
    pub register_with_taints: Vec<Taint>,
    pub register_node: bool,
    pub local_storage_capacity_isolation: bool,
    pub container_runtime_endpoint: String,
    pub image_service_endpoint: String,
    #[serde(rename = "failCgroupV1")]
    pub fail_cgroup_v1: bool,
    pub pod_logs_dir: PathBuf,
    pub memory_manager_policy: MemoryPolicy,
    pub reserved_memory: Vec<crate::memory::Reservation>,
    pub topology_manager_policy: TopologyPolicy,
    pub topology_manager_scope: String,
    pub topology_manager_policy_options: BTreeMap<String, String>,
    pub memory_throttling_factor: Option<f64>,
    pub memory_reservation_policy: ReservationPolicy,
    pub tracing: Option<serve::traces::Configuration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
pub enum MemoryPolicy {
    None,
    Static,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TopologyPolicy {
    None,
    BestEffort,
    Restricted,
    SingleNumaNode,
}

/// How memory requests are protected from reclaim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
pub enum ReservationPolicy {
    None,
    /// `memory.min` for Guaranteed pods, `memory.low` for Burstable ones.
    TieredReservation,
    /// `memory.min` for all, as in the releases without this setting.
    #[serde(skip)]
    Hard,
}

#[derive(Clone, Copy, Debug, Default, serde::Deserialize)]
pub struct Logging {
    #[serde(deserialize_with = "given")]
    pub format: Option<Format>,
    pub verbosity: u32,
}

#[derive(Clone, Debug, serde::Deserialize)]
pub struct Authentication {
    pub x509: X509,
    pub webhook: TokenReviews,
    pub anonymous: Anonymous,
}

#[derive(Clone, Debug, serde::Deserialize)]
pub struct X509 {
    #[serde(rename = "clientCAFile", deserialize_with = "given")]
    pub client_ca_file: Option<PathBuf>,
}

#[derive(Clone, Debug, serde::Deserialize)]
pub struct TokenReviews {
    pub enabled: bool,
    #[serde(rename = "cacheTTL", deserialize_with = "duration")]
    pub cache_ttl: Duration,
}

#[derive(Clone, Debug, serde::Deserialize)]
pub struct Anonymous {
    pub enabled: bool,
}

#[derive(Clone, Debug, serde::Deserialize)]
pub struct Authorization {
    pub mode: Mode,
    pub webhook: AccessReviews,
}

/// Whether containers can have CPUs for themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CpuPolicy {
    None,
    Static,
}

#[derive(Clone, Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemorySwap {
    pub swap_behavior: SwapBehavior,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
pub enum SwapBehavior {
    NoSwap,
    LimitedSwap,
}

/// What the kernel keeps within its bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Enforced {
    None,
    Pods,
    SystemReserved,
    SystemReservedCompressible,
    KubeReserved,
    KubeReservedCompressible,
}

impl Enforced {
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Pods => "pods",
            Self::SystemReserved => "system-reserved",
            Self::SystemReservedCompressible => "system-reserved-compressible",
            Self::KubeReserved => "kube-reserved",
            Self::KubeReservedCompressible => "kube-reserved-compressible",
        }
    }

    /// The bound that is this one and more.
    pub fn whole(self) -> Option<Self> {
        match self {
            Self::SystemReservedCompressible => Some(Self::SystemReserved),
            Self::KubeReservedCompressible => Some(Self::KubeReserved),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
pub enum Mode {
    AlwaysAllow,
    Webhook,
}

#[derive(Clone, Debug, serde::Deserialize)]
pub struct AccessReviews {
    #[serde(rename = "cacheAuthorizedTTL", deserialize_with = "duration")]
    pub allowed_ttl: Duration,
    #[serde(rename = "cacheUnauthorizedTTL", deserialize_with = "duration")]
    pub denied_ttl: Duration,
}

#[derive(Clone, Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CrashLoopBackOff {
    #[serde(deserialize_with = "duration")]
    pub max_container_restart_period: Duration,
}

fn duration<'de, D: Deserializer<'de>>(value: D) -> Result<Duration, D::Error> {
    base::duration::parse(&String::deserialize(value)?).map_err(D::Error::custom)
}

/// An empty text is none.
fn given<'de, D: Deserializer<'de>, T: FromStr<Err: std::fmt::Display>>(value: D) -> Result<Option<T>, D::Error> {
    let text = String::deserialize(value)?;
    (!text.is_empty()).then(|| text.parse().map_err(D::Error::custom)).transpose()
}

fn bytes<'de, D: Deserializer<'de>>(value: D) -> Result<u64, D::Error> {
    let text = String::deserialize(value)?;
    let amount = api::quantity::parse(&text).map_err(D::Error::custom)?;
    u64::try_from(amount.value()).map_err(|_| D::Error::custom(format!("{text:?} must not be negative")))
}

/// Of a whole configuration, with its defaults. The error names the field.
pub fn decode(whole: &Value) -> Result<KubeletConfiguration, ConfigError> {
    let failed = |error: serde_json::Error| {
        let alone = |name: &&str| {
            let mut only = Given::default().whole(&Given::default());
            let path = format!("/{}", name.replace('.', "/"));
            if let (Some(place), Some(value)) = (only.pointer_mut(&path), whole.pointer(&path)) {
                *place = value.clone();
            }
            KubeletConfiguration::deserialize(&only).is_err()
        };
        let name = FIELDS.iter().map(|field| field.name).find(alone).unwrap_or_default();
        ConfigError::Invalid(format!("{name}: {error}"))
    };
    KubeletConfiguration::deserialize(whole).map_err(failed)
}
