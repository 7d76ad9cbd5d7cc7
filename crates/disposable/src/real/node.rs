//! One real node: its names, and how oxikube runs in it.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use namespaces::Handle;
use node_state::{Layout, layout};

use super::init;
use super::plan::{GATEWAY, Plan, inside};
use crate::cluster::Cluster;

/// Any other variable could refer to the host's files, session or clusters.
const INHERITED: &str = "PATH OXIKUBE_LOG HTTP_PROXY HTTPS_PROXY http_proxy https_proxy";

pub struct Node {
    pub index: usize,
    pub name: String,
    pub is_control_plane: bool,
    pub address: Ipv4Addr,
    /// Its root directory, as the host sees it.
    pub root: PathBuf,
    data: PathBuf,
}

impl Node {
    /// Nodes are named as in kind.
    pub fn new(cluster: &Cluster, plan: &Plan<'_>, index: usize) -> Self {
        let worker = index.checked_sub(plan.control_planes as usize);
        let (role, number) = worker.map_or(("control-plane", index + 1), |worker| ("worker", worker + 1));
        let name = format!("{}-{role}{}", cluster.name, if number == 1 { String::new() } else { number.to_string() });
        let address = Ipv4Addr::from_bits(GATEWAY.network().to_bits() + index as u32 + 1);
        let root = cluster.directory.join("nodes").join(&name);
        Self { index, name, is_control_plane: worker.is_none(), address, root, data: data_directory(plan.id, index) }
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
    let mut command = handle.command(init::BINARY);
    command.args(arguments).arg("--data-dir").arg(data).env_clear();
    command.envs(INHERITED.split(' ').filter_map(|name| Some((name, std::env::var_os(name)?))));
    let no_proxy = std::env::var("NO_PROXY").or_else(|_| std::env::var("no_proxy")).unwrap_or_default();
    command.env("NO_PROXY", format!("{},{no_proxy}", GATEWAY.trunc()).trim_end_matches(','));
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
