//! Requests from outside to a server behind an Ingress, with objects in a real API server.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod isolation;
mod nginx;
mod protocols;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use apiserver::ApiServer;
use base::Tasks;
use client::{Client, InProcessUser};
use ingress::{Ingress, Options, Role};
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use store::{Engine, EngineOptions, Kv, PutRequest};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Answers with the head of the request; after an upgrade, with whatever comes.
async fn echo(mut stream: TcpStream) {
    loop {
        let head = read_head(&mut stream).await;
        if head.is_empty() {
            return;
        }
        if head.to_lowercase().contains("\r\nupgrade: echo") {
            stream.write_all(b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n").await.unwrap();
            let (mut read, mut write) = stream.split();
            let _ = tokio::io::copy(&mut read, &mut write).await;
            return;
        }
        let answer = format!("HTTP/1.1 200 OK\r\nconnection: x-own\r\nx-own: 1\r\ncontent-length: {}\r\n\r\n{head}", head.len());
        stream.write_all(answer.as_bytes()).await.unwrap();
    }
}

/// Up to the empty line; empty where the connection has ended.
async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(_) => return String::new(),
        }
    }
    String::from_utf8(head).unwrap()
}

struct World {
    client: Client,
    kv: Arc<dyn Kv>,
    ports: (u16, u16),
    tasks: Tasks,
    controller: Tasks,
    metrics: prometheus_client::registry::Registry,
    log: tempfile::NamedTempFile,
}

impl Drop for World {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

async fn world() -> World {
    world_with(false).await
}

async fn world_with(gateways: bool) -> World {
    let tasks = Tasks::new();
    let kv: Arc<dyn Kv> = Arc::new(Engine::in_memory(EngineOptions::default(), &tasks));
    let server = ApiServer::for_tests(apiserver::Options::default(), kv.clone()).unwrap();
    server.start(&tasks).await.unwrap();
    let client = client::in_process(server.service(), InProcessUser::new("root", &["system:masters"]));
    let options = Options {
        addresses: vec!["192.0.2.7".parse().unwrap(), "2001:db8::7".parse().unwrap()],
        gateway_api: gateways,
        spool_directory: std::env::temp_dir(),
        nginx_classes: vec!["nginx".into()],
        cluster_domain: "cluster.local".into(),
        ..Options::default()
    };
    let ingress = Ingress::open(&options, LOCAL).await.unwrap();
    let (ports, controller, log) = (ingress.ports(), tasks.child(), tempfile::NamedTempFile::new().unwrap());
    let metrics = ingress.start(&client, Role::ControlPlane { admin: client.clone() }, log.reopen().ok(), &controller).unwrap();
    World { client, kv, ports, tasks, controller, metrics, log }
}

impl World {
    async fn create<K>(&self, object: Value)
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
        K: serde::Serialize + serde::de::DeserializeOwned + Clone + std::fmt::Debug,
    {
        let api = Api::<K>::namespaced(self.client.clone(), "default");
        api.create(&PostParams::default(), &serde_json::from_value(object).unwrap()).await.unwrap();
    }

    /// A Service whose pods are on these ports of this host: addresses that the API itself would refuse.
    async fn service(&self, name: &str, ports: &[u16]) {
        self.create::<api::core::v1::Service>(json!({"metadata": {"name": name}, "spec": {"ports": [{"port": 80}]}})).await;
        for (at, port) in ports.iter().enumerate() {
            self.slice(&format!("{name}-{at}"), json!({"name": "", "port": port})).await;
        }
    }

    async fn slice(&self, name: &str, port: Value) {
        let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": name, "namespace": "default", "uid": name, "labels": {"kubernetes.io/service-name": name.split('-').next()}},
            "endpoints": [{"addresses": [LOCAL], "conditions": {"ready": true}}], "ports": [port]});
        self.kv.put(PutRequest::new(format!("/registry/endpointslices/default/{name}"), slice.to_string())).await.unwrap();
    }

    async fn ask(&self, host: &str, path: &str) -> String {
        let mut stream = TcpStream::connect((LOCAL, self.ports.0)).await.unwrap();
        ask(&mut stream, host, path).await
    }

    /// Changes reach the controller a moment later.
    async fn until(&self, host: &str, path: &str, part: &str) -> String {
        loop {
            let answer = self.ask(host, path).await;
            if answer.contains(part) {
                return answer;
            }
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    }
}

