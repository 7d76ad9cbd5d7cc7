//! What a cluster of real nodes is built from: its parameters, its subnet and the host's programs.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use ipnet::Ipv4Net;
use node_state::config::Values;

use crate::error::Error;
use crate::spec::PortMapping;

/// The switch's address. Clusters never see one another, so all use this subnet, which is reserved for testing (RFC 2544).
pub const GATEWAY: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(198, 19, 255, 254), 24);
/// With their Debian packages.
pub const PROGRAMS: [(&str, &str); 6] = [
    ("containerd", "containerd"),
    ("ctr", "containerd"),
    ("runc", "runc"),
    ("nft", "nftables"),
    ("unshare", "util-linux"),
    ("nsenter", "util-linux"),
];

pub struct Plan<'a> {
    pub id: u64,
    pub nodes: u32,
    pub control_planes: u32,
    pub ports: &'a [PortMapping],
    pub registries: Option<&'a Path>,
    pub api_address: SocketAddr,
    pub values: Values,
}

pub fn check_host() -> Result<(), Error> {
    if !rustix::process::geteuid().is_root() {
        return Err(Error::NeedsRoot);
    }
    let missing = PROGRAMS.into_iter().find(|(program, _)| host::programs::find(program).is_none());
    missing.map_or(Ok(()), |(program, package)| Err(Error::MissingProgram { program, package }))
}

/// Where the absolute `path` of a node is, given its root directory.
pub fn inside(root: &Path, path: impl AsRef<Path>) -> PathBuf {
    root.join(path.as_ref().strip_prefix("/").unwrap_or(path.as_ref()))
}
