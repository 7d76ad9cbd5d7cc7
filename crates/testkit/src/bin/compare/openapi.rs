//! Compares `/version` and the OpenAPI documents, schema by schema and path by path. Descriptions are left out.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::{Value, json};

use crate::normalize::index_by;
use crate::{Comparison, items, text};

pub fn run(comparison: &mut Comparison) -> Result<()> {
    comparison.case("openapi /version", |server| server.get("/version"))?;
    document(comparison, "v2", "/definitions")?;
    let [ours, upstream] = both(comparison, "v3")?;
    for path in keys(&ours["paths"], &upstream["paths"]) {
        match [&ours, &upstream].map(|index| index["paths"].get(path).is_some()) {
            [true, true] => document(comparison, &format!("v3/{path}"), "/components/schemas")?,
            [ours, upstream] => {
                let has_resources = matches!(path.split('/').collect::<Vec<_>>()[..], ["api", _] | ["apis", _, _]);
                let case = format!("openapi v3 document {} resources {path}", if has_resources { "with" } else { "without" });
                comparison.report.add(&case, &json!(ours), &json!(upstream));
            }
        }
    }
    Ok(())
}

fn both(comparison: &Comparison, name: &str) -> Result<[Value; 2]> {
    let path = format!("/openapi/{name}");
    Ok([comparison.ours.get(&path)?["body"].take(), comparison.upstream.get(&path)?["body"].take()])
}

fn keys<'v>(one: &'v Value, other: &'v Value) -> BTreeSet<&'v String> {
    [one, other].into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys()).collect()
}

fn document(comparison: &mut Comparison, name: &str, schemas: &str) -> Result<()> {
    let mut documents = both(comparison, name)?;
    for document in &mut documents {
        let shared = document["parameters"].take();
        document["paths"].as_object_mut().into_iter().flat_map(|paths| paths.values_mut()).for_each(inherit_parameters);
        normalize(document, &shared);
    }
    for (part, pointer) in [("schema", schemas), ("path", "/paths")] {
        let [ours, upstream] = documents.each_ref().map(|document| document.pointer(pointer).unwrap_or(&Value::Null));
        for key in keys(ours, upstream) {
            let case = format!("openapi {name} {part} {key}");
            match [ours.get(key), upstream.get(key)] {
                [Some(ours), Some(upstream)] => comparison.report.add(&case, ours, upstream),
                [ours, upstream] => comparison.report.add(&case, &json!(ours.is_some()), &json!(upstream.is_some())),
            };
        }
    }
    Ok(())
}

/// Resolves shared parameters, and turns the lists whose order means nothing into maps.
fn normalize(value: &mut Value, shared: &Value) {
    if let Some(name) = text(&value["$ref"]).strip_prefix("#/parameters/") {
        *value = shared[name].clone();
    }
    value.as_array_mut().into_iter().flatten().for_each(|item| normalize(item, shared));
    let Some(fields) = value.as_object_mut() else { return };
    // A wrapper that only lets a reference have a description or a default.
    if let Some(Value::Array(all)) = fields.get("allOf")
        && let [Value::Object(reference)] = &all.clone()[..]
    {
        fields.remove("allOf");
        fields.extend(reference.clone());
    }
    fields.retain(|name, value| name != "description" || !value.is_string());
    for (name, value) in fields {
        normalize(value, shared);
        match name.as_str() {
            "parameters" => index_by(value, |parameter| format!("{}:{}", text(&parameter["in"]), text(&parameter["name"]))),
            "required" | "enum" | "consumes" | "produces" => index_by(value, |item| text(item).to_owned()),
            "x-kubernetes-group-version-kind" => index_by(value, |kind| format!("{}/{}", text(&kind["group"]), text(&kind["version"]))),
            _ => {}
        }
    }
}

/// A path's parameters apply to each of its operations, so it does not matter where one is listed.
fn inherit_parameters(path: &mut Value) {
    let Some(operations) = path.as_object_mut() else { return };
    let common = operations.remove("parameters").unwrap_or_default();
    for operation in operations.values_mut() {
        operation["parameters"] = [items(&common), items(&operation["parameters"])].concat().into();
    }
}
