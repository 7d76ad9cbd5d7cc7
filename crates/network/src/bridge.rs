//! The bridge that pods hang on, and the sysctls without which it does not forward.

use host::{Change, LinkKind, Mac, Net, Result};
use ipnet::IpNet;

use crate::cni::attach;

/// A bridge as it shall be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bridge {
    pub name: String,
    /// 0 leaves the kernel's choice.
    pub mtu: u32,
    /// Its addresses with the pod CIDRs' prefix lengths, at most one per family.
    pub gateways: Vec<IpNet>,
}

/// The bridge's own address in a pod CIDR: the first after the network's.
pub fn gateway(subnet: &IpNet) -> Option<IpNet> {
    let first = subnet.hosts().nth(usize::from(subnet.addr().is_ipv6()))?;
    IpNet::new(first, subnet.prefix_len()).ok()
}

impl Bridge {
    /// Makes the bridge what it shall be and leaves alone what is right. Safe to run many times at once.
    pub fn ensure(&self, net: &dyn Net) -> Result<()> {
        let link = match net.link(&self.name)? {
            Some(link) => link,
            None => self.create(net)?,
        };
        // Otherwise a pod could advertise itself as the host's IPv6 router, also in an IPv4 cluster (CVE-2020-10749).
        let accept_ra = format!("net/ipv6/conf/{}/accept_ra", self.name.replace('.', "/"));
        if net.sysctl(&accept_ra)?.is_some() {
            net.set_sysctl(&accept_ra, "0")?;
        }
        if !link.up {
            net.apply(&Change::SetUp { name: self.name.clone() })?;
        }
        if self.mtu != 0 && link.mtu != self.mtu {
            net.apply(&Change::SetMtu { name: self.name.clone(), mtu: self.mtu })?;
        }
        if self.gateways.iter().any(|g| g.addr().is_ipv6()) {
            allow_ipv6(net, &self.name)?;
        }
        let have: Vec<IpNet> = net.addresses()?.into_iter().filter(|a| a.link_index == link.index).map(|a| a.net).collect();
        for gateway in self.gateways.iter().filter(|g| !have.contains(g)) {
            net.apply(&Change::AddAddress { link: self.name.clone(), net: *gateway })?;
        }
        if self.gateways.iter().any(|g| g.addr().is_ipv6()) {
            keep_router_advertisements(net)?;
        }
        self.sysctls().into_iter().try_for_each(|(key, value)| net.set_sysctl(&key, value))
    }

    fn create(&self, net: &dyn Net) -> Result<host::Link> {
        let add = Change::AddLink {
            name: self.name.clone(),
            kind: LinkKind::Bridge,
            // A fixed one: otherwise it changes with the ports, and pods keep the old one in their neighbour tables.
            mac: self.gateways.first().map(|g| Mac::of_ip(g.addr())),
            mtu: self.mtu,
            master: None,
            up: true,
        };
        match net.apply(&add) {
            Err(e) if e.errno() == Some(libc::EEXIST) => {}
            other => other?,
        }
        net.link(&self.name)?.ok_or_else(|| host::Error::NoLink(self.name.clone()))
    }

