//! Admission on a hollow node: the addresses, resources and host ports that its unfinished pods hold. A scheduler that has missed a binding can
//! overcommit a node, and relies on the kubelet to reject the pod.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use api::core::v1::{NodeStatus, Pod};

use super::addresses;
use crate::admission::{Shortage, free_ports, host_ports};
use crate::pod::resources::{millis, pod_request_milli};
use crate::pod::status::Verdict;

const RESOURCES: [&str; 3] = ["pods", "cpu", "memory"];

/// Thousandths of each of `RESOURCES`.
type Amounts = [i64; 3];

struct Allocation {
    /// The hash of the pod's UID.
    id: u64,
    address: Ipv4Addr,
    requests: Amounts,
    ports: BTreeSet<(i32, String, String)>,
}

#[derive(Default)]
pub struct Allocations {
    /// Zero where the node states no limit.
    allocatable: Amounts,
    pods: Vec<Allocation>,
}

fn requests(pod: &Pod) -> Amounts {
    RESOURCES.map(|name| if name == "pods" { 1000 } else { pod_request_milli(pod, name) })
}

impl Allocations {
    pub fn set_status(&mut self, status: Option<&NodeStatus>) {
        let allocatable = status.and_then(|status| status.allocatable.as_ref());
        self.allocatable = RESOURCES.map(|name| millis(allocatable.and_then(|amounts| amounts.get(name))));
    }

    pub fn address(&self, id: u64) -> Option<Ipv4Addr> {
        self.pods.iter().find(|held| held.id == id).map(|held| held.address)
    }

    /// Records a pod that already runs.
    pub fn insert(&mut self, id: u64, pod: &Pod, address: Ipv4Addr) {
        self.release(id);
        self.pods.push(Allocation { id, address, requests: requests(pod), ports: host_ports(pod) });
    }

    pub fn release(&mut self, id: u64) {
        self.retain(|other| other != id);
    }

    pub fn retain(&mut self, exists: impl Fn(u64) -> bool) {
        self.pods.retain(|held| exists(held.id));
    }

    /// Returns the pod's address, and the same one again if its status write has to be retried.
    pub fn admit(&mut self, node: u32, id: u64, pod: &Pod) -> Result<Ipv4Addr, Verdict> {
        let others = || self.pods.iter().filter(|held| held.id != id);
        free_ports(pod, &others().flat_map(|held| held.ports.iter().cloned()).collect())?;
        for (index, (wanted, capacity)) in requests(pod).into_iter().zip(self.allocatable).enumerate() {
            let used = others().map(|held| held.requests[index]).fold(0, i64::saturating_add);
            if wanted > 0 && capacity > 0 && used.saturating_add(wanted) > capacity {
                return Err(Shortage { name: RESOURCES[index].into(), wanted, used, capacity }.verdict());
            }
        }
        let (taken, nth) = (others().map(|held| held.address).collect::<BTreeSet<_>>(), |last| addresses::of_pod(node, last));
        // Only an adopted node can take more pods than it has addresses.
        let address = self.address(id).into_iter().chain((1..255).map(nth)).find(|address| !taken.contains(address)).unwrap_or(nth(254));
        self.insert(id, pod, address);
        Ok(address)
    }
}

#[cfg(test)]
mod tests {
    use codec::Codec;
    use serde_json::json;

    use super::*;

    fn pod(cpu: &str, port: i32) -> Pod {
        let container = json!({"name": "c", "resources": {"requests": {"cpu": cpu}}, "ports": [{"containerPort": 80, "hostPort": port}]});
        Pod::decode_value(&json!({"spec": {"containers": [container]}})).unwrap()
    }

    #[test]
    fn a_pod_needs_free_resources_ports_and_an_address() {
        let mut node = Allocations { allocatable: [3000, 4000, 0], pods: Vec::new() };
        let admit =
            |node: &mut Allocations, id, pod: Pod| node.admit(2, id, &pod).map_or_else(|verdict| verdict.reason, |ip| ip.to_string());
        node.insert(1, &pod("2", 80), Ipv4Addr::new(100, 64, 2, 1));
        assert_eq!(admit(&mut node, 2, pod("3", 0)), "OutOfcpu");
        assert_eq!(admit(&mut node, 2, pod("1", 80)), "NodePorts");
        assert_eq!(admit(&mut node, 2, pod("2", 0)), "100.64.2.2");
        node.release(1);
        assert_eq!(admit(&mut node, 2, pod("2", 0)), "100.64.2.2");
        assert_eq!(admit(&mut node, 3, pod("2", 80)), "100.64.2.1");
    }
}
