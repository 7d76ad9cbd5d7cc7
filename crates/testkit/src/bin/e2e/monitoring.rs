//! A real Prometheus, configured as in docs/monitoring.md, scrapes every component of a control plane. Add-ons find or replace them.

mod replacements;
mod selectors;

use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use testkit::host::output;
use testkit::{Cluster, TestHost, wait};

const MANUAL: &str = include_str!("../../../../../docs/monitoring.md");
const LIMIT: Duration = Duration::from_secs(90);

struct Prometheus(Child);

impl Drop for Prometheus {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

pub fn run(binary: &Path) -> Result<()> {
    let cluster = Cluster::on(TestHost::new("prom", 31)?, binary);
    let taken = [cluster.host.listen(10259)?, cluster.host.listen(2381)?];
    cluster.start(&[])?;
    let status = || output(cluster.oxikube("status").args(cluster.place()));
    let text = status()?;
    ensure!(text.contains("10259 is in use") && text.contains("2381 is in use"), "{text}");
    drop(taken);

    let prometheus = start_prometheus(&cluster)?;
    cluster.apply(&crate::manifests::sleeper("measured", ""))?;
    for query in [
        "sum(up) == 7",
        "apiserver_request_total",
        "scheduler_schedule_attempts_total{result='scheduled'} > 0",
        "workqueue_work_duration_seconds_count{job='kube-controller-manager'} > 0",
        "kubeproxy_sync_proxy_rules_duration_seconds_count > 0",
        "etcd_server_has_leader == 1",
        "etcd_disk_wal_fsync_duration_seconds_count > 0",
        "sum(leader_election_master_status) == 2",
    ] {
        let has_result = || {
            let response = curl(&cluster, &["http://127.0.0.1:9090/api/v1/query", "--data-urlencode", &format!("query={query}")])?;
            ensure!(serde_json::from_str::<Value>(&response)?["data"]["result"][0].is_object(), "{response}");
            Ok(())
        };
        wait::until(LIMIT, query, has_result)
            .with_context(|| curl(&cluster, &["http://127.0.0.1:9090/api/v1/targets"]).unwrap_or_default())?;
    }
    ensure!(!status()?.contains("is in use"), "the warnings outlive their cause");
    drop(prometheus);
    access_is_restricted(&cluster)?;
    selectors::run(&cluster)?;
    replacements::run(&cluster).with_context(|| cluster.log_tail(20))?;
    // Each crash doubles the time until the restart.
    wait::until(LIMIT, "the scrape of a crashing scheduler fails", || {
        crate::supervision::inject_panic(&cluster, "kube-scheduler")?;
        ensure!(
            with_certificate(&cluster, "apiserver-kubelet-client", "https://127.0.0.1:10259/metrics")?
                .starts_with("metrics are unavailable")
        );
        Ok(())
    })?;
    cluster.down().map(drop)
}

fn start_prometheus(cluster: &Cluster) -> Result<Prometheus> {
    cluster.kubectl(&["-n", "kube-system", "create", "serviceaccount", "prometheus"])?;
    cluster.kubectl(&[
        "create",
        "clusterrolebinding",
        "prometheus",
        "--clusterrole=system:monitoring",
        "--serviceaccount=kube-system:prometheus",
    ])?;
    std::fs::write(cluster.host.path("oxikube.token"), cluster.kubectl(&["-n", "kube-system", "create", "token", "prometheus"])?)?;
    std::fs::copy(cluster.host.path("config/pki/ca.crt"), cluster.host.path("oxikube-ca.crt"))?;
    let jobs = MANUAL.split("```").find_map(|block| block.strip_prefix("yaml")).context("the manual has no configuration")?;
    let config = format!("global: {{scrape_interval: 3s}}{}", jobs.replace("192.0.2.1", cluster.host.address()));
    std::fs::write(cluster.host.path("prometheus.yml"), config)?;
    let mut command = cluster.host.command("prometheus");
    command.arg("--config.file").arg(cluster.host.path("prometheus.yml")).arg("--storage.tsdb.path").arg(cluster.host.path("tsdb"));
    Ok(Prometheus(command.args(["--web.listen-address=127.0.0.1:9090", "--log.level=error"]).stdout(Stdio::null()).spawn()?))
}

fn curl(cluster: &Cluster, arguments: &[&str]) -> Result<String> {
    output(cluster.host.command("curl").args(["-sSk", "-m", "30", "--noproxy", "*"]).args(arguments))
}

fn with_certificate(cluster: &Cluster, name: &str, url: &str) -> Result<String> {
    let file = |extension: &str| cluster.host.path(&format!("config/pki/{name}.{extension}")).display().to_string();
    curl(cluster, &["--cert", &file("crt"), "--key", &file("key"), url])
}

fn access_is_restricted(cluster: &Cluster) -> Result<()> {
    let tenant = cluster.kubectl(&["create", "token", "default"])?;
    for url in ["https://127.0.0.1:10257/metrics", "https://127.0.0.1:10259/metrics"] {
        ensure!(curl(cluster, &[url])? == "Forbidden");
        ensure!(curl(cluster, &[url, "--oauth2-bearer", tenant.trim()])? == "Forbidden");
        ensure!(with_certificate(cluster, "front-proxy-client", url)? == "Unauthorized");
        ensure!(with_certificate(cluster, "apiserver-kubelet-client", url)?.contains("leader_election_master_status"));
    }
    ensure!(curl(cluster, &["-d", r#"{"key": "YQ=="}"#, "http://127.0.0.1:2381/v3/kv/range"])?.contains("404"));
    for port in [10257, 10259, 10249, 2381] {
        ensure!(std::net::TcpStream::connect((cluster.host.address(), port)).is_err(), "port {port} is open to the LAN");
    }
    Ok(())
}

/// Followers serve metrics too, and exactly one control plane reports that it leads.
pub fn on_every_control_plane(planes: &[&Cluster]) -> Result<()> {
    for url in ["https://127.0.0.1:10257/metrics", "https://127.0.0.1:10259/metrics"] {
        wait::until(LIMIT, "one leader is reported", || {
            let mut leaders = 0;
            for plane in planes {
                let page = with_certificate(plane, "apiserver-kubelet-client", url)?;
                let gauge = page.lines().find(|line| line.starts_with("leader_election_master_status")).with_context(|| page.clone())?;
                leaders += usize::from(gauge.ends_with(" 1"));
            }
            ensure!(leaders == 1, "{leaders} leaders");
            Ok(())
        })?;
    }
    for plane in planes {
        ensure!(curl(plane, &["http://127.0.0.1:2381/metrics"])?.contains("etcd_network_peer_sent_bytes_total{"));
    }
    Ok(())
}