async fn ask(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), host: &str, path: &str) -> String {
    let text =
        format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nx-forwarded-for: 6.6.6.6\r\nconnection: close, x-secret\r\nx-secret: 1\r\n\r\n");
    stream.write_all(text.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

fn rule(host: &str, service: &str) -> Value {
    json!({"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": {"service": {"name": service, "port": {"number": 80}}}}]}})
}

async fn backend() -> u16 {
    let listener = TcpListener::bind((LOCAL, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(echo(stream));
        }
    });
    port
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn from_outside_to_a_pod() {
    let world = world().await;
    // Nobody listens on the first one: the next is tried.
    let closed = TcpListener::bind((LOCAL, 0)).await.unwrap().local_addr().unwrap().port();
    world.service("shop", &[closed, backend().await]).await;
    world.service("empty", &[]).await;
    world
        .create::<api::core::v1::Service>(json!({"metadata": {"name": "away"}, "spec": {"type": "ExternalName", "externalName": "x.y"}}))
        .await;
    let hosts = ["shop", "empty", "none", "away"];
    let rules = hosts.map(|name| rule(&format!("{name}.example.com"), name));
    let garbled = json!({"tls.crt": "no certificate", "tls.key": "no key"});
    world
        .create::<api::core::v1::Secret>(json!({"metadata": {"name": "garbled"}, "type": "kubernetes.io/tls", "stringData": garbled}))
        .await;
    let tls = json!([{"hosts": ["safe.example.com"], "secretName": "garbled"}, {"hosts": ["safe.example.com"], "secretName": "nowhere"}]);
    world.create::<api::networking::v1::Ingress>(json!({"metadata": {"name": "web"}, "spec": {"tls": tls, "rules": rules}})).await;
    let seen = world.until("Shop.example.com:80", "/a?b=c", "200 OK").await;
    assert!(seen.contains("GET /a?b=c HTTP/1.1") && seen.contains("host: Shop.example.com:80"), "{seen}");
    assert!(seen.contains("x-forwarded-for: 127.0.0.1") && seen.contains("x-forwarded-proto: http"), "{seen}");
    assert!(!seen.contains("6.6.6.6") && !seen.contains("x-secret") && !seen.contains("x-own"), "{seen}");
    for _ in 0..4 {
        assert!(world.ask("shop.example.com", "/").await.starts_with("HTTP/1.1 200"));
    }
    assert!(world.ask("other.example.com", "/").await.starts_with("HTTP/1.1 404"));
    assert!(world.ask("empty.example.com", "/").await.contains("no pod of the Service is ready"));
    assert!(world.ask("none.example.com", "/").await.starts_with("HTTP/1.1 503"));

    let events = Api::<api::events::v1::Event>::namespaced(world.client.clone(), "default");
    for (reason, part) in [
        ("UnsupportedBackend", "\"away\""),
        ("MissingBackend", "there is no Service \"none\""),
        ("InvalidSecret", "Secret \"garbled\""),
        ("MissingSecret", "\"nowhere\""),
    ] {
        let is_it = |event: &api::events::v1::Event| {
            event.reason.as_deref() == Some(reason) && event.note.as_deref().is_some_and(|note| note.contains(part))
        };
        while !events.list(&Default::default()).await.unwrap().items.iter().any(is_it) {
            tokio::task::yield_now().await;
        }
    }

    let api = Api::<api::networking::v1::Ingress>::namespaced(world.client.clone(), "default");
    let address = loop {
        let status = api.get("web").await.unwrap().status.and_then(|status| status.load_balancer?.ingress);
        if let Some(found) = status {
            break found.into_iter().map(|point| point.ip).collect::<Vec<_>>();
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(address, [Some("192.0.2.7".to_owned()), Some("2001:db8::7".to_owned())]);

    let mut stream = TcpStream::connect((LOCAL, world.ports.0)).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nhost: shop.example.com\r\nconnection: Upgrade\r\nupgrade: echo\r\n\r\n").await.unwrap();
    assert!(read_head(&mut stream).await.starts_with("HTTP/1.1 101"));
    stream.write_all(b"hello").await.unwrap();
    let mut word = [0; 5];
    stream.read_exact(&mut word).await.unwrap();
    assert_eq!(&word, b"hello");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_come_from_secrets() {
    let world = world().await;
    world.service("shop", &[backend().await]).await;
    let (ca, certificate, key) = testkit::answers::certificates(&["shop.example.com"], vec![LOCAL]).unwrap();
    let pair = json!({"tls.crt": certificate, "tls.key": key});
    world.create::<api::core::v1::Secret>(json!({"metadata": {"name": "pair"}, "type": "kubernetes.io/tls", "stringData": pair})).await;
    let spec = json!({"tls": [{"hosts": ["shop.example.com"], "secretName": "pair"}], "rules": [rule("shop.example.com", "shop")]});
    world.create::<api::networking::v1::Ingress>(json!({"metadata": {"name": "web"}, "spec": spec})).await;
    let redirected = world.until("shop.example.com", "/x?y", "308").await;
    assert!(redirected.contains(&format!("location: https://shop.example.com:{}/x?y", world.ports.1)), "{redirected}");
    let connector = tokio_rustls::TlsConnector::from(Arc::new(pki::tls::client_config(&ca, None).unwrap()));
    let stream = TcpStream::connect((LOCAL, world.ports.1)).await.unwrap();
    let mut stream = connector.connect("shop.example.com".try_into().unwrap(), stream).await.unwrap();
    let seen = ask(&mut stream, "shop.example.com", "/").await;
    assert!(seen.starts_with("HTTP/1.1 200") && seen.contains("x-forwarded-proto: https"), "{seen}");
    let api = Api::<api::networking::v1::Ingress>::namespaced(world.client.clone(), "default");
    let keeps = json!({"metadata": {"annotations": {"nginx.ingress.kubernetes.io/ssl-redirect": "false"}}});
    api.patch("web", &PatchParams::default(), &Patch::Merge(keeps)).await.unwrap();
    world.until("shop.example.com", "/", "200 OK").await;
}

/// `path` of an object of the Gateway API once it is there.
async fn seen(client: &Client, kind: &str, name: &str, path: &str) -> Value {
    let resource = ingress::gateway::resource(kind);
    let api = match kind {
        "GatewayClass" => Api::<kube::core::DynamicObject>::all_with(client.clone(), &resource),
        _ => Api::default_namespaced_with(client.clone(), &resource),
    };
    loop {
        if let Some(found) = api.get_opt(name).await.unwrap().and_then(|object| object.data.pointer(path).cloned()) {
            return found;
        }
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
}

fn conditions(list: &Value) -> String {
    let text = |condition: &Value| format!("{}={}/{}", condition["type"], condition["status"], condition["reason"]).replace('"', "");
    list.as_array().unwrap().iter().map(text).collect::<Vec<_>>().join(" ")
}

impl World {
    /// Creates an object of the Gateway API.
    async fn gateway(&self, kind: &str, name: &str, spec: &Value) -> Result<(), String> {
        let kind = ingress::gateway::resource(kind);
        let api = Api::<kube::core::DynamicObject>::default_namespaced_with(self.client.clone(), &kind);
        let object = kube::core::DynamicObject::new(name, &kind).data(json!({ "spec": spec }));
        loop {
            match api.create(&PostParams::default(), &object).await {
                // The kinds come while the controller serves Ingresses already.
                Err(kube::Error::Api(status)) if status.code == 404 => tokio::time::sleep(std::time::Duration::from_millis(5)).await,
                outcome => break outcome.map(drop).map_err(|error| error.to_string()),
            }
        }
    }
}

fn rules() -> Value {
    let to = |name: &str, weight: i32| json!({"name": name, "port": 80, "weight": weight});
    let headers = json!({"type": "ResponseHeaderModifier", "responseHeaderModifier": {"set": [{"name": "x-seen", "value": "yes"}], "remove": ["x-own"]}});
    let rewrite = json!({"type": "URLRewrite", "urlRewrite": {"hostname": "inside", "path": {"type": "ReplacePrefixMatch", "replacePrefixMatch": "/new"}}});
    let redirect = json!({"type": "RequestRedirect", "requestRedirect": {"scheme": "https", "statusCode": 301}});
    let copy = json!({"type": "RequestMirror", "requestMirror": {"backendRef": {"name": "reader", "port": 80}}});
    json!([
        {"matches": [{"path": {"value": "/a"}}], "filters": [headers, rewrite], "backendRefs": [to("blue", 1), to("green", 1)]},
        {"matches": [{"path": {"value": "/away"}}], "filters": [redirect]},
        {"matches": [{"method": "POST"}], "filters": [copy], "backendRefs": [to("reader", 1)]},
        {"matches": [{"path": {"value": "/none"}}], "backendRefs": [to("nobody", 1)]},
    ])
}

/// Tells of each request with its body of five letters.
async fn reader(said: UnboundedSender<String>) -> u16 {
    let listener = TcpListener::bind((LOCAL, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let said = said.clone();
            tokio::spawn(async move {
                let (head, mut body) = (read_head(&mut stream).await, [0; 5]);
                stream.read_exact(&mut body).await.unwrap();
                said.send(format!("{head}{}", String::from_utf8_lossy(&body))).unwrap();
                stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            });
        }
    });
    port
}

/// Answers with the head of the request, over TLS. Returns its authority too.
async fn secure_backend(name: &str) -> (String, u16) {
    let (ca, certificate, key) = testkit::answers::certificates(&[name], vec![LOCAL]).unwrap();
    let key = rustls::sign::SingleCertAndKey::from(pki::tls::certified_key(&certificate, &key).unwrap());
    let mut config = pki::tls::server_config(Arc::new(key), pki::tls::ClientAuth::None).unwrap();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind((LOCAL, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                // Whoever does not believe it leaves here.
                let Ok(mut stream) = acceptor.accept(stream).await else { return };
                let head = read_head(&mut stream).await;
                let answer = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{head}", head.len());
                stream.write_all(answer.as_bytes()).await.unwrap();
                stream.shutdown().await.unwrap();
            });
        }
    });
    (ca, port)
}

