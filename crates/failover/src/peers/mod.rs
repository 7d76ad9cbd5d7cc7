//! Peer failure detection. Each node probes the others and trusts only what it observes itself, so no verdict crosses the network.

mod detector;
mod vouch;
mod wire;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock};

use api::core::v1::Node;
use base::Tasks;
use client::{Client, Informer, ResourceExt};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use self::detector::{Detector, Id, State};
use self::vouch::Key;

/// On a Node: `PORT`, or `PORT PUBLIC-KEY` if it takes part in fencing. Nodes without it are never probed.
pub const ANNOTATION: &str = "oxikube.io/peer-probe";

pub struct Options {
    pub node_name: String,
    /// Zero turns detection off.
    pub port: u16,
    /// Tried, along with the kubelet's port, when a firewall drops the probe port.
    pub fallback_port: u16,
    /// The node's existing cache.
    pub nodes: Informer<Node>,
    /// May patch this node's Node.
    pub client: Client,
}

#[derive(Clone, PartialEq)]
struct Target {
    name: String,
    probe: SocketAddr,
    addresses: Vec<IpAddr>,
    kubelet_port: Option<u16>,
    key: Option<Vec<u8>>,
    is_control_plane: bool,
}

impl Target {
    fn of(node: &Node) -> Option<Self> {
        let (mut words, status) = (node.annotations().get(ANNOTATION)?.split(' '), node.status.as_ref()?);
        let internal = status.addresses.iter().flatten().filter(|address| address.type_ == "InternalIP");
        let addresses: Vec<IpAddr> = internal.filter_map(|address| address.address.parse().ok()).collect();
        Some(Self {
            name: node.name_any(),
            probe: SocketAddr::new(*addresses.first()?, words.next()?.parse().ok().filter(|port| *port != 0)?),
            addresses,
            kubelet_port: status.daemon_endpoints.as_ref().and_then(|all| all.kubelet_endpoint.as_ref()?.port.try_into().ok()),
            key: words.next().and_then(|key| hex::decode(key).ok()),
            is_control_plane: node.labels().contains_key("node-role.kubernetes.io/control-plane"),
        })
    }
}

fn id(name: &str) -> Id {
    ring::digest::digest(&ring::digest::SHA256, name.as_bytes()).as_ref().iter().fold(0, |id, byte| (id << 8) | Id::from(*byte))
}

#[derive(Default)]
struct Table {
    detector: Detector,
    targets: BTreeMap<Id, Target>,
}

impl Table {
    fn set(&mut self, id: Id, target: Option<Target>) {
        // What was observed at another address says nothing about this one.
        if self.targets.remove(&id).map(|old| old.probe) != target.as_ref().map(|new| new.probe) {
            self.detector.remove(id);
        }
        if let Some(target) = target {
            self.detector.add(id);
            self.targets.insert(id, target);
        }
    }
}

/// Decides whether to vouch for the named node.
type Consent = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// Unreachable nodes, with their internal addresses.
pub type Hosts = Arc<BTreeMap<String, Vec<IpAddr>>>;

#[derive(Default)]
struct Shared {
    table: Mutex<Table>,
    names: watch::Sender<Arc<BTreeSet<String>>>,
    hosts: watch::Sender<Hosts>,
    vouching: OnceLock<(Key, Consent)>,
}

impl wire::Responder for Shared {
    fn hint(&self) -> Option<Id> {
        self.table.try_lock()?.detector.hint()
    }

    fn vouch(&self, request: &wire::VouchRequest) -> Option<wire::Signature> {
        let (key, consents) = self.vouching.get()?;
        let sender = self.table.lock().targets.get(&request.from)?.clone();
        key.grant(request, sender.key.as_ref()?).filter(|_| consents(&sender.name))
    }
}

/// This node's view of the others. It reports no failures until it is started. Cheap to clone.
#[derive(Clone, Default)]
pub struct Peers(Arc<Shared>);

