//! Paths, rewrites, redirects, CORS and the global settings.

use super::*;

#[tokio::test]
async fn rewrites_and_redirects() {
    let world = site().await;
    for (rule, annotation, url, expected) in [
        ("a/", ("rewrite-target", "/index.html"), "a/deep/link?x", &["GET /index.html?x "][..]),
        ("b/app/.*", ("rewrite-target", "/"), "b/app/x", &["GET / "]),
        ("b/Other", ("upstream-vhost", "$service_name.inside"), "b/others", &["GET /others ", "\nhost: web.inside"]),
        ("c/api(/|$)(.*)", ("rewrite-target", "/$2?"), "c/x/../API/a%20b?x", &["GET /a%20b "]),
        ("d/same", ("rewrite-target", "/same"), "d/samething", &["GET /samething "]),
        ("e/(?!private)", ("use-regex", "true"), "e/%70rivate", &["404 Not"]),
        ("f/(.*)", ("rewrite-target", "https://new/$1"), "f/x?y", &["302 Found", "location: https://new/x?y\r"]),
        ("g/", ("permanent-redirect", "https://new$request_uri"), "g/x?y", &["301 Moved", "location: https://new/x?y\r"]),
        ("h/", ("temporal-redirect", "https://new"), "h/x", &["302 Found", "location: https://new\r"]),
        ("i/app", ("app-root", "/app"), "i/", &["302 Found", "location: http://i/app\r"]),
        ("j/", ("from-to-www-redirect", "true"), "www.j/x", &["308 Perm", "location: http://j/x\r"]),
        ("k/", ("server-alias", "alias,a"), "alias/x", &["GET /x "]),
        ("l/", ("force-ssl-redirect", "True"), "l/x", &["308 Perm"]),
        ("l/.well-known/acme-challenge/t", ("force-ssl-redirect", "true"), "l/.well-known/acme-challenge/t", &["200 OK"]),
        ("m/", ("x-forwarded-prefix", "/p"), "m/?q={\"a\":1}", &["GET /?q={%22a%22:1} ", "x-forwarded-prefix: /p", "x-request-id: "]),
    ] {
        world.route(rule, "web", &[annotation]).await;
        check(&world.get(url, &[]).await, expected);
    }
    check(&world.raw(&head("HEAD", "a/", &[])).await, &["content-length: ", "!content-length: 0", "!HEAD"]);
    check(&world.get("e/public", &[]).await, &["200 OK"]);
    check(&world.get("a/x", &[]).await, &["GET /index.html "]);
}

#[tokio::test]
async fn cors_precedes_authentication() {
    let world = site().await;
    world.route("a/", "web", &[("enable-cors", "true")]).await;
    check(&world.get("a/", &[]).await, &["allow-origin: *", "allow-credentials: true", "max-age: 1728000"]);
    world
        .route("b/", "web", &[("enable-cors", "true"), ("cors-allow-origin", "https://*.x.test"), ("denylist-source-range", "127.0.0.1")])
        .await;
    check(
        &world.raw(&head("OPTIONS", "b/", &["origin: https://a.x.test"])).await,
        &["204 No", "allow-origin: https://a.x.test", "vary: Origin"],
    );
    for origin in ["origin: https://a.b.x.test", "origin: https://ax.test", "origin: https://a.x.test.y"] {
        check(&world.raw(&head("OPTIONS", "b/", &[origin])).await, &["403 Forb", "!access-control"]);
    }
}

#[tokio::test]
async fn responses_are_rewritten_and_errors_intercepted() {
    let world = site().await;
    world
        .service("app", &[server(|_| "404 Not Found\r\nlocation: http://in/x\r\nset-cookie: a=b; Path=/x; Domain=.in".into()).await])
        .await;
    world.create::<ConfigMap>(json!({"metadata": {"name": "headers"}, "data": {"X-Extra": "1"}})).await;
    let location = [("proxy-redirect-from", "http://in/"), ("proxy-redirect-to", "https://$host/"), ("custom-headers", "default/headers")];
    world.route("a/", "app", &[&location[..], &[("proxy-cookie-path", "/ /app/"), ("proxy-cookie-domain", "in a")]].concat()).await;
    check(&world.get("a/", &[]).await, &["location: https://a/x", "a=b; Path=/app/x; Domain=a", "x-extra: 1"]);
    world.route("b/", "app", &[("default-backend", "web"), ("custom-http-errors", "404"), ("rewrite-target", "/y")]).await;
    check(&world.get("b/x", &[]).await, &["GET / ", "x-code: 404", "x-original-uri: /x"]);
    world.route("c/", "missing", &[("default-backend", "web")]).await;
    check(&world.get("c/x", &[]).await, &["GET /x ", "x-code: 503"]);
}

#[tokio::test]
async fn global_settings() {
    let world = site().await;
    let (ca, certificate, key) = testkit::answers::certificates(&["b"], Vec::new()).unwrap();
    world.secret("pair", json!({"tls.crt": certificate, "tls.key": key})).await;
    world.route("a/", "web", &[]).await;
    let data = json!({"use-forwarded-headers": "true", "proxy-real-ip-cidr": "127.0.0.1", "whitelist-source-range": "192.0.2.1",
        "default-ssl-certificate": "default/pair", "hsts-max-age": "5"});
    let map = serde_json::from_value(json!({"metadata": {"name": "ingress-nginx-controller"}, "data": data})).unwrap();
    Api::<ConfigMap>::namespaced(world.client.clone(), "kube-system").create(&PostParams::default(), &map).await.unwrap();
    world.until("a", "/", "403 Forb").await;
    check(
        &world.get("a/", &["x-forwarded-for: 192.0.2.1", "x-forwarded-proto: https"]).await,
        &["x-real-ip: 192.0.2.1", "x-scheme: https"],
    );
    check(&world.get("a/", &["x-forwarded-for: 192.0.2.1, 192.0.2.2"]).await, &["403 Forb"]);
    world.route("b/", "web", &[("allowlist-source-range", "127.0.0.1")]).await;
    check(&world.get_tls("b", "b/", pki::tls::client_config(&ca, None).unwrap()).await, &["200 OK", "max-age=5; includeSubDomains"]);
}
