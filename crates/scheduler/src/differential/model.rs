//! The model: every question is answered by looking at every pod and node again, as upstream's documentation words it.

use std::collections::{BTreeMap, BTreeSet};

use api::core::v1::{Namespace, Node, Pod, PodAffinityTerm, Service, Taint, TopologySpreadConstraint};
use api::meta::v1::LabelSelector;
use api::policy::v1::PodDisruptionBudget;

use super::Verdict;
use super::storage::Storage;

pub struct World {
    pub nodes: Vec<Node>,
    pub pods: Vec<Pod>,
    /// Pods that room was made for, with the node.
    pub promised: Vec<(Pod, String)>,
    pub namespaces: Vec<Namespace>,
    pub services: Vec<Service>,
    pub budgets: Vec<PodDisruptionBudget>,
    pub storage: Storage,
}

pub type Labels = BTreeMap<String, String>;

pub fn labels_of(labels: &Option<Labels>) -> Labels {
    labels.clone().unwrap_or_default()
}

pub fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap()
}

pub fn on<'a>(pods: &'a [Pod], node: &str) -> impl Iterator<Item = &'a Pod> + use<'a> {
    let node = node.to_owned();
    pods.iter().filter(move |pod| pod.spec.as_ref().unwrap().node_name.as_deref() == Some(&node))
}

pub fn selects(selector: Option<&LabelSelector>, labels: &Labels) -> bool {
    let Some(selector) = selector else { return false };
    selector.match_labels.iter().flatten().all(|(key, value)| labels.get(key) == Some(value))
        && selector.match_expressions.iter().flatten().all(|term| {
            let (value, values) = (labels.get(&term.key), term.values.clone().unwrap_or_default());
            match term.operator.as_str() {
                "In" => value.is_some_and(|value| values.contains(value)),
                "NotIn" => value.is_none_or(|value| !values.contains(value)),
                "Exists" => value.is_some(),
                _ => value.is_none(),
            }
        })
}

/// Requests in thousandths.
pub fn request(pod: &Pod, resource: &str) -> i64 {
    let requests = pod.spec.as_ref().unwrap().containers[0].resources.as_ref().and_then(|resources| resources.requests.as_ref());
    requests.and_then(|requests| requests.get(resource)).map_or(0, |quantity| api::quantity::parse(&quantity.0).unwrap().milli_value())
}

pub fn room(node: &Node, resource: &str) -> i64 {
    let room = node.status.as_ref().unwrap().allocatable.as_ref().unwrap();
    room.get(resource).map_or(0, |quantity| api::quantity::parse(&quantity.0).unwrap().milli_value())
}

pub fn tolerates(pod: &Pod, taint: &Taint) -> bool {
    let mut tolerations = pod.spec.as_ref().unwrap().tolerations.iter().flatten();
    tolerations.any(|toleration| toleration.key.as_ref() == Some(&taint.key))
}

fn hard_taint(pod: &Pod, node: &Node) -> bool {
    let mut taints = node.spec.as_ref().unwrap().taints.iter().flatten();
    taints.any(|taint| taint.effect != "PreferNoSchedule" && !tolerates(pod, taint))
}

/// The worlds have one sort of required node affinity: on a disk of the given kind.
pub fn node_affinity_holds(pod: &Pod, node: &Node) -> bool {
    let affinity = pod.spec.as_ref().unwrap().affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let Some(required) = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref()) else {
        return true;
    };
    let wanted = &required.node_selector_terms[0].match_expressions.as_ref().unwrap()[0];
    labels_of(&node.metadata.labels).get(&wanted.key).is_some_and(|value| wanted.values.as_ref().unwrap().contains(value))
}

pub type Refused = (Vec<String>, bool);

pub fn refused(reason: &str, resolvable: bool) -> Option<Refused> {
    Some((vec![reason.to_owned()], resolvable))
}

impl World {
    /// Whether an affinity term that `owner` has speaks of `pod`.
    pub fn speaks_of(&self, owner: &Pod, term: &PodAffinityTerm, pod: &Pod) -> bool {
        let namespace = pod.metadata.namespace.clone().unwrap();
        let listed = term.namespaces.clone().unwrap_or_default();
        let in_namespace = match &term.namespace_selector {
            None if listed.is_empty() => owner.metadata.namespace.as_ref() == Some(&namespace),
            None => listed.contains(&namespace),
            Some(selector) => {
                let known = self.namespaces.iter().find(|known| known.metadata.name.as_ref() == Some(&namespace)).unwrap();
                listed.contains(&namespace) || selects(Some(selector), &labels_of(&known.metadata.labels))
            }
        };
        in_namespace && selects(term.label_selector.as_ref(), &labels_of(&pod.metadata.labels))
    }

