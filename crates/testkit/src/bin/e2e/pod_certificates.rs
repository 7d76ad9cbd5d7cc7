//! The conformance specs of 1.37 that need a node: projected ClusterTrustBundles and pod certificates.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pki::{Authority, Certificate};
use rustls::sign::SingleCertAndKey;
use serde_json::{Value, json};
use testkit::Cluster;
use testkit::wait::until;
use tokio_rustls::{TlsAcceptor, TlsConnector};

const SIGNER: &str = "example.com/e2e";
const PATH_ANNOTATION: &str = "example.com/spiffe-path";
const BUNDLES: usize = 150;
const LIMIT: Duration = Duration::from_secs(90);

pub fn run(binary: &Path) -> Result<()> {
    let cluster = Cluster::up(binary, "certs", 53, &["--kubernetes-version", "1.37"])?;
    let cas = (0..BUNDLES).map(|index| Authority::create(&index.to_string(), base::clock::now())).collect::<Result<Vec<_>, _>>()?;
    let bundles = cas.iter().enumerate().map(|(index, ca)| {
        json!({"apiVersion": "certificates.k8s.io/v1", "kind": "ClusterTrustBundle",
            "metadata": {"name": by_name(index)["name"], "labels": {"live": (index < 2).to_string()}},
            "spec": {"signerName": SIGNER, "trustBundle": ca.certificate_pem}})
    });
    create(&cluster, &json!({"apiVersion": "v1", "kind": "List", "items": bundles.collect::<Vec<_>>()}))?;
    trust_bundles(&cluster)?;
    missing_bundles(&cluster)?;
    certificates(&cluster, &cas[0])?;
    cluster.down().map(drop)
}

fn create(cluster: &Cluster, object: &Value) -> Result<()> {
    cluster.kubectl_with(&["create", "--validate=false", "-f", "-"], &object.to_string()).map(drop)
}

fn by_name(index: usize) -> Value {
    json!({"name": format!("example.com:e2e:{index}"), "path": index.to_string()})
}

fn by_signer(selector: Value, optional: bool) -> Value {
    json!({"signerName": SIGNER, "labelSelector": selector, "optional": optional, "path": "bundle"})
}

/// Mounts each list of sources as a projected volume at `/v0`, `/v1` and so on.
fn create_pod(cluster: &Cluster, name: &str, volumes: impl IntoIterator<Item = Value>) -> Result<()> {
    let volume = |(index, sources)| {
        let name = format!("v{index}");
        (json!({"name": name, "projected": {"sources": sources}}), json!({"name": name, "mountPath": format!("/{name}")}))
    };
    let (volumes, mounts): (Vec<_>, Vec<_>) = volumes.into_iter().enumerate().map(volume).unzip();
    let mut pod = yaml::value(&crate::manifests::sleeper(name, ""))?;
    pod["spec"]["volumes"] = volumes.into();
    pod["spec"]["containers"][0]["volumeMounts"] = mounts.into();
    create(cluster, &pod)
}

fn trust_bundles(cluster: &Cluster) -> Result<()> {
    let cases = [
        ("one by name", vec![by_name(7)], 7..8),
        ("many by name", (0..BUNDLES).map(by_name).collect(), 0..BUNDLES),
        ("signer and labels", vec![by_signer(json!({"matchLabels": {"live": "true"}}), false)], 0..2),
        ("an empty selector", vec![by_signer(json!({}), false)], 0..BUNDLES),
        ("optional, no match", vec![by_signer(json!({"matchLabels": {"live": "never"}}), true)], 0..0),
        ("optional, no selector", vec![by_signer(Value::Null, true)], 0..0),
    ];
    create_pod(
        cluster,
        "bundles",
        cases.iter().map(|(_, sources, _)| sources.iter().map(|source| json!({"clusterTrustBundle": source})).collect::<Value>()),
    )?;
    cluster.wait_ready("bundles", LIMIT.as_secs())?;
    for (index, (case, _, expected)) in cases.into_iter().enumerate() {
        let pem = cluster.exec("bundles", &["sh", "-c", &format!("cat /v{index}/*")])?;
        let blocks = pem.trim().split_inclusive("-----END CERTIFICATE-----");
        let found = blocks.map(|block| Ok(Certificate::from_pem(block)?.common_name.parse()?)).collect::<Result<BTreeSet<usize>>>()?;
        ensure!(found.iter().copied().eq(expected), "{case}: {found:?}");
    }
    Ok(())
}

