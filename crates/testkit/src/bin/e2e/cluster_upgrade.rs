//! `oxikube upgrade` on a control plane and a worker: another Kubernetes version, then a binary that is rolled back and resumed.

use std::io::Write;
use std::path::Path;

use anyhow::{Result, ensure};
use testkit::host::{fails_with, output};
use testkit::lan::Lans;
use testkit::{Cluster, TestHost};

use crate::manifests;
use crate::programs::Programs;

/// Runs an oxikube command line on the node's directories.
pub fn command(node: &Cluster, line: &str) -> Result<String> {
    output(node.host.command(node.binary()).args(line.trim_start_matches("oxikube ").split_whitespace()).args(node.place()))
}

pub fn run(binary: &Path) -> Result<()> {
    let (lans, programs) = (Lans::new(1)?, Programs::one(binary)?);
    let plane = programs.installed(TestHost::on_lan("plane", &lans, 0, 1)?)?;
    let worker = programs.installed(TestHost::on_lan("work", &lans, 0, 2)?)?;
    plane.start(&["--kubernetes-version", "1.35"])?;
    command(&worker, &format!("{} --node-name worker --remote-upgrade=false", command(&plane, "token")?))?;
    plane.apply(&manifests::sleeper("stays", "  nodeName: worker"))?;
    plane.wait_ready("stays", 40)?;
    let container = || plane.jsonpath(&["pod", "stays"], "{.status.containerStatuses[0].containerID}");
    let before = container()?;
    versions(&plane)?;
    binaries(&plane, &worker)?;
    runs(&plane, "v1.34.0")?;
    ensure!(container()? == before, "the pod was restarted");
    [worker, plane].iter().try_for_each(|node| node.down().map(drop))
}

fn runs(plane: &Cluster, version: &str) -> Result<()> {
    ensure!(plane.kubectl(&["get", "--raw", "/version"])?.contains(version), "the API server is not {version}");
    plane.wait_value(&["nodes"], "{.items[*].status.nodeInfo.kubeletVersion}", &format!("{version} {version}"), 10)
}

fn versions(plane: &Cluster) -> Result<()> {
    let change = |version| command(plane, &format!("upgrade --kubernetes-version {version}"));
    runs(plane, "v1.35.0")?;
    fails_with(plane.start(&["--kubernetes-version", "1.36"]), "oxikube upgrade --kubernetes-version 1.36")?;
    fails_with(change("1.37"), "one minor version")?;
    let spec = "{serviceAccountTokenInSecrets: true, tokenRequests: [{audience: a}]}";
    plane.apply(&format!("apiVersion: storage.k8s.io/v1\nkind: CSIDriver\nmetadata: {{name: new}}\nspec: {spec}"))?;
    fails_with(change("1.34 --force"), "1 object(s) would lose fields")?;
    plane.kubectl(&["delete", "csidriver", "new"])?;
    change("1.34")?;
    runs(plane, "v1.34.0")
}

fn binaries(plane: &Cluster, worker: &Cluster) -> Result<()> {
    let newer = plane.host.path("newer");
    let old_size = std::fs::copy(plane.binary(), &newer)?;
    std::fs::File::options().append(true).open(&newer)?.write_all(b"\n")?;
    let is_upgraded = |node: &Cluster| anyhow::Ok(std::fs::metadata(format!("/proc/{}/exe", node.pid()?))?.len() > old_size);
    let upgrade = |flags| command(plane, &format!("upgrade {} {flags}", newer.display()));
    ensure!(upgrade("")?.contains("Node worker has opted out") && is_upgraded(plane)? && !is_upgraded(worker)?);
    command(worker, "up --unset remote-upgrade")?;
    // A daemon must stay healthy for longer than this.
    fails_with(upgrade("--timeout 1s"), "node worker: it was rolled back")?;
    ensure!(!is_upgraded(worker)? && std::fs::metadata(worker.binary())?.len() == old_size);
    ensure!(upgrade("")?.contains("Upgraded 1 node(s)") && is_upgraded(worker)?);
    Ok(())
}