    pub fn node_of(&self, pod: &Pod) -> &Node {
        self.nodes.iter().find(|node| Some(name(node)) == pod.spec.as_ref().unwrap().node_name.as_deref()).unwrap()
    }

    /// Whether two nodes have the same value of a label.
    pub fn together(&self, a: &Node, b: &Node, key: &str) -> bool {
        let value = |node: &Node| labels_of(&node.metadata.labels).get(key).cloned();
        value(a).is_some() && value(a) == value(b)
    }

    /// Why the node does not take the pod beside these pods, by the first plugin that minds; and whether fewer pods might help.
    fn refusal(&self, pod: &Pod, node: &Node, pods: &[Pod]) -> Option<Refused> {
        if node.spec.as_ref().unwrap().unschedulable == Some(true) {
            return refused("node(s) were unschedulable", false);
        }
        if hard_taint(pod, node) {
            return refused("node(s) had untolerated taint(s)", false);
        }
        if !node_affinity_holds(pod, node) {
            return refused("node(s) didn't match Pod's node affinity/selector", false);
        }
        let has_port = |pod: &Pod| pod.spec.as_ref().unwrap().containers[0].ports.is_some();
        if has_port(pod) && on(pods, name(node)).any(has_port) {
            return refused("node(s) didn't have free ports for the requested pod ports", true);
        }
        let only_reads =
            |pod: &Pod| pod.spec.as_ref().unwrap().volumes.iter().flatten().find_map(|volume| volume.iscsi.as_ref()?.read_only);
        let shares_disk = on(pods, name(node)).any(|other| only_reads(pod).zip(only_reads(other)).is_some_and(|both| both != (true, true)));
        let needs_feature = pod.spec.as_ref().unwrap().containers[0].restart_policy_rules.is_some();
        let lacks_feature = needs_feature && node.status.as_ref().unwrap().declared_features.is_none();
        let refusal = self.no_room(pod, node, pods).or_else(|| refused("node(s) had no available disk", true).filter(|_| shares_disk));
        let refusal = refusal.or_else(|| self.storage.volumes_refuse(pod, node, pods));
        let refusal = refusal.or_else(|| self.skewed(pod, node, pods)).or_else(|| self.bad_company(pod, node, pods));
        let refusal = refusal.or_else(|| self.storage.devices_refuse(pod, node));
        refusal.or_else(|| refused("node(s) didn't match Pod's required features", false).filter(|_| lacks_feature))
    }

    fn no_room(&self, pod: &Pod, node: &Node, pods: &[Pod]) -> Option<Refused> {
        let (mut reasons, mut resolvable) = (Vec::new(), true);
        if (on(pods, name(node)).count() as i64 + 1) * 1000 > room(node, "pods") {
            reasons.push("Too many pods".to_owned());
        }
        for resource in ["cpu", "memory", "example.com/gpu"] {
            let used: i64 = on(pods, name(node)).map(|pod| request(pod, resource)).sum();
            let wanted = request(pod, resource);
            if wanted > 0 && used + wanted > room(node, resource) {
                reasons.push(format!("Insufficient {resource}"));
                resolvable &= wanted <= room(node, resource);
            }
        }
        (!reasons.is_empty()).then_some((reasons, resolvable))
    }

    /// The pods on a node that a constraint counts.
    pub fn counted(&self, pod: &Pod, constraint: &TopologySpreadConstraint, node: &Node, pods: &[Pod]) -> i64 {
        let mut labels = Labels::new();
        for key in constraint.match_label_keys.iter().flatten() {
            labels.extend(labels_of(&pod.metadata.labels).get(key).map(|value| (key.clone(), value.clone())));
        }
        let counts = |other: &&Pod| {
            let own = labels_of(&other.metadata.labels);
            other.metadata.namespace == pod.metadata.namespace
                && other.metadata.deletion_timestamp.is_none()
                && selects(constraint.label_selector.as_ref(), &own)
                && labels.iter().all(|(key, value)| own.get(key) == Some(value))
        };
        on(pods, name(node)).filter(counts).count() as i64
    }

    /// Whether the policies of a constraint let a node count.
    pub fn takes_part(&self, pod: &Pod, constraint: &TopologySpreadConstraint, node: &Node) -> bool {
        (constraint.node_affinity_policy.as_deref() == Some("Ignore") || node_affinity_holds(pod, node))
            && (constraint.node_taints_policy.as_deref() != Some("Honor") || !hard_taint(pod, node))
    }

