//! The configuration file: kubescheduler.config.k8s.io/v1 KubeSchedulerConfiguration, with upstream's names, defaults and limits.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use super::Options;
use crate::SchedulerError;

/// What the file may say; unknown fields are errors, as upstream decodes strictly.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ConfigFile {
    api_version: String,
    kind: String,
    parallelism: Option<i32>,
    pub leader_election: LeaderElection,
    pub client_connection: ClientConnection,
    enable_profiling: Option<bool>,
    enable_contention_profiling: Option<bool>,
    delay_cache_until_active: Option<bool>,
    pub percentage_of_nodes_to_score: Option<i32>,
    pod_initial_backoff_seconds: Option<i64>,
    pod_max_backoff_seconds: Option<i64>,
    pub profiles: Vec<ProfileFile>,
    pub extenders: Vec<ExtenderFile>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct LeaderElection {
    pub leader_elect: Option<bool>,
    lease_duration: Option<String>,
    renew_deadline: Option<String>,
    retry_period: Option<String>,
    resource_lock: Option<String>,
    resource_name: Option<String>,
    resource_namespace: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ClientConnection {
    pub kubeconfig: Option<PathBuf>,
    accept_content_types: Option<String>,
    content_type: Option<String>,
    qps: Option<f32>,
    burst: Option<i32>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ProfileFile {
    pub scheduler_name: Option<String>,
    pub percentage_of_nodes_to_score: Option<i32>,
    pub plugins: PluginsFile,
    pub plugin_config: Vec<PluginConfig>,
}

/// Which plugins each extension point has. `multiPoint` speaks of all points of a plugin.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PluginsFile {
    pub multi_point: PluginSet,
    pub pre_enqueue: PluginSet,
    pub queue_sort: PluginSet,
    pub pre_filter: PluginSet,
    pub filter: PluginSet,
    pub post_filter: PluginSet,
    pub pre_score: PluginSet,
    pub score: PluginSet,
    pub reserve: PluginSet,
    pub permit: PluginSet,
    pub pre_bind: PluginSet,
    pub bind: PluginSet,
    pub post_bind: PluginSet,
    pub placement_generate: PluginSet,
    pub placement_score: PluginSet,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PluginSet {
    pub enabled: Vec<PluginName>,
    pub disabled: Vec<PluginName>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PluginName {
    pub name: String,
    pub weight: Option<i64>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PluginConfig {
    pub name: String,
    pub args: Value,
}

/// A program that is asked over HTTP.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ExtenderFile {
    pub url_prefix: String,
    pub filter_verb: String,
    pub preempt_verb: String,
    pub prioritize_verb: String,
    pub bind_verb: String,
    pub weight: i64,
    #[serde(rename = "enableHTTPS")]
    pub enable_https: bool,
    pub tls_config: Option<ExtenderTls>,
    pub http_timeout: Option<String>,
    /// It knows the nodes: names are enough.
    pub node_cache_capable: bool,
    pub managed_resources: Vec<ManagedResource>,
    /// Scheduling goes on without it when it fails.
    pub ignorable: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ManagedResource {
    pub name: String,
    pub ignored_by_scheduler: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ExtenderTls {
    pub insecure: bool,
    pub server_name: Option<String>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
    /// Base64 of PEM, as the other two.
    pub cert_data: Option<String>,
    pub key_data: Option<String>,
    pub ca_data: Option<String>,
}

impl LeaderElection {
    /// What the file says goes before the flags.
    pub fn apply(&self, options: &mut Options) -> Result<(), SchedulerError> {
        let time = |field: &str, text: &Option<String>, flag: &mut Duration| -> Result<(), SchedulerError> {
            let Some(text) = text.as_deref().filter(|text| !text.is_empty()) else { return Ok(()) };
            *flag = base::duration::parse(text).map_err(|why| SchedulerError::Config(format!("leaderElection.{field}: {why}")))?;
            Ok(())
        };
        time("leaseDuration", &self.lease_duration, &mut options.leader_elect_lease_duration)?;
        time("renewDeadline", &self.renew_deadline, &mut options.leader_elect_renew_deadline)?;
        time("retryPeriod", &self.retry_period, &mut options.leader_elect_retry_period)?;
        if let Some(lock) = self.resource_lock.as_deref().filter(|lock| !["", "leases"].contains(lock)) {
            return Err(SchedulerError::Config(format!(
                "leaderElection.resourceLock: Invalid value: {lock:?}: resourceLock value must be \"leases\""
            )));
        }
        options.leader_elect = self.leader_elect.unwrap_or(options.leader_elect);
        let told = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        if let Some(name) = told(&self.resource_name) {
            options.leader_elect_resource_name = name;
        }
        if let Some(namespace) = told(&self.resource_namespace) {
            options.leader_elect_resource_namespace = namespace;
        }
        Ok(())
    }
}

impl ConfigFile {
    pub fn read(path: &Path) -> Result<Self, SchedulerError> {
        let text = std::fs::read_to_string(path).map_err(|source| SchedulerError::Read { path: path.display().to_string(), source })?;
        Self::parse(&text)
    }

    pub fn parse(text: &str) -> Result<Self, SchedulerError> {
        let file: Self = yaml::read(text).map_err(SchedulerError::Config)?;
        if file.api_version != "kubescheduler.config.k8s.io/v1" || file.kind != "KubeSchedulerConfiguration" {
            return Err(SchedulerError::Config(format!(
                "apiVersion {:?}, kind {:?}: wanted kubescheduler.config.k8s.io/v1, KubeSchedulerConfiguration",
                file.api_version, file.kind
            )));
        }
        file.validate()?;
        Ok(file)
    }

    fn validate(&self) -> Result<(), SchedulerError> {
        let fault = |field: &str, value: i64, why: &str| Err(SchedulerError::Config(format!("{field}: Invalid value: {value}: {why}")));
        if self.parallelism.is_some_and(|count| count <= 0) {
            return fault("parallelism", i64::from(self.parallelism.unwrap_or_default()), "should be an integer value greater than zero");
        }
        let shares = self.profiles.iter().map(|profile| profile.percentage_of_nodes_to_score).chain([self.percentage_of_nodes_to_score]);
        if let Some(share) = shares.flatten().find(|share| !(0..=100).contains(share)) {
            return fault("percentageOfNodesToScore", i64::from(share), "not in valid range [0-100]");
        }
        let (initial, max) = (self.pod_initial_backoff_seconds.unwrap_or(1), self.pod_max_backoff_seconds.unwrap_or(10));
        if initial <= 0 {
            return fault("podInitialBackoffSeconds", initial, "must be greater than 0");
        }
        if max < initial {
            return fault("podMaxBackoffSeconds", max, "must be greater than or equal to PodInitialBackoffSeconds");
        }
        Ok(())
    }

    pub fn initial_backoff(&self) -> Duration {
        Duration::from_secs(self.pod_initial_backoff_seconds.unwrap_or(1).unsigned_abs())
    }

    pub fn max_backoff(&self) -> Duration {
        Duration::from_secs(self.pod_max_backoff_seconds.unwrap_or(10).unsigned_abs())
    }

    /// Fields that are set and change nothing: a placement takes one thread, groups have a fixed order of their places, and the API server protects itself.
    pub fn without_effect(&self) -> Vec<&'static str> {
        let connection = &self.client_connection;
        let scores = |profile: &ProfileFile| {
            !profile.plugins.placement_score.enabled.is_empty() || !profile.plugins.placement_score.disabled.is_empty()
        };
        let set = [
            ("parallelism", self.parallelism.is_some()),
            ("profiles.plugins.placementScore", self.profiles.iter().any(scores)),
            ("enableProfiling", self.enable_profiling == Some(true)),
            ("enableContentionProfiling", self.enable_contention_profiling == Some(true)),
            ("delayCacheUntilActive", self.delay_cache_until_active == Some(true)),
            ("clientConnection.acceptContentTypes", connection.accept_content_types.as_deref().is_some_and(|types| !types.is_empty())),
            ("clientConnection.contentType", connection.content_type.as_deref().is_some_and(|kind| !kind.is_empty())),
            ("clientConnection.qps", connection.qps.is_some()),
            ("clientConnection.burst", connection.burst.is_some()),
        ];
        set.into_iter().filter(|(_, is_set)| *is_set).map(|(field, _)| field).collect()
    }
}
