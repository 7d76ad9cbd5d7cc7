//! One cluster has its clock corrected, rotates its keys, and is restored from a backup with the earlier ones: in place, then on a new host.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use testkit::Cluster;
use testkit::lan::Lans;

use super::copies::stops_because;
use super::{command, eventually, has_secret, host, join, path, succeeds, worker_runs};

const TOKEN_SECRET: &str = "apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata: {name: token, annotations: {kubernetes.io/service-account.name: default}}";

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let (plane, worker, spare) = (host(binary, &lans, 15)?, host(binary, &lans, 16)?, host(binary, &lans, 17)?);
    plane.host.set_clock_offset(400 * 86_400)?;
    plane.start(&["--secrets-encryption"])?;
    // Before the CA's validity: the daemon must survive this one.
    plane.host.set_clock_offset(-3650 * 86_400)?;
    std::thread::sleep(std::time::Duration::from_secs(2));
    plane.host.set_clock_offset(0)?;
    eventually("the node recovers from a first start in the future", || succeeds(&plane, "status", ""))?;
    join(&worker, &plane, "", "worker")?;
    plane.kubectl(&["create", "secret", "generic", "kept", "--from-literal=a=b"])?;
    worker_runs(&plane, "pod")?;
    let file = path(&spare, "backup");
    succeeds(&plane, &format!("backup save {file}"), "Saved")?;
    tokens_survive_until_revoked(&plane).context("rotating the service account key")?;
    succeeds(&plane, &format!("backup restore {file} --force"), "keeps its current CAs")?;
    has_secret(&plane)?;
    worker_runs(&plane, "in-place")?;
    plane.kill()?;
    on_a_new_host(&spare, &worker, &file).context("restoring the earlier CAs")?;
    the_replaced_host_returns(&spare, &worker, &plane).context("the replaced host returns")?;
    [worker, plane, spare].iter().try_for_each(|node| node.down().map(drop))
}

fn is_accepted(plane: &Cluster, token: &str) -> Result<bool> {
    let review = format!("apiVersion: authentication.k8s.io/v1\nkind: TokenReview\nspec: {{token: '{}'}}", token.trim());
    Ok(plane.kubectl_with(&["create", "--validate=false", "-f-", "-o=jsonpath={.status.authenticated}"], &review)? == "true")
}

fn valid_token(plane: &Cluster, read: &[&str]) -> Result<String> {
    eventually("a valid token", || {
        let token = plane.kubectl(read)?;
        is_accepted(plane, &token)?.then_some(token).context("it is rejected")
    })
}

fn pod_token(plane: &Cluster) -> Result<String> {
    valid_token(plane, &["exec", "pod", "--", "cat", "/var/run/secrets/kubernetes.io/serviceaccount/token"])
}

fn tokens_survive_until_revoked(plane: &Cluster) -> Result<()> {
    plane.apply(TOKEN_SECRET)?;
    let secret_token = || valid_token(plane, &["get", "secret", "token", "--template={{.data.token | base64decode}}"]);
    let tokens = [pod_token(plane)?, secret_token()?, valid_token(plane, &["create", "token", "default"])?];
    for (flag, expected) in [("", [true, true, false]), ("--revoke-tokens", [false; 3])] {
        succeeds(plane, &format!("certificate rotate-ca {flag}"), "The CAs are rotated")?;
        let accepted = tokens.iter().map(|token| is_accepted(plane, token)).collect::<Result<Vec<_>>>()?;
        ensure!(accepted == expected, "rotate-ca {flag}: the tokens of a pod, of a Secret and of neither are valid: {accepted:?}");
    }
    pod_token(plane).and(secret_token())?;
    // A control plane that joins now gets neither file.
    plane.kill()?;
    ["sa.keys.json", "secrets-encryption-keys.json"]
        .iter()
        .try_for_each(|name| fs::remove_file(plane.host.path("config/pki").join(name)))?;
    plane.start(&[])?;
    has_secret(plane)
}

fn on_a_new_host(plane: &Cluster, worker: &Cluster, file: &str) -> Result<()> {
    succeeds(plane, &format!("backup restore {file}"), "has not replaced")?;
    join(worker, plane, "", "worker")?;
    plane.kubectl(&["get", "--raw", "/api/v1/nodes/worker/proxy/healthz"])?;
    pod_token(plane)?;
    eventually("the cluster takes over once its workers have moved", || {
        let status = succeeds(plane, "status", "")?;
        ensure!(!status.contains("take-over"), "{status}");
        Ok(())
    })
}

/// The new control plane is down by then, so only the worker can notify the old one.
fn the_replaced_host_returns(old: &Cluster, worker: &Cluster, new: &Cluster) -> Result<()> {
    let file = path(old, "second-backup");
    succeeds(old, &format!("backup save {file}"), "Saved")?;
    old.kill()?;
    new.down()?;
    on_a_new_host(new, worker, &file)?;
    eventually("the worker knows", || {
        fs::read_to_string(worker.host.path("data/epoch.json"))?.find("\"notice\": \"").context("no notice")
    })?;
    new.kill()?;
    // It may be ready before the notice arrives.
    command(old, "up").output()?;
    stops_because(old, "superseded")
}
