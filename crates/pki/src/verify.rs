//! Verification of certificates against a CA bundle.

use rustls_pki_types::CertificateDer;

use crate::chain::{Authorities, Purpose};
use crate::{Certificate, Error, Result};

/// The CAs whose client certificates are believed.
#[derive(Debug)]
pub struct ClientRoots {
    authorities: Authorities,
}

impl ClientRoots {
    pub fn from_pem(bundle: &str) -> Result<Self> {
        Ok(Self { authorities: Authorities::from_pem(bundle)? })
    }

    /// Checks the chain (leaf first), its times and that it is for clients; returns the leaf.
    pub fn verify(&self, chain: &[CertificateDer<'_>], now: jiff::Timestamp) -> Result<Certificate> {
        let [leaf, ..] = chain else { return Err(Error::Certificate("no certificate".into())) };
        let facts = Certificate::from_der(leaf.clone().into_owned())?;
        facts.check_time(now)?;
        let verified = self.authorities.verify(chain, Purpose::Client, now);
        verified.map_err(|fault| Error::Certificate(format!("{:?}: {fault}", facts.common_name)))?;
        Ok(facts)
    }
}

/// Whether the first certificate of `chain`, by way of the others, comes from an authority of `bundle` and is good now; both are PEM.
pub fn check_chain(chain: &str, bundle: &str, is_server: bool, now: jiff::Timestamp) -> Result<()> {
    let purpose = if is_server { Purpose::Server } else { Purpose::Client };
    let verified = Authorities::from_pem(bundle)?.verify(&crate::certificate::bundle_from_pem(chain)?, purpose, now);
    verified.map_err(|fault| Error::Certificate(fault.to_string()))
}

/// Whether `authority`'s key made the signature of `certificate`; says nothing of times or uses.
pub fn is_signed_by(certificate: &Certificate, authority: &Certificate) -> bool {
    use x509_parser::prelude::{FromDer, X509Certificate};
    let (Ok((_, leaf)), Ok((_, ca))) = (X509Certificate::from_der(&certificate.der), X509Certificate::from_der(&authority.der)) else {
        return false;
    };
    leaf.verify_signature(Some(ca.public_key())).is_ok()
}
