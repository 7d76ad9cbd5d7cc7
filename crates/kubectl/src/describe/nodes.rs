//! Nodes, with all that runs on them.

use std::collections::{BTreeMap, BTreeSet};

use api::quantity::Amount;
use serde_json::Value;

use super::page::Page;
use super::resources::{Amounts, List, add, of_pod};
use crate::fields::{Fields, UNSET, or_none, texts};

const ROLE: &str = "node-role.kubernetes.io/";
/// Of devices, more pools than these are only counted.
const POOLS: usize = 10;

pub fn node(page: &mut Page, node: &Value, found: &Value) {
    page.field(0, "Name", node.text("metadata.name"));
    page.field(0, "Roles", or_none(roles(node)));
    page.marks(node);
    page.created(node);
    let mut taints: Vec<&Value> = node.list("spec.taints").iter().collect();
    taints.sort_by_key(|taint| format!("{},{}", taint.text("effect"), taint.text("key")));
    page.several(0, "Taints", taints.into_iter().map(taint));
    page.field(0, "Unschedulable", node.on("spec.unschedulable"));
    lease(page, found.at("lease"));
    conditions(page, node.list("status.conditions"));
    page.line(0, "Addresses:");
    node.list("status.addresses").iter().for_each(|address| page.field(1, address.text("type"), address.text("address")));
    for (title, field) in [("Capacity", "status.capacity"), ("Allocatable", "status.allocatable")] {
        if !node.pairs(field).is_empty() {
            page.line(0, format_args!("{title}:"));
            page.quantities(1, node.at(field));
        }
    }
    devices(page, found.list("slices"));
    system(page, node);
    page.given(0, "PodCIDR", node.at("spec.podCIDR"));
    if !node.list("spec.podCIDRs").is_empty() {
        page.field(0, "PodCIDRs", texts(node.list("spec.podCIDRs"), "", ","));
    }
    page.given(0, "ProviderID", node.at("spec.providerID"));
    if found.has("pods") {
        pods(page, node, found.list("pods"));
    } else {
        page.field(0, "Pods", "not authorized");
    }
}

fn roles(node: &Value) -> String {
    let labels = node.pairs("metadata.labels").into_iter();
    let roles = labels.filter_map(|(name, value)| match name.strip_prefix(ROLE) {
        None if name == "kubernetes.io/role" => Some(value.text("")),
        role => role,
    });
    roles.filter(|role| !role.is_empty()).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(",")
}

fn taint(taint: &Value) -> String {
    let (key, value, effect) = (taint.text("key"), taint.text("value"), taint.text("effect"));
    let value = if value.is_empty() { String::new() } else { format!("={value}") };
    if effect.is_empty() { format!("{key}{value}") } else { format!("{key}{value}:{effect}") }
}

fn lease(page: &mut Page, lease: &Value) {
    if lease.has("error") {
        page.field(0, "Lease", format_args!("Failed to get lease: {}", lease.text("error")));
        return;
    }
    page.line(0, "Lease:");
    page.field(1, "HolderIdentity", lease.shown("spec.holderIdentity", UNSET));
    for (title, field) in [("AcquireTime", "spec.acquireTime"), ("RenewTime", "spec.renewTime")] {
        let time = if lease.has(field) { page.time(lease.at(field)) } else { UNSET.to_owned() };
        page.field(1, title, time);
    }
}

fn conditions(page: &mut Page, conditions: &[Value]) {
    if conditions.is_empty() {
        return;
    }
    page.put(0, "Conditions:\n  Type\tStatus\tLastHeartbeatTime\tLastTransitionTime\tReason\tMessage\n");
    page.line(1, "----\t------\t-----------------\t------------------\t------\t-------");
    for one in conditions {
        let (beat, changed) = (page.time(one.at("lastHeartbeatTime")), page.time(one.at("lastTransitionTime")));
        let (kind, status, reason, message) = (one.text("type"), one.text("status"), one.text("reason"), one.text("message"));
        page.line(1, format_args!("{kind} \t{status} \t{beat} \t{changed} \t{reason} \t{message}"));
    }
}

