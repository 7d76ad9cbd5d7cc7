//! `oxikube certificate rotate-ca`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use testkit::host::output;
use testkit::lan::Lans;
use testkit::{Cluster, TestHost, wait};

use crate::{manifests, node_access};

const TIMEOUT: Duration = Duration::from_secs(90);

/// One control plane, a worker that follows, and one that is off and joins again.
pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let host = |name: &str, number| anyhow::Ok(Cluster::on(TestHost::on_lan(name, &lans, 0, number)?, binary));
    let (plane, worker, absent) = (host("ca", 1)?, host("caw", 2)?, host("cax", 3)?);
    plane.start(&[])?;
    join(&plane, &worker, "worker")?;
    node_access::credential_is_confined(&plane, &worker, "worker")?;
    node_access::local_path_works(&plane, &worker, "worker")?;
    node_access::dns_endpoints_stay_with_their_node(&plane, "worker")?;
    join(&plane, &absent, "absent")?;
    wait::until(TIMEOUT, "a dry run passes the checks", || rotate(&plane, &["--dry-run"]))?;
    ensure!(rotate(&plane, &["--dry-run"])?.contains("3. remove the old CAs"), "a dry run began the rotation");
    absent.down_keeping_data()?;
    for (node, flag, reason) in
        [(&worker, "--timeout=1s", "is a worker"), (&plane, "--skip-node=node-1", "no such worker"), (&plane, "--timeout=1ms", "resume")]
    {
        let result = rotate(node, &[flag]).map_err(|error| format!("{error:#}"));
        ensure!(result.as_ref().is_err_and(|error| error.contains(reason)), "{flag}: {result:?}");
    }
    wait::until(TIMEOUT, "the control plane restarts with both CAs", || {
        let bundle = plane.jsonpath(&["configmap", "kube-root-ca.crt"], r"{.data.ca\.crt}")?;
        (bundle.matches("BEGIN").count() == 2).then_some(()).context("it has one")
    })?;
    check_with(&[&plane], &worker, "worker", &["--skip-node=absent"])?;
    plane.kubectl(&["delete", "node", "absent"])?;
    join(&plane, &absent, "absent")?;
    wait::until(TIMEOUT, "its kubelet is reachable", || plane.kubectl(&["get", "--raw", "/api/v1/nodes/absent/proxy/healthz"]))?;
    [absent, worker, plane].iter().try_for_each(|node| node.down().map(drop))
}

fn join(plane: &Cluster, node: &Cluster, name: &str) -> Result<String> {
    let line = output(plane.oxikube("token").args(plane.place()))?;
    output(node.oxikube("join").args(line.split_whitespace().skip(2)).args(node.place()).args(["--node-name", name]))
        .with_context(|| node.log_tail(40))
}

fn rotate(plane: &Cluster, flags: &[&str]) -> Result<String> {
    output(plane.oxikube("certificate").arg("rotate-ca").args(plane.place()).args(flags))
}

/// Begins a rotation on the first control plane and finishes it on the last. `name`: the worker's.
pub fn check(planes: &[&Cluster], worker: &Cluster, name: &str) -> Result<()> {
    check_with(planes, worker, name, &[])
}

fn check_with(planes: &[&Cluster], worker: &Cluster, name: &str, flags: &[&str]) -> Result<()> {
    let (first, last) = planes.first().zip(planes.last()).context("no control plane")?;
    let bundle = |node: &Cluster| std::fs::read_to_string(node.host.path("config").join("pki/ca.crt"));
    let logs = || planes.iter().chain([&worker]).map(|node| node.log_tail(25)).collect::<Vec<_>>().join("\n\n");
    first.apply(&manifests::sleeper("survivor", &format!("  nodeName: {name}")))?;
    first.wait_ready("survivor", TIMEOUT.as_secs())?;
    let container = || first.jsonpath(&["pod", "survivor"], "{.status.containerStatuses[0].containerID}");
    let (old_container, old_ca) = (container()?, bundle(worker)?);
    let [ca_file, admin_file] = ["old-ca.crt", "old-admin.conf"].map(|name| first.host.path(name).display().to_string());
    std::fs::write(&ca_file, &old_ca)?;
    std::fs::copy(first.kubeconfig(), &admin_file)?;
    let as_old_admin = ["--kubeconfig", &admin_file, "get", "--raw", "/api/v1/nodes"];
    rotate(first, &[flags, &["--keep-old-ca"]].concat()).with_context(logs)?;
    first.kubectl(&as_old_admin).context("old certificates work until the old CA is removed")?;
    ensure!(rotate(last, flags).with_context(logs)?.contains("Resuming"));
    let refusal = first.kubectl_fails(&as_old_admin, "")?;
    ensure!(refusal.contains("logged in") || refusal.contains("anonymous"), "{refusal}");
    let new_ca = bundle(worker)?;
    ensure!(!new_ca.contains(old_ca.trim()), "the worker still trusts the old CA");
    for plane in planes {
        ensure!(bundle(plane)? == new_ca, "the nodes trust different CAs");
        plane.kubectl(&["--certificate-authority", &ca_file, "get", "nodes"]).context("a client that loaded only the old CA")?;
    }
    wait::until(TIMEOUT, "the pod has the new CA", || {
        let mounted = last.exec("survivor", &["cat", "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"])?;
        (mounted == new_ca).then_some(()).context("it has another bundle")
    })?;
    ensure!(container()? == old_container, "the pod was restarted");
    first.kubectl_fails(&["get", "secret", "-n", "kube-system", "oxikube-ca"], "")?;
    first.kubectl(&["delete", "pod", "survivor", "--wait=false"]).map(drop)
}