    fn skewed(&self, pod: &Pod, node: &Node, pods: &[Pod]) -> Option<Refused> {
        let all = pod.spec.as_ref().unwrap().topology_spread_constraints.iter().flatten();
        let required: Vec<&TopologySpreadConstraint> = all.filter(|one| one.when_unsatisfiable == "DoNotSchedule").collect();
        for constraint in &required {
            let labelled = |node: &Node| required.iter().all(|one| labels_of(&node.metadata.labels).contains_key(&one.topology_key));
            let Some(here) = labels_of(&node.metadata.labels).get(&constraint.topology_key).cloned() else {
                return refused("node(s) didn't match pod topology spread constraints (missing required label)", false);
            };
            let mut domains: BTreeMap<String, i64> = BTreeMap::new();
            for node in self.nodes.iter().filter(|node| labelled(node) && self.takes_part(pod, constraint, node)) {
                let value = labels_of(&node.metadata.labels)[&constraint.topology_key].clone();
                *domains.entry(value).or_default() += self.counted(pod, constraint, node, pods);
            }
            let few = domains.len() < constraint.min_domains.unwrap_or(1) as usize;
            let least = if few { 0 } else { domains.values().copied().min().unwrap() };
            let mut itself = pod.clone();
            itself.spec.as_mut().unwrap().node_name = Some(name(node).to_owned());
            let own = self.counted(pod, constraint, node, &[itself]);
            if domains.get(&here).copied().unwrap_or(0) + own - least > i64::from(constraint.max_skew) {
                return refused("node(s) didn't match pod topology spread constraints", true);
            }
        }
        None
    }

    fn bad_company(&self, pod: &Pod, node: &Node, pods: &[Pod]) -> Option<Refused> {
        let required = |pod: &Pod, apart: bool| -> Vec<PodAffinityTerm> {
            let affinity = pod.spec.as_ref().unwrap().affinity.clone().unwrap();
            let terms = match apart {
                true => affinity.pod_anti_affinity.unwrap().required_during_scheduling_ignored_during_execution,
                false => affinity.pod_affinity.unwrap().required_during_scheduling_ignored_during_execution,
            };
            terms.unwrap_or_default()
        };
        let together = required(pod, false);
        let fulfils = |other: &Pod| together.iter().all(|term| self.speaks_of(pod, term, other));
        let near = |term: &PodAffinityTerm, other: &Pod| self.together(node, self.node_of(other), &term.topology_key);
        if together.iter().any(|term| !labels_of(&node.metadata.labels).contains_key(&term.topology_key)) {
            return refused("node(s) didn't match pod affinity rules", false);
        }
        if !together.iter().all(|term| pods.iter().any(|other| fulfils(other) && near(term, other))) {
            // The first of a group that wants to be together may go anywhere.
            let in_some_domain =
                |other: &Pod| together.iter().any(|term| labels_of(&self.node_of(other).metadata.labels).contains_key(&term.topology_key));
            if pods.iter().any(|other| fulfils(other) && in_some_domain(other)) || !fulfils(pod) {
                return refused("node(s) didn't match pod affinity rules", false);
            }
        }
        if required(pod, true).iter().any(|term| pods.iter().any(|other| self.speaks_of(pod, term, other) && near(term, other))) {
            return refused("node(s) didn't match pod anti-affinity rules", true);
        }
        let minds = |other: &Pod| required(other, true).iter().any(|term| self.speaks_of(other, term, pod) && near(term, other));
        if pods.iter().any(minds) {
            return refused("node(s) didn't satisfy existing pods anti-affinity rules", true);
        }
        None
    }

    /// As `refusal`, where pods that are as important and were promised the node are there, too, and where they are not.
    fn refusal_beside_promised(&self, pod: &Pod, node: &Node, pods: &[Pod]) -> Option<Refused> {
        let mut more = pods.to_vec();
        for (other, place) in self.promised.iter().filter(|(other, place)| place == name(node) && priority(other) >= priority(pod)) {
            more.push(super::bound(other, place));
        }
        self.refusal(pod, node, &more).or_else(|| self.refusal(pod, node, pods))
    }

