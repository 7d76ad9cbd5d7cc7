//! What users bring to a cluster: k3s' configuration files, objects named like our defaults, and workloads that echo their Secrets.

mod defaults;
mod secrets;

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::json;
use testkit::host::fails_with;
use testkit::lan::Lans;
use testkit::{Cluster, TestHost};

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let cluster = Cluster::on(TestHost::on_lan("inp", &lans, 0, 1)?, binary);
    cluster.start(&["--ingress", "-v=4"])?;
    let parts = [secrets::run, defaults::run, k3s_files, defaults::stay_replaced];
    let failures: Vec<String> = parts.iter().filter_map(|part| part(&cluster).err()).map(|error| format!("{error:#}")).collect();
    cluster.down()?;
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

fn write(cluster: &Cluster, name: &str, text: &str) -> Result<()> {
    Ok(pki::files::write(&cluster.host.path(name), text.as_bytes(), 0o600)?)
}

fn k3s_files(cluster: &Cluster) -> Result<()> {
    let earlier = cluster.kubectl(&["create", "token", "default"])?;
    let drop_in = "config/config.yaml.d/10.yaml";
    write(cluster, "config/config.yaml", "# k3s\rwrite-kubeconfig-mode: 644\rdisable: [traefik]\rnode-label: [a=1]\ringress: 'true'\r")?;
    write(cluster, drop_in, "selinux: true\ndocker: true\n")?;
    fails_with(cluster.start(&[]), "10.yaml:2: k3s' docker is not supported")?;
    write(cluster, drop_in, "node-label+: [b=2]\nkube-apiserver-arg: [service-account-issuer=https://issuer.test]\n")?;
    let printed = cluster.start(&["--node-label=b=3"])?;
    ensure!(printed.contains("write-kubeconfig-mode has no effect"), "{printed}");
    cluster.wait_value(&["node", "node-1"], "{.metadata.labels.a}{.metadata.labels.b}", "13", 60)?;
    ensure!(cluster.start(&[])?.contains("already running"), "the flag was not saved");
    ensure!(cluster.kubectl(&["get", "--raw", "/.well-known/openid-configuration"])?.contains("\"https://issuer.test\""));
    for token in [earlier, cluster.kubectl(&["create", "token", "default"])?] {
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token.trim()}});
        let status = cluster.kubectl_with(&["create", "--validate=false", "-f", "-", "-o", "jsonpath={.status}"], &review.to_string())?;
        ensure!(status.contains("\"authenticated\":true"), "{status}");
    }
    Ok(())
}
