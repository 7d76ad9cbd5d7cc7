//! The flags of `etcd grpc-proxy start`, with upstream's names.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::duration;
use pki::tls::Limits;
use tokio_rustls::TlsConnector;

use crate::client::certificate;
use crate::options::TlsFiles;
use crate::proxy::ProxyError;
use crate::proxy::discovery::Addresses;
use crate::server::tls::{Tls, make_certificate};
use crate::{Dial, Error};

/// HTTP/2's maximum. All clients share one connection, and those that stop reading must not exhaust its window.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;

#[derive(clap::Args, Debug)]
#[group(skip)]
pub struct Options {
    #[command(flatten)]
    pub addresses: Addresses,
    /// Additional URL that serves only health and metrics
    #[arg(long)]
    pub metrics_addr: Option<String>,
    /// Refresh the endpoints from the member list at this interval; 0 disables it
    #[arg(long, default_value = "0s", value_parser = duration::parse)]
    pub endpoints_auto_sync_interval: Duration,
    /// Address that the member list reports; if empty, it reports the cluster's members
    #[arg(long, default_value = "127.0.0.1:23790")]
    pub advertise_client_url: String,
    /// Key prefix under which proxies register and find each other
    #[arg(long, default_value = "")]
    pub resolver_prefix: String,
    /// Lifetime of the registration, in seconds
    #[arg(long, default_value_t = 0)]
    pub resolver_ttl: u32,
    /// Prefix added to every key, and hidden from clients
    #[arg(long, default_value = "")]
    pub namespace: String,
    /// Largest key-value request, in bytes
    #[arg(long, default_value_t = 3 << 19)]
    pub max_send_bytes: usize,
    /// Largest key-value or watch response, in bytes
    #[arg(long, default_value_t = i32::MAX as usize)]
    pub max_recv_bytes: usize,
    /// Concurrent streams per client connection
    #[arg(long, default_value_t = u32::MAX)]
    pub max_concurrent_streams: u32,
    /// Never serve a read that is older than an earlier one
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", value_parser = crate::options::switch, action = clap::ArgAction::Set)]
    pub experimental_serializable_ordering: bool,
    /// Log at debug level
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", value_parser = crate::options::switch, action = clap::ArgAction::Set)]
    pub debug: bool,

    /// Ping interval towards the cluster; 0 selects the default
    #[arg(long, default_value = "10s", value_parser = duration::parse)]
    dial_keepalive_time: Duration,
    /// Ping timeout towards the cluster
    #[arg(long, default_value = "20s", value_parser = duration::parse)]
    dial_keepalive_timeout: Duration,
    /// Ping interval towards clients; 0 disables it
    #[arg(long, default_value = "2h", value_parser = duration::parse)]
    grpc_keepalive_interval: Duration,
    /// Ping timeout towards clients
    #[arg(long, default_value = "20s", value_parser = duration::parse)]
    grpc_keepalive_timeout: Duration,

    /// Client certificate for the cluster; its common name must be empty
    #[arg(long, requires = "key")]
    cert: Option<PathBuf>,
    /// Private key of --cert
    #[arg(long, requires = "cert")]
    key: Option<PathBuf>,
    /// CA that verifies the cluster
    #[arg(long)]
    cacert: Option<PathBuf>,
    /// Do not verify the cluster's certificates. Unsafe
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", value_parser = crate::options::switch, action = clap::ArgAction::Set)]
    insecure_skip_tls_verify: bool,

    /// Serving certificate
    #[arg(long)]
    cert_file: Option<PathBuf>,
    /// Private key of --cert-file
    #[arg(long)]
    key_file: Option<PathBuf>,
    /// Require client certificates signed by this CA
    #[arg(long)]
    trusted_ca_file: Option<PathBuf>,
    /// Revocation list for client certificates
    #[arg(long, requires = "trusted_ca_file")]
    client_crl_file: Option<PathBuf>,
    /// Serve with a self-signed certificate
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", value_parser = crate::options::switch, action = clap::ArgAction::Set)]
    auto_tls: bool,
    /// Validity of the self-signed certificate, in years
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(i64).range(1..=100))]
    self_signed_cert_validity: i64,
    /// Directory for the self-signed certificate
    #[arg(long, default_value = "default.proxy")]
    data_dir: PathBuf,
    /// Cipher suites offered to clients, comma-separated
    #[arg(long, default_value = "")]
    listen_cipher_suites: String,
    /// TLS1.2 or TLS1.3
    #[arg(long, default_value = "TLS1.2")]
    tls_min_version: String,
    /// TLS1.2 or TLS1.3
    #[arg(long, default_value = "")]
    tls_max_version: String,

    #[arg(long, hide = true, default_value = "")]
    experimental_leasing_prefix: String,
    #[arg(long, hide = true, value_parser = duration::parse)]
    grpc_keepalive_min_time: Option<Duration>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = crate::options::switch)]
    permit_without_stream: Option<bool>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = crate::options::switch)]
    enable_pprof: Option<bool>,
}

