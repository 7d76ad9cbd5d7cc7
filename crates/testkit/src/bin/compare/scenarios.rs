//! Runs the request sequences in `compare/scenarios`.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Comparison;
use crate::servers::Server;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Step {
    /// `METHOD PATH`. The method `WAIT` polls until a GET succeeds.
    request: String,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    body: Value,
    /// Repeats the step with `$ITEM` replaced by each value.
    #[serde(default)]
    each: Vec<Value>,
    /// A JSON pointer into the response: only that and the status code are compared.
    only: Option<String>,
}

pub fn run(comparison: &mut Comparison, name: &str, source: &str) -> Result<()> {
    let steps: Vec<Step> = serde_json::from_value(yaml::value(source)?).with_context(|| format!("scenario {name}"))?;
    for step in steps {
        if step.each.is_empty() {
            comparison.case(&format!("{name} {}", step.request), |server| step.send(server, &Value::Null))?;
        }
        for item in &step.each {
            comparison.case(&format!("{name} {item}"), |server| step.send(server, item))?;
        }
    }
    Ok(())
}

impl Step {
    fn send(&self, server: &Server, item: &Value) -> Result<Value> {
        let request = self.request.replace("$ITEM", crate::text(item));
        let (method, path) = request.split_once(' ').context("a request is METHOD PATH")?;
        let headers = self.headers.iter().map(|(name, value)| (name.as_str(), if value == "$ITEM" { crate::text(item) } else { value }));
        let body = serde_json::from_str(&self.body.to_string().replace("\"$ITEM\"", &item.to_string()))?;
        let response =
            if method == "WAIT" { server.wait_for(path, 200)? } else { server.send(method, path, &headers.collect::<Vec<_>>(), &body)? };
        Ok(match &self.only {
            Some(pointer) => json!({"code": response["code"], "only": response.pointer(pointer)}),
            None => response,
        })
    }
}
