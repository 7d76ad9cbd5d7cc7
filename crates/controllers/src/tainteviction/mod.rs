//! Deletes pods from nodes with NoExecute taints when their tolerations end (pkg/controller/tainteviction).

use std::time::Duration;

use api::core::v1::{Node, Taint, Toleration};
use api::meta::v1::Time;
use client::known::KnownPod;
use client::{Api, Client, EventType, Informer, ObjectKey, Recorder, WorkQueue};
use jiff::Timestamp;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use serde_json::json;

use crate::common::eviction_deadlines::{EvictionDeadlines, Sight};
use crate::common::{pods, taints};
use crate::context::Context;
use crate::frame::{Controller, Error, Next, Result};

const SERVICE_ACCOUNT: &str = "node-controller";
pub const BY_NODE: &str = "node";

pub struct TaintEviction {
    pods: Informer<KnownPod>,
    nodes: Informer<Node>,
    client: Client,
    recorder: Recorder,
    /// Pods whose tolerations are running out.
    doomed: EvictionDeadlines,
}

#[derive(Debug, PartialEq, Eq)]
enum Plan {
    Stay,
    EvictAfter(Duration),
    Evict,
}

/// Every taint must be tolerated, and the first toleration that fits it counts. Its time runs from when both the taint and the pod were there.
fn plan(taints: &[Taint], tolerations: &[Toleration], arrived: Timestamp, now: Timestamp) -> Plan {
    let mut ends: Option<i64> = None;
    for taint in taints {
        let Some(toleration) = tolerations.iter().find(|toleration| taints::tolerates(toleration, taint)) else { return Plan::Evict };
        if let Some(seconds) = toleration.toleration_seconds {
            let since = taint.time_added.as_ref().map_or(now, |time| time.0).max(arrived);
            let end = since.as_second().saturating_add(seconds.max(0));
            ends = Some(ends.map_or(end, |other| other.min(end)));
        }
    }
    match ends.map(|end| end.saturating_sub(now.as_second())) {
        None => Plan::Stay,
        Some(left) if left <= 0 => Plan::Evict,
        Some(left) => Plan::EvictAfter(Duration::from_secs(u64::try_from(left).unwrap_or(0))),
    }
}

/// The node's taints that drive pods away, each with a time.
fn dated(node: &Node, sight: &mut Sight) -> Vec<Taint> {
    let one = |taint: &Taint| {
        let since = sight.since(&taint.key, &taint.value, taint.time_added.as_ref());
        Taint { time_added: Some(Time(since)), ..taint.clone() }
    };
    taints::no_execute(node).map(one).collect()
}

/// When the pod came to its node.
fn arrival(pod: &KnownPod) -> Timestamp {
    let status = pod.status.as_ref();
    let scheduled = status.and_then(|status| status.conditions.as_ref()?.iter().find(|condition| condition.type_ == "PodScheduled"));
    let time = status.and_then(|status| status.start_time.as_ref()).or_else(|| scheduled?.last_transition_time.as_ref());
    time.or(pod.metadata.creation_timestamp.as_ref()).map_or(Timestamp::UNIX_EPOCH, |time| time.0)
}

/// The values of `BY_NODE`.
pub fn by_node(pod: &KnownPod) -> Vec<String> {
    pod.node_name().map(str::to_owned).into_iter().collect()
}

impl TaintEviction {
    pub fn new(context: &Context) -> Self {
        let pods = context.informer::<KnownPod>();
        pods.index(BY_NODE, by_node);
        Self {
            pods,
            nodes: context.informer(),
            client: context.client(SERVICE_ACCOUNT),
            recorder: Recorder::new(context.client(SERVICE_ACCOUNT), "taint-eviction-controller", ""),
            doomed: EvictionDeadlines::default(),
        }
    }

    fn tell(&self, pod: &KnownPod, note: String) {
        self.recorder.event(&client::object_ref(pod), EventType::Normal, "TaintManagerEviction", "", note);
    }

    async fn evict(&self, key: &ObjectKey, pod: &KnownPod) -> Result<()> {
        let api = Api::<KnownPod>::namespaced(self.client.clone(), &key.namespace);
        self.tell(pod, format!("Marking for deletion Pod {key}"));
        disrupt(&api, pod, "DeletionByTaintManager", "Taint manager: deleting due to NoExecute taint").await
    }
}

