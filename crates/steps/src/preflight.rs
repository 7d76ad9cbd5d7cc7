//! What must hold before a cluster starts: each check names the cause and the remedy. Changes nothing on the host.

use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use kubeadm::machine;
use node_runtime::containerd;
use node_runtime::runtime::Runtime;
use node_state::Installation;
use node_state::config::{self, Config, OfFamily, ProxyMode, Scope};
use node_state::layout::{self, Layout};

use crate::{components, etcd_config, unit};

/// Free space below which nothing is started.
const MIN_FREE_BYTES: u64 = 256 * 1024 * 1024;
const PORT_TRIES: usize = 20;
const PORT_PAUSE: Duration = Duration::from_millis(50);
/// 2025-01-01: no certificate of ours can be older than the program.
const OLDEST_SANE_TIME_S: i64 = 1_735_689_600;
/// Programs that the node needs on PATH, with the Debian package that brings each.
const PROGRAMS: &[(&str, &str)] = &[("nft", "nftables")];
const IPTABLES_PROGRAMS: &[(&str, &str)] = &[("iptables-restore", "iptables"), ("iptables-save", "iptables")];
const RUNTIME_PROGRAMS: &[(&str, &str)] = &[("containerd", "containerd"), ("runc", "runc"), ("ctr", "containerd")];

/// Returns every problem. `running`: the node that is about to be replaced, and still holds its ports.
pub async fn check(node: &Installation, running: Option<&Installation>, mode: Mode) -> Vec<anyhow::Error> {
    let (layout, now) = (&node.layout, base::clock::now());
    let mut results = vec![
        clock(now),
        name_is_valid(node.name()),
        no_other_cluster(&layout.data, kubeadm::has_node()),
        space(&layout.data),
        writable(&layout.settings_file()),
        node.addresses().and_then(|addresses| settings(node, &addresses)),
    ];
    results.extend((node.config.service && mode != Mode::Foreground).then(unit::check));
    if node.is_witness() {
        results.push(witness_settings(node));
    } else {
        results.extend(for_pods(node, mode).await);
    }
    results.extend(ports_free(node, running));
    if node.is_control_plane() {
        results.extend([authority_is_valid(layout, now), ranges(&node.config)]);
        // These need the certificates and the datastore of a running node.
        if running.is_some() && results.iter().all(Result::is_ok) {
            results.push(match components::load_apiserver_files(node) {
                Ok(()) => crate::encryption_check::can_read_running(node).await,
                failed => failed,
            });
        }
    }
    results.into_iter().filter_map(Result::err).collect()
}

async fn for_pods(node: &Installation, mode: Mode) -> Vec<Result<()>> {
    let mut results = vec![programs(node).and_then(|()| packet_filter()), cgroups().map(drop), same_network(node)];
    results.push(match &node.config.container_runtime_endpoint {
        Some(endpoint) => runtime_answers(endpoint).await,
        None => run_is_free(&node.layout),
    });
    // The daemon itself falls back to the last configuration that worked.
    results.extend((mode != Mode::Foreground).then(|| crate::managed_runtime::check(node)));
    // At boot, resolv.conf may appear later.
    results.extend((mode != Mode::Foreground).then(|| crate::host_files::check(node)));
    results.extend((mode != Mode::Foreground).then(|| crate::network_settings::check_host(node)));
    results
}

fn witness_settings(node: &Installation) -> Result<()> {
    const ACTING: &[&str] =
        &["node-name", "node-ip", "service", "v", "remote-upgrade", "etcd-arg", "http-proxy", "https-proxy", "no-proxy"];
    let mut own = node.config.changed_from(&Config::from_values(&node.sources.inherited)?);
    own.retain(|key| !ACTING.contains(&key.as_str()) && !key.starts_with("backup-") && config::scope(key) != Some(Scope::Cluster));
    ensure!(own.is_empty(), "these settings do not apply to a witness: {}", own.join(", "));
    Ok(())
}

/// The checks that do not depend on what a restore stops or replaces. `staged`: the restored node, on a copy of its files. `layout`: its real one.
pub async fn before_restore(staged: &Installation, layout: &Layout, running: Option<&Installation>) -> Vec<anyhow::Error> {
    let now = base::clock::now();
    let mut results = vec![
        clock(now).and_then(|()| authority_is_valid(&staged.layout, now)),
        name_is_valid(staged.name()),
        programs(staged).and_then(|()| packet_filter()),
        cgroups().map(drop),
        no_other_cluster(&layout.data, kubeadm::has_node()),
        space(&layout.data),
        staged.addresses().and_then(|addresses| settings(staged, &addresses)),
        ranges(&staged.config),
        match &staged.config.container_runtime_endpoint {
            Some(endpoint) => runtime_answers(endpoint).await,
            None => run_is_free(layout),
        },
    ];
    results.extend(staged.config.service.then(unit::check));
    results.into_iter().chain(ports_free(staged, running)).filter_map(Result::err).collect()
}

