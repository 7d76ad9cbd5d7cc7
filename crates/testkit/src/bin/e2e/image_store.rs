//! Images that no registry can bring back: repair after a power cut, pinning, removal, and distribution to all nodes.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use testkit::host::{fails_with, output, run};
use testkit::lan::Lans;
use testkit::{Cluster, TestHost, wait};

/// A `docker save` archive of two layers: this host's busybox, and the file /version with enough data for several upload parts.
const BUILD: &str = r#"
set -e
mkdir -p "$DIR/1/bin" "$DIR/2" && cd "$DIR"
cp "$(command -v busybox)" 1/bin/busybox
for library in $(ldd 1/bin/busybox 2>/dev/null | grep -o '/[^ ]*'); do cp --parents -L "$library" 1; done
printf %s "$VERSION" | tee 1/base > 2/version
head -c 3M /dev/urandom > 2/data
layer() { tar -C $1 -cf $1.tar . && echo "\"sha256:$(sha256sum $1.tar | cut -d' ' -f1)\""; }
architecture=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
echo "{\"architecture\":\"$architecture\",\"os\":\"linux\",\"config\":{},\"rootfs\":{\"type\":\"layers\",\"diff_ids\":[$(layer 1),$(layer 2)]}}" > config.json
echo "[{\"Config\":\"config.json\",\"RepoTags\":[\"$NAME\"],\"Layers\":[\"1.tar\",\"2.tar\"]}]" > manifest.json
tar -cf image.tar 1.tar 2.tar config.json manifest.json
"#;

const APP: &str = "example.test/app:1";
const BUSYBOX: &str = "oxikube.io/busybox:1";

/// Returns the path of the archive.
pub fn build(node: &Cluster, name: &str, version: &str) -> Result<String> {
    let directory = node.host.path(&format!("image-{version}"));
    run(Command::new("sh").args(["-c", BUILD]).env("DIR", &directory).env("NAME", name).env("VERSION", version))?;
    Ok(directory.join("image.tar").display().to_string())
}

pub fn image(node: &Cluster, arguments: &[&str]) -> Result<String> {
    output(node.oxikube("image").args(arguments).args(node.place()))
}

pub fn ctr(node: &Cluster, arguments: &[&str]) -> Result<String> {
    let socket = node.host.path("run/containerd.sock");
    output(node.host.command("ctr").arg("--address").arg(socket).args(["--namespace", "k8s.io"]).args(arguments))
}

