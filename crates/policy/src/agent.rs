//! The loop: objects change, the difference is written, pods that wait for it may start. What somebody else flushes is written again.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{Namespace, Node, ObjectReference, Pod};
use api::networking::v1::NetworkPolicy;
use base::{Backoff, Tasks};
use client::{Client, Delta, EventType, Informers, ObjectKey, Recorder, Subscription, key_of, object_ref};
use host::Net;
use host::ruleset::{Family, removal};
use tokio::sync::{mpsc, oneshot};

use crate::definitions::{self, Change as Wide};
use crate::gate::{self, Arrival, Waiting};
use crate::model::{self, Policy};
use crate::wide::WidePolicy;
use crate::{TABLE, Writer, ingress_controller};

/// How often somebody else's changes of the packet filter are looked for.
const LOOK_EVERY: Duration = Duration::from_millis(800);

/// How long the first policies of the whole cluster are waited for once the API answers: no pod starts before.
const PATIENCE: Duration = Duration::from_secs(5);

/// Enforces the network policies of one node's pods.
pub struct Agent {
    node: String,
    informers: Informers,
    net: Arc<dyn Net>,
    recorder: Recorder,
    arrivals: mpsc::Receiver<Waiting>,
    policies: Subscription<NetworkPolicy>,
    wide: mpsc::UnboundedReceiver<Wide>,
    /// Tells when `wide` has brought all that was there at first.
    wide_ready: oneshot::Receiver<()>,
    /// Watched from the first policy on: a cluster without policies does not pay for them.
    others: Option<(Subscription<Namespace>, Subscription<Pod>, Subscription<Node>)>,
    /// Which pods got which addresses here, as the plugin told it: the API hears of it later.
    early: HashMap<ObjectKey, Arrival>,
    waiting: Vec<Waiting>,
    writer: Writer,
}

/// Removes the rules, and lets pods start without them; `folder` as in `Agent::new`.
pub fn cleanup(net: &dyn Net, folder: &Path) -> Result<(), host::Error> {
    gate::close(folder).map_err(|source| host::Error::os(format!("remove the socket in {}", folder.display()), source))?;
    crate::bridge::remove(net)?;
    net.nft(&[Family::Ip, Family::Ip6].map(|family| removal(family, TABLE)).concat())
}

/// Tries the rules without applying them. If the host cannot load them, the agent would hold back every pod.
pub fn check(net: &dyn Net) -> Result<(), host::Error> {
    net.run("nft", &["--check", &host::ruleset::transaction(None, &crate::Cluster::default().ruleset())]).map(drop)
}

impl Agent {
    /// `folder`: where the network plugin records pods' addresses. From here on new pods wait for `run`.
    pub fn new(node: &str, client: Client, net: Arc<dyn Net>, folder: &Path, tasks: &Tasks) -> Result<Self, gate::Error> {
        let arrivals = gate::open(folder, tasks)?;
        let recorder = Recorder::new(client.clone(), "oxikube-network", node);
        let informers = Informers::new(client, tasks.clone());
        informers.trimmed::<Pod>(trim);
        let policies = informers.of::<NetworkPolicy>().subscribe();
        let (wide, wide_ready) = definitions::start(&informers, tasks);
        let (early, waiting, writer) = (HashMap::new(), Vec::new(), Writer::default());
        Ok(Self {
            node: node.to_owned(),
            informers,
            net,
            recorder,
            arrivals,
            policies,
            wide,
            wide_ready,
            others: None,
            early,
            waiting,
            writer,
        })
    }

