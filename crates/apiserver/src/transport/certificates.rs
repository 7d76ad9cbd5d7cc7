//! The certificates of the server: one for all, and others for clients that ask for certain names (`--tls-sni-cert-key`).

use std::sync::Arc;

use pki::certificate::Certificate;
use pki::tls::ServingCertificate;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

#[derive(Debug)]
pub struct Certificates {
    usual: Arc<ServingCertificate>,
    /// Names in small letters, perhaps with `*.` before them; the exact ones first.
    named: Vec<(String, Arc<ServingCertificate>)>,
}

impl Certificates {
    pub fn new(usual: Arc<ServingCertificate>, others: &[String]) -> Result<Self, String> {
        let mut named = Vec::new();
        for pair in others {
            let (files, names) = pair.split_once(':').unwrap_or((pair, ""));
            let wrong = |cause: String| format!("--tls-sni-cert-key {pair}: {cause}");
            let (certificate, key) =
                files.split_once(',').ok_or_else(|| wrong("expected comma separated certificate and key file paths".into()))?;
            let serving = ServingCertificate::load(certificate, key).map_err(|error| wrong(error.to_string()))?;
            let names: Vec<String> = if names.is_empty() {
                let pem = std::fs::read_to_string(certificate).map_err(|error| wrong(error.to_string()))?;
                Certificate::from_pem(&pem).map_err(|error| wrong(error.to_string()))?.dns_names
            } else {
                names.split(',').map(str::to_owned).collect()
            };
            named.extend(names.into_iter().map(|name| (name.to_ascii_lowercase(), serving.clone())));
        }
        named.sort_by_key(|(name, _)| name.starts_with('*'));
        Ok(Self { usual, named })
    }

    /// Reads all files again.
    pub fn reload(&self) {
        for certificate in std::iter::once(&self.usual).chain(self.named.iter().map(|(_, certificate)| certificate)) {
            if let Err(error) = certificate.reload() {
                tracing::warn!(%error, "cannot reload a serving certificate; keeping the previous one");
            }
        }
    }

    fn of(&self, name: &str) -> &Arc<ServingCertificate> {
        let name = name.to_ascii_lowercase();
        let is_for = |pattern: &str| match pattern.strip_prefix("*.") {
            Some(domain) => name.split_once('.').is_some_and(|(_, rest)| rest == domain),
            None => pattern == name,
        };
        self.named.iter().find(|(pattern, _)| is_for(pattern)).map_or(&self.usual, |(_, certificate)| certificate)
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let certificate = self.of(hello.server_name().unwrap_or_default()).clone();
        ResolvesServerCert::resolve(&*certificate, hello)
    }
}