/// Deletes the pod, with a condition that says why.
pub async fn disrupt(api: &Api<KnownPod>, pod: &KnownPod, reason: &str, message: &str) -> Result<()> {
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let condition = pods::disrupted(pod, reason, message, base::clock::now());
    let patch = json!({"metadata": {"uid": pod.metadata.uid}, "status": {"conditions": [condition]}});
    let only_this = Preconditions { uid: pod.metadata.uid.clone(), resource_version: None };
    let marked = api.patch_status(name, &PatchParams::default(), &Patch::Strategic(patch)).await.map_err(Error::from);
    let deleted = match marked {
        Ok(_) => api.delete(name, &DeleteParams::default().preconditions(only_this)).await.map(drop).map_err(Error::from),
        Err(error) => Err(error),
    };
    match deleted {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

impl Controller for TaintEviction {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "taint-eviction-controller"
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let (pods, nodes) = (queue.clone(), self.nodes.clone());
        self.pods.on_change(move |delta| {
            let Some(pod) = delta.current() else { return };
            let tainted =
                pod.node_name().and_then(|name| nodes.get(None, name)).is_some_and(|node| taints::no_execute(&node).next().is_some());
            if tainted {
                pods.add(client::key_of(&**pod));
            }
        });
        let (queue, pods) = (queue.clone(), self.pods.clone());
        self.nodes.on_change(move |delta| {
            let Some(node) = delta.current() else { return };
            let changed = delta.old().is_none_or(|old| taints::of(old) != taints::of(node));
            if changed && delta.old().into_iter().chain([node]).any(|node| taints::no_execute(node).next().is_some()) {
                pods.by_index(BY_NODE, node.metadata.name.as_deref().unwrap_or_default())
                    .iter()
                    .for_each(|pod| queue.add(client::key_of(&**pod)));
            }
        });
    }

    async fn synced(&self) {
        self.pods.synced().await;
        self.nodes.synced().await;
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let now = base::clock::now();
        let mut sight = self.doomed.look(key, now);
        let Some(pod) = self.pods.get_key(key).filter(|pod| !pods::is_terminating(pod)) else { return Ok(Next::Done) };
        let Some(node) = pod.node_name().and_then(|name| self.nodes.get(None, name)) else { return Ok(Next::Done) };
        let taints = dated(&node, &mut sight);
        let plan = plan(&taints, taints::tolerations(&pod), arrival(&pod), now);
        let was_doomed = sight.was_doomed();
        if plan != Plan::Stay {
            self.doomed.keep(key, sight);
        }
        match plan {
            Plan::Stay if was_doomed => {
                self.tell(&pod, format!("Cancelling deletion of Pod {key}"));
                Ok(Next::Done)
            }
            Plan::Stay => Ok(Next::Done),
            Plan::EvictAfter(delay) => Ok(Next::After(delay)),
            Plan::Evict => {
                self.evict(key, &pod).await?;
                self.doomed.forget(key);
                Ok(Next::Done)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::Scripted;

    #[tokio::test]
    async fn pods_are_told_why_they_go() {
        let scripted = Scripted::new();
        let (pod, controller) = (scripted.pod(), TaintEviction::new(&scripted.context));
        controller.evict(&client::key_of(&pod), &pod).await.expect("no error");
        scripted.was_disrupted("DeletionByTaintManager", "Taint manager: deleting due to NoExecute taint");
    }

    #[test]
    fn tolerations_end() {
        let now = Timestamp::from_second(100_000).expect("in range");
        let taint = |key: &str, age: i64| Taint {
            key: key.into(),
            effect: taints::NO_EXECUTE.into(),
            time_added: Some(Time(Timestamp::from_second(100_000 - age).expect("in range"))),
            ..Taint::default()
        };
        let tolerate = |key: &str, seconds: Option<i64>| Toleration {
            key: Some(key.into()),
            operator: Some("Exists".into()),
            toleration_seconds: seconds,
            ..Toleration::default()
        };
        let ago = |seconds: i64| Timestamp::from_second(100_000 - seconds).expect("in range");
        let of = |taints: &[Taint], tolerations: &[Toleration]| plan(taints, tolerations, ago(50_000), now);
        let check = |age: i64, tolerations: &[Toleration], expected: Plan| assert_eq!(of(&[taint("a", age)], tolerations), expected);
        let after = |seconds| Plan::EvictAfter(Duration::from_secs(seconds));
        check(0, &[], Plan::Evict);
        check(0, &[tolerate("b", None)], Plan::Evict);
        check(9000, &[tolerate("a", None)], Plan::Stay);
        check(0, &[tolerate("a", Some(300))], after(300));
        check(100, &[tolerate("a", Some(300))], after(200));
        check(300, &[tolerate("a", Some(300))], Plan::Evict);
        check(0, &[tolerate("a", Some(0))], Plan::Evict);
        check(0, &[tolerate("a", Some(300)), tolerate("a", Some(30))], after(300));
        check(0, &[tolerate("", None), tolerate("a", Some(30))], Plan::Stay);
        assert_eq!(of(&[], &[]), Plan::Stay);
        assert_eq!(of(&[taint("a", 0), taint("b", 0)], &[tolerate("a", None)]), Plan::Evict);
        assert_eq!(of(&[taint("a", 0), taint("b", 0)], &[tolerate("a", Some(300)), tolerate("b", Some(30))]), after(30));

        let (minute, undated) = ([tolerate("a", Some(60))], Taint { time_added: None, ..taint("a", 0) });
        assert_eq!(plan(&[taint("a", 9000)], &minute, ago(10), now), after(50), "a new pod on a node with an old taint");
        let both = [tolerate("a", Some(3600)), tolerate("b", Some(60))];
        let node = |taints: &[&Taint]| serde_json::from_value::<Node>(json!({"spec": {"taints": taints}})).expect("a node");
        let (doomed, key) = (EvictionDeadlines::default(), ObjectKey::new("n", "p"));
        let seen = |taints: &[&Taint], at: Timestamp| {
            let mut sight = doomed.look(&key, at);
            let taints = dated(&node(taints), &mut sight);
            doomed.keep(&key, sight);
            taints
        };
        seen(&[&undated], ago(600));
        assert_eq!(of(&seen(&[&undated], now), &both), after(3000));
        let second = Taint { key: "b".into(), ..undated.clone() };
        assert_eq!(of(&seen(&[&undated, &second], now), &both), after(60), "each taint has its own time");
    }
}
