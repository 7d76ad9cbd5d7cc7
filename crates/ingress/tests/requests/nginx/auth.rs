//! Basic, external and certificate authentication, and TLS to backends.

use super::*;

const BASIC: [(&str, &str); 2] = [("auth-type", "basic"), ("auth-secret", "users")];
/// foo:bar
const CREDENTIALS: &str = "authorization: Basic Zm9vOmJhcg==";

#[tokio::test]
async fn basic() {
    let world = site().await;
    world.route("a/", "web", &[BASIC[0], BASIC[1], ("auth-realm", "Staff")]).await;
    check(&world.get("a/", &[CREDENTIALS]).await, &["403 Forb"]);
    world.secret("users", json!({"auth": "# staff\nfoo:$apr1$mS3sYNLX$hVo3r13sGYcnYnFJv2g8M0\n"})).await;
    world.until("a", "/.well-known/acme-challenge/x", "www-authenticate: Basic realm=\"Staff\"").await;
    for _ in 0..2 {
        check(&world.get("a/", &[CREDENTIALS]).await, &["200 OK", "!authorization"]);
        check(&world.get("a/", &["authorization: Basic Zm9vOmJheg=="]).await, &["401 Unauth"]);
    }
    for (url, satisfy, range, expected) in [
        ("b/", "any", ("allowlist-source-range", "127.0.0.1"), ["200", "200"]),
        ("c/", "any", ("allowlist-source-range", "192.0.2.1"), ["401", "200"]),
        ("d/", "any", ("denylist-source-range", "192.0.2.1"), ["401", "200"]),
        ("e/", "all", ("allowlist-source-range", "192.0.2.1"), ["403", "403"]),
    ] {
        world.route(url, "web", &[BASIC[0], BASIC[1], ("satisfy", satisfy), range]).await;
        assert_eq!([&world.get(url, &[]).await[9..12], &world.get(url, &[CREDENTIALS]).await[9..12]], expected, "{url}");
    }
    let change = Patch::Merge(json!({"stringData": {"auth": "foo:{PLAIN}new"}}));
    Api::<Secret>::namespaced(world.client.clone(), "default").patch("users", &PatchParams::default(), &change).await.unwrap();
    world.until(&format!("a\r\n{CREDENTIALS}"), "/", "401 Unauth").await;
}

/// Creates the Service `login`. Returns its port and the requests that it got.
async fn login(world: &World) -> (u16, Arc<parking_lot::Mutex<Vec<String>>>) {
    let requests = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let seen = requests.clone();
    let respond = move |head: &str| {
        seen.lock().push(head.to_owned());
        let verdicts =
            [("token: good", "202 Accepted\r\nx-user: ann"), ("token: old", "200 OK\r\nset-cookie: s=1"), ("token: odd", "302 Found")];
        verdicts.iter().find(|(token, _)| head.contains(token)).map_or("401 Unauthorized", |verdict| verdict.1).to_owned()
    };
    let port = server(respond).await;
    world.service("login", &[port]).await;
    (port, requests)
}

#[tokio::test]
async fn external() {
    let world = site().await;
    let (_, requests) = login(&world).await;
    world.route("b/oauth2", "login", &[]).await;
    for (host, url) in [("a", "http://login.default.svc.cluster.local/oauth2/auth"), ("b", "https://$host/oauth2/auth")] {
        let more = [("auth-signin", "https://$host/start"), ("auth-response-headers", "X-User, X-Role"), ("auth-cache-key", "$http_token")];
        world.route(&format!("{host}/"), "web", &[&more[..], &[("auth-url", url)]].concat()).await;
        let page = format!("{host}/public/../x?y");
        check(
            &world.get(&page, &["x-forwarded-uri: forged"]).await,
            &[&format!("location: https://{host}/start?rd=http://{host}%2Fx%3Fy\r")],
        );
        check(&requests.lock().remove(0), &["GET /oauth2/auth ", &format!("x-original-url: http://{host}/x?y"), "!forged"]);
        for _ in 0..2 {
            let forged = ["token: good", "x-user: forged", "x-role: forged", "connection: x-user"];
            check(&world.get(&page, &forged).await, &["200 OK", "x-user: ann", "!forged"]);
            check(&world.get(&page, &["token: old"]).await, &["200 OK", "set-cookie: s=1"]);
        }
        check(&world.get(&page, &["token: odd"]).await, &["1.1 500"]);
        assert_eq!(requests.lock().drain(..).count(), 4, "only the verdict without a cookie is cached");
    }
    world.route("loop/", "web", &[("auth-url", "http://$host/")]).await;
    check(&world.get("loop/", &[]).await, &["1.1 500"]);
}

