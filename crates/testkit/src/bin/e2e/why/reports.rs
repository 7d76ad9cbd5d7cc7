//! What `why` says beyond the cause: rollouts, changes, permissions, exit codes, `status` and the support bundle.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use testkit::host::{fails_with, output};
use testkit::{Cluster, wait};

use super::breakages::{app, service, workload};
use super::case::object;
use super::{LIMIT, shell, why};

/// The start of each value that must never be printed, in plain text and in base64.
const SECRETS: [&str; 2] = ["hunter", "aHVudGVy"];

fn create(cluster: &Cluster, namespace: &str, objects: &[String]) -> Result<String> {
    let manifest = object("Namespace", namespace, "") + &objects.concat();
    cluster.apply(&manifest.replace("NAMESPACE", namespace))?;
    shell(cluster, namespace, "k rollout status deploy/app --timeout=300s")
}

/// Waits for an answer. A leak in any answer fails at once.
fn expect(cluster: &Cluster, arguments: &str, code: i32, phrases: &[&str]) -> Result<()> {
    let leaks = |text: &str| SECRETS.iter().any(|secret| text.contains(secret));
    let text = wait::until(LIMIT / 4, &format!("why {arguments} exits with {code} and says {phrases:?}"), || {
        let (actual, text) = why(cluster, arguments)?;
        ensure!(leaks(&text) || (actual == code && phrases.iter().all(|phrase| text.contains(phrase))), "exit code {actual}: {text}");
        Ok(text)
    })?;
    ensure!(!leaks(&text), "a Secret value is printed: {text}");
    Ok(())
}

pub fn rollout_has_no_findings(cluster: &Cluster) -> Result<()> {
    let slow = "command: [sh, -c, 'sleep 2; exec httpd -f -p 80'], readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}";
    create(cluster, "rollout", &[workload("Deployment", "replicas: 2", "", slow), service("app", "80")])?;
    expect(cluster, "-A", 0, &["No problems found"])?;
    shell(cluster, "rollout", "k set env deploy/app VERSION=2")?;
    let mut answers = Vec::new();
    wait::closely(LIMIT, "the rollout completes", || {
        answers.push(why(cluster, "-A")?);
        shell(cluster, "rollout", "k rollout status deploy/app --watch=false | grep successfully")
    })?;
    ensure!(answers.iter().all(|(code, _)| *code == 0), "findings during a healthy rollout: {answers:?}");
    ensure!(answers.iter().any(|(_, text)| text.contains("In progress")), "the rollout was never observed: {answers:?}");
    Ok(())
}

pub fn changes_and_permissions(cluster: &Cluster) -> Result<()> {
    shell(
        cluster,
        "rollout",
        r#"k patch svc app --field-manager=alice -p '{"spec":{"selector":{"app":"ap"}}}'; k annotate svc app later=1"#,
    )?;
    expect(cluster, "-n rollout svc/app", 1, &["by alice", "- spec.selector.app: app", "+ spec.selector.app: ap"])?;
    shell(cluster, "rollout", "k set image deploy/app main=localhost/app::3 --field-manager=bob")?;
    expect(
        cluster,
        "-n rollout deploy/app",
        1,
        &["by bob", "- spec.template.spec.containers[main].image: oxikube.io/busybox:1", "--to-revision=2"],
    )?;

    let login =
        "command: [sh, -c, 'echo login with $PASSWORD; [ ${#PASSWORD} = 7 ] && sleep infinity'], envFrom: [{secretRef: {name: db}}]";
    create(cluster, "login", &[object("Secret", "db", "stringData: {PASSWORD: hunter2}"), app("", login)])?;
    shell(cluster, "login", "k create rolebinding viewer --clusterrole=view --user=viewer")?;
    expect(cluster, "-n login --as=viewer deploy/app", 0, &["No problems found"])?;
    let variable = r#"{"name":"A","valueFrom":{"secretKeyRef":{"name":"db","key":"token"}}}"#;
    let patch = format!(r#"[{{"op":"add","path":"/spec/template/spec/containers/0/env","value":[{variable}]}}]"#);
    shell(cluster, "login", &format!("k patch deploy app --type=json -p '{patch}'"))?;
    expect(cluster, "-n login", 1, &["Secret/db has no key", "secretKeyRef.key: token", "rollout undo"])?;
    // Timestamps have a resolution of one second.
    shell(cluster, "login", "k rollout undo deploy/app; k rollout status deploy/app --timeout=300s; sleep 1")?;
    shell(cluster, "login", r#"k patch secret db --field-manager=carol -p '{"stringData":{"PASSWORD":"hunter42"}}'; k delete pods --all"#)?;
    expect(cluster, "-n login", 1, &["login with <hidden>", "Secret/db at", "by carol", "+ data.PASSWORD: <hidden>"])?;
    expect(cluster, "-n login --as=viewer", 1, &["exits with code 1", "withheld", "Could not read Secret/db"])?;
    expect(cluster, "-n login --as=nobody", 2, &["Could not read Pod objects", "incomplete"])?;
    for (arguments, error) in [
        ("deploy/absent", "not found"),
        ("-n absent", "Namespace/absent not found"),
        ("gadget/a", "resource type"),
        ("--bogus", "unknown flag"),
        ("-o yaml", "invalid output format"),
        ("--from a", "--to"),
        ("--from a --to b", ":PORT"),
    ] {
        expect(cluster, arguments, 2, &[error])?;
    }
    Ok(())
}

fn bundle(cluster: &Cluster, name: &str) -> Result<String> {
    let path = cluster.host.path(name);
    output(cluster.oxikube("support-bundle").args(cluster.place()).arg(&path))?;
    ensure!(path.metadata()?.permissions().mode() & 0o777 == 0o600, "the bundle is readable by others");
    output(cluster.host.command("tar").arg("-xzOf").arg(&path))
}

pub fn status_and_bundle(cluster: &Cluster) -> Result<()> {
    let finding = "The selector of Service/app matches no pod";
    wait::until(LIMIT / 4, "status warns, and exits with 0", || {
        let status = output(cluster.oxikube("status").args(cluster.place()))?;
        ensure!(status.contains(finding), "{status}");
        Ok(())
    })?;
    std::os::unix::fs::symlink(cluster.binary(), cluster.host.path("kubectl-why"))?;
    fails_with(shell(cluster, "rollout", "PATH=$HOME:$PATH kubectl why -n rollout svc/app"), finding)?;

    let credentials = r#"2026-01-01T00:00:00Z WARN test: planted http://user:hunter2@proxy abcdef.hunter0123456789 password="a hunter2" {"token":"hunter2"} Bearer hunter2345 eyJa.hunter.c"#;
    shell(cluster, "default", &format!("echo '{credentials}' >>data/oxikube.log; echo containerd: runtime-line >>data/containerd.log"))?;
    let content = bundle(cluster, "running.tar.gz")?;
    for wanted in [finding, "SelectorMismatch", "max-pods=200", "planted", "runtime-line", "\"components\""] {
        ensure!(content.contains(wanted), "the bundle lacks {wanted:?}");
    }
    for unwanted in SECRETS.iter().chain(&["PRIVATE KEY", "client-key-data", "login with"]) {
        ensure!(!content.contains(unwanted), "the bundle contains {unwanted:?}");
    }
    fails_with(bundle(cluster, "running.tar.gz"), "already exists")
}

pub fn without_a_server(cluster: &Cluster) -> Result<()> {
    expect(cluster, "-A", 2, &["refused"])?;
    ensure!(bundle(cluster, "stopped.tar.gz")?.contains("not running"), "the bundle lacks the status of a stopped node");
    Ok(())
}
