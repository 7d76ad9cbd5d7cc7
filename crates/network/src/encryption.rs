//! The WireGuard tunnel between nodes. The private key exists only in the kernel, so no file, backup or cloned disk has it.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use host::wireguard::{Key, Peer, WireGuard};
use host::{Change, LinkKind, Net};
use ipnet::IpNet;

use crate::TUNNEL;
use crate::plan::{NodeNetwork, Snapshot};

/// Not 51820, which the host's own VPN is likely to use.
pub const PORT: u16 = 51879;
/// The IPv6, UDP and WireGuard headers.
pub const OVERHEAD: u32 = 80;

pub(crate) fn key_of(node: &NodeNetwork) -> Option<Key> {
    hex::FromHex::from_hex(node.routing.as_ref()?.public_key.as_ref()?).ok()
}

/// Sets up or removes the tunnel, in the calling thread's network namespace. Returns the public key to publish.
pub(crate) fn apply(net: &dyn Net, snapshot: &Snapshot, mtu: u32) -> host::Result<Option<String>> {
    if snapshot.encrypted.is_empty() {
        return net.apply(&Change::DeleteLink { name: TUNNEL.into() }).map(|()| None);
    }
    let wireguard = WireGuard::open()?;
    ensure_link(net, &snapshot.this, mtu)?;
    let mut device = wireguard.read(TUNNEL)?;
    if device.public_key.is_none() {
        wireguard.listen(TUNNEL, rand::random(), PORT)?;
        device = wireguard.read(TUNNEL)?;
    }
    let wanted = peers(&snapshot.this, &snapshot.others, &device.peers);
    for key in device.peers.keys().filter(|key| !wanted.contains_key(*key)) {
        wireguard.set_peer(TUNNEL, *key, None)?;
    }
    for (key, peer) in wanted.iter().filter(|(key, peer)| device.peers.get(*key) != Some(peer)) {
        wireguard.set_peer(TUNNEL, *key, Some(peer))?;
    }
    Ok(device.public_key.map(hex::encode))
}

/// Changes only what differs, because each change triggers another reconciliation.
fn ensure_link(net: &dyn Net, this: &NodeNetwork, mtu: u32) -> host::Result<()> {
    let (name, link) = (|| TUNNEL.to_owned(), net.link(TUNNEL)?);
    match &link {
        None => net.apply(&Change::AddLink { name: name(), kind: LinkKind::WireGuard, mac: None, mtu, master: None, up: true })?,
        Some(link) if link.up && link.mtu == mtu => {}
        Some(_) => net.apply(&Change::SetMtu { name: name(), mtu }).and(net.apply(&Change::SetUp { name: name() }))?,
    }
    // The source address of the node's own connections to pods.
    let wanted: Vec<IpNet> = this.pod_cidrs.iter().map(|cidr| cidr.network().into()).collect();
    let index = link.map(|link| link.index);
    let present: Vec<IpNet> =
        net.addresses()?.iter().filter(|address| Some(address.link_index) == index).map(|address| address.net).collect();
    let stale = present.iter().filter(|cidr| !wanted.contains(cidr)).map(|cidr| Change::DeleteAddress { link: name(), net: *cidr });
    let missing = wanted.iter().filter(|cidr| !present.contains(cidr)).map(|cidr| Change::AddAddress { link: name(), net: *cidr });
    missing.chain(stale).try_for_each(|change| net.apply(&change))
}

/// A node can publish another's key. The key then stays with the node that had it first, or with neither.
fn peers(this: &NodeNetwork, others: &[NodeNetwork], current: &BTreeMap<Key, Peer>) -> BTreeMap<Key, Peer> {
    let mut claims = BTreeMap::<Key, Vec<Peer>>::new();
    for (key, node) in others.iter().filter_map(|node| Some((key_of(node)?, node))) {
        let address = this.internal_ips.iter().find_map(|own| node.address_for(&(*own).into()));
        let peer = Peer { endpoint: address.map(|ip| SocketAddr::new(ip, PORT)), allowed: node.pod_cidrs.iter().copied().collect() };
        claims.entry(key).or_default().push(peer);
    }
    let settle = |(key, claims): (Key, Vec<Peer>)| {
        let is_only = claims.len() == 1;
        Some((key, claims.into_iter().find(|peer| is_only || current.get(&key).is_some_and(|known| known.allowed == peer.allowed))?))
    };
    claims.into_iter().filter_map(settle).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::Routing;

    fn node(number: u8, key: &str) -> NodeNetwork {
        NodeNetwork {
            name: number.to_string(),
            pod_cidrs: vec![format!("10.244.{number}.0/24").parse().unwrap()],
            internal_ips: vec![[192, 0, 2, number].into()],
            routing: Some(Routing { public_key: Some(key.repeat(32)), ..Routing::default() }),
        }
    }

    #[test]
    fn a_copied_key_does_not_redirect_its_owner() {
        let this = node(1, "01");
        let honest = peers(&this, &[node(2, "02"), node(3, "not a key")], &BTreeMap::new());
        assert_eq!((honest.len(), honest[&[2; 32]].endpoint), (1, Some(([192, 0, 2, 2], PORT).into())));
        let contested = [node(3, "02"), node(2, "02")];
        assert_eq!(peers(&this, &contested, &honest), honest);
        assert!(peers(&this, &contested, &BTreeMap::new()).is_empty());
    }
}
