//! Merge keys and scopes, from the built-in kinds or from the document that `openapi` names.

use anyhow::{Result, ensure};
use kinds::facts::ListType;
use serde::Deserialize;
use serde_json::Value;

use super::loader::Loader;
use super::resource::{Gvk, string};
use crate::patches::schema_named;

const GVK: &str = "x-kubernetes-group-version-kind";
/// The only value of `openapi.version` that kustomize accepts.
const BUILT_IN_VERSION: &str = "v1.21.2";
/// Ends a cycle of `$ref`.
const MAX_REFERENCES: usize = 32;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Source {
    path: Option<String>,
    version: Option<String>,
}

#[derive(Default)]
pub struct OpenApi {
    /// Null until a kustomization sets it.
    document: Value,
}

impl OpenApi {
    pub fn load(&mut self, source: &Source, loader: &Loader<'_>) -> Result<()> {
        if !self.document.is_null() {
            return Ok(());
        }
        if let Some(path) = &source.path {
            ensure!(source.version.is_none(), "builtin version and custom schema provided, cannot use both");
            self.document = loader.value(path)?;
            ensure!(self.document.is_object(), "{path} is not an OpenAPI v2 document");
        } else if let Some(version) = &source.version {
            ensure!(version == BUILT_IN_VERSION, "the specified OpenAPI version is not built in");
            self.document = serde_json::json!({});
        }
        Ok(())
    }

    pub fn is_cluster_scoped(&self, gvk: Gvk<'_>) -> bool {
        let mut paths = self.section("paths").filter(|(_, item)| is_kind(&item["get"][GVK], gvk)).peekable();
        paths.peek().is_some() && paths.all(|(path, _)| !path.contains("namespaces/{namespace}"))
    }

    pub fn schema(&self, gvk: Gvk<'_>) -> Schema<'_> {
        let defines = |node: &Value| node[GVK].as_array().is_some_and(|kinds| kinds.iter().any(|kind| is_kind(kind, gvk)));
        match self.section("definitions").find(|(_, node)| defines(node)) {
            Some((_, node)) => Schema::Custom { document: &self.document, node },
            None => Schema::built_in(schema_named(gvk.group, gvk.version, gvk.kind)),
        }
    }

    fn section(&self, name: &str) -> impl Iterator<Item = (&String, &Value)> {
        self.document[name].as_object().into_iter().flatten()
    }
}

fn is_kind(extension: &Value, gvk: Gvk<'_>) -> bool {
    extension["kind"] == gvk.kind && string(&extension["group"]) == gvk.group && extension["version"] == gvk.version
}

#[derive(Clone, Copy)]
pub enum Schema<'a> {
    Unknown,
    BuiltIn(kinds::schema::Schema<'static>),
    Custom { document: &'a Value, node: &'a Value },
}

impl<'a> Schema<'a> {
    fn built_in(name: Option<&str>) -> Self {
        name.and_then(kinds::schema::Schema::of).map_or(Self::Unknown, Self::BuiltIn)
    }

    fn resolve(document: &'a Value, mut node: &'a Value) -> Self {
        for _ in 0..MAX_REFERENCES {
            let Some(name) = string(&node["$ref"]).strip_prefix("#/definitions/") else { break };
            match document["definitions"].get(name) {
                Some(target) => node = target,
                None => return Self::built_in(Some(name)),
            }
        }
        if node.is_object() { Self::Custom { document, node } } else { Self::Unknown }
    }

    pub fn field(self, name: &str) -> Self {
        match self {
            Self::Unknown => self,
            Self::BuiltIn(schema) => schema.child(name).map_or(Self::Unknown, |(child, _)| Self::BuiltIn(child)),
            Self::Custom { document, node } => {
                Self::resolve(document, node["properties"].get(name).unwrap_or(&node["additionalProperties"]))
            }
        }
    }

    pub fn item(self) -> Self {
        match self {
            Self::Unknown => self,
            Self::BuiltIn(schema) => Self::BuiltIn(schema.item()),
            Self::Custom { document, node } => Self::resolve(document, &node["items"]),
        }
    }

    /// The keys of a list that patches merge into; empty for a set of scalars. `None` if patches replace the list.
    pub fn merge_keys(self) -> Option<Vec<&'a str>> {
        match self {
            Self::BuiltIn(kinds::schema::Schema::Built { field: Some(field), .. }) if field.strategy.merge => Some(match &field.list {
                ListType::Map(keys) => keys.to_vec(),
                _ => field.merge_key.into_iter().collect(),
            }),
            Self::Custom { node, .. } if string(&node["x-kubernetes-patch-strategy"]).split(',').any(|strategy| strategy == "merge") => {
                let single = std::slice::from_ref(&node["x-kubernetes-patch-merge-key"]);
                Some(node["x-kubernetes-list-map-keys"].as_array().map_or(single, Vec::as_slice).iter().filter_map(Value::as_str).collect())
            }
            _ => None,
        }
    }
}