pub fn pod(name: &str, node: &str, image: &str, pull_policy: &str) -> Value {
    let container = json!({"name": "app", "image": image, "imagePullPolicy": pull_policy, "command": ["/bin/busybox", "sleep", "3600"]});
    let spec = json!({"nodeName": node, "terminationGracePeriodSeconds": 0, "containers": [container]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
}

/// The image's entry in `image ls`, or null.
fn listed(node: &Cluster, name: &str) -> Result<Value> {
    let images: Vec<Value> = serde_json::from_str(&image(node, &["ls", "-o", "json"])?)?;
    Ok(images.into_iter().find(|image| image["name"] == name).unwrap_or_default())
}

fn truncate_files(directory: PathBuf) -> Result<()> {
    run(Command::new("find").arg(directory).args(["-type", "f", "-exec", "truncate", "-s0", "{}", "+"]))
}

/// What a power cut leaves of unsynced images: intact metadata, empty files, and dead containers that hold on to the damaged snapshots.
pub fn repair(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let mut node = Cluster::on(TestHost::on_lan("cut", &lans, 0, 1)?, binary);
    node.start(&[])?;
    node.apply(&pod("before", "node-1", BUSYBOX, "Never").to_string())?;
    let archive = build(&node, APP, "one")?;
    // Without a pin, as earlier releases loaded it.
    ctr(&node, &["images", "import", &archive])?;
    node.wait_ready("before", 60)?;
    let (root, run_directory) = (node.host.path("data/containerd"), node.host.path("run"));
    let pause = ctr(&node, &["images", "ls", "name==oxikube.io/pause:1"])?;
    let manifest = pause.split_whitespace().find_map(|word| word.strip_prefix("sha256:")).context("the pause image's digest")?;
    let running = "{.status.containerStatuses[?(@.state.running)].containerID}";
    let lost = node.jsonpath(&["pod", "before"], running)?;
    node.host.reboot(&run_directory, 24, &Lans::gateway(0), &Lans::address(0, 1))?;
    truncate_files(root.join("io.containerd.snapshotter.v1.overlayfs/snapshots"))?;
    truncate_files(root.join("io.containerd.content.v1.content/blobs/sha256").join(manifest))?;
    node.start(&[])?;
    ensure!(node.jsonpath(&["pod", "before"], running)? != lost, "a container of the previous boot is shown as running");
    wait::until(Duration::from_secs(60), "the pod runs again", || node.exec("before", &["true"]))?;

    ensure!(listed(&node, APP)?["pinned"] == true, "an image of an earlier release gets a pin");
    fails_with(image(&node, &["load", &archive]), "damaged copy")?;
    image(&node, &["rm", APP])?;
    for _ in 0..2 {
        image(&node, &["load", &archive])?;
    }
    fails_with(image(&node, &["rm", "oxikube.io/pause:1"]), "no pod can start")?;
    fails_with(image(&node, &["rm", BUSYBOX]), "pod before uses")?;
    fails_with(image(&node, &["rm", "unknown"]), "not found")?;
    node.down().map(drop)
}

pub fn sharing(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let node = |name, number| anyhow::Ok(Cluster::on(TestHost::on_lan(name, &lans, 0, number)?, binary));
    let (server, worker) = (node("srv", 1)?, node("wrk", 2)?);
    let printed = server.start(&[])?;
    let join = printed.lines().find_map(|line| line.split_once("oxikube join ")).context("a join command")?.1;
    image(&server, &["load", &build(&server, APP, "one")?])?;
    run(worker.oxikube("join").args(join.split_whitespace()).args(worker.place()).args(["--node-name", "worker"]))?;
    wait::until(Duration::from_secs(90), "a node that joins later gets the image", || {
        ensure!(listed(&worker, APP)?["source"] == "shared", "{}", server.log_tail(5));
        Ok(())
    })?;
    server.apply(&pod("app", "worker", APP, "Never").to_string())?;
    let records = ctr(&server, &["images", "ls", &format!("name=={APP}")])?;
    let digest = records.split_whitespace().find(|word| word.starts_with("sha256:")).context("the image's digest")?;
    for (name, node, repository) in [("by-digest", "node-1", "example.test/app"), ("by-tag-and-digest", "worker", APP)] {
        server.apply(&pod(name, node, &format!("{repository}@{digest}"), "Never").to_string())?;
        server.wait_ready(name, 60)?;
        server.kubectl(&["delete", "pod", name])?;
    }
    server.wait_ready("app", 60)?;
    ensure!(server.exec("app", &["/bin/busybox", "cat", "/version"])? == "one");

    let (first, second) = (listed(&server, APP)?, build(&worker, APP, "two")?);
    only_admins_share(&server, &worker, &second)?;
    ensure!(listed(&server, APP)? == first && listed(&worker, APP)? != first, "a worker changes only its own copy");
    image(&worker, &["load", &second, "--kubeconfig", &server.kubeconfig().display().to_string()])?;
    ensure!(listed(&server, APP)? != first && listed(&server, APP)? == listed(&worker, APP)?, "an admin replaces it from any node");

    fails_with(image(&server, &["rm", APP]), "pod default/app uses")?;
    image(&server, &["rm", "--force", APP])?;
    ensure!(listed(&server, APP)?.is_null() && listed(&worker, APP)?.is_null(), "it is removed from all nodes");
    worker.down()?;
    server.down().map(drop)
}

/// A worker, a tenant and a LAN host are each refused.
fn only_admins_share(server: &Cluster, worker: &Cluster, archive: &str) -> Result<()> {
    ensure!(image(worker, &["load", archive])?.contains("this node only"));
    let path = |name| worker.host.path(name).display().to_string();
    fails_with(image(worker, &["load", archive, "--kubeconfig", &path("config/kubelet.conf")]), "forbidden")?;
    server.kubectl(&["create", "rolebinding", "tenant", "--clusterrole=edit", "--serviceaccount=default:default"])?;
    let tenant = format!("Authorization: Bearer {}", server.kubectl(&["create", "token", "default"])?.trim());
    let certificate = path("data/kubelet/pki/kubelet-client-current.pem");
    for credentials in [&["--cert", &certificate][..], &["-H", &tenant], &[]] {
        for endpoint in ["10250/images/sync", "6443/api/v1/nodes/node-1/proxy/images/sync", "6443/api/v1/namespaces/kube-system/configmaps"]
        {
            let mut curl = worker.host.command("curl");
            curl.args(["-sk", "--http1.1", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "-d", "[]"]).args(credentials);
            let status = output(curl.arg(format!("https://{}:{endpoint}", server.host.address())))?;
            ensure!(status == "403" || (status == "401" && credentials.is_empty()), "{endpoint} with {:?}: {status}", credentials.first());
        }
    }
    Ok(())
}
