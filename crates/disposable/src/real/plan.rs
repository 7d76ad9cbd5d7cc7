//! What a cluster of real nodes is built from: its parameters, its subnets and the host's programs.

use std::ffi::OsString;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use ipnet::{Ipv4Net, Ipv6Net};
use node_state::config::{Config, Values};

use crate::error::Error;
use crate::real_spec::RealSpec;

/// The switch's address. Clusters never see one another, so all use this subnet, which is reserved for testing (RFC 2544).
pub const GATEWAY: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(198, 19, 255, 254), 24);
/// In a cluster with IPv6 CIDRs.
pub const GATEWAY_V6: Ipv6Net = Ipv6Net::new_assert(Ipv6Addr::new(0xfd6f, 0x7869, 0x6b75, 0, 0, 0, 0, 0xfe), 64);
/// The bridge with the gateway.
pub const MAIN_BRIDGE: &str = "lan";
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
    pub spec: &'a RealSpec,
    pub api_address: SocketAddr,
    /// From `--config`.
    pub values: Values,
    /// Of the first control plane.
    pub config: Config,
}

/// `$PATH` for the nodes. That of an ordinary user may lack the directory of `nft`.
pub fn search_path() -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":/usr/local/sbin:/usr/sbin:/sbin");
    path
}

pub fn check_host() -> Result<(), Error> {
    let is_installed = |program: &str| std::env::split_paths(&search_path()).any(|directory| directory.join(program).is_file());
    let missing = PROGRAMS.into_iter().find(|(program, _)| !is_installed(program));
    missing.map_or(Ok(()), |(program, package)| Err(Error::MissingProgram { program, package }))
}

/// Where the absolute `path` of a node is, given its root directory.
pub fn inside(root: &Path, path: impl AsRef<Path>) -> PathBuf {
    root.join(path.as_ref().strip_prefix("/").unwrap_or(path.as_ref()))
}
