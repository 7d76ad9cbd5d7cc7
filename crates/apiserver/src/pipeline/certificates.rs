//! The validation of ClusterTrustBundles and PodCertificateRequests that needs X.509 or the clock, which `kinds` does not have.

use std::collections::BTreeMap;

use api::certificates::v1beta1::{ClusterTrustBundle, PodCertificateRequest, PodCertificateRequestSpec, PodCertificateRequestStatus};
use api::{FieldErrors, Path};
use jiff::Timestamp;
use kinds::Object;
use kinds::rows::certificates::pod_certificate_request::outcome;
use kinds::validation::invalid_unseen;
use pki::Certificate;
use pki::possession::{self, ProofError};

const MAX_PROOF_BYTES: usize = 10 << 10;
const MAX_CHAIN_BYTES: usize = 100 << 10;
const MINUTE: i64 = 60;

/// For an object that has passed its row's rules.
pub fn validate(object: &dyn Object, old: Option<&dyn Object>, errors: &mut FieldErrors) {
    if let Some(bundle) = object.get::<ClusterTrustBundle>().map(|bundle| &bundle.spec.trust_bundle)
        && old.and_then(|old| old.get::<ClusterTrustBundle>()).is_none_or(|old| old.spec.trust_bundle != *bundle)
    {
        trust_bundle(bundle, errors);
    }
    let Some(request) = object.get::<PodCertificateRequest>() else { return };
    match (old.and_then(|old| old.get()).map(outcome), &request.status) {
        (None, _) => _ = proven_key(&request.spec, errors),
        (Some(None), Some(status)) if outcome(request) == Some("Issued") => issued(&request.spec, status, errors),
        _ => {}
    }
}

#[derive(Debug, thiserror::Error)]
enum BlockError<'p> {
    #[error("has bad block type: {0}")]
    Type(&'p str),
    #[error("does not parse as X.509")]
    Content,
}

/// Each PEM block, whatever its type.
fn certificates(pem: &str) -> impl Iterator<Item = Result<Certificate, BlockError<'_>>> {
    pem.split("-----BEGIN ").skip(1).map(|block| match block.split("-----").next().unwrap_or_default() {
        "CERTIFICATE" => Certificate::from_pem(&format!("-----BEGIN {block}")).map_err(|_| BlockError::Content),
        other => Err(BlockError::Type(other)),
    })
}

fn trust_bundle(pem: &str, errors: &mut FieldErrors) {
    let mut refuse = |detail: String| errors.invalid(&Path::new("spec").child("trustBundle"), "<value omitted>", &detail);
    let mut anchors = BTreeMap::<_, Vec<String>>::new();
    for (index, certificate) in certificates(pem).enumerate() {
        match certificate {
            Ok(anchor) if anchor.is_ca => anchors.entry(anchor.der.to_vec()).or_default().push(index.to_string()),
            Ok(_) => return refuse(format!("entry {index} does not have the CA bit set")),
            Err(error) => return refuse(format!("entry {index} {error}")),
        }
    }
    anchors.values().filter(|all| all.len() > 1).for_each(|all| refuse(format!("duplicate trust anchor (indices [{}])", all.join(" "))));
}

/// The public key, if the request proves possession of its private key.
fn proven_key<'s>(spec: &'s PodCertificateRequestSpec, errors: &mut FieldErrors) -> Option<&'s [u8]> {
    let [key, proof] = [&spec.pkix_public_key, &spec.proof_of_possession].map(|bytes| bytes.as_ref().map_or(&[][..], |bytes| &bytes.0));
    let (path, stub) = (Path::new("spec"), spec.stub_pkc_s10_request.0.as_slice());
    let fields = [("stubPKCS10Request", stub), ("pkixPublicKey", key), ("proofOfPossession", proof)];
    if let Some((name, _)) = fields.iter().find(|(_, bytes)| bytes.len() > MAX_PROOF_BYTES) {
        errors.too_long(&path.child(name), MAX_PROOF_BYTES);
        return None;
    }
    let (name, verified) = match fields.map(|(_, bytes)| !bytes.is_empty()) {
        [true, false, false] => ("stubPKCS10Request", possession::verify_request(stub)),
        [false, true, true] => ("pkixPublicKey", possession::verify_proof(key, spec.pod_uid.as_bytes(), proof).map(|()| key)),
        _ => {
            invalid_unseen(errors, &path, "exactly one of (stubPKCS10Request) or (pkixPublicKey, proofOfPossession) must be set");
            return None;
        }
    };
    let name = if verified == Err(ProofError::Proof) { "proofOfPossession" } else { name };
    verified.inspect_err(|error| invalid_unseen(errors, &path.child(name), &error.to_string())).ok()
}

