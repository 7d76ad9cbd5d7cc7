//! The host's trust store.

use std::sync::{Arc, LazyLock};

use rustls::ClientConfig;

use crate::Cause;

/// The system's CA certificates in DER, read once per process as in Go.
pub fn system_roots() -> &'static [Vec<u8>] {
    static ROOTS: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
        let found = rustls_native_certs::load_native_certs();
        for error in &found.errors {
            tracing::warn!(%error, "cannot read a system CA certificate; servers signed by it are not trusted");
        }
        found.certs.iter().map(|certificate| certificate.to_vec()).collect()
    });
    &ROOTS
}

/// Trusts the system's CAs. `identity` is a client certificate and its key, in PEM.
pub fn system_tls(identity: Option<(&str, &str)>) -> Result<Arc<ClientConfig>, Cause> {
    let verifier = pki::tls::server_verifier(system_roots()).map_err(|error| Cause::Tls(format!("the system CAs: {error}")))?;
    let mut config = pki::tls::unverified_client_config(identity).map_err(|error| Cause::Tls(error.to_string()))?;
    config.dangerous().set_certificate_verifier(verifier);
    Ok(Arc::new(config))
}

/// Loaded on the first HTTPS connection, so that plain HTTP works on a host without a trust store.
pub(crate) static DEFAULT: LazyLock<Result<Arc<ClientConfig>, Cause>> = LazyLock::new(|| system_tls(None));
