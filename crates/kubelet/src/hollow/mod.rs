//! Simulated nodes for tests of scale: thousands in one process, whose pods go through the kubelet's own plans and statuses over a runtime that is not
//! there. `pod` is one look at a pod, `pods` follows all of them, `nodes` registers the nodes and keeps their leases. The API remembers everything.

mod addresses;
mod allocations;
mod behavior;
mod blockers;
mod connections;
mod heard;
mod members;
mod node_status;
mod nodes;
mod pod;
mod pods;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::core::v1::{Node, NodeSystemInfo, Taint};
use api::features::Features;
use api::release::Release;
use client::{Client, Recorder, ResourceExt};

pub use connections::Connections;

use crate::node::info;
use crate::options::{self, ConfigError};
use crate::runtime::cri::RuntimeVersion;

/// Label of every hollow node; its value is the prefix of the names.
pub const LABEL: &str = "hollow.oxikube.io/group";
pub const MAX_NODES: u32 = 100_000;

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
    /// More resources of each node, or other amounts: nvidia.com/gpu=8,...
    #[arg(long, value_name = "NAME=AMOUNT", value_delimiter = ',', value_parser = capacity)]
    pub capacity: Vec<(String, String)>,
    /// More labels for the nodes: key=value,...
    #[arg(long, value_delimiter = ',')]
    pub node_labels: Vec<String>,
    /// Node taints: key=value:effect,...
    #[arg(long, value_delimiter = ',')]
    pub register_with_taints: Vec<String>,
    /// The Kubernetes version of the nodes
    #[arg(long, value_parser = Release::emulated, default_value_t)]
    pub emulated_version: Release,
    /// How the nodes connect to the API server. Except with `shared`, each has its own certificate and a real node's watches
    #[arg(long, value_enum, default_value_t)]
    pub connections: Connections,
}

fn quantity(text: &str) -> Result<String, String> {
    let amount = api::quantity::parse(text).map_err(|error| error.to_string())?;
    if amount.value() > 0 { Ok(text.to_owned()) } else { Err("must be more than nothing".into()) }
}

#[derive(Debug, thiserror::Error)]
pub enum CapacityError {
    #[error("expected NAME=AMOUNT, such as nvidia.com/gpu=8")]
    Syntax,
    #[error("a resource is cpu, memory, pods, ephemeral-storage, hugepages-SIZE or DOMAIN/NAME")]
    Name,
    #[error("an amount is a positive quantity; a whole number for DOMAIN/NAME, and at most 254 for pods")]
    Amount,
}

/// Parses one entry of `--capacity`.
pub fn capacity(text: &str) -> Result<(String, String), CapacityError> {
    let (name, amount) = text.split_once('=').ok_or(CapacityError::Syntax)?;
    let is_valid = match name {
        _ if !api::names::qualified_name(name).is_empty() => return Err(CapacityError::Name),
        "pods" => matches!(amount.parse::<u8>(), Ok(1..=254)),
        _ if name.contains('/') => crate::pod::resources::millis(Some(&api::Quantity(amount.into()))) % 1000 == 0,
        "cpu" | "memory" | "ephemeral-storage" => true,
        _ if name.starts_with("hugepages-") => true,
        _ => return Err(CapacityError::Name),
    };
    Ok((name.to_owned(), quantity(amount).ok().filter(|_| is_valid).ok_or(CapacityError::Amount)?))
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

/// Which nodes a process is responsible for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Only those that it generates: the cluster may have real nodes, other groups, or kwok itself.
    Group,
    /// Also those that users create with kwok's annotation.
    Cluster,
}

/// What all hollow nodes have in common.
struct Fleet {
    options: Options,
    features: Features,
    scope: Scope,
    /// The generated nodes come first.
    members: members::Members,
    labels: BTreeMap<String, String>,
    taints: Vec<Taint>,
    client: Client,
    recorder: Recorder,
    system_info: NodeSystemInfo,
}

impl Fleet {
    fn new(options: Options, scope: Scope, existing: &[Node], client: Client) -> Result<Arc<Self>, ConfigError> {
        let members = members::Members::new(existing);
        for number in 0..options.nodes {
            members.add(format!("{}-{number}", options.name_prefix), None);
        }
        for node in existing.iter().filter(|node| members.named(&node.name_any()).is_none()) {
            members.adopt(node);
        }
        let labels = options::labels(&options.node_labels)?;
        let taints = options::taints(&options.register_with_taints)?;
        let features = Features::of(options.emulated_version);
        let system_info =
            info::system_info(&RuntimeVersion { name: "hollow".into(), version: env!("CARGO_PKG_VERSION").into() }, &features);
        let recorder = Recorder::new(client.clone(), "kubelet", "");
        Ok(Arc::new(Self { options, features, scope, members, labels, taints, client, recorder, system_info }))
    }

    /// The node's own client, once it has one.
    fn client_of<'a>(&'a self, member: &'a members::Member) -> &'a Client {
        member.client.get().unwrap_or(&self.client)
    }

    fn start(self: &Arc<Self>, tasks: &base::Tasks) {
        let pods = pods::Pods::new(self);
        nodes::Nodes::start(self, pods.clone(), tasks);
        pods.start(tasks);
    }
}

/// Starts the nodes; they go on until `tasks` stops. They stay in the API then, and a later call goes on with them.
pub fn start(options: Options, client: Client, tasks: &base::Tasks) -> Result<(), ConfigError> {
    Fleet::new(options, Scope::Group, &[], client).map(|fleet| fleet.start(tasks))
}

/// Like [`start`], for a server that `config` reaches over the network. Only this honours `Options::connections`.
pub fn start_remote(options: Options, config: kube::Config, client: Client, tasks: &base::Tasks) -> Result<(), ConfigError> {
    let fleet = Fleet::new(options, Scope::Group, &[], client)?;
    fleet.start(tasks);
    if fleet.options.connections != Connections::Shared {
        tasks.spawn("hollow-connections", connections::connect_all(fleet, config, tasks.clone()));
    }
    Ok(())
}

/// Like [`start`], and also acts as the kubelet of the `existing` nodes and of any with kwok's annotation. They keep their labels, capacity and pods.
pub fn adopt(options: Options, existing: &[Node], client: Client, tasks: &base::Tasks) -> Result<(), ConfigError> {
    Fleet::new(options, Scope::Cluster, existing, client).map(|fleet| fleet.start(tasks))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacities() {
        for text in ["nvidia.com/gpu=8", "cpu=500m", "hugepages-2Mi=1Gi", "pods=254"] {
            assert!(capacity(text).is_ok(), "{text}");
        }
        for text in ["", "cpu", "=1", "gpu=1", "a/b/c=1", "a.io/gpu=0.5", "a.io/gpu=many", "memory=-1", "pods=255"] {
            assert!(capacity(text).is_err(), "{text}");
        }
    }

    #[test]
    fn names() {
        for (text, good) in [("hollow", true), ("a-1", true), ("", false), ("-a", false), ("a-", false), ("A", false), ("a.b", false)] {
            assert_eq!(prefix(text).is_ok(), good, "{text:?}");
        }
        assert!(quantity("8").is_ok() && quantity("0").is_err() && quantity("-1").is_err() && quantity("many").is_err());
    }
}
