//! `auth-tls-*`: client certificates. The handshake only proves possession of the key. Each request is verified against the CAs of its own
//! route, so that another SNI name or a resumed session cannot bypass them.

use std::sync::{Arc, Weak};

use hashbrown::HashSet;
use http::StatusCode;
use parking_lot::Mutex;
use percent_encoding::utf8_percent_encode;
use pki::Certificate;
use pki::verify::ClientRoots;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate, X509Name};

use super::Pattern;
use super::guards::Scope;
use super::reader::Reader;
use super::template::{COMPONENT, Template};
use crate::exchange::Exchange;
use crate::headers;
use crate::references::{Data, Kind, pem};
use crate::response::{Reply, plain, redirect};

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Off,
    Required,
    Optional,
    OptionalWithoutCa,
}

pub struct ClientAuth {
    mode: Mode,
    /// The CAs and the revoked serial numbers. Without them nothing verifies.
    trust: Option<(ClientRoots, HashSet<String>)>,
    max_intermediates: usize,
    subject: Option<Pattern>,
    error_page: Option<Template>,
    passes_certificate: bool,
}

/// The outcome of a handshake that requested a certificate.
pub struct ClientCertificate {
    server_name: Option<String>,
    chain: Vec<CertificateDer<'static>>,
    subject: String,
    issuer: String,
    verified_by: Mutex<Vec<Weak<ClientAuth>>>,
}

impl ClientCertificate {
    pub fn of(session: &rustls::ServerConnection) -> Self {
        let chain = session.peer_certificates().unwrap_or_default().to_vec();
        let leaf = chain.first().and_then(|der| X509Certificate::from_der(der).ok());
        let (subject, issuer) = leaf.map(|(_, leaf)| (rfc2253(leaf.subject()), rfc2253(leaf.issuer()))).unwrap_or_default();
        Self { server_name: session.server_name().map(str::to_ascii_lowercase), chain, subject, issuer, verified_by: Mutex::default() }
    }
}

impl ClientAuth {
    pub fn parse(reader: &mut Reader<'_>) -> Option<Self> {
        const SECRET: &str = "auth-tls-secret";
        reader.text(SECRET)?;
        let modes = [("on", Mode::Required), ("off", Mode::Off), ("optional", Mode::Optional), ("optional_no_ca", Mode::OptionalWithoutCa)];
        let mode = Some(reader.choice("auth-tls-verify-client", &modes).unwrap_or(Mode::Required)).filter(|mode| *mode != Mode::Off)?;
        let secret = reader.object(SECRET, Kind::Secret, Some(Scope::Host));
        let subject = reader.text("auth-tls-match-cn").map(str::parse::<Pattern>);
        Some(Self {
            mode,
            trust: secret.and_then(|secret| trust(&secret).map_err(|error| reader.close(SECRET, Scope::Host, error)).ok()),
            max_intermediates: reader.parsed::<u8>("auth-tls-verify-depth").unwrap_or(1).into(),
            subject: subject.and_then(|parsed| parsed.map_err(|error| reader.close("auth-tls-match-cn", Scope::Host, error)).ok()),
            error_page: reader.parsed("auth-tls-error-page"),
            passes_certificate: reader.is_set("auth-tls-pass-certificate-to-upstream"),
        })
    }

