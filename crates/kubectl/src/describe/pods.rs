//! Pods, and the templates that other kinds make them from.

use serde_json::Value;

use super::page::Page;
use super::{containers, volumes};
use crate::fields::{Fields, NONE, controller, selector_or_none};

pub fn pod(page: &mut Page, pod: &Value, _: &Value) {
    page.name(pod);
    page.given(0, "Priority", pod.at("spec.priority"));
    page.given(0, "Priority Class Name", pod.at("spec.priorityClassName"));
    page.given(0, "Runtime Class Name", pod.at("spec.runtimeClassName"));
    page.given(0, "Service Account", pod.at("spec.serviceAccountName"));
    match pod.text("spec.nodeName") {
        "" => page.field(0, "Node", NONE),
        node => page.field(0, "Node", format_args!("{node}/{}", pod.text("status.hostIP"))),
    }
    if pod.has("status.startTime") {
        page.field(0, "Start Time", page.time(pod.at("status.startTime")));
    }
    page.marks(pod);
    status(page, pod);
    if pod.has("spec.resources") {
        page.line(0, "Resources:");
        containers::resources(page, 1, pod.at("spec.resources"));
    }
    for (title, list, states) in [
        ("Init Containers", "spec.initContainers", "status.initContainerStatuses"),
        ("Containers", "spec.containers", "status.containerStatuses"),
        ("Ephemeral Containers", "spec.ephemeralContainers", "status.ephemeralContainerStatuses"),
    ] {
        if title == "Containers" || !pod.list(list).is_empty() {
            containers::write(page, "", title, pod.list(list), pod.list(states), Some(pod));
        }
    }
    conditions(page, pod);
    volumes::of_pod(page, "", pod.list("spec.volumes"));
    page.field(0, "QoS Class", pod.text("status.qosClass"));
    placement(page, 0, pod.at("spec"));
    group(page, "", pod.at("spec"));
}

fn status(page: &mut Page, pod: &Value) {
    let phase = pod.text("status.phase");
    if pod.has("metadata.deletionTimestamp") && !matches!(phase, "Failed" | "Succeeded") {
        page.field(0, "Status", format_args!("Terminating (lasts {})", page.since(pod.at("metadata.deletionTimestamp"))));
        page.field(0, "Termination Grace Period", format_args!("{}s", pod.number("metadata.deletionGracePeriodSeconds")));
    } else {
        page.field(0, "Status", phase);
    }
    page.given(0, "Reason", pod.at("status.reason"));
    page.given(0, "Message", pod.at("status.message"));
    containers::seccomp(page, 0, 0, pod.at("spec.securityContext.seccompProfile"));
    page.field(0, "IP", pod.text("status.podIP"));
    if pod.list("status.podIPs").is_empty() {
        page.field(0, "IPs", NONE);
    } else {
        page.line(0, "IPs:");
        pod.list("status.podIPs").iter().for_each(|ip| page.field(1, "IP", ip.text("ip")));
    }
    controlled_by(page, pod);
    page.given(0, "NominatedNodeName", pod.at("status.nominatedNodeName"));
}

pub fn controlled_by(page: &mut Page, object: &Value) {
    if let Some(owner) = controller(object) {
        page.field(0, "Controlled By", format_args!("{}/{}", owner.text("kind"), owner.text("name")));
    }
}

fn conditions(page: &mut Page, pod: &Value) {
    let all = pod.list("status.conditions");
    if !pod.list("spec.readinessGates").is_empty() {
        page.put(0, "Readiness Gates:\n  Type\tStatus\n");
        for gate in pod.list("spec.readinessGates") {
            let kind = gate.text("conditionType");
            let status = all.iter().find(|condition| condition["type"] == kind).map_or(NONE, |condition| condition.text("status"));
            page.line(1, format_args!("{kind} \t{status} "));
        }
    }
    if !all.is_empty() {
        page.put(0, "Conditions:\n  Type\tStatus\n");
        all.iter().for_each(|one| page.line(1, format_args!("{} \t{} ", one.text("type"), one.text("status"))));
    }
}

/// Where pods may run.
fn placement(page: &mut Page, level: usize, spec: &Value) {
    let indent = "  ".repeat(level);
    page.labels(0, &format!("{indent}Node-Selectors"), spec.at("nodeSelector"));
    let mut tolerations: Vec<&Value> = spec.list("tolerations").iter().collect();
    tolerations.sort_by_key(|toleration| toleration.text("key"));
    page.several(0, &format!("{indent}Tolerations"), tolerations.into_iter().map(toleration));
    if level == 0 {
        spread(page, level, spec);
    }
}

fn toleration(toleration: &Value) -> String {
    let (key, value, effect) = (toleration.text("key"), toleration.text("value"), toleration.text("effect"));
    let mut text = key.to_owned();
    if !value.is_empty() {
        text += &format!("={value}");
    }
    if !effect.is_empty() {
        text += &format!(":{effect}");
    }
    if toleration.text("operator") == "Exists" && value.is_empty() {
        text += if text.is_empty() { "op=Exists" } else { " op=Exists" };
    }
    if toleration.has("tolerationSeconds") {
        text += &format!(" for {}s", toleration.number("tolerationSeconds"));
    }
    text
}

fn spread(page: &mut Page, level: usize, spec: &Value) {
    let mut rules: Vec<&Value> = spec.list("topologySpreadConstraints").iter().collect();
    if rules.is_empty() {
        return;
    }
    rules.sort_by_key(|rule| rule.text("topologyKey"));
    let rules = rules.into_iter().map(|rule| {
        let (key, otherwise, skew) = (rule.text("topologyKey"), rule.text("whenUnsatisfiable"), rule.number("maxSkew"));
        let selector = rule.at("labelSelector");
        let selected = if selector.is_null() { String::new() } else { format!(" for selector {}", selector_or_none(selector)) };
        format!("{key}:{otherwise} when max skew {skew} is exceeded{selected}")
    });
    page.several(level, "Topology Spread Constraints", rules);
}

fn group(page: &mut Page, indent: &str, spec: &Value) {
    if spec.has("schedulingGroup") {
        page.line(0, format_args!("{indent}SchedulingGroup:"));
        page.field(1, "PodGroupName", spec.text("schedulingGroup.podGroupName"));
    }
}

pub fn template(page: &mut Page, template: &Value) {
    page.line(0, "Pod Template:");
    if template.is_null() {
        page.put(1, "<unset>");
        return;
    }
    // Further lines are not indented, which shows where tabs stay tabs.
    page.labels(0, "  Labels", template.at("metadata.labels"));
    if !template.pairs("metadata.annotations").is_empty() {
        page.annotations(0, "  Annotations", template.at("metadata.annotations"));
    }
    let spec = template.at("spec");
    page.given(1, "Service Account", spec.at("serviceAccountName"));
    if !spec.list("initContainers").is_empty() {
        containers::write(page, "  ", "Init Containers", spec.list("initContainers"), &[], None);
    }
    containers::write(page, "  ", "Containers", spec.list("containers"), &[], None);
    volumes::of_pod(page, "  ", spec.list("volumes"));
    spread(page, 1, spec);
    page.given(1, "Priority Class Name", spec.at("priorityClassName"));
    placement(page, 1, spec);
    group(page, "  ", spec);
}
