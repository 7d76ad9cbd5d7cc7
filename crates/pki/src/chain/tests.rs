//! What openssl makes (`testdata/openssl/make.sh`), judged as Go's crypto/x509 judges it.

use super::*;
use crate::Certificate;

fn read(name: &str) -> String {
    let path = format!("{}/testdata/openssl/{name}.crt", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).unwrap()
}

/// Verifies the first of `names`, with the others beside it, against the roots, some days after all were made.
fn verify(roots: &[&str], names: &[&str], purpose: Purpose, days: i64) -> Result<(), Fault> {
    let roots: String = roots.iter().map(|name| read(name)).collect();
    let chain: Vec<_> = names.iter().map(|name| Certificate::from_pem(&read(name)).unwrap().der).collect();
    let made = Certificate::from_pem(&read("short")).unwrap().not_before;
    let now = made.checked_add(jiff::SignedDuration::from_hours(24 * days + 1)).unwrap();
    Authorities::from_pem(&roots).unwrap().verify(&chain, purpose, now)
}

#[test]
fn what_openssl_makes_is_good() {
    let check = |roots: &[&str], names: &[&str], purpose: Purpose| assert_eq!(verify(roots, names, purpose, 0), Ok(()), "{names:?}");
    for plain in ["plain", "rsa", "ed25519", "p384", "authority", "between"] {
        check(&["ca"], &[plain], Purpose::Client);
    }
    check(&["ca"], &["for-servers"], Purpose::Server);
    check(&["old"], &["below-old"], Purpose::Client);
    check(&["ca"], &["below", "between"], Purpose::Client);
    check(&["ca"], &["below", "stranger", "between", "ca"], Purpose::Client);
    check(&["ca"], &["named", "between"], Purpose::Server);
    check(&["ca"], &["below-short", "short"], Purpose::Client);
    check(&["other-ca", "ca"], &["plain"], Purpose::Client);
    // Signed by itself and believed for itself.
    check(&["server"], &["server"], Purpose::Server);
    check(&["plain"], &["plain"], Purpose::Client);
}

#[test]
fn what_is_not_signed_or_not_good_is_refused() {
    let check = |roots: &[&str], names: &[&str], days: i64, expected: Fault| {
        assert_eq!(verify(roots, names, Purpose::Client, days), Err(expected), "{names:?}");
    };
    check(&["old"], &["plain"], 0, Fault::UnknownIssuer);
    check(&["ca"], &["below"], 0, Fault::UnknownIssuer);
    check(&["ca"], &["stranger"], 0, Fault::Signature);
    check(&["ca"], &["stranger", "other-ca"], 0, Fault::Signature);
    check(&["ca"], &["server"], 0, Fault::UnknownIssuer);
    check(&["ca"], &["sha1"], 0, Fault::Signature);
    check(&["ca"], &["for-servers"], 0, Fault::Purpose);
    check(&["ca"], &["critical"], 0, Fault::CriticalExtension);
    // Version 1 says nothing of authority: only a root is believed without.
    check(&["ca"], &["below-plain", "plain"], 0, Fault::NotAuthority);
    check(&["ca"], &["too-deep", "between2", "between"], 0, Fault::TooLong);
    assert!(matches!(verify(&["ca"], &["misnamed", "between"], Purpose::Client, 0), Err(Fault::Name(_))));
    assert!(matches!(verify(&["ca"], &["below-short", "short"], Purpose::Client, 2), Err(Fault::Expired(_))));
    assert!(matches!(verify(&["ca"], &["plain"], Purpose::Client, 36_600), Err(Fault::Expired(_))));
    assert!(matches!(verify(&["ca"], &["plain"], Purpose::Client, -1), Err(Fault::NotYetValid(_))));
    assert!(matches!(verify(&["ca"], &[], Purpose::Client, 0), Err(Fault::Malformed(_))));
}

#[test]
fn a_changed_byte_is_seen() {
    let ca = Authorities::from_pem(&read("ca")).unwrap();
    let good = Certificate::from_pem(&read("plain")).unwrap();
    let now = good.not_before;
    for at in 0..good.der.len() {
        let mut changed = good.der.to_vec();
        changed[at] ^= 1;
        assert!(ca.verify(&[changed.into()], Purpose::Client, now).is_err(), "byte {at}");
    }
}

#[test]
fn many_certificates_do_not_make_the_search_long() {
    let ca = Authorities::from_pem(&read("old")).unwrap();
    let der = |name: &str| Certificate::from_pem(&read(name)).unwrap().der;
    let others = std::iter::repeat_with(|| der("other-ca")).take(2 * MAX_CHECKS);
    let chain: Vec<_> = std::iter::once(der("plain")).chain(others).collect();
    assert_eq!(ca.verify(&chain, Purpose::Client, Certificate::from_pem(&read("plain")).unwrap().not_before), Err(Fault::TooMany));
}

#[test]
fn a_v1_certificate_is_a_ca_only_if_self_issued() {
    assert_eq!(["old", "below-old"].map(|name| Certificate::from_pem(&read(name)).unwrap().is_ca), [true, false]);
}
