//! Withdraws the endpoints on unreachable nodes, before the API reports them as not ready. Pure.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;

use crate::model::Endpoint;

/// The names of unreachable nodes, with their addresses.
pub type Nodes = BTreeMap<String, Vec<IpAddr>>;

/// Where an endpoint is. A hash, because there may be hundreds of thousands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Host(u64);

impl Host {
    /// Some endpoints, such as the API servers, name no node but have a node's address.
    pub fn of(node_or_address: Result<&str, IpAddr>) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::default().hash_one(node_or_address))
    }

    pub fn all(nodes: &Nodes) -> HashSet<Self> {
        nodes.keys().map(|name| Ok(name.as_str())).chain(nodes.values().flatten().map(|ip| Err(*ip))).map(Self::of).collect()
    }
}

/// An address family that would be left without a ready endpoint keeps all of them: the alarm may be false.
pub fn withdraw(endpoints: &mut Vec<Endpoint>, unreachable: &HashSet<IpAddr>) {
    for is_v4 in [true, false] {
        if endpoints.iter().any(|one| one.ip.is_ipv4() == is_v4 && one.ready && !unreachable.contains(&one.ip)) {
            endpoints.retain(|one| one.ip.is_ipv4() != is_v4 || !unreachable.contains(&one.ip));
        }
    }
}

#[cfg(test)]
mod tests {
    use client::ObjectKey;
    use serde_json::json;

    use crate::model::{SERVICE_NAME_LABEL, Tracker, read_slice};

    #[test]
    fn endpoints_are_withdrawn_and_restored_but_never_the_last() {
        let endpoints = json!([
            {"addresses": ["10.0.0.1"], "nodeName": "1"},
            {"addresses": ["10.0.0.3"], "nodeName": "3", "conditions": {"ready": false}},
            {"addresses": ["192.0.2.2"]},
            {"addresses": ["fd00::1"], "nodeName": "1"},
        ]);
        let slice = json!({"metadata": {"labels": {SERVICE_NAME_LABEL: "web"}}, "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": endpoints});
        let mut tracker = Tracker::default();
        tracker.set_slice(&ObjectKey::new("", "web"), read_slice(&serde_json::from_value(slice).unwrap(), "own"));
        let all = "10.0.0.1 10.0.0.3 192.0.2.2 fd00::1";
        for (down, expected) in
            [(&[1u8][..], "10.0.0.3 192.0.2.2 fd00::1"), (&[1, 2], all), (&[2], "10.0.0.1 10.0.0.3 fd00::1"), (&[], all)]
        {
            tracker.set_unreachable(&down.iter().map(|node| (node.to_string(), vec![[192, 0, 2, *node].into()])).collect());
            let found: Vec<_> = tracker.snapshot.endpoints.values().flatten().map(|endpoint| endpoint.ip.to_string()).collect();
            assert_eq!((found.join(" ").as_str(), tracker.take_changed().len()), (expected, 1));
        }
    }
}
