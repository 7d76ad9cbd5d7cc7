//! Files that minimal hosts lack. Without them a node becomes Ready, and then fails every pod's sandbox.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use node_state::Installation;

use crate::components;

const SHIM: &str = "containerd-shim-runc-v2";

#[derive(Debug, thiserror::Error)]
enum Missing {
    #[error("/etc/hosts does not exist, and containerd copies it for every pod. Create it: echo 127.0.0.1 localhost >/etc/hosts")]
    Hosts,
    #[error("{0} does not exist, and the DNS settings of pods are based on it. Create it; it may be empty")]
    Resolver(PathBuf),
    #[error("{SHIM} is neither on PATH nor next to containerd. Reinstall containerd")]
    Shim,
}

pub fn check(node: &Installation) -> Result<()> {
    if let Some(containerd) = host::programs::find("containerd").filter(|_| node.has_managed_runtime()) {
        ensure!(Path::new("/etc/hosts").exists(), Missing::Hosts);
        ensure!(host::programs::find(SHIM).is_some() || containerd.canonicalize()?.with_file_name(SHIM).exists(), Missing::Shim);
    }
    // Another check reports an invalid configuration.
    if let Some(path) = resolver_file(node).ok().filter(|path| !path.as_os_str().is_empty()) {
        ensure!(path.exists(), Missing::Resolver(path));
    }
    Ok(())
}

fn resolver_file(node: &Installation) -> Result<PathBuf> {
    Ok(components::kubelet(node, &node.addresses()?)?.resolve()?.resolv_conf)
}
