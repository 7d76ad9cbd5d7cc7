//! The client against scripted in-memory peers.

use std::collections::VecDeque;
use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nhi";

/// Each message gets the next reply, and is logged as `HOST:PORT MESSAGE`.
fn scripted(replies: &[&str]) -> (Builder, Arc<Mutex<Vec<String>>>) {
    let replies = Arc::new(Mutex::new(replies.iter().map(|reply| (*reply).to_owned()).collect::<VecDeque<_>>()));
    let log = Arc::new(Mutex::new(Vec::new()));
    let shared = log.clone();
    let builder = Client::builder("agent/1").proxies(Proxies::Direct).dialer(move |host, port| {
        let ((near, mut far), replies, log) = (tokio::io::duplex(8192), replies.clone(), shared.clone());
        tokio::spawn(async move {
            let mut message = [0; 8192];
            while let Ok(length @ 1..) = far.read(&mut message).await {
                log.lock().push(format!("{host}:{port} {}", String::from_utf8_lossy(&message[..length])));
                let Some(reply) = replies.lock().pop_front() else { return };
                _ = far.write_all(reply.as_bytes()).await;
            }
        });
        async { Ok(Box::new(near) as wire::Stream) }
    });
    (builder.tls(Arc::new(pki::tls::unverified_client_config(None).unwrap())), log)
}

fn redirect(location: &str) -> String {
    format!("HTTP/1.1 302 Found\r\nlocation: {location}\r\ncontent-length: 0\r\n\r\n")
}

fn via(proxy: &str) -> Proxies {
    Proxies::Fixed(Proxy::parse(proxy).unwrap())
}

#[tokio::test]
async fn credentials_do_not_follow_a_redirect_to_another_host() {
    let (builder, log) = scripted(&[&redirect("../c?d"), &redirect("//other.test/"), &redirect("http://one.test/back"), OK]);
    let request = Request::get("http://a:b@one.test/a/b").header("x-token", "secret").body(Bytes::new()).unwrap();
    assert_eq!(builder.build().fetch(request, 2).await.unwrap().body(), "hi");
    let log = log.lock();
    assert!(log[1].starts_with("one.test:80 GET /c?d ") && log[2].starts_with("other.test:80 GET / "), "{log:?}");
    for (index, message) in log.iter().enumerate() {
        assert_eq!((message.contains("secret"), message.contains("Basic YTpi")), (index < 2, index < 2), "{message}");
        assert!(message.contains("user-agent: agent/1"));
    }
}

#[test]
fn redirect_policies() {
    for (policy, status, location, has_certificate, expected) in [
        (Redirects::Never, 307, "/b", false, "stop"),
        (Redirects::Any, 304, "/b", false, "stop"),
        (Redirects::SameOrigin, 307, "/b", true, "POST https://one.test/b, 1 headers, 4 bytes"),
        (Redirects::SameOrigin, 302, "https://one.test:1/", false, "stop"),
        (Redirects::SameHost, 302, "https://one.test:1/", false, "GET https://one.test:1/, 1 headers, 0 bytes"),
        (Redirects::SameHost, 302, "http://one.test/", false, "GET http://one.test/, 0 headers, 0 bytes"),
        (Redirects::SameHost, 302, "https://one.test@other.test/", false, "stop"),
        (Redirects::HttpsOnly, 302, "http://one.test/", false, "refusing a redirect from HTTPS to HTTP"),
        (Redirects::Any, 302, "//sub.one.test", false, "GET https://sub.one.test/, 0 headers, 0 bytes"),
        (Redirects::Any, 302, "//other.test", true, "stop"),
        (Redirects::Any, 308, "//other.test", false, "stop"),
    ] {
        let request = Request::post("https://one.test/a").header("authorization", "x").body(Bytes::from("body")).unwrap();
        let response = Response::builder().status(status).header("location", location).body(()).unwrap();
        let outcome = match policy.follow(request, &response, has_certificate) {
            Ok(Some(next)) => format!("{} {}, {} headers, {} bytes", next.method(), next.uri(), next.headers().len(), next.body().len()),
            Ok(None) => "stop".into(),
            Err(cause) => cause.to_string(),
        };
        assert_eq!(outcome, expected, "{policy:?} {status} {location}");
    }
}

