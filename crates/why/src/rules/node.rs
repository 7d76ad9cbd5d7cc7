//! Nodes, and the disruption budgets that block their drain.

use api::selector::Selector;
use codec::Codec;
use serde_json::json;

use super::{Context, Verdict, edit, listing, message};
use crate::object::{Json, Object};
use crate::snapshot::Lookup;
use crate::{Finding, Fix, Ref};

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

pub fn check(cx: &Context, node: &Object) -> Verdict {
    Verdict::from(failure(node)).or_else(|| {
        if !node.flag("spec.unschedulable") {
            return Verdict::Healthy;
        }
        let exhausted = cx.each("PodDisruptionBudget", "").filter(|budget| budget.int("status.disruptionsAllowed") == 0);
        let blocking = exhausted.filter(|budget| covered(cx, budget).iter().any(|pod| pod.pod.node == node.id.name));
        blocking.map(|budget| cx.check(budget)).collect::<Verdict>().or_else(|| cx.targeted.then(|| cordoned(node)).into())
    })
}

pub fn of_pod(cx: &Context, pod: &Object) -> Verdict {
    let id = Ref::new("Node", "", &pod.pod.node);
    match cx.lookup(&id) {
        Lookup::Found(node) => not_ready(node).into(),
        Lookup::Missing if cx.workload(pod).template().has("spec.nodeName") => {
            let fix = edit::pod_spec(cx, pod, "Let the scheduler choose a node.", &json!({"nodeName": null}));
            Finding::missing(&id).evidence("spec.nodeName binds the pod to it").fix(fix).into()
        }
        // The pod garbage collector deletes the pods of a removed node.
        Lookup::Missing | Lookup::Unknown => Verdict::Healthy,
    }
}

fn not_ready(node: &Object) -> Option<Finding> {
    let (id, condition) = (&node.id, node.condition("Ready", "Unknown").or_else(|| node.condition("Ready", "False"))?);
    let fix = if condition["status"] == "Unknown" {
        Fix::new("Start the host and its kubelet. Only if it is permanently gone, delete the node so that its pods are replaced.").run(
            "delete",
            id,
            &[],
        )
    } else {
        Fix::new("Resolve what the kubelet reports; its log on that host has the details.")
    };
    let since = condition.time("lastTransitionTime").map(|time| format!(" since {time}")).unwrap_or_default();
    let evidence = format!("Ready={}{since}", condition.text("status"));
    let mut finding = Finding::new("NodeNotReady", id, format!("{id} is not ready")).evidence(evidence).evidence(message(condition));
    if condition["status"] == "Unknown" && node.items("spec.taints").all(|taint| taint["key"] != OUT_OF_SERVICE) {
        finding = finding.evidence(format!(
            "StatefulSet pods and attached volumes stay until the node is fenced: by --fast-failover with a watchdog, or by the taint {OUT_OF_SERVICE}"
        ));
    }
    Some(finding.fix(fix).without_history())
}

pub fn failure(node: &Object) -> Option<Finding> {
    const CONDITIONS: [(&str, &str); 4] = [
        ("DiskPressure", "Free disk space on the node."),
        ("MemoryPressure", "Free memory on the node, and set memory limits on its pods."),
        ("PIDPressure", "Stop the pod that leaks processes, and set the kubelet's podPidsLimit."),
        ("NetworkUnavailable", "Repair the CNI plugin on the node."),
    ];
    not_ready(node).or_else(|| {
        let (kind, advice, condition) =
            CONDITIONS.iter().find_map(|(kind, advice)| Some((kind, *advice, node.condition(kind, "True")?)))?;
        let finding = Finding::new(&format!("Node{kind}"), &node.id, format!("{} reports {kind}", node.id));
        Some(finding.evidence(message(condition)).fix(Fix::new(advice)).without_history())
    })
}

pub fn cordoned(node: &Object) -> Finding {
    let fix = Fix::new("Uncordon it when its maintenance is over.").run("uncordon", &node.id, &[]);
    Finding::new("NodeCordoned", &node.id, format!("{} is cordoned", node.id)).evidence("spec.unschedulable is true").fix(fix)
}

fn covered<'a>(cx: &'a Context, budget: &Object) -> Vec<&'a Object> {
    let selector = budget["spec"].get("selector").and_then(|selector| api::meta::v1::LabelSelector::decode_value(selector).ok());
    let selector = selector.and_then(|selector| Selector::from_label_selector(&selector).ok()).unwrap_or_else(Selector::nothing);
    cx.each("Pod", &budget.id.namespace).filter(|pod| pod.is_active() && selector.matches(&pod.labels)).collect()
}

pub fn budget(cx: &Context, budget: &Object) -> Verdict {
    let (id, expected, desired) = (&budget.id, budget.int("status.expectedPods"), budget.int("status.desiredHealthy"));
    if budget.int("status.disruptionsAllowed") > 0 || expected == 0 {
        return Verdict::Healthy;
    }
    let pods = covered(cx, budget);
    if desired < expected {
        return pods.into_iter().map(|pod| cx.check(pod)).collect::<Verdict>().and(Verdict::Progressing);
    }
    Finding::new("DisruptionBudgetBlocks", id, format!("{id} allows no eviction even when all its pods are healthy"))
        .evidence(format!(
            "it requires {desired} of {expected} pods; nodes that cannot be drained: {}",
            listing(pods.iter().map(|pod| &pod.pod.node))
        ))
        .fix(Fix::new("Allow one pod to be unavailable.").patch(id, &json!({"spec": {"minAvailable": null, "maxUnavailable": 1}})))
        .into()
}