/// The same pod behind three Services: one believes its authority, the others nobody's.
async fn verified_pods(world: &World, port: u16, pod: u16, ca: &str) {
    for (name, text) in [("authority", ca), ("garbled", "no certificate")] {
        world.create::<api::core::v1::ConfigMap>(json!({"metadata": {"name": name}, "data": {"ca.crt": text}})).await;
    }
    for (name, authority, expected) in
        [("proven", "authority", "x-forwarded-for: 127.0.0.1"), ("doubted", "nowhere", "502"), ("strange", "garbled", "502")]
    {
        world.service(name, &[pod]).await;
        let validation =
            json!({"hostname": "raw.example.com", "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": authority}]});
        let policy = json!({"targetRefs": [{"group": "", "kind": "Service", "name": name}], "validation": validation});
        world.gateway("BackendTLSPolicy", name, &policy).await.unwrap();
        let host = format!("{name}.example.com");
        let route = json!({"parentRefs": [{"name": "way"}], "hostnames": [host], "rules": [{"backendRefs": [{"name": name, "port": 80}]}]});
        world.gateway("HTTPRoute", name, &route).await.unwrap();
        loop {
            let mut stream = TcpStream::connect((LOCAL, port)).await.unwrap();
            let answer = ask(&mut stream, &host, "/").await;
            if answer.contains(expected) {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    }
    let told = seen(&world.client, "BackendTLSPolicy", "strange", "/status/ancestors/0/conditions").await;
    assert_eq!(conditions(&told), "Accepted=False/NoValidCACertificate ResolvedRefs=False/InvalidCACertificateRef");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_beside_ingresses() {
    let world = world_with(true).await;
    let (said, mut heard) = unbounded_channel();
    world.service("reader", &[reader(said).await]).await;
    let (ca, certificate, key) = testkit::answers::certificates(&["new.example.com"], vec![LOCAL]).unwrap();
    let pair = json!({"tls.crt": certificate, "tls.key": key});
    world.create::<api::core::v1::Secret>(json!({"metadata": {"name": "pair"}, "type": "kubernetes.io/tls", "stringData": pair})).await;
    world.service("blue", &[backend().await]).await;
    world.service("green", &[backend().await]).await;
    world
        .create::<api::networking::v1::Ingress>(json!({"metadata": {"name": "web"}, "spec": {"rules": [rule("old.example.com", "blue")]}}))
        .await;
    let free = async || TcpListener::bind((LOCAL, 0)).await.unwrap().local_addr().unwrap().port();
    let (more, safe) = (free().await, free().await);
    let listeners = json!([{"name": "web", "protocol": "HTTP", "port": world.ports.0, "hostname": "*.example.com"},
        {"name": "more", "protocol": "HTTP", "port": more},
        {"name": "safe", "protocol": "HTTPS", "port": safe, "tls": {"certificateRefs": [{"name": "pair"}]}},
        {"name": "raw", "protocol": "TLS", "port": safe, "hostname": "raw.example.com", "tls": {"mode": "Passthrough"}}]);
    world.gateway("Gateway", "way", &json!({"gatewayClassName": "oxikube", "listeners": listeners})).await.unwrap();
    let spec = json!({"parentRefs": [{"name": "way"}], "hostnames": ["new.example.com"], "rules": rules()});
    world.gateway("HTTPRoute", "shop", &spec).await.unwrap();

    let answer = world.until("new.example.com", "/a/b?c", "200 OK").await;
    assert!(answer.contains("GET /new/b?c HTTP/1.1") && answer.contains("host: inside"), "{answer}");
    assert!(answer.contains("x-seen: yes") && answer.contains("x-forwarded-host: new.example.com"), "{answer}");
    assert!(world.ask("new.example.com", "/away").await.contains("location: https://new.example.com/away"));
    assert!(world.ask("new.example.com", "/none").await.starts_with("HTTP/1.1 500"));
    assert!(world.ask("new.example.com", "/").await.starts_with("HTTP/1.1 404"));
    assert!(world.ask("old.example.com", "/").await.starts_with("HTTP/1.1 200"), "the Ingress goes on");
    let mut other = TcpStream::connect((LOCAL, more)).await.unwrap();
    assert!(ask(&mut other, "new.example.com", "/a").await.starts_with("HTTP/1.1 200"));
    let connector = tokio_rustls::TlsConnector::from(Arc::new(pki::tls::client_config(&ca, None).unwrap()));
    let stream = TcpStream::connect((LOCAL, safe)).await.unwrap();
    let mut stream = connector.connect("new.example.com".try_into().unwrap(), stream).await.unwrap();
    assert!(ask(&mut stream, "new.example.com", "/a").await.contains("x-forwarded-proto: https"));

    let (ca, raw) = secure_backend("raw.example.com").await;
    world.service("raw", &[raw]).await;
    let spec_of_raw = json!({"parentRefs": [{"name": "way"}], "hostnames": ["raw.example.com"], "rules": [{"backendRefs": [{"name": "raw", "port": 80}]}]});
    world.gateway("TLSRoute", "raw", &spec_of_raw).await.unwrap();
    let parents = seen(&world.client, "TLSRoute", "raw", "/status/parents/0/conditions").await;
    assert_eq!(conditions(&parents), "Accepted=True/Accepted ResolvedRefs=True/ResolvedRefs");
    let connector = tokio_rustls::TlsConnector::from(Arc::new(pki::tls::client_config(&ca, None).unwrap()));
    let stream = TcpStream::connect((LOCAL, safe)).await.unwrap();
    let mut stream = connector.connect("raw.example.com".try_into().unwrap(), stream).await.unwrap();
    assert!(ask(&mut stream, "raw.example.com", "/").await.contains("6.6.6.6"), "the pod itself ends TLS and hears every word");
    verified_pods(&world, more, raw, &ca).await;

    let mut stream = TcpStream::connect((LOCAL, world.ports.0)).await.unwrap();
    stream.write_all(b"POST /both HTTP/1.1\r\nhost: new.example.com\r\ncontent-length: 5\r\n\r\nhello").await.unwrap();
    assert!(read_head(&mut stream).await.starts_with("HTTP/1.1 200"));
    for _ in 0..2 {
        let request = heard.recv().await.unwrap();
        assert!(request.starts_with("POST /both") && request.ends_with("hello"), "{request}");
    }

    let parents = seen(&world.client, "HTTPRoute", "shop", "/status/parents/0/conditions").await;
    assert_eq!(conditions(&parents), "Accepted=True/Accepted ResolvedRefs=False/BackendNotFound");
    assert_eq!(seen(&world.client, "Gateway", "way", "/status/addresses/0/value").await, "192.0.2.7");
    let class = seen(&world.client, "GatewayClass", "oxikube", "/status/conditions").await;
    assert_eq!(conditions(&class), "Accepted=True/Accepted SupportedVersion=True/SupportedVersion");

    let older = http::Request::get("/apis/gateway.networking.k8s.io/v1beta1/httproutes").body(Vec::new()).unwrap();
    assert!(world.client.request_text(older).await.unwrap().contains("new.example.com"));

    let mut wrong = spec;
    wrong["rules"][1]["backendRefs"] = json!([{"name": "blue", "port": 80}]);
    let refused = world.gateway("HTTPRoute", "wrong", &wrong).await.unwrap_err();
    assert!(refused.contains("RequestRedirect cannot be used together with backendRefs"), "{refused}");
}

/// Answers datagrams with its own name before them.
async fn datagram_backend(name: &'static str) -> u16 {
    let socket = UdpSocket::bind((LOCAL, 0)).await.unwrap();
    let port = socket.local_addr().unwrap().port();
    tokio::spawn(async move {
        let mut buffer = [0; 100];
        while let Ok((length, peer)) = socket.recv_from(&mut buffer).await {
            socket.send_to(&[name.as_bytes(), &buffer[..length]].concat(), peer).await.unwrap();
        }
    });
    port
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whole_connections_and_datagrams() {
    let world = world_with(true).await;
    let port = TcpListener::bind((LOCAL, 0)).await.unwrap().local_addr().unwrap().port();
    let listeners = json!([{"name": "tcp", "protocol": "TCP", "port": port}, {"name": "udp", "protocol": "UDP", "port": port}]);
    world.gateway("Gateway", "way", &json!({"gatewayClassName": "oxikube", "listeners": listeners})).await.unwrap();
    // As cluster DNS has them: one number, two protocols.
    let ports = json!([{"name": "udp", "port": 53, "protocol": "UDP"}, {"name": "tcp", "port": 53, "protocol": "TCP"}]);
    world.create::<api::core::v1::Service>(json!({"metadata": {"name": "dns"}, "spec": {"ports": ports}})).await;
    world.slice("dns-tcp", json!({"name": "tcp", "port": backend().await})).await;
    world.slice("dns-udp", json!({"name": "udp", "port": datagram_backend("one:").await})).await;
    let spec = json!({"parentRefs": [{"name": "way"}], "rules": [{"backendRefs": [{"name": "dns", "port": 53}]}]});
    for kind in ["TCPRoute", "UDPRoute"] {
        world.gateway(kind, "all", &spec).await.unwrap();
        let parents = seen(&world.client, kind, "all", "/status/parents/0/conditions").await;
        assert_eq!(conditions(&parents), "Accepted=True/Accepted ResolvedRefs=True/ResolvedRefs");
    }

    let mut answered = String::new();
    // The pods may become known a moment after the route.
    while answered.is_empty() {
        let mut stream = TcpStream::connect((LOCAL, port)).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nx-forwarded-for: 6.6.6.6\r\n\r\n").await.unwrap();
        answered = read_head(&mut stream).await + &read_head(&mut stream).await;
    }
    assert!(answered.starts_with("HTTP/1.1 200") && answered.contains("6.6.6.6"), "nobody changes what goes by: {answered}");

    let client = UdpSocket::bind((LOCAL, 0)).await.unwrap();
    client.connect((LOCAL, port)).await.unwrap();
    let answer = async |text: &str| {
        let mut buffer = [0; 100];
        loop {
            client.send(text.as_bytes()).await.unwrap();
            let length = tokio::time::timeout(std::time::Duration::from_millis(200), client.recv(&mut buffer)).await;
            let answer = length.map(|length| String::from_utf8_lossy(&buffer[..length.unwrap()]).into_owned()).unwrap_or_default();
            if answer.ends_with(text) {
                return answer;
            }
        }
    };
    assert_eq!([answer("a").await, answer("b").await], ["one:a", "one:b"]);
    // Whoever spoke to a pod that has left goes on with another one.
    world.slice("dns-udp", json!({"name": "udp", "port": datagram_backend("two:").await})).await;
    while answer("c").await != "two:c" {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
}
