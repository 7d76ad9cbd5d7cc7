//! kubeadm: a control plane in static pods on one machine, a node on another, both moved to another version, and both machines as they were afterwards.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use testkit::host::{output, run as done};
use testkit::lan::Lans;
use testkit::{Cluster, TestHost, wait};

use crate::load::under_load;
use crate::manifests;
use crate::programs::Programs;

/// Places of the machine that kubeadm and the kubelet write to: each host has its own.
const PLACES: [&str; 3] = ["etc", "var/lib", "var/log"];

/// Flags that the machine's admin gives the kubelet: not kubeadm's, so `reset` leaves them.
const FLAGS: &str = "/etc/default/kubelet";

/// Our plugin under another name plays the pod network that is up to the user.
const NETWORK: &str = r#"{"cniVersion": "1.0.0", "name": "alien", "plugins": [{"type": "alien", "bridge": "alien0", "subnets": ["SUBNET"], "dataDir": "STATE"}]}"#;

/// Small disks are no reason to fail here.
pub const CONFIGURATION: &str = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: InitConfiguration\nnodeRegistration: {name: first, taints: []}\n---\n\
    apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nnetworking: {podSubnet: 10.77.0.0/16}\n---\n\
    apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nfailSwapOn: false\nevictionHard: {memory.available: 100Mi}\nimageGCHighThresholdPercent: 100\n";

pub fn run(binary: &Path) -> Result<()> {
    let (lans, programs) = (Lans::new(1)?, Programs::one(binary)?);
    let (first, second) = (machine("adm1", &lans, 1, &programs)?, machine("adm2", &lans, 2, &programs)?);
    refusals(&first)?;
    phase_by_phase(&first, &second)?;
    ends(&[&second, &first])
}

/// Each phase alone, as people call them who do something of their own between them.
fn phase_by_phase(first: &Cluster, second: &Cluster) -> Result<()> {
    let (config, socket) = (first.host.path("phases.yaml").display().to_string(), endpoint(first));
    let text = CONFIGURATION.replace("networking:", "imageRepository: mirror.test/k8s\nnetworking:");
    std::fs::write(&config, text.replace("{name: first,", &format!("{{name: first, criSocket: '{socket}',")))?;
    let mut ordered = phases(first, "init")?;
    // Many guides start the kubelet before its certificates and kubeconfig exist.
    ordered.sort_by_key(|phase| !["preflight", "kubelet-start"].contains(&phase[0].as_str()));
    for phase in ordered {
        let more = if phase == ["upload-certs"] { &["--upload-certs", "--config", &config][..] } else { &["--config", &config] };
        kubeadm(first, &[&["init", "phase"], &phase.iter().map(String::as_str).collect::<Vec<_>>()[..], more].concat())?;
    }
    is_ready(first, "first")?;
    a_pod_runs(first)?;
    etcd_tools(first)?;
    let (line, socket) = (kubeadm(first, &["token", "create", "--print-join-command"])?, endpoint(second));
    let words: Vec<&str> = line.split_whitespace().skip(2).chain(["--node-name", "second", "--cri-socket", &socket]).collect();
    for phase in phases(second, "join")?.iter().filter(|phase| phase.len() == 1) {
        kubeadm(second, &[&["join", "phase", &phase[0]], &words[..]].concat())?;
    }
    is_ready(first, "second")
}

fn etcd_tools(cluster: &Cluster) -> Result<()> {
    let script = "cd /etc/kubernetes/pki/etcd && etcdctl --endpoints https://127.0.0.1:2379 --cacert ca.crt --cert server.crt --key server.key \
        snapshot save /tmp/etcd.db && etcdutl snapshot status /tmp/etcd.db";
    let exec = ["-n", "kube-system", "exec", "etcd-first", "--", "sh", "-c", script];
    wait::until(Duration::from_secs(60), "etcdctl saves a snapshot", || cluster.kubectl(&exec).map(drop))
}

