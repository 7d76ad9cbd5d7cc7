//! `Net` on the running kernel: netlink for all but changes of the packet filter, which `nft` writes.
//! Must never hold a namespace open longer than the value lives, nor change the calling thread's namespace.

mod read;

use std::io::{self, Write};
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use ipnet::IpNet;
use parking_lot::Mutex;
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use rtnetlink::packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage};
use rtnetlink::packet_route::link::{
    InfoBridgePort, InfoData, InfoKind, InfoPortData, InfoPortKind, InfoVeth, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use rtnetlink::packet_route::neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::sys::protocols::{NETLINK_NETFILTER, NETLINK_ROUTE};
use serde_json::Value;

use self::read::{read_address, read_link, read_neighbour, read_route};
use crate::entries::{self, Entry};
use crate::filter::{self, BaseChain, Contents};
use crate::flows::{self, Flow};
use crate::netlink::Netlink;
use crate::ruleset::Family;
use crate::watch::Watch;
use crate::{Address, Change, Error, Link, LinkKind, Listener, Mac, Neighbour, Net, Result, Route, netfilter, netns, sockets};

/// The network of the process's own namespace or of a named one.
pub struct LinuxNet {
    netlink: Netlink<RouteNetlinkMessage>,
    netfilter: Netlink<netfilter::Message>,
    netns: Option<PathBuf>,
    /// Opened by the first who asks.
    watch: Mutex<Option<Watch>>,
}

impl LinuxNet {
    /// The namespace of the calling thread.
    pub fn here() -> Result<Self> {
        let failed = |e| Error::os("open a netlink socket", e);
        let netlink = Netlink::open(NETLINK_ROUTE).map_err(failed)?;
        let netfilter = Netlink::open(NETLINK_NETFILTER).map_err(failed)?;
        Ok(Self { netlink, netfilter, netns: None, watch: Mutex::new(None) })
    }

    /// The namespace at `path`.
    pub fn in_netns(path: &Path) -> Result<Self> {
        Ok(Self { netns: Some(path.to_owned()), ..netns::run_in(path, Self::here)?? })
    }

    fn inside<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        match &self.netns {
            None => work(),
            Some(path) => netns::run_in(path, work)?,
        }
    }

    fn index(&self, name: &str) -> Result<u32> {
        Ok(self.link(name)?.ok_or_else(|| Error::NoLink(name.to_owned()))?.index)
    }

    fn send(&self, what: impl FnOnce() -> String, message: RouteNetlinkMessage, flags: u16) -> Result<()> {
        self.netlink.request(message, flags).map(drop).map_err(|e| Error::os(what(), e))
    }

    /// Like `send`, but an object that is already gone (or there) is what was asked for.
    fn send_unless(&self, done: &[i32], what: impl FnOnce() -> String, message: RouteNetlinkMessage, flags: u16) -> Result<()> {
        match self.send(what, message, flags) {
            Err(e) if e.errno().is_some_and(|errno| done.contains(&errno)) => Ok(()),
            other => other,
        }
    }

    fn add_link(&self, name: &str, kind: &LinkKind, mac: Option<Mac>, mtu: u32, master: Option<u32>, up: bool) -> Result<()> {
        let mut message = named_link(name, mac, mtu);
        if let Some(master) = master {
            message.attributes.push(LinkAttribute::Controller(master));
        }
        if up {
            set_up(&mut message);
        }
        // Kept open until the kernel has taken the message.
        let mut peer_namespace = None;
        let info = match kind {
            LinkKind::Bridge => vec![LinkInfo::Kind(InfoKind::Bridge)],
            LinkKind::WireGuard => vec![LinkInfo::Kind(InfoKind::Wireguard)],
            LinkKind::Veth { peer, peer_mac, peer_netns } => {
                let what = || format!("open network namespace {}", peer_netns.display());
                let file = std::fs::File::open(peer_netns).map_err(|e| Error::os(what(), e))?;
                let mut peer = named_link(peer, *peer_mac, mtu);
                peer.attributes.push(LinkAttribute::NetNsFd(file.as_raw_fd()));
                peer_namespace = Some(file);
                vec![LinkInfo::Kind(InfoKind::Veth), LinkInfo::Data(InfoData::Veth(InfoVeth::Peer(peer)))]
            }
            LinkKind::Vxlan { id, port, local } => {
                let local = match local {
                    IpAddr::V4(ip) => InfoVxlan::Local(*ip),
                    IpAddr::V6(ip) => InfoVxlan::Local6(*ip),
                };
                let data = vec![InfoVxlan::Id(*id), InfoVxlan::Port(*port), local, InfoVxlan::Learning(false)];
                vec![LinkInfo::Kind(InfoKind::Vxlan), LinkInfo::Data(InfoData::Vxlan(data))]
            }
        };
        message.attributes.push(LinkAttribute::LinkInfo(info));
        let sent = self.send(|| format!("add interface {name}"), RouteNetlinkMessage::NewLink(message), NLM_F_CREATE | NLM_F_EXCL);
        drop(peer_namespace);
        sent
    }

    fn set_link(&self, what: &str, name: &str, change: impl FnOnce(&mut LinkMessage)) -> Result<()> {
        let mut message = LinkMessage::default();
        message.header.index = self.index(name)?;
        change(&mut message);
        // RTM_NEWLINK of an index that is there changes it; RTM_SETLINK would ignore what is a bridge port's.
        self.send(|| format!("{what} of interface {name}"), RouteNetlinkMessage::NewLink(message), 0)
    }

    fn address_message(&self, link: &str, net: &IpNet) -> Result<AddressMessage> {
        let mut message = AddressMessage::default();
        message.header.index = self.index(link)?;
        message.header.prefix_len = net.prefix_len();
        message.header.family = family(net.addr());
        if net.addr().is_ipv6() {
            message.header.flags = AddressHeaderFlags::Nodad;
        }
        message.attributes.push(AddressAttribute::Local(net.addr()));
        message.attributes.push(AddressAttribute::Address(net.addr()));
        Ok(message)
    }

    fn route_message(&self, route: &Route) -> Result<RouteMessage> {
        let mut message = RouteMessage::default();
        message.header.address_family = family(route.dst.addr());
        message.header.destination_prefix_length = route.dst.prefix_len();
        message.header.table = RouteHeader::RT_TABLE_MAIN;
        message.header.protocol = RouteProtocol::from(route.protocol);
        message.header.kind = RouteType::Unicast;
        message.header.scope = if route.via.is_some() { RouteScope::Universe } else { RouteScope::Link };
        if route.onlink {
            message.header.flags |= RouteFlags::Onlink;
        }
        if route.dst.prefix_len() > 0 {
            message.attributes.push(RouteAttribute::Destination(RouteAddress::from(route.dst.network())));
        }
        if let Some(via) = route.via {
            message.attributes.push(RouteAttribute::Gateway(RouteAddress::from(via)));
        }
        message.attributes.push(RouteAttribute::Oif(self.index(&route.link)?));
        Ok(message)
    }

    fn neighbour_message(&self, link: &str, ip: IpAddr, mac: Option<Mac>) -> Result<NeighbourMessage> {
        let mut message = NeighbourMessage::default();
        message.header.ifindex = self.index(link)?;
        message.header.family = family(ip);
        message.header.state = NeighbourState::Permanent;
        message.attributes.push(NeighbourAttribute::Destination(match ip {
            IpAddr::V4(ip) => NeighbourAddress::Inet(ip),
            IpAddr::V6(ip) => NeighbourAddress::Inet6(ip),
        }));
        if let Some(mac) = mac {
            message.attributes.push(NeighbourAttribute::LinkLayerAddress(mac.0.to_vec()));
        }
        Ok(message)
    }

    fn forwarding_message(&self, link: &str, mac: Mac, remote: IpAddr) -> Result<NeighbourMessage> {
        let mut message = self.neighbour_message(link, remote, Some(mac))?;
        message.header.family = AddressFamily::Bridge;
        message.header.flags = NeighbourFlags::Own;
        Ok(message)
    }

    /// Runs a program in the namespace; its output if it succeeds.
    fn program(&self, program: &'static str, package: &'static str, args: &[&str], input: &str) -> Result<Vec<u8>> {
        self.inside(|| {
            let spawned = Command::new(program).args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
            let mut child = spawned.map_err(|e| match e.kind() {
                io::ErrorKind::NotFound => Error::MissingProgram { program, package },
                _ => Error::os(format!("start {program}"), e),
            })?;
            let mut stdin = child.stdin.take().expect("stdin was piped");
            // A program that ends without reading its input says why on its standard error.
            let written = stdin.write_all(input.as_bytes());
            drop(stdin);
            let output = child.wait_with_output().map_err(|e| Error::os(format!("wait for {program}"), e))?;
            if !output.status.success() {
                return Err(Error::Program { program, message: first_lines(&output.stderr) });
            }
            written.map_err(|e| Error::os(format!("write to {program}"), e))?;
            Ok(output.stdout)
        })
    }
}