fn issued(spec: &PodCertificateRequestSpec, status: &PodCertificateRequestStatus, errors: &mut FieldErrors) {
    let (path, pem) = (Path::new("status").child("certificateChain"), status.certificate_chain.as_deref().unwrap_or_default());
    if pem.len() > MAX_CHAIN_BYTES {
        return errors.too_long(&path, MAX_CHAIN_BYTES);
    }
    let Some(key) = proven_key(spec, errors) else { return };
    let chain: Result<Vec<_>, _> = certificates(pem).enumerate().map(|(index, block)| block.map_err(|error| (index, error))).collect();
    let problem = match chain.as_deref() {
        Err((_, BlockError::Type(_))) => "issued certificate chain must consist entirely of CERTIFICATE PEM blocks",
        Err((0, _)) => "leaf certificate does not parse as valid X.509",
        Err(_) => "intermediate certificate does not parse as valid X.509",
        Ok([]) => "issued certificate chain must contain at least one certificate",
        Ok([leaf, ..]) if leaf.public_der != key => "leaf certificate was not issued to the requested public key",
        Ok([leaf, ..]) if leaf.dns_names.iter().any(|name| name.split('.').any(str::is_empty)) => {
            "leaf certificate's DNSName should not have an empty label"
        }
        Ok([leaf, ..]) => return times(leaf, spec.max_expiration_seconds.unwrap_or(0).into(), status, errors),
    };
    invalid_unseen(errors, &path, problem);
}

fn times(leaf: &Certificate, max_seconds: i64, status: &PodCertificateRequestStatus, errors: &mut FieldErrors) {
    let path = Path::new("status");
    let consistent = "must be present and consistent with the issued certificate";
    let given = [
        ("notBefore", &status.not_before, consistent),
        ("notAfter", &status.not_after, consistent),
        ("beginRefreshAt", &status.begin_refresh_at, "must be present and in the range [notbefore+10min, notafter-10min]"),
    ];
    given.iter().filter(|(_, time, _)| time.is_none()).for_each(|(name, _, detail)| errors.required(&path.child(name), detail));
    let [Some(start), Some(end), Some(refresh)] = given.map(|(_, time, _)| Some(time.as_ref()?.0.as_second())) else { return };
    let [not_before, not_after, now] = [leaf.not_before, leaf.not_after, base::clock::now()].map(Timestamp::as_second);
    let too_long = format!("leaf certificate lifetime must be <= spec.maxExpirationSeconds ({max_seconds})");
    let rules = [
        (start == not_before, "notBefore", "must be set to the NotBefore time encoded in the leaf certificate"),
        ((start - now).abs() < 5 * MINUTE, "notBefore", "must be set to within 5 minutes of kube-apiserver's current time"),
        (end == not_after, "notAfter", "must be set to the NotAfter time encoded in the leaf certificate"),
        (end - start >= 60 * MINUTE, "certificateChain", "leaf certificate lifetime must be >= 1 hour"),
        (end - start <= max_seconds, "certificateChain", too_long.as_str()),
        (refresh - start >= 10 * MINUTE, "beginRefreshAt", "must be at least 10 minutes after status.notBefore"),
        (end - refresh >= 10 * MINUTE, "beginRefreshAt", "must be at least 10 minutes before status.notAfter"),
    ];
    if let Some((_, name, detail)) = rules.iter().find(|(holds, ..)| !holds) {
        invalid_unseen(errors, &path.child(name), detail);
    }
}
