//! The power and the cabling of a cluster's nodes.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use base::Tasks;
use host::Mac;
use ipnet::{IpNet, Ipv4Net};
use namespaces::{Handle, Isolation, Namespaces, Switch};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use super::init;
use super::network::loopback::Loopback;
use super::node::Node;
use super::plan::{GATEWAY, GATEWAY_V6, MAIN_BRIDGE};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::protocol::{NodeState, NodeStatus, Request, Status};

pub struct Nodes {
    pub all: Vec<Node>,
    pub server: String,
    cluster: Cluster,
    switch: Switch,
    loopback: Loopback,
    tasks: Tasks,
    machines: Mutex<Vec<Machine>>,
    statuses: watch::Sender<Vec<NodeStatus>>,
}

#[derive(Default)]
struct Machine {
    /// `None` while the node is stopped.
    namespaces: Option<Namespaces>,
    /// The bridge of its side of a partition.
    partition: Option<String>,
    /// Their sockets would keep the network namespace of a stopped node alive.
    listeners: Option<DropGuard>,
}

impl Machine {
    fn bridge(&self) -> &str {
        self.partition.as_deref().unwrap_or(MAIN_BRIDGE)
    }

    fn status(&self, node: &Node) -> NodeStatus {
        let pid = self.namespaces.as_ref().map(|namespaces| namespaces.handle().pid);
        let state = match (pid, &self.partition) {
            (None, _) => NodeState::Stopped,
            (Some(_), Some(_)) => NodeState::Partitioned,
            (Some(_), None) => NodeState::Running,
        };
        NodeStatus { name: node.name.clone(), address: node.address, control_plane: node.is_control_plane, state, pid }
    }
}

/// A holder writes the cause of its failure to our log.
fn explain(cluster: &Cluster, error: &namespaces::Error) -> anyhow::Error {
    anyhow!("{error}\n{}", kubeadm::daemon::tail(&cluster.log(), 3))
}

impl Nodes {
    /// All nodes are stopped at first.
    pub fn new(cluster: &Cluster, all: Vec<Node>, loopback: Loopback, tasks: &Tasks) -> Result<Self> {
        let switch = Switch::new().map_err(|error| explain(cluster, &error))?;
        let has_ipv6 = all.iter().flat_map(|node| &node.node_ips).any(|ip| ip.is_ipv6());
        switch.add_bridge(MAIN_BRIDGE, &[GATEWAY.into(), GATEWAY_V6.into()][..=usize::from(has_ipv6)])?;
        let machines = Mutex::new(all.iter().map(|_| Machine::default()).collect());
        Ok(Self {
            all,
            server: String::new(),
            cluster: cluster.clone(),
            switch,
            loopback,
            tasks: tasks.clone(),
            machines,
            statuses: watch::Sender::default(),
        })
    }

    pub fn switch(&self) -> Handle {
        self.switch.handle()
    }

    pub fn watch(&self) -> watch::Receiver<Vec<NodeStatus>> {
        self.statuses.subscribe()
    }

    pub async fn handle(&self, request: Request) -> Result<Status> {
        match request {
            Request::Status => self.update(|_| Ok(()))?,
            Request::Stop(names) => self.select(&names)?.into_iter().try_for_each(|node| self.stop(node))?,
            Request::Start(names) => {
                // Together, because control planes wait for quorum.
                let starts: Vec<_> = self.select(&names)?.into_iter().map(|node| self.start(node)).collect();
                futures::future::join_all(starts).await.into_iter().try_for_each(|started| started.map(drop))?;
            }
            Request::Partition(names) => self.partition(&self.select(&names)?)?,
            Request::Shutdown => self.shut_down().await?,
            Request::Heal => self.all.iter().try_for_each(|node| self.rewire(node, None))?,
        }
        Ok(Status { server: self.server.clone(), node_count: self.all.len(), nodes: self.statuses.borrow().clone() })
    }

    /// A name may omit the cluster's prefix.
    fn select(&self, names: &[String]) -> Result<Vec<&Node>, Error> {
        let is_named = |node: &Node, name: &String| node.name == *name || node.name == format!("{}-{name}", self.cluster.name);
        if let Some(name) = names.iter().find(|name| !self.all.iter().any(|node| is_named(node, name))) {
            let known: Vec<&str> = self.all.iter().map(|node| node.name.as_str()).collect();
            return Err(Error::UnknownNode { name: name.clone(), known: known.join(", ") });
        }
        Ok(self.all.iter().filter(|node| names.iter().any(|name| is_named(node, name))).collect())
    }

