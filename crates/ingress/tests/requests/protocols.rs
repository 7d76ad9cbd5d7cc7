//! What a pod hears where client and pod speak different versions of HTTP, and of bodies that come slowly.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::*;

/// `peer`: the port that the connection comes from.
async fn tell(mut request: http::Request<Incoming>, peer: u16) -> Result<http::Response<Full<Bytes>>, Infallible> {
    if let Some(protocol) = request.headers().get("upgrade") {
        let answer = http::Response::builder().status(101).header("connection", "upgrade").header("upgrade", protocol);
        return Ok(answer.body(Full::default()).unwrap());
    }
    let body = request.body_mut().collect().await.unwrap().to_bytes();
    let text = format!("{:?} {} {:?} {body:?} from {peer}", request.version(), request.uri(), request.headers());
    Ok(http::Response::new(Full::from(text)))
}

/// Speaks both versions, and tells what it has heard.
pub async fn pod(has_tls: bool) -> u16 {
    let (_, certificate, key) = testkit::answers::certificates(&["pod"], vec![LOCAL]).unwrap();
    let key = rustls::sign::SingleCertAndKey::from(pki::tls::certified_key(&certificate, &key).unwrap());
    let mut config = pki::tls::server_config(Arc::new(key), pki::tls::ClientAuth::None).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind((LOCAL, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, peer)) = listener.accept().await {
            let stream: wire::Stream = if has_tls { Box::new(acceptor.accept(stream).await.unwrap()) } else { Box::new(stream) };
            tokio::spawn(async move {
                let service = hyper::service::service_fn(move |request| tell(request, peer.port()));
                let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
                drop(builder.serve_connection_with_upgrades(TokioIo::new(stream), service).await);
            });
        }
    });
    port
}

impl World {
    /// The host `NAME.com` with one annotation.
    async fn site(&self, name: &str, pod: u16, (note, value): (&str, &str)) {
        self.service(name, &[pod]).await;
        let meta = json!({"name": name, "annotations": {format!("nginx.ingress.kubernetes.io/{note}"): value}});
        let host = format!("{name}.com");
        self.create::<api::networking::v1::Ingress>(json!({"metadata": meta, "spec": {"rules": [rule(&host, name)]}})).await;
        self.until(&host, "/", "200 OK").await;
    }

    async fn send(&self, text: &str) -> TcpStream {
        let mut stream = TcpStream::connect((LOCAL, self.ports.0)).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        stream
    }
}

