//! One scheduling cycle as a function of the cluster and a pod: PreFilter, Filter, PostFilter, Score, Reserve in order. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::core::v1::Node;

use crate::advice::{Advice, EXTENDER};
use crate::filter_cache::{FilterResults, Tried};
use crate::framework::{Filter, PostFilter, PreFilter, Refusal};
use crate::no_fit::{NoFit, availability};
use crate::plugins::topology_placement;
use crate::profile::Profile;
use crate::score_cache::NodeScores;
use crate::state::{Cache, NodeInfo, PodInfo};
use crate::timings::Point;

/// Below this many nodes every node is looked at; above, a share of them (schedule_one.go, numFeasibleNodesToFind).
const MIN_FEASIBLE_NODES: usize = 100;
const MIN_PERCENTAGE: usize = 5;
/// Filters take this many nodes at a time at least.
const BLOCK: usize = 64;

/// Where the search for nodes begins, so that all get their turn, and what decides between equals.
pub struct Chance<'a> {
    pub start: &'a mut usize,
    pub random: &'a mut dyn FnMut() -> u64,
}

/// Chooses a node, among those that extenders leave where some were asked.
pub fn decide(
    profile: &Profile,
    cluster: &mut Cache,
    pod: &Arc<PodInfo>,
    chance: &mut Chance<'_>,
    advice: Option<&Advice>,
) -> Result<String, NoFit> {
    let (timings, started) = (&profile.timings, base::clock::monotonic());
    let attempt = Attempt::new(profile, cluster, pod, chance);
    let started = timings.record(Point::PreFilter, attempt.is_ok(), started);
    let mut attempt = attempt?;
    attempt.asked.extend(advice.map(|advice| Asked { plugin: EXTENDER, filter: Box::new(advice), refused: Vec::new() }));
    let feasible = attempt.feasible();
    let filtered = attempt.check_errors();
    let started = timings.record(Point::Filter, filtered.is_ok(), started);
    filtered?;
    if feasible.is_empty() {
        let no_fit = attempt.no_fit();
        timings.record(Point::PostFilter, !no_fit.rooms.is_empty(), started);
        attempt.remember(&feasible);
        return Err(no_fit);
    }
    let extra: Option<Vec<i64>> =
        advice.map(|advice| feasible.iter().map(|place| advice.score(&attempt.cluster.at(*place).name)).collect());
    let node = attempt.best(&feasible, extra.as_deref().unwrap_or_default());
    let started = timings.record(Point::Score, true, started);
    let claimed = attempt.claim(node);
    timings.record(Point::Reserve, claimed.is_ok(), started);
    attempt.remember(&feasible);
    claimed
}

/// The nodes that extenders are asked about.
pub fn feasible(profile: &Profile, cluster: &mut Cache, pod: &Arc<PodInfo>, chance: &mut Chance<'_>) -> Result<Vec<Arc<Node>>, NoFit> {
    let mut attempt = Attempt::new(profile, cluster, pod, chance)?;
    let feasible = attempt.feasible();
    attempt.check_errors()?;
    if feasible.is_empty() {
        return Err(attempt.no_fit());
    }
    Ok(feasible.iter().filter_map(|place| attempt.cluster.at(*place).node.clone()).collect())
}

/// The filters that have something to say on the pod, and what they said so far.
pub struct Attempt<'a> {
    pub cluster: &'a mut Cache,
    pub pod: &'a Arc<PodInfo>,
    pub random: &'a mut dyn FnMut() -> u64,
    profile: &'a Profile,
    start: &'a mut usize,
    asked: Vec<Asked<'a>>,
    /// The names of the nodes that PreFilter left, where it left some only, and by which plugins.
    only: Option<(Vec<String>, Vec<&'static str>)>,
    /// How many plugins PreFilter got to.
    met: usize,
    /// What preemption found so far.
    pub tried: Tried,
    /// Every node was looked at.
    is_whole: bool,
}

struct Asked<'a> {
    plugin: &'static str,
    filter: Box<dyn Filter + 'a>,
    refused: Vec<(u32, Refusal)>,
}

impl<'a> Attempt<'a> {
    /// Asks PreFilter.
    pub fn new(profile: &'a Profile, cluster: &'a mut Cache, pod: &'a Arc<PodInfo>, chance: &'a mut Chance<'_>) -> Result<Self, NoFit> {
        cluster.begin();
        let (random, start) = (&mut *chance.random, &mut *chance.start);
        let (asked, tried) = (Vec::new(), Tried::default());
        let mut attempt = Self { cluster, pod, random, profile, start, asked, only: None, met: 0, tried, is_whole: false };
        if attempt.cluster.order().is_empty() {
            return Err(NoFit::new("no nodes available to schedule pods".into(), []));
        }
        attempt.pre_filter()?;
        Ok(attempt)
    }

