//! The conformance specs of 1.37 that need no node, and the authorization of the same APIs. The end-to-end test `pod_certificates` has the others.

use client::InProcessUser;
use http::Method;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::nodes::{User, admin, merged, node};
use crate::server::{Running, start_at};

const VERSION: &str = "certificates.k8s.io/v1";
const BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SIGNER: &str = "example.com/a";

fn bundle() -> Value {
    let spec = json!({"signerName": SIGNER, "trustBundle": pki::Authority::create("ca", base::clock::now()).unwrap().certificate_pem});
    json!({"apiVersion": VERSION, "kind": "ClusterTrustBundle", "metadata": {"name": "example.com:a:b"}, "spec": spec})
}

/// A request, and the status that issues its certificate.
fn certificate_request() -> (Value, Value) {
    let (now, key) = (base::clock::now(), pki::PrivateKey::generate().unwrap());
    let csr = pki::Request::from_pem(pki::authority::request(&pki::Leaf::client("p", None), &key).unwrap().as_bytes()).unwrap();
    let later = |seconds| jiff::Timestamp::from_second(now.as_second() + seconds).unwrap();
    // Signing backdates by five minutes.
    let pem = pki::Authority::create("ca", now).unwrap().sign_request(&csr, &[], 3600, later(300)).unwrap();
    let spec = json!({"signerName": SIGNER, "podName": "p", "podUID": "1", "serviceAccountName": "default", "serviceAccountUID": "2",
        "nodeName": "a", "nodeUID": "3", "stubPKCS10Request": api::ByteString(pki::request::stub(&key).unwrap())});
    let issued = json!({"type": "Issued", "status": "True", "reason": "Test", "message": "issued", "lastTransitionTime": later(0)});
    let status = json!({"certificateChain": pem, "notBefore": later(0), "notAfter": later(3900), "beginRefreshAt": later(900),
        "conditions": [issued]});
    (json!({"apiVersion": VERSION, "kind": "PodCertificateRequest", "metadata": {"name": "r"}, "spec": spec}), status)
}

fn pod(certificate: Value) -> Value {
    let source = merged(json!({"signerName": SIGNER, "keyType": "ED25519", "credentialBundlePath": "bundle.pem"}), certificate);
    let volumes = json!([{"name": "v", "projected": {"sources": [{"podCertificate": source}]}}]);
    json!({"metadata": {"name": "p"}, "spec": {"nodeName": "a", "containers": [{"name": "c", "image": "x"}], "volumes": volumes}})
}

/// Creates the object, sets the field at `pointer` by an update and by each kind of patch, and reads, watches and deletes it.
async fn check_operations(server: &Running, collection: &str, object: &Value, subresource: &str, pointer: &str, value: &Value) {
    let path = format!("{collection}/{}", object["metadata"]["name"].as_str().unwrap());
    let change = pointer[1..].rsplit('/').fold(value.clone(), |inner, key| json!({key: inner}));
    for kind in ["json", "merge-patch+json", "strategic-merge-patch+json", "json-patch+json", "apply-patch+yaml"] {
        let created = server.make(collection, object.clone()).await;
        let mut watch = server
            .watch(&format!("{collection}?watch=1&resourceVersion={}", created["metadata"]["resourceVersion"].as_str().unwrap()))
            .await;
        let (method, body) = match kind {
            "json" => (Method::PUT, merged(created, change.clone())),
            "json-patch+json" if subresource.is_empty() => (Method::PATCH, json!([{"op": "add", "path": pointer, "value": value}])),
            // Upstream's test relies on an empty status being present.
            "json-patch+json" => {
                let add = |(key, value)| json!({"op": "add", "path": format!("{pointer}/{key}"), "value": value});
                (Method::PATCH, value.as_object().unwrap().iter().map(add).collect())
            }
            "apply-patch+yaml" => (Method::PATCH, merged(merged(object.clone(), json!({"spec": null})), change.clone())),
            _ => (Method::PATCH, change.clone()),
        };
        let (code, changed, _) =
            server.send(method, &format!("{path}{subresource}?fieldManager=test"), &format!("application/{kind}"), body).await;
        assert_eq!((code, changed.pointer(pointer), &changed["apiVersion"]), (200, Some(value), &json!(VERSION)), "{kind}: {changed}");
        assert_eq!(admin(server).get(&format!("{path}{subresource}")).await, changed);
        assert_eq!(admin(server).get(collection).await["items"][0].pointer(pointer), Some(value));
        let event: Value = serde_json::from_slice(&watch.frame().await.unwrap().unwrap().into_data().unwrap()).unwrap();
        assert_eq!(event, json!({"type": "MODIFIED", "object": changed}));
        admin(server).check("DELETE", if kind == "json" { collection } else { &path }, Value::Null, "").await;
        assert_eq!(server.page(&path).await.0, 404);
    }
}

