//! The managed containerd's configuration, against real registries (Debian's docker-registry) and with its data on overlayfs.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use testkit::host::{fails_with, output, run as done};
use testkit::lan::Lans;
use testkit::{Cluster, TestHost, wait};

use crate::image_store::{build, ctr, image, pod};
use crate::plugin::{Plugin, RESOURCE};

/// user:secret
const HTPASSWD: &str = "user:$2b$04$vAuYWekTriRHcXQ9KA2A0OgMF6h4zycWy/qmmLihZ3S7450.8Gpum\n";
const CRI: &str = "[plugins.\"io.containerd.grpc.v1.cri\"]";

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let node = Cluster::on(TestHost::on_lan("reg", &lans, 0, 1)?, binary);
    let overlay = "cd \"$0\" && mkdir -p lower upper work data && mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work oxi data";
    done(node.host.command("sh").args(["-c", overlay]).arg(node.host.folder()))?;
    start_registries(&node)?;
    up(&node, &[])?;
    // Only a rewrite leads to the second, so its layers are fetched that way too.
    for (name, version) in [("localhost:5000/team/app:1", "one"), ("localhost:5000/team/other:1", "two")] {
        image(&node, &["load", "--local", &build(&node, name, version)?])?;
        ctr(&node, &["images", "push", "--plain-http", name])?;
        image(&node, &["rm", name])?;
    }
    start_pods(&node, &[pulling("localhost", "localhost:5000/team/app:1")])?;
    cached_private_images_need_credentials(&node)?;
    let (pause, first) = (ctr(&node, &["images", "ls", "name==oxikube.io/pause:1"])?, containerd_pid(&node)?);

    configure(&node)?;
    // A registry also responds to the absolute URLs that a proxy gets.
    let printed = up(&node, &[("http_proxy", "http://127.0.0.1:5000"), ("NO_PROXY", node.host.address())])?;
    ensure!(printed.contains("ignores the key \"misspelt\""), "{printed}");
    ensure!(containerd_pid(&node)? != first, "containerd is restarted for a new configuration");
    bad_files_change_nothing(&node)?;
    every_source_works(&node)?;
    runtime_classes_select_their_binary(&node)?;
    cdi_devices_are_injected_or_refused(&node)?;

    ensure!(node.jsonpath(&["pod", "localhost"], "{.status.containerStatuses[0].restartCount}")? == "0", "pods keep running");
    node.exec("localhost", &["/bin/busybox", "true"])?;
    ensure!(ctr(&node, &["images", "ls", "name==oxikube.io/pause:1"])? == pause, "an intact built-in image is not rebuilt");
    node.down_keeping_data().map(drop)
}

/// With a home directory of its own, so that the kubelet does not read the developer's registry credentials.
fn up(node: &Cluster, environment: &[(&str, &str)]) -> Result<String> {
    let mut command = node.oxikube("up");
    let preferred = command.get_envs().find(|(name, _)| *name == "PATH").and_then(|(_, path)| path.map(ToOwned::to_owned));
    let path = preferred.or_else(|| std::env::var_os("PATH")).unwrap_or_default();
    command.env("PATH", format!("{}:{}", node.host.folder().display(), path.display()));
    for variable in ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"] {
        command.env_remove(variable).env_remove(variable.to_lowercase());
    }
    output(command.args(node.place()).args(["--node-name", "node-1"]).env("HOME", node.host.folder()).envs(environment.iter().copied()))
}

fn write(node: &Cluster, name: &str, content: impl ToString) -> Result<()> {
    Ok(pki::files::write(&node.host.path(name), content.to_string().as_bytes(), 0o600)?)
}

fn containerd_pid(node: &Cluster) -> Result<String> {
    Ok(std::fs::read_to_string(node.host.path("run/containerd.pid"))?)
}

fn pulling(name: &str, image: &str) -> Value {
    pod(name, "node-1", image, "Always")
}

fn start_pods(node: &Cluster, pods: &[Value]) -> Result<()> {
    node.apply(&json!({"apiVersion": "v1", "kind": "List", "items": pods}).to_string())?;
    pods.iter().try_for_each(|pod| node.wait_ready(pod["metadata"]["name"].as_str().unwrap_or_default(), 90))
}

