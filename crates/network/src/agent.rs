//! The agent of a node's network: follows the Node objects and applies the plan that `plan` makes of them, again and again:
//! others change interfaces, routes, sysctls and packet filters too. Must never write to the API, except for events and the routing annotation of its own Node.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::Tasks;
use client::{Client, EventType, Informer, Recorder, object_ref};
use host::reconciler::Outcome;
use host::ruleset::{Family, removal};
use host::{Change, Flow, Net, Port, TableReconciler};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use tokio::sync::{Notify, watch};

use crate::cni::directories::CONFLIST;
use crate::cni::ipam::Ipam;
use crate::cni::{attach, chain, ports};
use crate::firewall::{self, Passage};
use crate::plan::{self, Current, NetworkPlan, NodeNetwork, Overlay, Snapshot, TABLE};
use crate::probe::Prober;
use crate::routing::{self, Routing};
use crate::{BRIDGE, DATA_DIR, NETWORK, OVERLAY, TUNNEL, encryption};

const LINKS: [&str; 3] = [OVERLAY, TUNNEL, BRIDGE];
/// How often the kernel is asked whether anybody changed something.
const LOOK_EVERY: Duration = Duration::from_millis(800);
/// Setting up takes one part in so many of the time at the most, however many nodes come and go: each round looks at all of them.
const SHARE: u32 = 10;
/// The label of simulated nodes (`oxikube hollow`), whose pods are nowhere.
const HOLLOW: &str = "hollow.oxikube.io/group";
/// Indexes the nodes that have pods to route to, which hollow nodes do not.
const ROUTED: &str = "routed";
/// What the kernel does not tell is looked at this often.
const RESYNC: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default, clap::Args)]
pub struct Options {
    /// The name of this node's Node object.
    #[arg(long = "network-node-name", default_value = "", hide_default_value = true)]
    pub node_name: String,
    /// The directory of the container runtime's network configuration.
    #[arg(long, default_value = "/etc/cni/net.d")]
    pub cni_conf_dir: PathBuf,
    /// Where allocated pod addresses are recorded.
    #[arg(long, default_value = DATA_DIR)]
    pub cni_data_dir: PathBuf,
    /// How pods of other nodes are reached.
    #[arg(long, value_enum, default_value = "none")]
    pub pod_overlay: Overlay,
    /// Destination CIDRs that are not masqueraded; defaults to the nodes' pod CIDRs.
    #[arg(long, value_delimiter = ',')]
    pub pod_network_cidrs: Vec<IpNet>,
    /// The MTU of the node's uplink; 0 takes the least of the interfaces with the default route and the node's address.
    #[arg(long, default_value_t = 0)]
    pub pod_uplink_mtu: u32,
    /// Routed to the bridge on a host without a default route.
    #[arg(skip)]
    pub service_cidrs: Vec<IpNet>,
    /// Refused as host ports.
    #[arg(skip)]
    pub reserved_ports: Vec<Port>,
    /// The cluster's pod CIDRs, if their traffic between nodes is to be encrypted.
    #[arg(skip)]
    pub encrypted_cidrs: Vec<IpNet>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Host(#[from] host::Error),
    #[error("{path}: {source}")]
    File { path: PathBuf, source: std::io::Error },
    #[error("host ports: {0}")]
    Ports(#[from] crate::cni::CniError),
}

/// The agent. `run` ends only with the tasks that it is spawned in.
pub struct Agent {
    options: Options,
    net: Arc<dyn Net>,
    nodes: Informer<Node>,
    recorder: Recorder,
    /// What was said of this node.
    told: BTreeSet<String>,
    ready: watch::Sender<bool>,
}

impl Agent {
    /// `nodes`: all nodes (`informers.of::<Node>()`).
    pub fn new(options: Options, net: Arc<dyn Net>, nodes: Informer<Node>, recorder: Recorder) -> Self {
        nodes.index(ROUTED, |node| node_network(node).pod_cidrs.iter().take(1).map(|_| ROUTED.to_owned()).collect());
        Self { options, net, nodes, recorder, told: BTreeSet::new(), ready: watch::Sender::new(false) }
    }

    /// True once the network was set up: pods can be started.
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// `node_client` may patch this node's Node.
    pub fn run(self, node_client: Client, tasks: Tasks) -> base::Boxed<'static, ()> {
        Box::pin(self.work(node_client, tasks))
    }

    /// Returns the peers that need VXLAN although they are adjacent.
    fn start_prober(&self, tasks: &Tasks) -> watch::Receiver<BTreeSet<String>> {
        let (vxlan_peers, receiver) = watch::channel(BTreeSet::new());
        if self.options.pod_overlay == Overlay::Auto && self.options.encrypted_cidrs.is_empty() {
            let (name, nodes, recorder) = (self.options.node_name.clone(), self.nodes.clone(), self.recorder.clone());
            vxlan_peers.send_replace(nodes.get(None, &name).and_then(|node| node_network(&node).routing).unwrap_or_default().vxlan_peers);
            tasks.spawn_critical("network probes", Prober { name, nodes, recorder, vxlan_peers }.run());
        }
        receiver
    }

    async fn work(mut self, node_client: Client, tasks: Tasks) {
        let changed = Arc::new(Notify::new());
        let notify = changed.clone();
        // Heartbeats change nodes all the time; only what the plan reads counts.
        self.nodes.on_change(move |delta| {
            let counts = |node: &Arc<Node>| Some(node_network(node)).filter(|network| !network.pod_cidrs.is_empty());
            if delta.old().and_then(counts) != delta.current().and_then(counts) {
                notify.notify_one();
            }
        });
        self.nodes.synced().await;
        let ((annotation, value), name) = (watch::channel(None), self.options.node_name.clone());
        tasks.spawn_critical("pod routing", client::annotate_node(node_client, self.nodes.clone(), name, routing::ANNOTATION, value));
        let mut vxlan_peers = self.start_prober(&tasks);
        let mut backoff = base::Backoff::new(Duration::from_millis(200), Duration::from_secs(30));
        let mut state = State::default();
        loop {
            state.routing.vxlan_peers.clone_from(&vxlan_peers.borrow_and_update());
            let began = base::clock::monotonic();
            let (outcome, returned) = self.sync(state).await;
            let rested = began + began.elapsed() * SHARE;
            state = returned;
            let done = outcome.is_ok();
            annotation.send_replace(state.plan.as_ref().and_then(|_| serde_json::to_string(&state.routing).ok()));
            if let Some(node) = self.nodes.get(None, &self.options.node_name) {
                let overlaps = state.plan.as_ref().map_or(&[][..], |plan| &plan.overlaps);
                tell(&self.recorder, &mut self.told, &node, overlaps);
            }
            let wait = match outcome {
                Ok(()) => {
                    backoff.reset();
                    RESYNC
                }
                Err(error) => {
                    tracing::error!(%error, "setting up the node's network failed");
                    if let Some(node) = self.nodes.get(None, &self.options.node_name) {
                        self.recorder.event(
                            &object_ref(&*node),
                            EventType::Warning,
                            "PodNetworkFailed",
                            "SettingUpNetwork",
                            error.to_string(),
                        );
                    }
                    backoff.next_delay()
                }
            };
            tokio::select! {
                () = async { changed.notified().await; tokio::time::sleep_until(rested).await } => {}
                () = tokio::time::sleep(wait) => {}
                Ok(()) = vxlan_peers.changed() => {}
                () = disturbed(&state, &*self.net), if done => {}
            }
        }
    }

    async fn sync(&self, mut state: State) -> (Result<(), Error>, State) {
        let nodes: Vec<NodeNetwork> = self.nodes.by_index(ROUTED, ROUTED).iter().map(|node| node_network(node)).collect();
        let (options, net) = (self.options.clone(), self.net.clone());
        let work = move || (state.apply(&options, &*net, nodes), state);
        let (outcome, state) = tokio::task::spawn_blocking(work).await.expect("applying a plan does not panic");
        if outcome.is_ok() && state.plan.is_some() {
            self.ready.send_if_modified(|ready| !std::mem::replace(ready, true));
        }
        (outcome, state)
    }
}

/// Returns when somebody may have changed what the plan says.
async fn disturbed(state: &State, net: &dyn Net) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        match state.is_disturbed(net) {
            Ok(false) => {}
            Ok(true) => return,
            // Applying will meet the same error and tell it.
            Err(_) => return std::future::pending().await,
        }
    }
}

