//! `kubectl top`.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashSet};

use anyhow::{Result, anyhow};
use api::quantity::{self, Amount};
use serde_json::Value;

use crate::command::{Call, Command, Completes};
use crate::flags::{Flag, Given};
use crate::output::{self, gosort, tabs::Tabs};
use crate::resources::encoded;
use crate::select::{ALL_NAMESPACES, FIELD_SELECTOR, SELECTOR, Selectors};
use crate::session::Session;

pub static TOP: Command = Command {
    name: "top",
    about: "Display resource (CPU/memory) usage",
    long: "The numbers come from the metrics API, and are some seconds old.",
    commands: &[&NODE, &POD],
    ..Command::EMPTY
};

const SORT_BY: Flag = Flag::text("sort-by", "Sort by cpu or memory, the largest first");
const NO_HEADERS: Flag = Flag::switch("no-headers", "Do not print headers");
const SWAP: Flag = Flag::switch("show-swap", "Show the use of swap, too");

static NODE: Command = Command {
    name: "node",
    aliases: &["nodes", "no"],
    about: "Display resource (CPU/memory) usage of nodes",
    usage: "[NAME | -l label]",
    flags: &[&[SELECTOR, SORT_BY, NO_HEADERS, SWAP, Flag::switch("show-capacity", "Show percentages of capacity instead of allocatable")]],
    completes: Completes::Names(&["nodes"]),
    run: Some(|call| Box::pin(nodes(call))),
    ..Command::EMPTY
};

static POD: Command = Command {
    name: "pod",
    aliases: &["pods", "po"],
    about: "Display resource (CPU/memory) usage of pods",
    usage: "[NAME | -l label]",
    flags: &[&[
        SELECTOR,
        FIELD_SELECTOR,
        ALL_NAMESPACES,
        SORT_BY,
        NO_HEADERS,
        SWAP,
        Flag::switch("containers", "Show each container"),
        Flag::switch("sum", "Print the total in the last line"),
    ]],
    completes: Completes::Names(&["pods"]),
    run: Some(|call| Box::pin(pods(call))),
    ..Command::EMPTY
};

const UNKNOWN: &str = "<unknown>";

/// What is used, or there: CPU, memory, swap.
#[derive(Clone, Copy, Default)]
struct Usage {
    cpu: Amount,
    memory: Amount,
    swap: Option<Amount>,
}

impl Usage {
    fn of(list: &Value) -> Self {
        let amount = |name: &str| list[name].as_str().and_then(|text| quantity::parse(text).ok());
        Self { cpu: amount("cpu").unwrap_or_default(), memory: amount("memory").unwrap_or_default(), swap: amount("swap") }
    }

    fn add(self, other: Self) -> Self {
        let swap = self.swap.zip(other.swap).map(|(a, b)| a + b).or(self.swap).or(other.swap);
        Self { cpu: self.cpu + other.cpu, memory: self.memory + other.memory, swap }
    }

    /// Whether it comes before another, by what is used more or else by name.
    fn is_before(&self, other: &Self, by: &str, names: Ordering) -> bool {
        match by {
            "cpu" => self.cpu.milli_value() > other.cpu.milli_value(),
            "memory" => self.memory.value() > other.memory.value(),
            _ => names.is_lt(),
        }
    }
}

fn cores(amount: Amount) -> String {
    format!("{}m", amount.milli_value())
}

fn mebibytes(amount: Amount) -> String {
    format!("{}Mi", amount.value() / (1024 * 1024))
}

fn percent(used: Amount, there: Amount) -> String {
    if there.is_zero() { UNKNOWN.to_owned() } else { format!("{:.0}%", (used.as_f64() / there.as_f64() * 100.0).trunc()) }
}

/// The name that is given, or none.
fn name<'a>(call: &'a Call, kind: &str) -> Result<Option<&'a str>> {
    let given = &call.given;
    if given.arguments.len() > 1 {
        return Err(call.misuse(format!("{kind} [NAME | -l label]")));
    }
    if !matches!(given.text("sort-by"), "" | "cpu" | "memory") {
        return Err(anyhow!("--sort-by accepts only cpu or memory"));
    }
    let name = given.arguments.first().map(String::as_str).filter(|name| !name.is_empty());
    if name.is_some() && (given.has("selector") || given.has("field-selector")) {
        return Err(anyhow!("only one of NAME or selector can be provided"));
    }
    Ok(name)
}

