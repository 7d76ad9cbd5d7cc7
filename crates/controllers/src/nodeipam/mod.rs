//! Gives every node its range of pod addresses, `spec.podCIDR` (pkg/controller/nodeipam/ipam/range_allocator.go).

mod plan;

use api::core::v1::Node;
use client::{Api, Client, Delta, EventType, Informer, Recorder, WorkQueue};
use kube::api::{Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::json;

pub use self::plan::{RangeError, Ranges};
use crate::context::Context;
use crate::frame::{Controller, Error, Next, Result};

pub struct NodeIpam {
    nodes: Informer<Node>,
    client: Client,
    recorder: Recorder,
    state: std::sync::Arc<Mutex<State>>,
}

struct State {
    /// One per family.
    ranges: Vec<Ranges>,
    /// Ranges given to nodes by this process or found on them, to be released with the node.
    owned: std::collections::HashMap<String, Vec<String>>,
    /// Nodes for which nothing is left, until another one goes.
    without: std::collections::HashSet<String>,
    started: bool,
}

impl State {
    fn occupy(&mut self, node: &Node) -> std::result::Result<(), RangeError> {
        let cidrs = cidrs(node);
        if cidrs.is_empty() {
            return Ok(());
        }
        let done = self.ranges.iter_mut().zip(&cidrs).try_for_each(|(range, cidr)| range.occupy(cidr));
        // A stranger holds nothing here. It is remembered all the same, or each of its heartbeats would be told again.
        let held = if done.is_ok() { cidrs } else { Vec::new() };
        self.owned.insert(node.metadata.name.clone().unwrap_or_default(), held);
        done
    }

    /// One range of each family, or none at all.
    fn allocate(&mut self, node: &str) -> std::result::Result<Vec<String>, RangeError> {
        if let Some(given) = self.owned.get(node) {
            // Given before; the write failed or is not seen yet.
            return Ok(given.clone());
        }
        let mut given = Vec::new();
        let failed = self.ranges.iter_mut().find_map(|range| range.allocate().map(|net| given.push(net.to_string())).err());
        self.owned.insert(node.to_owned(), given.clone());
        match failed {
            Some(error) => {
                self.release(node);
                Err(error)
            }
            None => Ok(given),
        }
    }

    /// A node that brings its ranges along: nobody else may get them.
    fn accept(&mut self, node: &Node) {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        if self.started
            && !self.owned.contains_key(name)
            && let Err(error) = self.occupy(node)
        {
            tracing::warn!(node = name, %error, "the node's pod CIDR is outside the cluster CIDR");
        }
    }

    fn release(&mut self, node: &str) {
        for (range, cidr) in self.ranges.iter_mut().zip(self.owned.remove(node).unwrap_or_default()) {
            if let Err(error) = range.release(&cidr) {
                tracing::warn!(node, %error, "cannot release a node's pod CIDR");
            }
        }
    }
}

fn cidrs(node: &Node) -> Vec<String> {
    let spec = node.spec.as_ref();
    let list = spec.and_then(|spec| spec.pod_cidrs.clone()).unwrap_or_default();
    if list.is_empty() { spec.and_then(|spec| spec.pod_cidr.clone()).filter(|cidr| !cidr.is_empty()).into_iter().collect() } else { list }
}

impl NodeIpam {
    pub fn new(context: &Context, ranges: Vec<Ranges>) -> Self {
        Self {
            nodes: context.informer(),
            client: context.client("node-controller"),
            recorder: context.recorder("node-controller"),
            state: std::sync::Arc::new(Mutex::new(State {
                ranges,
                owned: Default::default(),
                without: Default::default(),
                started: false,
            })),
        }
    }

    /// Marks the ranges of all known nodes before the first one is given out.
    fn start(&self) {
        let mut state = self.state.lock();
        if !std::mem::replace(&mut state.started, true) {
            let strangers: Vec<RangeError> = self.nodes.list().iter().filter_map(|node| state.occupy(node).err()).collect();
            if let Some(first) = strangers.first() {
                tracing::warn!(nodes = strangers.len(), %first, "some nodes have pod CIDRs outside the cluster CIDR");
            }
        }
    }
}

impl Controller for NodeIpam {
    type Key = String;

    fn name(&self) -> &'static str {
        "node-ipam-controller"
    }

    fn watch(&self, queue: &WorkQueue<String>) {
        let (queue, state) = (queue.clone(), self.state.clone());
        self.nodes.on_change(move |delta| match delta {
            Delta::Deleted(node) => {
                let (name, mut state) = (node.metadata.name.as_deref().unwrap_or_default(), state.lock());
                state.without.remove(name);
                if state.owned.contains_key(name) {
                    state.release(name);
                    state.without.drain().for_each(|waiting| queue.add(waiting));
                }
            }
            _ if cidrs(delta.object()).is_empty() => queue.add(delta.object().metadata.name.clone().unwrap_or_default()),
            _ => state.lock().accept(delta.object()),
        });
    }

    async fn synced(&self) {
        self.nodes.synced().await;
    }

    async fn reconcile(&self, key: &String) -> Result<Next> {
        self.start();
        let Some(node) = self.nodes.get(None, key).filter(|node| cidrs(node).is_empty()) else { return Ok(Next::Done) };
        let given = self.state.lock().allocate(key);
        let given = match given {
            Ok(given) => given,
            // Trying again would be in vain, and thousands may be without: it is told once.
            Err(error) => {
                if self.state.lock().without.insert(key.clone()) {
                    tracing::warn!(node = key, %error, "cannot allocate a pod CIDR to a node");
                    let note = format!("Node {key} status is now: CIDRNotAvailable");
                    self.recorder.event(&client::object_ref(&*node), EventType::Normal, "CIDRNotAvailable", "", note);
                }
                return Ok(Next::Done);
            }
        };
        let patch = json!({"spec": {"podCIDR": given.first(), "podCIDRs": given}});
        match Api::<Node>::all(self.client.clone())
            .patch_briefly(key, &PatchParams::default(), &Patch::Strategic(patch))
            .await
            .map_err(Error::from)
        {
            Ok(_) => Ok(Next::Done),
            Err(error) if error.is_not_found() => {
                self.state.lock().release(key);
                Ok(Next::Done)
            }
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_gets_both_families_or_nothing() {
        let range = |cidr: &str, mask: u8| Ranges::new(cidr.parse().unwrap(), mask).unwrap();
        let ranges = vec![range("10.0.0.0/23", 24), range("fd00::/64", 64)];
        let mut state = State { ranges, owned: Default::default(), without: Default::default(), started: true };
        assert_eq!(state.allocate("a"), Ok(vec!["10.0.0.0/24".into(), "fd00::/64".into()]));
        for _ in 0..3 {
            assert!(state.allocate("b").is_err());
        }
        state.release("a");
        let named = |name: &str| {
            serde_json::from_value::<Node>(json!({"metadata": {"name": name}, "spec": {"podCIDRs": ["10.0.1.0/24"]}})).unwrap()
        };
        state.accept(&named("own"));
        state.accept(&named("own"));
        assert_eq!(state.allocate("c"), Ok(vec!["10.0.0.0/24".into(), "fd00::/64".into()]));
        assert!(state.allocate("d").is_err());
    }
}
