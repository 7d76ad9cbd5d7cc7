//! The objects of the metrics API in the shapes that clients ask for (pkg/api of kubernetes-sigs/metrics-server).

use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{Node, Pod};
use api::quantity::{self, Amount, Format};
use api::{Quantity, StatusError};
use serde_json::{Value, json};

use super::points::Used;
use super::{GROUP, Usage};
use crate::cache::Entry;
use crate::pipeline::Call;
use crate::transport::negotiate::{Include, Shape};

/// A node or a pod with what it uses.
struct Metrics {
    metadata: Value,
    /// By container; a node has one entry without a name.
    used: Vec<(String, Used)>,
}

/// The body of the answer to a GET or LIST.
pub async fn answer(call: &Call, is_selected: impl Fn(&Entry) -> bool) -> Result<Value, StatusError> {
    Usage::ready(&call.core).await;
    let (objects, usage) = (&call.core.objects, &call.core.usage);
    let is_of_nodes = call.info().resource == "nodes";
    let found: Vec<Arc<Entry>> =
        if is_of_nodes { objects.entries::<Node>(None, is_selected) } else { objects.entries::<Pod>(call.namespace(), is_selected) };
    let used = |entry: &Entry| -> Option<Vec<(String, Used)>> {
        if is_of_nodes {
            return Some(vec![(String::new(), usage.node(entry.name())?)]);
        }
        if entry.field("status.phase") != Some("Running") {
            return None;
        }
        usage.pod(entry.field("spec.nodeName")?, &(entry.namespace()?.to_owned(), entry.name().to_owned()))
    };
    let items = found.iter().filter_map(|entry| Some(Metrics { metadata: metadata(entry), used: used(entry)? }));
    let items: Vec<Metrics> = items.collect();
    let Some(name) = &call.path.name else { return Ok(list(call, &items)) };
    match (items.first(), found.is_empty()) {
        (Some(item), _) => Ok(one(call, item)),
        (None, true) => Err(StatusError::not_found("", call.info().resource, name)),
        (None, false) if is_of_nodes => Err(StatusError::not_found(GROUP, "nodemetrics", name)),
        (None, false) => Err(StatusError::not_found(GROUP, "podmetrics", &format!("{}/{name}", call.namespace().unwrap_or_default()))),
    }
}

fn metadata(entry: &Entry) -> Value {
    let mut metadata = json!({"name": entry.name(), "creationTimestamp": crate::definitions::now()});
    if let Some(namespace) = entry.namespace() {
        metadata["namespace"] = namespace.into();
    }
    for (key, value) in entry.labels() {
        metadata["labels"][key] = value.into();
    }
    metadata
}

fn one(call: &Call, item: &Metrics) -> Value {
    match call.view.shape {
        Shape::Object => item.object(Some(call)),
        Shape::Metadata => item.partial(),
        Shape::Table(include) => table(std::slice::from_ref(item), include),
    }
}

fn list(call: &Call, items: &[Metrics]) -> Value {
    let (api_version, kind, items): (&str, String, Vec<Value>) = match call.view.shape {
        Shape::Object => {
            (&call.resource.api_version, format!("{}List", call.info().kind), items.iter().map(|item| item.object(None)).collect())
        }
        Shape::Metadata => ("meta.k8s.io/v1", "PartialObjectMetadataList".into(), items.iter().map(Metrics::partial).collect()),
        Shape::Table(include) => return table(items, include),
    };
    json!({"kind": kind, "apiVersion": api_version, "metadata": {}, "items": items})
}

/// The columns are the resources that are measured.
fn table(items: &[Metrics], include: Include) -> Value {
    let column = |name: &str, format: &str, description: &str| json!({"name": name, "type": "string", "format": format, "description": description, "priority": 0});
    let columns = [
        column("Name", "name", "Name of the resource"),
        column("cpu", "quantity", ""),
        column("memory", "quantity", ""),
        column("Window", "duration", ""),
    ];
    let row = |item: &Metrics| {
        let total = item
            .used
            .iter()
            .fold((0_u64, 0_u64), |(cores, memory), (_, used)| (cores.saturating_add(used.nano_cores), memory.saturating_add(used.memory)));
        let mut row = json!({"cells": [item.metadata["name"], cpu(total.0), memory(total.1), window(item.span().1)]});
        match include {
            Include::None => {}
            Include::Metadata => row["object"] = item.partial(),
            Include::Object => row["object"] = item.object(None),
        }
        row
    };
    let rows: Vec<Value> = items.iter().map(row).collect();
    json!({"kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": {}, "columnDefinitions": columns, "rows": rows})
}

impl Metrics {
    /// The end and the length of the span of time, in milliseconds: of the container that was looked at first.
    fn span(&self) -> (i64, i64) {
        let first = self.used.iter().map(|(_, used)| used).min_by_key(|used| used.at_ms);
        first.map_or((0, 0), |used| (used.at_ms, used.window_ms))
    }

    /// `call`: for an object that stands alone and must say what it is.
    fn object(&self, call: Option<&Call>) -> Value {
        let (at_ms, window_ms) = self.span();
        let at = jiff::Timestamp::from_second(at_ms.div_euclid(1000)).unwrap_or_default();
        let mut object = json!({"metadata": self.metadata, "timestamp": api::meta::v1::Time(at), "window": window(window_ms)});
        let usage = |used: &Used| json!({"cpu": cpu(used.nano_cores), "memory": memory(used.memory)});
        match &self.used[..] {
            [(name, used)] if name.is_empty() => object["usage"] = usage(used),
            containers => {
                object["containers"] = containers.iter().map(|(name, used)| json!({"name": name, "usage": usage(used)})).collect()
            }
        }
        if let Some(call) = call {
            object["kind"] = call.info().kind.into();
            object["apiVersion"] = call.resource.api_version.as_str().into();
        }
        object
    }

    fn partial(&self) -> Value {
        json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": self.metadata})
    }
}

fn cpu(nano_cores: u64) -> Quantity {
    quantity::parse(&format!("{nano_cores}n")).unwrap_or_default().to_quantity()
}

fn memory(bytes: u64) -> Quantity {
    Amount::from_int(i64::try_from(bytes).unwrap_or(i64::MAX), Format::BinarySi).to_quantity()
}

fn window(ms: i64) -> String {
    base::duration::format(Duration::from_millis(u64::try_from(ms).unwrap_or(0)))
}
