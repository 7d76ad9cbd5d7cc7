//! Two API servers of different releases on one datastore: identity Leases and the mixed version proxy.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use api::release::Release;
use apiserver::{ApiServer, Options};
use http::Method;
use serde_json::{Value, json};

use crate::nodes::admin;
use crate::server::{prepare, until};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";
const DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

fn configure(options: &mut Options, directory: &Path, ca: &pki::Authority) {
    let write = |name: &str, text: &str| {
        std::fs::write(directory.join(name), text).unwrap();
        Some(directory.join(name))
    };
    let issue = |name: &str, leaf| {
        let (certificate, key) = ca.issue(&leaf, base::clock::now()).unwrap();
        (write(&format!("{name}.crt"), &certificate), write(&format!("{name}.key"), &key.to_pem()))
    };
    (options.tls_cert_file, options.tls_private_key_file) =
        issue("server", pki::Leaf::server("s", vec!["kubernetes.default.svc".into()], vec![]));
    (options.proxy_client_cert_file, options.proxy_client_key_file) = issue("proxy", pki::Leaf::client("front-proxy", None));
    options.peer_ca_file = write("ca.crt", &ca.certificate_pem);
    options.auth.requestheader_client_ca_file = options.peer_ca_file.clone();
    options.auth.authorization_mode = vec!["RBAC".into()];
    (options.bind_address, options.secure_port, options.peer_advertise_ip) = (Ipv4Addr::LOCALHOST.into(), 0, "127.0.0.1".into());
}

#[tokio::test]
async fn a_peer_serves_what_this_release_lacks() {
    let (ca, mut newer) = (pki::Authority::create("ca", base::clock::now()).unwrap(), Options::default());
    let old = prepare(Vec::new(), |options, directory| {
        configure(options, directory, &ca);
        newer = Options { hostname: Some("new".into()), emulated_version: Release::of(37), ..options.clone() };
    });
    let labels = json!({"apiserver.kubernetes.io/identity": "kube-apiserver"});
    // As in a restored backup: current, but never renewed here.
    let original = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let annotations = json!({"kubernetes.io/peer-advertise-address": original.local_addr().unwrap()});
    let restored = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": "original", "namespace": "kube-system", "labels": labels, "annotations": annotations},
        "spec": {"renewTime": "2999-01-01T00:00:00.000000Z", "leaseDurationSeconds": 3600}});
    old.store("leases/kube-system/original", restored.to_string()).await;
    let address = old.api.serve(&old.tasks).await.unwrap().to_string();
    let spec = json!({"renewTime": "2020-01-01T00:00:00.000000Z", "leaseDurationSeconds": 3600});
    old.make(LEASES, json!({"metadata": {"name": "expired", "labels": labels}, "spec": spec})).await;
    assert_eq!(old.page(BUNDLES).await.0, 404);
    until("only this server", async || old.ask(Method::GET, "/api", &[], "").await.1["oxikube-api-servers"] == address).await;

    let new_tasks = old.tasks.child();
    ApiServer::new(newer, Arc::new(old.engine.clone())).unwrap().serve(&new_tasks).await.unwrap();
    until("the peer", async || old.page(BUNDLES).await.0 == 200).await;
    until("the expired Lease", async || old.page(&format!("{LEASES}/expired")).await.0 == 404).await;
    let lease = format!("{LEASES}/apiserver-boevjxujufrivtmlmwynqnx2kq");
    assert_eq!(admin(&old).get(&lease).await["metadata"]["labels"]["kubernetes.io/hostname"], "new");

    old.make(BUNDLES, json!({"metadata": {"name": "a"}, "spec": {"trustBundle": ca.certificate_pem}})).await;
    assert_eq!(old.code_as("strangers", Method::GET, BUNDLES).await, 403);
    assert_eq!(old.ask(Method::GET, BUNDLES, &[("x-kubernetes-peer-proxied", "true")], "").await.0, 404);
    for (profile, is_listed) in [("", true), (";profile=nopeer", false)] {
        let (.., document) = old.ask(Method::GET, "/apis", &[("accept", &format!("{DISCOVERY}{profile}"))], "").await;
        assert_eq!(String::from_utf8_lossy(&document).contains("clustertrustbundles"), is_listed);
    }

    original.set_nonblocking(true).unwrap();
    assert!(original.accept().is_err(), "the original cluster was contacted");

    new_tasks.stop();
    until("an error other than NotFound", async || old.page(BUNDLES).await.0 == 503).await;
    admin(&old).check("DELETE", &lease, Value::Null, "").await;
    until("the peer's removal", async || old.page(BUNDLES).await.0 == 404).await;
}
