//! Watches over nodes: silence makes them NotReady, conditions become taints, pods of dead nodes are marked and, as zones allow, evicted by taints.

mod heartbeats;
mod plan;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{Node, NodeStatus};
use api::meta::v1::Time;
use client::known::KnownPod;
use client::limit::TokenBucket;
use client::{Api, Client, EventType, Informer, Recorder, WorkQueue};
use kube::api::{Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use self::heartbeats::Heartbeats;
pub use self::plan::Rates;
use self::plan::{Emptying, ZoneState};
use crate::common::batch;
use crate::common::nodes;
use crate::common::pods;
use crate::common::taints::{NOT_READY, UNREACHABLE};
use crate::context::Context;
use crate::frame::{Controller, Error, Next, Result};
use crate::metrics::Metrics;
use crate::tainteviction::{BY_NODE, by_node};

const SERVICE_ACCOUNT: &str = "node-controller";
/// Index of the ready nodes that count for disruptions, under the empty value.
const READY: &str = "ready";

#[derive(Clone, Debug)]
pub struct Settings {
    pub monitor_period: Duration,
    pub grace_period: Duration,
    pub startup_grace_period: Duration,
    pub rates: Rates,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Key {
    /// Look at the heartbeats of all nodes.
    Monitor,
    Node(String),
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Monitor => f.write_str("(all nodes)"),
            Self::Node(name) => f.write_str(name),
        }
    }
}

pub struct NodeLifecycle {
    nodes: Informer<Node>,

    pods: Informer<KnownPod>,
    client: Client,
    recorder: Recorder,
    metrics: Metrics,
    settings: Settings,
    heartbeats: Heartbeats,
    zones: Mutex<HashMap<String, TokenBucket>>,
    started: Instant,
}

impl NodeLifecycle {
    pub fn new(context: &Context, settings: Settings) -> Self {
        let pods = context.informer::<KnownPod>();
        pods.index(BY_NODE, by_node);
        let nodes = context.informer::<Node>();
        nodes.index(READY, |node| Vec::from_iter((counts_for_disruptions(node) && nodes::is_ready(node)).then(String::new)));
        Self {
            nodes,

            pods,
            client: context.client(SERVICE_ACCOUNT),
            recorder: context.recorder(SERVICE_ACCOUNT),
            metrics: context.metrics.clone(),
            heartbeats: Heartbeats::new(context, settings.clone()),
            settings,
            zones: Mutex::default(),
            started: base::clock::monotonic(),
        }
    }

    async fn mark_unknown(&self, node: &Node) {
        let Some(conditions) = plan::unknown_conditions(node, base::clock::now()) else { return };
        if !self.heartbeats.is_silent(node).await {
            return;
        }
        let name = node.metadata.name.as_deref().unwrap_or_default();
        // With the resource version, because the cache may lack a newer status too.
        let status = NodeStatus { conditions: Some(conditions), ..NodeStatus::default() };
        let patch = Patch::Strategic(json!({"metadata": {"resourceVersion": node.metadata.resource_version}, "status": status}));
        match Api::<Node>::all(self.client.clone()).patch_status_briefly(name, &PatchParams::default(), &patch).await.map_err(Error::from) {
            Ok(_) => tracing::warn!(node = name, "the node stopped posting its status"),
            Err(error) if error.is_not_found() || error.is_conflict() => {}
            Err(error) => tracing::warn!(node = name, %error, "cannot write a node's conditions"),
        }
    }

    /// What fails is left to the next pass: as an error it would hold up all other nodes, for longer each time.
    async fn monitor(&self, nodes: &[Arc<Node>]) {
        let overdue = self.heartbeats.overdue(nodes);
        batch::paced(overdue.len(), |index| self.mark_unknown(overdue[index])).await;
        if self.set_rates(nodes) {
            // Some were to be emptied before the last one fell silent.
            for node in nodes.iter().filter(|node| is_emptied(node)) {
                let name = node.metadata.name.as_deref().unwrap_or_default();
                if let Err(error) = self.node(name).await {
                    tracing::warn!(node = name, %error, "cannot write a node's taints");
                }
            }
        }
    }

