//! The flags that upstream's components have in common for their health and metrics endpoints, their log and their metrics.

use std::path::PathBuf;

use base::flags::Flags;

/// The certificate of the endpoints; one is made at start where there is none.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct CertificateFiles {
    #[arg(long, requires = "tls_private_key_file")]
    pub tls_cert_file: Option<PathBuf>,
    #[arg(long, requires = "tls_cert_file")]
    pub tls_private_key_file: Option<PathBuf>,
    /// CA bundle that authenticates client certificates for /metrics
    #[arg(long)]
    pub client_ca_file: Option<PathBuf>,
}

const ASKED: &str = "metrics requests are authorized by the API server of --kubeconfig";
const TOKENS: &str = "metrics clients authenticate with a token or a client certificate";
const AT_ONCE: &str = "logs are unbuffered";
const VARIABLE: &str = "the variable OXIKUBE_LOG sets the log level";

pub const IGNORED: Flags = &[
    ("allow-metric-labels", &[], "metrics have all their labels"),
    ("allow-metric-labels-manifest", &[], "metrics have all their labels"),
    ("authentication-kubeconfig", &[], ASKED),
    ("authentication-skip-lookup", &["false"], ASKED),
    ("authentication-token-webhook-cache-ttl", &[], ASKED),
    ("authentication-tolerate-lookup-failure", &[], ASKED),
    ("authorization-always-allow-paths", &["/healthz,/readyz,/livez"], "health endpoints are public; metrics require authorization"),
    ("authorization-kubeconfig", &[], ASKED),
    ("authorization-webhook-cache-authorized-ttl", &[], ASKED),
    ("authorization-webhook-cache-unauthorized-ttl", &[], ASKED),
    ("cert-dir", &[""], "without --tls-cert-file a certificate is generated at each start"),
    ("contention-profiling", &["false"], "there is no profiling"),
    ("disable-http2-serving", &["true"], "the endpoints use HTTP/1.1"),
    ("disabled-metrics", &[], "all metrics are served"),
    ("http2-max-streams-per-connection", &["0"], "the endpoints use HTTP/1.1"),
    ("kube-api-burst", &[], "the API server does its own rate limiting"),
    ("kube-api-content-type", &[], "components use JSON"),
    ("log-flush-frequency", &[], AT_ONCE),
    ("log-json-info-buffer-size", &["0"], AT_ONCE),
    ("log-json-split-stream", &["false"], "the log is one stream"),
    ("log-text-info-buffer-size", &["0"], AT_ONCE),
    ("log-text-split-stream", &["false"], "the log is one stream"),
    ("permit-address-sharing", &["true"], "addresses are always shared"),
    ("permit-port-sharing", &["false"], "ports are never shared"),
    ("profiling", &["false"], "there is no profiling"),
    ("requestheader-allowed-names", &[], TOKENS),
    ("requestheader-client-ca-file", &[], TOKENS),
    ("requestheader-extra-headers-prefix", &[], TOKENS),
    ("requestheader-group-headers", &[], TOKENS),
    ("requestheader-uid-headers", &[], TOKENS),
    ("requestheader-username-headers", &[], TOKENS),
    ("show-hidden-metrics-for-version", &[], "no metric is hidden"),
    ("tls-cipher-suites", &[], "only secure TLS 1.2 and 1.3 cipher suites are enabled"),
    ("tls-min-version", &["VersionTLS12"], "TLS 1.2 is the oldest version"),
    ("vmodule", &[""], VARIABLE),
];

pub const REFUSED: Flags = &[("tls-sni-cert-key", &[], "the endpoints have one certificate, that of --tls-cert-file")];
