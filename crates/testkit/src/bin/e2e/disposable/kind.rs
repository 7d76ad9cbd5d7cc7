//! The binary as `kind`: one dual-stack cluster with everything that its file asks for, through a reboot.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use namespaces::{Handle, Isolation};
use testkit::host::{fails_with, output};
use testkit::workstation::{User, Workstation};
use testkit::{TestHost, wait};

use super::{TIMEOUT, nothing_is_left, prints, signal};
use crate::image_store;

const NAME: &str = "e2e.1";
const CONFIG: &str = r#"
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
networking: {ipFamily: dual, apiServerAddress: 127.0.0.2, apiServerPort: 16443}
featureGates: {ClusterTrustBundle: true}
runtimeConfig: {certificates.k8s.io/v1beta1: "true"}
kubeadmConfigPatches:
- "{kind: ClusterConfiguration, apiServer: {extraArgs: {service-node-port-range: 20000-32767}}}"
- "{kind: KubeletConfiguration, maxPods: 42}"
containerdConfigPatches:
- |
  [plugins."io.containerd.grpc.v1.cri".registry.mirrors."mirrored.test"]
  endpoint = ["http://127.0.0.1:5001"]
nodes:
- role: control-plane
- role: worker
  labels: {tier: web}
  extraPortMappings: [{containerPort: 80, hostPort: 8080}, {containerPort: 7, hostPort: 8007, protocol: UDP}]
  extraMounts:
  - {hostPath: ./site, containerPath: /site}
  - {hostPath: kind.yaml, containerPath: /usr/share/oxikube-test/kind.yaml, readOnly: true}
  # Making room for this one must not hide the previous one.
  - {hostPath: ./site, containerPath: /usr/test-oxikube}
"#;
/// Logs its start to a volume, copies that to the host's directory, and logs SIGTERM.
const WEB: &str = r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: web}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  volumes: [{name: site, hostPath: {path: /site}}, {name: data, persistentVolumeClaim: {claimName: web}}]
  containers:
  - name: web
    image: mirrored.test/team/app:2
    command: [/bin/busybox, sh, -c]
    args:
    - trap 'echo stop >>/claim/log; exit' TERM; echo start >>/claim/log; /bin/busybox tee /site/index.html </claim/log; /bin/busybox httpd -f -h /site & wait
    ports: [{containerPort: 80, hostPort: 80}]
    volumeMounts: [{name: site, mountPath: /site}, {name: data, mountPath: /claim}]
"#;
/// Stands in for the host's Docker, which a test must not touch.
const DOCKER: &str = r#"#!/bin/sh
case "$*" in
"image inspect example.test/app:1" | network*) ;;
"save example.test/app:1") cat "$HOME/image.tar" ;;
*) exit 1 ;;
esac
"#;

pub fn run(binary: &Path) -> Result<()> {
    let workstation = Workstation::new(binary, "kind")?;
    let user = &workstation.user(0);
    symlink(user.host.path("oxikube"), user.home.join("kind"))?;
    fs::write(user.home.join("docker"), DOCKER)?;
    fs::set_permissions(user.home.join("docker"), fs::Permissions::from_mode(0o755))?;
    fs::write(user.home.join("kind.yaml"), CONFIG)?;
    fs::copy(image_store::build(&workstation.node, "example.test/app:1", "1")?, user.home.join("image.tar"))?;

    fails_with(shell(user, "kind create cluster --image kindest/node:v1.30.0"), "--image: ")?;
    ensure!(shell(user, "kind get clusters 2>&1")? == "No kind clusters found.\n", "a refused cluster exists");
    shell(user, "kind create cluster --config=- --wait 1m --retain=false --registry --host-port 5432 <kind.yaml")?;
    has_what_the_file_asks_for(user)?;
    shell(user, "kind load docker-image example.test/app:1 --nodes e2e.1-control-plane")?;
    fails_with(shell(user, "kind load docker-image absent"), "not present locally")?;
    ensure!(!user.run("cluster exec e2e.1 worker -- ctr images ls")?.contains("example.test"), "--nodes is ignored");
    user.run("cluster exec e2e.1 control-plane -- ctr images push --plain-http localhost:5001/team/app:2 example.test/app:1")?;
    user.apply(WEB)?;
    serves(user, "start\n")?;
    prints(user, "kubectl get pod/web pvc/web -o jsonpath={..storageClassName},{..podIPs[1].ip}", "standard,fd00:10:244:")?;
    network(&workstation, user)?;

    signal(user, NAME, "-TERM", "Stopped")?;
    shell(user, "../oxikube cluster start e2e.1")?;
    serves(user, "start\nstop\nstart\n")?;
    shell(user, "curl -fsS http://localhost:5001/v2/team/app/tags/list | grep -F '[\"2\"]'")?;
    user.run("cluster stop e2e.1")?;
    fails_with(shell(user, "kind create cluster"), "node(s) already exist")?;
    shell(user, "kind export logs logs && cd logs/e2e.1-worker && test -s kubelet.log && grep -r start pods")?;
    shell(user, "kind delete cluster && kind delete cluster && ! grep kind- .kube/config && test -s site/index.html")?;
    nothing_is_left(user)
}

