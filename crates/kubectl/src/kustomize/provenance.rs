//! `buildMetadata`: records where each resource came from and which transformers ran on it.

use std::path::PathBuf;

use anyhow::Result;
use serde::Deserialize;
use serde_json::{Value, json};

use super::config::FieldSpec;
use super::resource::{Resource, restore};
use super::{VERSION, loader, transforms};
use crate::output;
use crate::sanitize::redact_url;

const ORIGIN: &str = "config.kubernetes.io/origin";
const TRANSFORMATIONS: &str = "alpha.config.kubernetes.io/transformations";

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum BuildMetadata {
    OriginAnnotations,
    TransformerAnnotations,
    ManagedByLabel,
}

#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// Relative to the repository, or else to the outermost kustomization.
    path: PathBuf,
    pub repo: String,
    reference: String,
    /// The plugin that the file configures; null if the file contains the resource itself.
    plugin: Value,
}

impl Origin {
    pub fn in_repository(repo: String, reference: String) -> Self {
        Self { repo, reference, ..Self::default() }
    }

    pub fn of_plugin(plugin: &Resource) -> Self {
        let mut origin = plugin.origin.configures(plugin.id().gvk.kind);
        ["name", "namespace"].iter().for_each(|field| restore(&mut origin.plugin, field, &plugin.object["metadata"][field]));
        origin
    }

    pub fn join(&self, entry: &str) -> Self {
        if loader::is_url(entry) {
            return Self { path: redact_url(entry).into(), ..Self::default() };
        }
        Self { path: loader::clean(&self.path.join(entry)), ..self.clone() }
    }

    pub fn configures(&self, kind: &str) -> Self {
        Self { plugin: json!({"apiVersion": "builtin", "kind": kind}), ..self.clone() }
    }

    fn to_yaml(&self) -> String {
        let path = json!(self.path.to_string_lossy());
        let (path, configured_in) = if self.plugin.is_null() { (path, Value::Null) } else { (Value::Null, path) };
        let fields = [
            ("path", path),
            ("repo", json!(self.repo)),
            ("ref", json!(self.reference)),
            ("configuredIn", configured_in),
            ("configuredBy", self.plugin.clone()),
        ];
        let set = fields.into_iter().filter(|(_, value)| !value.is_null() && value != "");
        set.map(|(name, value)| output::yaml::text(&json!({name: value}))).collect()
    }
}

pub fn annotate(resource: &mut Resource, options: &[BuildMetadata]) -> Result<()> {
    if let Some(Value::Object(annotations)) = resource.object.pointer_mut("/metadata/annotations") {
        annotations.retain(|key, _| key != ORIGIN && key != TRANSFORMATIONS);
    }
    let item = |origin: &Origin| format!("- {}\n", origin.to_yaml().trim_end().replace('\n', "\n  "));
    for option in options {
        let (map, key, value) = match option {
            BuildMetadata::OriginAnnotations => ("annotations", ORIGIN, resource.origin.to_yaml()),
            BuildMetadata::TransformerAnnotations => ("annotations", TRANSFORMATIONS, resource.transformations.iter().map(item).collect()),
            BuildMetadata::ManagedByLabel => ("labels", "app.kubernetes.io/managed-by", format!("kustomize-{VERSION}")),
        };
        if !value.is_empty() {
            transforms::entries(resource, &[(key.to_owned(), value)].into(), &[FieldSpec::everywhere(&format!("metadata/{map}"))])?;
        }
    }
    Ok(())
}