#[tokio::test]
async fn pod_certificate_request_api_operations() {
    let (server, (request, status)) = (start_at(37, "").await, certificate_request());
    for (path, expected) in
        [("/apis", VERSION), ("/apis/certificates.k8s.io", VERSION), ("/apis/certificates.k8s.io/v1", "podcertificaterequests/status")]
    {
        assert!(server.page(path).await.1.contains(&format!("{expected:?}")), "{path}");
    }
    check_operations(&server, REQUESTS, &request, "", "/metadata/labels", &json!({"a": "b"})).await;
    check_operations(&server, REQUESTS, &request, "/status", "/status", &status).await;
}

#[tokio::test]
async fn cluster_trust_bundle_api_operations() {
    check_operations(&start_at(37, "").await, BUNDLES, &bundle(), "", "/metadata/labels", &json!({"a": "b"})).await;
}

#[tokio::test]
async fn pod_certificates_last_between_one_hour_and_91_days() {
    let server = start_at(37, "").await;
    for (seconds, refusal) in [
        (3599, "if provided, maxExpirationSeconds must be >= 3600"),
        (3600, ""),
        (7_862_400, ""),
        (7_862_401, "if provided, maxExpirationSeconds must be <= 7862400"),
    ] {
        admin(&server).check("POST", &format!("{PODS}?dryRun=All"), pod(json!({"maxExpirationSeconds": seconds})), refusal).await;
    }
}

async fn grant(server: &Running, user: &str, verb: &str, resource: &str) {
    let (rbac, metadata) = ("/apis/rbac.authorization.k8s.io/v1", json!({"name": verb}));
    let rules = json!([{"apiGroups": ["certificates.k8s.io"], "resources": [resource], "verbs": [verb]}]);
    server.make(&format!("{rbac}/clusterroles"), json!({"metadata": metadata, "rules": rules})).await;
    let binding =
        json!({"metadata": metadata, "roleRef": {"kind": "ClusterRole", "name": verb}, "subjects": [{"kind": "User", "name": user}]});
    server.make(&format!("{rbac}/clusterrolebindings"), binding).await;
}

#[tokio::test]
async fn only_a_signer_issues_certificates_and_relabels_bundles() {
    let (server, (request, status)) = (start_at(37, "").await, certificate_request());
    server.make(REQUESTS, request).await;
    server.make(BUNDLES, bundle()).await;
    grant(&server, "jo", "patch", "*").await;
    let jo = User(&server, InProcessUser::new("jo", &[]));
    for (verb, path, patch) in [
        ("sign", format!("{REQUESTS}/r/status"), json!({"status": status})),
        ("attest", format!("{BUNDLES}/example.com:a:b"), json!({"metadata": {"labels": {"live": "true"}}})),
    ] {
        jo.check("PATCH", &path, patch.clone(), "not permitted to").await;
        grant(&server, "jo", verb, "signers").await;
        jo.check("PATCH", &path, patch, "").await;
    }
}

#[tokio::test]
async fn a_node_uses_only_the_signers_of_its_pods() {
    let server = start_at(37, "").await;
    let uid = |object: Value| object["metadata"]["uid"].clone();
    let uids = json!({"spec": {
        "nodeUID": uid(server.make("/api/v1/nodes", json!({"metadata": {"name": "a"}})).await),
        "podUID": uid(server.make(PODS, pod(json!({}))).await),
        "serviceAccountUID": uid(admin(&server).get("/api/v1/namespaces/default/serviceaccounts/default").await),
    }});
    let (node, request) = (node(&server, "a"), merged(certificate_request().0, uids));
    let other = merged(request.clone(), json!({"metadata": {"name": "other"}, "spec": {"signerName": "example.com/other"}}));
    node.check("POST", REQUESTS, request, "").await;
    node.check("GET", &format!("{REQUESTS}/r"), Value::Null, "").await;
    node.check("POST", REQUESTS, other.clone(), "does not mount a podCertificate projected volume").await;
    grant(&server, "system:node:a", "request-serviceaccounts-podcertificate-signer", "example.com:other").await;
    node.check("POST", REQUESTS, other, "").await;
}
