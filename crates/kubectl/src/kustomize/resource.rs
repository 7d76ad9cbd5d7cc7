//! An object during a build: its current and previous identities, and where it came from.

use std::collections::{HashSet, VecDeque};
use std::fmt;

use anyhow::{Result, anyhow, bail, ensure};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::defaults;
use super::provenance::Origin;
use crate::parse;

/// Bookkeeping of other kustomize-based tools.
const BUILD_ANNOTATIONS: [&str; 7] = [
    "config.k8s.io/id",
    "config.kubernetes.io/index",
    "config.kubernetes.io/path",
    "internal.config.kubernetes.io/id",
    "internal.config.kubernetes.io/index",
    "internal.config.kubernetes.io/path",
    "internal.config.kubernetes.io/seqindent",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Gvk<'a> {
    pub group: &'a str,
    pub version: &'a str,
    pub kind: &'a str,
}

impl<'a> Gvk<'a> {
    pub fn new(api_version: &'a str, kind: &'a str) -> Self {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        Self { group, version, kind }
    }

    pub fn of(object: &'a Value) -> Self {
        Self::new(string(&object["apiVersion"]), string(&object["kind"]))
    }

    /// Empty parts match anything.
    pub fn selects(self, other: Gvk<'_>) -> bool {
        or(self.kind, other.kind) == other.kind
            && or(self.group, other.group) == other.group
            && or(self.version, other.version) == other.version
    }
}

impl fmt::Display for Gvk<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", or(self.kind, "[noKind]"), or(self.version, "[noVer]"), or(self.group, "[noGrp]"))
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Id<'a> {
    pub gvk: Gvk<'a>,
    pub name: &'a str,
    pub namespace: &'a str,
    pub is_cluster_scoped: bool,
}

impl<'a> Id<'a> {
    /// The effective namespace; empty for a cluster-scoped kind.
    pub fn scope(self) -> &'a str {
        if self.is_cluster_scoped { "" } else { or(self.namespace, "default") }
    }

    pub fn is(self, other: Id<'_>) -> bool {
        self.name == other.name && self.gvk == other.gvk && (self.is_cluster_scoped || self.scope() == other.scope())
    }
}

impl fmt::Display for Id<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}.{}", self.gvk, or(self.name, "[noName]"), or(self.namespace, "[noNs]"))
    }
}

/// The details of YAML syntax that affect the result of a strategic merge.
#[derive(Clone, Debug, Default)]
pub struct Style {
    /// Keys written without a value, which a merge drops. An explicit `null` stays.
    pub blank: HashSet<String>,
    /// Keys with their quoted values. The quotes stay when a patch sets a number.
    pub quoted: HashSet<(String, String)>,
}

/// References and patches may use any earlier name.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Kind, name and namespace, oldest first.
    previous: Vec<[String; 3]>,
    pub prefixes: Vec<String>,
    pub suffixes: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Resource {
    pub object: Value,
    pub style: Style,
    pub history: History,
    pub origin: Origin,
    pub transformations: Vec<Origin>,
    /// The variables that take their value from this resource.
    pub vars: Vec<String>,
    /// The name gets a hash of the content.
    pub is_hashed: bool,
    pub is_from_chart: bool,
    /// The `openapi` field declares the kind as cluster-scoped.
    pub has_cluster_schema: bool,
}

impl Resource {
    pub fn new(object: Value) -> Self {
        Self { object, ..Self::default() }
    }

    fn from_document(document: yaml::Document) -> Self {
        let mut resource = Self::new(document.value);
        for source in document.sources {
            let (parent, key) = source.pointer.rsplit_once('/').unwrap_or_default();
            let key = || key.replace("~1", "/").replace("~0", "~");
            if !source.is_plain {
                resource.style.quoted.insert((key(), source.text));
            } else if source.text.is_empty() {
                resource.style.blank.insert(key());
            } else if parent == "/metadata/annotations" || source.pointer == "/metadata/name" {
                // These are strings as spelled, such as `1.10`.
                if let Some(value) = resource.object.pointer_mut(&source.pointer).filter(|value| !value.is_null()) {
                    *value = source.text.into();
                }
            }
        }
        resource
    }

