//! Finds the resources that a patch, a replacement or a generator addresses.

use anyhow::{Context, Result, anyhow};
use regex::Regex;

use super::fields::Selector;
use super::resource::{Id, Resource, text};

/// The indexes of the resources that have or had this identity.
/// If there are none, where upstream fails, the version and an omitted namespace need not match.
pub fn by_id(resources: &[Resource], wanted: Id<'_>) -> Vec<usize> {
    let find = |test: &dyn Fn(Id<'_>) -> bool| (0..resources.len()).filter(|index| resources[*index].ids().any(test)).collect::<Vec<_>>();
    let exact = find(&|id| id.is(wanted));
    if !exact.is_empty() {
        return exact;
    }
    find(&|id| {
        (id.gvk.group, id.gvk.kind, id.name) == (wanted.gvk.group, wanted.gvk.kind, wanted.name)
            && (wanted.namespace.is_empty() || id.scope() == wanted.scope())
    })
}

/// An anchored regular expression. Most are literals, which need no compiling.
enum Pattern<'a> {
    Literal(&'a str),
    Regex(Regex),
}

impl<'a> Pattern<'a> {
    fn new(text: &'a str) -> Result<Self> {
        if text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            return Ok(Self::Literal(text));
        }
        Regex::new(&format!("^(?:{text})$")).map(Self::Regex).with_context(|| format!("invalid selector {text:?}"))
    }

    fn matches(&self, text: &str) -> bool {
        match self {
            Self::Literal(literal) => literal.is_empty() || *literal == text,
            Self::Regex(regex) => regex.is_match(text),
        }
    }
}

pub struct Matcher<'a> {
    selector: &'a Selector,
    group: Pattern<'a>,
    version: Pattern<'a>,
    kind: Pattern<'a>,
    name: Pattern<'a>,
    namespace: Pattern<'a>,
    labels: api::selector::Selector,
    annotations: api::selector::Selector,
}

impl<'a> Matcher<'a> {
    pub fn new(selector: &'a Selector) -> Result<Self> {
        let parse = |text: &str| api::selector::Selector::parse(text).map_err(|error| anyhow!("{error}"));
        Ok(Self {
            selector,
            group: Pattern::new(&selector.group)?,
            version: Pattern::new(&selector.version)?,
            kind: Pattern::new(&selector.kind)?,
            name: Pattern::new(&selector.name)?,
            namespace: Pattern::new(&selector.namespace)?,
            labels: parse(&selector.label_selector)?,
            annotations: parse(&selector.annotation_selector)?,
        })
    }

    /// A patch addresses the original or the current name.
    pub fn is_patch_target(&self, resource: &Resource) -> bool {
        let ids = [resource.id(), resource.original_id()];
        self.has_kind(ids[0])
            && ids.iter().any(|id| self.name.matches(id.name))
            && ids.iter().any(|id| self.namespace.matches(id.scope()))
            && self.has_metadata(resource)
    }

    /// A replacement also addresses the names in between.
    pub fn is_replacement_target(&self, resource: &Resource) -> bool {
        self.has_id(resource) && self.has_metadata(resource)
    }

    /// In `reject`, the identity and the metadata selectors are alternatives.
    pub fn rejects(&self, resource: &Resource) -> bool {
        let Selector { group, version, kind, name, namespace, label_selector, annotation_selector } = self.selector;
        let is_set = |parts: &[&String]| parts.iter().any(|part| !part.is_empty());
        is_set(&[group, version, kind, name, namespace]) && self.has_id(resource)
            || is_set(&[label_selector, annotation_selector]) && self.has_metadata(resource)
    }

    fn has_kind(&self, id: Id<'_>) -> bool {
        self.kind.matches(id.gvk.kind) && self.group.matches(id.gvk.group) && self.version.matches(id.gvk.version)
    }

    fn has_id(&self, resource: &Resource) -> bool {
        resource.ids().any(|id| self.has_kind(id) && self.name.matches(id.name) && self.namespace.matches(id.namespace))
    }

    fn has_metadata(&self, resource: &Resource) -> bool {
        let map = |field: &str| {
            resource.object["metadata"][field].as_object().into_iter().flatten().map(|(key, value)| (key.clone(), text(value))).collect()
        };
        self.labels.matches(&map("labels")) && self.annotations.matches(&map("annotations"))
    }
}