/// One storage behind three ports: 5000 is open, 5001 wants a password, and 5443 a password and a client certificate. They end with the host.
fn start_registries(node: &Cluster) -> Result<()> {
    let (now, path) = (base::clock::now(), |name| node.host.path(name));
    let ca = pki::Authority::create("registry-ca", now)?;
    write(node, "config/ca.pem", &ca.certificate_pem)?;
    let server = pki::Leaf::server("registry", Vec::new(), vec![node.host.address().parse()?]);
    for (name, leaf) in [("server.pem", server), ("config/client.pem", pki::Leaf::client("node", None))] {
        let (certificate, key) = ca.issue(&leaf, now)?;
        write(node, name, certificate + &key.to_pem())?;
    }
    write(node, "htpasswd", HTPASSWD)?;
    for port in [5000, 5001, 5443] {
        let storage = json!({"filesystem": {"rootdirectory": path("registry")}});
        let mut config = json!({"version": "0.1", "storage": storage, "http": {"addr": format!(":{port}")}});
        if port != 5000 {
            config["auth"] = json!({"htpasswd": {"realm": "test", "path": path("htpasswd")}});
        }
        if port == 5443 {
            config["http"]["tls"] =
                json!({"certificate": path("server.pem"), "key": path("server.pem"), "clientcas": [path("config/ca.pem")]});
        }
        write(node, "registry.yaml", config)?;
        node.host.command("docker-registry").arg("serve").arg(path("registry.yaml")).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        wait::until(Duration::from_secs(30), "docker-registry listens", || {
            done(node.host.command("curl").args(["-s", "--noproxy", "*", &format!("http://127.0.0.1:{port}/")]))
        })?;
    }
    Ok(())
}

fn configure(node: &Cluster) -> Result<()> {
    let address = node.host.address();
    let registries = format!(
        "mirrors:
  secure.test: {{endpoint: ['http://{address}:1', '{address}:5443']}}
  prefix.test: {{endpoint: ['http://{address}:5000/v2/team']}}
  rewritten.test: {{endpoint: ['http://{address}:1', '{address}:5443'], rewrite: {{'^old/(.*)-image$': 'team/$1'}}}}
  plain.test: {{endpoint: ['http://{address}:5000'], rewrite: {{'^any-(.*)': 'team/$1'}}}}
  proxied.test: {{endpoint: ['http://only-by-proxy.test']}}
configs:
  {address}:5443:
    auth: {{username: user, password: secret}}
    tls: {{ca_file: ca.pem, cert_file: client.pem, key_file: client.pem}}
"
    );
    write(node, "config/registries.yaml", registries)?;
    write(node, "config/certs.d/own.test/hosts.toml", format!("[host.\"http://{address}:5000\"]\n"))?;
    write(node, ".docker/config.json", json!({"auths": {"localhost:5001": {"auth": "dXNlcjpzZWNyZXQ="}}}))?;
    // NVIDIA's runtime is a wrapper around runc, which stands in for it.
    std::os::unix::fs::symlink(host::programs::find("runc").context("runc is installed")?, node.host.path("nvidia-container-runtime"))?;
    let device = json!({"name": "pair", "containerEdits": {"env": ["LINK=pair"]}});
    write(node, "cdi/link.json", json!({"cdiVersion": "0.5.0", "kind": "example.test/link", "devices": [device]}))?;
    let cdi = node.host.path("cdi");
    write(
        node,
        "config/containerd.d/10-test.toml",
        format!("{CRI}\nmisspelt = 1\ncdi_spec_dirs = [{cdi:?}]\nenable_unprivileged_ports = false\n"),
    )
}

/// The last case passes validation and fails only when containerd starts. That restart also shows that the proxy persists.
fn bad_files_change_nothing(node: &Cluster) -> Result<()> {
    let (pid, file) = (containerd_pid(node)?, "config/containerd.d/20-bad.toml");
    up(node, &[])?;
    for (text, cause) in
        [("[unclosed".to_owned(), "20-bad.toml: line 1"), (format!("{CRI}\nmax_concurrent_downloads = 'x'"), "containerd.d")]
    {
        write(node, file, text)?;
        fails_with(up(node, &[]), cause)?;
    }
    ensure!(containerd_pid(node)? == pid, "containerd is left alone");
    write(node, file, format!("{CRI}\nstream_idle_timeout = 'soon'"))?;
    fails_with(up(node, &[]), "invalid stream idle timeout")?;
    std::fs::remove_file(node.host.path(file))?;
    up(node, &[]).map(drop)
}

