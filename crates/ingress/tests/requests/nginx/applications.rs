//! What applications rely on behind nginx: buffered bodies, header names, snippets, the PROXY protocol and ExternalName backends.

use api::core::v1::{Namespace, Service};

use super::*;

impl World {
    async fn apply_object(&self, path: &str, object: Value) {
        let request = http::Request::patch(format!("{path}?fieldManager=test")).header("content-type", "application/apply-patch+yaml");
        self.client.request_text(request.body(object.to_string().into_bytes()).unwrap()).await.unwrap();
    }

    async fn configure(&self, data: Value) {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "ingress-nginx-controller"}, "data": data});
        self.apply_object("/api/v1/namespaces/kube-system/configmaps/ingress-nginx-controller", map).await;
    }
}

#[tokio::test]
async fn bodies_are_buffered_and_header_names_kept() {
    let world = site().await;
    world.service("reader", &[protocols::pod(false).await]).await;
    world.route("a/", "reader", &[("proxy-body-size", "0")]).await;
    world.route("b/", "reader", &[("proxy-request-buffering", "off")]).await;
    let chunked = |url, header| head("POST", url, &["transfer-encoding: chunked", header]);
    for count in [1, 400_000] {
        let data: String = (0..count).map(|number| number.to_string()).collect();
        let response = world.raw(&format!("{}{:x}\r\n{data}\r\n0\r\n\r\n", chunked("a/", "expect: 100-continue"), data.len())).await;
        let (headers, _) = response.split_once(&format!("b\"{data}\"")).expect("the body is intact");
        check(headers, &[&format!(r#""content-length": "{}""#, data.len()), "!chunked", "!expect"]);
    }
    check(&world.raw(&(chunked("a/", "a: b") + "1\r\nx\r\nnonsense\r\n")).await, &["1.1 400"]);
    for streamed in [chunked("b/", "a: b"), chunked("a/", "content-type: application/grpc")] {
        check(&world.raw(&(streamed + "1\r\nx\r\n0\r\n\r\n")).await, &["\"chunked\""]);
    }

    let many = |prefix: &str| (0..300).map(|number| format!("{prefix}-{number}: 1")).collect::<Vec<_>>().join("\r\n");
    world.service("many", &[server(move |_| format!("200 OK\r\n{}", many("ETagLIKE"))).await]).await;
    world.route("c/", "many", &[]).await;
    // An upgrade uses the other connection pool.
    for more in ["a: b", "connection: upgrade\r\nupgrade: other"] {
        let response = world.get("c/", &[&many("sOAPAction"), more]).await;
        assert!(["ETagLIKE-299:", "sOAPAction-299:", "X-Forwarded-For:"].iter().all(|name| response.contains(name)), "{response}");
    }
}

#[tokio::test]
async fn snippets() {
    let world = site().await;
    world.service("app", &[server(|_| "200 OK\r\nX-Powered-By: a\r\nX-Debug-Id: 7".into()).await]).await;
    let table: Value = yaml::value(include_str!("snippets.yaml")).unwrap();
    for (number, row) in table.as_array().unwrap().iter().enumerate() {
        let [server, paths] = ["server", "configuration"].map(|key| row[key].as_str().unwrap_or_default());
        world.route(&format!("h{number}/app"), "app", &[("server-snippet", server), ("configuration-snippet", paths)]).await;
        for case in row["cases"].as_array().unwrap() {
            let (request, expected): (Vec<&str>, Vec<&str>) = serde::Deserialize::deserialize(case).unwrap();
            let (method, target) = request[0].split_once(' ').unwrap();
            check(&world.raw(&head(method, &format!("h{number}{target}"), &request[1..])).await, &expected);
        }
    }
    world.secret("users", json!({"auth": "ann:{PLAIN}word"})).await;
    let basic = [("auth-type", "basic"), ("auth-secret", "users")];
    let external = [("auth-url", "http://app.default.svc/")];
    let doubling = format!("set $a x;{}", "set $a $a$a;".repeat(60));
    for (rule, snippet, others, url, expected) in [
        ("a/admin", "satisfy any; allow 192.0.2.1; deny all;", &basic[..], "a/admin", "1.1 401"),
        ("a/office", "satisfy any; allow 127.0.0.1; deny all;", &basic, "a/office", "200 OK"),
        ("a/in", "rewrite ^ /admin last;", &[], "a/in", "1.1 401"),
        ("a/up", "rewrite ^/up(.*) /public/$1 break;", &[], "a/up../admin", "1.1 400"),
        ("b/", "auth_request_set $id $upstream_http_x_debug_id; proxy_set_header X-User $id;", &external, "b/", "x-user: 7"),
        ("c/", &doubling, &[], "c/", "1.1 500"),
        ("h3/sibling", "", &[], "h3/sibling", "1.1 403"),
    ] {
        world.route(rule, "web", &[others, &[("configuration-snippet", snippet)]].concat()).await;
        check(&world.get(url, &[]).await, &[expected]);
    }
    world.configure(json!({"server-snippet": "location /x { return 410; }", "location-snippet": "add_header X-All 1;"})).await;
    world.until("b", "/x", "410 Gone").await;
    check(&world.get("b/", &[]).await, &["x-all: 1"]);
}

#[tokio::test]
async fn proxy_protocol() {
    const V1: &[u8] = b"PROXY TCP4 192.0.2.1 192.0.2.7 1000 80\r\n";
    const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x10\xc0\0\x02\x01\xc0\0\x02\x07\x03\xe8\x01\xbb\x04\0\x01\0";
    let (world, request) = (site().await, head("POST", "a/", &["x-forwarded-for: 192.0.2.1"]));
    world.route("a/", "web", &[("allowlist-source-range", "192.0.2.1,127.0.0.1")]).await;
    let open = async |port, header: &[u8]| {
        let mut stream = TcpStream::connect((LOCAL, port)).await.unwrap();
        stream.write_all(&header[..3]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
        stream.write_all(&header[3..]).await.unwrap();
        stream
    };
    let send = async |header: &[u8]| exchange(open(world.ports.0, &[header, request.as_bytes()].concat()).await, "").await;
    check(&send(V1).await, &["!200 OK"]);
    world.configure(json!({"use-proxy-protocol": "true", "proxy-real-ip-cidr": "127.0.0.1"})).await;
    world.until("a", "/", "403 Forb").await;
    for (header, expected) in [
        (V1, "x-real-ip: 192.0.2.1"),
        (V2, "x-forwarded-proto: https"),
        (b"PROXY UNKNOWN\r\n", "x-real-ip: 127.0.0.1"),
        (b"PROXY TCP6 2001:db8::1 2001:db8::7 1000 80\r\n", "403 Forb"),
        (b"PROXY TCP4 nonsense\r\n", "!HTTP"),
        (b"", "403 Forb"),
    ] {
        check(&send(header).await, &[expected]);
    }
    let connector = tokio_rustls::TlsConnector::from(Arc::new(pki::tls::unverified_client_config(None).unwrap()));
    let stream = connector.connect("a".try_into().unwrap(), open(world.ports.1, V2).await).await.unwrap();
    check(&exchange(stream, &request).await, &["x-real-ip: 192.0.2.1"]);
    world.configure(json!({"use-proxy-protocol": "true", "proxy-real-ip-cidr": "192.0.2.9"})).await;
    world.until("a", "/", "200 OK").await;
    check(&send(V1).await, &["x-real-ip: 127.0.0.1"]);
}

#[tokio::test]
async fn external_names() {
    let world = site().await;
    let spec = json!({"type": "ExternalName", "externalName": "localhost", "ports": [{"port": 80, "targetPort": backend().await}]});
    world.create::<Service>(json!({"metadata": {"name": "node"}, "spec": spec})).await;
    world.route("node/", "node", &[]).await;
    world.until("node", "/", "address is not allowed").await;

    let namespace = serde_json::from_value(json!({"metadata": {"name": "tenant"}})).unwrap();
    Api::<Namespace>::all(world.client.clone()).create(&PostParams::default(), &namespace).await.unwrap();
    let spec = json!({"type": "ExternalName", "externalName": "web.default.svc.cluster.local."});
    let alias = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "alias"}, "spec": spec});
    world.apply_object("/api/v1/namespaces/tenant/services/alias", alias).await;
    for (class, expected) in [("nginx", "200 OK"), ("oxikube", "503 Service")] {
        world.apply("tenant", class, json!({}), json!({"ingressClassName": class, "rules": [rule(class, "alias")]})).await;
        world.until(class, "/", expected).await;
    }
    check(&world.get("nginx/", &["cdn-loop: oxikube, oxikube"]).await, &["cdn-loop: oxikube, oxikube, oxikube"]);
    check(&world.get("nginx/", &["cdn-loop: oxikube, oxikube, oxikube"]).await, &["1.1 508"]);
    world.create::<api::networking::v1::NetworkPolicy>(json!({"metadata": {"name": "closed"}, "spec": {"podSelector": {}}})).await;
    world.until("nginx", "/", "503 Service").await;
    let meta = json!({"name": "web", "annotations": {"oxikube.io/share-with": "other, tenant"}});
    world.apply_object("/api/v1/namespaces/default/services/web", json!({"apiVersion": "v1", "kind": "Service", "metadata": meta})).await;
    world.until("nginx", "/", "200 OK").await;
    world.configure(json!({"disable-svc-external-name": "true"})).await;
    world.until("nginx", "/", "503 Service").await;
}

#[tokio::test]
async fn another_controller_on_the_same_nodes_keeps_its_status() {
    let world = site().await;
    let api = Api::<api::networking::v1::Ingress>::namespaced(world.client.clone(), "default");
    let status = async || api.get("moved").await.unwrap().status.filter(|status| json!(status)["loadBalancer"]["ingress"].is_array());
    let mut ours = None;
    for class in ["nginx", "traefik"] {
        world.apply("default", "moved", json!({}), json!({"ingressClassName": class, "rules": [rule("moved", "web")]})).await;
        while status().await.is_some() != (class == "nginx") {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        ours = ours.or(status().await);
    }
    api.patch_status("moved", &PatchParams::default(), &Patch::Merge(json!({"status": ours}))).await.unwrap();
    // Two full rounds of the controller.
    world.route("a/", "web", &[]).await;
    world.route("b/", "web", &[]).await;
    assert_eq!(status().await, ours);
}
