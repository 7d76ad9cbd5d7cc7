//! The union of the schemas of all served releases, with the releases that have each type and field.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Result;
use serde_json::Value;

/// The release whose `required` lists, with the overlay's exceptions, say which fields Go always writes. Later ones edit those lists
/// without changing the encoding, so the fields that this one lacks are imported from Go declarations instead.
const BASE: u8 = 36;

pub struct Type {
    /// With the properties of every release.
    pub schema: Value,
    pub releases: Releases,
    pub fields: BTreeMap<String, Releases>,
}

#[derive(Default)]
pub struct Releases(BTreeSet<u8>);

impl Releases {
    pub fn has_base(&self) -> bool {
        self.0.contains(&BASE)
    }

    /// ` since:N` and ` until:N`, where they differ from those of `outer` or else from the served range.
    pub fn flags(&self, outer: Option<&Self>) -> String {
        let outer = outer.map_or_else(|| schemas::RELEASES.collect(), |outer| outer.0.clone());
        let ends = [("since", self.0.first(), outer.first()), ("until", self.0.last(), outer.last())];
        ends.into_iter().filter(|(_, own, outer)| own != outer).filter_map(|(flag, own, _)| Some(format!(" {flag}:1.{}", own?))).collect()
    }
}

pub fn read(k8s_openapi: &Path) -> Result<BTreeMap<String, Type>> {
    let mut types = BTreeMap::new();
    for minor in std::iter::once(BASE).chain(schemas::RELEASES.rev().filter(|minor| *minor != BASE)) {
        for (name, schema) in schemas::read(k8s_openapi, minor).map_err(anyhow::Error::msg)? {
            let new = || Type { schema: schema.clone(), releases: Releases::default(), fields: BTreeMap::new() };
            let found = types.entry(name).or_insert_with(new);
            found.releases.0.insert(minor);
            for (field, property) in schema["properties"].as_object().into_iter().flatten() {
                found.fields.entry(field.clone()).or_default().0.insert(minor);
                if found.schema["properties"][field].is_null() {
                    found.schema["properties"][field] = property.clone();
                }
            }
        }
    }
    Ok(types)
}