fn missing_bundles(cluster: &Cluster) -> Result<()> {
    for (pod, source) in [("no-name", by_name(BUNDLES)), ("no-match", by_signer(json!({"matchLabels": {"live": "never"}}), false))] {
        create_pod(cluster, pod, [json!([{"clusterTrustBundle": source}])])?;
        let selector = format!("--field-selector=involvedObject.name={pod},reason=FailedMount");
        until(LIMIT, "a FailedMount event", || {
            let messages = cluster.jsonpath(&["events", &selector], "{.items[*].message}")?;
            ensure!(messages.contains("ClusterTrustBundle"), "{pod}: {messages}");
            Ok(())
        })?;
        let state = r#"{.status.phase} {.status.conditions[?(@.type=="PodReadyToStartContainers")].status}"#;
        cluster.wait_value(&["pod", pod], state, "Pending False", LIMIT.as_secs())?;
    }
    Ok(())
}

fn certificates(cluster: &Cluster, ca: &Authority) -> Result<()> {
    let mut credentials = Vec::new();
    for (pod, requested, lifetime) in [("server", None, 24 * 3600), ("client", Some(3600), 3600)] {
        let source = json!({"signerName": SIGNER, "keyType": "ECDSAP256", "credentialBundlePath": "credentials",
            "maxExpirationSeconds": requested, "userAnnotations": {PATH_ANNOTATION: format!("/custom/{pod}")}});
        create_pod(cluster, pod, [json!([{"podCertificate": source}, {"clusterTrustBundle": by_name(0)}])])?;
        until(LIMIT, "a PodCertificateRequest", || sign(cluster, ca, pod))?;
        cluster.wait_ready(pod, LIMIT.as_secs())?;
        let (bundle, roots) = (cluster.exec(pod, &["cat", "/v0/credentials"])?, cluster.exec(pod, &["cat", "/v0/0"])?);
        let leaf = Certificate::from_pem(&bundle)?;
        ensure!(leaf.not_after.as_second() - leaf.not_before.as_second() == lifetime, "{pod}: valid until {}", leaf.not_after);
        ensure!(String::from_utf8_lossy(&leaf.der).contains(&format!("spiffe://cluster.local/custom/{pod}")), "{pod}: no SPIFFE ID");
        credentials.push((bundle, roots));
    }
    handshake(&credentials[0], &credentials[1])
}

/// Acts as the signer. The lifetime and the SPIFFE path come from the kubelet's request.
fn sign(cluster: &Cluster, ca: &Authority, pod: &str) -> Result<()> {
    let list = cluster.get(&["podcertificaterequests.v1.certificates.k8s.io", &format!("--field-selector=spec.podName={pod}")])?;
    let (name, spec) = (list["items"][0]["metadata"]["name"].as_str().context("no request")?, &list["items"][0]["spec"]);
    let stub = spec["stubPKCS10Request"].as_str().context("no stub")?;
    let mut request =
        pki::Request::from_pem(format!("-----BEGIN CERTIFICATE REQUEST-----\n{stub}\n-----END CERTIFICATE REQUEST-----\n").as_bytes())?;
    let path = spec["unverifiedUserAnnotations"][PATH_ANNOTATION].as_str().context("no annotation")?;
    (request.dns_names, request.uris) = (vec![pod.into()], vec![format!("spiffe://cluster.local{path}")]);
    // Signing backdates by five minutes, which it adds to the lifetime of a short certificate.
    let seconds = spec["maxExpirationSeconds"].as_i64().context("no lifetime")?;
    let (seconds, now) = (if seconds < 8 * 3600 { seconds - 300 } else { seconds }, base::clock::now() + Duration::from_secs(290));
    let pem = ca.sign_request(&request, &["client auth".into(), "server auth".into()], seconds, now)?;
    let leaf = Certificate::from_pem(&pem)?;
    let [start, refresh, end] = [leaf.not_before, leaf.not_before + Duration::from_secs(1800), leaf.not_after].map(|time| time.to_string());
    let issued = json!({"type": "Issued", "status": "True", "reason": "Test", "message": "issued", "lastTransitionTime": start});
    let status = json!({"certificateChain": pem, "notBefore": start, "beginRefreshAt": refresh, "notAfter": end, "conditions": [issued]});
    let patch = json!({"status": status}).to_string();
    cluster.kubectl(&["patch", "podcertificaterequest", name, "--subresource=status", "--type=merge", "-p", &patch]).map(drop)
}

/// Mutual TLS with the files that the two pods see. It runs here because the test image has no TLS server.
fn handshake((server, server_roots): &(String, String), (client, client_roots): &(String, String)) -> Result<()> {
    let certified = Arc::new(SingleCertAndKey::from(pki::tls::certified_key(server, server)?));
    let acceptor = TlsAcceptor::from(Arc::new(pki::tls::server_config(certified, pki::tls::ClientAuth::Require(server_roots))?));
    let connector = TlsConnector::from(Arc::new(pki::tls::client_config(client_roots, Some((client, client)))?));
    let (near, far) = tokio::io::duplex(1 << 16);
    futures::executor::block_on(futures::future::try_join(acceptor.accept(near), connector.connect("server".try_into()?, far)))?;
    Ok(())
}