    /// The response for a request that may not pass.
    pub fn check(self: &Arc<Self>, request: &mut Exchange<'_>) -> Option<Reply> {
        let handshake = request.downstream.certificate.as_ref();
        let handshake = handshake.filter(|found| found.server_name.as_ref().is_none_or(|name| *name == request.host));
        if request.downstream.is_tls && handshake.is_none() {
            return Some(plain(StatusCode::MISDIRECTED_REQUEST, "this host needs its own TLS connection"));
        }
        let presented = handshake.filter(|found| !found.chain.is_empty());
        let verdict = match (presented.map(|certificate| self.verifies(certificate)), self.mode) {
            (Some(true), _) => "SUCCESS",
            (None, Mode::Optional | Mode::OptionalWithoutCa) => "NONE",
            (Some(false), Mode::OptionalWithoutCa) => "FAILED:unable to verify the certificate",
            (None, _) => return Some(self.reject(request, "a client certificate is required")),
            (Some(false), _) => return Some(self.reject(request, "the client certificate is untrusted, expired or revoked")),
        };
        if self.subject.as_ref().is_some_and(|wanted| wanted.matches(presented.map_or("", |found| &found.subject)) != Ok(true)) {
            return Some(plain(StatusCode::FORBIDDEN, "the client certificate's subject is not allowed"));
        }
        let headers = &mut request.head.headers;
        headers::set(headers, "ssl-client-verify", verdict);
        if let Some(ClientCertificate { subject, issuer, chain, .. }) = presented {
            headers::set(headers, "ssl-client-subject-dn", subject);
            headers::set(headers, "ssl-client-issuer-dn", issuer);
            if self.passes_certificate {
                headers::set(headers, "ssl-client-cert", &utf8_percent_encode(&pki::certificate::to_pem(&chain[0]), COMPONENT).to_string());
            }
        }
        None
    }

    fn reject(&self, request: &Exchange<'_>, reason: &str) -> Reply {
        self.error_page
            .as_ref()
            .map_or_else(|| plain(StatusCode::BAD_REQUEST, reason), |page| redirect(StatusCode::FOUND, &page.expand(request)))
    }

    fn verifies(self: &Arc<Self>, certificate: &ClientCertificate) -> bool {
        let (mut known, this) = (certificate.verified_by.lock(), Arc::downgrade(self));
        known.retain(|rules| rules.strong_count() > 0);
        if known.iter().any(|rules| rules.ptr_eq(&this)) {
            return true;
        }
        let Some((roots, revoked)) = &self.trust else { return false };
        let chain = &certificate.chain[..certificate.chain.len().min(1 + self.max_intermediates)];
        let is_valid = roots.verify(chain, base::clock::now()).is_ok()
            && chain.iter().all(|der| Certificate::from_der(der.clone()).is_ok_and(|link| !revoked.contains(&link.serial)));
        known.extend(is_valid.then_some(this));
        is_valid
    }
}

fn trust(secret: &Data) -> pki::Result<(ClientRoots, HashSet<String>)> {
    let roots = ClientRoots::from_pem(pem(secret, "ca.crt")?)?;
    let mut revoked = HashSet::new();
    if let Some(lists) = secret.get("ca.crl").filter(|lists| !lists.is_empty()) {
        // The first list, which may also be DER.
        revoked.extend(pki::certificate::revoked_serials(lists)?);
        for list in CertificateRevocationListDer::pem_slice_iter(lists).skip(1) {
            revoked.extend(pki::certificate::revoked_serials(&list.map_err(|_| pki::Error::Certificate("ca.crl is not PEM".into()))?)?);
        }
    }
    Ok((roots, revoked))
}

/// The form that nginx reports and matches: the most specific part first, and separators in values escaped.
fn rfc2253(name: &X509Name<'_>) -> String {
    let attribute = |attribute: &AttributeTypeAndValue<'_>| {
        let key = match oid2abbrev(attribute.attr_type(), oid_registry()) {
            Ok("Email") => "emailAddress".to_owned(),
            known => known.map_or_else(|_| attribute.attr_type().to_id_string(), str::to_owned),
        };
        let escaped = attribute.as_slice().iter().map(|&byte| match byte {
            b',' | b'+' | b'"' | b'\\' | b'<' | b'>' | b';' => format!("\\{}", char::from(byte)),
            // An escaped `=` keeps another attribute's value from matching `CN=name`.
            b' '..=b'~' if byte != b'=' => char::from(byte).to_string(),
            _ => format!("\\{byte:02X}"),
        });
        format!("{key}={}", escaped.collect::<String>())
    };
    let mut parts: Vec<String> = name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+")).collect();
    parts.reverse();
    parts.join(",")
}
