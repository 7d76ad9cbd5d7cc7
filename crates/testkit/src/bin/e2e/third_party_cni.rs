//! `oxikube up --network=none`: a DaemonSet of others, made as those of Flannel and Calico are, brings the pods' network.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use testkit::host::{output, run as done};
use testkit::{Cluster, TestHost, wait};

use crate::manifests;

/// What both ask of a node: its network, folders of the runtime, a lock file that may be missing, rights, mounts that others see. Our plugin under another name plays theirs.
const ALIEN: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: {name: alien, namespace: kube-system}
data:
  alien: |
    #!/bin/sh
    [ "$CNI_COMMAND" = DEL ] && [ -e STATE/away ] && exit 1
    exec BINARY
  conf.json: |
    {"cniVersion": "1.0.0", "name": "alien", "plugins": [{"type": "alien", "bridge": "alien0", "subnets": ["RANGE"], "dataDir": "STATE"}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: alien, namespace: kube-system}
spec:
  selector: {matchLabels: {app: alien}}
  template:
    metadata: {labels: {app: alien}}
    spec:
      hostNetwork: true
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 0
      tolerations: [{operator: Exists, effect: NoSchedule}]
      initContainers:
      - name: install
        image: oxikube.io/busybox:1
        command: [sh, -ec, "cp -f /conf/alien /opt/cni/bin/alien; chmod 755 /opt/cni/bin/alien; cp -f /conf/conf.json /etc/cni/net.d/10-alien.conflist"]
        volumeMounts:
        - {name: conf, mountPath: /conf}
        - {name: plugins, mountPath: /opt/cni/bin}
        - {name: networks, mountPath: /etc/cni/net.d}
      - name: mount
        image: oxikube.io/busybox:1
        command: ["true"]
        securityContext: {privileged: true}
        volumeMounts: [{name: sys-fs, mountPath: /sys/fs, mountPropagation: Bidirectional}]
      containers:
      - name: alien
        image: oxikube.io/busybox:1
        command: [sleep, infinity]
        securityContext: {capabilities: {add: [NET_ADMIN, NET_RAW]}}
        volumeMounts:
        - {name: run, mountPath: /run/alien}
        - {name: lock, mountPath: /run/xtables.lock}
      volumes:
      - {name: conf, configMap: {name: alien}}
      - {name: plugins, hostPath: {path: /opt/cni/bin}}
      - {name: networks, hostPath: {path: /etc/cni/net.d}}
      - {name: sys-fs, hostPath: {path: /sys/fs, type: DirectoryOrCreate}}
      - {name: run, hostPath: {path: /opt/run/alien, type: DirectoryOrCreate}}
      - {name: lock, hostPath: {path: /opt/xtables.lock, type: FileOrCreate}}
"#;

pub fn run(binary: &Path) -> Result<()> {
    let host = TestHost::new("hand", 9)?;
    // Folders of its own in the places of the machine's.
    let places = "mount --make-rshared /; mkdir -p /etc/cni; mount -t tmpfs cni /etc/cni; mount -t tmpfs opt /opt";
    done(host.command("sh").args(["-ec", places]))?;
    let cluster = Cluster::on(host, binary);
    let told = cluster.start(&["--network=none"])?;
    ensure!(told.contains("The node becomes Ready when a pod network is installed") && !told.contains("node Ready"), "{told}");
    a_network_of_others(&cluster).with_context(|| cluster.log_tail(30))?;
    workloads_keep_the_dns_of_the_nodes(&cluster).with_context(|| cluster.log_tail(30))?;
    let shown = |folder: &str| output(cluster.host.command("ls").arg(folder));
    ensure!(shown("/opt/cni/bin")?.contains("loopback"), "what others call and do not bring is lent");
    // As plugins that ask the API server.
    done(cluster.host.command("touch").arg(cluster.host.path("alien/away")))?;
    cluster.down()?;
    ensure!(
        shown("/opt/cni/bin")?.trim() == "alien" && shown("/etc/cni/net.d")?.trim() == "10-alien.conflist",
        "down takes only what is ours"
    );
    ensure!(output(cluster.host.command("ip").args(["link", "show", "alien0"])).is_ok(), "their bridge stays");
    Ok(())
}

fn a_network_of_others(cluster: &Cluster) -> Result<()> {
    cluster.wait_value(&["node", "node-1"], "{.spec.podCIDR}", "10.244.0.0/24", 10)?;
    let state = cluster.host.path("alien").display().to_string();
    let binary = cluster.binary().display().to_string();
    cluster.apply(&ALIEN.replace("STATE", &state).replace("BINARY", &binary).replace("RANGE", "10.244.0.0/24"))?;
    cluster.wait_value(&["node", "node-1"], "{.status.conditions[?(@.type==\"Ready\")].status}", "True", 60)?;
    cluster.apply(manifests::HELLO)?;
    cluster.kubectl(&["rollout", "status", "deployment/hello", "--timeout=60s"])?;
    let tables = output(cluster.host.command("nft").args(["list", "tables"]))?;
    ensure!(!tables.contains("oxikube-network") && !tables.contains("oxikube-policy"), "no network of ours: {tables}");
    ensure!(output(cluster.host.command("ip").args(["link", "show", "oxi0"])).is_err(), "no bridge of ours");
    cluster.apply(&manifests::sleeper("client", ""))?;
    cluster.wait_ready("client", 30)?;
    // The plugin's "allow DNS" policies need labelled pods on its network, on port 53.
    cluster.wait_value(&["-nkube-system", "pods", "-lk8s-app=kube-dns"], "{.items[*].status.phase}", "Running", 240)?;
    let server = cluster.jsonpath(&["-nkube-system", "pods", "-lk8s-app=kube-dns"], "{.items[0].status.podIP}:53")?;
    let slices = ["-nkube-system", "endpointslices", "-lkubernetes.io/service-name=kube-dns"];
    cluster.wait_value(&slices, "{..addresses[*]}:{..ports[0].port}", &server, 120)?;
    cluster.exec("client", &["nslookup", "-type=a", "hello.default.svc.cluster.local", &server])?;
    wait::until(Duration::from_secs(60), "a Service answers by its name", || {
        let page = cluster.exec("client", &["timeout", "3", "wget", "-q", "-O-", "http://hello/"])?;
        ensure!(page.starts_with("hello-"), "{page}");
        Ok(())
    })
}

/// Without the DaemonSet, the cluster is like one of 0.3.0, whose policies can only have allowed the nodes' DNS port.
fn workloads_keep_the_dns_of_the_nodes(cluster: &Cluster) -> Result<()> {
    let slices = ["-nkube-system", "endpointslices", "-lkubernetes.io/service-name=kube-dns"];
    cluster.kubectl(&["-nkube-system", "delete", "daemonset/oxikube-dns"])?;
    for verbosity in ["v=1", "v=2"] {
        cluster.start(&["--kubelet-arg", verbosity])?;
        cluster.wait_value(&["-nkube-system", "daemonset/oxikube-dns"], "{.spec.template.spec.nodeSelector.*}", "true", 30)?;
        cluster.wait_value(&slices, "{..ports[0].port}", "10053", 60)?;
    }
    cluster.kubectl(&[
        "-nkube-system",
        "patch",
        "daemonset/oxikube-dns",
        "-p",
        r#"{"spec":{"template":{"spec":{"nodeSelector":null}}}}"#,
    ])?;
    cluster.wait_value(&slices, "{..ports[0].port}", "53", 120)
}
