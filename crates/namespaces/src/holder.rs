//! A set of namespaces, held open by a process that exits when its standard input closes. So they do not outlive their owner, however it dies.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use host::{Change, LinuxNet, Net, Route};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use crate::{Error, INTERFACE, Result};

/// RTPROT_BOOT, which `ip route add` uses.
const ROUTE_PROTOCOL: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    Network,
    /// Still receives this machine's mounts, and sees its processes.
    NetworkAndMounts,
    /// Also PID, UTS and IPC. The holder is process 1: when it exits, the kernel kills all others.
    Full,
}

impl Isolation {
    fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Network => &["--net"],
            Self::NetworkAndMounts => &["--net", "--mount"],
            Self::Full => &["--net", "--mount", "--pid", "--uts", "--ipc"],
        }
    }

    fn unshare_options(self) -> &'static [&'static str] {
        match self {
            Self::Network => &[],
            Self::NetworkAndMounts => &["--propagation", "slave"],
            Self::Full => &["--propagation", "slave", "--fork", "--kill-child"],
        }
    }
}

/// Dropping it waits for the holder to exit.
pub struct Namespaces {
    holder: Child,
    handle: Handle,
    /// Identifies the network namespace, also if the holder is killed.
    pub(crate) network: PathBuf,
}

impl Namespaces {
    pub fn new(isolation: Isolation) -> Result<Self> {
        Self::with_holder(isolation, ["sh", "-c", "read -r pid rest </proc/self/stat; echo $pid; read -r never"])
    }

    /// When it is ready, `holder` must print its process ID as this machine sees it, and then run until its standard input closes. It inherits
    /// standard error.
    pub fn with_holder(isolation: Isolation, holder: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Result<Self> {
        let mut command = Command::new("unshare");
        command.args(isolation.flags()).args(isolation.unshare_options()).arg("--").args(holder);
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map_err(Error::Spawn)?;
        let pid = holder.stdout.take().and_then(|output| BufReader::new(output).lines().next()?.ok()?.parse().ok());
        let handle = pid.map(|pid| Handle { pid, isolation });
        match handle.and_then(|handle| Some((handle, std::fs::read_link(handle.network_path()).ok()?))) {
            Some((handle, network)) => Ok(Self { holder, handle, network }),
            None => Err(holder.wait().map_or_else(Error::Spawn, |_| Error::Setup)),
        }
    }

    pub fn handle(&self) -> Handle {
        self.handle
    }

    /// False if the holder was killed.
    pub fn is_alive(&mut self) -> bool {
        matches!(self.holder.try_wait(), Ok(None))
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        // Closes standard input first. It only fails for a process that is already reaped.
        _ = self.holder.wait();
    }
}

/// Enters namespaces, also from another process than their owner.
#[derive(Clone, Copy, Debug)]
pub struct Handle {
    pub pid: u32,
    pub isolation: Isolation,
}

impl Handle {
    pub fn command(self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        // An ordinary user can only enter namespaces of their own user namespace, in which they are root.
        if !rustix::process::geteuid().is_root() {
            command.args(["--user", "--preserve-credentials"]);
        }
        command.args(["--target", &self.pid.to_string()]).args(self.isolation.flags()).arg("--").arg(program).stdin(Stdio::null());
        command
    }

    /// Runs `work` in the network namespace. Sockets that it opens stay there.
    pub fn enter_network<T: Send>(self, work: impl FnOnce() -> T + Send) -> Result<T> {
        Ok(host::netns::run_in(&self.network_path(), work)?)
    }

    /// The root directory with the namespace's mounts.
    pub fn root(self) -> PathBuf {
        format!("/proc/{}/root", self.pid).into()
    }

    /// Brings up `lo` and `eth0`, with an address and a default route.
    pub fn configure(self, address: Ipv4Net, gateway: Ipv4Addr) -> Result<()> {
        self.apply(&[Change::SetUp { name: "lo".into() }, Change::SetUp { name: INTERFACE.into() }])?;
        self.add_address(address.into(), gateway.into())
    }

    /// Gives `eth0` an address, and the default route of its IP family.
    pub fn add_address(self, address: IpNet, gateway: IpAddr) -> Result<()> {
        let dst = if gateway.is_ipv4() { IpNet::default() } else { Ipv6Net::default().into() };
        let route = Route { dst, via: Some(gateway), link: INTERFACE.into(), protocol: ROUTE_PROTOCOL, onlink: false };
        self.apply(&[Change::AddAddress { link: INTERFACE.into(), net: address }, Change::PutRoute(route)])
    }

    /// Brings up a point-to-point link as the default route of IPv4.
    pub fn route_default_to(self, link: &str) -> Result<()> {
        let route = Route { dst: IpNet::default(), via: None, link: link.into(), protocol: ROUTE_PROTOCOL, onlink: false };
        self.apply(&[Change::SetUp { name: link.into() }, Change::PutRoute(route)])
    }

    pub fn network(self) -> Result<LinuxNet> {
        Ok(LinuxNet::in_netns(&self.network_path())?)
    }

    pub(crate) fn apply(self, changes: &[Change]) -> Result<()> {
        let network = self.network()?;
        Ok(changes.iter().try_for_each(|change| network.apply(change))?)
    }

    pub(crate) fn network_path(self) -> PathBuf {
        format!("/proc/{}/ns/net", self.pid).into()
    }
}
