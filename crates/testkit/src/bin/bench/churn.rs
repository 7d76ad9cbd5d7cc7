//! Looks for leaks: creates, rolls and deletes applications with new names at a steady rate, on one real node and on simulated ones.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use testkit::host::output;
use testkit::{Cluster, wait};

use crate::memory::Memory;
use crate::{hollow, report};

const ROUND: Duration = Duration::from_secs(15);
const REPLICAS: usize = 30;
const MEASURES: [&str; 5] = ["anonymous MB", "descriptors", "disk MB", "files", "mounts"];

pub fn run(binary: &Path, minutes: u64) -> Result<()> {
    // With the default TTL of an hour, Events alone would grow for the whole run.
    let cluster = Cluster::up(binary, "churn", 4, &["--kube-apiserver-arg=event-ttl=5m"])?;
    let nodes = hollow::fleet(&cluster, 5)?;
    let (started, mut samples) = (wait::now(), Vec::new());
    while started.elapsed().as_secs() < minutes * 60 {
        let began = wait::now();
        round(&cluster, &format!("churn-{}", samples.len()))?;
        std::thread::sleep(ROUND.saturating_sub(began.elapsed()));
        let sample = sample(&cluster)?;
        if samples.len().is_multiple_of(8) {
            let values: Vec<_> = MEASURES.iter().zip(sample).map(|(name, value)| format!("{value:.0} {name}")).collect();
            println!("minute {}, round {}: {}", started.elapsed().as_secs() / 60, samples.len(), values.join(", "));
        }
        samples.push(sample);
    }
    // The first third fills caches and history. Compaction makes the rest a sawtooth, so peaks are compared.
    let third = samples.len() / 3;
    ensure!(third > 0, "the run was too short to compare");
    for (index, name) in MEASURES.iter().enumerate() {
        let peak = |part: &[[f64; 5]]| part.iter().map(|sample| sample[index]).fold(0.0, f64::max);
        let (before, after) = (peak(&samples[third..2 * third]), peak(&samples[2 * third..]));
        report(&format!("{name}: peak {before:.0}, then {after:.0}"), after / before, "times", 1.1, false);
    }
    drop(nodes);
    cluster.down().map(drop)
}

fn sample(cluster: &Cluster) -> Result<[f64; 5]> {
    let pid = cluster.pid()?;
    let usage = |unit: &str| -> Result<f64> {
        // du fails if a file disappears during the scan.
        let scan = || output(cluster.host.command("du").args(["-sx", unit]).arg(cluster.host.path("data")));
        Ok(wait::until(ROUND, "du", scan)?.split_whitespace().next().context("du prints a number")?.parse()?)
    };
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd"))?.count();
    let mounts = std::fs::read_to_string(format!("/proc/{pid}/mountinfo"))?.lines().count();
    Ok([Memory::of(pid)?.anonymous_mb, descriptors as f64, usage("-m")?, usage("--inodes")?, mounts as f64])
}

fn round(cluster: &Cluster, namespace: &str) -> Result<()> {
    let kubectl = |line: &str| cluster.kubectl(&["-n", namespace].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": application(namespace)});
    cluster.kubectl_with(&["-n", namespace, "create", "--validate=false", "-f", "-"], &objects.to_string())?;
    kubectl("wait --for=condition=Available deployment --all --timeout=180s")?;
    kubectl("rollout restart deployment/simulated")?;
    kubectl("exec deployment/real -- true")?;
    kubectl("logs deployment/real")?;
    kubectl("rollout status deployment/simulated --timeout=180s")?;
    kubectl(&format!("delete namespace {namespace} --timeout=180s")).map(drop)
}

fn application(namespace: &str) -> Vec<Value> {
    let deployment = |name: &str, replicas: usize, node: Option<&str>| {
        let container = json!({
            "name": "app", "image": "oxikube.io/busybox:1", "command": ["httpd", "-f"],
            "readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1}, "volumeMounts": [{"name": "config", "mountPath": "/config"}],
        });
        let volumes = json!([{"name": "config", "secret": {"secretName": "config"}}]);
        let pod = json!({"nodeName": node, "terminationGracePeriodSeconds": 1, "containers": [container], "volumes": volumes});
        let labels = json!({"app": namespace, "tier": name});
        let spec =
            json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec})
    };
    vec![
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}),
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "config"}, "stringData": {"name": namespace}}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "app"}, "spec": {"selector": {"app": namespace}, "ports": [{"port": 80}]}}),
        deployment("simulated", REPLICAS, None),
        deployment("real", 1, Some("node-1")),
    ]
}