/// What the agent has set up.
#[derive(Default)]
pub struct State {
    plan: Option<NetworkPlan>,
    filter: TableReconciler,
    passage: Passage,
    routing: Routing,
}

impl State {
    /// True if somebody changed interfaces, addresses, routes, packet filters or the sysctls that pods need. A few small questions.
    pub fn is_disturbed(&self, net: &dyn Net) -> Result<bool, host::Error> {
        let Some(plan) = &self.plan else { return Ok(false) };
        // All are asked: each answer is about the time since its last one.
        let changes = [net.changed()?, self.filter.is_disturbed(net)?, !plan.bridge.forwards(net)?, self.passage.is_blind(net)?];
        Ok(changes.contains(&true))
    }

    /// Brings the node's network in step with the nodes, once.
    pub fn apply(&mut self, options: &Options, net: &dyn Net, mut nodes: Vec<NodeNetwork>) -> Result<(), Error> {
        let Some(own) = nodes.iter().position(|n| n.name == options.node_name) else { return Ok(()) };
        let (mut this, networks) = (nodes.swap_remove(own), networks(net)?);
        // Only networks with a node on them: others, such as Docker's, come and go.
        let has_node = |network: &IpNet| nodes.iter().chain([&this]).flat_map(|node| &node.internal_ips).any(|ip| network.contains(ip));
        let direct: BTreeSet<IpNet> =
            networks.iter().copied().filter(|network| options.pod_overlay != Overlay::Vxlan && has_node(network)).collect();
        self.routing.direct = direct.into_iter().collect();
        this.routing = Some(self.routing.clone());
        let uplink_mtu = if options.pod_uplink_mtu != 0 { options.pod_uplink_mtu } else { uplink_mtu(net, &this.internal_ips)? };
        let snapshot = Snapshot {
            this,
            others: nodes,
            cluster_cidrs: options.pod_network_cidrs.clone(),
            overlay: options.pod_overlay,
            networks,
            reserved_ports: options.reserved_ports.clone(),
            unrouted: unrouted(net, &options.service_cidrs)?,
            encrypted: options.encrypted_cidrs.clone(),
            uplink_mtu,
            data_dir: options.cni_data_dir.clone(),
        };
        let Some(plan) = plan::plan(&snapshot) else { return Ok(()) };
        plan.bridge.ensure(net)?;
        plan.bridge.collect_ports(net)?;
        // First, so that a failure below cannot leave a tunnel unguarded or pod traffic in clear text.
        self.write_filter(options, net, &plan)?;
        self.routing.public_key = encryption::apply(net, &snapshot, plan.bridge.mtu)?;
        let failures = set_links(net, &plan)?;
        if self.plan.as_ref() != Some(&plan) {
            for failure in failures.iter().chain(&plan.unreachable) {
                tracing::warn!(reason = failure, "pods of another node cannot be reached");
            }
            tracing::info!(cidrs = ?snapshot.this.pod_cidrs, others = snapshot.others.len(), mtu = plan.bridge.mtu, "node network is set up");
        }
        self.passage.open(net);
        write_conflist(options, &plan.conflist)?;
        self.plan = Some(plan);
        Ok(())
    }