/// Those that the help of a command lists, each with its part where it has some.
fn phases(machine: &Cluster, command: &str) -> Result<Vec<Vec<String>>> {
    let help = kubeadm(machine, &[command, "--help"])?;
    let (_, listed) = help.split_once("Phases, in their order:").context("the help lists the phases")?;
    let mut found: Vec<Vec<String>> = Vec::new();
    let mut group = String::new();
    for name in listed.lines().filter_map(|line| line.split_whitespace().next()) {
        match name.strip_prefix('/') {
            Some(part) => {
                found.retain(|phase| *phase != [group.clone()]);
                found.push(vec![group.clone(), part.to_owned()]);
            }
            None => {
                group = name.to_owned();
                found.push(vec![group.clone()]);
            }
        }
    }
    Ok(found)
}

/// `make upgrade-test`: the long story.
pub fn changes(binary: &Path) -> Result<()> {
    let (lans, programs) = (Lans::new(1)?, Programs::new(binary)?);
    let (first, second) = (machine("adm1", &lans, 1, &programs)?, machine("adm2", &lans, 2, &programs)?);
    after_a_failure(&first)?;
    a_control_plane(&first)?;
    let token = joins_by_token(&first, &second)?;
    joins_by_file(&first, &second, &token)?;
    another_version(&programs, &first, &second)?;
    ends(&[&second, &first])?;
    on_an_etcd_of_others(&first, &second)?;
    ends(&[])
}

pub fn a_control_plane(machine: &Cluster) -> Result<()> {
    let config = machine.host.path("kubeadm.yaml").display().to_string();
    std::fs::write(&config, CONFIGURATION)?;
    let told = kubeadm(machine, &["init", "--config", &config, "--cri-socket", &endpoint(machine)])?;
    ensure!(told.contains("initialized successfully"), "{told}");
    is_ready(machine, "first")?;
    a_pod_runs(machine)
}

pub fn ends(machines: &[&Cluster]) -> Result<()> {
    for machine in machines {
        kubeadm(machine, &["reset", "--force", "--cleanup-tmp-dir"])?;
        is_clean(machine)?;
    }
    for name in ["adm1", "adm2", "adm3", "adm4", "adm5", "mix1", "mix2", "mix3", "mix4"] {
        // A machine that was lost has cleaned up nothing.
        remove_cgroups(name)?;
    }
    Ok(())
}

pub fn remove_cgroups(name: &str) -> Result<()> {
    Ok(namespaces::remove_cgroups(&cgroup(name))?)
}

/// An API server that does not start: `reset` takes away what was made up to there, and no file of others.
fn after_a_failure(machine: &Cluster) -> Result<()> {
    let text = CONFIGURATION
        .replace("kind: InitConfiguration\n", "kind: InitConfiguration\ntimeouts: {controlPlaneComponentHealthCheck: 8s}\n")
        .replace("networking:", "apiServer: {extraArgs: [{name: no-such-flag, value: x}]}\nnetworking:");
    let (config, mine) = (machine.host.path("broken.yaml"), upper_of(&machine.host, "etc").join("kubernetes/mine"));
    std::fs::write(&config, text)?;
    let failed = command(machine, &["init", "--config", &config.display().to_string(), "--cri-socket", &endpoint(machine)]).output()?;
    let text = String::from_utf8_lossy(&failed.stderr);
    ensure!(!failed.status.success() && text.contains("kube-apiserver is not healthy after 8s"), "{text}");
    done(machine.host.command("touch").arg("/etc/kubernetes/mine"))?;
    kubeadm(machine, &["reset", "--force"])?;
    ensure!(mine.exists(), "a file of somebody else stays");
    done(machine.host.command("rm").arg("/etc/kubernetes/mine"))?;
    is_clean(machine)
}

pub fn is_ready(cluster: &Cluster, node: &str) -> Result<()> {
    cluster.wait_value(&["node", node], "{.status.conditions[?(@.type==\"Ready\")].status}", "True", 60)
}

/// Returns the token.
fn joins_by_token(first: &Cluster, second: &Cluster) -> Result<String> {
    let (line, socket) = (kubeadm(first, &["token", "create", "--print-join-command"])?, endpoint(second));
    let words: Vec<&str> = line.split_whitespace().skip(1).chain(["--node-name", "second", "--cri-socket", &socket]).collect();
    kubeadm(second, &words)?;
    is_ready(first, "second")?;
    Ok(words.get(3).context("the line has a token")?.to_string())
}