pub fn as_root(command: &str) -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "oxikube {command} must run as root. Try: sudo oxikube {command}");
    Ok(())
}

/// Builds every component's config.
pub fn settings(node: &Installation, addresses: &[std::net::IpAddr]) -> Result<()> {
    components::kubelet(node, addresses)?.resolve().context("the kubelet's configuration")?;
    components::kube_proxy(node, addresses)?;
    node.config.trash_limits()?;
    crate::network_settings::validate(&node.config)?;
    if node.is_control_plane() {
        components::apiserver(node)?;
        crate::backups::validate(&node.config)?;
        crate::shared_dashboard::custom_certificate(&node.config)?;
        components::controller_manager(node)?;
        components::scheduler(node)?;
        return etcd_config::etcd_options(node).map(drop);
    }
    let mut own = node.config.changed_from(&Config::from_values(&node.sources.inherited)?);
    own.retain(|key| matches!(config::scope(key), Some(Scope::ControlPlane | Scope::Cluster)));
    ensure!(own.is_empty(), "these settings apply only to control planes: {}", own.join(", "));
    Ok(())
}

pub fn etcd_ports(config: &Config) -> [(u16, &'static str); 2] {
    [(config.etcd_client_port, "--etcd-client-port"), (config.etcd_peer_port, "--etcd-peer-port")]
}

/// The ports without which the node cannot start, with their flags.
fn ports(node: &Installation) -> Vec<(u16, &'static str)> {
    let config = &node.config;
    if node.is_witness() {
        return etcd_ports(config).into();
    }
    let mut ports = vec![(config.kubelet_port, "--kubelet-port")];
    ports.extend(node.is_control_plane().then_some((config.apiserver_bind_port, "--apiserver-bind-port")));
    if node.is_etcd_member() {
        ports.extend(etcd_ports(config));
    }
    ports.extend(config.dashboard.then_some((config.dashboard_port, "--dashboard-port")));
    if config.ingress {
        ports.extend([(config.ingress_http_port, "--ingress-http-port"), (config.ingress_https_port, "--ingress-https-port")]);
    }
    ports
}

/// `running` releases its ports. A single control plane also holds etcd's client port, if that was free.
fn ports_free(node: &Installation, running: Option<&Installation>) -> Vec<Result<()>> {
    let is_held = |port| running.is_some_and(|running| ports(running).iter().any(|(own, _)| *own == port) || owns_port(running, port));
    ports(node).into_iter().filter(|(port, _)| !is_held(*port)).map(|(port, flag)| port_free(port, flag)).collect()
}

/// Whether nothing but this node's own loopback listener occupies `port`.
pub fn owns_port(node: &Installation, port: u16) -> bool {
    port == node.config.etcd_client_port
        && etcd_config::uses_loopback(node)
        && node.address().is_ok_and(|ip| TcpListener::bind((ip, port)).is_ok())
}

/// Returns the cgroup version. runc cannot create a container without a writable hierarchy.
pub fn cgroups() -> Result<String> {
    let root = Path::new("/sys/fs/cgroup");
    let (version, hierarchy) =
        if root.join("cgroup.controllers").exists() { ("v2", root.to_owned()) } else { ("v1", root.join("devices")) };
    rustix::fs::access(hierarchy.join("cgroup.procs"), rustix::fs::Access::WRITE_OK)
        .context("no writable cgroup file system at /sys/fs/cgroup, so no pod can start. Mount one; in a container, run it privileged")?;
    Ok(version.into())
}

/// Files and control groups of both would be the same ones.
fn no_other_cluster(data: &Path, is_kubeadms: bool) -> Result<()> {
    if data == Path::new(layout::DATA) && is_kubeadms {
        bail!("this host is already a node of a kubeadm cluster. Remove it first: kubeadm reset");
    }
    Ok(())
}

/// Two of them with one folder take each other's containers for left behind.
fn run_is_free(layout: &Layout) -> Result<()> {
    if layout.is_run_of_others() {
        bail!("another containerd has its state in {}. Choose a dedicated directory with --run-dir", layout.run.display());
    }
    Ok(())
}

/// Pods that an earlier start left are on the network of that one.
fn same_network(node: &Installation) -> Result<()> {
    if node.has_managed_runtime() && !containerd::fits(&node.layout, &node.network_folders()) {
        bail!("existing pods use a different network than --network selects. Remove them first: oxikube down");
    }
    Ok(())
}

pub fn report(title: &str, problems: &[anyhow::Error]) -> Result<()> {
    if problems.is_empty() { Ok(()) } else { Err(combine(title, problems)) }
}

pub fn combine(title: &str, problems: &[anyhow::Error]) -> anyhow::Error {
    match problems {
        [one] => anyhow!("{one:#}"),
        many => anyhow!("{title}:\n  - {}", many.iter().map(|problem| format!("{problem:#}")).collect::<Vec<_>>().join("\n  - ")),
    }
}

fn name_is_valid(name: &str) -> Result<()> {
    if machine::is_node_name(name) {
        return Ok(());
    }
    bail!(
        "invalid node name {name:?}: use lowercase letters, digits, '-' and '.', starting and ending with a letter or digit. Set one with --node-name"
    )
}

fn clock(now: jiff::Timestamp) -> Result<()> {
    if now.as_second() < OLDEST_SANE_TIME_S {
        bail!("the clock says {now}, which is before this binary was built: certificates would be invalid. Set the clock, then try again");
    }
    Ok(())
}

/// A cluster that was made before has an authority whose time the clock must be in: else every certificate fails, with less telling errors.
fn authority_is_valid(layout: &Layout, now: jiff::Timestamp) -> Result<()> {
    let path = layout.pki().join("ca.crt");
    let Some(pem) = pki::files::read(&path).with_context(|| format!("reading {}", path.display()))? else { return Ok(()) };
    let authority = pki::Certificate::from_pem(&pem).with_context(|| format!("reading {}", path.display()))?;
    authority.check_time(now).with_context(|| {
        format!(
            "the clock says {now}, and the cluster's CA {} is not valid then. Set the clock; if it is right, the CA must be replaced",
            path.display()
        )
    })
}

fn programs(node: &Installation) -> Result<()> {
    let own_runtime = node.has_managed_runtime();
    let missing: Vec<&(&str, &str)> = PROGRAMS
        .iter()
        .chain(if own_runtime { RUNTIME_PROGRAMS } else { &[] })
        .chain(if node.config.proxy_mode == ProxyMode::Iptables { IPTABLES_PROGRAMS } else { &[] })
        .filter(|(program, _)| host::programs::find(program).is_none())
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = missing.iter().map(|(program, _)| *program).collect();
    let mut packages: Vec<&str> = missing.iter().map(|(_, package)| *package).collect();
    packages.dedup();
    bail!("not found on PATH: {}. On Debian: apt-get install {}", names.join(", "), packages.join(" "))
}

/// What Services and the pod network are made of. An nft that is too old or was built without JSON, and a kernel without a part of it, fail here and not in the middle
/// of a start.
const FILTER_SAMPLE: &str = "table inet oxikube-check {
  map verdicts { type inet_proto . inet_service : verdict ; }
  chain prerouting { type nat hook prerouting priority -100 ; meta l4proto . th dport vmap @verdicts ; numgen random mod 2 vmap { 0 : accept, 1 : accept } ; }
  chain postrouting { type nat hook postrouting priority 100 ; masquerade ; }
}
";