#[tokio::test(start_paused = true)]
async fn errors_name_the_cause_and_hide_the_password() {
    for (replies, expected) in [
        (&[OK][..], "the response is larger than 1 bytes"),
        (&[], "EOF"),
        (&["HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n"], "context deadline exceeded"),
        (&[redirect("/").as_str(); 10], "stopped after 10 redirects"),
        (&[redirect("ftp://one.test/").as_str()], "unsupported protocol scheme \"ftp\""),
    ] {
        let error = scripted(replies).0.build().get("http://a:b@one.test/", 1).await.unwrap_err();
        assert_eq!(error.to_string(), format!("Get \"http://***@one.test/\": {expected}"));
    }
}

#[tokio::test]
async fn https_is_tunnelled() {
    let (builder, log) = scripted(&["HTTP/1.1 407 Proxy Authentication Required\r\n\r\n", "HTTP/1.0 200 Connection established\r\n\r\n"]);
    let client = builder.proxies(via("a:b@c@proxy.test:3128")).build();
    let error = client.get("https://one.test", 2).await.unwrap_err().to_string();
    assert!(error.ends_with("CONNECT one.test:443 with 407 Proxy Authentication Required"), "{error}");
    assert!(matches!(client.get("https://one.test", 2).await.unwrap_err().cause, Cause::Tls(_)));
    let log = log.lock();
    assert_eq!(
        log[1],
        "proxy.test:3128 CONNECT one.test:443 HTTP/1.1\r\nHost: one.test:443\r\nProxy-Authorization: Basic YTpiQGM=\r\n\r\n"
    );
    assert!(log[2].starts_with("proxy.test:3128 \x16"), "a TLS handshake follows");
}

#[tokio::test]
async fn http_is_forwarded() {
    let (builder, log) = scripted(&[OK]);
    builder.proxies(via("http://a:b@proxy.test")).build().get("http://one.test:81/x", 2).await.unwrap();
    let message = &log.lock()[0];
    assert!(message.starts_with("proxy.test:80 GET http://one.test:81/x ") && message.contains("proxy-authorization: Basic YTpi"));
}

#[tokio::test]
async fn a_socks_proxy_resolves_the_name() {
    let (builder, log) = scripted(&["\x05\x02", "\x01\0", "\x05\0\0\x01\0\0\0\0\0\0", OK]);
    builder.proxies(via("socks5://a:b@proxy.test")).build().get("http://one.test/x", 2).await.unwrap();
    let log = log.lock();
    assert_eq!(log[1..3], ["proxy.test:1080 \x01\x01a\x01b", "proxy.test:1080 \x05\x01\0\x03\x08one.test\0\x50"]);
    assert!(log[3].contains("GET /x ") && !log[3].contains("authorization"));
    assert!(Proxy::parse("socks4://a").is_none());
}

#[tokio::test]
async fn the_blocking_client_streams_inside_a_runtime() {
    let body = "x".repeat(4 << 20);
    let (builder, _) = scripted(&[&format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len())]);
    let response = Blocking::new(builder.build()).unwrap().send(Request::get("http://one.test").body(Bytes::new()).unwrap()).unwrap();
    assert_eq!(response.into_body().read_to_end(&mut Vec::new()).unwrap(), body.len());
}

#[tokio::test(start_paused = true)]
async fn a_response_may_precede_the_request() {
    let dial = |_: String, _: u16| async {
        let (ours, mut theirs) = tokio::io::duplex(4096);
        theirs.write_all(OK.as_bytes()).await?;
        tokio::spawn(async move { theirs.read_to_end(&mut Vec::new()).await });
        std::io::Result::Ok(Box::new(ours) as wire::Stream)
    };
    let client = Client::builder("test").proxies(Proxies::Direct).dialer(dial).build();
    assert_eq!(client.get("http://pod.test/", 10).await.unwrap().body(), "hi");
}
