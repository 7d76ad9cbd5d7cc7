//! Backup and restore of a cluster with a worker: in place, after the loss of the control plane's host, and at another address.

pub mod copies;
pub mod disks;
pub mod drill;
pub mod migration;
pub mod quorum;
pub mod rotation;
mod s3;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use testkit::host::output;
use testkit::lan::Lans;
use testkit::{Cluster, TestHost, wait};

use crate::manifests;

const LIMIT_S: u64 = 120;
const ENCRYPTION: &str = "apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources: [{resources: [secrets], providers: [{aescbc: {keys: [{name: one, secret: MDEyMzQ1Njc4OWFiY2RlZg==}]}}]}]
";
const DATABASE: &str = "apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: database}
spec:
  terminationGracePeriodSeconds: 0
  nodeSelector: {kubernetes.io/hostname: node-1}
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers: [{name: main, image: 'oxikube.io/busybox:1', command: [sleep, infinity], volumeMounts: [{name: data, mountPath: /data}]}]
";

fn host(binary: &Path, lans: &Lans, number: u8) -> Result<Cluster> {
    Ok(Cluster::on(TestHost::on_lan(&format!("bak{number}"), lans, 0, number)?, binary))
}

fn path(cluster: &Cluster, name: &str) -> String {
    cluster.host.path(name).display().to_string()
}

fn command(cluster: &Cluster, line: &str) -> Command {
    let mut command = cluster.host.command(cluster.binary());
    command.args(line.split_whitespace()).args(cluster.place());
    command
}

/// Runs an oxikube command that must succeed and print `expected`.
fn succeeds(cluster: &Cluster, line: &str, expected: &str) -> Result<String> {
    let printed = output(&mut command(cluster, line)).with_context(|| cluster.log_tail(30))?;
    ensure!(printed.contains(expected), "`{line}` did not print {expected:?}: {printed}");
    Ok(printed)
}

fn fails(cluster: &Cluster, line: &str, expected: &str) -> Result<()> {
    let result = command(cluster, line).output()?;
    ensure!(
        !result.status.success() && String::from_utf8_lossy(&result.stderr).contains(expected),
        "`{line}` must fail with {expected:?}: {result:?}"
    );
    Ok(())
}

fn join(node: &Cluster, plane: &Cluster, token_flags: &str, name: &str) -> Result<()> {
    let printed = succeeds(plane, &format!("token {token_flags}"), "oxikube join")?;
    let line = printed.lines().find_map(|line| line.split_once("oxikube join ")).context("a join command")?.1;
    succeeds(node, &format!("join {line} --node-name {name}"), "").map(drop)
}

fn eventually<T>(what: &str, check: impl FnMut() -> Result<T>) -> Result<T> {
    wait::until(Duration::from_secs(LIMIT_S), what, check)
}

fn worker_runs(plane: &Cluster, pod: &str) -> Result<()> {
    plane.apply(&manifests::sleeper(pod, "  nodeName: worker"))?;
    plane.wait_ready(pod, LIMIT_S)
}

fn has_secret(plane: &Cluster) -> Result<()> {
    plane.wait_value(&["secret", "kept"], "{.data.a}", "Yg==", 0)
}