    /// Masquerading and host ports, and what was tracked while they were gone.
    fn write_filter(&mut self, options: &Options, net: &dyn Net, plan: &NetworkPlan) -> Result<(), Error> {
        if self.filter.write(net, vec![plan.filter.clone()])? == Outcome::Restored {
            tracing::warn!("restoring the pod masquerade rules, which another process removed from nftables");
            for family in [Family::Ip, Family::Ip6] {
                let bare = net.flows(family, &|flow| left_bare(plan, flow))?;
                bare.iter().try_for_each(|flow| net.forget(flow))?;
            }
        }
        let noted = Ipam::open(&options.cni_data_dir, NETWORK)?;
        if ports::restore(net, BRIDGE, &noted.ports())? {
            tracing::warn!("restoring the host port rules, which another process removed from nftables");
        }
        Ok(())
    }
}

/// True for a connection that left the cluster with a pod's own address, and so without hope of an answer.
fn left_bare(plan: &NetworkPlan, flow: &Flow) -> bool {
    let is_pod = |ip: IpAddr| plan.pods.iter().any(|net| net.contains(&ip));
    !flow.replied && flow.reply_to == flow.from && is_pod(flow.from.ip()) && !is_pod(flow.reply_from.ip())
}

/// Everything of the plan that hangs on interfaces, the bridge excepted; routes that cannot be are the result.
fn set_links(net: &dyn Net, plan: &NetworkPlan) -> Result<Vec<String>, host::Error> {
    let links = net.links()?;
    let neighbours = if links.iter().any(|link| link.name == OVERLAY) { net.neighbours(OVERLAY)? } else { Vec::new() };
    let current = Current { links, addresses: net.addresses()?, routes: net.routes()?, neighbours };
    let (changes, failures) = plan::changes(plan, &current);
    changes.iter().try_for_each(|change| net.apply(change))?;
    Ok(failures)
}