async fn all_of(mut stream: TcpStream) -> String {
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_of_http2_hear_the_host() {
    let world = world().await;
    for (name, protocol, scheme) in [("rpc", "GRPC", "http"), ("safe", "HTTPS", "https")] {
        world.site(name, pod(scheme == "https").await, ("backend-protocol", protocol)).await;
        let host = format!("{name}.com");
        let (first, second) = (world.ask(&host, "/a?b").await, world.ask(&host, "/a?b").await);
        assert!(first.contains(&format!("HTTP/2.0 {scheme}://{host}/a?b ")) && !first.contains("\"host\""), "{first}");
        assert_eq!(first.rsplit(' ').next(), second.rsplit(' ').next(), "over one connection");
        let mut stream = world.send(&format!("GET / HTTP/1.1\r\nhost: {host}\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")).await;
        assert!(read_head(&mut stream).await.starts_with("HTTP/1.1 101"), "{protocol}");
    }
}

#[tokio::test]
async fn requests_that_wait_share_one_connection() {
    let world = world().await;
    for (name, protocol) in [("rpc", "GRPC"), ("safe", "HTTPS")] {
        world.service(name, &[pod(protocol == "HTTPS").await]).await;
        let notes = json!({"nginx.ingress.kubernetes.io/backend-protocol": protocol});
        let spec = json!({"rules": [rule(name, name)]});
        world.create::<api::networking::v1::Ingress>(json!({"metadata": {"name": name, "annotations": notes}, "spec": spec})).await;
        // An upgrade leaves no connection behind.
        let upgrade = format!("GET / HTTP/1.1\r\nhost: {name}\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n");
        while !read_head(&mut world.send(&upgrade).await).await.starts_with("HTTP/1.1 101") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let (mut streams, mut peers) = (Vec::new(), std::collections::BTreeSet::new());
        for _ in 0..8 {
            streams.push(world.send(&format!("GET / HTTP/1.1\r\nhost: {name}\r\nconnection: close\r\n")).await);
        }
        // All are whole at once.
        for stream in &mut streams {
            stream.write_all(b"\r\n").await.unwrap();
        }
        for stream in streams {
            let answer = all_of(stream).await;
            peers.insert(answer.rsplit_once(" from ").unwrap().1.to_owned());
        }
        assert_eq!(peers.len(), 1, "{protocol}: {peers:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_hears_the_path_that_was_judged() {
    let world = world().await;
    world.site("web", pod(false).await, ("ssl-redirect", "false")).await;
    for (path, expected) in [("/admin/../x?a=/../b", "/x?a=/../b"), ("/admin/users/..%2F..%2Fx", "/x"), ("/a%2Fb//c", "/a%2Fb//c")] {
        let heard = world.ask("web.com", path).await;
        assert!(heard.contains(&format!("HTTP/1.1 {expected} ")), "{heard}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_of_http1_hear_all() {
    let world = world().await;
    world.site("web", pod(false).await, ("rewrite-target", "/index?p=$0")).await;
    assert!(world.ask("web.com.", "/?q=1").await.contains("HTTP/1.1 /index?p=/&q=1 "));

    let stream = TokioIo::new(world.send("").await);
    let (mut asks, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let long = "x".repeat(20_000);
    let request = http::Request::get("http://web.com/").header("cookie", "a=1").header("cookie", format!("b={long}"));
    let answer = asks.send_request(request.body(Empty::<Bytes>::new()).unwrap()).await.unwrap();
    let heard = answer.into_body().collect().await.unwrap().to_bytes();
    assert!(String::from_utf8_lossy(&heard).contains(&format!("\"cookie\": \"a=1; b={long}\"")));

    let head = "GET / HTTP/1.1\r\nhost: web.com\r\nconnection: close, upgrade\r\n";
    let heard = all_of(world.send(&format!("{head}transfer-encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n")).await).await;
    assert!(heard.contains("b\"hello\""), "{heard}");
    let mut stream = world.send(&format!("{head}upgrade: h2c\r\n\r\n")).await;
    assert!(read_head(&mut stream).await.starts_with("HTTP/1.1 200"), "no tunnel past the rules");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_takes_its_time_while_it_moves() {
    let world = world().await;
    world.site("web", pod(false).await, ("proxy-read-timeout", "2")).await;
    let head = "PUT / HTTP/1.1\r\nhost: web.com\r\nconnection: close\r\ncontent-length: 10\r\n\r\n";
    let (mut slow, mut stuck) = (world.send(head).await, world.send(&format!("{head}x")).await);
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_millis(250)).await;
        slow.write_all(b"x").await.unwrap();
    }
    assert!(all_of(slow).await.starts_with("HTTP/1.1 200"));
    assert!(read_head(&mut stuck).await.starts_with("HTTP/1.1 504"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_older_ingress_shows_its_certificate() {
    let world = world().await;
    let mut authorities = Vec::new();
    for name in ["a", "b", "c", "d"] {
        let (ca, certificate, key) = testkit::answers::certificates(&["web.com"], vec![LOCAL]).unwrap();
        authorities.push(ca);
        let pair = json!({"tls.crt": certificate, "tls.key": key});
        world.create::<api::core::v1::Secret>(json!({"metadata": {"name": name}, "type": "kubernetes.io/tls", "stringData": pair})).await;
        let host = format!("{name}.com");
        let spec = json!({"tls": [{"hosts": ["web.com", host], "secretName": name}], "rules": [rule(&host, "none")]});
        world.create::<api::networking::v1::Ingress>(json!({"metadata": {"name": name}, "spec": spec})).await;
        world.until(&host, "/", "308").await;
    }
    let connector = tokio_rustls::TlsConnector::from(Arc::new(pki::tls::client_config(&authorities[0], None).unwrap()));
    let stream = TcpStream::connect((LOCAL, world.ports.1)).await.unwrap();
    connector.connect("web.com".try_into().unwrap(), stream).await.unwrap();
}
