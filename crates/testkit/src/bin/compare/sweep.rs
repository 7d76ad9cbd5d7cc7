//! Sets each field of upstream's OpenAPI schemas to unusual values, one at a time. This finds the rules and defaults that nobody wrote a test for.

use std::collections::HashSet;

use anyhow::Result;
use serde_json::{Value, json};

use crate::builtin::Resource;
use crate::{Comparison, fixtures, items, text};

struct Walk<'a> {
    definitions: &'a Value,
    /// A shared type, such as PodSpec, is swept under the first kind that has it.
    visited: HashSet<&'a str>,
    changes: Vec<(String, Value)>,
}

pub fn run(comparison: &mut Comparison, resources: &[Resource]) -> Result<()> {
    let document = comparison.upstream.get("/openapi/v2")?;
    let definitions = &document["body"]["definitions"];
    let mut walk = Walk { definitions, visited: HashSet::new(), changes: Vec::new() };
    for resource in resources.iter().filter(|resource| resource.name != "v1/Binding") {
        if let Some(schema) = resource.schema(definitions) {
            walk.properties("", schema);
        }
        for (path, value) in walk.changes.drain(..) {
            let (name, mut object) = (format!("sweep {} {path}: {value}", resource.name), resource.fixture.clone());
            if object["kind"] == "PersistentVolume" {
                // A second volume source would not be validated.
                fixtures::put(&mut object, "spec.hostPath", Value::Null);
            }
            fixtures::put(&mut object, &path, value);
            comparison.case(&name, |server| resource.dry_run(server, &object))?;
        }
    }
    Ok(())
}

impl<'a> Walk<'a> {
    fn properties(&mut self, prefix: &str, schema: &'a Value) {
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            if !(prefix.is_empty() && matches!(name.as_str(), "apiVersion" | "kind" | "status")) {
                self.field(&format!("{prefix}{name}"), property);
            }
        }
    }

    fn field(&mut self, path: &str, schema: &'a Value) {
        let type_name = text(&schema["$ref"]).trim_start_matches("#/definitions/");
        let schema = self.definitions.get(type_name).unwrap_or(schema);
        let values = match (text(&schema["type"]), text(&schema["format"])) {
            ("array", _) => return self.field(&format!("{path}.0"), &schema["items"]),
            ("object", _) if schema.get("additionalProperties").is_some() => json!([{"Bad key": "-1"}]),
            ("object", _) => json!([{}]),
            ("integer", _) | (_, "int-or-string") => json!([-1, 0]),
            ("number", _) => json!([1]),
            ("boolean", _) => json!([true]),
            ("string", _) if type_name.ends_with("Quantity") => json!(["-1"]),
            ("string", "") => json!(["Bad/../value", ""]),
            _ => return,
        };
        self.changes.extend(items(&values).iter().map(|value| (path.to_owned(), value.clone())));
        if self.visited.insert(type_name) {
            self.properties(&format!("{path}."), schema);
        }
    }
}