impl Peers {
    /// The names of the nodes that have stopped answering.
    pub fn unreachable(&self) -> watch::Receiver<Arc<BTreeSet<String>>> {
        self.0.names.subscribe()
    }

    pub fn unreachable_hosts(&self) -> watch::Receiver<Hosts> {
        self.0.hosts.subscribe()
    }

    /// Whether oxikube itself answers on that node.
    pub fn is_responding(&self, name: &str) -> bool {
        self.0.table.lock().detector.state(id(name)) == State::Responding
    }

    /// The number of peers that are probed, and the names of those that have never answered.
    pub fn coverage(&self) -> (usize, Vec<String>) {
        let table = self.0.table.lock();
        let silent = table.targets.iter().filter(|(id, _)| table.detector.state(**id) == State::Unknown);
        (table.targets.len(), silent.map(|(_, target)| target.name.clone()).collect())
    }

    /// An error means that the port could not be opened. The node then probes its peers, but they do not probe it.
    pub fn start(&self, options: Options, tasks: &Tasks) -> io::Result<()> {
        let Options { node_name, port, fallback_port, nodes, client } = options;
        let listening = if port == 0 { Ok(()) } else { self.listen(port, tasks) };
        let key = self.0.vouching.get().map(|(key, _)| format!(" {}", hex::encode(key.public()))).unwrap_or_default();
        let annotation = watch::Sender::new(Some(format!("{}{key}", if listening.is_ok() { port } else { 0 })));
        let publisher = client::annotate_node(client, nodes.clone(), node_name.clone(), ANNOTATION, annotation.subscribe());
        tasks.spawn_critical("peer probe annotation", publisher.map(move |()| drop(annotation)));
        if port != 0 {
            *self.0.table.lock() = Table { detector: Detector::new(id(&node_name)), ..Table::default() };
            let shared = self.0.clone();
            nodes.on_change(move |delta| {
                let name = delta.object().name_any();
                if name != node_name {
                    shared.table.lock().set(id(&name), delta.current().and_then(|node| Target::of(node)));
                }
            });
            tasks.spawn_critical("peer probes", self.clone().probe(fallback_port));
        }
        listening
    }

    /// Responds on a thread of its own, so that a busy node does not look frozen.
    fn listen(&self, port: u16, tasks: &Tasks) -> io::Result<()> {
        let listener = base::address::listen_with((Ipv4Addr::UNSPECIFIED, port).into(), false)?.into_std()?;
        let (shared, tasks) = (self.0.clone(), tasks.clone());
        let serve = async move {
            let listener = tokio::net::TcpListener::from_std(listener)?;
            tasks.token().run_until_cancelled(wire::serve(listener, shared)).await;
            io::Result::Ok(())
        };
        let run = move || {
            if let Err(error) = tokio::runtime::Builder::new_current_thread().enable_all().build().and_then(|own| own.block_on(serve)) {
                tracing::error!(%error, "cannot respond to peer probes");
            }
        };
        std::thread::Builder::new().name("peer-probes".into()).spawn(run).map(drop)
    }

