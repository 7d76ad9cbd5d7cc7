//! The transformers that set one thing in many resources: namespace, name affixes, labels, annotations, replicas and images.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, ensure};
use regex::Regex;
use serde::Deserialize;
use serde_json::Value;

use super::config::FieldSpec;
use super::fields::{Image, Replicas, Selector};
use super::loader::Loader;
use super::resource::{self, Gvk, Resource, is_scalar, or, string, text};
use super::select::Matcher;
use super::{generators, paths};

fn set_scalar(field: &mut Value, value: impl Into<Value>) -> Result<()> {
    ensure!(is_scalar(field), "expected a scalar");
    *field = value.into();
    Ok(())
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NamespaceOptions {
    unset_only: bool,
    set_role_binding_subjects: Subjects,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Subjects {
    /// The others follow their ServiceAccount, as name references.
    #[default]
    DefaultOnly,
    AllServiceAccounts,
    None,
}

pub fn namespace(resources: &mut [Resource], namespace: &str, options: &NamespaceOptions, specs: &[FieldSpec]) -> Result<()> {
    // A chart gets the namespace as a parameter, and decides for itself where to use it.
    for resource in resources.iter_mut().filter(|resource| !resource.is_from_chart && !namespace.is_empty()) {
        resource.remember_id();
        move_to(resource, namespace, options, specs)?;
    }
    resource::duplicate(resources).map_or(Ok(()), |id| Err(anyhow!("namespace transformation produces ID conflict: {id}")))
}

fn move_to(resource: &mut Resource, namespace: &str, options: &NamespaceOptions, specs: &[FieldSpec]) -> Result<()> {
    let mut set = |field: &mut Value| if options.unset_only && !text(field).is_empty() { Ok(()) } else { set_scalar(field, namespace) };
    let is_binding = |kind: &str| matches!(kind, "RoleBinding" | "ClusterRoleBinding");
    if !resource.id().is_cluster_scoped {
        set(&mut resource.object["metadata"]["namespace"])?;
    }
    if is_binding(resource.id().gvk.kind) {
        let is_selected = |subject: &&mut Value| match options.set_role_binding_subjects {
            Subjects::DefaultOnly => subject["name"] == "default",
            Subjects::AllServiceAccounts => subject["kind"] == "ServiceAccount",
            Subjects::None => false,
        };
        let subjects = resource.object.get_mut("subjects").and_then(Value::as_array_mut).into_iter().flatten();
        subjects.filter(is_selected).try_for_each(|subject| set(&mut subject["namespace"]))?;
    }
    specs.iter().try_for_each(|spec| match spec.path.as_str() {
        "metadata/namespace" => Ok(()),
        "metadata/name" if resource.object["apiVersion"] != "v1" => Ok(()),
        "subjects/namespace" if is_binding(&spec.kind) => Ok(()),
        _ => spec.set(resource, &mut set),
    })
}

pub fn affixes(resource: &mut Resource, prefix: &str, suffix: &str, specs: &[FieldSpec]) -> Result<()> {
    let Gvk { group, kind, .. } = resource.original_id().gvk;
    if matches!((group, kind), (_, "CustomResourceDefinition" | "Namespace") | ("apiregistration.k8s.io", "APIService")) {
        return Ok(());
    }
    for spec in specs {
        if spec.path == "metadata/name" && spec.gvk().selects(resource.id().gvk) {
            resource.remember_id();
            resource.history.prefixes.extend((!prefix.is_empty()).then(|| prefix.to_owned()));
            resource.history.suffixes.extend((!suffix.is_empty()).then(|| suffix.to_owned()));
        }
        spec.set(resource, &mut |field| set_scalar(field, format!("{prefix}{}{suffix}", text(field))))?;
    }
    Ok(())
}

pub fn append_hashes(resources: &mut [Resource]) {
    for resource in resources.iter_mut().filter(|resource| resource.is_hashed) {
        resource.remember_id();
        resource.object["metadata"]["name"] = format!("{}-{}", resource.id().name, generators::hash_of(&resource.object)).into();
    }
}

pub fn entries(resource: &mut Resource, entries: &BTreeMap<String, String>, specs: &[FieldSpec]) -> Result<()> {
    let mut add = |map: &mut Value| {
        ensure!(map.is_object() || map.is_null(), "expected a mapping");
        entries.iter().for_each(|(key, value)| map[key] = value.as_str().into());
        Ok(())
    };
    specs.iter().filter(|_| !entries.is_empty()).try_for_each(|spec| spec.set(resource, &mut add))
}

pub fn replicas(resources: &mut [Resource], Replicas { name, count }: &Replicas, specs: &[FieldSpec]) -> Result<()> {
    let mut is_found = false;
    for spec in specs {
        for resource in resources.iter_mut().filter(|resource| resource.ids().any(|id| id.name == name && spec.gvk().selects(id.gvk))) {
            is_found = true;
            spec.set(resource, &mut |field| set_scalar(field, *count))?;
        }
    }
    let kinds = || specs.iter().map(|spec| spec.gvk().to_string()).collect::<Vec<_>>().join(" ");
    ensure!(is_found, "resource with name {name} does not match a config with the following GVK [{}]", kinds());
    Ok(())
}

pub fn images(resources: &mut [Resource], image: &Image, specs: &[FieldSpec]) -> Result<()> {
    // Go takes the braces of a placeholder such as `${IMAGE}` literally.
    let compile = |name: &str| Regex::new(&format!("^{name}(:[[:word:].{{}}-]*)?(@sha256:[[:word:].{{}}-]*)?$"));
    let pattern = compile(&image.name).or_else(|_| compile(&image.name.replace('{', r"\{")));
    let pattern = pattern.with_context(|| format!("invalid image name {:?}", image.name))?;
    let update = |field: &mut Value| {
        if field.as_str().is_some_and(|reference| pattern.is_match(reference)) {
            *field = retagged(string(field), image).into();
        }
    };
    for resource in resources.iter_mut().filter(|resource| resource.object["kind"] != "CustomResourceDefinition") {
        container_images(&mut resource.object, &update);
        for spec in specs {
            // A second update would append `tagSuffix` twice.
            let is_done = ["/containers/image", "/initContainers/image"].iter().any(|end| spec.path.replace("[]", "").ends_with(end));
            if spec.gvk().selects(Gvk::of(&resource.object)) {
                spec.update(resource, &mut |field| {
                    if !is_done || image.tag_suffix.is_empty() {
                        update(field);
                    }
                    Ok(())
                })?;
            }
        }
    }
    Ok(())
}

/// Lists of containers count at any depth, in any kind.
fn container_images(value: &mut Value, update: &dyn Fn(&mut Value)) {
    for name in ["containers", "initContainers"] {
        value.get_mut(name).and_then(Value::as_array_mut).into_iter().flatten().filter_map(|one| one.get_mut("image")).for_each(update);
    }
    match value {
        Value::Object(fields) => fields.values_mut().for_each(|child| container_images(child, update)),
        Value::Array(items) => items.iter_mut().for_each(|child| container_images(child, update)),
        _ => {}
    }
}

fn retagged(reference: &str, image: &Image) -> String {
    let (tagged, digest) = reference.split_once('@').unwrap_or((reference, ""));
    let (name, tag) = tagged.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((tagged, ""));
    let (tag, digest) = match (image.new_tag.as_str(), image.digest.as_str(), image.tag_suffix.as_str()) {
        ("", "", "") => (tag.to_owned(), digest),
        ("", "", suffix) => (format!("{tag}{suffix}"), ""),
        (tag, digest, _) => (tag.to_owned(), digest),
    };
    let part = |separator: char, text: &str| if text.is_empty() { String::new() } else { format!("{separator}{text}") };
    format!("{}{}{}", or(&image.new_name, name), part(':', &tag), part('@', digest))
}

/// Writes a value, by default the directory's name, into fields or into the file paths that they contain.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ValueAdd {
    value: String,
    targets: Vec<ValueTarget>,
    target_file_path: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ValueTarget {
    selector: Selector,
    field_path: String,
    /// Counted from 1; 0 replaces the whole field.
    file_path_position: usize,
}

impl ValueAdd {
    pub fn run(&self, resources: &mut [Resource], loader: &Loader<'_>) -> Result<()> {
        let directory = loader.root.file_name().unwrap_or_default().to_string_lossy();
        let value = or(self.value.trim(), &directory);
        let file = self.target_file_path.as_ref().map(|path| loader.value(path)).transpose()?;
        let more: Self = yaml::ignoring_unknown(&file.unwrap_or_default())?;
        ensure!(!self.targets.is_empty() || !more.targets.is_empty(), "must specify at least one target");
        for target in self.targets.iter().chain(&more.targets) {
            let matcher = Matcher::new(&target.selector)?;
            resources.iter_mut().filter(|one| matcher.is_patch_target(one)).try_for_each(|one| target.write(one, value))?;
        }
        Ok(())
    }
}

impl ValueTarget {
    fn write(&self, resource: &mut Resource, value: &str) -> Result<()> {
        if self.field_path == "metadata/namespace" {
            return move_to(resource, value, &NamespaceOptions::default(), &[]);
        }
        paths::visit(&mut resource.object, &paths::split(&self.field_path, '/'), true, &mut |field| {
            let (old, Some(index)) = (text(field), self.file_path_position.checked_sub(1)) else { return set_scalar(field, value) };
            let mut segments: Vec<&str> = old.split('/').filter(|segment| !segment.is_empty()).collect();
            segments.insert(index.min(segments.len()), value);
            set_scalar(field, format!("{}{}", if old.starts_with('/') { "/" } else { "" }, segments.join("/")))
        })?;
        resource.check_shape()
    }
}
