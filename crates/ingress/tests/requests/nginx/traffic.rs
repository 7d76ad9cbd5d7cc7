//! Limits, timeouts, balancing and telemetry.

use super::*;

#[tokio::test]
async fn body_size() {
    let world = site().await;
    world.route("a/", "web", &[]).await;
    world.route("b/", "web", &[("proxy-body-size", "1k")]).await;
    check(&world.get("a/", &["content-length: 1048577", "expect: 100-continue"]).await, &["1.1 413", "!Continue"]);
    for (length, status) in [(1024, "200 OK"), (1025, "1.1 413"), (8 << 20, "1.1 413")] {
        check(&world.raw(&(head("PUT", "b/", &[&format!("content-length: {length}")]) + &"x".repeat(length))).await, &[status]);
    }
    let chunked = head("PUT", "b/silent", &["transfer-encoding: chunked"]);
    check(&world.raw(&format!("{chunked}401\r\n{}\r\n0\r\n\r\n", "x".repeat(1025))).await, &["1.1 413"]);
}

#[tokio::test]
async fn silent_backends_time_out() {
    let world = site().await;
    world.service("socket", &[backend().await]).await;
    world.route("a/", "web", &[("proxy-read-timeout", "2")]).await;
    world.route("b/", "socket", &[("proxy-read-timeout", "2")]).await;
    world.route("c/", "web", &[("proxy-send-timeout", "1"), ("proxy-read-timeout", "3600"), ("proxy-request-buffering", "off")]).await;
    let upgrade = "GET / HTTP/1.1\r\nhost: b\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n";
    // Each returns only when the proxy closes the connection.
    let (silent, upload, ..) = tokio::join!(
        world.get("a/silent", &[]),
        world.get("c/silent", &["content-length: 1"]),
        world.get("a/stall", &[]),
        world.raw(upgrade)
    );
    [silent, upload].iter().for_each(|response| check(response, &["1.1 504"]));
}

#[tokio::test]
async fn limits_survive_other_changes() {
    let world = site().await;
    world.route("a/", "web", &[("limit-rpm", "1"), ("limit-burst-multiplier", "1"), ("limit-rate", "1")]).await;
    for _ in 0..2 {
        check(&world.get("a/", &[&format!("x-long: {}.", "x".repeat(300))]).await, &["200 OK", "x.\r\n"]);
    }
    world.route("b/", "web", &[("limit-connections", "1")]).await;
    check(&world.get("a/", &[]).await, &["1.1 503"]);
    let mut open = TcpStream::connect((LOCAL, world.ports.0)).await.unwrap();
    open.write_all(head("GET", "b/stall", &[]).as_bytes()).await.unwrap();
    check(&read_head(&mut open).await, &["200 OK"]);
    check(&world.get("b/", &[]).await, &["1.1 503"]);
    drop(open);
    world.until("b", "/", "200 OK").await;
}

#[tokio::test]
async fn affinity_canaries_and_retries() {
    let world = site().await;
    world.service("pair", &[server(|_| "200 One".into()).await, server(|_| "500 Two".into()).await]).await;
    for mode in ["balanced", "persistent"] {
        let (url, mut seen) = (format!("{mode}/"), std::collections::BTreeSet::new());
        world.route(&url, "pair", &[("affinity", "cookie"), ("affinity-mode", mode), ("session-cookie-expires", "60")]).await;
        while seen.len() < 2 {
            let first = world.get(&url, &["cookie: INGRESSCOOKIE=stale"]).await;
            check(&first, &["; Path=/; HttpOnly; Expires="]);
            let cookie = first.split_once("set-").unwrap().1.split(';').next().unwrap();
            for _ in 0..4 {
                check(&world.get(&url, &[cookie]).await, &[&first[..12], "!set-cookie"]);
            }
            seen.insert(first[..12].to_owned());
        }
    }
    world.route("hash/", "pair", &[("upstream-hash-by", "$arg_user")]).await;
    world.route("a/", "pair", &[("proxy-next-upstream", "http_500")]).await;
    world.route("a/", "web", &[("canary", "true"), ("canary-by-header", "x-new"), ("canary-by-cookie", "new")]).await;
    assert_eq!(world.get("hash/?user=1", &[]).await[..12], world.get("hash/x?user=1", &[]).await[..12]);
    check(&world.get("a/", &[]).await, &["200 One"]);
    check(&world.get("a/", &["x-new: never", "cookie: new=always"]).await, &["200 One"]);
    check(&world.get("a/", &["x-new: always"]).await, &["200 OK"]);
    check(&world.get("a/", &["cookie: a=b; new=always"]).await, &["200 OK"]);
}

#[tokio::test]
async fn access_log_and_metrics() {
    let world = site().await;
    world.route("quiet/", "web", &[("enable-access-log", "false")]).await;
    world.get("quiet/hidden", &[]).await;
    world.route("a/", "web", &[]).await;
    world.raw(&head("STRANGE", "unknown/", &[])).await;
    world.get("a/x?y", &["user-agent: a \"b", "x-request-id: the id"]).await;
    let log = || std::fs::read_to_string(world.log.path()).unwrap();
    while log().matches('\n').count() < 2 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    check(&log(), &["\"GET /x?y HTTP/1.1\" 200 ", "\"-\" \"a \\x22b\"", "[default-web-80] [] 127.0.0.1:", " 200 the\\x20id\n", "!hidden"]);
    let mut page = String::new();
    prometheus_client::encoding::text::encode(&mut page, &world.metrics).unwrap();
    let labels = r#"host="quiet",path="/",service="web",canary="",method="GET",status="200"} 1"#;
    check(&page, &["nginx_ingress_controller_requests{", labels, r#"method="OTHER",status="404"} 1"#, "!host=\"unknown"]);
}