    fn pre_filter(&mut self) -> Result<(), NoFit> {
        let (profile, pod) = (self.profile, self.pod);
        let mut filters: Vec<Option<Box<dyn Filter + 'a>>> = profile.plugins.iter().map(|_| None).collect();
        if let Some(nodes) = self.cluster.groups.nodes_for(&pod.pod).cloned() {
            self.leave_only(nodes, topology_placement::NAME)?;
        }
        for place in &profile.stages.pre_filter {
            let plugin = &profile.plugins[*place];
            self.met += 1;
            match plugin.pre_filter(pod, self.cluster) {
                PreFilter::Skip => {}
                PreFilter::Ask(filter) => filters[*place] = Some(filter),
                PreFilter::Only(names, filter) => {
                    filters[*place] = Some(filter);
                    self.leave_only(names, plugin.name())?;
                }
                PreFilter::Reject(rejection) => return Err(self.unplaceable(rejection.reason, vec![plugin.name()])),
            }
        }
        for place in profile.stages.filter.iter().filter(|place| !profile.stages.pre_filter.contains(place)) {
            if let PreFilter::Ask(filter) | PreFilter::Only(_, filter) = profile.plugins[*place].pre_filter(pod, self.cluster) {
                filters[*place] = Some(filter);
            }
        }
        for place in &profile.stages.filter {
            let filter = filters[*place].take();
            self.asked.extend(filter.map(|filter| Asked { plugin: profile.plugins[*place].name(), filter, refused: Vec::new() }));
        }
        Ok(())
    }

    /// Only these nodes can do; an error when that leaves none.
    fn leave_only(&mut self, names: Vec<String>, plugin: &'static str) -> Result<(), NoFit> {
        let mut only = match self.only.take() {
            Some((mut known, plugins)) => {
                known.retain(|name| names.contains(name));
                (known, plugins)
            }
            None => (names, Vec::new()),
        };
        only.1.push(plugin);
        if !only.0.is_empty() {
            self.only = Some(only);
            return Ok(());
        }
        let names = only.1.join(" ");
        let reason = match only.1.len() {
            1 => format!("node(s) didn't satisfy plugin {names}"),
            _ => format!("node(s) didn't satisfy plugin(s) [{names}] simultaneously"),
        };
        Err(self.unplaceable(reason, only.1))
    }

    /// No node was looked at; PostFilter is asked all the same.
    fn unplaceable(&mut self, reason: String, plugins: Vec<&'static str>) -> NoFit {
        self.asked.clear();
        let nodes = self.cluster.order().len();
        self.post_filter(NoFit::new(format!("0/{nodes} nodes are available: {reason}."), plugins))
    }

    /// Nodes that pass all filters, as many as are worth scoring. A node that was promised to the pod is taken before all others.
    pub fn feasible(&mut self) -> Vec<u32> {
        let promised = self.cluster.nominations().node_of(&self.pod.uid).or(self.pod.nominated_node());
        if let Some(place) = promised.and_then(|name| self.existing(name)) {
            let mut nodes = vec![place];
            self.narrow(&mut nodes);
            if !nodes.is_empty() {
                return nodes;
            }
            self.asked.iter_mut().for_each(|asked| asked.refused.clear());
        }
        if let Some(found) = self.look_again() {
            return found;
        }
        let order = match &self.only {
            Some((names, _)) => Arc::new(names.iter().filter_map(|name| self.existing(name)).collect()),
            None => self.cluster.order().clone(),
        };
        let scores = !self.profile.stages.score.is_empty();
        let enough = if scores { enough(order.len(), self.profile.percentage_of_nodes_to_score) } else { 1 };
        let (mut found, mut block, mut looked) = (Vec::new(), Vec::new(), 0);
        let mut passes = (self.only.is_none() && self.is_local()).then(|| self.cluster.take_passes(self.pod));
        while looked < order.len() && found.len() < enough {
            let missing = enough - found.len();
            let (behind, ahead) = order.split_at((*self.start + looked) % order.len());
            let next = || ahead.iter().chain(behind);
            let mut size = missing.max(BLOCK).min(order.len() - looked);
            block.clear();
            block.extend(next().take(size));
            match &mut passes {
                Some(passes) => self.narrow_unknown(&mut block, passes),
                None => self.narrow(&mut block),
            }
            if block.len() > missing {
                block.truncate(missing);
                // Those behind the last one that is taken have their turn next time.
                size = next().position(|place| Some(place) == block.last()).map_or(size, |index| index + 1);
            }
            found.append(&mut block);
            looked += size;
        }
        passes.into_iter().for_each(|passes| self.cluster.passes.put(passes));
        *self.start = (*self.start + looked) % self.cluster.order().len().max(1);
        self.is_whole = self.only.is_none() && looked == order.len();
        found
    }