    /// True when no node is ready.
    fn set_rates(&self, nodes: &[Arc<Node>]) -> bool {
        let mut counts: HashMap<String, (usize, usize)> = HashMap::new();
        for node in nodes.iter().filter(|node| counts_for_disruptions(node)) {
            let (ready, not_ready) = counts.entry(zone(node)).or_default();
            *(if nodes::is_ready(node) { ready } else { not_ready }) += 1;
        }
        let rates = &self.settings.rates;
        let states: HashMap<&String, (ZoneState, usize)> = counts
            .iter()
            .map(|(zone, &(ready, not_ready))| (zone, (plan::zone_state(ready, not_ready, rates.unhealthy_threshold), ready + not_ready)))
            .collect();
        let all_full = states.values().all(|(state, _)| *state == ZoneState::Full);
        let now = base::clock::monotonic();
        let mut zones = self.zones.lock();
        zones.retain(|zone, _| counts.contains_key(zone));
        for (zone, (state, size)) in states {
            // A counter must exist before its first increase, or `rate` misses that.
            self.metrics.evictions(zone);
            let rate = plan::eviction_rate(state, all_full, size, rates);
            zones.entry(zone.clone()).or_insert_with(|| TokenBucket::new(rate, 1, now)).set_rate(rate, now);
        }
        all_full
    }

    /// Whether a node that is not ready may be emptied now.
    fn emptying(&self, node: &Node) -> Emptying {
        if self.nodes.count_by_index(READY, "") == 0 {
            return Emptying::Never;
        }
        let now = base::clock::monotonic();
        // Before the first heartbeats could be judged, nothing is known about disruptions.
        let judged = now >= self.started + self.settings.monitor_period;
        let has_turn = || self.zones.lock().get_mut(&zone(node)).is_some_and(|bucket| bucket.try_take(now));
        if judged && !is_emptied(node) && has_turn() { Emptying::Now } else { Emptying::Later }
    }

    async fn node(&self, name: &str) -> Result<Next> {
        let Some(node) = self.nodes.get(None, name) else { return Ok(Next::Done) };
        let execute = plan::wanted_no_execute(&node);
        let emptying = if execute.is_some() { self.emptying(&node) } else { Emptying::Later };
        let mut failed = None;
        if let Some(taints) = plan::taints(&node, emptying, base::clock::now()) {
            // With the resource version, because the list is replaced as a whole.
            let patch = json!({"metadata": {"resourceVersion": node.metadata.resource_version}, "spec": {"taints": taints}});
            match Api::<Node>::all(self.client.clone())
                .patch_briefly(name, &PatchParams::default(), &Patch::Merge(patch))
                .await
                .map_err(Error::from)
            {
                Err(error) if !error.is_not_found() => failed = Some(error),
                Ok(_) if emptying == Emptying::Now => _ = self.metrics.evictions(&zone(&node)).inc(),
                _ => {}
            }
        }
        // A kubelet that says that it is not ready still speaks for its pods, which may well serve.
        let are_marked = execute != Some(UNREACHABLE) || self.mark_pods(&self.pods.by_index(BY_NODE, name)).await;
        if let Some(error) = failed {
            return Err(error);
        }
        // Waiting for the zone's next turn.
        let waits = emptying == Emptying::Never || emptying == Emptying::Later && !is_emptied(&node);
        Ok(if (execute.is_some() && waits) || !are_marked { Next::After(self.settings.monitor_period) } else { Next::Done })
    }

    /// Pods of a node that is silent are not ready (`MarkPodsNotReady`). False if one is left to be tried again.
    async fn mark_pods(&self, all: &[Arc<KnownPod>]) -> bool {
        let mut are_marked = true;
        for pod in all.iter().filter(|pod| pods::is_ready(pod)) {
            let key = client::key_of(&**pod);
            let condition = json!({"type": "Ready", "status": "False", "lastTransitionTime": Time(base::clock::now())});
            let patch = json!({"metadata": {"uid": pod.metadata.uid}, "status": {"conditions": [condition]}});
            let api = Api::<KnownPod>::namespaced(self.client.clone(), &key.namespace);
            match api.patch_status_briefly(&key.name, &PatchParams::default(), &Patch::Strategic(patch)).await.map_err(Error::from) {
                Err(error) if !error.is_not_found() && !error.is_conflict() => {
                    tracing::warn!(pod = %key, %error, "cannot mark a pod as not ready");
                    are_marked = false;
                }
                Err(_) => {}
                Ok(_) => self.recorder.event(&client::object_ref(&**pod), EventType::Warning, "NodeNotReady", "", "Node is not ready"),
            }
        }
        are_marked
    }
}

/// Admins may say that the health of a node says nothing about its zone.
fn counts_for_disruptions(node: &Node) -> bool {
    node.metadata.labels.as_ref().is_none_or(|labels| !labels.contains_key("node.kubernetes.io/exclude-disruption"))
}