fn shell(user: &User<'_>, script: &str) -> Result<String> {
    let mut command = user.host.command("sh");
    command
        .args(["-c", &format!("cd && PATH=$HOME:$PATH && {script}")])
        .env_clear()
        .envs(std::env::vars_os().filter(|(name, _)| name == "PATH"));
    command.env("HOME", &user.home).env("OXIKUBE_CLUSTERS_DIR", user.clusters());
    output(command.env("KIND_CLUSTER_NAME", NAME).env("KIND_EXPERIMENTAL_PROVIDER", "docker"))
}

fn has_what_the_file_asks_for(user: &User<'_>) -> Result<()> {
    let cases = [
        ("kind get clusters; kind get nodes", "e2e.1\ne2e.1-control-plane\ne2e.1-worker\n"),
        ("kind --version; kind version", "kind version 0."),
        ("kind get kubeconfig", "https://127.0.0.2:16443"),
        ("kind export kubeconfig --kubeconfig other && kubectl --kubeconfig other config current-context", "kind-e2e.1"),
        (
            "kind get kubeconfig --internal >site/k && ../oxikube cluster exec e2e.1 worker -- kubectl --kubeconfig /site/k get ns",
            "kube-public",
        ),
        ("kubectl get nodes -l tier=web -o jsonpath='<{..metadata.name} {..capacity.pods}>'", "<e2e.1-worker 42>"),
        ("kubectl get node e2e.1-control-plane -o jsonpath={..taints}", "node-role.kubernetes.io/control-plane"),
        ("kubectl get clustertrustbundles && kubectl create service nodeport low --tcp=80 --node-port=20080", "created"),
        ("kubectl get -n kube-public configmap local-registry-hosting -o yaml", "localhost:5001"),
        ("../oxikube cluster exec e2e.1 worker -- sh -c 'cd /usr/share/oxikube-test && ! touch kind.yaml && cat kind.yaml'", "v1alpha4"),
        ("../oxikube cluster exec e2e.1 control-plane -- test -e /site; echo $?", "1"),
    ];
    for (script, expected) in cases {
        let text = shell(user, script)?;
        ensure!(text.contains(expected), "{script}: {text}");
    }
    Ok(())
}

fn serves(user: &User<'_>, expected: &str) -> Result<()> {
    wait::until(TIMEOUT, "the published port serves", || {
        let page = shell(user, "curl -fsS --max-time 5 http://127.0.0.1:8080")?;
        ensure!(page == expected, "the page is {page:?}");
        Ok(())
    })
    .with_context(|| user.run("kubectl describe pod web").unwrap_or_default())
}

fn network(workstation: &Workstation, user: &User<'_>) -> Result<()> {
    let pid = user.listed(NAME)?["nodes"][1]["pid"].as_u64().context("the worker has no process")?;
    let (worker, remote) =
        (Handle { pid: pid.try_into()?, isolation: Isolation::Full }, TestHost::on_lan("kfar", &workstation.lans, 0, 2)?);
    let outside = SocketAddr::new(remote.address().parse()?, 5432);
    let connect = |address: SocketAddr| worker.enter_network(|| TcpStream::connect_timeout(&address, TIMEOUT));
    let _private = user.host.listen(5433)?;
    for address in [outside, "127.0.0.1:5433".parse()?] {
        let result = connect(address)?;
        ensure!(result.as_ref().is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused), "{address}: {result:?}");
    }
    tcp_arrives(&remote.listen(5432)?, connect(outside)??)?;
    tcp_arrives(&user.host.listen(5432)?, connect("127.0.0.1:5432".parse()?)??)?;

    let bind = |port: u16| anyhow::Ok(UdpSocket::bind(("0.0.0.0", port))?);
    udp_echoes(&user.host.enter(|| bind(0))?, "127.0.0.1:8007".parse()?, &worker.enter_network(|| bind(7))??)?;
    let client = worker.enter_network(|| bind(0))??;
    udp_echoes(&client, outside, &remote.enter(|| bind(5432))?)?;
    let closed = client.connect((outside.ip(), 9)).and_then(|()| client.send(b"x")).and_then(|_| client.recv(&mut [0]));
    ensure!(closed.as_ref().is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused), "a closed UDP port: {closed:?}");
    Ok(())
}

fn tcp_arrives(listener: &TcpListener, mut client: TcpStream) -> Result<()> {
    listener.set_nonblocking(true)?;
    wait::until(TIMEOUT, "the connection arrives", || Ok(listener.accept()?.0.write_all(b"x")?))?;
    client.set_read_timeout(Some(TIMEOUT))?;
    Ok(client.read_exact(&mut [0])?)
}

/// The larger datagram is fragmented in both directions.
fn udp_echoes(client: &UdpSocket, address: SocketAddr, server: &UdpSocket) -> Result<()> {
    [client, server].iter().try_for_each(|socket| socket.set_read_timeout(Some(TIMEOUT)))?;
    client.connect(address)?;
    let mut buffer = [0; 5000];
    for sent in [vec![1; 10], vec![2; 4000]] {
        client.send(&sent)?;
        let (length, peer) = server.recv_from(&mut buffer).with_context(|| format!("a datagram to {address}"))?;
        server.send_to(&buffer[..length], peer)?;
        let length = client.recv(&mut buffer).with_context(|| format!("the response from {address}"))?;
        ensure!(buffer[..length] == sent, "{address} returned other bytes");
    }
    Ok(())
}