fn joins_by_file(first: &Cluster, second: &Cluster, token: &str) -> Result<()> {
    kubeadm(second, &["reset", "--force"])?;
    is_clean(second)?;
    first.kubectl(&["delete", "node", "second"])?;
    // What anybody may know of the cluster, without credentials.
    let file = second.host.path("cluster.conf");
    std::fs::write(&file, first.jsonpath(&["-n", "kube-public", "configmap", "cluster-info"], "{.data.kubeconfig}")?)?;
    let (file, socket) = (file.display().to_string(), endpoint(second));
    let line = ["join", "--discovery-file", &file, "--tls-bootstrap-token", token, "--node-name", "second", "--cri-socket", &socket];
    kubeadm(second, &line)?;
    is_ready(first, "second")
}

/// A scheduler that does not start, and not much patience.
const BROKEN: &str = "spec: {containers: [{name: kube-scheduler, command: [kube-scheduler, --no-such-flag]}]}\n";
const IMPATIENT: &str = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: UpgradeConfiguration\ntimeouts: {upgradeManifests: 30s}\n";

fn another_version(programs: &Programs, first: &Cluster, second: &Cluster) -> Result<()> {
    let manifest = |name: &str| std::fs::read_to_string(upper_of(&first.host, "etc").join(format!("kubernetes/manifests/{name}.yaml")));
    let before = manifest("kube-controller-manager")?;
    for machine in [first, second] {
        programs.install_newer(machine)?;
    }
    // Pods of different nodes do not reach each other on the network that is played here, nor the API server: new ones of cluster DNS belong on the first.
    first.kubectl(&["cordon", "second"])?;
    kubeadm(first, &["upgrade", "plan"])?;
    let folder = first.host.path("patches");
    std::fs::create_dir_all(&folder)?;
    std::fs::write(folder.join("kube-scheduler.yaml"), BROKEN)?;
    std::fs::write(first.host.path("upgrade.yaml"), IMPATIENT)?;
    let (folder, config) = (folder.display().to_string(), first.host.path("upgrade.yaml").display().to_string());
    let failed = command(first, &["upgrade", "apply", "--yes", "--config", &config, "--patches", &folder]).output()?;
    let text = String::from_utf8_lossy(&failed.stderr);
    ensure!(!failed.status.success() && text.contains("restored the previous manifests"), "{text}");
    ensure!(manifest("kube-controller-manager")? == before, "that of a pod that was well, too");
    let silent = under_load("upgraded", &[first], || {
        let told = kubeadm(first, &["upgrade", "apply", "--yes"])?;
        ensure!(told.contains("SUCCESS"), "{told}");
        Ok(())
    })?;
    println!("kubeadm upgrade apply on the only control plane: a write took {:.1} s at most", silent.as_secs_f64());
    ensure!(manifest("kube-controller-manager")? != before, "it has the new program");
    kubeadm(second, &["upgrade", "node"])?;
    is_ready(first, "second")?;
    a_pod_runs(first)
}

/// The cluster's store is on another machine. One of its addresses does not answer.
fn on_an_etcd_of_others(machine: &Cluster, other: &Cluster) -> Result<()> {
    let url = |port: u16| format!("http://{}:{port}", other.host.address());
    let mut etcd = other.oxikube("etcd");
    etcd.arg("--data-dir").arg(other.host.path("etcd")).args(["--listen-client-urls", &url(23790), "--advertise-client-urls", &url(23790)]);
    // It ends with the host.
    etcd.args(["--listen-peer-urls", &url(23800)]).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let external = format!("etcd: {{external: {{endpoints: ['{}', '{}']}}}}\nnetworking:", url(23791), url(23790));
    std::fs::write(machine.host.path("external.yaml"), CONFIGURATION.replace("networking:", &external))?;
    kubeadm(machine, &["init", "--config", &machine.host.path("external.yaml").display().to_string(), "--cri-socket", &endpoint(machine)])?;
    is_ready(machine, "first")?;
    ensure!(!upper_of(&machine.host, "etc").join("kubernetes/manifests/etcd.yaml").exists(), "no etcd of its own");
    kubeadm(machine, &["reset", "--force"])?;
    is_clean(machine)
}