/// Tries the sample without putting it into force.
fn packet_filter() -> Result<()> {
    let mut nft = Command::new("nft");
    nft.args(["--json", "--check", "--file", "-"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = nft.spawn().context("running nft")?;
    // One that ends before it has read all says why.
    drop(child.stdin.take().context("nft has a standard input")?.write_all(FILTER_SAMPLE.as_bytes()));
    let output = child.wait_with_output().context("waiting for nft")?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    bail!(
        "nftables on this host lacks features that Services need: {}. nftables 0.9.3 or newer with JSON, and a kernel with nf_tables and NAT (5.2 or newer) are needed",
        said.lines().next().unwrap_or("nft failed").trim()
    )
}

/// A process that was killed a moment ago may still hold its ports, so this waits briefly.
fn port_free(port: u16, flag: &str) -> Result<()> {
    (0..PORT_TRIES).take_while(|_| bind(port).is_err()).for_each(|_| std::thread::sleep(PORT_PAUSE));
    port_free_now(port, flag)
}

fn bind(port: u16) -> std::io::Result<TcpListener> {
    TcpListener::bind(SocketAddr::from(([0, 0, 0, 0], port)))
}

pub fn port_free_now(port: u16, flag: &str) -> Result<()> {
    match bind(port) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            bail!("port {port} is in use by {}. Stop it, or choose another port with {flag}", host::port_holder(port))
        }
        Err(error) => Err(error).with_context(|| format!("trying port {port}")),
    }
}

