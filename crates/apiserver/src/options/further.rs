//! Upstream's other flags: those that mean nothing here are taken, which the log says, and those that ask for what is not there stop the start.
//! docs/reference/kube-apiserver.md lists them.

use base::flags::{Flags, Table};

/// Name, the values that ask for nothing, and why others have no effect.
pub const IGNORED: Flags = &[
    ("allow-metric-labels", &[], "metrics have all their labels"),
    ("allow-metric-labels-manifest", &[], "metrics have all their labels"),
    ("apiserver-count", &[], "API servers discover each other automatically"),
    ("contention-profiling", &["false"], "there is no profiling"),
    ("coordinated-leadership-lease-duration", &[], "the controller manager coordinates leader elections"),
    ("coordinated-leadership-renew-deadline", &[], "the controller manager coordinates leader elections"),
    ("coordinated-leadership-retry-period", &[], "the controller manager coordinates leader elections"),
    ("debug-socket-path", &[""], "there is no profiling"),
    ("default-watch-cache-size", &[], "the cache keeps as much history as its watches need"),
    ("delete-collection-workers", &[], "the objects of a collection are deleted together"),
    ("disabled-metrics", &[], "all metrics are served"),
    ("emulation-forward-compatible", &["false"], "only the APIs of the emulated version are served"),
    ("enable-aggregator-routing", &[], "aggregated API servers are always reached by their endpoint IPs"),
    ("enable-logs-handler", &["false"], "the files of the host are not served"),
    ("etcd-count-metric-poll-period", &[], "nothing has to be counted in the datastore"),
    ("etcd-db-metric-poll-interval", &[], "the datastore has metrics of its own"),
    ("etcd-healthcheck-timeout", &[], "the datastore connection is monitored continuously"),
    ("kubelet-timeout", &[], "the kubelet connection timeout is 10 s"),
    ("lease-reuse-duration-seconds", &["60"], "events share a lease for 60 s"),
    ("livez-grace-period", &[], "the server listens when it is live"),
    ("log-flush-frequency", &[], "logs are unbuffered"),
    ("log-json-info-buffer-size", &[], "logs are unbuffered"),
    ("log-json-split-stream", &["false"], "the log is one stream"),
    ("log-text-info-buffer-size", &[], "logs are unbuffered"),
    ("log-text-split-stream", &["false"], "the log is one stream"),
    ("min-compatibility-version", &[], "storage versions follow --emulated-version"),
    ("permit-address-sharing", &["true"], "addresses are always shared"),
    ("runtime-config-emulation-forward-compatible", &["false"], "only the APIs of the emulated version are served"),
    ("service-account-lookup", &["true"], "the service account of a token is always looked up"),
    ("show-hidden-metrics-for-version", &[], "no metric is hidden"),
    ("shutdown-send-retry-after", &["false"], "the server accepts no connections during shutdown"),
    ("shutdown-watch-termination-grace-period", &[], "watches are closed immediately"),
    ("storage-initialization-timeout", &[], "the server listens when its cache is loaded"),
    ("vmodule", &[], "the variable OXIKUBE_LOG sets the log level"),
    ("watch-cache", &["true"], "the cache is always on"),
    ("watch-cache-sizes", &[], "the cache keeps as much history as its watches need"),
];

/// Name, the values that may be given, and why others stop the start.
pub const REFUSED: Flags = &[
    ("admission-control", &[], "use --enable-admission-plugins and --disable-admission-plugins"),
    ("storage-backend", &["", "etcd3"], "allowed values: etcd3"),
];

#[derive(Clone, Debug, Default)]
pub struct Taken;

impl Table for Taken {
    const IGNORED: &[Flags] = &[IGNORED];
    const REFUSED: &[Flags] = &[REFUSED];
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_flag_is_described() {
        let page = include_str!("../../../../docs/reference/kube-apiserver.md");
        let missing: Vec<_> =
            IGNORED.iter().chain(REFUSED).filter(|(name, _, why)| !page.contains(&format!("| `--{name}` | {why}"))).collect();
        assert!(missing.is_empty(), "docs/reference/kube-apiserver.md lacks {missing:?}");
    }
}
