//! `make mixed-test`: upstream's own programs and ours in one cluster. A node of one's joins a control plane of the other's, by kubeadm, and upstream's controllers, scheduler and
//! kubeadm look after what ours has made.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use testkit::host::output;
use testkit::lan::Lans;
use testkit::{Cluster, wait};

use crate::kubeadm::{self, endpoint, is_ready, machine, upper_of};
use crate::manifests;
use crate::programs::Programs;

/// The folder of upstream's programs (`--upstream`).
pub static PROGRAMS: OnceLock<PathBuf> = OnceLock::new();

/// What systemd does for kubeadm: the kubelet runs as soon as it has its configuration. Upstream's wants its control group to be there.
const KUBELET: &str = "for root in /sys/fs/cgroup /sys/fs/cgroup/*/; do [ -e $root/cgroup.procs ] && mkdir -p $root/${1#--cgroup-root=/}; done; until [ -s /var/lib/kubelet/config.yaml ] && [ -s /var/lib/kubelet/kubeadm-flags.env ]; do sleep 0.2; done; . /var/lib/kubelet/kubeadm-flags.env; \
    exec \"$0\" --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf --config=/var/lib/kubelet/config.yaml \
    $KUBELET_KUBEADM_ARGS $1";

/// The control plane as processes: upstream's images are in no registry that every machine reaches.
const PLANE: &str = r#"
cd /etc/kubernetes; pki=/etc/kubernetes/pki
"$0/kube-apiserver" --etcd-servers=http://127.0.0.1:2379 --advertise-address="$1" --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction --enable-bootstrap-token-auth \
  --client-ca-file=$pki/ca.crt --tls-cert-file=$pki/apiserver.crt --tls-private-key-file=$pki/apiserver.key --allow-privileged \
  --kubelet-client-certificate=$pki/apiserver-kubelet-client.crt --kubelet-client-key=$pki/apiserver-kubelet-client.key --kubelet-preferred-address-types=InternalIP \
  --service-account-key-file=$pki/sa.pub --service-account-signing-key-file=$pki/sa.key --service-account-issuer=https://kubernetes.default.svc.cluster.local --service-cluster-ip-range=10.96.0.0/12 \
  --requestheader-client-ca-file=$pki/front-proxy-ca.crt --proxy-client-cert-file=$pki/front-proxy-client.crt --proxy-client-key-file=$pki/front-proxy-client.key \
  --requestheader-allowed-names=front-proxy-client --requestheader-username-headers=X-Remote-User --requestheader-group-headers=X-Remote-Group \
  --requestheader-extra-headers-prefix=X-Remote-Extra- >/var/log/apiserver.log 2>&1 &
"$0/kube-controller-manager" --kubeconfig=controller-manager.conf --controllers='*,bootstrapsigner,tokencleaner' --use-service-account-credentials --root-ca-file=$pki/ca.crt \
  --cluster-signing-cert-file=$pki/ca.crt --cluster-signing-key-file=$pki/ca.key --service-account-private-key-file=$pki/sa.key >/var/log/controllers.log 2>&1 &
"$0/kube-scheduler" --kubeconfig=scheduler.conf >/var/log/scheduler.log 2>&1 &
wait
"#;

/// With upstream's defaults, on any disk.
const CONFIGURATION: &str = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: InitConfiguration\nlocalAPIEndpoint: {advertiseAddress: ADDRESS}\n---\n\
    apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nkubernetesVersion: VERSION\n---\n\
    apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nfailSwapOn: false\nevictionHard: {memory.available: 100Mi}\nimageGCHighThresholdPercent: 100\n";

pub fn theirs(name: &str) -> Result<PathBuf> {
    Ok(PROGRAMS.get().context("--upstream names the folder of upstream's programs")?.join(name))
}