    pub fn id(&self) -> Id<'_> {
        let (gvk, metadata) = (Gvk::of(&self.object), &self.object["metadata"]);
        let is_cluster_scoped = self.has_cluster_schema || defaults::is_cluster_scoped(gvk);
        Id { gvk, name: string(&metadata["name"]), namespace: string(&metadata["namespace"]), is_cluster_scoped }
    }

    pub fn previous_ids(&self) -> impl Iterator<Item = Id<'_>> {
        let id = self.id();
        self.history.previous.iter().map(move |[kind, name, namespace]| Id { gvk: Gvk { kind, ..id.gvk }, name, namespace, ..id })
    }

    pub fn ids(&self) -> impl Iterator<Item = Id<'_>> {
        self.previous_ids().chain([self.id()])
    }

    pub fn original_id(&self) -> Id<'_> {
        self.previous_ids().next().unwrap_or_else(|| self.id())
    }

    /// Call before a change that references should follow.
    pub fn remember_id(&mut self) {
        let id = self.id();
        let previous = [id.gvk.kind, id.name, id.scope()].map(str::to_owned);
        self.history.previous.push(previous);
    }

    /// The configuration of a plugin.
    pub fn settings<T: DeserializeOwned>(&self) -> Result<T> {
        Ok(yaml::ignoring_unknown(&self.object)?)
    }

    /// Patches can write anything anywhere, and later steps write into the metadata.
    pub fn check_shape(&self) -> Result<()> {
        let metadata = &self.object["metadata"];
        let is_valid = self.object.is_object() && (metadata.is_null() || metadata.is_object());
        ensure!(is_valid, "{}: a resource and its metadata must be mappings", self.id());
        Ok(())
    }

    pub fn validate(&self) -> Result<()> {
        self.check_shape()?;
        let (id, metadata) = (self.id(), &self.object["metadata"]);
        ensure!(!id.gvk.kind.is_empty(), "missing kind in object {id}");
        let has_name = !id.name.is_empty() || metadata["generateName"].is_string() || id.gvk.kind.ends_with("List");
        ensure!(has_name, "missing metadata.name in object {id}");
        Ok(())
    }

    /// Makes all annotations strings, and removes the field if it is empty.
    pub fn finish(&mut self) {
        let Some(metadata) = self.object.get_mut("metadata").and_then(Value::as_object_mut) else { return };
        let Some(Value::Object(mut annotations)) = metadata.remove("annotations") else { return };
        annotations.retain(|key, _| !BUILD_ANNOTATIONS.contains(&key.as_str()));
        for (key, value) in &mut annotations {
            *value = if value.is_null() && !self.style.blank.contains(key) { "null".into() } else { text(value).into() };
        }
        if !annotations.is_empty() {
            metadata.insert("annotations".into(), annotations.into());
        }
    }
}

/// The resources in a file.
pub fn parse(text: &[u8]) -> Result<Vec<Resource>> {
    let resources = parse_partial(text)?;
    resources.iter().try_for_each(Resource::validate)?;
    Ok(resources)
}

/// The documents in a file, with lists expanded. A patch with a target needs no identity.
pub fn parse_partial(text: &[u8]) -> Result<Vec<Resource>> {
    let documents = parse::documents(text, yaml::Dialect::Kustomize).into_iter().map(|document| document.map(Resource::from_document));
    let mut pending: VecDeque<_> = documents.collect::<Result<_, _>>().map_err(|error| anyhow!("MalformedYAMLError: {error}"))?;
    let mut resources = Vec::new();
    while let Some(mut resource) = pending.pop_front() {
        let is_list = resource.id().gvk.kind.ends_with("List");
        match resource.object.get_mut("items").filter(|_| is_list).map(Value::take) {
            Some(Value::Array(items)) => {
                pending.extend(items.into_iter().map(|item| Resource { style: resource.style.clone(), ..Resource::new(item) }));
            }
            Some(Value::Null) => {}
            Some(_) => bail!("expected array in {}/items", resource.id().gvk.kind),
            None if is_empty(&resource.object) => {}
            None => resources.push(resource),
        }
    }
    Ok(resources)
}

pub fn duplicate(resources: &[Resource]) -> Option<Id<'_>> {
    let mut seen = HashSet::new();
    resources.iter().map(Resource::id).find(|id| !seen.insert((id.gvk, id.name, id.scope())))
}

pub fn check_unique(resources: &[Resource]) -> Result<()> {
    duplicate(resources).map_or(Ok(()), |id| Err(anyhow!("may not add resource with an already registered id: {id}")))
}

/// Sets a field back to its old value, or removes it if that was null.
pub fn restore(object: &mut Value, field: &str, old: &Value) {
    if let Some(fields) = object.as_object_mut() {
        _ = if old.is_null() { fields.remove(field) } else { fields.insert(field.to_owned(), old.clone()) };
    }
}

pub fn or<'a>(text: &'a str, default: &'a str) -> &'a str {
    if text.is_empty() { default } else { text }
}

pub fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A scalar of any type as a string.
pub fn text(value: &Value) -> String {
    if value.is_null() || value.is_string() { string(value).to_owned() } else { value.to_string() }
}

pub fn is_scalar(value: &Value) -> bool {
    !value.is_object() && !value.is_array()
}

pub fn is_empty(value: &Value) -> bool {
    value.is_null() || value.as_object().is_some_and(serde_json::Map::is_empty) || value.as_array().is_some_and(Vec::is_empty)
}
