//! The fields of a kustomization file.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow, ensure};
use serde::Deserialize;
use serde_json::Value;

use super::config::FieldSpec;
use super::provenance::BuildMetadata;
use super::vars::Var;
use super::{helm, schema};
use crate::parse;

/// Deprecated fields and their successors, in the order of upstream's warnings.
const DEPRECATED: &[(&str, &str)] = &[
    ("bases", "resources"),
    ("commonLabels", "labels"),
    ("imageTags", "images"),
    ("patchesJson6902", "patches"),
    ("patchesStrategicMerge", "patches"),
    ("vars", "replacements"),
];

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Kustomization {
    #[serde(rename = "apiVersion")]
    _api_version: String,
    pub kind: String,
    #[serde(rename = "metadata")]
    _metadata: Value,
    pub resources: Vec<String>,
    pub bases: Vec<String>,
    pub components: Vec<String>,
    pub namespace: String,
    pub name_prefix: String,
    pub name_suffix: String,
    pub labels: Vec<Labels>,
    pub common_labels: BTreeMap<String, String>,
    pub common_annotations: BTreeMap<String, String>,
    pub images: Vec<Image>,
    pub replicas: Vec<Replicas>,
    pub config_map_generator: Vec<Generator>,
    pub secret_generator: Vec<Generator>,
    pub generator_options: GeneratorOptions,
    pub patches: Vec<Patch>,
    pub patches_strategic_merge: Vec<String>,
    pub patches_json6902: Vec<Patch>,
    pub replacements: Vec<Replacement>,
    pub sort_options: SortOptions,
    pub image_tags: Vec<Image>,
    pub vars: Vec<Var>,
    pub configurations: Vec<String>,
    pub crds: Vec<String>,
    pub openapi: schema::Source,
    pub generators: Vec<String>,
    pub transformers: Vec<String>,
    pub validators: Vec<String>,
    pub helm_globals: helm::Globals,
    pub helm_charts: Vec<helm::Chart>,
    pub helm_chart_inflation_generator: Vec<helm::LegacyChart>,
    pub build_metadata: Vec<BuildMetadata>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Labels {
    pub pairs: BTreeMap<String, String>,
    pub include_selectors: bool,
    pub include_templates: bool,
    pub fields: Vec<FieldSpec>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Image {
    pub name: String,
    pub new_name: String,
    pub new_tag: String,
    pub tag_suffix: String,
    pub digest: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Replicas {
    pub name: String,
    pub count: i64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Generator {
    pub name: String,
    pub namespace: String,
    pub behavior: String,
    pub literals: Vec<String>,
    pub files: Vec<String>,
    pub envs: Vec<String>,
    pub env: String,
    /// Of secrets.
    #[serde(rename = "type")]
    pub kind: String,
    pub options: GeneratorOptions,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct GeneratorOptions {
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub disable_name_suffix_hash: bool,
    pub immutable: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Patch {
    pub path: String,
    #[serde(alias = "jsonOp")]
    pub patch: String,
    pub target: Option<Selector>,
    pub options: PatchOptions,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct PatchOptions {
    pub allow_name_change: bool,
    pub allow_kind_change: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Selector {
    pub group: String,
    pub version: String,
    pub kind: String,
    pub name: String,
    pub namespace: String,
    pub label_selector: String,
    pub annotation_selector: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Replacement {
    /// A file with more of them.
    pub path: String,
    pub source: Option<Source>,
    pub source_value: Option<String>,
    pub targets: Vec<Target>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Source {
    pub group: String,
    pub version: String,
    pub kind: String,
    pub name: String,
    pub namespace: String,
    pub field_path: String,
    pub options: FieldOptions,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Target {
    pub select: Option<Selector>,
    pub reject: Vec<Selector>,
    pub field_paths: Vec<String>,
    pub options: FieldOptions,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FieldOptions {
    pub delimiter: String,
    pub index: i64,
    pub create: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct SortOptions {
    pub order: Order,
    pub legacy_sort_options: Option<LegacySort>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct LegacySort {
    pub order_first: Vec<String>,
    pub order_last: Vec<String>,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Order {
    #[default]
    Legacy,
    Fifo,
}

/// Parses a kustomization file, and warns about deprecated fields.
pub fn read(text: &[u8]) -> Result<Kustomization> {
    let value = parse::one(text).map_err(|error| anyhow!("invalid Kustomization: {error}"))?;
    for (name, successor) in DEPRECATED.iter().filter(|(name, _)| !value[*name].is_null()) {
        let caveat = if *name == "vars" { "[EXPERIMENTAL] " } else { "" };
        notice!(
            "# Warning: '{name}' is deprecated. Please use '{successor}' instead. {caveat}Run 'kustomize edit fix' to update your Kustomization automatically."
        );
    }
    // Upstream refuses an unquoted `yes` or `n` where it needs a string, but earlier releases accepted it.
    let as_strings = || yaml::ignoring_case(&parse::documents(text, yaml::Dialect::Kustomize).first()?.as_ref().ok()?.value).ok();
    let parsed = yaml::ignoring_case::<Option<Kustomization>>(&value).or_else(|fault| as_strings().ok_or(fault));
    let parsed = parsed.map_err(|fault| match fault.unknown_field() {
        Some(name) => anyhow!("invalid Kustomization: json: unknown field {name:?}"),
        None => anyhow!("invalid Kustomization: {fault}"),
    });
    let mut file = parsed?.unwrap_or_default();
    ensure!(matches!(file.kind.as_str(), "" | "Kustomization" | "Component"), "kind should be Kustomization or Component");
    file.resources.append(&mut file.bases);
    file.images.append(&mut file.image_tags);
    file.helm_charts.extend(file.helm_chart_inflation_generator.drain(..).map(|legacy| legacy.upgrade(&mut file.helm_globals)));
    Ok(file)
}
