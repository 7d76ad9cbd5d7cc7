//! Why a request failed, in the terms of Go's client.

use std::io;

use http::{Method, Uri};
use rustls::CertificateError;

/// A request that got no usable response. An HTTP error status is a response.
#[derive(Debug, thiserror::Error)]
#[error("{operation} {url:?}: {cause}")]
pub struct Error {
    operation: String,
    url: String,
    pub cause: Cause,
}

impl Error {
    pub(crate) fn new(method: &Method, url: &str, cause: Cause) -> Self {
        let (first, rest) = method.as_str().split_at(1);
        let uri = url.parse::<Uri>().ok();
        let userinfo = uri.as_ref().and_then(|uri| uri.authority()?.as_str().rsplit_once('@'));
        let url = userinfo.map_or_else(|| url.to_owned(), |(userinfo, _)| url.replacen(&format!("{userinfo}@"), "***@", 1));
        Self { operation: format!("{first}{}", rest.to_lowercase()), url, cause }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    #[error("invalid URL: {0}")]
    Url(String),
    #[error("unsupported protocol scheme {0:?}")]
    Scheme(String),
    #[error("dial tcp {address}: {reason}")]
    Dial { address: String, reason: String },
    #[error("proxyconnect tcp: {0}")]
    Proxy(String),
    #[error("{0}")]
    Tls(String),
    #[error("context deadline exceeded")]
    Timeout,
    #[error("stopped after {0} redirects")]
    TooManyRedirects(usize),
    #[error("refusing a redirect from HTTPS to HTTP")]
    InsecureRedirect,
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    #[error("{0}")]
    Transport(String),
}

impl Cause {
    /// The innermost cause: hyper's outer errors only name a phase.
    pub fn of(error: &(dyn std::error::Error + 'static)) -> Self {
        let innermost = std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error);
        if innermost.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_incomplete_message) {
            return Self::Transport("EOF".into());
        }
        innermost.downcast_ref::<Self>().cloned().unwrap_or_else(|| Self::Transport(innermost.to_string()))
    }

    pub(crate) fn of_handshake(error: &io::Error) -> Self {
        let reason = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(reason)) => reason,
            Some(rustls::Error::InvalidMessage(_)) => return Self::Tls("http: server gave HTTP response to HTTPS client".into()),
            _ => return Self::Tls(error.to_string()),
        };
        let reason = match reason {
            // A CA with the same name and another key is another CA.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => "certificate signed by unknown authority".into(),
            CertificateError::Expired | CertificateError::NotValidYet => "certificate has expired or is not yet valid".into(),
            other => other.to_string(),
        };
        Self::Tls(format!("tls: failed to verify certificate: x509: {reason}"))
    }
}

/// A failed connection attempt as Go prints it.
pub fn describe_io(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connect: connection refused".into(),
        io::ErrorKind::HostUnreachable => "connect: no route to host".into(),
        io::ErrorKind::NetworkUnreachable => "connect: network is unreachable".into(),
        io::ErrorKind::TimedOut => "i/o timeout".into(),
        _ => error.to_string(),
    }
}