#[tokio::test]
async fn auth_url_does_not_reach_the_node() {
    let world = site().await;
    let (port, requests) = login(&world).await;
    for (url, host) in [("a/", "127.0.0.1"), ("b/", "localhost"), ("c/", "[::ffff:127.0.0.1]")] {
        world.route(url, "web", &[("auth-url", &format!("http://{host}:{port}/"))]).await;
        check(&world.get(url, &["token: good"]).await, &["1.1 500", "is not allowed"]);
    }
    assert!(requests.lock().is_empty());
    // The Service's endpoint becomes a node's address, as with a host-network pod.
    world.route("d/", "web", &[("auth-url", "http://login.default.svc/")]).await;
    world.until("d", "/", "401 Unauth").await;
    let node = json!({"metadata": {"name": "n"}, "status": {"addresses": [{"type": "InternalIP", "address": LOCAL}]}});
    Api::<api::core::v1::Node>::all(world.client.clone())
        .create(&PostParams::default(), &serde_json::from_value(node).unwrap())
        .await
        .unwrap();
    world.until("d", "/", "is not allowed").await;
}

#[tokio::test]
async fn client_certificates() {
    let (world, now) = (site().await, base::clock::now());
    let [trusted, other] = ["ca", "other"].map(|name| pki::Authority::create(name, now).unwrap());
    let client = |ca: &pki::Authority, name: &str| {
        let (certificate, key) = ca.issue(&pki::Leaf::client(name, None), now).unwrap();
        pki::tls::unverified_client_config(Some((&certificate, &key.to_pem()))).unwrap()
    };
    let anonymous = || pki::tls::unverified_client_config(None).unwrap();
    world.secret("ca", json!({"ca.crt": trusted.certificate_pem})).await;
    let secret = ("auth-tls-secret", "default/ca");
    world.route("a/", "web", &[("server-alias", "alias")]).await;
    world.route("a/x", "web", &[secret, ("auth-tls-match-cn", "CN=ann"), ("auth-tls-pass-certificate-to-upstream", "true")]).await;
    world.route("b/", "web", &[secret, ("auth-tls-verify-client", "optional"), ("auth-tls-error-page", "https://help")]).await;
    for (name, url, config, expected) in [
        ("a", "a/", client(&trusted, "ann"), &["verify: SUCCESS", "subject-dn: CN=ann", "issuer-dn: CN=ca", "cert: -----BEGIN%20"][..]),
        ("a", "a/", client(&trusted, "x,CN=ann"), &["1.1 403"]),
        ("a", "a/", client(&other, "ann"), &["1.1 400"]),
        ("a", "a/x", anonymous(), &["1.1 400"]),
        ("alias", "alias/", anonymous(), &["1.1 400"]),
        ("open", "a/", anonymous(), &["1.1 421"]),
        ("b", "b/", anonymous(), &["verify: NONE", "!forged"]),
        ("b", "b/", client(&other, "ann"), &["location: https://help"]),
    ] {
        check(&world.get_tls(name, url, config).await, expected);
    }
    check(&world.get("a/", &[]).await, &["1.1 400"]);
}

#[tokio::test]
async fn passthrough_and_backend_tls() {
    let world = site().await;
    let (ca, port) = secure_backend("pod").await;
    world.service("tls", &[port]).await;
    world.route("pod/", "tls", &[("ssl-passthrough", "true")]).await;
    check(&world.get_tls("pod", "pod/", pki::tls::client_config(&ca, None).unwrap()).await, &["200 OK", "!x-real-ip"]);
    world.route("a/", "tls", &[("ssl-passthrough", "true"), ("allowlist-source-range", "192.0.2.1")]).await;
    check(&world.get_tls("a", "a/", pki::tls::unverified_client_config(None).unwrap()).await, &["handshake failed"]);
    world.secret("ca", json!({"ca.crt": ca})).await;
    for (url, name, status) in [("b/", "pod", "200 OK"), ("c/", "other", "1.1 502")] {
        let annotations = [("backend-protocol", "HTTPS"), ("proxy-ssl-secret", "ca"), ("proxy-ssl-verify", "on"), ("proxy-ssl-name", name)];
        world.route(url, "tls", &annotations).await;
        check(&world.get(url, &[]).await, &[status]);
    }
}
