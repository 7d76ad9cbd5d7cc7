//! Simulated nodes for tests of scale: thousands in one process, whose pods go through the kubelet's own plans and statuses over a runtime that is not
//! there. `pod` is one look at a pod, `pods` follows all of them, `nodes` registers the nodes and keeps their leases. The API remembers everything.

mod allocations;
mod heard;
mod nodes;
pub mod pod;
mod pods;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use api::core::v1::{Node, NodeSystemInfo, Taint};
use client::{Client, Recorder};

use crate::node::info;
use crate::options::{self, ConfigError};
use crate::runtime::cri::RuntimeVersion;

/// Label of every hollow node; its value is the prefix of the names.
pub const LABEL: &str = "hollow.oxikube.io/group";
/// More would not have 254 addresses each in the pods' range.
pub const MAX_NODES: u32 = 16_384;
/// Ranges that no machine on the internet has (RFC 2544, RFC 6598).
const NODE_ADDRESSES: u32 = u32::from_be_bytes([198, 19, 0, 0]);
const POD_ADDRESSES: u32 = u32::from_be_bytes([100, 64, 0, 0]);

#[derive(clap::Args, Clone, Debug)]
pub struct Options {
    /// How many nodes to simulate
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_NODES)))]
    pub nodes: u32,
    /// The nodes are called PREFIX-0, PREFIX-1 and so on
    #[arg(long, value_name = "PREFIX", default_value = "hollow", value_parser = prefix)]
    pub name_prefix: String,
    /// How many zones the nodes are spread over (label topology.kubernetes.io/zone)
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub zones: u32,
    /// CPU of each node
    #[arg(long, default_value = "8", value_parser = quantity)]
    pub cpu: String,
    /// Memory of each node
    #[arg(long, default_value = "32Gi", value_parser = quantity)]
    pub memory: String,
    /// Maximum number of pods per node
    #[arg(long, default_value_t = 110, value_parser = clap::value_parser!(u32).range(1..=254))]
    pub max_pods: u32,
    /// More labels for the nodes: key=value,...
    #[arg(long, value_delimiter = ',')]
    pub node_labels: Vec<String>,
    /// Node taints: key=value:effect,...
    #[arg(long, value_delimiter = ',')]
    pub register_with_taints: Vec<String>,
}

fn quantity(text: &str) -> Result<String, String> {
    let amount = api::quantity::parse(text).map_err(|error| error.to_string())?;
    if amount.value() > 0 { Ok(text.to_owned()) } else { Err("must be more than nothing".into()) }
}

/// With the number behind it a prefix has to be a name of the API and a label's value.
fn prefix(text: &str) -> Result<String, String> {
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let outside = text.starts_with('-') || text.ends_with('-');
    if text.is_empty() || text.len() > 50 || outside || !text.chars().all(good) {
        return Err("a prefix has up to 50 lower-case letters, digits and '-', which is neither first nor last".into());
    }
    Ok(text.to_owned())
}

/// What all hollow nodes have in common.
struct Fleet {
    options: Options,
    /// Name and address of the nodes that the cluster already had, sorted by name. They are numbered after the generated ones.
    adopted: Vec<(String, Option<String>)>,
    labels: BTreeMap<String, String>,
    taints: Vec<Taint>,
    client: Client,
    recorder: Recorder,
    system_info: NodeSystemInfo,
    /// By node number.
    allocations: Vec<parking_lot::Mutex<allocations::Allocations>>,
}

impl Fleet {
    fn count(&self) -> u32 {
        self.options.nodes + self.adopted.len() as u32
    }

    fn adopted(&self, node: u32) -> Option<&(String, Option<String>)> {
        self.adopted.get(node.checked_sub(self.options.nodes)? as usize)
    }

    fn name(&self, node: u32) -> String {
        self.adopted(node).map_or_else(|| format!("{}-{node}", self.options.name_prefix), |(name, _)| name.clone())
    }

    /// The number of a node of ours.
    fn number(&self, name: &str) -> Option<u32> {
        if let Ok(index) = self.adopted.binary_search_by(|(known, _)| known.as_str().cmp(name)) {
            return Some(self.options.nodes + index as u32);
        }
        let digits = name.strip_prefix(&*self.options.name_prefix)?.strip_prefix('-')?;
        let number = digits.parse().ok().filter(|number| *number < self.options.nodes)?;
        // Not `hollow-007`.
        (digits.len() == 1 || !digits.starts_with(['0', '+'])).then_some(number)
    }

    fn address(&self, node: u32) -> String {
        let known = self.adopted(node).and_then(|(_, address)| address.clone());
        known.unwrap_or_else(|| Ipv4Addr::from(NODE_ADDRESSES + node + 1).to_string())
    }
}

/// Starts the nodes; they go on until `tasks` stops. They stay in the API then, and a later call goes on with them.
pub fn start(options: Options, client: Client, tasks: &base::Tasks) -> Result<(), ConfigError> {
    adopt(options, &[], client, tasks)
}

/// Like [`start`], and also acts as the kubelet of the `existing` nodes, which keep their labels, capacity and pods.
pub fn adopt(options: Options, existing: &[Node], client: Client, tasks: &base::Tasks) -> Result<(), ConfigError> {
    let address = |node: &Node| {
        let addresses = node.status.as_ref()?.addresses.as_ref()?;
        addresses.iter().find(|address| address.type_ == "InternalIP").map(|found| found.address.clone())
    };
    let sorted: BTreeMap<_, _> = existing.iter().filter_map(|node| Some((node.metadata.name.clone()?, address(node)))).collect();
    let allocations = (0..options.nodes as usize + sorted.len()).map(|_| Default::default()).collect();
    let adopted = sorted.into_iter().collect();
    let labels = options::labels(&options.node_labels)?;
    let taints = options::taints(&options.register_with_taints)?;
    let runtime = RuntimeVersion { name: "hollow".into(), version: env!("CARGO_PKG_VERSION").into() };
    let recorder = Recorder::new(client.clone(), "kubelet", "");
    let fleet =
        Arc::new(Fleet { allocations, adopted, labels, taints, client, recorder, system_info: info::system_info(&runtime), options });
    nodes::Nodes::start(&fleet, tasks);
    pods::Pods::start(&fleet, tasks);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        for (text, good) in [("hollow", true), ("a-1", true), ("", false), ("-a", false), ("a-", false), ("A", false), ("a.b", false)] {
            assert_eq!(prefix(text).is_ok(), good, "{text:?}");
        }
        assert!(quantity("8").is_ok() && quantity("0").is_err() && quantity("-1").is_err() && quantity("many").is_err());
    }
}