/// Last of all: its presence tells the runtime that pods can be started.
fn write_conflist(options: &Options, content: &str) -> Result<(), Error> {
    let path = options.cni_conf_dir.join(CONFLIST);
    chain::update(&path, content).map_err(|source| Error::File { path, source })
}

/// Ranges that overlap, as events of this node: once each.
fn tell(recorder: &Recorder, told: &mut BTreeSet<String>, node: &Node, overlaps: &[String]) {
    for overlap in overlaps {
        if told.insert(overlap.clone()) {
            recorder.event(&object_ref(node), EventType::Warning, "PodCIDROverlap", "SettingUpNetwork", overlap.as_str());
        }
    }
}

/// The networks that the node is on: those of its addresses, but for the pods'.
fn networks(net: &dyn Net) -> Result<Vec<IpNet>, host::Error> {
    let ours: Vec<u32> = net.links()?.into_iter().filter(|link| LINKS.contains(&&*link.name)).map(|link| link.index).collect();
    let addresses = net.addresses()?.into_iter().filter(|address| !ours.contains(&address.link_index));
    Ok(addresses.map(|address| address.net.trunc()).collect())
}

fn unrouted(net: &dyn Net, cidrs: &[IpNet]) -> Result<Vec<IpNet>, host::Error> {
    let routes = net.routes()?;
    let is_routed = |cidr: &IpNet| routes.iter().any(|route| route.protocol != plan::PROTOCOL && route.dst.contains(cidr));
    Ok(cidrs.iter().copied().filter(|cidr| !is_routed(cidr)).collect())
}

/// Other nodes are reached by the interface with the node's address, which may be a private network or a VPN with smaller packets.
fn uplink_mtu(net: &dyn Net, own: &[IpAddr]) -> Result<u32, host::Error> {
    let default = net.routes()?.into_iter().find(|r| r.dst.prefix_len() == 0);
    let (links, addresses) = (net.links()?, net.addresses()?);
    // A node without a default route still has pods: Ethernet's.
    let outward = default.and_then(|route| links.iter().find(|link| link.name == route.link)).map_or(1500, |link| link.mtu);
    let is_own = |link: &&host::Link| addresses.iter().any(|address| address.link_index == link.index && own.contains(&address.net.addr()));
    // Ours follow from the result.
    let inward = links.iter().filter(is_own).filter(|link| !LINKS.contains(&&*link.name));
    Ok(inward.fold(outward, |least, link| least.min(link.mtu)))
}