    /// Applies a change, and publishes the resulting statuses.
    fn update<T>(&self, change: impl FnOnce(&mut [Machine]) -> Result<T>) -> Result<T> {
        tokio::task::block_in_place(|| {
            let mut machines = self.machines.lock();
            for machine in machines.iter_mut() {
                machine.namespaces.take_if(|namespaces| !namespaces.is_alive());
            }
            let result = change(&mut machines);
            self.statuses.send_replace(machines.iter().zip(&self.all).map(|(machine, node)| machine.status(node)).collect());
            result
        })
    }

    /// Creates the node's namespaces and network, unless it has them.
    pub fn prepare(&self, node: &Node) -> Result<Handle> {
        self.update(|machines| self.power_on(node, &mut machines[node.index]))
    }

    /// Returns when the node is ready.
    pub async fn start(&self, node: &Node) -> Result<Handle> {
        let handle = self.prepare(node)?;
        node.oxikube(handle, &[if node.index == 0 { "up" } else { "join" }]).await?;
        Ok(handle)
    }

    fn power_on(&self, node: &Node, machine: &mut Machine) -> Result<Handle> {
        if let Some(running) = &machine.namespaces {
            return Ok(running.handle());
        }
        let init = [
            steps::binary::installed_binary()?,
            "cluster".into(),
            "node-init".into(),
            node.root.clone(),
            serde_json::to_string(&node.boot)?.into(),
        ];
        let namespaces = Namespaces::with_holder(Isolation::Full, init).map_err(|error| explain(&self.cluster, &error))?;
        // A fixed MAC address keeps the other nodes' ARP entries valid across a restart.
        self.switch.plug(&node.port(), machine.bridge(), namespaces.handle(), Some(Mac::of_ip(node.address.into())))?;
        namespaces.handle().configure(Ipv4Net::new(node.address, GATEWAY.prefix_len())?, GATEWAY.addr())?;
        if let Some(address) = node.node_ips.iter().find(|ip| ip.is_ipv6()) {
            namespaces.handle().add_address(IpNet::new(*address, GATEWAY_V6.prefix_len())?, GATEWAY_V6.addr().into())?;
        }
        let listeners = self.tasks.child();
        self.loopback.serve(namespaces.handle(), &listeners);
        machine.listeners = Some(listeners.token().drop_guard());
        Ok(machine.namespaces.insert(namespaces).handle())
    }

    /// Each node's init process gives the containers time to exit.
    async fn shut_down(&self) -> Result<()> {
        let running = || {
            self.update(|machines| Ok(machines.iter().flat_map(|machine| &machine.namespaces).map(Namespaces::handle).collect::<Vec<_>>()))
        };
        for pid in running()?.iter().filter_map(|handle| Pid::from_raw(handle.pid.cast_signed())) {
            // It may have exited meanwhile.
            _ = kill_process(pid, Signal::TERM);
        }
        let started = base::clock::monotonic();
        while !running()?.is_empty() && started.elapsed() < 2 * init::GRACE_PERIOD {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// As in a power failure, peers get no TCP reset: the link goes first.
    fn stop(&self, node: &Node) -> Result<()> {
        self.update(|machines| {
            self.switch.remove(&node.port())?;
            machines[node.index].namespaces = None;
            machines[node.index].listeners = None;
            Ok(namespaces::remove_cgroups(&node.cgroup())?)
        })
    }

    fn partition(&self, nodes: &[&Node]) -> Result<()> {
        ensure!(nodes.len() < self.all.len(), Error::OneSidedPartition);
        let bridge = format!("side{:08x}", rand::random::<u32>());
        self.switch.add_bridge(&bridge, &[])?;
        nodes.iter().try_for_each(|node| self.rewire(node, Some(bridge.clone())))
    }

    fn rewire(&self, node: &Node, partition: Option<String>) -> Result<()> {
        self.update(|machines| {
            let machine = &mut machines[node.index];
            let previous = std::mem::replace(&mut machine.partition, partition);
            if machine.namespaces.is_some() {
                self.switch.move_port(&node.port(), machine.bridge())?;
            }
            let unused = previous.filter(|bridge| machines.iter().all(|machine| machine.bridge() != bridge));
            Ok(unused.iter().try_for_each(|bridge| self.switch.remove(bridge))?)
        })
    }
}
