//! A certificate authority: makes itself, signs leaf certificates and certificate requests.

use std::net::IpAddr;

use rand::Rng;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyUsagePurpose,
    SanType, SerialNumber, SubjectPublicKeyInfo,
};

use crate::certificate::{key_id, to_pem};
use crate::request::{user, with_names};
use crate::{Certificate, Error, PrivateKey, Request, Result};

/// kubeadm's validity (cmd/kubeadm/app/constants): ten years for a CA, one for what it signs.
pub const CA_DAYS: i64 = 3650;
pub const LEAF_DAYS: i64 = 365;
const DAY_SECONDS: i64 = 86_400;
/// Certificates begin an hour early, so that a slightly slow clock elsewhere takes them.
const BACKDATE_SECONDS: i64 = 3600;
/// 2026-01-01, which no correct clock shows any more.
const CA_VALID_SINCE: jiff::Timestamp = jiff::Timestamp::constant(1_767_225_600, 0);

#[derive(Debug)]
pub struct Authority {
    pub certificate: Certificate,
    pub certificate_pem: String,
    pub key: PrivateKey,
}

/// What a leaf certificate is for.
#[derive(Clone, Debug, Default)]
pub struct Leaf {
    pub common_name: String,
    /// The group of a client certificate.
    pub organization: Option<String>,
    pub dns_names: Vec<String>,
    pub ip_addresses: Vec<IpAddr>,
    pub server: bool,
    pub client: bool,
}

impl Leaf {
    pub fn client(common_name: impl Into<String>, organization: Option<&str>) -> Self {
        Self { common_name: common_name.into(), organization: organization.map(str::to_owned), client: true, ..Self::default() }
    }

    pub fn server(common_name: impl Into<String>, dns_names: Vec<String>, ip_addresses: Vec<IpAddr>) -> Self {
        Self { common_name: common_name.into(), dns_names, ip_addresses, server: true, ..Self::default() }
    }
}

fn sign_error(error: rcgen::Error) -> Error {
    Error::Sign(error.to_string())
}

fn date(second: i64) -> Result<time::OffsetDateTime> {
    time::OffsetDateTime::from_unix_timestamp(second).map_err(|e| Error::Sign(e.to_string()))
}

fn validity(params: &mut CertificateParams, now: jiff::Timestamp, seconds: i64) -> Result<()> {
    params.not_before = date(now.as_second() - BACKDATE_SECONDS)?;
    params.not_after = date(now.as_second() + seconds)?;
    Ok(())
}

/// A positive random serial of 63 bits, as client-go's cert package makes.
fn serial() -> SerialNumber {
    let number = rand::rng().random_range(1..i64::MAX);
    SerialNumber::from_slice(&number.to_be_bytes())
}

fn dns_san(name: &str) -> Result<SanType> {
    Ok(SanType::DnsName(name.try_into().map_err(sign_error)?))
}

impl Authority {
    /// A new self-signed CA. It is backdated to a fixed day, so that it stays valid when a clock that is ahead gets corrected.
    pub fn create(common_name: &str, now: jiff::Timestamp) -> Result<Self> {
        let since = now.min(CA_VALID_SINCE);
        Self::create_for(common_name, now.as_second() - since.as_second() + CA_DAYS * DAY_SECONDS, since)
    }

