//! Transformer configuration: the fields that each transformer changes, extended by `configurations` and `crds`.

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use super::fields::Kustomization;
use super::loader::Loader;
use super::resource::{Gvk, Resource};
use super::{defaults, order, paths};

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FieldSpec {
    pub group: String,
    pub version: String,
    pub kind: String,
    /// Such as `spec/containers[]/image`. Lists are traversed implicitly; `[]` marks one that must not be created.
    pub path: String,
    pub create: bool,
}

pub type Change<'a> = dyn FnMut(&mut Value) -> Result<()> + 'a;

impl FieldSpec {
    /// A field of every kind, created if missing.
    pub fn everywhere(path: &str) -> Self {
        Self { path: path.to_owned(), create: true, ..Self::default() }
    }

    pub fn gvk(&self) -> Gvk<'_> {
        Gvk { group: &self.group, version: &self.version, kind: &self.kind }
    }

    /// Changes the fields in a resource of a matching kind. A newly created field is null.
    pub fn set(&self, resource: &mut Resource, change: &mut Change<'_>) -> Result<()> {
        if self.gvk().selects(Gvk::of(&resource.object)) { self.visit(resource, self.create, change) } else { Ok(()) }
    }

    /// Changes the existing fields in a resource of any kind.
    pub fn update(&self, resource: &mut Resource, change: &mut Change<'_>) -> Result<()> {
        self.visit(resource, false, change)
    }

    fn visit(&self, resource: &mut Resource, create: bool, change: &mut Change<'_>) -> Result<()> {
        let path = paths::split(&self.path, '/');
        ensure!(!path.is_empty(), "a field spec for {} has no path", self.gvk());
        visit(&mut resource.object, &path, create, change)
            .with_context(|| format!("considering field '{}' of object {}", self.path, resource.id()))
    }
}

fn visit(value: &mut Value, path: &[String], create: bool, change: &mut Change<'_>) -> Result<()> {
    match (value, path) {
        (Value::Null, _) if !create || !path.is_empty() => Ok(()),
        (value, []) => change(value),
        (Value::Array(items), _) => items.iter_mut().try_for_each(|item| visit(item, path, create, change)),
        (Value::Object(fields), [step, rest @ ..]) => {
            let list = step.strip_suffix("[]");
            if create && list.is_none() {
                fields.entry(step).or_insert(Value::Null);
            }
            let Some(child) = fields.get_mut(list.unwrap_or(step)) else { return Ok(()) };
            if child.is_null() && list.is_some() {
                *child = json!([]);
            } else if child.is_null() && create && !rest.is_empty() {
                *child = json!({});
            }
            visit(child, rest, create, change)
        }
        _ if create => bail!("expected sequence or mapping node"),
        _ => Ok(()),
    }
}

/// The fields that refer to a kind by name.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct NameReference {
    pub group: String,
    pub version: String,
    pub kind: String,
    pub field_specs: Vec<FieldSpec>,
}

impl NameReference {
    pub fn gvk(&self) -> Gvk<'_> {
        Gvk { group: &self.group, version: &self.version, kind: &self.kind }
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Config {
    pub name_prefix: Vec<FieldSpec>,
    pub name_suffix: Vec<FieldSpec>,
    pub namespace: Vec<FieldSpec>,
    pub labels: Vec<FieldSpec>,
    pub common_labels: Vec<FieldSpec>,
    pub template_labels: Vec<FieldSpec>,
    pub common_annotations: Vec<FieldSpec>,
    pub var_reference: Vec<FieldSpec>,
    pub images: Vec<FieldSpec>,
    pub replicas: Vec<FieldSpec>,
    pub name_reference: Vec<NameReference>,
}

impl Config {
    pub fn load(file: &Kustomization, loader: &Loader<'_>) -> Result<Self> {
        let mut config = defaults::CONFIG.clone();
        for path in &file.configurations {
            let mut add = || config.merge(yaml::ignoring_case::<Option<Self>>(&loader.value(path)?)?.unwrap_or_default());
            add().with_context(|| format!("configuration '{path}'"))?;
        }
        for path in &file.crds {
            config.merge(Self::from_definitions(&loader.value(path)?).with_context(|| format!("loading CRDs from '{path}'"))?)?;
        }
        Ok(config)
    }

