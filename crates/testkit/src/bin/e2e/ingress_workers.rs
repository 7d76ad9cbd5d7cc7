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
    plane.apply(HELLO)?;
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
    external_auth(&plane, &worker, &host("ingauth", 3)?)?;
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

/// The same server is asked on a LAN host, but not on a node.
fn external_auth(plane: &Cluster, worker: &Cluster, outside: &TestHost) -> Result<()> {
    for (host, expected) in [(&plane.host, "is not allowed"), (outside, "server rejected"), (&worker.host, "is not allowed")] {
        let listener = host.listen(AUTH_PORT)?;
        listener.set_nonblocking(true)?;
        let annotation = format!("nginx.ingress.kubernetes.io/auth-url=http://{}:{AUTH_PORT}/", host.address());
        plane.kubectl(&["annotate", "--overwrite", "ingress/hello", &annotation])?;
        std::thread::scope(|scope| {
            let client = scope.spawn(|| responds(worker, "ann:word@127.0.0.1", expected));
            while !client.is_finished() {
                if let Ok((mut stream, _)) = listener.accept() {
                    BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                    _ = stream.write_all(b"HTTP/1.1 403 Forbidden\r\nconnection: close\r\n\r\n");
                }
                std::thread::sleep(Duration::from_millis(20));
            }
            client.join().ok().context("the client panicked")?
        })?;
    }
    Ok(())
}