/// What of a Node object the network reads.
pub fn node_network(node: &Node) -> NodeNetwork {
    let spec = node.spec.as_ref();
    let spec = spec.filter(|_| !node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(HOLLOW)));
    let cidrs = spec.and_then(|s| s.pod_cidrs.clone()).unwrap_or_else(|| spec.and_then(|s| s.pod_cidr.clone()).into_iter().collect());
    let addresses = node.status.as_ref().and_then(|s| s.addresses.as_ref());
    let internal = addresses.into_iter().flatten().filter(|a| a.type_ == "InternalIP");
    NodeNetwork {
        name: node.metadata.name.clone().unwrap_or_default(),
        pod_cidrs: cidrs.iter().filter_map(|c| c.parse::<IpNet>().ok()).map(|c| c.trunc()).collect(),
        internal_ips: internal.filter_map(|a| a.address.parse::<IpAddr>().ok()).collect(),
        routing: node.metadata.annotations.as_ref().and_then(|all| serde_json::from_str(all.get(routing::ANNOTATION)?).ok()),
    }
}

/// Removes all that the plugin and the agent made: interfaces, tables, routes, the configuration file; with `delete_data` the
/// allocations too. Continues after a failure; the failures are the result.
pub fn cleanup(net: &dyn Net, options: &Options, delete_data: bool) -> Vec<Error> {
    let mut errors: Vec<Error> = Vec::new();
    let mut note = |result: Result<(), host::Error>| errors.extend(result.err().map(Error::Host));
    match net.links() {
        Ok(links) => {
            let bridge = links.iter().find(|l| l.name == BRIDGE).map(|l| l.index);
            let ours = |l: &&host::Link| l.kind == "veth" && l.name.starts_with("oxi") && bridge.is_some() && l.master == bridge;
            let names = links.iter().filter(ours).map(|l| l.name.clone());
            let names = names.chain(LINKS.map(str::to_owned));
            names.for_each(|name| note(net.apply(&Change::DeleteLink { name })));
        }
        Err(e) => note(Err(e)),
    }
    match net.routes() {
        Ok(routes) => routes.into_iter().filter(|r| r.protocol == plan::PROTOCOL).for_each(|r| note(net.apply(&Change::DeleteRoute(r)))),
        Err(e) => note(Err(e)),
    }
    for table in [TABLE, ports::TABLE] {
        note(net.nft(&removal(Family::Inet, table)));
    }
    note(firewall::remove(net));
    let mut paths = vec![options.cni_conf_dir.join(CONFLIST)];
    if delete_data {
        let allocations = options.cni_data_dir.join(NETWORK);
        paths.extend(std::fs::read_dir(&allocations).into_iter().flatten().flatten().map(|entry| entry.path()));
    }
    for path in paths {
        match std::fs::remove_file(&path) {
            Err(source) if source.kind() != std::io::ErrorKind::NotFound => errors.push(Error::File { path, source }),
            _ => {}
        }
    }
    errors
}

/// The host's end of a pod's interface, for statistics.
pub fn host_interface(container_id: &str) -> String {
    attach::host_interface(&crate::cni::config::Attachment { container_id: container_id.into(), ifname: "eth0".into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_fit_the_way_to_other_nodes() {
        let net = host::FakeNet::default();
        net.apply(&Change::AddLink { name: "wg0".into(), kind: host::LinkKind::Bridge, mac: None, mtu: 1420, master: None, up: true })
            .unwrap();
        net.apply(&Change::AddAddress { link: "wg0".into(), net: "192.0.2.1/24".parse().unwrap() }).unwrap();
        assert_eq!([1, 2].map(|last| uplink_mtu(&net, &[[192, 0, 2, last].into()]).unwrap()), [1420, 1500]);
    }

    #[test]
    fn overlaps_are_events_of_the_node() {
        let (recorder, mut written) = Recorder::sink();
        let node: Node = serde_json::from_value(serde_json::json!({"metadata": {"name": "a"}})).unwrap();
        let mut told = BTreeSet::new();
        for _ in 0..2 {
            tell(&recorder, &mut told, &node, &["10.244.0.0/24 twice".into()]);
        }
        let event = written.try_recv().unwrap();
        assert_eq!((event.regarding.name.as_deref(), event.reason.as_str()), (Some("a"), "PodCIDROverlap"));
        assert!(written.try_recv().is_err(), "once");
    }
}