/// A host with folders of its own where kubeadm's files are, and a containerd that somebody else made.
pub fn machine(name: &str, lans: &Lans, number: u8, programs: &Programs) -> Result<Cluster> {
    let cluster = programs.installed(TestHost::on_lan(name, lans, 0, number)?)?;
    let host = &cluster.host;
    for place in PLACES {
        let layer = |kind: &str| host.path("layers").join(place.replace('/', "-")).join(kind);
        let (upper, work) = (layer("upper"), layer("work"));
        std::fs::create_dir_all(&upper)?;
        std::fs::create_dir_all(&work)?;
        let options = format!("lowerdir=/{place},upperdir={},workdir={}", upper.display(), work.display());
        let mut mount = host.command("mount");
        match place {
            "etc" => mount.args(["-t", "overlay", "overlay", "-o", &options]),
            // Clusters of other tests make and remove /var/lib/kubelet meanwhile, which a layer above it does not bear.
            _ => mount.arg("--bind").arg(upper),
        };
        done(mount.arg(format!("/{place}")))?;
    }
    // Pid files are in /run, and namespaces of pods in a folder there.
    done(host.command("mount").args(["-t", "tmpfs", "run", "/run"]))?;
    done(host.command("mkdir").args(["-p", "/run/netns"]))?;
    done(host.command("sysctl").args(["-qw", "net.ipv4.ip_forward=1"]))?;
    // Hosts share the control groups of this machine, which kubelets take for their own.
    let flags = format!("KUBELET_EXTRA_ARGS=--cgroup-root=/{}\n", cgroup(name));
    done(host.command("sh").args(["-c", &format!("mkdir -p /etc/default && printf '{flags}' >{FLAGS}")]))?;
    start_containerd(host, number, cluster.binary())?;
    // Where a test looks for the admin's kubeconfig.
    std::os::unix::fs::symlink(upper_of(host, "etc").join("kubernetes"), host.path("config"))?;
    Ok(cluster)
}

pub fn cgroup(name: &str) -> String {
    format!("oxikube-e2e-{name}")
}

pub fn upper_of(host: &TestHost, place: &str) -> PathBuf {
    host.path("layers").join(place.replace('/', "-")).join("upper")
}

fn start_containerd(host: &TestHost, number: u8, binary: &Path) -> Result<()> {
    let folder = host.path("runtime");
    let shown = folder.display();
    for part in ["plugins", "networks"] {
        std::fs::create_dir_all(folder.join(part))?;
    }
    for name in ["alien", "loopback"] {
        std::os::unix::fs::symlink(binary, folder.join("plugins").join(name))?;
    }
    let network =
        NETWORK.replace("SUBNET", &format!("10.77.{number}.0/24")).replace("STATE", &folder.join("allocations").display().to_string());
    std::fs::write(folder.join("networks/10-alien.conflist"), network)?;
    let config = format!(
        "version = 2\nroot = \"{shown}/root\"\nstate = \"{shown}/state\"\n[grpc]\n  address = \"{shown}/containerd.sock\"\n\
         [plugins.\"io.containerd.nri.v1.nri\"]\n  disable = true\n[plugins.\"io.containerd.internal.v1.opt\"]\n  path = \"{shown}/opt\"\n\
         [plugins.\"io.containerd.grpc.v1.cri\"]\n  sandbox_image = \"oxikube.io/pause:1\"\n  restrict_oom_score_adj = true\n\
         [plugins.\"io.containerd.grpc.v1.cri\".cni]\n  bin_dir = \"{shown}/plugins\"\n  conf_dir = \"{shown}/networks\"\n"
    );
    std::fs::write(folder.join("config.toml"), config)?;
    let log = std::fs::File::create(folder.join("log"))?;
    // It ends with the host.
    host.command("containerd").arg("--config").arg(folder.join("config.toml")).stdout(Stdio::null()).stderr(log).spawn()?;
    wait::until(Duration::from_secs(20), "containerd", || Ok(std::os::unix::net::UnixStream::connect(folder.join("containerd.sock"))?))
        .map(drop)
}

