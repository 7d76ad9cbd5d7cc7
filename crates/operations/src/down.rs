//! `oxikube down`: ends the cluster and takes away all that it made on the host; with `--delete-data` its state too.

use std::path::Path;

use anyhow::{Context, Result, bail};
use node_runtime::containerd;
use node_runtime::runtime::Runtime;
use node_state::Installation;
use node_state::layout::{self, Layout, remove_folder};
use steps::stop_pods::{PodShutdown, StopMode};
use steps::unit::{self, STOP_TIMEOUT};
use steps::{external_cni, external_runtime, preflight, say, shortcut};

pub async fn run(given: &Layout, delete_data: bool, mode: StopMode) -> Result<()> {
    preflight::as_root("down")?;
    let known = Installation::load(given)?;
    let layout = known.as_ref().map_or(given, |node| &node.layout).clone();
    if known.is_none() && layout.data == Path::new(layout::DATA) && kubeadm::has_node() {
        bail!("this host was set up by kubeadm, not by `oxikube up`. To remove it from its cluster: kubeadm reset");
    }
    let socket = known.as_ref().map_or_else(|| layout.containerd_socket(), Installation::runtime_socket);
    let shutdown = PodShutdown::new(&socket, &layout.kubelet(), mode);
    step("cluster process", shutdown.before(unit::stop(&layout, STOP_TIMEOUT)).await?);
    unit::remove(&layout)?;
    let node = known.as_ref();
    let own_runtime = node.is_none_or(Installation::has_managed_runtime);
    end_pods(&layout, node, own_runtime, &shutdown).await?;
    if own_runtime {
        step("containerd", containerd::take_down(&layout).await?);
    }
    if own_runtime && node.is_some_and(|node| node.config.has_external_cni()) {
        external_cni::take_plugins_back()?;
    }
    external_runtime::leave(&layout, &std::env::current_exe().context("locating the oxikube binary")?).await?;
    steps::cleanup::host(&layout)?;
    kubelet::remove_logind_override().context("removing the kubelet's logind drop-in")?;
    shortcut::withdraw(&layout).context("removing the kubectl symlink")?;
    layout.unlead_to_kubelet().context("removing the /var/lib/kubelet symlink")?;
    if delete_data {
        delete(&layout)?;
    }
    match known.filter(|node| node.identity.joined.is_some() || node.is_etcd_member()) {
        Some(node) if delete_data => say!("The data of node {} is deleted.", node.name()),
        Some(node) => {
            let rest = if node.is_control_plane() { " The cluster stays available while etcd has quorum." } else { "" };
            say!("This node is stopped.{rest} To start it: oxikube {}. To remove it: oxikube leave", node.start_command()[0]);
        }
        None => say!("The cluster is down."),
    }
    Ok(())
}

async fn end_pods(layout: &Layout, node: Option<&Installation>, own_runtime: bool, shutdown: &PodShutdown) -> Result<()> {
    let socket = node.map_or_else(|| layout.containerd_socket(), Installation::runtime_socket);
    if own_runtime && !containerd::answers(&socket) && containerd::was_left(layout) {
        // A containerd that crashed leaves shims and namespaces behind; only it can take them away.
        let network = node.map_or_else(|| layout.network_folders(), Installation::network_folders);
        containerd::ensure_for_teardown(layout, &network).await.context("starting containerd to remove what it left")?;
    }
    if !containerd::answers(&socket) {
        if !own_runtime {
            say!("pods: not removed, because the container runtime at {} does not respond. Start it, then: oxikube down", socket.display());
        }
        return Ok(());
    }
    shutdown.stop_remaining().await;
    let mut removed = remove_pods(layout, &socket, own_runtime).await;
    if let (Err(error), true) = (&removed, own_runtime && node.is_some_and(|node| node.config.has_external_cni())) {
        say!("pods: the CNI plugins fail without the cluster ({error:#}), so the pods are stopped without them");
        containerd::stop(layout).await?;
        containerd::ensure_for_teardown(layout, &external_cni::mute(layout)?).await?;
        removed = remove_pods(layout, &socket, own_runtime).await;
    }
    removed.context("removing the pods from the container runtime")
}

async fn remove_pods(layout: &Layout, socket: &Path, own_runtime: bool) -> Result<()> {
    let (removed, left) = Runtime::connect(socket).await?.remove_pods(&layout.kubelet(), own_runtime).await?;
    let others = if left > 0 { format!(", {left} of others stay") } else { String::new() };
    say!("pods: {removed} removed{others}");
    Ok(())
}

