//! Log, exec, port-forward and proxy through a fake kubelet over TLS: plain answers, refusals, upgraded streams, pages; and what browsers and other clients
//! ask for over WebSocket.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use apiserver::{ApiServer, Options};
use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use serde_json::{Value, json};
use store::{Engine, EngineOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

struct Setup {
    address: SocketAddr,
    ca: String,
    tasks: base::Tasks,
    folder: tempfile::TempDir,
}

impl Drop for Setup {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

fn certificate(authority: &pki::Authority, folder: &Path, name: &str) -> Arc<pki::tls::ServingCertificate> {
    let (cert, key) = authority.issue(&pki::Leaf::server(name, vec![], vec![LOCAL]), base::clock::now()).unwrap();
    let (cert_file, key_file) = (folder.join(format!("{name}.crt")), folder.join(format!("{name}.key")));
    std::fs::write(&cert_file, cert).unwrap();
    std::fs::write(&key_file, key.to_pem()).unwrap();
    pki::tls::ServingCertificate::load(cert_file, key_file).unwrap()
}

/// A page of a web UI, a port-forward that answers in capitals, logs that are its own path, a refusal of container `bad`, echoes of other upgraded streams.
async fn kubelet(mut request: Request<Incoming>) -> Result<Response<Full<Bytes>>, hyper::Error> {
    let path = request.uri().to_string();
    if path.contains("/bad") {
        return Ok(Response::builder().status(400).body(Full::from("container \"bad\" is waiting to start: ContainerCreating")).unwrap());
    }
    if path.contains("command=redirect") {
        return Ok(Response::builder().status(302).header("location", "/exec/default/other/c").body(Full::default()).unwrap());
    }
    if path.starts_with("/ui") {
        return Ok(page(&request));
    }
    if !path.starts_with("/exec/") && !path.starts_with("/portForward/") {
        return Ok(Response::new(Full::from(path)));
    }
    assert!(!request.headers().contains_key("authorization"), "the caller's credentials stay here");
    if request.headers().contains_key("sec-websocket-key") {
        return Ok(Response::builder().status(418).body(Full::default()).unwrap());
    }
    let upgraded = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        if path.starts_with("/portForward/") {
            return in_capitals(TokioIo::new(upgraded.await.unwrap())).await;
        }
        let (mut reader, mut writer) = tokio::io::split(TokioIo::new(upgraded.await.unwrap()));
        // Until the client goes.
        _ = tokio::io::copy(&mut reader, &mut writer).await;
    });
    Ok(Response::builder().status(101).header("connection", "Upgrade").header("upgrade", "SPDY/3.1").body(Full::default()).unwrap())
}

/// Says how it was called, or sends the client on.
fn page(request: &Request<Incoming>) -> Response<Full<Bytes>> {
    if request.uri().path() == "/ui" {
        return Response::builder().status(302).header("location", "/ui/home?x=1").body(Full::default()).unwrap();
    }
    let said = |name: &str| request.headers()[name].to_str().unwrap().to_owned();
    let text = format!("<a href=\"/x\">{} {} {}</a>", said("host"), said("x-forwarded-uri"), said("x-forwarded-for"));
    Response::builder().header("content-type", "text/html").header("access-control-allow-origin", "*").body(Full::from(text)).unwrap()
}

async fn in_capitals(connection: impl wire::Io + 'static) {
    let tasks = base::Tasks::new();
    let (_session, mut accepted) = stream::spdy::Session::server(connection, &tasks);
    let error = accepted.recv().await.unwrap();
    let mut data = accepted.recv().await.unwrap();
    assert_eq!((error.header("streamtype"), data.header("port")), (Some("error"), Some("8080")));
    let said = data.next().await.unwrap();
    data.sender().send(said.to_ascii_uppercase().into()).await.unwrap();
    data.sender().finish().await.unwrap();
    error.sender().finish().await.unwrap();
    std::future::pending::<()>().await;
}

async fn setup() -> Setup {
    setup_with(|_| {}).await
}

