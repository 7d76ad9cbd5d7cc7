//! What one namespace, client or backend can do to another's traffic.

use std::time::Duration;

use api::networking::v1::Ingress as IngressObject;

use super::*;

const HOST: &str = "shop.example.com";
/// Sorts before `default`, so it also wins ties in creation time. It has no Services: its routes respond with 503.
const OTHER: &str = "another";

impl World {
    pub async fn apply(&self, namespace: &str, name: &str, annotations: Value, spec: Value) {
        let params = PatchParams::apply("test");
        let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        Api::<api::core::v1::Namespace>::all(self.client.clone()).patch(namespace, &params, &Patch::Apply(object)).await.unwrap();
        let meta = json!({"name": name, "annotations": annotations});
        let object = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": meta, "spec": spec});
        Api::<IngressObject>::namespaced(self.client.clone(), namespace).patch(name, &params, &Patch::Apply(object)).await.unwrap();
    }

    async fn shop(&self, annotations: Value) {
        self.apply("default", "shop", annotations, json!({"rules": [path_rule(HOST, "/cart")]})).await;
    }

    async fn conflict_event(&self, namespace: &str) {
        let events = Api::<api::events::v1::Event>::namespaced(self.client.clone(), namespace);
        while !events.list(&Default::default()).await.unwrap().iter().any(|event| event.reason.as_deref() == Some("HostConflict")) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn status(&self, path: &str) -> String {
        self.ask(HOST, path).await[9..12].to_owned()
    }

    /// On the same ports, as the supervisor does.
    async fn restart(&mut self) {
        self.controller.stop();
        self.controller.join().await;
        self.controller = self.tasks.child();
        let options = Options { http_port: self.ports.0, https_port: self.ports.1, ..Options::default() };
        Ingress::open(&options, LOCAL)
            .await
            .unwrap()
            .start(&self.client, Role::ControlPlane { admin: self.client.clone() }, None, &self.controller)
            .unwrap();
    }
}

fn path_rule(host: &str, path: &str) -> Value {
    let mut rule = rule(host, "shop");
    rule["http"]["paths"][0]["path"] = path.into();
    rule
}

fn nginx(name: &str) -> String {
    format!("nginx.ingress.kubernetes.io/{name}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_namespace_keeps_its_host() {
    let mut world = world().await;
    world.service("shop", &[backend().await]).await;
    world.apply(OTHER, "older", json!({}), json!({"rules": [rule("own.test", "shop")]})).await;
    let (_, certificate, key) = testkit::answers::certificates(&[HOST], vec![LOCAL]).unwrap();
    let secret = json!({"metadata": {"name": "pair"}, "type": "kubernetes.io/tls", "stringData": {"tls.crt": certificate, "tls.key": key}});
    let secrets = Api::<api::core::v1::Secret>::namespaced(world.client.clone(), OTHER);
    secrets.create(&PostParams::default(), &serde_json::from_value(secret).unwrap()).await.unwrap();
    world.shop(json!({})).await;
    world.until(HOST, "/cart", "200 OK").await;

    let canary = json!({nginx("canary"): "true", nginx("canary-weight"): "100"});
    world.apply(OTHER, "canary", canary, json!({"rules": [path_rule(HOST, "/cart")]})).await;
    world.apply(OTHER, "guard", json!({nginx("server-snippet"): "deny all;"}), json!({"rules": [path_rule(HOST, "/x")]})).await;
    world.apply(OTHER, "alias", json!({nginx("server-alias"): HOST}), json!({"rules": [path_rule("own.test", "/cart/pay")]})).await;
    let host_wide = json!({nginx("app-root"): "/x", nginx("auth-tls-secret"): "pair"});
    world.apply(OTHER, "host-wide", host_wide, json!({"rules": [path_rule(HOST, "/y")]})).await;
    let spec = json!({
        "rules": [path_rule(HOST, "/cart"), path_rule(HOST, "/cart/pay"), path_rule("*.example.com", "/"), path_rule("", "/")],
        "defaultBackend": {"service": {"name": "shop", "port": {"number": 80}}},
        "tls": [{"hosts": [HOST, "*.example.com"], "secretName": "pair"}],
    });
    world.apply(OTHER, "older", json!({}), spec).await;
    for _ in 0..2 {
        // A host with a certificate redirects, so 200 also shows that the other namespace's certificate is not used.
        world.until("free.example.com", "/", "308").await;
        assert_eq!([world.status("/cart").await, world.status("/cart/pay").await, world.status("/").await], ["200", "200", "404"]);
        tokio::join!(world.conflict_event("default"), world.conflict_event(OTHER));
        let mut open = TcpStream::connect((LOCAL, world.ports.0)).await.unwrap();
        world.restart().await;
        assert!(open.read_u8().await.is_err(), "stopping closes connections");
    }
    world.shop(json!({"oxikube.io/share-hosts-with": OTHER})).await;
    world.until(HOST, "/cart/pay", "403").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_cannot_take_the_host_of_an_ingress() {
    let world = world_with(true).await;
    world.service("shop", &[backend().await]).await;
    world.apply(OTHER, "owner", json!({}), json!({"rules": [rule(HOST, "shop")]})).await;
    world.until(HOST, "/", "503").await;
    let listeners = json!([
        {"name": "exact", "protocol": "TLS", "port": world.ports.1, "hostname": HOST, "tls": {"mode": "Passthrough"}},
        {"name": "any", "protocol": "TLS", "port": world.ports.1, "tls": {"mode": "Passthrough"}},
        {"name": "web", "protocol": "HTTP", "port": world.ports.0},
    ]);
    world.gateway("Gateway", "late", &json!({"gatewayClassName": "oxikube", "listeners": listeners})).await.unwrap();
    let rules = json!([{"matches": [{"path": {"value": "/cart"}}], "backendRefs": [{"name": "shop", "port": 80}]}]);
    world.gateway("HTTPRoute", "late", &json!({"parentRefs": [{"name": "late"}], "hostnames": [HOST], "rules": rules})).await.unwrap();
    for (kind, path) in [("Gateway", "/status/listeners/0/conditions"), ("HTTPRoute", "/status/parents/0/conditions")] {
        let found = conditions(&seen(&world.client, kind, "late", path).await);
        assert!(found.starts_with("Accepted=False/HostnameConflict"), "{kind}: {found}");
    }
    assert_eq!(world.status("/cart").await, "503");
    let connector = tokio_rustls::TlsConnector::from(Arc::new(pki::tls::unverified_client_config(None).unwrap()));
    let stream = TcpStream::connect((LOCAL, world.ports.1)).await.unwrap();
    connector.connect(HOST.try_into().unwrap(), stream).await.expect("TLS is terminated, not passed through");

    Api::<IngressObject>::namespaced(world.client.clone(), OTHER).delete("owner", &Default::default()).await.unwrap();
    world.until(HOST, "/cart", "200 OK").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guards_fail_closed_and_untrusted_headers_are_dropped() {
    let world = world().await;
    world.service("shop", &[backend().await]).await;
    for (name, path, annotations) in [
        ("snippet", "/cart/a", json!({nginx("configuration-snippet"): "auth_basic staff;"})),
        ("pcre", "/cart/b(?!/public", json!({nginx("use-regex"): "true", nginx("allowlist-source-range"): "192.0.2.0/24"})),
        ("https", "/cart/c", json!({nginx("force-ssl-redirect"): "True"})),
    ] {
        world.apply("default", name, annotations, json!({"rules": [path_rule(HOST, path)]})).await;
    }
    world.shop(json!({})).await;
    world.until(HOST, "/cart", "200 OK").await;
    assert_eq!([world.status("/cart/a").await, world.status("/cart/b").await, world.status("/cart/c").await], ["403", "403", "308"]);
    let headers = "Proxy: forged\r\nX_Forwarded_For: forged\r\nX.Real.IP: forged\r\nX-Forwarded-Ssl: forged\r\nX-Kept: 1";
    let echoed = world.ask(&format!("{HOST}\r\n{headers}"), "/cart").await;
    assert!(echoed.contains("X-Kept: 1") && !echoed.contains("forged"), "{echoed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_encoding_overrides_content_length() {
    let world = world().await;
    let listener = TcpListener::bind((LOCAL, 0)).await.unwrap();
    world.service("shop", &[listener.local_addr().unwrap().port()]).await;
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let coding = if read_head(&mut stream).await.contains("/gzip") { "gzip, chunked" } else { "chunked" };
            let head = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 3\r\ntransfer-encoding: {coding}\r\n\r\n");
            stream.write_all(format!("{head}8\r\ncomplete\r\n0\r\n\r\n").as_bytes()).await.unwrap();
        }
    });
    world.shop(json!({})).await;
    let response = world.until(HOST, "/cart", "200 OK").await;
    assert!(response.contains("complete") && !response.contains("content-length"), "{response}");
    assert_eq!(world.status("/cart/gzip").await, "502");
}
