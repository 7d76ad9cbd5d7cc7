//! An ingress-nginx Ingress served by a worker alone: approval, what the worker may read, warnings, metrics and the access log.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use testkit::host::{fails_with, output};
use testkit::lan::Lans;
use testkit::{Cluster, TestHost, wait};

use crate::manifests::HELLO;

const LIMIT: Duration = Duration::from_secs(120);
const AS_WORKER: [&str; 2] = ["--as=system:node:worker", "--as-group=system:nodes"];
const APPROVE: [&str; 4] = ["label", "node", "worker", "node-role.kubernetes.io/ingress=true"];
const AUTH_PORT: u16 = 4180;
const OBJECTS: &str = r#"---
{apiVersion: v1, kind: Secret, metadata: {name: users}, stringData: {auth: "ann:{PLAIN}word"}}
---
{apiVersion: v1, kind: Secret, metadata: {name: unrelated}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: hello
  annotations:
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/auth-secret: users
    nginx.ingress.kubernetes.io/http2-push-preload: "true"
spec:
  ingressClassName: nginx
  defaultBackend: {service: {name: hello, port: {name: http}}}
"#;

const POLICY: &str = r#"
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: hello}
spec:
  podSelector: {}
  ingress:
  - from:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ingress-nginx}}
      podSelector: {matchLabels: {app.kubernetes.io/name: ingress-nginx}}
"#;

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let host = |name, number| TestHost::on_lan(name, &lans, 0, number);
    let (plane, worker) = (Cluster::on(host("ingcp", 1)?, binary), Cluster::on(host("ingwork", 2)?, binary));
    let printed = plane.start(&["--ingress-nginx-class=nginx"])?;
    let join = printed.lines().find_map(|line| line.trim().strip_prefix("oxikube join ")).context("no join command")?;
    output(worker.oxikube("join").args(join.split(' ')).args(worker.place()).args([
        "--node-name=worker",
        "--ingress",
        "--ingress-access-log",
    ]))?;
    // The backend must be on another node than the controller, because policies always admit a pod's own node.
    plane.kubectl(&["cordon", "worker"])?;
    plane.apply(&HELLO.replace("replicas: 5", "replicas: 1"))?;
    let as_worker = |arguments: &[&str]| plane.kubectl(&[arguments, &AS_WORKER].concat());
    fails_with(as_worker(&APPROVE), "forbidden")?;
    fails_with(as_worker(&["get", "ingresses"]), "forbidden")?;

    plane.kubectl(&APPROVE)?;
    wait::until(LIMIT, "the class exists", || plane.kubectl(&["get", "ingressclass", "nginx"]))?;
    let warnings = String::from_utf8(plane.kubectl_output(&["apply", "-f", "-"], OBJECTS)?.stderr)?;
    ensure!(warnings.trim() == "Warning: nginx.ingress.kubernetes.io/http2-push-preload has no effect here", "{warnings}");
    plane.wait_value(&["ingress", "hello"], "{.status.loadBalancer.ingress[*].ip}", worker.host.address(), 120)?;
    responds(&worker, "ann:word@127.0.0.1", "hello-")?;
    responds(&worker, "127.0.0.1", "401")?;
    responds(&worker, "127.0.0.1:10254/metrics", r#"service="hello",canary="",method="GET",status="401"}"#)?;
    for forbidden in [["get", "secrets"], ["get", "secret/unrelated"], ["delete", "secret/users"], ["delete", "ingress/hello"]] {
        fails_with(as_worker(&forbidden), "forbidden")?;
    }
    let outside = host("ingauth", 3)?;
    network_policy(&plane, &worker, &outside)?;
    external_servers(&plane, &worker, &outside)?;
    let log = std::fs::read_to_string(worker.host.path("data/ingress-access.log"))?;
    ensure!(log.contains("127.0.0.1 - ann ["), "{log}");
    plane.kubectl(&["create", "rolebinding", "viewer", "--clusterrole=view", "--user=viewer"])?;
    wait::until(LIMIT, "`view` lists the Gateway API", || plane.kubectl(&["get", "gateways,httproutes", "--as=viewer"]))?;

    plane.kubectl(&["label", "node", "worker", "node-role.kubernetes.io/ingress-"])?;
    plane.wait_value(&["ingress", "hello"], "{.status.loadBalancer}", "{}", 120)?;
    fails_with(as_worker(&["get", "secret/users"]), "forbidden")?;
    wait::until(LIMIT, "the port is closed", || fails_with(curl(&worker, "127.0.0.1"), "(7)"))
}