    /// One that holds for so many seconds.
    pub fn create_for(common_name: &str, seconds: i64, now: jiff::Timestamp) -> Result<Self> {
        let key = PrivateKey::generate()?;
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.subject_alt_names = vec![dns_san(common_name)?];
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment, KeyUsagePurpose::KeyCertSign];
        params.serial_number = Some(serial());
        validity(&mut params, now, seconds)?;
        let certificate = params.self_signed(key.pair()).map_err(sign_error)?;
        Ok(Self { certificate: Certificate::from_der(certificate.der().clone())?, certificate_pem: certificate.pem(), key })
    }

    /// An existing CA; its certificate must be one, and belong to the key.
    pub fn load(certificate_pem: &str, key_pem: &str) -> Result<Self> {
        let certificate = Certificate::from_pem(certificate_pem)?;
        let key = PrivateKey::from_pem(key_pem)?;
        if !key.is_of(&certificate.der) {
            return Err(Error::Mismatch);
        }
        if !certificate.is_ca {
            return Err(Error::Certificate(format!("{:?} is not a CA", certificate.common_name)));
        }
        Ok(Self { certificate, certificate_pem: certificate_pem.to_owned(), key })
    }

    /// What rcgen signs with. Its name is put in afterwards, byte for byte: `named`.
    fn issuer(&self) -> Issuer<'static, &rcgen::KeyPair> {
        let mut params = CertificateParams::default();
        if let Some(id) = key_id(&self.certificate.der) {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id);
        }
        Issuer::new(params, self.key.pair())
    }

    /// As PEM.
    fn named(&self, draft: &rcgen::Certificate, subject: Option<&[u8]>) -> Result<String> {
        Ok(to_pem(&with_names(draft.der(), &self.certificate.subject, subject, &self.key)?))
    }

    /// Signs a certificate for a new key; both as PEM.
    pub fn issue(&self, leaf: &Leaf, now: jiff::Timestamp) -> Result<(String, PrivateKey)> {
        self.issue_for(leaf, LEAF_DAYS * DAY_SECONDS, now)
    }

    /// One that holds for so many seconds.
    pub fn issue_for(&self, leaf: &Leaf, seconds: i64, now: jiff::Timestamp) -> Result<(String, PrivateKey)> {
        let key = PrivateKey::generate()?;
        Ok((self.named(&self.draft(leaf, &key, seconds, now)?, None)?, key))
    }

    /// The certificate of a user in any number of groups.
    pub fn issue_user(&self, name: &str, groups: &[String], seconds: i64, now: jiff::Timestamp) -> Result<(String, PrivateKey)> {
        let key = PrivateKey::generate()?;
        let unnamed = self.draft(&Leaf::client(name, None), &key, seconds, now)?;
        Ok((self.named(&unnamed, Some(&user(name, groups)))?, key))
    }

    fn draft(&self, leaf: &Leaf, key: &PrivateKey, seconds: i64, now: jiff::Timestamp) -> Result<rcgen::Certificate> {
        let mut params = leaf_params(leaf, seconds, now)?;
        params.use_authority_key_identifier_extension = true;
        params.signed_by(key.pair(), &self.issuer()).map_err(sign_error)
    }

    /// Signs a request as it stands, its signature checked; the caller has approved what it asks for. `seconds` is how long the certificate holds;
    /// it never outlives the CA. Upstream: pkg/controller/certificates/authority/policies.go. Returns PEM.
    pub fn sign_request(&self, request: &Request, usages: &[String], seconds: i64, now: jiff::Timestamp) -> Result<String> {
        /// Certificates that hold for less than this get all of their time although they begin early.
        const SHORT_SECONDS: i64 = 8 * 3600;
        const BACKDATE_SECONDS: i64 = 5 * 60;
        request.check_signature()?;
        self.certificate.check_time(now)?;
        let end = now.as_second() + if seconds < SHORT_SECONDS { seconds } else { seconds - BACKDATE_SECONDS };
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.not_before = date(now.as_second() - BACKDATE_SECONDS)?;
        params.not_after = date(end.min(self.certificate.not_after.as_second()))?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.serial_number = Some(serial());
        params.use_authority_key_identifier_extension = true;
        params.key_usages = usages.iter().filter_map(|usage| key_usage(usage)).collect();
        params.extended_key_usages = usages.iter().filter_map(|usage| extended_usage(usage)).collect();
        for name in &request.dns_names {
            params.subject_alt_names.push(dns_san(name)?);
        }
        params.subject_alt_names.extend(request.ip_addresses.iter().copied().map(SanType::IpAddress));
        for email in &request.emails {
            params.subject_alt_names.push(SanType::Rfc822Name(email.as_str().try_into().map_err(sign_error)?));
        }
        for uri in &request.uris {
            params.subject_alt_names.push(SanType::URI(uri.as_str().try_into().map_err(sign_error)?));
        }
        let public = SubjectPublicKeyInfo::from_der(&request.public_der).map_err(sign_error)?;
        let unnamed = params.signed_by(&public, &self.issuer()).map_err(sign_error)?;
        self.named(&unnamed, Some(&request.subject))
    }
}

