//! Makes room for a pod that fits nowhere: which less important pods have to go, and from which node (pkg/scheduler/framework/preemption).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use api::meta::v1::Time;
use client::known::KnownPod;

use crate::cycle::Attempt;
use crate::framework::PostFilter;
use crate::no_fit::availability;
use crate::state::{NodeInfo, PodInfo, groups};

/// Why a victim's condition DisruptionTarget says that it goes.
pub const REASON: &str = "PreemptionByScheduler";

/// How many nodes are tried: a share of those that could do, but at least so many.
#[derive(Clone, Copy, Debug)]
pub struct Candidates {
    pub percentage: usize,
    pub at_least: usize,
}

/// A node, and the pods that have to leave it, the most important first.
#[derive(Clone, Debug)]
pub struct Room {
    pub node: String,
    pub victims: Vec<Arc<PodInfo>>,
    /// How many of them are protected by a PodDisruptionBudget that allows no more.
    pub violations: usize,
    cost: Cost,
    /// The node of each victim, where room is made on several.
    nodes: Vec<String>,
}

impl Room {
    pub fn new(node: String, victims: Vec<Arc<PodInfo>>, violations: usize) -> Arc<Self> {
        Self::across(node, victims, Vec::new(), violations)
    }

    pub fn across(node: String, victims: Vec<Arc<PodInfo>>, nodes: Vec<String>, violations: usize) -> Arc<Self> {
        let cost = cost(&victims, violations);
        Arc::new(Self { node, victims, violations, cost, nodes })
    }

    /// The victim at this place, with the node on which it is in the way.
    pub fn victim(&self, at: usize) -> (&PodInfo, &str) {
        (&self.victims[at], self.nodes.get(at).unwrap_or(&self.node))
    }
}

/// The cheapest of several.
pub fn best(rooms: Vec<Arc<Room>>) -> Option<Arc<Room>> {
    rooms.into_iter().min_by(|one, other| one.cost.cmp(&other.cost))
}

pub fn make_room(attempt: &mut Attempt<'_>, candidates: Candidates) -> PostFilter {
    if attempt.cluster.groups.make_room && groups::of(&attempt.pod.pod).is_some() {
        return PostFilter::Nothing { message: String::new(), forget: false };
    }
    if let Some(why) = not_entitled(attempt) {
        return PostFilter::Nothing { message: format!("preemption: not eligible due to {why}."), forget: false };
    }
    let nodes = attempt.resolvable();
    let mut reasons: BTreeMap<String, usize> = BTreeMap::new();
    let rooms = try_nodes(attempt, &nodes, candidates, &mut reasons);
    if !rooms.is_empty() {
        return PostFilter::Rooms(rooms);
    }
    let all = attempt.cluster.order().len();
    if nodes.len() < all {
        reasons.insert("Preemption is not helpful for scheduling".into(), all - nodes.len());
    }
    PostFilter::Nothing { message: format!("preemption: {}", availability(all, &reasons)), forget: true }
}