fn devices(page: &mut Page, slices: &[Value]) {
    let mut pools: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    for slice in slices {
        let pool = pools.entry(format!("{}/{}", slice.text("spec.driver"), slice.text("spec.pool.name"))).or_default();
        *pool = (pool.0 + 1, pool.1 + slice.list("spec.devices").len());
    }
    if pools.is_empty() {
        return;
    }
    page.line(0, "Node-Local ResourceSlices:");
    page.table(1, "Driver\tPool\tSlices\tDevices");
    for (name, (slices, devices)) in pools.iter().take(POOLS) {
        // Names of drivers have no slash.
        page.line(1, format_args!("{}\t{slices}\t{devices}", name.replacen('/', "\t", 1)));
    }
    if pools.len() > POOLS {
        page.line(1, format_args!("...and {} more pools", pools.len() - POOLS));
    }
}

fn system(page: &mut Page, node: &Value) {
    page.line(0, "System Info:");
    for (title, field) in [
        ("Machine ID", "machineID"),
        ("System UUID", "systemUUID"),
        ("Boot ID", "bootID"),
        ("Kernel Version", "kernelVersion"),
        ("OS Image", "osImage"),
        ("Operating System", "operatingSystem"),
        ("Architecture", "architecture"),
        ("Container Runtime Version", "containerRuntimeVersion"),
        ("Kubelet Version", "kubeletVersion"),
    ] {
        page.field(1, title, node.at("status.nodeInfo").text(field));
    }
}

/// `100m (5%)`, of what the node has. CPU is counted in thousandths.
fn part(name: &str, amounts: &Amounts, node: &Value) -> String {
    let count = |amount: Amount| if name == "cpu" { amount.milli_value() } else { amount.value() };
    let amount = amounts.get(name).copied().unwrap_or_default();
    let whole = count(crate::fields::amount(&node[name]));
    let percent = if whole == 0 { 0 } else { (count(amount) as f64 / whole as f64 * 100.0) as i64 };
    format!("{amount} ({percent}%)")
}

fn pods(page: &mut Page, node: &Value, pods: &[Value]) {
    let whole = if node.pairs("status.allocatable").is_empty() { node.at("status.capacity") } else { node.at("status.allocatable") };
    page.field(0, "Non-terminated Pods", format_args!("({} in total)", pods.len()));
    page.line(1, "Namespace\tName\t\tCPU Requests\tCPU Limits\tMemory Requests\tMemory Limits\tAge");
    page.line(1, "---------\t----\t\t------------\t----------\t---------------\t-------------\t---");
    let (mut requests, mut limits) = (Amounts::new(), Amounts::new());
    for pod in pods {
        let (asked, most) = (of_pod(pod, List::Requests), of_pod(pod, List::Limits));
        let parts = [("cpu", &asked), ("cpu", &most), ("memory", &asked), ("memory", &most)].map(|(name, list)| part(name, list, whole));
        let age = page.since(pod.at("metadata.creationTimestamp"));
        page.line(1, format_args!("{}\t{}\t\t{}\t{age}", pod.text("metadata.namespace"), pod.text("metadata.name"), parts.join("\t")));
        add(&mut requests, &asked);
        add(&mut limits, &most);
    }
    page.put(0, "Allocated resources:\n  (Total limits may be over 100 percent, i.e., overcommitted.)\n");
    page.table(1, "Resource\tRequests\tLimits");
    let (pages, others): (Vec<&str>, Vec<&str>) = whole
        .pairs("")
        .into_iter()
        .map(|(name, _)| name)
        .filter(|name| !matches!(*name, "cpu" | "memory" | "ephemeral-storage" | "pods"))
        .partition(|name| name.starts_with("hugepages-"));
    for name in ["cpu", "memory", "ephemeral-storage"].into_iter().chain(pages) {
        page.line(1, format_args!("{name}\t{}\t{}", part(name, &requests, whole), part(name, &limits, whole)));
    }
    for name in others {
        let [asked, most] = [&requests, &limits].map(|list| list.get(name).copied().unwrap_or_default());
        page.line(1, format_args!("{name}\t{asked}\t{most}"));
    }
}