    pub fn merge(&mut self, other: Self) -> Result<()> {
        let lists = [
            (&mut self.name_prefix, other.name_prefix),
            (&mut self.name_suffix, other.name_suffix),
            (&mut self.namespace, other.namespace),
            (&mut self.labels, other.labels),
            (&mut self.common_labels, other.common_labels),
            (&mut self.template_labels, other.template_labels),
            (&mut self.common_annotations, other.common_annotations),
            (&mut self.var_reference, other.var_reference),
            (&mut self.images, other.images),
            (&mut self.replicas, other.replicas),
        ];
        for (specs, more) in lists.into_iter().filter(|(_, more)| !more.is_empty()) {
            extend(specs, &more)?;
            // Specs without a kind sort last, so the next merge drops them in favor of specific ones, as upstream does.
            specs.sort_by_cached_key(|spec| order::rank(spec.gvk()));
        }
        for reference in other.name_reference {
            match self.name_reference.iter_mut().find(|known| known.gvk() == reference.gvk()) {
                Some(known) => extend(&mut known.field_specs, &reference.field_specs)?,
                None => self.name_reference.push(reference),
            }
        }
        Ok(())
    }

    /// Despite its name, `crds` lists OpenAPI definitions by Go type name, whose extensions mark the fields.
    fn from_definitions(definitions: &Value) -> Result<Self> {
        let types = definitions.as_object().filter(|types| types.values().all(Value::is_object));
        let mut config = Self::default();
        for (name, definition) in types.context("expected OpenAPI definitions by type name; list CRD manifests under resources")? {
            if ["apiVersion", "kind", "metadata"].iter().all(|field| properties(definition).get(field).is_some()) {
                config.add_marked(definitions, &[name], "");
            }
        }
        Ok(config)
    }

    /// `types` leads from the kind to the type at `prefix`.
    fn add_marked(&mut self, definitions: &Value, types: &[&str], prefix: &str) {
        let kind = types[0].rsplit('.').next().unwrap_or_default();
        for (name, property) in properties(&definitions[types[types.len() - 1]]).as_object().into_iter().flatten() {
            let spec = |suffix: &str| FieldSpec { kind: kind.into(), path: format!("{prefix}{name}{suffix}"), ..FieldSpec::default() };
            let extension = |name: &str| property[format!("x-kubernetes-{name}")].as_str();
            self.common_annotations.extend(extension("annotation").map(|_| spec("")));
            self.common_labels.extend(extension("label-selector").map(|_| spec("")));
            self.name_prefix.extend(extension("identity").map(|_| spec("")));
            if let Some((version, kind)) = extension("object-ref-api-version").zip(extension("object-ref-kind")) {
                let field_specs = vec![spec(&format!("/{}", extension("object-ref-name-key").unwrap_or("name")))];
                self.name_reference.push(NameReference { group: String::new(), version: version.into(), kind: kind.into(), field_specs });
            }
            if let Some(target) = property["$ref"].as_str().filter(|target| !types.contains(target)) {
                self.add_marked(definitions, &[types, &[target]].concat(), &spec("/").path);
            }
        }
    }
}

fn properties(definition: &Value) -> &Value {
    &definition.get("Schema").unwrap_or(&definition["schema"])["properties"]
}

/// Skips a spec that covers an existing one, so that no field is changed twice.
pub fn extend(specs: &mut Vec<FieldSpec>, more: &[FieldSpec]) -> Result<()> {
    for spec in more {
        match specs.iter().find(|known| known.path == spec.path && spec.gvk().selects(known.gvk())) {
            Some(known) => {
                ensure!(known.create == spec.create, "conflicting fieldspecs: 'create' differs for {} of {}", spec.path, known.gvk())
            }
            None => specs.push(spec.clone()),
        }
    }
    Ok(())
}
