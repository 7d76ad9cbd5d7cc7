//! Commands touch only what the node owns, and a node runs on what was applied, whatever happens to the operator's files.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use testkit::host::{fails_with, output};
use testkit::lan::Lans;
use testkit::{Cluster, TestHost, wait};

use crate::{at_rest, supervision};

const LIMIT: Duration = Duration::from_secs(90);
const FOREIGN: [&str; 4] =
    ["config/manifests/.vip.yaml", "config/pki/company.pem", "data/volumes/photos/a.jpg", "data/kubelet/seccomp/a.json"];
const DATABASE: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  nodeSelector: {kubernetes.io/hostname: second}
  terminationGracePeriodSeconds: 0
  containers: [{name: db, image: 'oxikube.io/busybox:1', command: [sleep, infinity], volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
";

fn oxikube(node: &Cluster, line: &str) -> Result<String> {
    output(node.host.command(node.binary()).args(line.split_whitespace()).args(node.place()))
}

fn hosts(binary: &Path, lans: &Lans) -> Result<[Cluster; 2]> {
    Ok([TestHost::on_lan("own1", lans, 0, 1)?, TestHost::on_lan("own2", lans, 0, 2)?].map(|host| Cluster::on(host, binary)))
}

fn join(plane: &Cluster, node: &Cluster, token: &str) -> Result<String> {
    oxikube(node, &format!("{} --node-name second", oxikube(plane, token)?.trim_start_matches("oxikube ")))
}

pub fn commands(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let [plane, worker] = &hosts(binary, &lans)?;
    plane.start(&[])?;
    join(plane, worker, "token")?;
    let foreign: Vec<PathBuf> = [plane, worker].iter().flat_map(|node| FOREIGN.map(|name| node.host.path(name))).collect();
    foreign.iter().try_for_each(|path| pki::files::write(path, b"", 0o600))?;
    plane.apply(DATABASE)?;
    plane.wait_ready("db", 90)?;
    wait::until(LIMIT, "the row is written", || plane.exec("db", &["touch", "/data/row"]))?;
    let row = Path::new(&plane.jsonpath(&["pv"], "{.items[0].spec.local.path}")?).join("row");
    mistakes_change_nothing(plane)?;
    kubeconfigs_are_only_copies(plane, worker)?;
    ensure!(!oxikube(worker, "leave --dry-run")?.contains("pvc-") && oxikube(worker, "leave --dry-run --delete-data")?.contains("pvc-"));
    ensure!(oxikube(worker, "leave")?.contains("removed from the cluster") && row.exists(), "leave deleted a volume");
    join(plane, worker, "token")?;
    plane.apply(DATABASE)?;
    wait::until(LIMIT, "the rejoined node has its volume", || plane.exec("db", &["test", "-e", "/data/row"]))?;
    oxikube(worker, "leave --force")?;
    worker.down().and(plane.down())?;
    ensure!(!row.exists() && !plane.host.path("config/pki/ca.key").exists(), "--delete-data left the node's own files");
    foreign.iter().try_for_each(|path| path.metadata().map(drop).with_context(|| format!("{} was deleted", path.display())))
}

fn mistakes_change_nothing(plane: &Cluster) -> Result<()> {
    let (pid, copy) = (plane.pid()?, plane.host.path("copy"));
    fs::create_dir(&copy)?;
    ["cluster.json", "identity.json", "settings.json"]
        .iter()
        .try_for_each(|name| fs::copy(plane.host.path("data").join(name), copy.join(name)).map(drop))?;
    for data in [plane.host.path("dta"), copy] {
        let down = |run: &str| {
            let mut command = plane.oxikube("down");
            output(
                command
                    .arg("--delete-data")
                    .arg("--data-dir")
                    .arg(&data)
                    .arg("--run-dir")
                    .arg(plane.host.path(run))
                    .args(&plane.place()[4..]),
            )
        };
        fails_with(down("run"), "another data directory")?;
        down("other-run")?;
    }
    fails_with(oxikube(plane, "up --node-name renamed"), "cannot change node-name")?;
    ensure!(plane.pid()? == pid, "the daemon was restarted");
    oxikube(plane, "status").map(drop)
}

fn kubeconfigs_are_only_copies(plane: &Cluster, worker: &Cluster) -> Result<()> {
    let admin = fs::read(plane.kubeconfig())?;
    for (node, file) in [(plane, "config/admin.conf"), (worker, "config/kubelet.conf")] {
        fs::write(node.host.path(file), "clusters: [")?;
        node.kill()?;
        oxikube(node, "up")?;
    }
    oxikube(plane, "token")?;
    Ok(fs::write(plane.kubeconfig(), admin)?)
}

pub fn edits(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let [first, second] = &hosts(binary, &lans)?;
    first.start(&[&at_rest::flag(first, at_rest::KEY)?])?;
    at_rest::write(first, "secret")?;
    let config = first.host.path("config/config.yaml");
    let (pid, good) = (first.pid()?, fs::read_to_string(&config)?);
    output(first.host.command("mount").args(["--bind", "-o", "ro"]).args([&config, &config]))?;
    fails_with(first.start(&["--kubelet-arg=max-pods=9"]), "Read-only file system")?;
    output(first.host.command("umount").arg(&config))?;
    at_rest::flag(first, at_rest::OTHER_KEY)?;
    fails_with(first.start(&[]), "cannot read the stored object")?;
    ensure!(first.pid()? == pid, "a refused change stopped the node");
    boots_with_the_last_good(first, "cannot read the stored object")?;
    // The conversion to HA restarts the daemon and publishes its settings, with the wrong key still in the file.
    join(first, second, "token --control-plane")?;
    at_rest::verify(second, &["secret"])?;
    boots_with_the_last_good(first, "other control planes may not have")?;
    at_rest::flag(first, at_rest::KEY)?;
    fs::write(&config, "node-lable: [")?;
    boots_with_the_last_good(first, "config.yaml:1")?;
    ensure!(fs::read_to_string(&config)? == "node-lable: [", "the operator's edit was overwritten");
    fs::write(&config, good)?;
    first.start(&[])?;
    ensure!(!supervision::status(first)?.to_string().contains("last configuration that worked"));
    second.down().and(first.down())?;
    ensure!(
        first.host.path(at_rest::FILE).exists() && !second.host.path(at_rest::FILE).exists(),
        "only the received key is the node's own"
    );
    Ok(())
}

fn boots_with_the_last_good(node: &Cluster, cause: &str) -> Result<()> {
    node.kill()?;
    let mut boot = node.host.command("sh");
    boot.args(["-c", "setsid -f \"$@\" >>$0 2>&1"]).arg(node.host.path("data/oxikube.log"));
    output(boot.arg(node.binary()).args(["up", "--foreground"]).args(node.place()))?;
    let status = wait::until(LIMIT, "the node is healthy", || oxikube(node, "status")).with_context(|| node.log_tail(20))?;
    ensure!(status.contains("last configuration that worked") && status.contains(cause), "{status}");
    at_rest::verify(node, &["secret"])
}