    /// Runs until it is dropped. The rules stay: they hold while the agent is away.
    pub fn run(self) -> base::Boxed<'static, ()> {
        Box::pin(self.work())
    }

    async fn work(mut self) {
        self.policies.informer().synced().await;
        if tokio::time::timeout(PATIENCE, &mut self.wide_ready).await.is_err() {
            tracing::warn!("cannot list cluster-wide network policies yet; pods start without them");
        }
        let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));
        loop {
            self.take_in().await;
            let mut wait = None;
            match self.write().await {
                Ok(()) => {
                    backoff.reset();
                    self.let_pass();
                }
                Err(error) => {
                    tracing::error!(%error, "writing the rules of network policies failed");
                    wait = Some(backoff.next_delay());
                }
            }
            match wait {
                Some(wait) => tokio::time::sleep(wait).await,
                None => self.change().await,
            }
        }
    }

    /// Returns when there is something to do.
    async fn change(&mut self) {
        let Self { others, policies, wide, arrivals, writer, net, .. } = self;
        let others = async {
            match others {
                Some((namespaces, pods, nodes)) => tokio::select! {
                    _ = nodes.recv() => Change::IngressNodes,
                    delta = namespaces.recv() => Change::Namespace(delta),
                    delta = pods.recv() => Change::Pod(delta),
                },
                None => std::future::pending().await,
            }
        };
        let change = tokio::select! {
            delta = policies.recv() => Change::Policy(delta),
            Some(change) = wide.recv() => Change::Wide(change),
            change = others => change,
            Some(waiting) = arrivals.recv() => Change::Arrival(waiting),
            () = disturbed(writer, &**net) => return,
        };
        self.apply(change);
    }

    /// Takes in all that has changed by now, so that many changes are one transaction.
    async fn take_in(&mut self) {
        while let Some(delta) = self.policies.try_recv() {
            self.apply(Change::Policy(delta));
        }
        while let Ok(change) = self.wide.try_recv() {
            self.apply(Change::Wide(change));
        }
        if self.others.is_none() && self.writer.cluster.has_policies() {
            let (namespaces, pods) = (self.informers.of::<Namespace>(), self.informers.of::<Pod>());
            let nodes = self.informers.selected::<Node>("", ingress_controller::ENABLED_LABEL);
            self.others = Some((namespaces.subscribe(), pods.subscribe(), nodes.subscribe()));
            tokio::join!(namespaces.synced(), pods.synced(), nodes.synced());
        }
        while let Some(delta) = self.others.as_mut().and_then(|(namespaces, ..)| namespaces.try_recv()) {
            self.apply(Change::Namespace(delta));
        }
        while let Some(delta) = self.others.as_mut().and_then(|(_, pods, _)| pods.try_recv()) {
            self.apply(Change::Pod(delta));
        }
        if self.others.as_mut().is_some_and(|(.., nodes)| std::iter::from_fn(|| nodes.try_recv()).count() > 0) {
            self.apply(Change::IngressNodes);
        }
        while let Ok(waiting) = self.arrivals.try_recv() {
            self.apply(Change::Arrival(waiting));
        }
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Policy(delta) => {
                let mut faults = Vec::new();
                let key = key_of(&**delta.object());
                let policy = delta.current().map(|policy| Policy::read(policy, &mut faults));
                tell(&self.recorder, &object_ref(&**delta.object()), faults);
                self.writer.cluster.set_policy(&key, policy);
            }
            Change::Wide(Wide { kind, name, reference, object }) => {
                let mut faults = Vec::new();
                let policy = object.and_then(|object| WidePolicy::read(kind, &object, &mut faults));
                tell(&self.recorder, &reference, faults);
                self.writer.cluster.set_wide(&format!("{kind}/{name}"), policy);
            }
            Change::Namespace(delta) => {
                let labels = delta.current().map(|namespace| namespace.metadata.labels.clone().unwrap_or_default());
                self.writer.cluster.set_namespace(&key_of(&**delta.object()).name, labels);
            }
            Change::Pod(delta) => {
                let key = key_of(&**delta.object());
                if let Delta::Deleted(pod) = &delta
                    && self.early.get(&key).is_some_and(|arrival| arrival.is_of(&model::uid(pod)))
                {
                    self.early.remove(&key);
                }
                self.set_pod(&key, delta.current().map(|pod| &**pod));
            }
            Change::IngressNodes => {
                let nodes = self.others.iter().flat_map(|(.., nodes)| nodes.informer().list());
                self.writer.cluster.set_ingress_controllers(nodes.flat_map(|node| ingress_controller::addresses(&node)).collect());
            }
            Change::Arrival(waiting) => {
                let (key, arrival) = (waiting.arrival.key(), waiting.arrival.clone());
                // Who had the address before is gone.
                self.early.retain(|_, former| !former.ips.iter().any(|ip| arrival.ips.contains(ip)));
                self.early.insert(key.clone(), arrival);
                if let Some(pod) = self.others.as_ref().and_then(|(_, pods, _)| pods.informer().get_key(&key)) {
                    self.set_pod(&key, Some(&pod));
                }
                self.waiting.push(waiting);
            }
        }
    }

    fn set_pod(&mut self, key: &ObjectKey, pod: Option<&Pod>) {
        let mut pod = pod.and_then(|pod| model::Pod::read(pod, &self.node));
        if let Some(pod) = pod.as_mut().filter(|pod| pod.local)
            && let Some(arrival) = self.early.get(key).filter(|arrival| arrival.is_of(&pod.uid))
        {
            pod.ips.clone_from(&arrival.ips);
            // The plugin has given the address to this pod last, whatever others are said to have.
            pod.since = i64::MAX;
        }
        self.writer.cluster.set_pod(key, pod);
    }

    async fn write(&mut self) -> Result<(), host::Error> {
        let (mut writer, net) = (std::mem::take(&mut self.writer), self.net.clone());
        let work = move || (writer.write(&*net), writer);
        let (outcome, writer) = tokio::task::spawn_blocking(work).await.expect("writing rules does not panic");
        self.writer = writer;
        outcome
    }

    /// Answers the pods whose rules are written.
    fn let_pass(&mut self) {
        let cluster = &self.writer.cluster;
        // A pod that no policy can select need not be known to the API, which may be away.
        let is_ready = |waiting: &mut Waiting| {
            let (arrival, key) = (&waiting.arrival, waiting.arrival.key());
            let is_known = || cluster.pod(&key).is_some_and(|pod| arrival.is_of(&pod.uid));
            !cluster.has_policies_in(&key.namespace) || is_known()
        };
        self.waiting.retain(|waiting| !waiting.has_left());
        self.waiting.extract_if(.., is_ready).for_each(Waiting::let_pass);
    }
}

