//! The nodes that one process simulates. A node's number is never given to another name.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use api::core::v1::Node;
use base::hash::HashMap;
use parking_lot::{Mutex, RwLock};

use super::addresses::{self, subnet_of};
use super::allocations::Allocations;

pub struct Member {
    pub number: u32,
    /// Selects its generated address and its pod CIDR.
    pub subnet: u32,
    pub name: String,
    pub address: String,
    pub allocations: Mutex<Allocations>,
    /// With the node's own credentials.
    pub client: OnceLock<client::Client>,
    is_unreachable: AtomicBool,
}

impl Member {
    /// Such a node writes nothing.
    pub fn is_unreachable(&self) -> bool {
        self.is_unreachable.load(Ordering::Relaxed)
    }

    pub fn set_unreachable(&self, is_unreachable: bool) {
        self.is_unreachable.store(is_unreachable, Ordering::Relaxed);
    }
}

pub struct Members(RwLock<Index>);

#[derive(Default)]
struct Index {
    next_subnet: u32,
    by_number: Vec<Arc<Member>>,
    by_name: HashMap<String, Arc<Member>>,
}

fn internal_ip(node: &Node) -> Option<&str> {
    let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    addresses.find(|address| address.type_ == "InternalIP").map(|found| found.address.as_str())
}

impl Members {
    /// Has no members yet, but reserves the subnets of `existing`.
    pub fn new(existing: &[Node]) -> Self {
        let next_subnet = existing.iter().filter_map(internal_ip).filter_map(subnet_of).max().map_or(0, |last| last + 1);
        Self(RwLock::new(Index { next_subnet, ..Index::default() }))
    }

    pub fn add(&self, name: String, address: Option<&str>) -> Arc<Member> {
        let mut index = self.0.write();
        let number = index.by_number.len() as u32;
        // A node of an earlier process keeps its subnet, where its pods have their addresses.
        let subnet = address.and_then(subnet_of).unwrap_or(index.next_subnet);
        index.next_subnet = index.next_subnet.max(subnet + 1);
        let address = address.map_or_else(|| addresses::of_node(subnet).to_string(), str::to_owned);
        let (allocations, client, is_unreachable) = Default::default();
        let member = Arc::new(Member { number, subnet, name: name.clone(), address, allocations, client, is_unreachable });
        index.by_number.push(member.clone());
        index.by_name.insert(name, member.clone());
        member
    }

    /// Adds a node that already exists in the API.
    pub fn adopt(&self, node: &Node) -> Arc<Member> {
        self.add(node.metadata.name.clone().unwrap_or_default(), internal_ip(node))
    }

    pub fn named(&self, name: &str) -> Option<Arc<Member>> {
        self.0.read().by_name.get(name).cloned()
    }

    pub fn get(&self, number: u32) -> Arc<Member> {
        self.0.read().by_number[number as usize].clone()
    }

    pub fn count(&self) -> u32 {
        self.0.read().by_number.len() as u32
    }

    pub fn all(&self) -> Vec<Arc<Member>> {
        self.0.read().by_number.clone()
    }
}

#[cfg(test)]
mod tests {
    use codec::Codec;

    use super::*;

    #[test]
    fn subnets_survive_a_restart() {
        let existing = [Node::decode(br#"{"status": {"addresses": [{"type": "InternalIP", "address": "198.19.0.3"}]}}"#).unwrap()];
        let members = Members::new(&existing);
        let added = [members.add("new".into(), None), members.adopt(&existing[0]), members.add("real".into(), Some("192.0.2.1"))];
        assert_eq!(added.map(|member| member.subnet), [3, 2, 4]);
    }
}