/// Upstream's etcdctl, with the flags from kubeadm's documentation.
fn etcdctl(cluster: &Cluster, pki: &str, line: &str) -> Result<String> {
    let tls =
        format!("--cacert={pki}/etcd/ca.crt --cert={pki}/etcd/server.crt --key={pki}/etcd/server.key --endpoints=https://127.0.0.1:2379");
    output(cluster.host.command("etcdctl").args(tls.split(' ')).arg("--dial-timeout=30s").args(line.split(' ')))
}

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let (plane, worker, other) = (host(binary, &lans, 1)?, host(binary, &lans, 2)?, host(binary, &lans, 3)?);
    let bucket = s3::Server::start(&other)?;
    let encryption = path(&plane, "config/encryption.yaml");
    pki::files::write(encryption.as_ref(), ENCRYPTION.as_bytes(), 0o600)?;
    plane.start(&[&format!("--kube-apiserver-arg=encryption-provider-config={encryption}"), "--node-ip", plane.host.address()])?;
    plane.kubectl(&["create", "secret", "generic", "kept", "--from-literal=a=b"])?;
    plane.apply(DATABASE)?;
    join(&worker, &plane, "", "worker")?;
    plane.wait_ready("database", LIMIT_S)?;
    plane.exec("database", &["sh", "-c", "echo rows >/data/table && chown 70:71 /data/table"])?;
    etcdctl_works(&plane).context("etcdctl")?;
    let file = path(&other, "backup.tar.gz");
    succeeds(&plane, &format!("backup save {file}"), "volumes are not included")?;
    refusals_change_nothing(&plane, &worker, &file).context("refusals")?;
    in_place(&plane, &worker, &file).context("restoring in place")?;
    on_an_empty_host(&plane).context("restoring on an empty host")?;
    let source = match &bucket {
        Some(bucket) => bucket.check(&plane).context("S3")?,
        None => file,
    };
    plane.down()?;
    at_another_address(&other, &worker, &source).context("restoring at another address")?;
    worker.down().and(other.down()).map(drop)
}

fn etcdctl_works(plane: &Cluster) -> Result<()> {
    let run = |line: &str| etcdctl(plane, &path(plane, "config/pki"), line);
    run("endpoint health --cluster")?;
    ensure!(run("member remove 1").is_err_and(|error| format!("{error:#}").contains("standalone")));
    ensure!(run("member list")?.contains("started, node-1"));
    ensure!(run("get /registry/secrets/default/kept")?.contains("k8s:enc:aescbc:v1:one"));
    run(&format!("snapshot save {}", path(plane, "etcd.db")))?;
    succeeds(plane, &format!("backup restore {} --force --dry-run", path(plane, "etcd.db")), "This is an etcd snapshot")?;
    let anonymous = output(plane.host.command("curl").args(["-skf", "https://127.0.0.1:2379/version"]));
    ensure!(
        anonymous.is_err() && plane.host.path("run/datastore").metadata()?.mode() & 0o777 == 0o700,
        "the datastore is open to local users"
    );
    Ok(())
}

fn refusals_change_nothing(plane: &Cluster, worker: &Cluster, file: &str) -> Result<()> {
    let (pid, bytes, damaged) = (plane.pid()?, fs::read(file)?, path(plane, "damaged"));
    ensure!(fs::metadata(file)?.mode() & 0o777 == 0o600);
    succeeds(plane, &format!("backup verify {file}"), "intact")?;
    fails(plane, &format!("backup save {file}"), "already exists")?;
    fails(worker, "backup save", "is a worker")?;
    fails(plane, &format!("backup restore {file}"), "--force")?;
    fails(plane, "recover-quorum", "not an etcd member")?;
    fs::write(&damaged, &bytes[..bytes.len() - 1])?;
    fails(plane, &format!("backup restore {damaged} --force"), "damaged or incomplete")?;
    let other_key = path(plane, "other-key.yaml");
    fs::write(&other_key, ENCRYPTION.replace("name: one", "name: two"))?;
    fails(plane, &format!("backup restore {file} --force --kube-apiserver-arg=encryption-provider-config={other_key}"), "cannot decrypt")?;
    let _taken = plane.host.listen(7443)?;
    fails(plane, &format!("backup restore {file} --force --apiserver-bind-port 7443"), "port 7443 is in use")?;
    ensure!(plane.pid()? == pid && !plane.host.path("data/replaced").exists() && !plane.host.path("data/restore.tmp").exists());
    has_secret(plane)
}