enum Change {
    Policy(Delta<NetworkPolicy>),
    Wide(Wide),
    Namespace(Delta<Namespace>),
    Pod(Delta<Pod>),
    IngressNodes,
    Arrival(Waiting),
}

/// Returns when somebody else may have flushed the packet filter.
async fn disturbed(writer: &Writer, net: &dyn Net) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        match writer.is_disturbed(net) {
            Ok(false) => {}
            Ok(true) => return,
            // Writing will meet the same error and tell it.
            Err(_) => return std::future::pending().await,
        }
    }
}

/// Drops what no rule is made of.
fn trim(pod: &mut Pod) {
    if let Some(spec) = &mut pod.spec {
        spec.volumes = None;
        for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
            let (name, ports, restart_policy) = (container.name.clone(), container.ports.take(), container.restart_policy.take());
            *container = api::core::v1::Container { name, ports, restart_policy, ..Default::default() };
        }
    }
    if let Some(status) = &mut pod.status {
        (status.conditions, status.container_statuses, status.init_container_statuses) = (None, None, None);
    }
}

/// What cannot be read allows nothing, and its author has to hear of that.
fn tell(recorder: &Recorder, policy: &ObjectReference, faults: Vec<String>) {
    for fault in faults {
        tracing::warn!(
            kind = policy.kind,
            namespace = policy.namespace,
            policy = policy.name,
            fault,
            "a part of a network policy has no effect"
        );
        recorder.event(policy, EventType::Warning, "InvalidPolicy", "Enforcing", fault);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bad_ranges_are_events_of_the_policy() {
        let policy = json!({"metadata": {"name": "wrong", "namespace": "shop"}, "spec": {"podSelector": {}, "ingress": [{
            "from": [{"ipBlock": {"cidr": "10.0.0.0/99"}}], "ports": [{"port": 9, "endPort": 3}]}]}});
        let policy: NetworkPolicy = serde_json::from_value(policy).unwrap();
        let mut faults = Vec::new();
        Policy::read(&policy, &mut faults);
        let (recorder, mut written) = Recorder::sink();
        tell(&recorder, &object_ref(&policy), faults);
        for part in ["\"10.0.0.0/99\" is not a CIDR", "are no range"] {
            let event = written.try_recv().unwrap();
            assert_eq!((event.regarding.name.as_deref(), event.reason.as_str()), (Some("wrong"), "InvalidPolicy"));
            assert!(event.note.contains(part), "{}", event.note);
        }
    }
}
