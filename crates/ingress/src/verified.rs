//! Pods that have to show a certificate: what a BackendTLSPolicy asks for, as rustls wants it.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use crate::gateway::Trust;

/// Believes a certificate for any of the names, whatever was asked for.
#[derive(Debug)]
struct ForNames {
    authorities: Arc<dyn ServerCertVerifier>,
    names: Vec<ServerName<'static>>,
    uris: Vec<String>,
    /// The same CAs as PEM, to verify a chain without a host name.
    bundle: String,
}

impl ForNames {
    fn has_uri(&self, certificate: &CertificateDer<'_>) -> bool {
        let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return false };
        let Ok(Some(names)) = parsed.subject_alternative_name() else { return false };
        self.uris.iter().any(|uri| names.value.general_names.contains(&GeneralName::URI(uri)))
    }
}

impl ServerCertVerifier for ForNames {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.has_uri(certificate) {
            let chain: String =
                [certificate.as_ref()].into_iter().chain(intermediates.iter().map(AsRef::as_ref)).map(pki::certificate::to_pem).collect();
            let checked = pki::verify::check_chain(&chain, &self.bundle, true, base::clock::now());
            return checked.map(|()| ServerCertVerified::assertion()).map_err(|error| Error::General(error.to_string()));
        }
        let mut outcome = Err(Error::General("no name to verify".into()));
        for name in &self.names {
            outcome = self.authorities.verify_server_cert(certificate, intermediates, name, ocsp, now);
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authorities.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authorities.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.supported_verify_schemes()
    }
}

/// Those in a PEM text.
pub fn authorities(pem: &str) -> Result<Vec<Vec<u8>>, String> {
    let found = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
    if found.is_empty() { Err("there is no certificate in it".into()) } else { Ok(found.iter().map(|der| der.to_vec()).collect()) }
}

pub fn client_config(trust: &Trust) -> Result<ClientConfig, String> {
    let authorities: Vec<Vec<u8>> = match &trust.authorities {
        Some(pem) => authorities(pem)?,
        None => outbound::system_roots().to_vec(),
    };
    let bundle = authorities.iter().filter(|_| !trust.uris.is_empty()).map(|der| pki::certificate::to_pem(der)).collect();
    let authorities = pki::tls::server_verifier(&authorities).map_err(|error| error.to_string())?;
    let name = |name: &String| ServerName::try_from(name.clone()).map_err(|_| format!("{name:?} is not a valid hostname"));
    let names = trust.names.iter().map(name).collect::<Result<_, _>>()?;
    let mut config = pki::tls::unverified_client_config(None).map_err(|error| error.to_string())?;
    config.dangerous().set_certificate_verifier(Arc::new(ForNames { authorities, names, uris: trust.uris.clone(), bundle }));
    Ok(config)
}
