//! Generates the new CAs, links them to the old ones, and encrypts their keys for the other control planes.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use api::core::v1::Secret;
use node_state::Layout;
use pki::certificate::{bundle_from_pem, to_pem};
use pki::verify::is_signed_by;
use pki::{Authority, Certificate};
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyUsagePurpose};
use serde::{Deserialize, Serialize};

use super::{AUTHORITIES, CLUSTER_CA, KEY, NAME, Phase, files, service_account};

/// A process keeps verifying the API server across this many rotations. Some TLS clients accept only six intermediates.
const CROSS_SIGNED_GENERATIONS: usize = 4;

/// A CA and its successor, in PEM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    pub old: String,
    pub new: String,
    /// The new CA signed by the old one, followed by the same from earlier rotations.
    pub cross: String,
}

impl Succession {
    pub fn bundle(&self, phase: Phase) -> String {
        match phase {
            Phase::Trust => format!("{}{}", self.old, self.new),
            Phase::Reissue => format!("{}{}", self.new, self.old),
            Phase::Retire | Phase::Complete => self.new.clone(),
        }
    }

    /// Only the holder of a trusted CA's key can introduce a CA: permission to edit the ConfigMap is not enough.
    pub fn verified_bundle(&self, phase: Phase, trusted: &str) -> Result<String> {
        let (bundle, trusted) = (self.bundle(phase), bundle_from_pem(trusted)?);
        let (old, cross) = (Certificate::from_pem(&self.old)?, Certificate::from_pem(&self.cross)?);
        let is_linked = trusted.contains(&old.der) && cross.is_ca && is_signed_by(&cross, &old);
        for der in bundle_from_pem(&bundle)?.into_iter().filter(|der| !trusted.contains(der)) {
            let added = Certificate::from_der(der)?;
            let is_successor = is_linked && added.public_der == cross.public_der && is_signed_by(&added, &cross);
            ensure!(is_successor, "CA {:?} is not signed by a CA that this node trusts", added.common_name);
        }
        Ok(bundle)
    }
}

/// Both maps are by file stem.
#[derive(Default, Serialize, Deserialize)]
pub struct Successors {
    pub authorities: BTreeMap<String, Succession>,
    pub keys: BTreeMap<String, String>,
}

impl Successors {
    pub fn generate(layout: &Layout, now: jiff::Timestamp) -> Result<Self> {
        let mut successors = Self::default();
        for (stem, name) in AUTHORITIES {
            let path = layout.pki().join(format!("{stem}.crt"));
            let Some(pem) = pki::files::read(&path)? else { continue };
            let external = |why: &str| format!("{} is managed outside the cluster, so it cannot be rotated here: {why}", path.display());
            let key = pki::files::read(&path.with_extension("key"))?.with_context(|| external("its private key is not on this node"))?;
            let old = Authority::load(&pem, &key).with_context(|| path.display().to_string())?;
            let is_root = bundle_from_pem(&pem)?.len() == 1 && old.certificate.issuer == old.certificate.subject;
            ensure!(is_root, external("it is an intermediate CA or a bundle"));
            // OpenSSL finds issuers by name, so each generation needs its own.
            let new = Authority::create(&format!("{name}-{}", now.as_second()), now)?;
            let mut cross = cross_sign(&old, &new)?;
            if stem == CLUSTER_CA
                && let Some(earlier) = files::cross_chain(layout)?
            {
                cross.extend(bundle_from_pem(&earlier)?.iter().take(CROSS_SIGNED_GENERATIONS - 1).map(|der| to_pem(der)));
            }
            successors.keys.insert(stem.into(), new.key.to_pem());
            successors.authorities.insert(stem.into(), Succession { old: to_pem(&old.certificate.der), new: new.certificate_pem, cross });
        }
        successors.keys.insert(service_account::STEM.into(), pki::PrivateKey::generate()?.to_pem());
        Ok(successors)
    }

    pub fn encrypt(&self, layout: &Layout) -> Result<Secret> {
        let bytes = service_account::encrypt(layout, NAME, &serde_json::to_vec(self)?)?;
        let mut secret = Secret { data: Some([(KEY.to_owned(), api::ByteString(bytes))].into()), ..Secret::default() };
        secret.metadata.name = Some(NAME.into());
        Ok(secret)
    }

    pub fn decrypt(secret: &Secret, layout: &Layout) -> Result<Self> {
        let bytes = secret.data.as_ref().and_then(|data| data.get(KEY)).with_context(|| format!("Secret {NAME} has no key {KEY}"))?;
        let json = service_account::decrypt(layout, NAME, &bytes.0)?;
        json.and_then(|(json, _)| serde_json::from_slice(&json).ok())
            .with_context(|| format!("Secret {NAME} cannot be decrypted with this node's sa.key"))
    }
}

fn cross_sign(old: &Authority, new: &Authority) -> Result<String> {
    let time = |at: jiff::Timestamp| rcgen::date_time_ymd(1970, 1, 1) + at.as_duration().unsigned_abs();
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, new.certificate.common_name.as_str());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign];
    params.use_authority_key_identifier_extension = true;
    // It outlives the old CA, because some clients reject a chain with an expired certificate even if they do not need it.
    (params.not_before, params.not_after) = (time(new.certificate.not_before), time(new.certificate.not_after));
    let cross = params.signed_by(new.key.pair(), &Issuer::from_ca_cert_der(&old.certificate.der, old.key.pair())?)?.pem();
    ensure!(
        Certificate::from_pem(&cross)?.issuer == old.certificate.subject,
        "cannot cross-sign with a CA whose name repeats an attribute"
    );
    Ok(cross)
}