/// Why the pod may not drive others away.
fn not_entitled(attempt: &Attempt<'_>) -> Option<&'static str> {
    let pod = attempt.pod;
    if pod.pod.spec.as_ref().and_then(|spec| spec.preemption_policy.as_deref()) == Some("Never") {
        return Some("preemptionPolicy=Never");
    }
    let nominated = attempt.cluster.nominations().node_of(&pod.uid).or(pod.nominated_node())?;
    let node = attempt.cluster.node(nominated)?;
    // Nothing that leaves the node would help: the pod may try elsewhere.
    if attempt.refusal_of(node.place).is_none_or(|refusal| !refusal.resolvable) {
        return None;
    }
    let leaving = |other: &Arc<PodInfo>| other.priority < pod.priority && other.is_terminating() && is_victim(&other.pod);
    node.pods.iter().any(leaving).then_some("a terminating pod on the nominated node")
}

/// It goes to make room.
pub fn is_victim(pod: &KnownPod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let target = conditions.find(|condition| condition.type_ == "DisruptionTarget");
    target.is_some_and(|target| target.status == "True" && target.reason.as_deref() == Some(REASON))
}

/// Stops when enough nodes would do and one of them without breaking a budget.
fn try_nodes(attempt: &mut Attempt<'_>, nodes: &[u32], candidates: Candidates, reasons: &mut BTreeMap<String, usize>) -> Vec<Arc<Room>> {
    if nodes.is_empty() {
        return Vec::new();
    }
    let wanted = (nodes.len() * candidates.percentage / 100).max(candidates.at_least).min(nodes.len());
    let offset = ((attempt.random)() % nodes.len() as u64) as usize;
    let (mut rooms, mut is_clean) = (Vec::new(), false);
    let mut trial = NodeInfo::default();
    for at in 0..nodes.len() {
        let place = nodes[(offset + at) % nodes.len()];
        if attempt.tried.get(place).is_none() {
            trial.copy(attempt.cluster.at(place));
            let found = victims(attempt, &mut trial);
            attempt.tried.set(place, Some(found));
        }
        match attempt.tried.get(place) {
            Some(Ok(room)) => {
                is_clean |= room.violations == 0;
                rooms.push(room.clone());
                if is_clean && rooms.len() >= wanted {
                    break;
                }
            }
            Some(Err(why)) => count(reasons, why),
            None => {}
        }
    }
    // Those that break no budget come first, so that they win among equals.
    rooms.sort_by_key(|room| room.violations > 0);
    rooms
}

fn count(reasons: &mut BTreeMap<String, usize>, why: &[String]) {
    for reason in why {
        match reasons.get_mut(reason) {
            Some(count) => *count += 1,
            None => _ = reasons.insert(reason.clone(), 1),
        }
    }
}

/// The fewest pods that have to leave the node: all less important ones go, then each that can comes back, those under a budget first.
fn victims(attempt: &mut Attempt<'_>, node: &mut NodeInfo) -> Result<Arc<Room>, Vec<String>> {
    let pod = attempt.pod;
    let mut weaker: Vec<Arc<PodInfo>> = node.pods.iter().filter(|other| other.priority < pod.priority).cloned().collect();
    if weaker.is_empty() {
        return Err(vec!["No preemption victims found for incoming pod".into()]);
    }
    for other in &weaker {
        node.remove_pod(&other.uid);
        attempt.pod_moved(other, node, -1);
    }
    let fits = attempt.fits(node);
    let (mut leaving, mut violations) = (Vec::new(), 0);
    if fits.is_ok() {
        sort_by_importance(&mut weaker);
        let violates = attempt.cluster.budgets.violations(&weaker);
        for protected in [true, false] {
            for (other, _) in weaker.iter().zip(&violates).filter(|(_, violates)| **violates == protected) {
                node.add_pod(other.clone());
                attempt.pod_moved(other, node, 1);
                if attempt.fits(node).is_err() {
                    node.remove_pod(&other.uid);
                    attempt.pod_moved(other, node, -1);
                    leaving.push(other.clone());
                    violations += usize::from(protected);
                }
            }
        }
        sort_by_importance(&mut leaving);
    }
    // The filters go on to the next node as they were.
    let gone = if fits.is_ok() { &leaving } else { &weaker };
    gone.iter().for_each(|other| attempt.pod_moved(other, node, 1));
    match fits {
        Err((asked, refusal)) => Err(attempt.reasons(asked, refusal).collect()),
        Ok(()) if leaving.is_empty() => Err(vec![format!("expected at least one victim pod on node {:?}", &*node.name)]),
        Ok(()) => Ok(Room::new(node.name.to_string(), leaving, violations)),
    }
}

/// A pod that has not started yet is the youngest.
pub fn started(pod: &PodInfo) -> (bool, Option<&Time>) {
    let start = pod.pod.status.as_ref().and_then(|status| status.start_time.as_ref());
    (start.is_none(), start)
}

/// Priority, then age.
fn sort_by_importance(pods: &mut [Arc<PodInfo>]) {
    pods.sort_by(|a, b| b.priority.cmp(&a.priority).then_with(|| started(a).cmp(&started(b))));
}

/// Fewest broken budgets, least important victims, lowest sum of priorities, fewest pods, youngest victims.
type Cost = (usize, i32, i64, usize, Reverse<(bool, Option<Time>)>);

/// The cheapest room is taken.
fn cost(victims: &[Arc<PodInfo>], violations: usize) -> Cost {
    let highest = victims.first().map_or(i32::MIN, |pod| pod.priority);
    // Every pod counts, those with a priority below zero too.
    let sum = victims.iter().map(|pod| i64::from(pod.priority) + i64::from(i32::MAX) + 1).sum();
    let oldest = victims.iter().filter(|pod| pod.priority == highest).map(|pod| started(pod)).min();
    let oldest = oldest.map(|(waits, start)| (waits, start.cloned())).unwrap_or_default();
    (violations, highest, sum, victims.len(), Reverse(oldest))
}
