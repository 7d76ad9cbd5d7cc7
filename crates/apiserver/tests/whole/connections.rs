//! A server that listens: when it sends clients away, and how it stops.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use apiserver::Options;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls_pki_types::ServerName;
use serde_json::json;
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::server::{Running, prepare, skip, until};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

pub struct Listening {
    pub server: Running,
    address: SocketAddr,
    ca: String,
}

pub async fn listen(change: impl FnOnce(&mut Options)) -> Listening {
    let (ca, certificate, key) = testkit::answers::certificates(&[], vec![Ipv4Addr::LOCALHOST.into()]).unwrap();
    let server = prepare(Vec::new(), |options, folder| {
        (options.bind_address, options.secure_port) = (Ipv4Addr::LOCALHOST.into(), 0);
        std::fs::write(options.tls_cert_file.insert(folder.join("tls.crt")), certificate).unwrap();
        std::fs::write(options.tls_private_key_file.insert(folder.join("tls.key")), key).unwrap();
        std::fs::write(options.auth.token_auth_file.insert(folder.join("tokens.csv")), "secret,jo,1\n").unwrap();
        change(options);
    });
    let address = server.api.serve(&server.tasks).await.unwrap();
    Listening { server, address, ca }
}

impl Listening {
    async fn connect(&self, protocol: &str) -> TokioIo<TlsStream<TcpStream>> {
        let mut config = pki::tls::client_config(&self.ca, None).unwrap();
        config.alpn_protocols = vec![protocol.into()];
        // Autotuning would grow the buffer to 32 MiB, and hide backpressure.
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(256 << 10).unwrap();
        let stream = socket.connect(self.address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        TokioIo::new(TlsConnector::from(Arc::new(config)).connect(ServerName::from(self.address.ip()), stream).await.unwrap())
    }

    /// A GET of the user jo over a new connection of HTTP/1.1.
    pub async fn get(&self, path: &str, headers: &[(&str, &str)]) -> Response<Incoming> {
        let (mut sender, connection) = http1::handshake(self.connect("http/1.1").await).await.unwrap();
        tokio::spawn(connection.with_upgrades());
        let mut request = Request::get(path).header("host", "x").header("authorization", "Bearer secret");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        sender.send_request(request.body(Full::<Bytes>::default()).unwrap()).await.unwrap()
    }
}

/// Makes a ConfigMap, of which the watch must tell.
async fn hears(watch: &mut Incoming, server: &Running) {
    server.make(MAPS, json!({"metadata": {"name": "news"}})).await;
    let event = watch.frame().await.unwrap().unwrap().into_data().unwrap();
    assert!(String::from_utf8_lossy(&event).contains(r#""name":"news""#), "{event:?}");
}

#[tokio::test]
async fn clients_of_http2_are_sent_away_by_chance() {
    // With the largest chance, one connection in 10^17 outlives 2,000 requests.
    for (chance, most, is_sent_away) in [(0.0, 200, false), (0.02, 2_000, true)] {
        let front = listen(|options| options.connections.goaway_chance = chance).await;
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), front.connect("h2").await).await.unwrap();
        tokio::spawn(connection);
        let get = |path: &str| {
            let request = Request::get(format!("https://{}{path}", front.address)).header("authorization", "Bearer secret");
            request.body(Full::<Bytes>::default()).unwrap()
        };
        let mut watch = sender.send_request(get(&format!("{MAPS}?watch=true"))).await.unwrap().into_body();
        let mut answered = 0;
        while answered < most {
            let Ok(response) = sender.send_request(get("/livez")).await else { break };
            assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "ok");
            answered += 1;
        }
        assert_eq!(answered < most, is_sent_away, "{answered}");
        // What was under way goes on, and the client may come again.
        hears(&mut watch, &front.server).await;
        assert_eq!(front.get("/livez", &[]).await.status(), 200);
    }
}

#[tokio::test]
async fn a_server_that_was_told_to_stop_serves_until_its_delay_is_over() {
    let front = listen(|options| options.connections.shutdown_delay_duration = Duration::from_secs(120)).await;
    assert_eq!(front.get("/readyz", &[]).await.status(), 200);
    let mut watch = front.get(&format!("{MAPS}?watch=true"), &[]).await.into_body();
    let api = front.server.api.clone();
    let drained = tokio::spawn(async move { api.drain(Duration::from_secs(600)).await });
    until("it is not ready", async || front.get("/readyz", &[]).await.status() == 500).await;
    assert!(front.server.page("/readyz").await.1.contains("[-]shutdown failed: reason withheld\n"));
    for path in ["/livez", MAPS] {
        assert_eq!(front.get(path, &[]).await.status(), 200, "{path}");
    }
    hears(&mut watch, &front.server).await;
    assert!(!drained.is_finished());

    skip(120).await;
    until("its end", async || drained.is_finished()).await;
    assert!(watch.collect().await.is_ok(), "the watch was ended, not cut");
}

