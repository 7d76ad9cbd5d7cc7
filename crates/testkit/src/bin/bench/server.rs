//! The API server with its store as a process of its own, which holds 5,000 nodes and 30,000 running pods: its memory, and how quickly it answers. Also how
//! quickly a whole cluster binds pods to so many nodes.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use testkit::{Cluster, wait};

use crate::memory::Memory;
use crate::{Running, checks, figure, loaded, requests};

pub fn run(binary: &Path) -> Result<()> {
    // `up` makes certificates, roles and accounts, and a pod that has really run.
    let cluster = Cluster::up(binary, "serve", 4, &[])?;
    crate::one_pod(&cluster)?;
    cluster.kubectl(&["create", "namespace", "loaded"])?;
    wait::until(Duration::from_secs(20), "the namespace has its account", || {
        cluster.kubectl(&["-n", "loaded", "get", "sa", "default"]).map(drop)
    })?;
    cluster.down_keeping_data()?;
    let server = start(&cluster)?;
    println!("the API server alone, with 5,000 nodes and 30,000 running pods:");
    loaded(&cluster, "nodes", 8)?;
    loaded(&cluster, "running", 30)?;
    Memory::of(server.pid())?.print("memory with its store");
    checks::run(&cluster)?;
    requests(&cluster)?;
    drop(server);
    cluster.down().map(drop)
}

fn start(cluster: &Cluster) -> Result<Running> {
    let pki = cluster.host.path("config").join("pki");
    let files = [
        ("tls-cert-file", "apiserver.crt"),
        ("tls-private-key-file", "apiserver.key"),
        ("client-ca-file", "ca.crt"),
        ("service-account-key-file", "sa.pub"),
        ("service-account-signing-key-file", "sa.key"),
    ];
    let mut command = cluster.oxikube("kube-apiserver");
    command.args(files.map(|(flag, file)| format!("--{flag}={}", pki.join(file).display())));
    command.args(["--service-account-issuer=https://kubernetes.default.svc.cluster.local", "--service-cluster-ip-range=10.96.0.0/12"]);
    command.args([
        "--authorization-mode=Node,RBAC",
        "--enable-admission-plugins=NodeRestriction",
        "--advertise-address",
        cluster.host.address(),
    ]);
    command.arg("--data-dir").arg(cluster.host.path("data").join("store"));
    let server = Running::start(&mut command, &cluster.host.path("kube-apiserver.log"))?;
    wait::closely(Duration::from_secs(20), "the API server is ready", || cluster.kubectl(&["get", "--raw", "/readyz"]).map(drop))?;
    Ok(server)
}

/// The nodes are objects alone: it is over before anybody misses their heartbeats.
pub fn binding(binary: &Path) -> Result<()> {
    let cluster = Cluster::up(binary, "bound", 5, &[])?;
    cluster.kubectl(&["cordon", "node-1"])?;
    loaded(&cluster, "nodes", 8)?;
    // Controllers take a taint off each new node.
    wait::until(Duration::from_secs(30), "the last node takes pods", || {
        let taints = cluster.jsonpath(&["node", "node-7-625"], "{.spec.taints}")?;
        if taints.is_empty() { Ok(()) } else { anyhow::bail!("it has {taints}") }
    })?;
    figure("5,000 pods created and bound on 5,000 nodes", loaded(&cluster, "bound", 40)?.0, "/s");
    cluster.down().map(drop)
}
