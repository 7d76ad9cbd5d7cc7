//! Certificate requests (PKCS#10): what they ask for, how they are made, and the subject of what is signed for them.

use std::net::IpAddr;

use rcgen::SigningKey;
use rustls_pki_types::CertificateSigningRequestDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use crate::certificate::{attribute, ip_address};
use crate::{Error, PrivateKey, Result};

/// The facts of a request.
#[derive(Clone, Debug, Default)]
pub struct Request {
    pub common_name: String,
    pub organizations: Vec<String>,
    pub dns_names: Vec<String>,
    pub ip_addresses: Vec<IpAddr>,
    pub emails: Vec<String>,
    pub uris: Vec<String>,
    /// SubjectPublicKeyInfo in DER.
    pub public_der: Vec<u8>,
    /// What a certificate takes over of the subject, in DER.
    pub subject: Vec<u8>,
    /// The request itself.
    pub der: Vec<u8>,
}

fn request_error(error: impl ToString) -> Error {
    Error::Request(error.to_string())
}

/// A request (DER) that says nothing but whose key it is.
pub fn stub(key: &PrivateKey) -> Result<Vec<u8>> {
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    let request = params.serialize_request(key.pair()).map_err(request_error)?;
    Ok(request.der().to_vec())
}

impl Request {
    pub fn from_pem(pem: &[u8]) -> Result<Self> {
        let der = CertificateSigningRequestDer::from_pem_slice(pem).map_err(request_error)?;
        let (_, parsed) = X509CertificationRequest::from_der(&der).map_err(request_error)?;
        let info = &parsed.certification_request_info;
        let mut request = Self {
            common_name: attribute(info.subject.iter_common_name()).into_iter().next().unwrap_or_default(),
            organizations: attribute(info.subject.iter_organization()),
            public_der: info.subject_pki.raw.to_vec(),
            subject: subject(&info.subject)?,
            der: der.to_vec(),
            ..Self::default()
        };
        for extension in parsed.requested_extensions().into_iter().flatten() {
            let ParsedExtension::SubjectAlternativeName(names) = extension else { continue };
            for name in &names.general_names {
                match name {
                    GeneralName::DNSName(name) => request.dns_names.push((*name).to_owned()),
                    GeneralName::IPAddress(bytes) => request.ip_addresses.extend(ip_address(bytes)),
                    GeneralName::RFC822Name(email) => request.emails.push((*email).to_owned()),
                    GeneralName::URI(uri) => request.uris.push((*uri).to_owned()),
                    _ => {}
                }
            }
        }
        Ok(request)
    }

    /// Whether who asks has the private key.
    pub fn check_signature(&self) -> Result<()> {
        let (_, parsed) = X509CertificationRequest::from_der(&self.der).map_err(request_error)?;
        parsed.verify_signature().map_err(request_error)
    }
}

/// The attributes that Go's x509 package takes over (`pkix.Name`), each in a set of its own. Others, like a user's id, nobody has checked.
fn subject(name: &X509Name<'_>) -> Result<Vec<u8>> {
    /// Below 2.5.4: common name, serial number, country, locality, province, street, organization, its unit, postal code.
    const KNOWN: &[u8] = &[3, 5, 6, 7, 8, 9, 10, 11, 17];
    let mut sets = Vec::new();
    for attribute in name.iter_attributes() {
        let id = attribute.attr_type().as_bytes();
        if !matches!(id, [0x55, 0x04, last] if KNOWN.contains(last)) {
            continue;
        }
        let value = wrap(UTF8_STRING, &[attribute.as_str().map_err(request_error)?.as_bytes()]);
        sets.extend(wrap(SET, &[&wrap(SEQUENCE, &[&wrap(OBJECT_ID, &[id]), &value])]));
    }
    Ok(wrap(SEQUENCE, &[&sets]))
}

/// The subject of a user, in DER: groups first, as Go writes them.
pub(crate) fn user(name: &str, groups: &[String]) -> Vec<u8> {
    const COMMON_NAME: u8 = 3;
    const ORGANIZATION: u8 = 10;
    let attribute = |id: u8, text: &str| {
        wrap(SET, &[&wrap(SEQUENCE, &[&wrap(OBJECT_ID, &[&[0x55, 0x04, id]]), &wrap(UTF8_STRING, &[text.as_bytes()])])])
    };
    let mut sets: Vec<u8> = groups.iter().flat_map(|group| attribute(ORGANIZATION, group)).collect();
    sets.extend(attribute(COMMON_NAME, name));
    wrap(SEQUENCE, &[&sets])
}

const BIT_STRING: u8 = 0x03;
const OBJECT_ID: u8 = 0x06;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const UTF8_STRING: u8 = 0x0c;

/// An element in DER.
fn wrap(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut element = vec![tag];
    match u8::try_from(length) {
        Ok(short) if short < 0x80 => element.push(short),
        _ => {
            let bytes = length.to_be_bytes();
            let bytes = &bytes[(length.leading_zeros() / 8) as usize..];
            element.push(0x80 | u8::try_from(bytes.len()).expect("a length has at most 8 bytes"));
            element.extend(bytes);
        }
    }
    parts.iter().for_each(|part| element.extend(*part));
    element
}

/// Where the content of the element at the start of `der` begins and ends.
fn content(der: &[u8]) -> (usize, usize) {
    let (first, long) = (usize::from(der[1]), usize::from(der[1] & 0x7f));
    if first < 0x80 {
        return (2, 2 + first);
    }
    let length = der[2..2 + long].iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    (2 + long, 2 + long + length)
}

/// The certificate that was just made, in DER, with these names and signed again: rcgen keeps only one value of each attribute, but users have several
/// groups, and authorities of companies several units and parts of a domain. Without `subject` it keeps its own.
pub(crate) fn with_names(certificate: &[u8], issuer: &[u8], subject: Option<&[u8]>, key: &PrivateKey) -> Result<Vec<u8>> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(request_error)?;
    let (old_issuer, old) = (parsed.issuer().as_raw(), parsed.subject().as_raw());
    let (outer, _) = content(certificate);
    let body = &certificate[outer..];
    let (start, end) = content(body);
    // The old names are parts of the same bytes.
    let [first, second] = [old_issuer, old].map(|name| name.as_ptr().addr() - body.as_ptr().addr());
    let times = &body[first + old_issuer.len()..second];
    let body_new = wrap(SEQUENCE, &[&body[start..first], issuer, times, subject.unwrap_or(old), &body[second + old.len()..end]]);
    let algorithm = &body[end..];
    let algorithm = &algorithm[..content(algorithm).1];
    let signature = key.pair().sign(&body_new).map_err(request_error)?;
    Ok(wrap(SEQUENCE, &[&body_new, algorithm, &wrap(BIT_STRING, &[&[0], &signature])]))
}