fn every_source_works(node: &Cluster) -> Result<()> {
    let mut all = pulling("all", "secure.test/team/app:1");
    let direct = format!("{}:5443/team/app:1", node.host.address());
    let images = [
        "secure.test/team/app:1",
        "rewritten.test/old/other-image:1",
        "plain.test/any-app:1",
        "own.test/team/app:1",
        "prefix.test/app:1",
        "proxied.test/team/app:1",
        "localhost:5001/team/app:1",
        &direct,
    ];
    let container = |(number, image)| {
        let mut container = pulling("", image)["spec"]["containers"][0].take();
        container["name"] = json!(format!("c{number}"));
        container
    };
    all["spec"]["containers"] = images.into_iter().enumerate().map(container).collect();
    start_pods(node, &[all])?;
    let lowest_port = node.exec("all", &["/bin/busybox", "cat", "/proc/sys/net/ipv4/ip_unprivileged_port_start"])?;
    ensure!(lowest_port.trim() == "1024", "the drop-in applies: {lowest_port}");
    Ok(())
}

fn cached_private_images_need_credentials(node: &Cluster) -> Result<()> {
    let (pushed, private) = ("localhost:5000/team/private:1", "localhost:5001/team/private:1");
    image(node, &["load", "--local", &build(node, pushed, "private")?])?;
    ctr(node, &["images", "push", "--plain-http", pushed])?;
    image(node, &["rm", pushed])?;
    let with_secret = |name: &str, password: &str, policy: &str| {
        let login = ["--docker-server=localhost:5001", "--docker-username=user", "--docker-password", password];
        node.kubectl(&[&["create", "secret", "docker-registry", name], &login[..]].concat())?;
        let mut pod = pod(name, "node-1", private, policy);
        pod["spec"]["imagePullSecrets"] = json!([{"name": name}]);
        anyhow::Ok(pod)
    };
    start_pods(node, &[with_secret("puller", "secret", "IfNotPresent")?])?;
    let by_digest = node.jsonpath(&["pod", "puller"], "{.status.containerStatuses[0].imageID}")?;
    node.apply(&pod("stranger", "node-1", &by_digest, "Never").to_string())?;
    node.apply(&with_secret("guesser", "wrong", "IfNotPresent")?.to_string())?;
    start_pods(node, &[with_secret("copier", "secret", "Never")?])?;
    crate::hardening::wait_event(node, "stranger", "not present with pull policy of Never")?;
    crate::hardening::wait_event(node, "guesser", "Failed to pull image")?;
    // Loading the image gives it to every pod.
    image(node, &["load", "--local", &node.host.path("image-private/image.tar").display().to_string()])?;
    start_pods(node, &[pod("anyone", "node-1", pushed, "Never")])?;
    node.kubectl(&["delete", "pod", "puller", "stranger", "guesser", "copier", "anyone"]).map(drop)
}

fn runtime_classes_select_their_binary(node: &Cluster) -> Result<()> {
    for class in ["nvidia", "crun"] {
        let mut pod = pod(class, "node-1", "oxikube.io/busybox:1", "Never");
        pod["spec"]["runtimeClassName"] = json!(class);
        node.apply(&pod.to_string())?;
        wait::until(Duration::from_secs(90), &format!("{class} gets the pod"), || {
            let described = node.kubectl(&["describe", "pod", class])?;
            // Debian 12's crun supports neither hybrid cgroups nor the OCI version of containerd 1.7. Then its own message shows that it was called.
            let refusals = ["cgroups in hybrid mode not supported", "unknown version specified"];
            let is_refused = class == "crun" && refusals.iter().any(|message| described.contains(message));
            let containers = std::fs::read_dir(node.host.path(&format!("run/runc/{class}/k8s.io"))).map_or(0, Iterator::count);
            ensure!(is_refused || (described.contains("Running") && containers == 2), "{described}");
            Ok(())
        })?;
    }
    node.kubectl(&["delete", "pod", "crun", "--wait=false"]).map(drop)
}

fn cdi_devices_are_injected_or_refused(node: &Cluster) -> Result<()> {
    let _plugin = Plugin::start(node)?;
    node.wait_value(&["node", "node-1"], &format!("{{.status.allocatable.{}}}", RESOURCE.replace('.', "\\.")), "2", 60)?;
    let mut pod = pod("cdi", "node-1", "oxikube.io/busybox:1", "Never");
    pod["spec"]["containers"][0]["resources"] = json!({"limits": {RESOURCE: "2"}});
    if node.jsonpath(&["node", "node-1"], "{.status.nodeInfo.containerRuntimeVersion}")?.contains("://1.6.") {
        node.apply(&pod.to_string())?;
        return node.wait_value(&["pod", "cdi"], "{.status.containerStatuses[0].state.waiting.reason}", "CreateContainerError", 60);
    }
    start_pods(node, &[pod])?;
    ensure!(node.exec("cdi", &["env"])?.contains("LINK=pair"), "the container has its CDI device");
    Ok(())
}