pub fn endpoint(machine: &Cluster) -> String {
    format!("unix://{}", machine.host.path("runtime/containerd.sock").display())
}

fn command(machine: &Cluster, arguments: &[&str]) -> Command {
    let mut command = machine.oxikube("kubeadm");
    command.args(arguments);
    command
}

pub fn kubeadm(machine: &Cluster, arguments: &[&str]) -> Result<String> {
    output(&mut command(machine, arguments)).with_context(|| {
        let log = std::fs::read_to_string(upper_of(&machine.host, "var/log").join("kubelet.log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        format!("the end of the kubelet's log:\n{}", lines[lines.len().saturating_sub(30)..].join("\n"))
    })
}

/// All faults at once, with upstream's code, and nothing written.
fn refusals(machine: &Cluster) -> Result<()> {
    let taken = machine.host.listen(10250)?;
    let refused = command(machine, &["init", "--cri-socket", "unix:///nowhere.sock"]).output()?;
    drop(taken);
    let text = String::from_utf8_lossy(&refused.stderr);
    ensure!(refused.status.code() == Some(2), "{text}");
    ensure!(text.contains("[ERROR Port-10250]") && text.contains("[ERROR CRI]"), "{text}");
    let invalid = command(machine, &["init", "--kubernetes-version", "v1.30.0"]).output()?;
    ensure!(invalid.status.code() == Some(3), "{}", String::from_utf8_lossy(&invalid.stderr));
    is_clean(machine)
}

fn a_pod_runs(cluster: &Cluster) -> Result<()> {
    let rollout = cluster.kubectl(&["-n", "kube-system", "rollout", "status", "deployment/coredns", "--timeout=90s"]);
    rollout.with_context(|| {
        let dns = cluster.kubectl(&["-n", "kube-system", "describe", "pods", "-l", "k8s-app=kube-dns"]);
        format!("the pods of cluster DNS:\n{}", dns.unwrap_or_default())
    })?;
    cluster.apply(&manifests::sleeper("here", ""))?;
    cluster.wait_ready("here", 40)?;
    let name = "kubernetes.default.svc.cluster.local";
    let found = wait::until(Duration::from_secs(20), "cluster DNS answers", || cluster.exec("here", &["nslookup", name]))?;
    ensure!(found.contains("10.96.0.1"), "{found}");
    let address = cluster.jsonpath(&["pod", "here"], "{.status.podIP}")?;
    ensure!(address.starts_with("10.77."), "the pod is on the user's network: {address}");
    let roots = ["/etc/kubernetes", "/var/lib/kubelet/", "/var/lib/etcd", "/var/log/kubelet.log"].map(PathBuf::from);
    crate::permissions::walk(&cluster.host, &roots, &["/config.yaml", "/kubeadm-flags.env", "/kubeadm-images"])?;
    cluster.kubectl(&["delete", "pod", "here", "--grace-period=0", "--force"]).map(drop)
}

/// No file, process or rule of a cluster is left.
fn is_clean(machine: &Cluster) -> Result<()> {
    for place in PLACES {
        let upper = upper_of(&machine.host, place);
        let found = output(Command::new("find").arg(&upper).args(["-type", "f", "-not", "-path", "*/upper/default/kubelet"]))?;
        ensure!(found.is_empty(), "files stay behind in /{place}:\n{found}");
    }
    let rules = output(machine.host.command("nft").args(["list", "tables"]))?;
    ensure!(!rules.contains("kube-proxy"), "rules stay behind: {rules}");
    let pods = output(machine.host.command("ctr").arg("--address").arg(machine.host.path("runtime/containerd.sock")).args([
        "-n",
        "k8s.io",
        "containers",
        "list",
        "-q",
    ]))?;
    if pods.trim().is_empty() { Ok(()) } else { bail!("containers stay behind: {pods}") }
}
