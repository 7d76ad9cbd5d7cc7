//! TaintToleration: taints that a pod does not tolerate keep it away (NoSchedule, NoExecute) or make a node worse (PreferNoSchedule).

use std::borrow::Cow;

use api::core::v1::{Node, Taint, Toleration};

use crate::framework::{ClusterEvent, Events, Filter, MAX_NODE_SCORE, Plugin, Points, PreFilter, Refusal, normalize};
use crate::state::node::keeps_away;
use crate::state::{Cache, NodeInfo, PodInfo};

pub struct TaintToleration;

/// Whether the toleration covers the taint (api core/v1 toleration.go, ToleratesTaint).
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    fn text(value: &Option<String>) -> &str {
        value.as_deref().unwrap_or_default()
    }
    let (effect, key, value) = (text(&toleration.effect), text(&toleration.key), text(&toleration.value));
    if !effect.is_empty() && effect != taint.effect || !key.is_empty() && key != taint.key {
        return false;
    }
    let taint_value = text(&taint.value);
    match toleration.operator.as_deref().unwrap_or_default() {
        "" | "Equal" => value == taint_value && !key.is_empty(),
        "Exists" => true,
        operator => match (operator, taint_value.parse::<i64>(), value.parse::<i64>()) {
            ("Lt", Ok(taint_number), Ok(number)) => taint_number < number,
            ("Gt", Ok(taint_number), Ok(number)) => taint_number > number,
            _ => false,
        },
    }
}

/// Whether the pod bears all taints that keep pods away.
pub fn bears(pod: &PodInfo, taints: &[Taint]) -> bool {
    let mut hard = taints.iter().filter(|taint| keeps_away(taint));
    hard.all(|taint| pod.tolerations().iter().any(|toleration| tolerates(toleration, taint)))
}

struct Tolerant<'a>(&'a PodInfo);

impl Filter for Tolerant<'_> {
    fn test(&self, node: &NodeInfo, _cluster: &Cache) -> Result<(), Refusal> {
        if !node.is_tainted || bears(self.0, node.taints()) { Ok(()) } else { Err(Refusal::last(0)) }
    }

    fn is_local(&self) -> bool {
        true
    }

    fn reasons(&self, _code: u32) -> Vec<Cow<'static, str>> {
        vec!["node(s) had untolerated taint(s)".into()]
    }
}

/// How many PreferNoSchedule taints the pod does not tolerate.
fn dislikes(pod: &PodInfo, node: &NodeInfo) -> i64 {
    let soft =
        |toleration: &&Toleration| toleration.effect.as_deref().is_none_or(|effect| effect.is_empty() || effect == "PreferNoSchedule");
    let unwanted = |taint: &&Taint| {
        taint.effect == "PreferNoSchedule" && !pod.tolerations().iter().filter(soft).any(|toleration| tolerates(toleration, taint))
    };
    node.taints().iter().filter(unwanted).count() as i64
}

impl Plugin for TaintToleration {
    fn name(&self) -> &'static str {
        "TaintToleration"
    }

    fn points(&self) -> Points {
        Points::FILTER.and(Points::PRE_SCORE).and(Points::SCORE)
    }

    fn waits_for(&self) -> Events {
        Events::NODES
    }

    fn may_help(&self, event: &ClusterEvent<'_>, pod: &PodInfo) -> bool {
        let bearable = |node: &Node| bears(pod, node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default());
        match event {
            ClusterEvent::NodeAdded(node) => bearable(node),
            ClusterEvent::NodeUpdated { old, new } => !bearable(old) && bearable(new),
            _ => false,
        }
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, _cluster: &mut Cache) -> PreFilter<'a> {
        PreFilter::Ask(Box::new(Tolerant(pod)))
    }

    fn score(&self, pod: &PodInfo, nodes: &[u32], cluster: &mut Cache, scores: &mut [i64]) -> bool {
        if !cluster.has_disliked() {
            scores.fill(MAX_NODE_SCORE);
            return true;
        }
        for (score, place) in scores.iter_mut().zip(nodes) {
            let node = cluster.at(*place);
            *score = if node.is_disliked { dislikes(pod, node) } else { 0 };
        }
        normalize(scores, true);
        true
    }
}
