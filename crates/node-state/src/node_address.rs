//! Detects the node's address.

use std::net::IpAddr;
use std::sync::OnceLock;

use host::{Address, Link, LinuxNet, Net};

/// Interfaces of container and VM networks, which other hosts cannot reach.
const INTERNAL_LINKS: &[&str] =
    &["oxi", "docker", "br-", "virbr", "lxcbr", "lxdbr", "podman", "cni", "flannel", "cilium", "vxlan.calico", "tunl", "kube-"];
/// What the daemon started with. Renewed certificates and restarted components must agree with it, even if a VPN has taken
/// over the default route since.
static PINNED: OnceLock<Vec<IpAddr>> = OnceLock::new();

pub fn pin(addresses: Vec<IpAddr>) -> &'static [IpAddr] {
    PINNED.get_or_init(|| addresses)
}

pub fn pinned() -> Option<Vec<IpAddr>> {
    PINNED.get().cloned()
}

/// The address to use on a host without a default route.
pub fn of_interfaces(is_v6: bool) -> Option<IpAddr> {
    let net = LinuxNet::here().ok()?;
    choose(&net.links().ok()?, &net.addresses().ok()?, is_v6)
}

fn choose(links: &[Link], addresses: &[Address], is_v6: bool) -> Option<IpAddr> {
    let is_global = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => !is_v6 && !ip.is_loopback() && !ip.is_link_local(),
        IpAddr::V6(ip) => is_v6 && !ip.is_loopback() && !ip.is_unicast_link_local(),
    };
    let usable = links.iter().filter(|link| link.up && !INTERNAL_LINKS.iter().any(|prefix| link.name.starts_with(prefix)));
    let address = |link: &Link| {
        addresses.iter().filter(|found| found.link_index == link.index).map(|found| found.net.addr()).find(|ip| is_global(*ip))
    };
    usable.filter_map(|link| Some((link.loopback, link.index, address(link)?))).min().map(|(.., ip)| ip)
}

#[cfg(test)]
mod tests {
    use host::{Change, FakeNet, LinkKind};

    use super::*;

    #[test]
    fn only_an_address_that_other_hosts_can_reach_is_chosen() {
        let net = FakeNet::default();
        for (name, up, address) in [
            ("docker0", true, "172.17.0.1/16"),
            ("eth0", false, "192.0.2.1/24"),
            ("eth1", true, "fe80::1/64"),
            ("eth2", true, "192.0.2.2/24"),
        ] {
            net.apply(&Change::AddLink { name: name.into(), kind: LinkKind::Bridge, mac: None, mtu: 1500, master: None, up }).unwrap();
            net.apply(&Change::AddAddress { link: name.into(), net: address.parse().unwrap() }).unwrap();
        }
        let chosen = [false, true].map(|is_v6| choose(&net.links().unwrap(), &net.addresses().unwrap(), is_v6));
        assert_eq!(chosen, ["192.0.2.2".parse().ok(), None]);
    }
}