/// A request (PEM) for a certificate like this one.
pub fn request(leaf: &Leaf, key: &PrivateKey) -> Result<String> {
    let mut params = CertificateParams::default();
    name_leaf(&mut params, leaf)?;
    params.serialize_request(key.pair()).and_then(|request| request.pem()).map_err(sign_error)
}

/// A certificate that nobody but itself vouches for, and its key; both as PEM.
pub fn self_signed(leaf: &Leaf, days: i64, now: jiff::Timestamp) -> Result<(String, PrivateKey)> {
    let key = PrivateKey::generate()?;
    let certificate = leaf_params(leaf, days * DAY_SECONDS, now)?.self_signed(key.pair()).map_err(sign_error)?;
    Ok((certificate.pem(), key))
}

fn name_leaf(params: &mut CertificateParams, leaf: &Leaf) -> Result<()> {
    params.distinguished_name = DistinguishedName::new();
    if !leaf.common_name.is_empty() {
        params.distinguished_name.push(DnType::CommonName, leaf.common_name.as_str());
    }
    if let Some(organization) = &leaf.organization {
        params.distinguished_name.push(DnType::OrganizationName, organization.as_str());
    }
    for name in &leaf.dns_names {
        params.subject_alt_names.push(dns_san(name)?);
    }
    params.subject_alt_names.extend(leaf.ip_addresses.iter().copied().map(SanType::IpAddress));
    Ok(())
}

