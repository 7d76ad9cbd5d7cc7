//! Ingresses written for ingress-nginx.

mod applications;
mod auth;
mod routing;
mod traffic;

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use api::core::v1::{ConfigMap, Secret};

use super::*;

/// Each part must be in `text`, unless it starts with `!`. Header names also match in lower case.
#[track_caller]
fn check(text: &str, parts: &[&str]) {
    let lower = |line: &str| line.split_once(": ").map_or(line.to_owned(), |(name, value)| format!("{}: {value}", name.to_lowercase()));
    let lowered: String = text.split_inclusive('\n').map(lower).collect();
    let contains = |part: &str| text.contains(part) || lowered.contains(part);
    for part in parts {
        assert!(part.strip_prefix('!').map_or(contains(part), |absent| !contains(absent)), "expected {part:?} in:\n{text}");
    }
}

/// `respond` gets the request's head, and returns the status and headers. The body is the request's head.
async fn server(respond: impl Fn(&str) -> String + Send + Sync + 'static) -> u16 {
    let (listener, respond) = (TcpListener::bind((LOCAL, 0)).await.unwrap(), Arc::new(respond));
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let respond = respond.clone();
            tokio::spawn(async move {
                let head = read_head(&mut stream).await;
                let length = head.len() + usize::from(head.contains("/stall"));
                let response = format!("HTTP/1.1 {}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{head}", respond(&head));
                if !head.contains("/silent") {
                    _ = stream.write_all(response.as_bytes()).await;
                }
                _ = stream.read_to_end(&mut Vec::new()).await;
            });
        }
    });
    port
}

async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> String {
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    _ = stream.read_to_end(&mut response).await;
    String::from_utf8(response).unwrap()
}

fn split(url: &str) -> (&str, &str) {
    url.split_at(url.find('/').unwrap())
}

fn head(method: &str, url: &str, headers: &[&str]) -> String {
    let (host, path) = split(url);
    format!("{method} {path} HTTP/1.1\r\nhost: {host}\r\n{}\r\n\r\n", [headers, &["connection: close"]].concat().join("\r\n"))
}

async fn site() -> World {
    let world = world().await;
    world.service("web", &[server(|_| "200 OK".into()).await]).await;
    world
}

impl World {
    /// Creates an Ingress of class nginx for `host/path`, and waits until it is served.
    async fn route(&self, url: &str, service: &str, annotations: &[(&str, &str)]) {
        static COUNT: AtomicU32 = AtomicU32::new(1000);
        let (name, mut rule) = (format!("i{}", COUNT.fetch_add(1, Ordering::Relaxed)), rule(split(url).0, service));
        rule["http"]["paths"][0]["path"] = split(url).1.into();
        rule["http"]["paths"][0]["pathType"] = "ImplementationSpecific".into();
        let annotations = annotations.iter().map(|(name, value)| (format!("nginx.ingress.kubernetes.io/{name}"), json!(value)));
        let meta = json!({"name": name, "annotations": annotations.collect::<Value>()});
        self.create::<api::networking::v1::Ingress>(json!({"metadata": meta, "spec": {"ingressClassName": "nginx", "rules": [rule]}}))
            .await;
        let api = Api::<api::networking::v1::Ingress>::namespaced(self.client.clone(), "default");
        while api.get(&name).await.unwrap().status.and_then(|status| status.load_balancer?.ingress).is_none() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn secret(&self, name: &str, data: Value) {
        self.create::<Secret>(json!({"metadata": {"name": name}, "stringData": data})).await;
    }

    async fn raw(&self, request: &str) -> String {
        exchange(TcpStream::connect((LOCAL, self.ports.0)).await.unwrap(), request).await
    }

    async fn get(&self, url: &str, headers: &[&str]) -> String {
        self.raw(&head("GET", url, headers)).await
    }

    async fn get_tls(&self, name: &'static str, url: &str, config: rustls::ClientConfig) -> String {
        let stream = TcpStream::connect((LOCAL, self.ports.1)).await.unwrap();
        match tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name.try_into().unwrap(), stream).await {
            Ok(stream) => exchange(stream, &head("GET", url, &["ssl-client-verify: forged"])).await,
            Err(error) => format!("handshake failed: {error}"),
        }
    }
}
