//! One real node: its names, and how oxikube runs in it.

use std::ffi::OsStr;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use namespaces::Handle;
use node_state::{Layout, layout};

use super::init;
use super::plan::{GATEWAY, GATEWAY_V6, Plan, inside, search_path};
use crate::cluster::Cluster;
use crate::real_spec::{Mount, on_node};

/// Any other variable could refer to the host's files, session or clusters.
const INHERITED: &str = "PATH OXIKUBE_LOG HTTP_PROXY HTTPS_PROXY http_proxy https_proxy";

pub struct Node {
    pub index: usize,
    pub name: String,
    /// Without the cluster's prefix.
    pub short_name: String,
    pub is_control_plane: bool,
    /// An IPv6 node has one too, for egress.
    pub address: Ipv4Addr,
    /// One per IP family of the cluster.
    pub node_ips: Vec<IpAddr>,
    pub boot: init::Boot,
    /// Its root directory, as the host sees it.
    pub root: PathBuf,
    data: PathBuf,
}

impl Node {
    pub fn new(cluster: &Cluster, plan: &Plan<'_>, index: usize) -> Self {
        let (short_name, data) = (plan.spec.node_name(index), data_directory(plan.id, index));
        let address = Ipv4Addr::from_bits(GATEWAY.network().to_bits() + index as u32 + 1);
        let address_v6 = Ipv6Addr::from_bits(GATEWAY_V6.network().to_bits() + index as u128 + 1);
        let cidrs = plan.config.service_cidr.iter().chain(plan.config.pod_network_cidr.iter());
        let mut node_ips: Vec<IpAddr> = cidrs.map(|cidr| if cidr.addr().is_ipv4() { address.into() } else { address_v6.into() }).collect();
        node_ips.dedup();
        node_ips.truncate(2);
        let mut mounts: Vec<Mount> = on_node(&plan.spec.mounts, &short_name).map(|mount| in_data_directory(mount, &data)).collect();
        // Parents first.
        mounts.sort_by(|a, b| a.node.cmp(&b.node));
        Self {
            index,
            name: format!("{}-{short_name}", cluster.name),
            is_control_plane: index < plan.spec.control_planes as usize,
            address,
            node_ips,
            root: cluster.node_root(&short_name),
            boot: init::Boot { mounts, dns_search: plan.spec.dns_search.clone() },
            short_name,
            data,
        }
    }

    /// What its last start had to say, such as settings without an effect.
    pub fn notes(&self) -> Vec<String> {
        node_state::notes::read(&layout_of(inside(&self.root, &self.data)))
    }

    /// Its port on the switch.
    pub fn port(&self) -> String {
        format!("port{}", self.index)
    }

    pub async fn oxikube(&self, handle: Handle, arguments: &[&str]) -> Result<String> {
        oxikube(handle, &self.data, arguments).await.with_context(|| format!("node {}", self.name))
    }

    /// A failed `create` deletes the log, so its error has to carry the end.
    pub fn with_log(&self, error: anyhow::Error) -> anyhow::Error {
        let log = inside(&self.root, layout_of(self.data.clone()).log_file());
        if !log.exists() {
            return error;
        }
        anyhow!("{error:#}\nThe end of the node's log:\n{}", kubeadm::daemon::tail(&log, 10))
    }

    pub fn cgroup(&self) -> String {
        cgroup(self.data.clone())
    }
}

/// The user cannot know the name of the node's data directory, and names the usual places.
fn in_data_directory(mount: &Mount, data: &Path) -> Mount {
    let places = [(layout::DATA, data.to_owned()), ("/var/lib/kubelet", layout_of(data.to_owned()).kubelet())];
    let moved = places.into_iter().find_map(|(usual, own)| Some(own.join(mount.node.strip_prefix(usual).ok()?)));
    Mount { node: moved.unwrap_or_else(|| mount.node.clone()), ..mount.clone() }
}

/// Unique on the host, because a node names its cgroup after it. The fixed width keeps one name from being a prefix of another.
pub fn data_directory(id: u64, index: usize) -> PathBuf {
    format!("{}/{id:016x}-{index:03}", layout::DATA).into()
}

/// Matches the cgroups of all nodes of a cluster.
pub fn cgroup_prefix(id: u64) -> String {
    cgroup(data_directory(id, 0)).trim_end_matches('0').to_owned()
}

fn layout_of(data: PathBuf) -> Layout {
    Layout { data, run: layout::RUN.into(), config: layout::CONFIG.into() }
}

fn cgroup(data: PathBuf) -> String {
    layout_of(data).cgroup_root().trim_start_matches('/').to_owned()
}

pub fn command(handle: Handle, data: &Path, arguments: &[&str]) -> std::process::Command {
    let mut command = enter(handle, OsStr::new(init::BINARY));
    command.args(arguments).arg("--data-dir").arg(data);
    command
}

/// The user's program, with kubectl, ctr and crictl set up for the node.
pub fn exec(handle: Handle, program: &OsStr) -> std::process::Command {
    let (mut command, layout) = (enter(handle, program), layout_of(layout::DATA.into()));
    command.stdin(std::process::Stdio::inherit()).envs(std::env::var_os("TERM").map(|value| ("TERM", value))).env("HOME", "/root");
    command.env("PATH", format!("{}:{}", init::TOOLS, search_path().display())).env("KUBECONFIG", layout.admin_conf());
    command.env("CONTAINERD_ADDRESS", layout.containerd_socket()).env("CONTAINERD_NAMESPACE", "k8s.io");
    command.env("CONTAINER_RUNTIME_ENDPOINT", format!("unix://{}", layout.containerd_socket().display()));
    command
}

fn enter(handle: Handle, program: &OsStr) -> std::process::Command {
    let mut command = handle.command(program);
    command.env_clear().envs(INHERITED.split(' ').filter_map(|name| Some((name, std::env::var_os(name)?))));
    let no_proxy = std::env::var("NO_PROXY").or_else(|_| std::env::var("no_proxy")).unwrap_or_default();
    command.env("NO_PROXY", format!("{},{},{no_proxy}", GATEWAY.trunc(), GATEWAY_V6.trunc()).trim_end_matches(','));
    command
}

/// Returns standard output.
async fn oxikube(handle: Handle, data: &Path, arguments: &[&str]) -> Result<String> {
    let output = tokio::process::Command::from(command(handle, data, arguments)).output().await.context("cannot run nsenter")?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code().is_some(), "it was stopped");
    ensure!(output.status.success(), "{}", message.trim().trim_start_matches("Error: "));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Takes a backup on a control plane, and moves it to the host.
pub async fn save(handle: Handle, id: u64, index: usize, file: &Path) -> Result<()> {
    let temporary = format!("/root/backup-{}", std::process::id());
    oxikube(handle, &data_directory(id, index), &["backup", "save", "--force", &temporary]).await?;
    let temporary = inside(&handle.root(), temporary);
    let archive = std::fs::read(&temporary)?;
    layout::remove(&temporary)?;
    Ok(layout::write_private(file, &archive)?)
}
