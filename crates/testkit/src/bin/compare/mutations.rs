//! Derives single-field mutations of valid objects from upstream's OpenAPI schemas and `samples.yaml`.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::{Value, json};

use crate::builtin::Resource;
use crate::{fixtures, items, text};

/// The metadata whose rules differ between kinds. The rest is mutated on ConfigMaps only.
const METADATA_PER_KIND: &[&str] = &["name", "generateName", "generation", "labels", "annotations", "finalizers"];

/// An object, and changes to the fields of one of its structs. Null removes a field.
pub struct Group {
    pub object: Value,
    /// The path of the struct.
    pub path: String,
    /// Which sample was used at each level.
    pub variant: String,
    pub mutations: Vec<(String, Value)>,
}

pub struct Generator<'a> {
    definitions: &'a Value,
    samples: &'a Value,
    seed: u64,
    visited: HashSet<u64>,
    /// The types around the current field.
    parents: Vec<&'a str>,
    groups: Vec<Group>,
}

pub fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

pub fn at<'v>(object: &'v Value, path: &str) -> &'v Value {
    object.pointer(&format!("/{}", path.replace('.', "/"))).unwrap_or(&Value::Null)
}

pub fn with(object: &Value, path: &str, value: &Value) -> Value {
    let mut object = object.clone();
    fixtures::put(&mut object, path, value.clone());
    object
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

impl<'a> Generator<'a> {
    pub fn new(definitions: &'a Value, samples: &'a Value, seed: u64) -> Self {
        Self { definitions, samples, seed, visited: HashSet::new(), parents: Vec::new(), groups: Vec::new() }
    }

    pub fn groups(&mut self, resource: &'a Resource) -> Vec<Group> {
        let (kind, unchanged) = (text(&resource.fixture["kind"]), json!([{}]));
        let Some(schema) = resource.schema(self.definitions) else { return Vec::new() };
        for (index, changes) in items(self.samples["kinds"].get(&resource.name).unwrap_or(&unchanged)).iter().enumerate() {
            let object = entries(changes).fold(resource.fixture.clone(), |object, (path, value)| with(&object, path, value));
            self.fields(Group { object, path: String::new(), variant: index.to_string(), mutations: Vec::new() }, kind, schema);
        }
        std::mem::take(&mut self.groups)
    }

    /// The short name and the definition of a referenced type.
    fn resolve(&self, schema: &'a Value) -> (&'a str, &'a Value) {
        let name = text(&schema["$ref"]).trim_start_matches("#/definitions/");
        (name.rsplit('.').next().unwrap_or_default(), self.definitions.get(name).unwrap_or(schema))
    }

    fn fields(&mut self, mut group: Group, type_name: &'a str, schema: &'a Value) {
        self.parents.push(type_name);
        for (name, property) in entries(&schema["properties"]) {
            let is_common = type_name == "ObjectMeta" && group.object["kind"] != "ConfigMap" && !METADATA_PER_KIND.contains(&name.as_str());
            let path = format!("{}.{name}", group.path).trim_start_matches('.').to_owned();
            if is_common || matches!(path.as_str(), "apiVersion" | "kind" | "metadata.resourceVersion" | "metadata.managedFields") {
                continue;
            }
            let (field, current) = (format!("{type_name}.{name}"), at(&group.object, &path));
            let mut values = self.values(&field, property, current, hash((self.seed, &self.parents, &path, &group.variant)));
            values.push(Value::Null);
            let mut seen = HashSet::from([hash(current)]);
            group.mutations.extend(values.into_iter().filter(|value| seen.insert(hash(value))).map(|value| (path.clone(), value)));
            self.descend(&group, &field, &path, property);
        }
        self.parents.pop();
        self.groups.push(group);
    }

    fn descend(&mut self, parent: &Group, field: &str, path: &str, property: &'a Value) {
        let (type_name, schema) = self.resolve(property);
        if let Some((key, item)) =
            [("0", "items"), ("a", "additionalProperties")].iter().find_map(|(key, name)| Some((key, schema.get(name)?)))
        {
            return self.descend(parent, field, &format!("{path}.{key}"), item);
        }
        if schema.get("properties").is_none() || self.parents.iter().filter(|name| **name == type_name).count() > 1 {
            return;
        }
        let current = at(&parent.object, path);
        let variants = if current.is_null() { self.valid(field, property) } else { vec![current.clone()] };
        for (index, value) in variants.iter().enumerate() {
            let (variant, key) = (format!("{}{index}", parent.variant), hash((field, text(&property["$ref"]), value)));
            // A struct that many kinds share is mutated where it first appears, and at a random tenth of its other places.
            if self.visited.insert(key) || hash((self.seed, &self.parents, path, &variant)).is_multiple_of(10) {
                let group = Group { object: with(&parent.object, path, value), path: path.to_owned(), variant, mutations: Vec::new() };
                self.fields(group, type_name, schema);
            }
        }
    }

    /// At least one plausible value: the samples, or else one with the required fields.
    fn valid(&self, field: &str, property: &'a Value) -> Vec<Value> {
        let (type_name, schema) = self.resolve(property);
        if let Some(item) = schema.get("items") {
            return vec![json!([self.valid(field, item)[0]])];
        }
        if let Some(samples) = [field, type_name].iter().find_map(|name| self.samples["types"][name].as_array()) {
            return samples.clone();
        }
        let required = items(&schema["required"]).iter().map(text);
        vec![match text(&schema["type"]) {
            "string" => items(&schema["enum"]).first().cloned().unwrap_or(json!("a")),
            "integer" | "number" => json!(1),
            "boolean" => json!(true),
            _ => required.map(|name| (name, self.valid(&format!("{type_name}.{name}"), &schema["properties"][name]).remove(0))).collect(),
        }]
    }

    fn values(&self, field: &str, property: &'a Value, current: &Value, seed: u64) -> Vec<Value> {
        let (type_name, schema) = self.resolve(property);
        if let Some(item) = schema.get("items") {
            let first = current.get(0).cloned().unwrap_or_else(|| self.valid(field, item).remove(0));
            let values = self.values(field, item, &first, seed);
            let mut lists = vec![json!([]), json!([first, first]), json!([first, values.last()])];
            lists.extend(values.into_iter().map(|value| json!([value])));
            return lists;
        }
        if let Some(item) = schema.get("additionalProperties") {
            let (valid, is_resources) = (self.valid("", item).remove(0), self.resolve(item).0 == "Quantity");
            let keys = self.pool(if is_resources { "resource" } else { "key" }, seed).into_iter();
            let key = entries(current).next().map_or(if is_resources { "cpu" } else { "a" }, |(key, _)| key);
            let values = self.values("", item, &Value::Null, seed).into_iter().take(4).map(|value| (key.to_owned(), value));
            let added = keys.map(|key| (text(&key).to_owned(), valid.clone())).chain(values);
            let maps = added.map(|entry| entries(current).map(|(key, value)| (key.clone(), value.clone())).chain([entry]).collect());
            return maps.chain([json!({})]).collect();
        }
        let pool =
            [type_name, text(&schema["format"]), text(&schema["type"])].into_iter().find(|name| self.samples["values"].get(name).is_some());
        let mut values = self.pool(pool.unwrap_or("object"), seed);
        let valid = self.valid(field, property);
        if text(&valid[0]).starts_with("10.") {
            values.extend(self.pool(if text(&valid[0]).contains('/') { "cidr" } else { "ip" }, seed));
        }
        values.extend(items(&schema["enum"]).iter().take(8).cloned().chain(valid));
        values
    }

    /// The pool's fixed values and three of its others.
    fn pool(&self, name: &str, seed: u64) -> Vec<Value> {
        let pool = &self.samples["values"][name];
        let others = items(&pool["some"]);
        let chosen = (0..3).filter_map(|round| others.get((hash((seed, round)) as usize).checked_rem(others.len())?));
        let expand = |value: &Value| match text(value).strip_prefix("a*").and_then(|count| count.parse().ok()) {
            Some(count) => json!("a".repeat(count)),
            None => value.clone(),
        };
        items(&pool["all"]).iter().chain(chosen).map(expand).collect()
    }
}