fn step(what: &str, stopped: bool) {
    say!("{what}: {}", if stopped { "stopped" } else { "was not running" });
}

/// The folders that were named may have files of others, which stay.
fn delete(layout: &Layout) -> Result<()> {
    let (made, has_cluster) = (layout.made(), layout.has_cluster());
    if has_cluster {
        kubelet::pod_logs::remove(&layout.kubelet()).context("removing the pods' logs")?;
        delete_credentials(layout)?;
    } else if layout.pki().exists() {
        say!(
            "Keeping {}: there is no cluster state in {}, so it may belong to another cluster.",
            layout.config.display(),
            layout.data.display()
        );
    }
    // Both folders may be the same one.
    made.iter().filter(|path| path.symlink_metadata().is_ok()).try_for_each(|path| remove(path))?;
    for folder in [&layout.run, &layout.data].into_iter().filter(|folder| has_cluster || !folder.starts_with(&layout.data)) {
        // Only an empty one goes like this, and none that is a disk of its own.
        if let Err(error) = std::fs::remove_dir(folder) {
            tracing::debug!(%error, folder = %folder.display(), "it stays");
        }
    }
    Ok(())
}

/// Nothing is deleted on a disk that is mounted there, nor behind a link.
fn remove(path: &Path) -> Result<()> {
    if path.is_symlink() || !path.is_dir() {
        return std::fs::remove_file(path).with_context(|| format!("removing {}", path.display()));
    }
    kubeadm::unmount_below(path)?;
    if host::mounts::is_mount_point(path)? {
        host::mounts::unmount(path)?;
    }
    remove_folder(path)
}

fn delete_credentials(layout: &Layout) -> Result<()> {
    remove_folder(&layout.pki())?;
    remove_folder(&layout.manifests())?;
    const CONFIGS: &str = "admin.conf super-admin.conf controller-manager.conf scheduler.conf kubelet.conf bootstrap-kubelet.conf kube-proxy.conf \
        config.yaml config.yaml.rejected";
    for path in layout::present(&layout.config, CONFIGS) {
        std::fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_cluster_made_is_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let layout = Layout { data: at("data"), run: at("run"), config: at("config") };
        let ours = ["data/cluster.json", "data/store/log", "data/oxikube.log", "run/oxikube.pid", "config/pki/ca.key", "config/admin.conf"];
        for name in ours.iter().chain(&["data/photos/a.jpg"]) {
            layout::write(&at(name), b"x").unwrap();
        }
        delete(&Layout { data: at("data/photos"), run: at("none"), ..layout.clone() }).unwrap();
        assert!(ours.iter().all(|name| at(name).exists()), "no cluster has its state there");
        delete(&layout).unwrap();
        assert!(ours.iter().all(|name| !at(name).exists()) && !at("run").exists());
        assert!(at("data/photos/a.jpg").exists());
    }

    #[test]
    fn the_machines_own_containerd_stays() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let theirs = ["run/containerd/containerd.sock", "run/containerd/task/a", "run/runc/a"];
        theirs.iter().chain(&["run/oxikube.pid"]).for_each(|name| layout::write(&at(name), b"x").unwrap());
        delete(&Layout { data: at("data"), run: at("run"), config: at("config") }).unwrap();
        assert!(theirs.iter().all(|name| at(name).exists()) && !at("run/oxikube.pid").exists());
    }

    #[test]
    fn usual_names_make_no_cluster() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let theirs = ["lib/etcd/member", "lib/containerd/a", "lib/kubelet/a", "config/pki/ca.key", "config/admin.conf"];
        theirs.iter().for_each(|name| layout::write(&at(name), b"x").unwrap());
        for run in ["run", "lib"] {
            delete(&Layout { data: at("lib"), run: at(run), config: at("config") }).unwrap();
            assert!(theirs.iter().all(|name| at(name).exists()), "{run}");
        }
    }

    #[test]
    fn a_start_that_failed_early_is_deleted_with_its_drafts() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let layout = Layout { data: at("data"), run: at("run"), config: at("config") };
        layout.claim().unwrap();
        let ours = ["data/store/log", "data/.cluster.json.00c0ffee", "config/pki/ca.key", "config/.admin.conf.12345678"];
        let theirs = ["config/.admin.conf.swp", "config/.other.12345678"];
        ours.iter().chain(&theirs).for_each(|name| layout::write(&at(name), b"x").unwrap());
        for _ in 0..2 {
            delete(&layout).unwrap();
            assert!(ours.iter().all(|name| !at(name).exists()) && !at("data").exists());
            assert!(theirs.iter().all(|name| at(name).exists()));
        }
    }
}