fn space(data: &Path) -> Result<()> {
    let existing = data.ancestors().find(|path| path.exists()).unwrap_or(Path::new("/"));
    let stat = rustix::fs::statvfs(existing).with_context(|| format!("getting the free space of {}", existing.display()))?;
    let free = stat.f_bavail * stat.f_frsize;
    if free < MIN_FREE_BYTES {
        bail!(
            "only {} MB are free on the disk of {}, {} MB are needed. Free some space, or choose another directory with --data-dir",
            free / 1_000_000,
            data.display(),
            MIN_FREE_BYTES / 1_000_000
        );
    }
    Ok(())
}

async fn runtime_answers(endpoint: &str) -> Result<()> {
    let path = Path::new(endpoint.strip_prefix("unix://").unwrap_or(endpoint));
    if !path.exists() {
        bail!(
            "no container runtime at {}: the socket does not exist. Start the runtime, or leave --container-runtime-endpoint out to use oxikube's own containerd",
            path.display()
        );
    }
    if !containerd::answers(path) {
        bail!("the container runtime's socket {} is stale: nothing accepts connections on it. Start the runtime again", path.display());
    }
    Runtime::connect(path).await.map(drop)
}

/// Ranges that nodes cannot share, or that name one address twice.
fn ranges(config: &Config) -> Result<()> {
    for pods in config.pod_network_cidr.iter() {
        let (node, shortest) = if pods.is_v6() { (64, 48) } else { (24, 8) };
        if !(shortest..=node).contains(&pods.prefix_len()) {
            bail!("--pod-network-cidr {pods}: each node gets a /{node} of it, so its prefix must be /{shortest} to /{node}");
        }
        if let Some(services) = config.service_cidr.iter().find(|services| services.contains(pods) || pods.contains(*services)) {
            bail!("--pod-network-cidr {pods} and --service-cidr {services} overlap: choose disjoint CIDRs");
        }
    }
    Ok(())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Background,
    /// This process becomes the daemon.
    Foreground,
    DryRun,
}

/// Whether a file can be created or atomically replaced at `path`.
pub fn writable(path: &Path) -> Result<()> {
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let directory = path.ancestors().skip(1).find(|directory| directory.exists());
    for existing in directory.into_iter().chain(path.exists().then_some(&*path)) {
        rustix::fs::access(existing, rustix::fs::Access::WRITE_OK).with_context(|| format!("cannot write {}", path.display()))?;
    }
    ensure!(!path.exists() || !host::mounts::is_mount_point(&path)?, "cannot replace {}: it is a mount point", path.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_told_together() {
        let fault = |text: &str| anyhow::anyhow!("{text}").context("it");
        assert!(report("no", &[]).is_ok());
        assert_eq!(report("no", &[fault("a")]).unwrap_err().to_string(), "it: a");
        assert_eq!(report("no", &[fault("a"), fault("b")]).unwrap_err().to_string(), "no:\n  - it: a\n  - it: b");
    }
    #[test]
    fn a_second_cluster_on_the_machine() {
        assert!(no_other_cluster(Path::new(layout::DATA), false).is_ok() && no_other_cluster(Path::new("/srv/other"), true).is_ok());
        assert!(no_other_cluster(Path::new(layout::DATA), true).unwrap_err().to_string().contains("kubeadm reset"));
    }

    #[test]
    fn a_single_control_plane_does_not_block_its_own_etcd_port() {
        let (directory, listener) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        let mut single = Installation::example(directory.path(), "");
        single.config.node_ip = Some("127.0.0.2".parse().unwrap());
        (single.config.etcd_client_port, single.config.etcd_peer_port) = (listener.local_addr().unwrap().port(), 0);
        let mut member = single.clone();
        member.identity.datastore = node_state::identity::Datastore::Member;
        ports_free(&member, Some(&single)).into_iter().for_each(Result::unwrap);
        layout::write_json(&single.layout.foreign_etcd_port_file(), &single.config.etcd_client_port).unwrap();
        assert!(ports_free(&member, Some(&single)).iter().any(Result::is_err));
    }

    #[test]
    fn ranges_that_overlap() {
        let check = |services: &str, pods: &str, part: &str| {
            let config = Config {
                service_cidr: services.parse().unwrap(),
                pod_network_cidr: pods.parse().unwrap(),
                ..Config::from_values(&Default::default()).unwrap()
            };
            let told = ranges(&config).map_or_else(|error| error.to_string(), |()| String::new());
            assert!(told.contains(part) && told.is_empty() == part.is_empty(), "{services} {pods}: {told}");
        };
        check("10.96.0.0/12", "10.244.0.0/16", "");
        check("10.96.0.0/12,fd00:1::/108", "10.100.0.0/16", "--pod-network-cidr 10.100.0.0/16 and --service-cidr 10.96.0.0/12 overlap");
        check("10.96.0.0/12", "10.0.0.0/8", "overlap");
        check("10.96.0.0/12", "10.244.0.0/25", "each node gets a /24");
    }
}