impl Options {
    pub(super) fn validate(&self) -> Result<(), ProxyError> {
        let registers = !self.resolver_prefix.is_empty();
        let errors = [
            (registers && self.resolver_ttl == 0, "resolver-ttl", "must be at least 1 with --resolver-prefix"),
            (!registers && self.resolver_ttl > 0, "resolver-prefix", "is required with --resolver-ttl"),
            (registers && self.advertise_client_url.is_empty(), "advertise-client-url", "is required with --resolver-prefix"),
            (!self.experimental_leasing_prefix.is_empty(), "experimental-leasing-prefix", "key leasing is not supported"),
            (self.cert.is_some() && self.cacert.is_none() && !self.insecure_skip_tls_verify, "cacert", "is required with --cert"),
            (self.max_send_bytes == 0, "max-send-bytes", "must be positive"),
            (self.max_recv_bytes == 0, "max-recv-bytes", "must be positive"),
            (self.max_concurrent_streams == 0, "max-concurrent-streams", "must be positive"),
        ];
        if let Some((_, flag, reason)) = errors.into_iter().find(|(applies, ..)| *applies) {
            return Err(ProxyError::Flag(flag, reason.into()));
        }
        let warnings = [
            (self.grpc_keepalive_min_time.is_some(), "--grpc-keepalive-min-time has no effect: clients may ping at any rate"),
            (self.permit_without_stream == Some(false), "--permit-without-stream=false has no effect: idle connections are pinged too"),
            (self.enable_pprof == Some(true), "--enable-pprof has no effect: there is no Go profiler"),
            (self.insecure_skip_tls_verify, "--insecure-skip-tls-verify: the cluster's certificates are not verified"),
        ];
        warnings.into_iter().filter(|(applies, _)| *applies).for_each(|(_, warning)| tracing::warn!("{warning}"));
        Ok(())
    }

    pub(super) fn dial(&self) -> Dial {
        let default = Dial::default();
        let or = |given: Duration, default| if given.is_zero() { default } else { given };
        let keepalive = (or(self.dial_keepalive_time, default.keepalive.0), or(self.dial_keepalive_timeout, default.keepalive.1));
        Dial { keepalive, connection_window: CONNECTION_WINDOW, ..default }
    }

    pub(super) fn client_keepalive(&self) -> Option<(Duration, Duration)> {
        let (interval, timeout) = (self.grpc_keepalive_interval, self.grpc_keepalive_timeout);
        (!interval.is_zero() && !timeout.is_zero()).then_some((interval, timeout))
    }

    pub(super) fn cluster_tls(&self) -> Result<Option<TlsConnector>, ProxyError> {
        let ca = match &self.cacert {
            _ if self.insecure_skip_tls_verify => None,
            Some(path) => Some(pki::files::read_required(path)?),
            None => return Ok(None),
        };
        let mut identity = None;
        if let (Some(cert), Some(key)) = (&self.cert, &self.key) {
            let name = pki::Certificate::from_pem(&pki::files::read_required(cert)?)?.common_name;
            if !name.is_empty() {
                let reason = format!("cert has non empty Common Name ({name}): every client of the proxy would act as that etcd user");
                return Err(ProxyError::Flag("cert", reason));
            }
            identity = Some(certificate::renewed(cert, key)?);
        }
        let mut config = Limits::default().client_config(ca.as_deref(), identity)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Some(TlsConnector::from(Arc::new(config))))
    }

    pub(super) fn serving_tls(&self) -> Result<Option<Arc<Tls>>, Error> {
        let limits = Limits::new(&self.tls_min_version, &self.tls_max_version, &self.listen_cipher_suites).map_err(Error::Tls)?;
        let files = TlsFiles {
            flags: "--",
            cert: self.cert_file.clone(),
            key: self.key_file.clone(),
            trusted_ca: self.trusted_ca_file.clone(),
            crl: self.client_crl_file.clone(),
            auto: self.auto_tls,
            ..TlsFiles::default()
        };
        let urls = [format!("https://{}", self.addresses.listen_addr)];
        Tls::load(&make_certificate(files, &self.data_dir.join("fixtures/proxy"), &urls, 365 * self.self_signed_cert_validity)?, &limits)
    }
}