/// Upstream's node in our cluster.
pub fn their_node(binary: &Path) -> Result<()> {
    let (lans, programs) = (Lans::new(1)?, Programs::one(binary)?);
    let (first, second) = (machine("mix1", &lans, 1, &programs)?, machine("mix2", &lans, 2, &programs)?);
    kubeadm::a_control_plane(&first)?;
    // Their kubeadm finds its way in what ours has made.
    let looked = |arguments: &[&str]| output(first.host.command(theirs("kubeadm")?).args(arguments));
    ensure!(looked(&["certs", "check-expiration"])?.contains("apiserver-kubelet-client"), "the certificates are where they are looked for");
    looked(&["certs", "renew", "front-proxy-client"])?;
    let line = looked(&["token", "create", "--print-join-command"])?;
    // The images that our control plane is made of are nowhere else.
    kubeadm::kubeadm(&second, &["config", "images", "pull", "--cri-socket", &endpoint(&second)])?;
    let root = format!("--cgroup-root=/{}", kubeadm::cgroup("mix2"));
    second
        .host
        .command("sh")
        .args(["-c", KUBELET])
        .arg(theirs("kubelet")?)
        .arg(root)
        .stdout(log(&second)?)
        .stderr(log(&second)?)
        .spawn()?;
    let mut join = second.host.command("timeout");
    join.arg("90").arg(theirs("kubeadm")?).args(line.split_whitespace().skip(1)).args([
        "--node-name",
        "second",
        "--cri-socket",
        &endpoint(&second),
    ]);
    told(&second, output(join.arg("--ignore-preflight-errors=all")))?;
    told(&second, is_ready(&first, "second"))?;
    let version = first.jsonpath(&["node", "second"], "{.status.nodeInfo.kubeletVersion}")?;
    ensure!(version != first.jsonpath(&["node", "first"], "{.status.nodeInfo.kubeletVersion}")?, "it is upstream's kubelet: {version}");
    told(&second, a_pod_works(&first, "second"))?;
    drop(second);
    kubeadm::remove_cgroups("mix2")?;
    kubeadm::ends(&[&first])
}

/// Our node in upstream's cluster.
pub fn our_node(binary: &Path) -> Result<()> {
    let (lans, programs) = (Lans::new(1)?, Programs::one(binary)?);
    let (first, second) = (machine("mix3", &lans, 3, &programs)?, machine("mix4", &lans, 4, &programs)?);
    let address = first.host.address();
    let version = output(Command::new(theirs("kube-apiserver")?).arg("--version"))?;
    let version = version.trim().trim_start_matches("Kubernetes ");
    let config = first.host.path("kubeadm.yaml").display().to_string();
    std::fs::write(&config, CONFIGURATION.replace("ADDRESS", address).replace("VERSION", version))?;
    let phase = |words: &[&str]| {
        let mut command = first.host.command(theirs("kubeadm")?);
        output(command.args(["init", "phase"]).args(words).args(["--config", &config]))
    };
    phase(&["certs", "all"])?;
    phase(&["kubeconfig", "all"])?;
    let mut etcd = first.oxikube("etcd");
    etcd.arg("--data-dir").arg(first.host.path("etcd")).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    // All of it ends with the host.
    first.host.command("sh").args(["-c", PLANE]).arg(theirs("")?).arg(address).spawn()?;
    wait::until(Duration::from_secs(60), "upstream's API server", || first.kubectl(&["get", "--raw", "/readyz"]))?;
    phase(&["upload-config", "all"])?;
    phase(&["bootstrap-token"])?;
    let line = output(first.host.command(theirs("kubeadm")?).args(["token", "create", "--print-join-command"]))?;
    let socket = endpoint(&second);
    let words: Vec<&str> = line.split_whitespace().skip(1).chain(["--node-name", "ours", "--cri-socket", &socket]).collect();
    kubeadm::kubeadm(&second, &words)?;
    told(&second, is_ready(&first, "ours"))?;
    told(&second, a_pod_works(&first, "ours"))?;
    crate::why::on_upstream(&first)?;
    kubeadm::ends(&[&second])
}

fn log(machine: &Cluster) -> Result<std::fs::File> {
    let path = upper_of(&machine.host, "var/log").join("kubelet.log");
    std::fs::OpenOptions::new().create(true).append(true).open(path).context("the kubelet's log")
}

/// With the end of the kubelet's log where something went wrong.
fn told<T>(machine: &Cluster, outcome: Result<T>) -> Result<T> {
    outcome.with_context(|| {
        let text = std::fs::read_to_string(upper_of(&machine.host, "var/log").join("kubelet.log")).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        format!("the end of the kubelet's log:\n{}", lines[lines.len().saturating_sub(30)..].join("\n"))
    })
}

/// Everything that an API server asks of a kubelet.
fn a_pod_works(cluster: &Cluster, node: &str) -> Result<()> {
    wait::until(Duration::from_secs(20), "the ServiceAccount", || cluster.kubectl(&["get", "serviceaccount", "default"]))?;
    let script = "echo started; while true; do sleep 1; done";
    cluster.apply(
        &manifests::script("there", script, "Always", "    readinessProbe: {exec: {command: ['true']}, periodSeconds: 1}")
            .replace("spec:\n", &format!("spec:\n  nodeName: {node}\n")),
    )?;
    cluster.wait_ready("there", 60)?;
    ensure!(cluster.kubectl(&["logs", "there"])?.contains("started"), "logs");
    ensure!(cluster.exec("there", &["cat", "/var/run/secrets/kubernetes.io/serviceaccount/namespace"])? == "default", "exec, and a token");
    cluster.kubectl(&["delete", "pod", "there", "--timeout=40s"]).map(drop)
}