    /// Where hardly a node was left for a pod that asks for the same, only those that changed since are looked at.
    fn look_again(&mut self) -> Option<Vec<u32>> {
        if self.only.is_some() || !self.is_local() {
            return None;
        }
        let look = self.cluster.looks.take(self.pod)?;
        let mut again = self.cluster.journal().since(look.then)?;
        again.extend(look.open.into_iter().chain(self.own_promise()));
        again.sort_unstable();
        again.dedup();
        let same = look.refused.iter().map(|(plugin, _)| *plugin).eq(self.asked.iter().map(|asked| asked.plugin));
        if !same || again.len() * 2 > self.cluster.order().len() {
            return None;
        }
        for (asked, (_, refused)) in self.asked.iter_mut().zip(look.refused) {
            asked.refused = refused;
            asked.refused.retain(|(place, _)| again.binary_search(place).is_err());
        }
        if self.cluster.budgets.is_empty() {
            self.tried = look.tried;
            again.iter().for_each(|place| self.tried.set(*place, None));
        }
        again.retain(|place| self.cluster.at(*place).node.is_some());
        self.narrow(&mut again);
        self.is_whole = true;
        Some(again)
    }

    fn check_errors(&self) -> Result<(), NoFit> {
        let error =
            self.asked.iter().find_map(|asked| Some(format!("running {:?} filter plugin: {}", asked.plugin, asked.filter.error()?)));
        error.map(NoFit::error).map_or(Ok(()), Err)
    }

    fn is_local(&self) -> bool {
        self.asked.iter().all(|asked| asked.filter.is_local())
    }

    /// The place where room is kept for this pod: others see that node differently.
    fn own_promise(&self) -> Option<u32> {
        self.cluster.nominations().node_of(&self.pod.uid).and_then(|name| self.existing(name))
    }

    /// Keeps what was found for the next pod that asks for the same. `found`: the nodes that would do.
    fn remember(&mut self, found: &[u32]) {
        if !self.is_whole || found.len() * 4 > self.cluster.order().len() || !self.is_local() {
            return;
        }
        let open = found.iter().copied().chain(self.own_promise()).collect();
        let refused = self.asked.iter_mut().map(|asked| (asked.plugin, std::mem::take(&mut asked.refused))).collect();
        let (pod, then, tried) = (self.pod.clone(), self.cluster.journal().now(), std::mem::take(&mut self.tried));
        self.cluster.looks.put(FilterResults { pod, then, refused, open, tried });
    }

    fn existing(&self, name: &str) -> Option<u32> {
        self.cluster.node(name).filter(|node| node.node.is_some()).map(|node| node.place)
    }

    /// As `narrow`, but a node that has passed for such a pod is not looked at until it changes.
    fn narrow_unknown(&mut self, nodes: &mut Vec<u32>, passes: &mut NodeScores) {
        // That it has a number at all says so.
        const PASSED: i64 = 0;
        let mut unknown: Vec<u32> = nodes.iter().copied().filter(|place| passes.of(*place).is_none()).collect();
        let asked = unknown.len();
        self.narrow(&mut unknown);
        unknown.iter().for_each(|place| passes.set(*place, PASSED));
        if unknown.len() < asked {
            nodes.retain(|place| passes.of(*place).is_some());
        }
        // Where room is kept, it matters for whom.
        unknown.into_iter().filter(|place| self.cluster.at(*place).is_promised).for_each(|place| passes.forget(place));
    }

