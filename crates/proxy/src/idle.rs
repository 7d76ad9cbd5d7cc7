//! What upstream's kube-proxy knows and this one has no use for: flags and fields of other modes, of Windows, of its log. They are accepted, and named where somebody sets them.

use serde_json::Value;

/// Flags of v1.36 that have no effect here.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Flags {
    #[arg(long, hide = true)]
    config_sync_period: Option<String>,
    #[arg(long, hide = true)]
    ipvs_exclude_cidrs: Option<String>,
    #[arg(long, hide = true)]
    ipvs_min_sync_period: Option<String>,
    #[arg(long, hide = true)]
    ipvs_scheduler: Option<String>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    ipvs_strict_arp: Option<String>,
    #[arg(long, hide = true)]
    ipvs_sync_period: Option<String>,
    #[arg(long, hide = true)]
    ipvs_tcp_timeout: Option<String>,
    #[arg(long, hide = true)]
    ipvs_tcpfin_timeout: Option<String>,
    #[arg(long, hide = true)]
    ipvs_udp_timeout: Option<String>,
    #[arg(long, hide = true)]
    kube_api_burst: Option<String>,
    #[arg(long, hide = true)]
    kube_api_content_type: Option<String>,
    #[arg(long, hide = true)]
    log_flush_frequency: Option<String>,
    #[arg(long, hide = true)]
    log_text_info_buffer_size: Option<String>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    log_text_split_stream: Option<String>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    profiling: Option<String>,
    #[arg(long, hide = true)]
    show_hidden_metrics_for_version: Option<String>,
    #[arg(long, hide = true)]
    vmodule: Option<String>,
}

impl Flags {
    /// The names of those that were given.
    pub fn given(&self) -> Vec<String> {
        let all = [
            ("config-sync-period", &self.config_sync_period),
            ("ipvs-exclude-cidrs", &self.ipvs_exclude_cidrs),
            ("ipvs-min-sync-period", &self.ipvs_min_sync_period),
            ("ipvs-scheduler", &self.ipvs_scheduler),
            ("ipvs-strict-arp", &self.ipvs_strict_arp),
            ("ipvs-sync-period", &self.ipvs_sync_period),
            ("ipvs-tcp-timeout", &self.ipvs_tcp_timeout),
            ("ipvs-tcpfin-timeout", &self.ipvs_tcpfin_timeout),
            ("ipvs-udp-timeout", &self.ipvs_udp_timeout),
            ("kube-api-burst", &self.kube_api_burst),
            ("kube-api-content-type", &self.kube_api_content_type),
            ("log-flush-frequency", &self.log_flush_frequency),
            ("log-text-info-buffer-size", &self.log_text_info_buffer_size),
            ("log-text-split-stream", &self.log_text_split_stream),
            ("profiling", &self.profiling),
            ("show-hidden-metrics-for-version", &self.show_hidden_metrics_for_version),
            ("vmodule", &self.vmodule),
        ];
        all.into_iter().filter(|(_, value)| value.is_some()).map(|(name, _)| format!("--{name}")).collect()
    }
}

/// Fields of KubeProxyConfiguration that act. All others have no effect, those that nobody knows included: upstream passes over them with a warning, too.
const ACTING: &[&str] = &[
    "apiVersion",
    "kind",
    "bindAddress",
    "bindAddressHardFail",
    "clientConnection.kubeconfig",
    "clientConnection.qps",
    "clusterCIDR",
    "conntrack.maxPerCore",
    "conntrack.min",
    "conntrack.tcpBeLiberal",
    "conntrack.tcpCloseWaitTimeout",
    "conntrack.tcpEstablishedTimeout",
    "conntrack.udpStreamTimeout",
    "conntrack.udpTimeout",
    "detectLocal.bridgeInterface",
    "detectLocal.interfaceNamePrefix",
    "detectLocalMode",
    "featureGates",
    "healthzBindAddress",
    "hostnameOverride",
    "iptables.localhostNodePorts",
    "iptables.masqueradeAll",
    "iptables.masqueradeBit",
    "iptables.minSyncPeriod",
    "iptables.syncPeriod",
    "logging.format",
    "logging.verbosity",
    "metricsBindAddress",
    "mode",
    "nftables.masqueradeAll",
    "nftables.masqueradeBit",
    "nftables.minSyncPeriod",
    "nftables.syncPeriod",
    "nodePortAddresses",
    "oomScoreAdj",
];

/// The fields of a file that say something and have no effect. kubeadm writes all that there are, most of them empty.
pub fn fields(file: &Value) -> Vec<String> {
    let mut found = Vec::new();
    walk("", file, &mut found);
    found
}

fn walk(path: &str, value: &Value, found: &mut Vec<String>) {
    let is_empty = match value {
        _ if ACTING.contains(&path) => return,
        Value::Null | Value::Bool(false) => true,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => ["", "0", "0s"].contains(&text.as_str()),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => {
            let name = |key: &str| if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
            return fields.iter().for_each(|(key, value)| walk(&name(key), value, found));
        }
        Value::Bool(true) => false,
    };
    if !is_empty {
        found.push(path.to_owned());
    }
}
