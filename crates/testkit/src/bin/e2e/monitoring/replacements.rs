//! Built-in DNS and the metrics API step aside for objects like those of CoreDNS and metrics-server, and return afterwards.

use anyhow::{Result, ensure};
use serde_json::json;
use testkit::Cluster;

use super::selectors::{resolves, service};

const DNS_POD: &str = "
apiVersion: v1
kind: ServiceAccount
metadata: {name: coredns, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: 'system:coredns'}
---
apiVersion: v1
kind: Pod
metadata: {name: coredns, namespace: kube-system, labels: {k8s-app: kube-dns}}
spec: {terminationGracePeriodSeconds: 0, containers: [{name: a, image: 'oxikube.io/busybox:1', command: [sleep, infinity]}]}
";
const METRICS_SERVER: &str = "
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: 'system:aggregated-metrics-reader'}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.metrics.k8s.io}
spec: {group: metrics.k8s.io, version: v1beta1, groupPriorityMinimum: 100, versionPriority: 100, service: {name: own, namespace: default}}
";

pub fn run(cluster: &Cluster) -> Result<()> {
    let send = |verb, manifest: &str| cluster.kubectl_with(&[verb, "-f", "-"], manifest);
    let endpoints = |service: &str, expected: &str| {
        let label = format!("-lkubernetes.io/service-name={service}");
        cluster.wait_value(&["-nkube-system", "endpointslices", &label], "{..addresses[*]}", expected, 90)
    };
    send("create", DNS_POD)?;
    cluster.wait_value(&["-nkube-system", "pod/coredns"], "{.status.phase}", "Running", 90)?;
    let pod = cluster.jsonpath(&["-nkube-system", "pod/coredns"], "{.status.podIP}")?;
    endpoints("kube-dns", &pod)?;
    endpoints("kube-dns-upstream", &pod)?;

    let own = service(
        "kube-dns",
        json!({"clusterIP": "10.96.0.10", "selector": {"k8s-app": "kube-dns"}, "ports": [{"name": "own", "port": 53}]}),
    );
    send("create", &own)?;
    cluster.kill()?;
    cluster.start(&[])?;
    let ports = cluster.jsonpath(&["-nkube-system", "service/kube-dns"], "{.spec.ports[*].name}")?;
    ensure!(ports == "own", "a restart changed the user's Service: {ports}");
    endpoints("kube-dns", &pod)?;
    send("delete", &format!("{DNS_POD}---\n{own}"))?;
    endpoints("kube-dns", cluster.host.address())?;
    resolves(cluster, "kube-dns")?;

    for (verb, reason) in [("create", "ServiceNotFound"), ("delete", "Local")] {
        send(verb, METRICS_SERVER)?;
        cluster.wait_value(&["apiservice/v1beta1.metrics.k8s.io"], "{.status.conditions[0].reason}", reason, 90)?;
    }
    Ok(())
}