    fn narrow(&mut self, nodes: &mut Vec<u32>) {
        if nodes.iter().any(|place| self.cluster.at(*place).is_promised) {
            let mut node = NodeInfo::default();
            nodes.retain(|place| {
                if !self.cluster.at(*place).is_promised {
                    return true;
                }
                node.copy(self.cluster.at(*place));
                let refusal = self.fits(&mut node).err();
                refusal.is_none_or(|(asked, refusal)| {
                    self.asked[asked].refused.push((*place, refusal));
                    false
                })
            });
        }
        for asked in &mut self.asked {
            if nodes.is_empty() {
                return;
            }
            asked.filter.narrow(self.cluster, nodes, &mut asked.refused);
        }
    }

    /// Whether the pod fits a node as it is described here: beside the pods that room was made for there, and without them. The error names the filter.
    pub fn fits(&mut self, node: &mut NodeInfo) -> Result<(), (usize, Refusal)> {
        let pods: Vec<Arc<PodInfo>> = match node.is_promised {
            true => self.cluster.nominations().before(self.pod, &node.name).cloned().collect(),
            false => Vec::new(),
        };
        if !pods.is_empty() {
            for pod in &pods {
                node.add_pod(pod.clone());
                self.pod_moved(pod, node, 1);
            }
            let answer = self.test(node);
            for pod in &pods {
                node.remove_pod(&pod.uid);
                self.pod_moved(pod, node, -1);
            }
            answer?;
        }
        self.test(node)
    }

    fn test(&self, node: &NodeInfo) -> Result<(), (usize, Refusal)> {
        let mut asked = self.asked.iter().enumerate();
        asked.try_for_each(|(at, asked)| asked.filter.test(node, self.cluster).map_err(|refusal| (at, refusal)))
    }

    /// For trying what would be: see `Filter::pod_moved`.
    pub fn pod_moved(&mut self, pod: &PodInfo, node: &NodeInfo, by: i64) {
        self.asked.iter_mut().for_each(|asked| asked.filter.pod_moved(pod, node, self.cluster, by));
    }

    /// What a refusal by `fits` means.
    pub fn reasons(&self, asked: usize, refusal: Refusal) -> impl Iterator<Item = String> {
        self.asked[asked].filter.reasons(refusal.code).into_iter().map(String::from)
    }

    /// How a node was refused, if it was.
    pub fn refusal_of(&self, place: u32) -> Option<Refusal> {
        self.asked.iter().flat_map(|asked| &asked.refused).find(|(known, _)| *known == place).map(|(_, refusal)| *refusal)
    }

    /// PreFilter got as far as this plugin.
    pub fn has_met(&self, plugin: &str) -> bool {
        self.profile.at(&self.profile.stages.pre_filter[..self.met]).any(|met| met.name() == plugin)
    }

    /// The nodes that this plugin refused with this code.
    pub fn refused_by(&self, plugin: &str, code: u32) -> impl Iterator<Item = &NodeInfo> {
        let refused = self.asked.iter().filter(move |asked| asked.plugin == plugin).flat_map(|asked| &asked.refused);
        refused.filter(move |(_, refusal)| refusal.code == code).map(|(place, _)| self.cluster.at(*place))
    }

    /// The nodes where fewer pods might help.
    pub fn resolvable(&self) -> Vec<u32> {
        let refused = self.asked.iter().flat_map(|asked| &asked.refused);
        refused.filter(|(_, refusal)| refusal.resolvable).map(|(place, _)| *place).collect()
    }

    /// All nodes were refused: why, and what PostFilter makes of it.
    pub fn no_fit(&mut self) -> NoFit {
        let nodes = self.cluster.order().len();
        let (mut reasons, mut rejected_by, mut explained) = (BTreeMap::new(), BTreeSet::new(), 0);
        for asked in &self.asked {
            // Thousands of nodes, a few codes.
            let mut codes: Vec<(u32, usize)> = Vec::new();
            for (_, refusal) in &asked.refused {
                match codes.iter_mut().find(|(code, _)| *code == refusal.code) {
                    Some((_, count)) => *count += 1,
                    None => codes.push((refusal.code, 1)),
                }
            }
            explained += asked.refused.len();
            for (code, count) in codes {
                rejected_by.insert(asked.plugin);
                for reason in asked.filter.reasons(code) {
                    *reasons.entry(reason.into_owned()).or_default() += count;
                }
            }
        }
        if let Some((_, plugins)) = &self.only {
            rejected_by.extend(plugins);
            if explained < nodes {
                reasons.insert(format!("node(s) didn't satisfy plugin(s) [{}]", plugins.join(" ")), nodes - explained);
            }
        }
        self.post_filter(NoFit::new(availability(nodes, &reasons), rejected_by))
    }