    /// False if somebody set back a sysctl without which pods are cut off.
    pub fn forwards(&self, net: &dyn Net) -> Result<bool> {
        for (key, value) in self.sysctls() {
            if net.sysctl(&key)?.is_some_and(|found| found != value) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Hangs the pods' interfaces on the bridge again, which lose it when somebody deletes it, and brings up those that are down.
    pub fn collect_ports(&self, net: &dyn Net) -> Result<()> {
        let links = net.links()?;
        let Some(bridge) = links.iter().find(|link| link.name == self.name) else { return Ok(()) };
        let is_lost = |link: &&host::Link| attach::is_host_interface(link) && (link.master != Some(bridge.index) || !link.up);
        for port in links.iter().filter(is_lost) {
            let name = || port.name.clone();
            net.apply(&Change::SetMaster { name: name(), master: bridge.name.clone() })?;
            net.apply(&Change::SetHairpin { name: name(), on: true })?;
            net.apply(&Change::SetUp { name: name() })?;
        }
        Ok(())
    }

    fn sysctls(&self) -> Vec<(String, &'static str)> {
        let mut sysctls = Vec::new();
        if self.gateways.iter().any(|g| g.addr().is_ipv4()) {
            sysctls.push(("net/ipv4/ip_forward".to_owned(), "1"));
            // Some tools turn it off for single interfaces.
            sysctls.push((format!("net/ipv4/conf/{}/forwarding", self.name.replace('.', "/")), "1"));
            // Traffic between two pods enters and leaves by the bridge; a redirect would tell them to skip the packet filter.
            sysctls.push(("net/ipv4/conf/all/send_redirects".to_owned(), "0"));
            sysctls.push((format!("net/ipv4/conf/{}/send_redirects", self.name.replace('.', "/")), "0"));
        }
        if self.gateways.iter().any(|g| g.addr().is_ipv6()) {
            sysctls.push(("net/ipv6/conf/all/forwarding".to_owned(), "1"));
        }
        sysctls
    }
}

/// Many machines have IPv6 switched off for new interfaces, which take no address of it then.
pub fn allow_ipv6(net: &dyn Net, link: &str) -> Result<()> {
    let key = format!("net/ipv6/conf/{}/disable_ipv6", link.replace('.', "/"));
    if net.sysctl(&key)?.is_some_and(|value| value != "0") { net.set_sysctl(&key, "0") } else { Ok(()) }
}

/// A host that begins to forward IPv6 drops the default route that a router advertised, and hears of no new one, unless `accept_ra` is 2.
/// Source: Documentation/networking/ip-sysctl.rst.
pub fn keep_router_advertisements(net: &dyn Net) -> Result<()> {
    if net.sysctl("net/ipv6/conf/all/forwarding")?.is_some_and(|value| value != "0") {
        return Ok(());
    }
    for route in net.routes()?.into_iter().filter(|route| route.dst.prefix_len() == 0 && route.dst.addr().is_ipv6()) {
        let key = format!("net/ipv6/conf/{}/accept_ra", route.link.replace('.', "/"));
        if net.sysctl(&key)?.as_deref() == Some("1") {
            net.set_sysctl(&key, "2")?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use host::FakeNet;

    use super::*;

    #[test]
    fn gateways() {
        let check = |subnet: &str, expected: &str| {
            assert_eq!(gateway(&subnet.parse().unwrap()).unwrap().to_string(), expected);
        };
        check("10.244.0.0/24", "10.244.0.1/24");
        check("10.244.3.0/26", "10.244.3.1/26");
        check("fd00:10:244::/64", "fd00:10:244::1/64");
    }

    #[test]
    fn ensuring_twice_changes_once() {
        let net = FakeNet::default();
        let bridge = Bridge { name: "oxi0".into(), mtu: 1450, gateways: vec!["10.244.0.1/24".parse().unwrap()] };
        bridge.ensure(&net).unwrap();
        assert!(!net.take().is_empty());
        bridge.ensure(&net).unwrap();
        assert_eq!(net.take(), []);
        assert!(bridge.forwards(&net).unwrap());
        net.set_sysctl("net/ipv4/ip_forward", "0").unwrap();
        assert!(!bridge.forwards(&net).unwrap());
    }

    #[test]
    fn the_host_keeps_its_advertised_route() {
        let bridge = Bridge { name: "oxi0".into(), mtu: 1450, gateways: vec!["fd00:244::1/64".parse().unwrap()] };
        for (before, after) in [("1", "2"), ("0", "0")] {
            let net = FakeNet::default();
            let kind = LinkKind::Bridge;
            net.apply(&Change::AddLink { name: "eth0".into(), kind, mac: None, mtu: 1500, master: None, up: true }).unwrap();
            let (dst, via) = ("::/0".parse().unwrap(), "fe80::1".parse().ok());
            net.apply(&Change::PutRoute(host::Route { dst, via, link: "eth0".into(), protocol: 9, onlink: false })).unwrap();
            net.set_sysctl("net/ipv6/conf/eth0/accept_ra", before).unwrap();
            bridge.ensure(&net).unwrap();
            assert_eq!(net.sysctl("net/ipv6/conf/eth0/accept_ra").unwrap().as_deref(), Some(after));
        }
    }

    #[test]
    fn pods_follow_a_new_bridge() {
        let net = FakeNet::default();
        let bridge = Bridge { name: "oxi0".into(), mtu: 1450, gateways: vec!["10.244.0.1/24".parse().unwrap()] };
        let veth = |name: &str| {
            let kind = LinkKind::Veth { peer: "eth0".into(), peer_mac: None, peer_netns: "/pod".into() };
            net.apply(&Change::AddLink { name: name.into(), kind, mac: None, mtu: 0, master: None, up: true }).unwrap();
        };
        ["oxi0123456789a", "oxitocin", "veth0"].into_iter().for_each(veth);
        bridge.ensure(&net).unwrap();
        bridge.collect_ports(&net).unwrap();
        let ports = net.links().unwrap().into_iter().filter(|link| link.master.is_some()).map(|link| link.name);
        assert_eq!(ports.collect::<Vec<_>>(), ["oxi0123456789a"]);
    }
}
