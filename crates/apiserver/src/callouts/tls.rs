//! Whom a call believes, and who it says it is.

use std::sync::Arc;

use rustls::ClientConfig;

/// Whose word is good for the server's certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Trust {
    /// Authorities in PEM.
    Bundle(Vec<u8>),
    /// Those of the machine.
    System,
    /// Nobody's is needed.
    Anybody,
    /// There is no certificate: the connection is not encrypted.
    Plain,
}

impl Trust {
    pub fn of(bundle: Option<&[u8]>) -> Self {
        bundle.filter(|bundle| !bundle.is_empty()).map_or(Self::System, |bundle| Self::Bundle(bundle.to_vec()))
    }
}

/// A client certificate with its key, in PEM.
#[derive(PartialEq, Eq, Hash)]
pub struct Identity {
    pub certificate: String,
    pub key: String,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Identity")
    }
}

pub fn config(trust: &Trust, identity: Option<&Identity>) -> Result<Arc<ClientConfig>, String> {
    let identity = identity.map(|identity| (identity.certificate.as_str(), identity.key.as_str()));
    let config = match trust {
        Trust::Bundle(bundle) => {
            let pem =
                std::str::from_utf8(bundle).map_err(|_| "unable to load root certificates: the CA bundle is not PEM text".to_owned())?;
            pki::tls::client_config(pem, identity).map_err(|error| format!("unable to load root certificates: {error}"))?
        }
        Trust::Anybody | Trust::Plain => pki::tls::unverified_client_config(identity).map_err(|error| error.to_string())?,
        Trust::System => return outbound::system_tls(identity).map_err(|cause| cause.to_string()),
    };
    Ok(Arc::new(config))
}