async fn metrics(session: &Session, path: &str, name: Option<&str>, query: &[String]) -> Result<Vec<Value>> {
    let served = session
        .resources()
        .await?
        .iter()
        .find(|resource| resource.group == "metrics.k8s.io" && matches!(&*resource.version, "v1" | "v1beta1"));
    let version = &served.ok_or_else(|| anyhow!("Metrics API not available"))?.version;
    objects(session, &format!("/apis/metrics.k8s.io/{version}{path}"), name, query).await
}

/// The one that is named, or all that match.
async fn objects(session: &Session, path: &str, name: Option<&str>, query: &[String]) -> Result<Vec<Value>> {
    match name {
        Some(name) => Ok(vec![session.get(&format!("{path}/{}", encoded(name))).await?]),
        None => {
            let mut list = session.get(&format!("{path}?{}", query.join("&"))).await?;
            Ok(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
        }
    }
}

fn object_name(object: &Value) -> String {
    object["metadata"]["name"].as_str().unwrap_or_default().to_owned()
}

/// Upstream ends each cell with a tab, the last one, too.
fn line(cells: &[String]) -> String {
    cells.iter().map(|cell| format!("{cell}\t")).collect::<String>() + "\n"
}

async fn nodes(call: Call) -> Result<()> {
    let (name, given, session) = (name(&call, "node")?, &call.given, call.session().await?);
    let selectors = Selectors { labels: given.text("selector"), fields: "" }.parameters();
    let used = metrics(session, "/nodes", name, &selectors).await?;
    let there = objects(session, "/api/v1/nodes", name, &selectors).await?;
    let field = if given.on("show-capacity") { "capacity" } else { "allocatable" };
    let mut there: BTreeMap<String, Value> = there.into_iter().map(|mut node| (object_name(&node), node["status"][field].take())).collect();
    if used.is_empty() {
        return Err(anyhow!("metrics not available yet"));
    }
    let mut rows: Vec<(String, Usage)> = used.iter().map(|node| (object_name(node), Usage::of(&node["usage"]))).collect();
    gosort::sort(&mut rows, &|(a, x), (b, y)| x.is_before(y, given.text("sort-by"), a.cmp(b)));
    let shows_swap = given.on("show-swap");
    let mut text = String::new();
    if !given.on("no-headers") {
        let headers = ["NAME", "CPU(cores)", "CPU(%)", "MEMORY(bytes)", "MEMORY(%)", "SWAP(bytes)", "SWAP(%)"];
        text += &line(&headers[..if shows_swap { 7 } else { 5 }].iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
    }
    for (name, usage) in rows {
        let total = Usage::of(&there.remove(&name).unwrap_or_default());
        let mut cells =
            vec![name, cores(usage.cpu), percent(usage.cpu, total.cpu), mebibytes(usage.memory), percent(usage.memory, total.memory)];
        if shows_swap {
            cells.push(usage.swap.map_or_else(|| UNKNOWN.to_owned(), mebibytes));
            cells.push(usage.swap.zip(total.swap).map_or_else(|| UNKNOWN.to_owned(), |(used, total)| percent(used, total)));
        }
        text += &line(&cells);
    }
    for name in there.into_keys() {
        let mut cells = vec![name];
        cells.resize(if shows_swap { 7 } else { 5 }, UNKNOWN.to_owned());
        text += &line(&cells);
    }
    output::write(&Tabs::table().lay_out(&text));
    Ok(())
}

/// A line of the table, and what it is sorted by.
struct Pod {
    namespace: String,
    name: String,
    containers: Vec<(String, Usage)>,
    total: Usage,
}

/// The metrics API does not know the fields of pods, so a field selector is applied to the pods themselves.
async fn pod_metrics(session: &Session, path: &str, name: Option<&str>, selectors: &Selectors<'_>) -> Result<Vec<Value>> {
    let mut used = metrics(session, path, name, &Selectors { fields: "", ..*selectors }.parameters()).await?;
    if !selectors.fields.is_empty() && !used.is_empty() {
        let key = |pod: &Value| (pod["metadata"]["namespace"].to_string(), object_name(pod));
        let selected: HashSet<_> =
            objects(session, &format!("/api/v1{path}"), None, &selectors.parameters()).await?.iter().map(key).collect();
        used.retain(|pod| selected.contains(&key(pod)));
    }
    Ok(used)
}

async fn pods(call: Call) -> Result<()> {
    let (name, given, session) = (name(&call, "pod")?, &call.given, call.session().await?);
    let all_namespaces = given.on("all-namespaces");
    let root = if all_namespaces { String::new() } else { format!("/namespaces/{}", encoded(&session.namespace)) };
    let used = pod_metrics(session, &format!("{root}/pods"), name, &Selectors::of(given)).await?;
    if used.is_empty() {
        let place = if all_namespaces { String::new() } else { format!(" in {} namespace.", session.namespace) };
        let pods = objects(session, &format!("/api/v1{root}/pods"), name, &Selectors::of(given).parameters()).await?;
        if !pods.is_empty() {
            return Err(anyhow!("metrics not available yet"));
        }
        notice!("No resources found{place}");
        return Ok(());
    }
    let mut pods: Vec<Pod> = used.iter().map(read).collect();
    let by = given.text("sort-by");
    let names = |a: &Pod, b: &Pod| if all_namespaces { a.namespace.cmp(&b.namespace) } else { Ordering::Equal }.then(a.name.cmp(&b.name));
    gosort::sort(&mut pods, &|a, b| a.total.is_before(&b.total, by, names(a, b)));
    for pod in &mut pods {
        gosort::sort(&mut pod.containers, &|(a, x), (b, y)| x.is_before(y, by, a.cmp(b)));
    }
    output::write(&Tabs::table().lay_out(&pod_lines(given, &pods)));
    Ok(())
}

fn read(pod: &Value) -> Pod {
    let containers = pod["containers"].as_array().into_iter().flatten();
    let containers: Vec<(String, Usage)> =
        containers.map(|container| (container["name"].as_str().unwrap_or_default().to_owned(), Usage::of(&container["usage"]))).collect();
    let total = containers.iter().fold(Usage::default(), |total, (_, usage)| total.add(*usage));
    Pod { namespace: pod["metadata"]["namespace"].as_str().unwrap_or_default().to_owned(), name: object_name(pod), containers, total }
}

fn pod_lines(given: &Given, pods: &[Pod]) -> String {
    let (has_namespaces, has_containers, shows_swap) = (given.on("all-namespaces"), given.on("containers"), given.on("show-swap"));
    let numbers = |usage: &Usage| {
        let mut cells = vec![cores(usage.cpu), mebibytes(usage.memory)];
        if shows_swap {
            cells.push(mebibytes(usage.swap.unwrap_or_default()));
        }
        cells
    };
    let mut text = String::new();
    if !given.on("no-headers") {
        let headers =
            [("NAMESPACE", has_namespaces), ("POD", has_containers), ("NAME", true), ("CPU(cores)", true), ("MEMORY(bytes)", true)];
        let headers = headers.into_iter().chain([("SWAP(bytes)", shows_swap)]).filter(|(_, is_shown)| *is_shown);
        text += &line(&headers.map(|(name, _)| name.to_owned()).collect::<Vec<_>>());
    }
    for pod in pods {
        let mut start: Vec<String> = if has_namespaces { vec![pod.namespace.clone()] } else { Vec::new() };
        start.push(pod.name.clone());
        if has_containers {
            for (name, usage) in &pod.containers {
                text += &line(&[&start[..], std::slice::from_ref(name), &numbers(usage)].concat());
            }
        } else {
            text += &line(&[start, numbers(&pod.total)].concat());
        }
    }
    if given.on("sum") {
        let total = numbers(&pods.iter().fold(Usage::default(), |total, pod| total.add(pod.total)));
        let start = vec![String::new(); 1 + usize::from(has_namespaces) + usize::from(has_containers)];
        text += &line(&[start.clone(), vec!["________".to_owned(); total.len()]].concat());
        text += &line(&[start, total].concat());
    }
    text
}

#[cfg(test)]
mod tests {
    use client::script::Script;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn metrics_of_v1_are_filtered_by_the_fields_of_pods() {
        let group = json!({"metadata": {"name": "metrics.k8s.io"},
            "versions": [{"version": "v1", "resources": [{"resource": "pods", "responseKind": {"kind": "PodMetrics"}}]}]});
        let discovery = json!({"kind": "APIGroupDiscoveryList", "items": [group]});
        let [a, b] = ["a", "b"].map(|name| json!({"metadata": {"name": name}}));
        let script = Script::new([&discovery, &discovery, &json!({"items": [a, b]}), &json!({"items": [b]})].map(Value::to_string));
        let selectors = Selectors { labels: "", fields: "spec.nodeName=n" };
        assert_eq!(pod_metrics(&Session::scripted(&script), "/pods", None, &selectors).await.unwrap(), [b]);
        assert_eq!(script.requests()[2].trim_end_matches('?'), "GET /apis/metrics.k8s.io/v1/pods");
    }
}
