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

/// An Ingress that allows 10.0.0.0/8, which includes its load balancer 10.0.0.1.
fn behind_balancer(settings: &str) -> Policy {
    let settings = format!("proxy-real-ip-cidr=10.0.0.1 {settings}");
    let data = settings.split(' ').filter_map(|pair| pair.split_once('=')).map(|(key, value)| (key.into(), value.into())).collect();
    Policy::new(policy(&[("whitelist-source-range", "10.0.0.0/8,fd00::/8")]).ingress, Some(Arc::new(Global::new(&data))), None)
}

#[test]
fn source_ranges_judge_the_client_and_never_its_load_balancer() {
    for (settings, header) in [
        ("enable-real-ip=true", "x-forwarded-for"),
        ("use-forwarded-headers=true", "x-forwarded-for"),
        ("enable-real-ip=true forwarded-for-header=CF-Connecting-IP", "cf-connecting-ip"),
    ] {
        let policy = Arc::new(behind_balancer(settings));
        let allows = |peer: [u8; 4], value: &str| {
            let headers = [(http::HeaderName::from_static(header), http::HeaderValue::from_bytes(value.as_bytes()).unwrap())];
            let found = policy.global.as_ref().unwrap().real_ip.as_ref().unwrap().client(peer.into(), None, &headers.into_iter().collect());
            policy.access.allows_address(found.map_or(peer.into(), |(client, _)| client))
        };
        for value in ["10.0.0.2", "10.0.0.2:80", "[fd00::1]:80", "::ffff:10.0.0.2", "\u{e9}, 10.0.0.2, 10.0.0.1"] {
            assert!(allows([10, 0, 0, 1], value) && !allows([192, 0, 2, 1], value), "{settings}: {value}");
        }
        for value in ["192.0.2.9", "192.0.2.9:80", "[2001:db8::1]:80", "10.0.0.2 192.0.2.9", "\u{e9}, 192.0.2.9", "10.0.0.2, unknown", ""] {
            assert!(!allows([10, 0, 0, 1], value), "{settings}: {value}");
        }
        assert_eq!([1, 2].map(|host| Location::new(&policy).allows_passthrough([10, 0, 0, host].into(), None)), [false, true]);
    }
    for settings in ["use-proxy-protocol=yes", "enable-real-ip=yes", "enable-real-ip=true proxy-real-ip-cidr=10.0.0.0/33"] {
        assert!(behind_balancer(settings).closed.is_some(), "{settings}");
    }
}

#[test]
fn only_a_load_balancer_may_name_the_client_in_a_proxy_header() {
    let location = Location::new(&Arc::new(behind_balancer("use-proxy-protocol=true")));
    let allows = |peer: [u8; 4], client: Option<[u8; 4]>| {
        location.allows_passthrough(peer.into(), client.map(|client| crate::proxy_protocol::Proxied { client: client.into(), port: None }))
    };
    let (balancer, inside, outside) = ([10, 0, 0, 1], [10, 0, 0, 2], [192, 0, 2, 1]);
    assert!(allows(balancer, Some(inside)) && allows(inside, None));
    assert!(!allows(balancer, Some(outside)) && !allows(balancer, None) && !allows(outside, Some(inside)));
}

#[test]
fn unsupported_snippets_fail_closed() {
    for snippet in [
        "location /a { proxy_pass http://other; }",
        "root /srv;",
        "limit_except GET { deny all; }",
        "access_by_lua_block { ngx.exit(403) }",
        "if ($unknown) { return 403; }",
        "if (-f $uri) { return 403; }",
        "if ($uri) { deny all; }",
        "deny 10.0.0.0/33;",
        "deny all",
        "} server {",
        "set $proxy_upstream_name other;",
        "set $args '';",
        "return 101;",
        "more_set_input_headers 'Content-Length: 0';",
        "more_clear_headers -s 404 X-A;",
        &"a {".repeat(1000),
        &"deny all;".repeat(300),
    ] {
        let closed = ["configuration-snippet", "server-snippet"].map(|name| policy(&[(name, snippet)]).closed);
        assert_eq!(closed, [Some(Scope::Paths), Some(Scope::Host)], "{snippet}");
    }
    let tuning = policy(&[("configuration-snippet", "gzip on; add_header X-A $unknown; deny 10.0.0.1;")]);
    assert_eq!((tuning.closed, tuning.warnings.len()), (None, 2));
    for setting in ["allow-snippet-annotations=false", "enable-real-ip=yes"] {
        assert!(Policy::new(tuning.ingress.clone(), behind_balancer(setting).global, None).closed.is_some(), "{setting}");
    }
}