fn leaf_params(leaf: &Leaf, seconds: i64, now: jiff::Timestamp) -> Result<CertificateParams> {
    let mut params = CertificateParams::default();
    name_leaf(&mut params, leaf)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    if leaf.server {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    if leaf.client {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
    }
    params.serial_number = Some(serial());
    validity(&mut params, now, seconds)?;
    Ok(params)
}

/// certificates.k8s.io/v1 KeyUsage words (pkg/apis/certificates/types.go).
fn key_usage(word: &str) -> Option<KeyUsagePurpose> {
    Some(match word {
        "signing" | "digital signature" => KeyUsagePurpose::DigitalSignature,
        "content commitment" => KeyUsagePurpose::ContentCommitment,
        "key encipherment" => KeyUsagePurpose::KeyEncipherment,
        "key agreement" => KeyUsagePurpose::KeyAgreement,
        "cert sign" => KeyUsagePurpose::KeyCertSign,
        "crl sign" => KeyUsagePurpose::CrlSign,
        "data encipherment" => KeyUsagePurpose::DataEncipherment,
        "encipher only" => KeyUsagePurpose::EncipherOnly,
        "decipher only" => KeyUsagePurpose::DecipherOnly,
        _ => return None,
    })
}

fn extended_usage(word: &str) -> Option<ExtendedKeyUsagePurpose> {
    Some(match word {
        "any" => ExtendedKeyUsagePurpose::Any,
        "server auth" => ExtendedKeyUsagePurpose::ServerAuth,
        "client auth" => ExtendedKeyUsagePurpose::ClientAuth,
        "code signing" => ExtendedKeyUsagePurpose::CodeSigning,
        "email protection" | "s/mime" => ExtendedKeyUsagePurpose::EmailProtection,
        "timestamping" => ExtendedKeyUsagePurpose::TimeStamping,
        "ocsp signing" => ExtendedKeyUsagePurpose::OcspSigning,
        "ipsec end system" => ExtendedKeyUsagePurpose::Other(vec![1, 3, 6, 1, 5, 5, 7, 3, 5]),
        "ipsec tunnel" => ExtendedKeyUsagePurpose::Other(vec![1, 3, 6, 1, 5, 5, 7, 3, 6]),
        "ipsec user" => ExtendedKeyUsagePurpose::Other(vec![1, 3, 6, 1, 5, 5, 7, 3, 7]),
        "microsoft sgc" => ExtendedKeyUsagePurpose::Other(vec![1, 3, 6, 1, 4, 1, 311, 10, 3, 3]),
        "netscape sgc" => ExtendedKeyUsagePurpose::Other(vec![2, 16, 840, 1, 113_730, 4, 1]),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::ClientRoots;

    fn now() -> jiff::Timestamp {
        "2026-11-21T00:00:00Z".parse().unwrap()
    }

    #[test]
    fn signs_what_verifies() {
        let ca = Authority::create("kubernetes", now()).unwrap();
        assert!(ca.certificate.is_ca);
        let (pem, _) = ca.issue(&Leaf::client("alice", Some("devs")), now()).unwrap();
        let certificate = Certificate::from_pem(&pem).unwrap();
        assert_eq!((certificate.common_name.as_str(), certificate.organizations.as_slice()), ("alice", &["devs".to_owned()][..]));
        let roots = ClientRoots::from_pem(&ca.certificate_pem).unwrap();
        assert_eq!(roots.verify(std::slice::from_ref(&certificate.der), now()).unwrap().common_name, "alice");
        let stranger = Authority::create("kubernetes", now()).unwrap();
        let other = ClientRoots::from_pem(&stranger.certificate_pem).unwrap();
        assert!(other.verify(std::slice::from_ref(&certificate.der), now()).is_err());
        let (server, _) = ca.issue(&Leaf::server("alice", vec!["a.b".into()], vec![]), now()).unwrap();
        assert!(roots.verify(&[Certificate::from_pem(&server).unwrap().der], now()).is_err(), "not for clients");
    }

    #[test]
    fn names_both_times_when_the_clock_is_off() {
        let ca = Authority::create("kubernetes", now()).unwrap();
        let early = "2020-01-01T00:00:00Z".parse().unwrap();
        let text = ca.certificate.check_time(early).unwrap_err().to_string();
        assert!(text.contains("2025-12-31T23:00:00Z") && text.contains("2020-01-01T00:00:00Z"), "{text}");
        let late = "2046-01-01T00:00:00Z".parse().unwrap();
        assert!(matches!(ca.certificate.check_time(late), Err(Error::Expired { .. })));
    }

    #[test]
    fn signs_requests_and_never_outlives_itself() {
        let ca = Authority::create("kubernetes", now()).unwrap();
        let key = PrivateKey::generate().unwrap();
        let leaf = Leaf { dns_names: vec!["a.b".into()], ..Leaf::client("system:node:a", Some("system:nodes")) };
        let asked = Request::from_pem(request(&leaf, &key).unwrap().as_bytes()).unwrap();
        assert_eq!((asked.common_name.as_str(), asked.dns_names.as_slice()), ("system:node:a", &["a.b".to_owned()][..]));
        let usages = ["client auth".to_owned(), "digital signature".to_owned()];
        let sign = |seconds: i64| Certificate::from_pem(&ca.sign_request(&asked, &usages, seconds, now()).unwrap()).unwrap();
        let signed = sign(i64::from(u32::MAX));
        assert_eq!((signed.common_name.as_str(), signed.organizations.as_slice()), ("system:node:a", &["system:nodes".to_owned()][..]));
        assert_eq!((signed.not_after, signed.public_der), (ca.certificate.not_after, key.public_der()));
        assert!(!signed.is_ca && signed.dns_names == ["a.b"]);
        let roots = ClientRoots::from_pem(&ca.certificate_pem).unwrap();
        assert_eq!(roots.verify(&[signed.der], now()).unwrap().common_name, "system:node:a");
        let holds = |seconds: i64| sign(seconds).not_after.as_second() - now().as_second();
        assert_eq!((holds(600), holds(86_400)), (600, 86_400 - 300));
        assert!(Request::from_pem(b"garbage").is_err());
    }

    /// As Go writes it: all groups in one set.
    #[test]
    fn every_group_is_signed() {
        let ca = Authority::create("kubernetes", now()).unwrap();
        let asked = Request::from_pem(include_bytes!("../testdata/two-groups.csr")).unwrap();
        assert_eq!(asked.organizations, ["devs", "admins"]);
        let signed = Certificate::from_pem(&ca.sign_request(&asked, &["client auth".to_owned()], 600, now()).unwrap()).unwrap();
        assert_eq!((signed.common_name.as_str(), signed.organizations.as_slice()), ("jane", &["devs".to_owned(), "admins".to_owned()][..]));
        let roots = ClientRoots::from_pem(&ca.certificate_pem).unwrap();
        assert!(roots.verify(&[signed.der], now()).is_ok());
    }

    #[test]
    fn a_user_has_all_groups_and_its_own_time() {
        let ca = Authority::create("kubernetes", now()).unwrap();
        let (pem, key) = ca.issue_user("jane", &["devs".to_owned(), "admins".to_owned()], 600, now()).unwrap();
        let certificate = Certificate::from_pem(&pem).unwrap();
        assert_eq!(
            (certificate.common_name.as_str(), certificate.organizations.as_slice()),
            ("jane", &["devs".to_owned(), "admins".to_owned()][..])
        );
        assert_eq!((certificate.not_after.as_second() - now().as_second(), certificate.public_der.clone()), (600, key.public_der()));
        assert!(ClientRoots::from_pem(&ca.certificate_pem).unwrap().verify(&[certificate.der], now()).is_ok());
    }

    #[test]
    fn one_that_vouches_for_itself() {
        let leaf = Leaf { client: true, ..Leaf::server("", vec!["*.a.b".into()], vec!["127.0.0.1".parse().unwrap()]) };
        let (pem, _) = self_signed(&leaf, 730, now()).unwrap();
        let certificate = Certificate::from_pem(&pem).unwrap();
        assert_eq!(certificate.not_after.as_second() - now().as_second(), 730 * 86_400);
        for (host, expected) in [("127.0.0.1", true), ("X.a.b", true), ("x.y.a.b", false), ("a.b", false), ("127.0.0.2", false)] {
            assert_eq!(certificate.is_for(host), expected, "{host}");
        }
        assert!(crate::certificate::revoked_serials(b"x").is_err());
    }

    #[test]
    fn a_foreign_key_is_refused() {
        let ca = Authority::create("kubernetes", now()).unwrap();
        let other = PrivateKey::generate().unwrap();
        assert!(matches!(Authority::load(&ca.certificate_pem, &other.to_pem()), Err(Error::Mismatch)));
        assert!(Authority::load(&ca.certificate_pem, &ca.key.to_pem()).is_ok());
    }

    #[test]
    fn an_authority_whose_name_has_an_attribute_twice() {
        let plain = Authority::create("kubernetes", now()).unwrap();
        let name = user("Issuing CA", &["Example".to_owned(), "Platform".to_owned()]);
        let pem = to_pem(&with_names(&plain.certificate.der, &name, Some(&name), &plain.key).unwrap());
        let ca = Authority::load(&pem, &plain.key.to_pem()).unwrap();
        let leaf = Leaf::client("jane", None);
        let asked = Request::from_pem(request(&leaf, &PrivateKey::generate().unwrap()).unwrap().as_bytes()).unwrap();
        let signed = [
            ca.issue(&leaf, now()).unwrap().0,
            ca.issue_user("jane", &[], 600, now()).unwrap().0,
            ca.sign_request(&asked, &[], 600, now()).unwrap(),
        ];
        let id = key_id(&ca.certificate.der).unwrap();
        for pem_signed in signed {
            let certificate = Certificate::from_pem(&pem_signed).unwrap();
            assert_eq!(certificate.issuer, name);
            assert!(certificate.der.windows(id.len()).any(|part| part == id), "it names its authority's key");
            assert_eq!(ClientRoots::from_pem(&pem).unwrap().verify(&[certificate.der], now()).unwrap().common_name, "jane");
        }
    }
}
