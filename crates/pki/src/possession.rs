//! Verifies that whoever asks for a pod certificate holds the private key, and that the key is of a type that Kubernetes allows.

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use ring::{digest, signature};
use x509_parser::oid_registry::{OID_SIG_ECDSA_WITH_SHA256, OID_SIG_ECDSA_WITH_SHA384, OID_SIG_ED25519};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509CertificationRequest};
use x509_parser::public_key::PublicKey;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    #[error("must be a valid PKCS#10 CSR")]
    Request,
    #[error("must be a valid PKIX-serialized public key")]
    Key,
    #[error("unknown public key type; supported types are Ed25519, ECDSA, and RSA")]
    KeyType,
    #[error("elliptic public keys must use curve P256, P384, or P521")]
    Curve,
    #[error("RSA keys must have modulus size 3072 or 4096")]
    Modulus,
    #[error("invalid signature")]
    Signature,
    #[error("could not verify proof-of-possession signature")]
    Proof,
}

enum KeyType {
    Ed25519,
    P256,
    P384,
    P521,
    Rsa,
}

fn key_type(key: &SubjectPublicKeyInfo<'_>) -> Result<KeyType, ProofError> {
    match (key.parsed().map_err(|_| ProofError::Key)?, key.subject_public_key.data.len()) {
        _ if key.algorithm.algorithm == OID_SIG_ED25519 => Ok(KeyType::Ed25519),
        (PublicKey::EC(_), 65) => Ok(KeyType::P256),
        (PublicKey::EC(_), 97) => Ok(KeyType::P384),
        (PublicKey::EC(_), 133) => Ok(KeyType::P521),
        (PublicKey::EC(_), _) => Err(ProofError::Curve),
        (PublicKey::RSA(rsa), _) if matches!(rsa.key_size(), 3072 | 4096) => Ok(KeyType::Rsa),
        (PublicKey::RSA(_), _) => Err(ProofError::Modulus),
        _ => Err(ProofError::KeyType),
    }
}

/// Returns the public key of a self-signed PKCS#10 request. Both are DER.
pub fn verify_request(request: &[u8]) -> Result<&[u8], ProofError> {
    let Ok(([], request)) = X509CertificationRequest::from_der(request) else { return Err(ProofError::Request) };
    let info = &request.certification_request_info;
    let is_signed = if let KeyType::P521 = key_type(&info.subject_pki)? {
        let hash = match &request.signature_algorithm.algorithm {
            algorithm if *algorithm == OID_SIG_ECDSA_WITH_SHA256 => &digest::SHA256,
            algorithm if *algorithm == OID_SIG_ECDSA_WITH_SHA384 => &digest::SHA384,
            _ => &digest::SHA512,
        };
        verifies_p521(&info.subject_pki, digest::digest(hash, info.raw), &request.signature_value.data)
    } else {
        request.verify_signature().is_ok()
    };
    is_signed.then_some(info.subject_pki.raw).ok_or(ProofError::Signature)
}

/// Verifies a signature over `message`: the only proof before Kubernetes 1.36. An RSA-PSS salt must be as long as the hash.
pub fn verify_proof(key: &[u8], message: &[u8], proof: &[u8]) -> Result<(), ProofError> {
    let Ok(([], key)) = SubjectPublicKeyInfo::from_der(key) else { return Err(ProofError::Key) };
    let algorithm: &dyn signature::VerificationAlgorithm = match key_type(&key)? {
        KeyType::Ed25519 => &signature::ED25519,
        KeyType::P256 => &signature::ECDSA_P256_SHA256_ASN1,
        KeyType::P384 => &signature::ECDSA_P384_SHA256_ASN1,
        KeyType::Rsa => &signature::RSA_PSS_2048_8192_SHA256,
        KeyType::P521 => {
            return verifies_p521(&key, digest::digest(&digest::SHA256, message), proof).then_some(()).ok_or(ProofError::Proof);
        }
    };
    signature::UnparsedPublicKey::new(algorithm, &key.subject_public_key.data).verify(message, proof).map_err(|_| ProofError::Proof)
}

fn verifies_p521(key: &SubjectPublicKeyInfo<'_>, hash: digest::Digest, signature: &[u8]) -> bool {
    // The library refuses a hash of less than half the curve's size, and leading zeros do not change the number.
    let hash = [&[0, 0][..], hash.as_ref()].concat();
    let key = p521::ecdsa::VerifyingKey::from_sec1_bytes(&key.subject_public_key.data);
    key.and_then(|key| key.verify_prehash(&hash, &p521::ecdsa::Signature::from_der(signature)?)).is_ok()
}

#[cfg(test)]
mod tests {
    use p521::ecdsa::signature::hazmat::PrehashSigner;
    use rcgen::SigningKey;

    use super::*;

    #[test]
    fn a_proof_is_for_one_message() {
        let small = crate::PrivateKey::generate().unwrap();
        let large = p521::ecdsa::SigningKey::from_slice(&[1; 66]).unwrap();
        let hash = [&[0; 34][..], digest::digest(&digest::SHA256, b"uid").as_ref()].concat();
        let header = b"\x30\x81\x9b\x30\x10\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x05\x2b\x81\x04\x00\x23\x03\x81\x86\x00";
        let public = [&header[..], p521::ecdsa::VerifyingKey::from(&large).to_encoded_point(false).as_bytes()].concat();
        let proof = large.sign_prehash(&hash).unwrap().to_der().as_bytes().to_vec();
        for (key, proof) in [(small.public_der(), small.pair().sign(b"uid").unwrap()), (public, proof)] {
            assert_eq!(verify_proof(&key, b"uid", &proof), Ok(()));
            assert_eq!(verify_proof(&key, b"other", &proof), Err(ProofError::Proof));
            assert_eq!(verify_proof(&key[1..], b"uid", &proof), Err(ProofError::Key));
        }
    }
}