#[tokio::test]
async fn nothing_piles_up_for_a_client_that_does_not_read() {
    const COUNT: usize = 60;
    let listening = listen(|_| ()).await;
    let start = listening.server.make(MAPS, json!({"metadata": {"name": "start"}})).await;
    let path = format!("{MAPS}?watch=1&labelSelector=large&resourceVersion={}", start["metadata"]["resourceVersion"].as_str().unwrap());
    let mut watch = listening.get(&path, &[]).await.into_body();
    for number in 0..COUNT {
        let metadata = json!({"name": format!("m{number}"), "labels": {"large": ""}});
        listening.server.make(MAPS, json!({"metadata": metadata, "data": {"a": "x".repeat(500_000)}})).await;
        // It waits for the cache, and so the watch has its turn.
        listening.server.page(&format!("{MAPS}?labelSelector=none")).await;
    }
    // A watch that is far behind does not encode its whole backlog at once.
    let mut late = listening.get(&path, &[]).await.into_body();
    late.frame().await.unwrap().unwrap();
    let metrics = listening.server.page("/metrics").await.1;
    let told = metrics.lines().find(|line| line.starts_with("apiserver_watch_events_total") && line.contains("configmaps")).unwrap();
    // Each watch can fill a socket buffer of 4 MiB and a few batches.
    assert!(told.rsplit(' ').next().unwrap().parse::<usize>().unwrap() < COUNT, "{told}");

    let mut events = 0;
    while events < COUNT {
        events += watch.frame().await.unwrap().unwrap().into_data().unwrap().iter().filter(|byte| **byte == b'\n').count();
    }
}

#[tokio::test]
async fn a_refusal_waits_a_moment_for_the_body() {
    let listening = listen(|_| ()).await;
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), listening.connect("h2").await).await.unwrap();
    tokio::spawn(connection);
    let never = http_body_util::StreamBody::new(futures::stream::pending::<Result<hyper::body::Frame<Bytes>, std::io::Error>>());
    let request = Request::post(format!("https://x{MAPS}")).header("authorization", "Bearer wrong").body(never).unwrap();
    let started = base::clock::monotonic();
    assert_eq!(sender.send_request(request).await.unwrap().status(), 401);
    assert!(started.elapsed() >= Duration::from_millis(100));
}

#[tokio::test]
async fn headers_of_http2_may_be_long() {
    let listening = listen(|_| ()).await;
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), listening.connect("h2").await).await.unwrap();
    tokio::spawn(connection);
    let request = Request::get(format!("https://x{MAPS}?labelSelector=a+in+({}b)", "value,".repeat(5000)));
    let request = request.header("authorization", "Bearer secret").body(Full::<Bytes>::default()).unwrap();
    assert_eq!(sender.send_request(request).await.unwrap().status(), 200);
}

#[tokio::test]
async fn head_over_http2_has_a_length_and_no_body() {
    let front = listen(|_| {}).await;
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), front.connect("h2").await).await.unwrap();
    tokio::spawn(connection);
    for (path, code) in [("/version", 200), (MAPS, 405)] {
        let request = Request::head(format!("https://{}{path}", front.address)).header("authorization", "Bearer secret");
        let response = sender.send_request(request.body(Full::<Bytes>::default()).unwrap()).await.unwrap();
        assert_eq!(response.status(), code);
        assert_ne!(response.headers()["content-length"], "0");
        assert_eq!(response.collect().await.unwrap().to_bytes(), "");
    }
}

#[tokio::test]
async fn unauthenticated_http2_connections_are_closed() {
    let front = listen(|options| (options.auth.anonymous_auth, options.auth.authorization_mode) = (true, vec!["RBAC".into()])).await;
    for (credentials, code) in [("", 200), ("Bearer wrong", 401)] {
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), front.connect("h2").await).await.unwrap();
        let connection = tokio::spawn(connection);
        let request = Request::get(format!("https://{}/version", front.address)).header("authorization", credentials);
        let response = sender.send_request(request.body(Full::<Bytes>::default()).unwrap()).await.unwrap();
        assert_eq!(response.status(), code);
        response.into_body().collect().await.unwrap();
        until("the server closes the connection", async || connection.is_finished()).await;
    }
}