    pub fn verdict(&self, pod: &Pod) -> Verdict {
        let hopeless = self.storage.lacks(pod);
        let refusal = |node: &Node| match hopeless {
            Some(_) => Some((Vec::new(), false)),
            None => self.refusal_beside_promised(pod, node, &self.pods),
        };
        let refusals: Vec<Option<Refused>> = self.nodes.iter().map(refusal).collect();
        let fitting: Vec<&Node> = self.nodes.iter().zip(&refusals).filter(|(_, refused)| refused.is_none()).map(|(node, _)| node).collect();
        if !fitting.is_empty() {
            return Verdict { scores: self.scores(pod, &fitting), ..Verdict::default() };
        }
        let refusals: Vec<Refused> = refusals.into_iter().flatten().collect();
        let mut message = match &hopeless {
            Some(why) => format!("0/{} nodes are available: {why}.", self.nodes.len()),
            None => self.available(refusals.iter().flat_map(|(reasons, _)| reasons.clone())),
        };
        if hopeless.is_some() {
            message.push_str(" not found");
            return Verdict { message: Some(message), ..Verdict::default() };
        }
        let is_away = refusals.iter().flat_map(|(reasons, _)| reasons).any(|reason| reason == super::storage::AWAY);
        let devices = match pod.spec.as_ref().unwrap().resource_claims {
            None => "no new claims to deallocate",
            Some(_) if is_away => "deallocation of ResourceClaim completed",
            Some(_) => "still not schedulable",
        };
        let mut rooms = BTreeMap::new();
        let mut failures = Vec::new();
        if pod.spec.as_ref().unwrap().preemption_policy.as_deref() == Some("Never") {
            message.push_str(&format!(" {devices}, preemption: not eligible due to preemptionPolicy=Never."));
            return Verdict { message: Some(message), ..Verdict::default() };
        }
        for (node, (_, resolvable)) in self.nodes.iter().zip(&refusals) {
            match self.victims(pod, node) {
                _ if !resolvable => failures.push("Preemption is not helpful for scheduling".to_owned()),
                Ok(victims) => _ = rooms.insert(name(node).to_owned(), victims),
                Err(reasons) => failures.extend(reasons),
            }
        }
        if rooms.is_empty() {
            message.push_str(&format!(" {devices}, preemption: {}", self.available(failures.into_iter())));
        }
        Verdict { message: Some(message), rooms, ..Verdict::default() }
    }

    fn available(&self, reasons: impl Iterator<Item = String>) -> String {
        let reasons: Vec<String> = reasons.collect();
        let different: BTreeSet<&String> = reasons.iter().collect();
        let count = |reason: &&String| reasons.iter().filter(|other| other == reason).count();
        let mut list: Vec<String> = different.iter().map(|reason| format!("{} {reason}", count(reason))).collect();
        list.sort();
        format!("0/{} nodes are available: {}.", self.nodes.len(), list.join(", "))
    }

    /// Everybody less important leaves; then, from the most important one on and those first whom a budget protects, each stays who can.
    fn victims(&self, pod: &Pod, node: &Node) -> Result<(Vec<String>, usize), Vec<String>> {
        let weaker = |other: &Pod| priority(other) < priority(pod) && other.spec.as_ref().unwrap().node_name.as_deref() == Some(name(node));
        let (mut leaving, mut pods): (Vec<Pod>, Vec<Pod>) = self.pods.iter().cloned().partition(weaker);
        if leaving.is_empty() {
            return Err(vec!["No preemption victims found for incoming pod".into()]);
        }
        if let Some((reasons, _)) = self.refusal_beside_promised(pod, node, &pods) {
            return Err(reasons);
        }
        let started = |pod: &Pod| pod.status.as_ref().unwrap().start_time.clone().unwrap();
        leaving.sort_by_key(|pod| (-priority(pod), started(pod)));
        let mut allowed: Vec<i32> =
            self.budgets.iter().map(|budget| budget.status.as_ref().unwrap().disruptions_allowed.unwrap()).collect();
        let mut protected = Vec::new();
        for pod in &leaving {
            let mut is_protected = false;
            for (budget, allowed) in self.budgets.iter().zip(&mut allowed) {
                let selector = budget.spec.as_ref().unwrap().selector.as_ref();
                if budget.metadata.namespace == pod.metadata.namespace && selects(selector, &labels_of(&pod.metadata.labels)) {
                    *allowed -= 1;
                    is_protected |= *allowed < 0;
                }
            }
            protected.push(is_protected);
        }
        let (mut victims, mut violations) = (Vec::new(), 0);
        for turn in [true, false] {
            for (other, _) in leaving.iter().zip(&protected).filter(|(_, is_protected)| **is_protected == turn) {
                pods.push(other.clone());
                if self.refusal_beside_promised(pod, node, &pods).is_some() {
                    pods.pop();
                    victims.push(other.clone());
                    violations += usize::from(turn);
                }
            }
        }
        if victims.is_empty() {
            return Err(vec![format!("expected at least one victim pod on node {:?}", name(node))]);
        }
        victims.sort_by_key(|pod| (-priority(pod), started(pod)));
        Ok((victims.iter().map(|pod| pod.metadata.name.clone().unwrap()).collect(), violations))
    }
}

fn priority(pod: &Pod) -> i32 {
    pod.spec.as_ref().unwrap().priority.unwrap()
}