/// Its pods are told to go, as it is not ready.
fn is_emptied(node: &Node) -> bool {
    crate::common::taints::no_execute(node).any(|taint| taint.key == NOT_READY || taint.key == UNREACHABLE)
}

/// Region and zone; nodes without labels share one.
fn zone(node: &Node) -> String {
    let label = |key: &str| node.metadata.labels.as_ref().and_then(|labels| labels.get(key)).map(String::as_str).unwrap_or_default();
    format!("{}:\0:{}", label("topology.kubernetes.io/region"), label("topology.kubernetes.io/zone"))
}

impl Controller for NodeLifecycle {
    type Key = Key;

    fn name(&self) -> &'static str {
        "node-lifecycle-controller"
    }

    fn watch(&self, queue: &WorkQueue<Key>) {
        queue.add(Key::Monitor);
        let (queue, recorder, since) = (queue.clone(), self.recorder.clone(), base::clock::now());
        self.nodes.on_change(move |delta| {
            let name = delta.object().metadata.name.clone().unwrap_or_default();
            if let Some((reason, what)) = plan::news(delta.old().map(|node| &**node), delta.current().map(|node| &**node), since) {
                recorder.event(&client::object_ref(&**delta.object()), EventType::Normal, reason, "", format!("Node {name} {what}"));
            }
            let Some(node) = delta.current() else { return };
            let facts = |node: &Node| {
                let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
                (node.spec.clone(), conditions.map(|condition| (condition.type_.clone(), condition.status.clone())).collect::<Vec<_>>())
            };
            // Heartbeats alone are many and change nothing.
            if delta.old().is_none_or(|old| facts(old) != facts(node)) {
                queue.add(Key::Node(name));
            }
        });
    }

    async fn synced(&self) {
        self.nodes.synced().await;
        self.heartbeats.leases.synced().await;
        self.pods.synced().await;
    }

    async fn reconcile(&self, key: &Key) -> Result<Next> {
        match key {
            Key::Monitor => {
                self.monitor(&self.nodes.list()).await;
                self.heartbeats.end_pass();
                Ok(Next::After(self.settings.monitor_period))
            }
            Key::Node(name) => self.node(name).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use api::features::{Features, Gate};
    use api::release::Release;
    use client::script::{Script, status};

    use super::*;
    use crate::context::Clients;

    const GRACE: Duration = Duration::from_secs(50);

    /// The first request is refused, the second one answered with an object of this kind.
    fn refusing(kind: &str) -> (NodeLifecycle, Script) {
        let answer = json!({"kind": kind, "apiVersion": "v1", "metadata": {"name": "b", "resourceVersion": "1"}});
        let script = Script::new([status(403, "Forbidden").to_string(), answer.to_string()]);
        script.code(0, 403);
        let own = script.client();
        let mut context = Context::new(Clients::per_controller(Script::new([]).client(), move |_| own.clone()), base::Tasks::new());
        context.features = Features::of(Release::of(37)).with(Gate::NodeControllerLeaseCircuitBreaker, false);
        let rates = Rates { normal: 0.1, secondary: 0.01, large_cluster: 50, unhealthy_threshold: 0.55 };
        let settings = Settings { monitor_period: Duration::from_secs(5), grace_period: GRACE, startup_grace_period: GRACE, rates };
        (NodeLifecycle::new(&context, settings), script)
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_cannot_be_written_holds_up_no_other() {
        let (controller, script) = refusing("Node");
        let nodes = ["a", "b"].map(|name| Arc::new(serde_json::from_value::<Node>(json!({"metadata": {"name": name}})).unwrap()));
        controller.monitor(&nodes).await;
        tokio::time::sleep(GRACE * 2).await;
        controller.monitor(&nodes).await;
        let requests = script.requests();
        assert!(requests.len() == 2 && requests[1].contains("/nodes/b/status"), "{requests:?}");
    }

    #[tokio::test]
    async fn a_pod_that_cannot_be_marked_holds_up_no_other() {
        let (controller, script) = refusing("Pod");
        let all = ["a", "b"].map(|name| {
            let pod =
                json!({"metadata": {"name": name, "namespace": "n"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
            Arc::new(serde_json::from_value::<KnownPod>(pod).unwrap())
        });
        assert!(!controller.mark_pods(&all).await);
        let requests = script.requests();
        assert!(requests[1].contains("/pods/b/status"), "{requests:?}");
    }
}
