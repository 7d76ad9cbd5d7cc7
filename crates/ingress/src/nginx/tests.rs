//! Parsing annotations, and the decisions that need no server.

use std::time::Duration;

use serde_json::json;

use super::*;

fn policy(annotations: &[(&str, &str)]) -> Policy {
    let annotations: serde_json::Map<_, _> =
        annotations.iter().map(|(name, value)| (format!("{}{name}", reader::PREFIX), json!(value))).collect();
    Policy::new(Arc::new(serde_json::from_value(json!({"metadata": {"namespace": "a", "annotations": annotations}})).unwrap()), None, None)
}

#[test]
fn unenforceable_guards_close_the_route() {
    for annotations in [
        &[("auth-type", "digest"), ("auth-secret", "users")][..],
        &[("auth-type", "basic")],
        &[("auth-secret", "users")],
        &[("auth-type", "basic"), ("auth-secret", "other/users")],
        &[("auth-url", "http://login/$unknown")],
        &[("auth-url", "http://login/"), ("auth-snippet", "return 403;")],
        &[("auth-url", "http://login/"), ("ssl-passthrough", "true")],
        &[("auth-tls-secret", "other/ca")],
        &[("auth-tls-secret", "ca"), ("auth-tls-match-cn", "CN=(")],
        &[("auth-tls-verify-client", "on")],
        &[("denylist-source-range", "192.0.2.0/24,x")],
        &[("whitelist-source-range", "")],
        &[("backend-protocol", "HTTPS"), ("proxy-ssl-verify", "on")],
        &[("enable-modsecurity", "true")],
    ] {
        let policy = policy(annotations);
        assert!(policy.closed.is_some() && policy.warnings.iter().any(|text| text.ends_with("get 403")), "{annotations:?}");
    }
    let global = |key: &str| Global::new(&[(key.to_owned(), b"true".to_vec())].into()).unenforced.is_some();
    assert_eq!(["block-cidrs", "server-snippet", "allow-snippet-annotations", "global-auth-url"].map(global), [true, true, false, false]);
}

#[test]
fn other_mistakes_only_warn() {
    for annotation in
        [("proxy-body-size", "8 MB"), ("ssl-redirect", "no"), ("limit-rps", "-1"), ("cors-max-age", "1"), ("mirror-target", "x")]
    {
        let policy = policy(&[annotation]);
        assert!(policy.closed.is_none() && matches!(&policy.warnings[..], [text] if text.contains(annotation.0)), "{:?}", policy.warnings);
    }
    assert_eq!(policy(&[("auth-type", "basic"), ("auth-secret", "a/users"), ("proxy-body-size", "0"), ("auth-url", "")]).warnings, [""; 0]);
}

#[test]
fn rates_allow_a_burst_and_then_drain() {
    let (limits, start) = (policy(&[("limit-rps", "2"), ("limit-whitelist", "192.0.2.3")]).limits, base::clock::monotonic());
    let admitted = |client, seconds| {
        (0..20).filter(|_| limits.admit([192, 0, 2, client].into(), start + Duration::from_secs(seconds)).is_ok()).count()
    };
    assert_eq!([admitted(1, 0), admitted(1, 0), admitted(2, 0), admitted(3, 0), admitted(1, 1), admitted(1, 100)], [11, 0, 11, 20, 2, 11]);
}

#[test]
fn costly_matches_are_undecided() {
    let pattern: Pattern = r"^(a(?!x)|b|ab)*\1c".parse().unwrap();
    assert_eq!(pattern.matches(&("ab".repeat(40) + "ac")), Err(pattern::TooCostly));
}
