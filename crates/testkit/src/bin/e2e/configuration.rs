//! One node through its life: settings that persist, change and roll back, failing components, and a datastore that goes missing.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use testkit::host::{fails_with, output};
use testkit::{Cluster, TestHost};

use crate::{at_rest, manifests, supervision};

const FILE: &str = "# Written by the operator.
node-label: [tier=gold]
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
maxPods: 42
";
const CONTAINER: &str = "{.status.containerStatuses[0].containerID} {.status.containerStatuses[0].restartCount}";

pub fn run(binary: &Path) -> Result<()> {
    let cluster = Cluster::on(TestHost::new("conf", 40)?, binary);
    let encryption = at_rest::flag(&cluster, at_rest::KEY)?;
    fs::write(cluster.host.path("config/config.yaml"), FILE)?;
    cluster.start(&[&encryption])?;
    cluster.apply(&manifests::sleeper("steady", ""))?;
    cluster.wait_ready("steady", 60)?;
    let container = cluster.jsonpath(&["pod", "steady"], CONTAINER)?;
    a_crash_keeps_encryption(&cluster).context("restart after a crash")?;
    supervision::every_component_is_restarted(&cluster).with_context(|| cluster.log_tail(30))?;
    changes_are_applied(&cluster).context("reconfiguration")?;
    bad_changes_are_refused_or_rolled_back(&cluster).context("bad configuration")?;
    cluster.exec("steady", &["true"])?;
    ensure!(cluster.jsonpath(&["pod", "steady"], CONTAINER)? == container, "the pod was restarted");
    supervision::missing_cgroups_are_reported(&cluster)?;
    a_lost_datastore_is_no_new_cluster(&cluster)?;
    cluster.down().map(drop)
}

fn a_crash_keeps_encryption(cluster: &Cluster) -> Result<()> {
    at_rest::write(cluster, "before")?;
    cluster.kill()?;
    cluster.start(&[])?;
    at_rest::write(cluster, "after")?;
    at_rest::verify(cluster, &["before", "after"])
}

fn changes_are_applied(cluster: &Cluster) -> Result<()> {
    let node = |expected: &str| {
        cluster.wait_value(&["node", "node-1"], "{.status.capacity.pods} {.metadata.labels.tier} {.spec.taints[*].key}", expected, 20)
    };
    node("42 gold ")?;
    let flags = [
        "--kubelet-arg=max-pods=50",
        "--unset=node-label=tier",
        "--node-taint=own:NoSchedule",
        "--disable=coredns,kube-proxy,local-storage,metrics-server,network-policy,servicelb",
    ];
    let pid = cluster.pid()?;
    let plan = cluster.start(&[&flags[..], &["--dry-run"]].concat())?;
    ensure!(plan.contains("disable, kubelet-arg, node-label, node-taint"), "{plan}");
    ensure!(cluster.start(&[])?.contains("already running") && cluster.pid()? == pid, "a dry run changed something");
    cluster.start(&flags)?;
    node("50  own")?;
    let addons: [&[&str]; 3] =
        [&["get", "sc/local-path"], &["get", "-nkube-system", "svc/kube-dns"], &["get", "--raw=/apis/metrics.k8s.io/v1beta1"]];
    addons.iter().try_for_each(|get| fails_with(cluster.kubectl(get), "NotFound"))?;
    let tables = output(cluster.host.command("nft").args(["list", "tables"]))?;
    ensure!(!tables.contains("proxy") && !tables.contains("policy"), "{tables}");
    let shown: Value = serde_json::from_str(&output(cluster.oxikube("config").args(["show", "-ojson"]).args(cluster.place()))?)?;
    let expected = json!({ "key": "kubelet-arg", "value": ["max-pods=50"], "source": "file" });
    ensure!(shown["settings"].as_array().is_some_and(|settings| settings.contains(&expected)), "{shown}");
    cluster.start(&["--unset=kubelet-arg", "--unset=disable", "--unset=node-taint"])?;
    node("42  ")?;
    addons.iter().try_for_each(|get| cluster.kubectl(get).map(drop))
}

fn bad_changes_are_refused_or_rolled_back(cluster: &Cluster) -> Result<()> {
    let (file, pid) = (cluster.host.path("config/config.yaml"), cluster.pid()?);
    let good = fs::read_to_string(&file)?;
    ensure!(good.starts_with("# Written by the operator."), "{good}");
    fs::write(&file, format!("node-lable: a=b\n{good}"))?;
    fails_with(cluster.start(&[]), "config.yaml:1: unknown key \"node-lable\"; did you mean \"node-label\"?")?;
    fs::write(&file, &good)?;
    fails_with(cluster.start(&["--kube-apiserver-arg=encryption-provider-config=/nonexistent"]), "/nonexistent")?;
    ensure!(cluster.pid()? == pid, "a refused change stopped the node");
    // Valid as a flag, but the host does not have this address.
    fails_with(cluster.start(&["--kube-apiserver-arg=bind-address=192.0.2.1"]), "The configuration was rolled back")?;
    ensure!(fs::read_to_string(&file)? == good && fs::read_to_string(file.with_added_extension("rejected"))?.contains("bind-address"));
    at_rest::verify(cluster, &["before", "after"])
}

fn a_lost_datastore_is_no_new_cluster(cluster: &Cluster) -> Result<()> {
    cluster.kill()?;
    let (store, aside) = (cluster.host.path("data/store"), cluster.host.path("aside"));
    fs::rename(&store, &aside)?;
    fails_with(cluster.start(&[]), "refusing to start an empty cluster")?;
    // The layout that `etcdutl snapshot restore` leaves.
    fs::create_dir(&store)?;
    fs::rename(&aside, store.join("member"))?;
    fails_with(cluster.start(&[]), "is not a datastore")?;
    let elsewhere = || output(cluster.oxikube("up").arg("--data-dir").arg(&aside).args(&cluster.place()[2..]));
    // Its containerd and pods are still running.
    fails_with(elsewhere(), "another data directory")?;
    cluster.down_keeping_data()?;
    fails_with(elsewhere(), "belong to an existing cluster")
}
