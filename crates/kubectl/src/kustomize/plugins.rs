//! The built-in transformers, configured by the fields of a kustomization or by objects listed in `transformers`.

use std::collections::BTreeMap;
use std::mem::take;

use anyhow::{Result, bail};
use serde::Deserialize;

use super::config::{self, Config, FieldSpec};
use super::fields::{Image, Kustomization, Labels, Patch, Replacement, Replicas};
use super::loader::{self, Loader};
use super::patching::{self, Renames};
use super::replacements;
use super::resource::Resource;
use super::schema::OpenApi;
use super::transforms::{self, NamespaceOptions, ValueAdd};

pub enum Transformer {
    Patches(Vec<Patch>, Renames),
    Namespace(String, NamespaceOptions, Vec<FieldSpec>),
    Affixes {
        prefix: String,
        suffix: String,
        specs: Vec<FieldSpec>,
    },
    /// Labels or annotations.
    Entries(BTreeMap<String, String>, Vec<FieldSpec>),
    Replicas(Replicas, Vec<FieldSpec>),
    Image(Image, Vec<FieldSpec>),
    Replacements(Vec<Replacement>),
    ValueAdd(ValueAdd),
    Hash,
}

/// The fields of the plugins that have no type of their own.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Settings {
    field_specs: Vec<FieldSpec>,
    prefix: String,
    suffix: String,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
    replica: Replicas,
    image_tag: Image,
    replacements: Vec<Replacement>,
    paths: Vec<String>,
    patches: Option<String>,
}

impl Transformer {
    pub fn from_plugin(plugin: &Resource) -> Result<Self> {
        let settings: Settings = plugin.settings()?;
        let Settings { field_specs: specs, prefix, suffix, .. } = settings;
        Ok(match plugin.id().gvk.kind.strip_suffix("Transformer").unwrap_or_default() {
            "Patch" => Self::Patches(vec![plugin.settings()?], Renames::Tracked),
            "PatchJson6902" => Self::Patches(vec![plugin.settings()?], Renames::Untracked),
            "PatchStrategicMerge" if settings.paths.is_empty() && settings.patches.is_none() => bail!("paths or patches is required"),
            "PatchStrategicMerge" => Self::strategic_merge(settings.paths.into_iter().chain(settings.patches).collect()),
            "Namespace" => Self::Namespace(plugin.id().namespace.to_owned(), plugin.settings()?, specs),
            "Prefix" | "Suffix" | "PrefixSuffix" if specs.is_empty() => bail!("fieldSpecs is required"),
            "Prefix" => Self::Affixes { prefix, suffix: String::new(), specs },
            "Suffix" => Self::Affixes { prefix: String::new(), suffix, specs },
            "PrefixSuffix" => Self::Affixes { prefix, suffix, specs },
            "Label" => Self::Entries(settings.labels, specs),
            "Annotations" => Self::Entries(settings.annotations, specs),
            "ReplicaCount" => Self::Replicas(settings.replica, specs),
            "ImageTag" => Self::Image(settings.image_tag, specs),
            "Replacement" => Self::Replacements(settings.replacements),
            "ValueAdd" => Self::ValueAdd(plugin.settings()?),
            "Hash" => Self::Hash,
            _ => bail!("unsupported builtin transformer"),
        })
    }

    fn strategic_merge(entries: Vec<String>) -> Self {
        let patch = |entry: String| {
            if loader::is_inline(&entry) { Patch { patch: entry, ..Patch::default() } } else { Patch { path: entry, ..Patch::default() } }
        };
        Self::Patches(entries.into_iter().filter(|entry| !entry.is_empty()).map(patch).collect(), Renames::Untracked)
    }

    fn labels(Labels { pairs, mut fields, include_selectors, include_templates }: Labels, config: &Config) -> Result<Self> {
        config::extend(&mut fields, &config.labels)?;
        match (include_selectors, include_templates) {
            (true, _) => config::extend(&mut fields, &config.common_labels)?,
            (_, true) => config::extend(&mut fields, &config.template_labels)?,
            _ => config::extend(&mut fields, &[FieldSpec::everywhere("metadata/labels")])?,
        }
        Ok(Self::Entries(pairs, fields))
    }

    pub fn run(&self, resources: &mut Vec<Resource>, loader: &Loader<'_>, openapi: &OpenApi) -> Result<()> {
        match self {
            Self::Patches(patches, renames) => {
                patches.iter().try_for_each(|patch| patching::apply(patch, *renames, resources, loader, openapi))
            }
            Self::Namespace(namespace, options, specs) => transforms::namespace(resources, namespace, options, specs),
            Self::Affixes { prefix, suffix, specs } => {
                resources.iter_mut().try_for_each(|one| transforms::affixes(one, prefix, suffix, specs))
            }
            Self::Entries(entries, specs) => resources.iter_mut().try_for_each(|one| transforms::entries(one, entries, specs)),
            Self::Replicas(replicas, specs) => transforms::replicas(resources, replicas, specs),
            Self::Image(image, specs) => transforms::images(resources, image, specs),
            Self::Replacements(all) => all.iter().try_for_each(|replacement| replacements::run(replacement, resources, loader)),
            Self::ValueAdd(settings) => settings.run(resources, loader),
            Self::Hash => {
                transforms::append_hashes(resources);
                Ok(())
            }
        }
    }
}

/// Takes the transformers out of a kustomization's fields, in the order in which they run, each with the name of its plugin.
pub fn implied(file: &mut Kustomization, config: &Config) -> Result<Vec<(&'static str, Transformer)>> {
    use Transformer as T;
    let set = |text: &mut String| Some(take(text)).filter(|text| !text.is_empty());
    let affixes = |prefix, suffix, specs: &[FieldSpec]| T::Affixes { prefix, suffix, specs: specs.to_vec() };
    let mut steps = Vec::new();
    if !file.patches_strategic_merge.is_empty() {
        steps.push(("PatchStrategicMerge", T::strategic_merge(take(&mut file.patches_strategic_merge))));
    }
    steps.extend(file.patches.drain(..).map(|patch| ("Patch", T::Patches(vec![patch], Renames::Tracked))));
    steps.extend(set(&mut file.namespace).map(|name| ("Namespace", T::Namespace(name, Default::default(), config.namespace.clone()))));
    steps.extend(set(&mut file.name_prefix).map(|prefix| ("Prefix", affixes(prefix, String::new(), &config.name_prefix))));
    steps.extend(set(&mut file.name_suffix).map(|suffix| ("Suffix", affixes(String::new(), suffix, &config.name_suffix))));
    if !file.labels.is_empty() || !file.common_labels.is_empty() {
        for labels in file.labels.drain(..) {
            steps.push(("Label", T::labels(labels, config)?));
        }
        steps.push(("Label", T::Entries(take(&mut file.common_labels), config.common_labels.clone())));
    }
    if !file.common_annotations.is_empty() {
        steps.push(("Annotations", T::Entries(take(&mut file.common_annotations), config.common_annotations.clone())));
    }
    steps.extend(file.patches_json6902.drain(..).map(|patch| ("PatchJson6902", T::Patches(vec![patch], Renames::Untracked))));
    steps.extend(file.replicas.drain(..).map(|replicas| ("ReplicaCount", T::Replicas(replicas, config.replicas.clone()))));
    steps.extend(file.images.drain(..).map(|image| ("ImageTag", T::Image(image, config.images.clone()))));
    if !file.replacements.is_empty() {
        steps.push(("Replacement", T::Replacements(take(&mut file.replacements))));
    }
    Ok(steps)
}