impl Net for LinuxNet {
    fn links(&self) -> Result<Vec<Link>> {
        let answers = self.netlink.dump(|| RouteNetlinkMessage::GetLink(LinkMessage::default()));
        Ok(answers.map_err(|e| Error::os("list interfaces", e))?.into_iter().filter_map(read_link).collect())
    }

    fn link(&self, name: &str) -> Result<Option<Link>> {
        let mut message = LinkMessage::default();
        message.attributes.push(LinkAttribute::IfName(name.to_owned()));
        match self.netlink.request(RouteNetlinkMessage::GetLink(message), 0) {
            Ok(answers) => Ok(answers.into_iter().find_map(read_link)),
            Err(e) if e.raw_os_error() == Some(libc::ENODEV) => Ok(None),
            Err(e) => Err(Error::os(format!("look up interface {name}"), e)),
        }
    }

    fn addresses(&self) -> Result<Vec<Address>> {
        let answers = self.netlink.dump(|| RouteNetlinkMessage::GetAddress(AddressMessage::default()));
        Ok(answers.map_err(|e| Error::os("list addresses", e))?.into_iter().filter_map(read_address).collect())
    }

    fn routes(&self) -> Result<Vec<Route>> {
        let names: std::collections::HashMap<u32, String> = self.links()?.into_iter().map(|l| (l.index, l.name)).collect();
        let mut routes = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let ask = || {
                let mut message = RouteMessage::default();
                message.header.address_family = family;
                RouteNetlinkMessage::GetRoute(message)
            };
            let answers = self.netlink.dump(ask).map_err(|e| Error::os("list routes", e))?;
            routes.extend(answers.into_iter().filter_map(|answer| read_route(answer, &names)));
        }
        Ok(routes)
    }

    fn neighbours(&self, link: &str) -> Result<Vec<Neighbour>> {
        let index = self.index(link)?;
        let mut neighbours = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6, AddressFamily::Bridge] {
            let ask = || {
                let mut message = NeighbourMessage::default();
                message.header.family = family;
                RouteNetlinkMessage::GetNeighbour(message)
            };
            let answers = self.netlink.dump(ask).map_err(|e| Error::os(format!("list neighbours of {link}"), e))?;
            neighbours.extend(answers.into_iter().filter_map(read_neighbour).filter(|(on, _)| *on == index).map(|(_, found)| found));
        }
        Ok(neighbours)
    }

    fn changed(&self) -> Result<bool> {
        let failed = |e| Error::os("watch network changes", e);
        let mut watch = self.watch.lock();
        match &*watch {
            Some(watch) => watch.changed().map_err(failed),
            None => {
                *watch = Some(self.inside(|| Watch::open().map_err(failed))?);
                Ok(true)
            }
        }
    }

    fn apply(&self, change: &Change) -> Result<()> {
        match change {
            Change::AddLink { name, kind, mac, mtu, master, up } => {
                let master = master.as_deref().map(|m| self.index(m)).transpose()?;
                self.add_link(name, kind, *mac, *mtu, master, *up)
            }
            Change::DeleteLink { name } => {
                let mut message = LinkMessage::default();
                message.attributes.push(LinkAttribute::IfName(name.clone()));
                self.send_unless(&[libc::ENODEV], || format!("delete interface {name}"), RouteNetlinkMessage::DelLink(message), 0)
            }
            Change::SetUp { name } => self.set_link("set the state", name, set_up),
            Change::SetMtu { name, mtu } => self.set_link("set the MTU", name, |m| m.attributes.push(LinkAttribute::Mtu(*mtu))),
            Change::SetMaster { name, master } => {
                let master = self.index(master)?;
                self.set_link("set the bridge", name, |m| m.attributes.push(LinkAttribute::Controller(master)))
            }
            Change::SetHairpin { name, on } => self.set_link("set hairpin mode", name, |m| {
                let data = InfoPortData::BridgePort(vec![InfoBridgePort::HairpinMode(*on)]);
                let info = vec![LinkInfo::PortKind(InfoPortKind::Bridge), LinkInfo::PortData(data)];
                m.attributes.push(LinkAttribute::LinkInfo(info));
            }),
            Change::AddAddress { link, net } => {
                let message = RouteNetlinkMessage::NewAddress(self.address_message(link, net)?);
                self.send(|| format!("add address {net} to {link}"), message, NLM_F_CREATE | NLM_F_REPLACE)
            }
            Change::DeleteAddress { link, net } => {
                let message = RouteNetlinkMessage::DelAddress(self.address_message(link, net)?);
                self.send_unless(&[libc::EADDRNOTAVAIL], || format!("delete address {net} of {link}"), message, 0)
            }
            Change::PutRoute(route) => {
                let message = RouteNetlinkMessage::NewRoute(self.route_message(route)?);
                self.send(|| format!("set the route to {}", route.dst), message, NLM_F_CREATE | NLM_F_REPLACE)
            }
            Change::DeleteRoute(route) => {
                let message = RouteNetlinkMessage::DelRoute(self.route_message(route)?);
                self.send_unless(&[libc::ESRCH], || format!("delete the route to {}", route.dst), message, 0)
            }
            Change::PutNeighbour { link, ip, mac } => {
                let message = RouteNetlinkMessage::NewNeighbour(self.neighbour_message(link, *ip, Some(*mac))?);
                self.send(|| format!("set neighbour {ip} of {link}"), message, NLM_F_CREATE | NLM_F_REPLACE)
            }
            Change::DeleteNeighbour { link, ip } => {
                let message = RouteNetlinkMessage::DelNeighbour(self.neighbour_message(link, *ip, None)?);
                self.send_unless(&[libc::ENOENT], || format!("delete neighbour {ip} of {link}"), message, 0)
            }
            Change::PutForwarding { link, mac, remote } => {
                let message = RouteNetlinkMessage::NewNeighbour(self.forwarding_message(link, *mac, *remote)?);
                self.send(|| format!("set forwarding of {mac} on {link}"), message, NLM_F_CREATE | NLM_F_REPLACE)
            }
            Change::DeleteForwarding { link, mac, remote } => {
                let message = RouteNetlinkMessage::DelNeighbour(self.forwarding_message(link, *mac, *remote)?);
                self.send_unless(&[libc::ENOENT], || format!("delete forwarding of {mac} on {link}"), message, 0)
            }
        }
    }

    fn nft(&self, script: &str) -> Result<()> {
        self.program("nft", "nftables", &["-f", "-"], script).map(drop)
    }

    fn nft_list(&self, what: &[&str]) -> Result<Option<Vec<Value>>> {
        let mut args = vec!["-j", "list"];
        args.extend(what);
        let output = match self.program("nft", "nftables", &args, "") {
            Ok(output) => output,
            Err(Error::Program { message, .. }) if message.contains("No such file or directory") => return Ok(None),
            Err(e) => return Err(e),
        };
        let mut value: Value = serde_json::from_slice(&output).map_err(|source| Error::BadJson { program: "nft", source })?;
        Ok(value.get_mut("nftables").and_then(Value::as_array_mut).map(std::mem::take))
    }

    fn sysctl(&self, key: &str) -> Result<Option<String>> {
        self.inside(|| match std::fs::read_to_string(Path::new("/proc/sys").join(key)) {
            Ok(value) => Ok(Some(value.trim_end().to_owned())),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(Error::os(format!("read sysctl {key}"), e)),
        })
    }

    fn set_sysctl(&self, key: &str, value: &str) -> Result<()> {
        self.inside(|| {
            let path = Path::new("/proc/sys").join(key);
            let old = std::fs::read_to_string(&path).map_err(|e| Error::os(format!("read sysctl {key}"), e))?;
            if old.trim_end() == value {
                return Ok(());
            }
            std::fs::write(&path, value).map_err(|e| Error::os(format!("set sysctl {key} to {value}"), e))
        })
    }

    fn filter_generation(&self) -> Result<u32> {
        filter::generation(&self.netfilter).map_err(|e| Error::os("read the nftables ruleset generation", e))
    }

    fn filter_outline(&self, family: Family, table: &str, is_apart: &dyn Fn(&str) -> bool) -> Result<Option<Contents>> {
        let what = || format!("read nftables table {} {table}", family.as_str());
        filter::contents(&self.netfilter, family, table, is_apart).map_err(|e| Error::os(what(), e))
    }

    fn edit_sets(&self, family: Family, table: &str, gone: &[Entry], come: &[Entry]) -> Result<u32> {
        let what = || format!("update sets of nftables table {} {table}", family.as_str());
        entries::edit(&self.netfilter, family, table, gone, come).map_err(|e| Error::os(what(), e))
    }

    fn entries(&self, family: Family, table: &str, set: &'static str) -> Result<Vec<Entry>> {
        let what = || format!("read nftables set {} {table} {set}", family.as_str());
        entries::list(&self.netfilter, family, table, set).map_err(|e| Error::os(what(), e))
    }

    fn has_entry(&self, family: Family, table: &str, entry: &Entry) -> Result<bool> {
        let what = || format!("query nftables set {} {table} {}", family.as_str(), entry.set);
        entries::has(&self.netfilter, family, table, entry).map_err(|e| Error::os(what(), e))
    }

    fn base_chains(&self) -> Result<Vec<BaseChain>> {
        filter::base_chains(&self.netfilter).map_err(|e| Error::os("list nftables chains", e))
    }

    fn has_legacy_filter(&self, family: Family) -> Result<bool> {
        // `/proc/net` is that of the process, not of the thread that entered a namespace.
        let path = format!("/proc/thread-self/net/{}_tables_names", family.as_str());
        self.inside(|| match std::fs::read_to_string(&path) {
            Ok(names) => Ok(names.lines().any(|name| name == "filter")),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(e) => Err(Error::os(format!("read {path}"), e)),
        })
    }

    fn flows(&self, family: Family, wanted: &dyn Fn(&Flow) -> bool) -> Result<Vec<Flow>> {
        flows::list(&self.netfilter, family, wanted).map_err(|e| Error::os("list tracked connections", e))
    }

    fn forget(&self, flow: &Flow) -> Result<()> {
        let what = || format!("delete the conntrack entry from {} to {}", flow.from, flow.to);
        flows::forget(&self.netfilter, flow).map_err(|e| Error::os(what(), e))
    }

    fn listeners(&self) -> Result<Vec<Listener>> {
        self.inside(|| sockets::listeners().map_err(|e| Error::os("list open ports", e)))
    }

    fn iptables_restore(&self, family: Family, script: &str) -> Result<()> {
        let program = if family == Family::Ip6 { "ip6tables-restore" } else { "iptables-restore" };
        // Others hold its lock for a moment.
        self.program(program, "iptables", &["-w", "5", "--noflush"], script).map(drop)
    }

    fn run(&self, program: &'static str, args: &[&str]) -> Result<Option<String>> {
        match self.program(program, "", args, "") {
            Ok(output) => Ok(Some(String::from_utf8_lossy(&output).into_owned())),
            Err(Error::MissingProgram { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn family(ip: IpAddr) -> AddressFamily {
    if ip.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
}

fn named_link(name: &str, mac: Option<Mac>, mtu: u32) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.attributes.push(LinkAttribute::IfName(name.to_owned()));
    if let Some(mac) = mac {
        message.attributes.push(LinkAttribute::Address(mac.0.to_vec()));
    }
    if mtu > 0 {
        message.attributes.push(LinkAttribute::Mtu(mtu));
    }
    message
}

fn set_up(message: &mut LinkMessage) {
    message.header.flags |= LinkFlags::Up;
    message.header.change_mask |= LinkFlags::Up;
}

fn first_lines(text: &[u8]) -> String {
    String::from_utf8_lossy(text).lines().map(str::trim).filter(|line| !line.is_empty()).take(4).collect::<Vec<_>>().join("; ")
}