    fn post_filter(&mut self, mut no_fit: NoFit) -> NoFit {
        let profile = self.profile;
        if self.cluster.groups.nodes_for(&self.pod.pod).is_some() {
            return no_fit;
        }
        let mut said = Vec::new();
        for plugin in profile.at(&profile.stages.post_filter) {
            match plugin.post_filter(self) {
                PostFilter::Rooms(rooms) => {
                    no_fit.rooms = rooms;
                    return no_fit;
                }
                PostFilter::Fail(message) => {
                    said = vec![message];
                    break;
                }
                PostFilter::GiveBack { message, write } => {
                    no_fit.writes.push(write);
                    said.push(message);
                }
                PostFilter::Nothing { message, forget } => {
                    no_fit.forget_nomination |= forget;
                    said.extend((!message.is_empty()).then_some(message));
                }
            }
        }
        if !said.is_empty() {
            no_fit.message.push(' ');
            no_fit.message.push_str(&said.join(", "));
        }
        no_fit
    }

    /// The sum of all weighted scores, with what others add.
    pub fn scores(&mut self, nodes: &[u32], extra: &[i64]) -> Vec<i64> {
        let mut totals = vec![0i64; nodes.len()];
        totals.iter_mut().zip(extra).for_each(|(total, extra)| *total = *extra);
        let mut worth = self.cluster.take_worth(self.pod);
        let unknown: Vec<u32> = nodes.iter().copied().filter(|place| worth.of(*place).is_none()).collect();
        if !unknown.is_empty() {
            let mut new = vec![0i64; unknown.len()];
            self.add_scores(&unknown, &mut new, true);
            unknown.iter().zip(new).for_each(|(place, score)| worth.set(*place, score));
        }
        totals.iter_mut().zip(nodes).for_each(|(total, place)| *total += worth.of(*place).unwrap_or(0));
        self.cluster.score_cache.put(worth);
        self.add_scores(nodes, &mut totals, false);
        totals
    }

    /// `of_resources`: those of the plugins of which `Plugin::scores_resources` says so, or those of all others.
    fn add_scores(&mut self, nodes: &[u32], totals: &mut [i64], of_resources: bool) {
        let mut scores = vec![0i64; nodes.len()];
        for (place, weight) in &self.profile.stages.score {
            let plugin = &self.profile.plugins[*place];
            if plugin.scores_resources() != of_resources {
                continue;
            }
            scores.fill(0);
            if plugin.score(self.pod, nodes, self.cluster, &mut scores) {
                totals.iter_mut().zip(&scores).for_each(|(total, score)| *total += score * weight);
            }
        }
    }

    /// The node with the best score; among equals, one by chance.
    pub fn best(&mut self, nodes: &[u32], extra: &[i64]) -> u32 {
        if nodes.len() == 1 {
            return nodes[0];
        }
        let totals = self.scores(nodes, extra);
        let most = totals.iter().max();
        let equals = || nodes.iter().zip(&totals).filter(|(_, total)| Some(*total) == most);
        let chosen = (self.random)() % equals().count() as u64;
        equals().nth(chosen as usize).map_or(nodes[0], |(place, _)| *place)
    }

    /// Reserve.
    pub fn claim(&mut self, place: u32) -> Result<String, NoFit> {
        let node = self.cluster.at(place);
        let (profile, pod) = (self.profile, self.pod);
        let reserved = profile.at(&profile.stages.reserve).map(|plugin| (plugin.name(), plugin.reserve(pod, node, self.cluster)));
        for (plugin, answer) in reserved {
            if let Err(rejection) = answer {
                release(profile, pod, &node.name);
                return Err(NoFit::new(availability(1, &BTreeMap::from([(rejection.reason, 1)])), [plugin]));
            }
        }
        Ok(node.name.to_string())
    }
}

/// How many feasible nodes to find before the search ends.
fn enough(nodes: usize, percentage: usize) -> usize {
    if nodes < MIN_FEASIBLE_NODES || percentage >= 100 {
        return nodes.max(1);
    }
    let percentage = if percentage == 0 { 50usize.saturating_sub(nodes / 125).max(MIN_PERCENTAGE) } else { percentage };
    (nodes * percentage / 100).max(MIN_FEASIBLE_NODES)
}

/// Voids what plugins claimed for a placement that did not come about.
pub fn release(profile: &Profile, pod: &PodInfo, node: &str) {
    profile.at(&profile.stages.reserve).for_each(|plugin| plugin.unreserve(pod, node));
}

#[cfg(test)]
mod tests;