    async fn probe(self, fallback_port: u16) {
        let (mut probes, mut idle) = (FuturesUnordered::new(), HashMap::new());
        let mut ticks = tokio::time::interval(detector::TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                Some((id, address, reply)) = probes.next() => {
                    let Some(wire::Reply { answer, daemon }) = reply else { continue };
                    let mut table = self.0.table.lock();
                    table.detector.answered(id, answer);
                    if let Some((hint, stream)) = daemon {
                        table.detector.hinted(hint);
                        idle.insert((id, address), stream);
                    }
                }
                _ = ticks.tick() => {
                    let mut table = self.0.table.lock();
                    let keeps_connections = table.targets.len() <= detector::SMALL_CLUSTER;
                    idle.retain(|(id, address), _| keeps_connections && table.targets.get(id).is_some_and(|peer| peer.probe == *address));
                    for id in table.detector.tick() {
                        let Some(target) = table.targets.get(&id) else { continue };
                        let (address, ports) = (target.probe, target.kubelet_port.into_iter().chain([fallback_port]).collect());
                        probes.push(wire::probe(address, ports, idle.remove(&(id, address))).map(move |reply| (id, address, reply)));
                    }
                    self.publish(&table);
                }
            }
        }
    }

    fn publish(&self, table: &Table) {
        let unreachable = || table.detector.unreachable().iter().filter_map(|id| table.targets.get(id));
        let before = self.0.names.borrow().clone();
        if unreachable().count() == before.len() && unreachable().all(|target| before.contains(&target.name)) {
            return;
        }
        let names: BTreeSet<String> = unreachable().map(|target| target.name.clone()).collect();
        names.difference(&before).for_each(|node| tracing::warn!(node, "node is unreachable; withdrawing its endpoints"));
        before.difference(&names).for_each(|node| tracing::info!(node, "node is no longer unreachable"));
        self.0.hosts.send_replace(Arc::new(unreachable().map(|target| (target.name.clone(), target.addresses.clone())).collect()));
        self.0.names.send_replace(Arc::new(names));
    }

    /// Must be called before [`Self::start`].
    pub(crate) fn enable_vouching(&self, node_name: &str, consents: Consent) {
        self.0.vouching.get_or_init(|| (Key::generate(id(node_name)), consents));
    }

    /// The next responding nodes on a hash ring. Workers come first, because they survive a control plane outage.
    pub(crate) fn neighbors(&self, node_name: &str, count: usize) -> Vec<String> {
        let table = &*self.0.table.lock();
        let ring = |is_control_plane: bool| {
            let all = detector::after(id(node_name)).into_iter().flat_map(move |range| table.targets.range(range));
            all.filter(move |(id, target)| {
                target.is_control_plane == is_control_plane && target.key.is_some() && table.detector.state(**id) == State::Responding
            })
        };
        ring(false).chain(ring(true)).take(count).map(|(_, target)| target.name.clone()).collect()
    }

    pub(crate) async fn is_vouched_by(&self, peer: &str) -> bool {
        let target = self.0.table.lock().targets.get(&id(peer)).cloned();
        let (Some((own, _)), Some(Target { probe, key: Some(key), .. })) = (self.0.vouching.get(), target) else { return false };
        let request = own.request(id(peer));
        wire::request_vouch(probe, &request).await.is_ok_and(|grant| vouch::is_granted(&request, id(peer), &key, &grant))
    }
}

#[cfg(test)]
mod tests {
    use codec::Codec;
    use serde_json::json;

    use super::*;

    fn target(annotation: Option<&str>, address: &str) -> Option<Target> {
        let metadata = annotation.map_or(json!({}), |value| json!({"annotations": {ANNOTATION: value}}));
        let status = json!({"addresses": [{"type": "InternalIP", "address": address}]});
        Target::of(&Node::decode_value(&json!({"metadata": metadata, "status": status})).unwrap())
    }

    #[test]
    fn only_nodes_that_publish_a_port_are_probed() {
        assert!([None, Some(""), Some("0 ab"), Some("70000")].into_iter().all(|annotation| target(annotation, "192.0.2.1").is_none()));
        assert_eq!(
            target(Some("7 ab"), "fd00::1").map(|target| (target.probe.to_string(), target.key)),
            Some(("[fd00::1]:7".into(), Some(vec![0xab])))
        );
    }

    #[test]
    fn a_new_address_clears_the_verdict() {
        let mut table = Table::default();
        table.set(1, target(Some("7"), "192.0.2.1"));
        table.detector.answered(1, detector::Answer::Daemon);
        (0..8).for_each(|_| drop(table.detector.tick()));
        for (address, state) in [("192.0.2.1", State::Unreachable), ("192.0.2.2", State::Unknown)] {
            table.set(1, target(Some("7"), address));
            assert_eq!(table.detector.state(1), state);
        }
    }
}
