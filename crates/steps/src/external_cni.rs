//! `--network=none`: Calico, Cilium, Flannel or another one that the user installs gives pods their network. Makes ready what their manifests expect of a node, and takes
//! it away again. Must never touch what they bring.

use std::path::Path;

use anyhow::{Context, Result};
use network::bridge;
use network::cni::directories;
use node_state::layout::{Layout, NetworkFolders, external_cni_folders};
use node_state::notes;

/// What is said where the node would have to be Ready otherwise.
pub const ADVICE: &str =
    "The node becomes Ready when a pod network is installed: apply the manifest of Calico, Cilium, Flannel or another.";

/// True if none is there yet.
pub fn is_waiting() -> bool {
    directories::others(&external_cni_folders().config).is_ok_and(|networks| networks.is_empty())
}

/// Lends the plugins that such networks call and do not bring.
pub fn lend_plugins(layout: &Layout, executable: &Path) -> Result<()> {
    let folder = external_cni_folders().plugins;
    directories::lend(&folder, executable).with_context(|| format!("linking CNI plugins in {}", folder.display()))?;
    if !folder.join("bridge").exists() {
        let text = "Flannel calls the plugins bridge, host-local and portmap, which this host lacks (Calico and Cilium bring their own). For Flannel: apt-get install containernetworking-plugins, then start the cluster again.";
        notes::tell(layout, text);
    }
    Ok(())
}

pub fn take_plugins_back() -> Result<()> {
    let folder = external_cni_folders().plugins;
    directories::take_back(&folder).with_context(|| format!("removing linked CNI plugins from {}", folder.display()))
}

/// The kernel's part: packets of pods are passed on, and those that stay on one bridge are seen by kube-proxy's rules too. `has_ipv6`: pods have it.
pub fn prepare_kernel(net: &dyn host::Net, has_ipv6: bool) -> Result<(), host::Error> {
    if let Err(error) = net.run("modprobe", &["br_netfilter"]) {
        tracing::info!(%error, "the kernel has no br_netfilter, without which Flannel does not start");
    }
    if has_ipv6 {
        bridge::keep_router_advertisements(net)?;
    }
    let keys = ["net/ipv4/ip_forward", "net/bridge/bridge-nf-call-iptables", "net/bridge/bridge-nf-call-ip6tables"];
    for key in keys.into_iter().chain(has_ipv6.then_some("net/ipv6/conf/all/forwarding")) {
        if net.sysctl(key)?.is_some() {
            net.set_sysctl(key, "1")?;
        }
    }
    Ok(())
}

/// Folders for a containerd that shall remove pods whose network's plugins fail, as those do that ask the API server, which is gone: each plugin is one that does nothing.
/// Interfaces end with their pods.
pub fn mute(layout: &Layout) -> Result<NetworkFolders> {
    let (folder, present) = (layout.data.join("cni/mute"), external_cni_folders());
    let nothing = host::programs::find("true").context("there is no program `true` on PATH")?;
    std::fs::create_dir_all(&folder).with_context(|| format!("making {}", folder.display()))?;
    for entry in std::fs::read_dir(&present.plugins).with_context(|| format!("reading {}", present.plugins.display()))? {
        let path = folder.join(entry?.file_name());
        match std::os::unix::fs::symlink(&nothing, &path) {
            Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                return Err(error).with_context(|| format!("making {}", path.display()));
            }
            _ => {}
        }
    }
    Ok(NetworkFolders { plugins: folder, ..present })
}
