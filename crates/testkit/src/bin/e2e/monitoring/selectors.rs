//! The Services of kube-prometheus, its chart and node-local-dns get endpoints that respond, with the metrics that upstream declares stable.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use testkit::host::output;
use testkit::{Cluster, wait};

use super::{LIMIT, curl};

const CRD: &str = "servicemonitors.monitoring.coreos.com";
const WORKLOADS: &str = "
apiVersion: batch/v1
kind: Job
metadata: {name: counted}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: 'oxikube.io/busybox:1', command: ['true']}]}}}
---
apiVersion: v1
kind: Pod
metadata: {name: large}
spec: {containers: [{name: a, image: none, resources: {limits: {cpu: 5000}}}]}
";
const MANAGER: &[&str] = &[
    "cronjob_controller_job_creation_skew_duration_seconds_count",
    r#"job_controller_job_pods_finished_total{completion_mode="NonIndexed",result="succeeded"} 1"#,
    r#"job_controller_job_sync_duration_seconds_count{action="tracking""#,
    r#"job_controller_job_syncs_total{action="pods_created""#,
    r#"job_controller_jobs_finished_total{completion_mode="NonIndexed",reason="CompletionsReached",result="succeeded"} 1"#,
    r#"node_collector_evictions_total{zone=""}"#,
    "workqueue_adds_total",
    "workqueue_queue_duration_seconds_bucket",
];
const SCHEDULER: &[&str] = &[
    r#"scheduler_framework_extension_point_duration_seconds_count{extension_point="Bind""#,
    r#"scheduler_queue_incoming_pods_total{event="ScheduleAttemptFailure",queue="unschedulable"}"#,
];
const RESOURCES: &[&str] = &["kube_pod_resource_limit", "kube_pod_resource_request", r#"unit="cores"} 5000"#];

pub fn service(name: &str, spec: Value) -> String {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "kube-system"}, "spec": spec}).to_string()
}

pub fn run(cluster: &Cluster) -> Result<()> {
    install(cluster)?;
    cluster.kubectl(&["create", "clusterrole", "resources", "--verb=get", "--non-resource-url=/metrics/resources"])?;
    cluster.kubectl(&[
        "create",
        "clusterrolebinding",
        "resources",
        "--clusterrole=resources",
        "--serviceaccount=kube-system:prometheus",
    ])?;
    let token = std::fs::read_to_string(cluster.host.path("oxikube.token"))?;
    for (service, scheme, port, path, expected) in [
        ("kube-controller-manager-prometheus-discovery", "https", 10257, "", MANAGER),
        ("kube-scheduler-prometheus-discovery", "https", 10259, "", SCHEDULER),
        ("kube-scheduler-prometheus-discovery", "https", 10259, "/resources", RESOURCES),
        ("etcd", "http", 2381, "", &["etcd_server_has_leader 1"]),
        ("kube-proxy", "http", 10249, "", &["kubeproxy_network_programming_duration_seconds_count", "go_goroutines"]),
        ("kube-dns", "http", 9153, "", &["coredns_dns_requests_total"]),
    ] {
        let (address, label) = (format!("{}:{port}", cluster.host.address()), format!("-lkubernetes.io/service-name={service}"));
        cluster.wait_value(
            &["-nkube-system", "endpointslices", &label],
            &format!("{{..addresses[*]}}:{{..ports[?(@.port=={port})].port}}"),
            &address,
            90,
        )?;
        cluster.wait_value(&["-nkube-system", "endpoints", service], "{..addresses[*].ip}", cluster.host.address(), 90)?;
        wait::until(LIMIT, service, || {
            let page = curl(cluster, &[&format!("{scheme}://{address}/metrics{path}"), "--oauth2-bearer", token.trim()])?;
            let missing: Vec<_> = expected.iter().filter(|text| !page.contains(**text)).collect();
            ensure!(missing.is_empty(), "{missing:?} in {page:.300}");
            Ok(())
        })?;
    }
    cluster.kubectl(&["delete", "pod/large", "job/counted", "--wait=false"])?;
    resolves(cluster, "kube-dns-upstream")?;
    output(cluster.oxikube("why").args(["-n", "kube-system", "service/etcd", "--kubeconfig"]).arg(cluster.kubeconfig()))?;
    access_is_restricted(cluster)
}

fn install(cluster: &Cluster) -> Result<()> {
    let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let names = json!({"kind": "ServiceMonitor", "plural": "servicemonitors"});
    let spec = json!({"group": "monitoring.coreos.com", "scope": "Namespaced", "names": names, "versions": [version]});
    let manifests = [
        WORKLOADS.to_owned(),
        json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": CRD}, "spec": spec})
            .to_string(),
        service("etcd", json!({"clusterIP": "None", "selector": {"component": "etcd"}, "ports": [{"port": 2381}]})),
        service("kube-proxy", json!({"clusterIP": "None", "selector": {"k8s-app": "kube-proxy"}, "ports": [{"port": 10249}]})),
        service("kube-dns-upstream", json!({"selector": {"k8s-app": "kube-dns"}, "ports": [{"port": 53, "protocol": "UDP"}]})),
    ];
    cluster.apply(&manifests.join("\n---\n")).map(drop)
}

pub fn resolves(cluster: &Cluster, service: &str) -> Result<()> {
    wait::until(LIMIT, &format!("{service} resolves names"), || {
        let server = cluster.jsonpath(&["-nkube-system", "service", service], "{.spec.clusterIP}")?;
        let response = cluster.exec("measured", &["nslookup", "-type=a", "kubernetes.default.svc.cluster.local", &server])?;
        ensure!(response.contains("Address: 10.96.0.1\n"), "{response}");
        Ok(())
    })
}

fn access_is_restricted(cluster: &Cluster) -> Result<()> {
    let (address, tenant) = (cluster.host.address(), cluster.kubectl(&["create", "token", "default"])?);
    for (scheme, port) in [("https", 10257), ("https", 10259), ("http", 10249), ("http", 2381)] {
        let url = format!("{scheme}://{address}:{port}/metrics");
        ensure!(curl(cluster, &[&url])? == "Forbidden");
        ensure!(curl(cluster, &[&url, "--oauth2-bearer", tenant.trim()])? == "Forbidden");
        ensure!(curl(cluster, &[&url, "--oauth2-bearer", "wrong"])? == "Unauthorized");
    }
    let url = format!("http://{address}:9153/metrics");
    cluster.exec("measured", &["wget", "-qO-", &url])?;
    let from_lan = output(std::process::Command::new("curl").args(["-sf", "-m", "30", "--noproxy", "*", &url]));
    ensure!(from_lan.is_err(), "DNS metrics are open to the LAN");
    cluster.kubectl(&["-nkube-system", "delete", "service/etcd", &format!("crd/{CRD}")])?;
    wait::until(LIMIT, "ports close when no Service selects them", || {
        ensure!([2381, 10259].iter().all(|port| std::net::TcpStream::connect((address, *port)).is_err()));
        Ok(())
    })
}