fn curl(node: &Cluster, url: &str) -> Result<String> {
    output(node.host.command("curl").args(["-sS", "-m", "10", &format!("http://{url}")]))
}

fn responds(node: &Cluster, url: &str, expected: &str) -> Result<()> {
    wait::until(LIMIT, expected, || {
        let page = curl(node, url)?;
        ensure!(page.contains(expected), "{page}");
        Ok(())
    })
}

/// The controller is admitted as ingress-nginx. Other traffic from or through its node is not.
fn network_policy(plane: &Cluster, worker: &Cluster, outside: &TestHost) -> Result<()> {
    let (pod, service) = (plane.jsonpath(&["pods"], "{.items[0].status.podIP}")?, plane.jsonpath(&["service/hello"], "{.spec.clusterIP}")?);
    // As on a host without a default route.
    output(worker.host.command("ip").args(["route", "add", &service, "dev", "oxi0"]))?;
    let others = [(&worker.host, format!("{pod}:8080")), (&worker.host, service), (outside, format!("{}:30080", worker.host.address()))];
    let get = |host: &TestHost, url: &str| output(host.command("curl").args(["-sS", "--noproxy", "*", "--connect-timeout", "0.5", url]));
    others.iter().try_for_each(|(host, url)| wait::until(LIMIT, url, || get(host, url).map(drop)))?;
    plane.apply(POLICY)?;
    others.iter().try_for_each(|(host, url)| wait::until(LIMIT, url, || fails_with(get(host, url), "(28)")))?;
    responds(worker, "ann:word@127.0.0.1", "hello-")?;

    // Over VXLAN, the node has the first address of its pod CIDR.
    let overlay = plane.jsonpath(&["node/worker"], "{.spec.podCIDR}")?.replace("/24", "/32");
    let blocks = [format!("{}/32", worker.host.address()), overlay].map(|cidr| serde_json::json!({"ipBlock": {"cidr": cidr}}));
    let peer = serde_json::json!({"spec": {"ingress": [{"from": blocks}]}});
    plane.kubectl(&["patch", "networkpolicy/hello", "--type=merge", "-p", &peer.to_string()])?;
    wait::until(LIMIT, "the node is admitted", || get(&worker.host, &others[0].1))?;
    responds(worker, "ann:word@127.0.0.1", "hello-")
}

/// `auth-url` and an ExternalName reach the same server on a LAN host, but not on a node.
fn external_servers(plane: &Cluster, worker: &Cluster, outside: &TestHost) -> Result<()> {
    plane.kubectl(&["create", "ingress", "away", "--class=nginx", &format!("--rule=/away=away:{AUTH_PORT}")])?;
    for (host, expected) in [(&plane.host, "is not allowed"), (outside, "server rejected"), (&worker.host, "is not allowed")] {
        let listener = host.listen(AUTH_PORT)?;
        listener.set_nonblocking(true)?;
        let annotation = format!("nginx.ingress.kubernetes.io/auth-url=http://{}:{AUTH_PORT}/", host.address());
        plane.kubectl(&["annotate", "--overwrite", "ingress/hello", &annotation])?;
        let spec = format!("{{type: ExternalName, externalName: {}}}", host.address());
        plane.apply(&format!("apiVersion: v1\nkind: Service\nmetadata: {{name: away}}\nspec: {spec}"))?;
        std::thread::scope(|scope| {
            let client = scope
                .spawn(|| responds(worker, "ann:word@127.0.0.1", expected).and_then(|()| responds(worker, "127.0.0.1/away", expected)));
            while !client.is_finished() {
                if let Ok((mut stream, _)) = listener.accept() {
                    BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                    _ = stream.write_all(b"HTTP/1.1 403 Forbidden\r\nconnection: close\r\n\r\nserver rejected");
                }
                std::thread::sleep(Duration::from_millis(20));
            }
            client.join().ok().context("the client panicked")?
        })?;
    }
    Ok(())
}
