//! Flags. `file` is the configuration file, `policy` the one of earlier versions, `profiles` makes profiles of them, `arguments` reads what plugins are told.

mod arguments;
mod file;
mod policy;
mod profiles;

use std::path::PathBuf;
use std::time::Duration;

use api::features::Features;
use api::release::Release;
use base::flags::{Flags, Further, Table};
use client::LeaderOptions;
use serve::flags::CertificateFiles;

pub use self::file::{ConfigFile, ExtenderFile};
use crate::SchedulerError;

pub const DEFAULT_SCHEDULER_NAME: &str = "default-scheduler";

/// Flags of upstream that mean nothing here.
#[derive(Clone, Debug, Default)]
pub struct Taken;

impl Table for Taken {
    const IGNORED: &[Flags] = &[
        serve::flags::IGNORED,
        &[("kube-api-qps", &[], "the API server does its own rate limiting"), ("master", &[""], "the API server is that of --kubeconfig")],
    ];
    const REFUSED: &[Flags] =
        &[serve::flags::REFUSED, &[("write-config-to", &[""], "the configuration is not written: docs/reference/scheduler.md shows one")]];
}

/// kube-scheduler's flags.
#[derive(clap::Args, Clone, Debug)]
pub struct Options {
    #[command(flatten)]
    pub command_line: serve::CommandLine<Options>,
    /// Configuration file; its values take precedence over flags
    #[arg(long)]
    pub config: Option<PathBuf>,
    /// Legacy scheduler Policy file (before v1.23); the equivalent --config file is logged
    #[arg(long, conflicts_with = "config")]
    pub policy_config_file: Option<PathBuf>,
    /// kubeconfig file with the API server and the scheduler's credentials
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
    /// Address to serve health and metrics on
    #[arg(long, default_value = "0.0.0.0")]
    pub bind_address: std::net::IpAddr,
    /// Port to serve health and metrics on; 0 serves none
    #[arg(long, default_value_t = 10259)]
    pub secure_port: u16,
    #[command(flatten)]
    pub certificate: CertificateFiles,
    /// Use leader election, so that only one scheduler is active
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub leader_elect: bool,
    #[arg(long, default_value = "15s", value_parser = base::duration::parse)]
    pub leader_elect_lease_duration: Duration,
    #[arg(long, default_value = "10s", value_parser = base::duration::parse)]
    pub leader_elect_renew_deadline: Duration,
    #[arg(long, default_value = "2s", value_parser = base::duration::parse)]
    pub leader_elect_retry_period: Duration,
    #[arg(long, default_value = "leases", value_parser = ["leases"])]
    pub leader_elect_resource_lock: String,
    #[arg(long, default_value = "kube-scheduler")]
    pub leader_elect_resource_name: String,
    #[arg(long, default_value = "kube-system")]
    pub leader_elect_resource_namespace: String,
    /// Maximum time an unschedulable pod waits before it is retried
    #[arg(long, default_value = "5m", value_parser = base::duration::parse)]
    pub pod_max_in_unschedulable_pods_duration: Duration,
    /// Kubernetes release whose behaviour and feature gates to use
    #[arg(long, value_parser = Release::emulated, default_value_t)]
    pub emulated_version: Release,
    /// Feature gates: NAME=true,...
    #[arg(long, value_delimiter = ',')]
    pub feature_gates: Vec<String>,
    #[command(flatten)]
    pub log: base::logging::LogOptions,
    #[command(flatten)]
    pub further: Further<Taken>,
}

impl Default for Options {
    /// What the command line gives without flags.
    fn default() -> Self {
        use clap::{Args, Command, FromArgMatches};
        let matches = Self::augment_args(Command::new("kube-scheduler")).get_matches_from(["kube-scheduler"]);
        Self::from_arg_matches(&matches).expect("every flag has a default or is optional")
    }
}

impl Options {
    /// With what the configuration file says about the process as a whole.
    pub fn resolve(mut self) -> Result<Self, SchedulerError> {
        self.further.check().map_err(SchedulerError::Config)?;
        self.features()?;
        let mut idle = self.further.ignored();
        if self.config.is_some() {
            let file = self.file()?;
            file.leader_election.apply(&mut self)?;
            let kubeconfig = file.client_connection.kubeconfig.clone();
            self.kubeconfig = kubeconfig.filter(|path| !path.as_os_str().is_empty()).or(self.kubeconfig);
            idle.extend(file.without_effect());
        }
        if !idle.is_empty() {
            tracing::info!(names = idle.join(", "), "these flags and fields of the configuration file have no effect here");
        }
        Ok(self)
    }

    pub fn features(&self) -> Result<Features, SchedulerError> {
        Features::parse(self.emulated_version, &self.feature_gates).map_err(|why| SchedulerError::Config(format!("--feature-gates: {why}")))
    }

    /// For `/flagz`, `/statusz` and the feature metrics. Invalid gates are reported at startup, not here.
    pub fn diagnostics(&self) -> serve::Diagnostics {
        serve::Diagnostics::new("kube-scheduler", self.features().unwrap_or_default(), self.command_line.flags())
    }

    /// What plugins are there and what they are told.
    pub fn file(&self) -> Result<ConfigFile, SchedulerError> {
        match (&self.config, &self.policy_config_file) {
            (Some(path), _) => ConfigFile::read(path),
            (None, Some(path)) => policy::read(path),
            (None, None) => Ok(ConfigFile::default()),
        }
    }

    pub fn leader(&self, identity: &str) -> LeaderOptions {
        LeaderOptions {
            lease_duration: self.leader_elect_lease_duration,
            renew_deadline: self.leader_elect_renew_deadline,
            retry_period: self.leader_elect_retry_period,
            ..LeaderOptions::new(&self.leader_elect_resource_namespace, &self.leader_elect_resource_name, identity)
        }
    }
}

#[cfg(test)]
mod tests;
