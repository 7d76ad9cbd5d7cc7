//! A node on a host with an empty /etc, and with only the programs that docs/requirements.md lists on PATH.

use std::path::Path;

use anyhow::{Result, ensure};
use testkit::host::{fails_with, output};
use testkit::lan::Lans;
use testkit::{Cluster, TestHost};

const STRIP: &str = r#"
mkdir "$0"
for program in containerd containerd-shim-runc-v2 ctr runc nft busybox; do ln -s "$(realpath "$(command -v $program)")" "$0/$program"; done
mount -t tmpfs -o mode=755 etc /etc
"#;

/// An nft that cannot load the network policy table, without which no pod starts.
const BROKEN_NFT: &str = r#"
cd "$0" && mv nft working
printf '#!/bin/sh\ncase "$*" in *icmpv6*) echo "no such protocol" >&2; exit 1; esac\nexec working "$@"\n' >nft && chmod +x nft
"#;

const OBJECTS: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec: {podSelector: {}, ingress: [{ports: [{port: 80}, {port: 80, protocol: UDP}, {port: 80, protocol: SCTP}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 0
  containers: [{name: c, image: 'oxikube.io/busybox:1', command: [httpd, -f, -h, /etc], ports: [{containerPort: 80, hostPort: 8080}]}]
---
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  hostNetwork: true
  dnsPolicy: ClusterFirstWithHostNet
  restartPolicy: Never
  containers: [{name: c, image: 'oxikube.io/busybox:1', command: [sh, -c, 'until wget -qO- web/hosts 127.0.0.1:8080/hosts; do sleep 1; done']}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
";

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let cluster = Cluster::on(TestHost::on_lan("bare", &lans, 0, 1)?, binary);
    let programs = cluster.host.path("programs");
    let shell = |script| output(cluster.host.command("sh").args(["-ec", script]).arg(&programs));
    let path = format!("PATH={}", programs.display());
    let oxikube = |command| output(cluster.host.command("env").arg(&path).arg(binary).arg(command).args(cluster.place()));
    shell(STRIP)?;
    fails_with(oxikube("up"), "/etc/hosts does not exist")?;
    shell("touch /etc/hosts")?;
    fails_with(oxikube("up"), "/etc/resolv.conf does not exist")?;
    shell("touch /etc/resolv.conf")?;
    oxikube("up")?;
    cluster.apply(OBJECTS)?;
    let done = cluster.wait_value(&["pod/client"], "{.status.phase}", "Succeeded", 120);
    ensure!(done.is_ok(), "{}\n{}", cluster.kubectl(&["get", "events"])?, cluster.log_tail(20));
    oxikube("down")?;
    shell(BROKEN_NFT)?;
    fails_with(oxikube("up"), "--disable network-policy")
}