fn in_place(plane: &Cluster, worker: &Cluster, file: &str) -> Result<()> {
    worker_runs(plane, "later")?;
    plane.kubectl(&["delete", "secret", "kept"])?;
    plane.exec("database", &["touch", "/same-container"])?;
    let later = |field: &str| plane.jsonpath(&["pod", "later"], &format!("{{.metadata.{field}}}"));
    let (revision, directory) = (later("resourceVersion")?, worker.host.path("data/kubelet/pods").join(later("uid")?));
    ensure!(directory.exists());
    succeeds(plane, &format!("backup restore {file} --force"), "The replaced data is kept")?;
    has_secret(plane)?;
    eventually("the pod keeps running", || plane.exec("database", &["ls", "/same-container"]))?;
    let watch =
        plane.kubectl_output(&["get", "--raw", &format!("/api/v1/pods?watch=1&timeoutSeconds=5&resourceVersion={revision}")], "")?;
    ensure!(format!("{watch:?}").contains("too old resource version"), "a watcher must relist: {watch:?}");
    eventually("the worker stops the pod that the backup does not have", || {
        if directory.exists() { bail!("it is still there") } else { Ok(()) }
    })
}

fn on_an_empty_host(plane: &Cluster) -> Result<()> {
    let [key, file, kubeconfig] = ["age.key", "backup.age", "old.conf"].map(|name| path(plane, name));
    output(Command::new("age-keygen").args(["-o", &key]))?;
    let recipient = output(Command::new("age-keygen").args(["-y", &key]))?;
    succeeds(plane, &format!("backup save {file} --backup-volumes --backup-recipient {recipient}"), "are included")?;
    let listed = output(Command::new("sh").args(["-c", "age -d -i $0 $1 | tar tz", &key, &file]))?;
    ensure!(listed.contains("etcd.db") && listed.contains("pki/ca.key"), "{listed}");
    fs::copy(plane.kubeconfig(), &kubeconfig)?;
    plane.down()?;
    fs::remove_dir_all(plane.host.path("config"))?;
    fails(plane, &format!("backup restore {file}"), "--identity")?;
    ensure!(!plane.host.path("data").exists(), "a failed restore leaves nothing behind");
    succeeds(plane, &format!("backup restore {file} --identity {key}"), "1 local-path volume")?;
    plane.kubectl(&["--kubeconfig", &kubeconfig, "get", "secret", "kept"])?;
    let table = eventually("the pod runs", || plane.exec("database", &["sh", "-c", "cat /data/table && stat -c %u:%g /data/table"]))?;
    ensure!(table.trim() == "rows\n70:71", "{table}");
    worker_runs(plane, "returned")
}

/// This host also has another program on etcd's port, and takes scheduled backups.
fn at_another_address(plane: &Cluster, worker: &Cluster, source: &str) -> Result<()> {
    let _other_etcd = plane.host.listen(2379)?;
    succeeds(plane, &format!("backup restore {source} --backup-interval 1s --backup-retention 2"), "Unsetting node-ip")?;
    has_secret(plane)?;
    let socket = format!("--endpoints=unix://{}", path(plane, "run/datastore/etcd.sock"));
    ensure!(output(plane.oxikube("etcdctl").args([&socket, "member", "list"]))?.contains("node-1"));
    // Locally, and in the bucket if there is one.
    let kept = if source.starts_with("s3://") { 4 } else { 2 };
    let scheduled = || {
        let listed = succeeds(plane, "backup list", "")?;
        let lines: Vec<&str> = listed.lines().filter(|line| line.contains("/scheduled_")).collect();
        ensure!(lines.len() == kept, "{listed}");
        Ok(lines[0].to_owned())
    };
    let oldest = eventually("scheduled backups", scheduled)?;
    join(worker, plane, "", "worker")?;
    worker_runs(plane, "moved")?;
    eventually("retention", || if scheduled()? == oldest { bail!("the oldest is still {oldest}") } else { Ok(()) })?;
    let status = command(plane, "status").output()?;
    ensure!(String::from_utf8_lossy(&status.stdout).contains("/scheduled_"), "{status:?}");
    Ok(())
}

fn status_has(node: &Cluster, expected: &str) -> Result<()> {
    eventually("the status", || {
        let status = String::from_utf8(command(node, "status").output()?.stdout)?;
        ensure!(status.contains(expected), "expected {expected:?} in:\n{status}");
        Ok(())
    })
}