async fn setup_with(change: impl FnOnce(&mut Options)) -> Setup {
    let tasks = base::Tasks::new();
    let folder = tempfile::tempdir().unwrap();
    let authority = pki::Authority::create("ca", base::clock::now()).unwrap();
    std::fs::write(folder.path().join("ca.crt"), &authority.certificate_pem).unwrap();
    let config = pki::tls::server_config(certificate(&authority, folder.path(), "kubelet"), pki::tls::ClientAuth::Request).unwrap();
    let listener = TcpListener::bind((LOCAL, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tasks.spawn("kubelet", async move {
        let acceptor = TlsAcceptor::from(Arc::new(config));
        while let Ok((stream, _)) = listener.accept().await {
            let stream = acceptor.accept(stream).await.unwrap();
            let served = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(kubelet));
            tokio::spawn(served.with_upgrades());
        }
    });
    certificate(&authority, folder.path(), "server");
    let mut options = Options {
        bind_address: LOCAL,
        secure_port: 0,
        tls_cert_file: Some(folder.path().join("server.crt")),
        tls_private_key_file: Some(folder.path().join("server.key")),
        kubelet_certificate_authority: Some(folder.path().join("ca.crt")),
        ..Options::default()
    };
    change(&mut options);
    let engine = Engine::in_memory(EngineOptions::default(), &tasks);
    let server = ApiServer::for_tests(options, Arc::new(engine)).unwrap();
    let address = server.serve(&tasks).await.unwrap();
    let setup = Setup { address, ca: authority.certificate_pem.clone(), tasks, folder };
    let status =
        json!({"addresses": [{"type": "InternalIP", "address": "127.0.0.1"}], "daemonEndpoints": {"kubeletEndpoint": {"Port": port}}});
    setup.post("/api/v1/nodes", json!({"metadata": {"name": "n"}, "status": status})).await;
    let containers = json!([{"name": "c", "image": "i"}, {"name": "bad", "image": "i"}]);
    setup
        .post("/api/v1/namespaces/default/pods", json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n", "containers": containers}}))
        .await;
    setup
}

impl Setup {
    async fn send(&self, request: Request<Full<Bytes>>) -> Response<Incoming> {
        let mut config = pki::tls::client_config(&self.ca, None).unwrap();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let stream = TcpStream::connect(self.address).await.unwrap();
        let stream = TlsConnector::from(Arc::new(config)).connect(ServerName::from(self.address.ip()), stream).await.unwrap();
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection.with_upgrades());
        sender.send_request(request).await.unwrap()
    }

    /// An open WebSocket with the protocol that the server chose.
    async fn websocket(&self, path: &str, protocols: &str) -> Result<(WebSocket, String), u16> {
        let request = Request::get(path)
            .header("host", "x")
            .header("connection", "Upgrade")
            .header("upgrade", "websocket")
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==");
        let request = if protocols.is_empty() { request } else { request.header("sec-websocket-protocol", protocols) };
        let response = self.send(request.body(Full::default()).unwrap()).await;
        if response.status() != 101 {
            return Err(response.status().as_u16());
        }
        let chosen = response.headers().get("sec-websocket-protocol").map_or("", |value| value.to_str().unwrap()).to_owned();
        let connection = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
        Ok((WebSocketStream::from_raw_socket(connection, Role::Client, None).await, chosen))
    }

    async fn get(&self, path: &str) -> (u16, String) {
        let response = self.send(Request::get(path).header("host", "x").body(Full::default()).unwrap()).await;
        let code = response.status().as_u16();
        (code, String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap())
    }

    async fn post(&self, path: &str, body: Value) {
        let request = Request::post(path).header("host", "x").header("content-type", "application/json");
        let response = self.send(request.body(Full::from(body.to_string())).unwrap()).await;
        assert_eq!(response.status(), 201, "{:?}", response.into_body().collect().await.unwrap().to_bytes());
    }
}

type WebSocket = WebSocketStream<TokioIo<hyper::upgrade::Upgraded>>;

/// All messages up to the end.
async fn messages(mut socket: WebSocket) -> Vec<Message> {
    let mut seen = Vec::new();
    while let Some(message) = socket.next().await {
        match message.unwrap() {
            Message::Close(_) => break,
            message => seen.push(message),
        }
    }
    seen
}

const POD: &str = "/api/v1/namespaces/default/pods/p";

#[tokio::test]
async fn logs_come_from_the_kubelet() {
    let setup = setup().await;
    assert_eq!(setup.get(&format!("{POD}/log?container=c&tailLines=3")).await, (200, "/containerLogs/default/p/c?tailLines=3".into()));
    let (code, refused) = setup.get(&format!("{POD}/log?container=bad")).await;
    let status: Value = serde_json::from_str(&refused).unwrap();
    assert_eq!((code, status["message"].as_str()), (400, Some("container \"bad\" is waiting to start: ContainerCreating")));
    let (code, refused) = setup.get(&format!("{POD}/log")).await;
    assert!(code == 400 && refused.contains("choose one of: [c bad]"), "{refused}");
}

#[tokio::test]
async fn exec_streams_bytes_both_ways() {
    let setup = setup().await;
    let request = Request::post(format!("{POD}/exec?container=c&command=ls&stdout=true"))
        .header("host", "x")
        .header("authorization", "Bearer secret")
        .header("connection", "Upgrade")
        .header("upgrade", "SPDY/3.1");
    let response = setup.send(request.body(Full::default()).unwrap()).await;
    assert_eq!(response.status(), 101);
    let mut io = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
    io.write_all(b"ping").await.unwrap();
    let mut bytes = [0; 4];
    io.read_exact(&mut bytes).await.unwrap();
    assert_eq!(&bytes, b"ping");
}

#[tokio::test]
async fn streams_are_no_faster_than_a_flag_allows() {
    let setup = setup_with(|options| options.connections.max_connection_bytes_per_sec = 4_000).await;
    let request = Request::post(format!("{POD}/exec?container=c&command=cat&stdin=true&stdout=true"));
    let request = request.header("host", "x").header("connection", "Upgrade").header("upgrade", "SPDY/3.1");
    let mut io = TokioIo::new(hyper::upgrade::on(setup.send(request.body(Full::default()).unwrap()).await).await.unwrap());
    let began = base::clock::monotonic();
    for round in 0..4 {
        let mut echo = [0; 1_000];
        io.write_all(&[round; 1_000]).await.unwrap();
        io.read_exact(&mut echo).await.unwrap();
        assert_eq!(echo, [round; 1_000]);
    }
    // Bytes are paid for after they went through: the last ones are not yet.
    assert!(began.elapsed().as_millis() >= 750, "{:?}", began.elapsed());
}

#[tokio::test]
async fn the_proxy_of_a_node_reaches_its_kubelet() {
    let setup = setup().await;
    assert_eq!(setup.get("/api/v1/nodes/n/proxy/stats/summary?x=1").await, (200, "/stats/summary?x=1".into()));
}

#[tokio::test]
async fn a_page_behind_the_proxy_leads_back_through_it() {
    let setup = setup().await;
    const PROXY: &str = "/api/v1/nodes/n/proxy";
    let ask = async |path: &str| setup.send(Request::get(path).header("host", "localhost:8001").body(Full::default()).unwrap()).await;
    let location = |response: &Response<Incoming>| response.headers()["location"].to_str().unwrap().to_owned();
    let root = ask(&format!("{PROXY}?a=b")).await;
    assert_eq!((root.status().as_u16(), location(&root)), (301, format!("{PROXY}/?a=b")));
    let moved = ask(&format!("{PROXY}/ui")).await;
    assert_eq!((moved.status().as_u16(), location(&moved)), (302, format!("{PROXY}/ui/home?x=1")));
    let page = ask(&format!("{PROXY}/ui/home")).await;
    assert!(!page.headers().contains_key("access-control-allow-origin"));
    let text = String::from_utf8(page.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap();
    assert_eq!(text, format!("<a href=\"{PROXY}/x\">localhost:8001 {PROXY}/ui/home 127.0.0.1</a>"));
}

#[tokio::test]
async fn logs_come_over_websocket() {
    let setup = setup().await;
    let log = format!("{POD}/log?container=c");
    let expected = "/containerLogs/default/p/c";
    for (protocols, chosen) in [("", ""), ("x, binary.k8s.io", "binary.k8s.io")] {
        let (socket, protocol) = setup.websocket(&log, protocols).await.unwrap();
        assert_eq!((protocol.as_str(), messages(socket).await), (chosen, vec![Message::binary(""), Message::binary(expected)]));
    }
    let (socket, _) = setup.websocket(&log, "base64.binary.k8s.io").await.unwrap();
    assert_eq!(messages(socket).await, [Message::text(""), Message::text("L2NvbnRhaW5lckxvZ3MvZGVmYXVsdC9wL2M=")]);
    assert_eq!(setup.websocket(&log, "v4.channel.k8s.io").await.err(), Some(403));
}

#[tokio::test]
async fn watches_come_over_websocket() {
    let setup = setup().await;
    let (mut socket, _) = setup.websocket("/api/v1/namespaces/default/pods?watch=true", "").await.unwrap();
    let event = async |socket: &mut WebSocket| -> Value {
        let message = socket.next().await.unwrap().unwrap();
        serde_json::from_str(message.to_text().unwrap()).unwrap()
    };
    assert_eq!(event(&mut socket).await["object"]["metadata"]["name"], "p");
    for name in ["q", "r"] {
        let spec = json!({"containers": [{"name": "c", "image": "i"}]});
        setup.post("/api/v1/namespaces/default/pods", json!({"metadata": {"name": name}, "spec": spec})).await;
    }
    for name in ["q", "r"] {
        let seen = event(&mut socket).await;
        assert_eq!((&seen["type"], &seen["object"]["metadata"]["name"]), (&json!("ADDED"), &json!(name)));
    }
}

#[tokio::test]
async fn ports_are_forwarded_over_channels() {
    let setup = setup().await;
    for protocol in ["v4.channel.k8s.io", "v5.channel.k8s.io"] {
        let (mut socket, chosen) = setup.websocket(&format!("{POD}/portforward?ports=8080"), protocol).await.unwrap();
        assert_eq!(chosen, protocol);
        socket.send(Message::binary(b"\0hello".as_slice())).await.unwrap();
        let port = 8080_u16.to_le_bytes();
        let expected = [vec![0, port[0], port[1]], vec![1, port[0], port[1]], b"\0HELLO".to_vec()].map(Message::binary);
        assert_eq!(messages(socket).await, expected);
    }
    assert_eq!(setup.websocket(&format!("{POD}/portforward"), "v4.channel.k8s.io").await.err(), Some(400));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_python_client_works() {
    let setup = setup().await;
    let (url, ca) = (format!("https://{}", setup.address), setup.folder.path().join("ca.crt"));
    let run = async |script| crate::server::python(script, &[&url, ca.to_str().unwrap()]).await;
    assert_eq!(run("port_forward.py").await, "HELLO None\nADDED p\n");
    let expected =
        ["PoolList {'size': 1}", "{'replicas': 2}", "422 Invalid value: too large", "MODIFIED {'size': 2}", "DELETED {'size': 2}"];
    assert_eq!(run("custom_objects.py").await.lines().collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn the_node_proxy_refuses_a_kubelet_on_the_servers_loopback() {
    let setup = setup_with(|options| options.advertise_address = Some([192, 0, 2, 1].into())).await;
    let (code, body) = setup.get("/api/v1/nodes/n/proxy/healthz").await;
    assert!(code == 400 && body.contains("address not allowed"), "{body}");
}

#[tokio::test]
async fn a_failed_upgrade_is_neither_joined_nor_redirected() {
    let setup = setup().await;
    for (query, code) in [("container=bad&command=ls", 400), ("container=c&command=redirect", 502)] {
        let request = Request::post(format!("{POD}/exec?{query}&stdout=true")).header("host", "x");
        let response =
            setup.send(request.header("connection", "Upgrade").header("upgrade", "SPDY/3.1").body(Full::default()).unwrap()).await;
        assert_eq!((response.status().as_u16(), response.headers().get("location")), (code, None));
    }
}

#[tokio::test]
async fn without_their_gates_websockets_reach_the_kubelet_untranslated() {
    for (gate, expected) in [("TranslateStreamCloseWebsocketRequests", [Some(418), None]), ("PortForwardWebsockets", [None, Some(418)])] {
        let setup = setup_with(|options| options.feature_gates = vec![format!("{gate}=false")]).await;
        for (stream, expected) in ["exec?command=sh&stdout=1&container=c", "portforward?ports=8080"].into_iter().zip(expected) {
            assert_eq!(setup.websocket(&format!("{POD}/{stream}"), "v5.channel.k8s.io").await.err(), expected, "{gate} {stream}");
        }
    }
}
