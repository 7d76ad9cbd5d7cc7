//! The network of one namespace as values: what is there, what shall change, and the trait that does it.
//! Must never decide: no defaults beyond those of the kernel.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::IpNet;
use serde_json::Value;

use crate::entries::Entry;
use crate::filter::{BaseChain, Contents};
use crate::flows::Flow;
use crate::ruleset::Family;
use crate::{Listener, Result};

/// A hardware address.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Mac(pub [u8; 6]);

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

impl fmt::Debug for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Mac {
    /// A locally administered address that is fixed by an IP address, so that it survives a restart: `0a:58` and 32 bits of it.
    pub fn of_ip(ip: IpAddr) -> Self {
        let [a, b, c, d] = match ip {
            IpAddr::V4(ip) => ip.octets(),
            IpAddr::V6(ip) => {
                let o = ip.octets();
                [o[12], o[13], o[14], o[15]]
            }
        };
        Mac([0x0a, 0x58, a, b, c, d])
    }
}

/// A network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    pub index: u32,
    pub name: String,
    /// The kernel's name of the kind (`bridge`, `veth`, `vxlan`); empty for a physical interface.
    pub kind: String,
    pub mac: Option<Mac>,
    pub mtu: u32,
    pub up: bool,
    pub loopback: bool,
    /// The index of the bridge (or other controller) that it is a port of.
    pub master: Option<u32>,
}

/// An address on an interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub link_index: u32,
    pub net: IpNet,
}

/// A unicast route of the main table.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Route {
    pub dst: IpNet,
    pub via: Option<IpAddr>,
    pub link: String,
    /// rtm_protocol: who made the route. The kernel's own are 2, boot 3, static 4.
    pub protocol: u8,
    /// The gateway counts as reachable on the link though no address covers it.
    pub onlink: bool,
}

/// What kind of link to make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkKind {
    Bridge,
    WireGuard,
    /// A pair: this end in the namespace of the `Net`, `peer` in another one, both up afterwards only where asked.
    Veth {
        peer: String,
        peer_mac: Option<Mac>,
        peer_netns: PathBuf,
    },
    /// A layer-2 overlay over UDP without learning: the forwarding entries are the caller's.
    Vxlan {
        id: u32,
        port: u16,
        local: IpAddr,
    },
}

/// One change of the network of a namespace. Each is idempotent except `AddLink`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Fails with EEXIST if the name is taken. `mtu` 0 leaves the kernel's choice.
    AddLink {
        name: String,
        kind: LinkKind,
        mac: Option<Mac>,
        mtu: u32,
        master: Option<String>,
        up: bool,
    },
    /// Nothing happens if it is not there.
    DeleteLink {
        name: String,
    },
    SetUp {
        name: String,
    },
    SetMtu {
        name: String,
        mtu: u32,
    },
    SetMaster {
        name: String,
        master: String,
    },
    /// A bridge port may send a frame back to where it came from.
    SetHairpin {
        name: String,
        on: bool,
    },
    /// Addresses of IPv6 are added without duplicate address detection.
    AddAddress {
        link: String,
        net: IpNet,
    },
    DeleteAddress {
        link: String,
        net: IpNet,
    },
    /// Adds the route or replaces the one with the same destination.
    PutRoute(Route),
    DeleteRoute(Route),
    /// A permanent neighbour entry.
    PutNeighbour {
        link: String,
        ip: IpAddr,
        mac: Mac,
    },
    DeleteNeighbour {
        link: String,
        ip: IpAddr,
    },
    /// Frames to `mac` leave the VXLAN link towards `remote`.
    PutForwarding {
        link: String,
        mac: Mac,
        remote: IpAddr,
    },
    DeleteForwarding {
        link: String,
        mac: Mac,
        remote: IpAddr,
    },
}

/// An entry that somebody set by hand on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Neighbour {
    /// `Change::PutNeighbour`.
    At { ip: IpAddr, mac: Mac },
    /// `Change::PutForwarding`.
    Behind { mac: Mac, remote: IpAddr },
}

/// The network of one namespace.
pub trait Net: Send + Sync {
    fn links(&self) -> Result<Vec<Link>>;
    fn link(&self, name: &str) -> Result<Option<Link>>;
    fn addresses(&self) -> Result<Vec<Address>>;
    /// Unicast routes of the main table, both families.
    fn routes(&self) -> Result<Vec<Route>>;
    /// Permanent neighbour entries and forwarding entries of a link.
    fn neighbours(&self, link: &str) -> Result<Vec<Neighbour>>;
    /// True if links, addresses or routes changed, by anybody, since the last call; and on the first.
    fn changed(&self) -> Result<bool>;
    fn apply(&self, change: &Change) -> Result<()>;

    /// Runs an nft script as one transaction.
    fn nft(&self, script: &str) -> Result<()>;
    /// `nft -j list ...`: the `nftables` array; `None` if the object does not exist.
    fn nft_list(&self, what: &[&str]) -> Result<Option<Vec<Value>>>;

    /// A sysctl by its path below /proc/sys (`net/ipv4/ip_forward`); `None` if this kernel does not have it.
    fn sysctl(&self, key: &str) -> Result<Option<String>>;
    /// Writes only when the value differs.
    fn set_sysctl(&self, key: &str, value: &str) -> Result<()>;

    /// A number that every change of the packet filter raises by one, whoever makes it.
    fn filter_generation(&self) -> Result<u32>;
    /// What a table holds; `None` if it is not there.
    fn filter_contents(&self, family: Family, table: &str) -> Result<Option<Contents>> {
        self.filter_outline(family, table, &|_| false)
    }
    /// The same without counting the elements of the sets that `is_apart` names.
    fn filter_outline(&self, family: Family, table: &str, is_apart: &dyn Fn(&str) -> bool) -> Result<Option<Contents>>;
    /// Deletes and adds elements of a table's sets. Returns in how many transactions.
    fn edit_sets(&self, family: Family, table: &str, gone: &[Entry], come: &[Entry]) -> Result<u32>;
    /// All elements of a set; none if it is not there.
    fn entries(&self, family: Family, table: &str, set: &'static str) -> Result<Vec<Entry>>;
    fn has_entry(&self, family: Family, table: &str, entry: &Entry) -> Result<bool>;
    /// The filtering chains that see packets to the node or through it, everybody's.
    fn base_chains(&self) -> Result<Vec<BaseChain>>;

    /// True if the older kind of iptables, which is no part of nftables, has a table `filter` here.
    fn has_legacy_filter(&self, family: Family) -> Result<bool>;

    /// Tracked connections of TCP, UDP and SCTP.
    fn flows(&self, family: Family, wanted: &dyn Fn(&Flow) -> bool) -> Result<Vec<Flow>>;
    /// Forgets a tracked connection: its next packet is looked at as if it were the first.
    fn forget(&self, flow: &Flow) -> Result<()>;

    /// Listening TCP sockets and unconnected UDP sockets.
    fn listeners(&self) -> Result<Vec<Listener>>;

    /// Gives `script` to `iptables-restore --noflush`, or to its like for IPv6.
    fn iptables_restore(&self, family: Family, script: &str) -> Result<()>;

    /// The output of a program that manages a firewall of its own; `None` if it is not installed.
    fn run(&self, program: &'static str, args: &[&str]) -> Result<Option<String>>;
}
