//! The CustomResourceDefinitions of the Gateway API, made from a table (definitions.yaml) that says what the API reference says in
//! fewer lines. They are installed where a cluster has none; whoever installed others keeps them.

use std::time::Duration;

use client::{Api, Client};
use codec::Codec;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::core::DynamicObject;
use serde_json::{Map, Value, json};

use super::{GROUP, resource};

const TABLE: &str = include_str!("definitions.yaml");

/// All of them, as objects.
fn definitions() -> Vec<Value> {
    let table: Value = yaml::value(TABLE).expect("the table is part of the program");
    let notation = Notation { table: &table };
    table["kinds"].as_array().into_iter().flatten().map(|kind| notation.definition(kind)).collect()
}

/// By this annotation our definitions are known again.
const APPROVAL: (&str, &str) = ("api-approved.kubernetes.io", "unapproved, written for oxikube from the API reference");

fn is_ours(definition: &CustomResourceDefinition) -> bool {
    definition.metadata.annotations.as_ref().and_then(|all| all.get(APPROVAL.0)).is_some_and(|text| text == APPROVAL.1)
}

/// Creates what is missing, unless somebody else's bundle is there already.
pub async fn ensure(client: &Client) -> kube::Result<()> {
    let api = Api::<CustomResourceDefinition>::all(client.clone());
    if api.get_opt(&format!("gateways.{GROUP}")).await?.is_some_and(|definition| !is_ours(&definition)) {
        return Ok(());
    }
    for value in definitions() {
        let definition = CustomResourceDefinition::decode_value(&value).map_err(kube::Error::SerdeError)?;
        let name = definition.metadata.name.as_deref().unwrap_or_default();
        let written = match api.get_opt(name).await? {
            None => api.create(&PostParams::default(), &definition).await,
            // Those up to 0.3.0 lack `v1beta1`, which other controllers watch, and the Gateway's `spec.tls`.
            Some(old) if is_ours(&old) && old.spec.versions.len() < definition.spec.versions.len() => {
                let patch = json!({"metadata": {"resourceVersion": old.metadata.resource_version}, "spec": value["spec"]});
                api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await
            }
            Some(_) => continue,
        };
        match written {
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            outcome => drop(outcome?),
        }
    }
    // They are served a moment later; who asks before that has to wait for longer.
    let kinds =
        ["GatewayClass", "Gateway", "HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute", "UDPRoute", "BackendTLSPolicy", "ReferenceGrant"];
    for api in kinds.map(|kind| Api::<DynamicObject>::all_with(client.clone(), &resource(kind))) {
        let one = ListParams::default().limit(1);
        let mut looks = 0..500;
        while looks.next().is_some() && matches!(api.list(&one).await, Err(kube::Error::Api(status)) if status.code == 404) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    Ok(())
}

struct Notation<'a> {
    table: &'a Value,
}

impl Notation<'_> {
    fn definition(&self, kind: &Value) -> Value {
        let (name, plural) = (kind["kind"].as_str().unwrap_or_default(), kind["plural"].as_str().unwrap_or_default());
        let has_status = !kind["status"].is_null();
        let mut fields = json!({"apiVersion": {"type": "string"}, "kind": {"type": "string"}, "metadata": {"type": "object"}});
        fields["spec"] = self.schema(&kind["spec"]);
        if has_status {
            fields["status"] = self.schema(&kind["status"]);
        }
        let columns = kind["columns"].as_object().into_iter().flatten().map(|(title, path)| {
            let type_ = if title == "Age" { "date" } else { "string" };
            json!({"name": title, "type": type_, "jsonPath": path})
        });
        let columns: Vec<Value> = columns.collect();
        let versions = kind["versions"].as_array().into_iter().flatten().enumerate().map(|(at, version)| {
            let mut version = json!({
                "name": version, "served": true, "storage": at == 0, "additionalPrinterColumns": columns,
                "schema": {"openAPIV3Schema": {"type": "object", "required": ["spec"], "properties": fields}},
            });
            if has_status {
                version["subresources"] = json!({"status": {}});
            }
            version
        });
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.{GROUP}"), "annotations": {
                APPROVAL.0: APPROVAL.1,
                "gateway.networking.k8s.io/bundle-version": self.table["version"],
                "gateway.networking.k8s.io/channel": "standard",
            }},
            "spec": {
                "group": GROUP, "scope": kind["scope"], "versions": versions.collect::<Vec<_>>(),
                "names": {"kind": name, "listKind": format!("{name}List"), "plural": plural, "singular": name.to_lowercase(),
                    "shortNames": kind["short"], "categories": ["gateway-api"]},
            },
        })
    }

    fn schema(&self, node: &Value) -> Value {
        match node {
            Value::String(text) => {
                let (name, default) = text.split_once(" = ").map_or((text.as_str(), None), |(name, default)| (name, Some(default)));
                let leaf = &self.table["leaves"][name];
                let mut schema = if leaf.is_null() { self.schema(&self.table["types"][name]) } else { leaf.clone() };
                if let Some(default) = default {
                    let default = default.trim_matches('\'');
                    schema["default"] = default.parse::<i64>().map_or_else(|_| default.into(), Value::from);
                }
                schema
            }
            Value::Array(parts) => self.list(&parts[0], &parts[1]),
            Value::Object(fields) => self.object(fields),
            _ => Value::Null,
        }
    }

    fn list(&self, item: &Value, more: &Value) -> Value {
        let mut schema = json!({"type": "array", "items": self.schema(item)});
        for (name, keyword) in [("max", "maxItems"), ("min", "minItems"), ("default", "default")] {
            if let Some(value) = more.get(name) {
                schema[keyword] = value.clone();
            }
        }
        let kind = if more.get("by").is_some() {
            "map"
        } else if more.get("set").is_some() {
            "set"
        } else {
            "atomic"
        };
        schema["x-kubernetes-list-type"] = kind.into();
        if let Some(key) = more.get("by") {
            schema["x-kubernetes-list-map-keys"] = json!([key]);
        }
        rules(&mut schema, more);
        schema
    }

    fn object(&self, fields: &Map<String, Value>) -> Value {
        if let Some(leaf) = fields.get("$leaf") {
            return leaf.clone();
        }
        let mut schema = json!({"type": "object"});
        let (mut properties, mut required) = (Map::new(), Vec::new());
        for (name, node) in fields.iter().filter(|(name, _)| *name != "$") {
            let plain = name.trim_end_matches('!');
            if plain != name {
                required.push(plain);
            }
            properties.insert(plain.to_owned(), self.schema(node));
        }
        schema["properties"] = properties.into();
        if !required.is_empty() {
            schema["required"] = json!(required);
        }
        if let Some(more) = fields.get("$") {
            if let Some(default) = more.get("default") {
                schema["default"] = default.clone();
            }
            rules(&mut schema, more);
        }
        schema
    }
}

fn rules(schema: &mut Value, more: &Value) {
    let rules = more["rules"].as_object().into_iter().flatten().map(|(message, rule)| json!({"message": message, "rule": rule}));
    let rules: Vec<Value> = rules.collect();
    if !rules.is_empty() {
        schema["x-kubernetes-validations"] = rules.into();
    }
}
