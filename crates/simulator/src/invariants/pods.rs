//! StatefulSet identities, disruption budgets and node capacity.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Verdict, require};
use crate::history::Write;
use crate::object::{Object, Objects, number};
use crate::world::now;

/// No combination of faults keeps the status of a budget stale for longer.
const MAX_STALENESS: Duration = Duration::from_secs(300);

/// Pods that were removed from the API although their kubelet never confirmed that they had stopped.
#[derive(Clone, Default)]
pub struct Identities(BTreeSet<String>);

impl Identities {
    pub fn check(&mut self, write: &Write, objects: &Objects) -> Verdict {
        let pod = &write.object;
        let Some(identity) = pod.meta.labels["statefulset.kubernetes.io/pod-name"].as_str() else { return Ok(()) };
        require!(identity == pod.meta.name, StatefulSetIdentity, [pod], "{pod} has the identity of {identity}");
        if write.is_removal && pod.phase() == "Running" && !write.is_by("kubelet") && objects.get("Node", pod.node()).is_some() {
            self.0.insert(identity.into());
        }
        require!(
            write.old.is_some() || !self.0.contains(identity),
            StatefulSetIdentity,
            [pod],
            "{pod} is created while its predecessor may still run"
        );
        Ok(())
    }
}

/// Ready pods that were lost without being charged to a budget, by time and application. The budget's status may still count them.
#[derive(Clone, Default)]
pub struct Budgets(Vec<(Duration, String)>);

impl Budgets {
    pub fn check(&mut self, write: &Write, objects: &Objects) -> Verdict {
        let pod = &write.object;
        if pod.kind != "Pod" || !write.ends(Object::is_serving) {
            return Ok(());
        }
        let budget = objects.get("PodDisruptionBudget", pod.app());
        let Some(budget) = budget.filter(|budget| write.actor.is_eviction && budget.times.created < write.actor.sent) else {
            self.0.push((now(), pod.app().into()));
            return Ok(());
        };
        let lost = self.0.iter().filter(|(time, app)| app == pod.app() && now() < *time + MAX_STALENESS).count();
        let ready = objects.of("Pod").filter(|other| other.app() == pod.app() && other.is_serving()).count();
        let minimum = number(&budget.spec["minAvailable"]);
        require!(
            (ready + lost) as i64 >= minimum,
            DisruptionBudget,
            [budget],
            "evicting {pod} leaves {ready} ready pods; {budget} needs {minimum}"
        );
        Ok(())
    }
}

pub fn check_binding(write: &Write, objects: &Objects) -> Verdict {
    let pod = &write.object;
    if let Some(node) = objects.get("Node", pod.node()).filter(|_| write.begins(|pod| !pod.node().is_empty())) {
        require!(pod.cpu() == 0 || objects.fits(pod, node), NodeCapacity, [pod, node], "{pod} is bound to {node}, where it does not fit");
    }
    Ok(())
}

pub fn check_capacity(write: &Write, objects: &Objects) -> Verdict {
    let pod = &write.object;
    let Some(node) = objects.get("Node", pod.node()).filter(|_| write.begins(|pod| pod.phase() == "Running")) else { return Ok(()) };
    let running = objects.of("Pod").filter(|other| other.node() == pod.node() && other.phase() == "Running");
    let (used, capacity) = (running.map(|other| other.cpu()).sum::<i64>(), number(&node.status["allocatable"]["cpu"]));
    require!(used <= capacity, NodeCapacity, [pod, node], "with {pod}, {node} runs pods that request {used} of {capacity} CPUs");
    Ok(())
}
