//! Walks of values under a schema: the fields that a value has, what differs between two, merging one into the other, removing fields
//! (sigs.k8s.io/structured-merge-diff, typed/). Must not know managers.

use std::collections::BTreeMap;
use std::fmt::Display;

use codec::View;
use codec::text::write_name;
use hashbrown::{HashMap, HashSet};
use serde_json::{Map, Value};

use super::set::{Element, Node, Set};
use crate::facts::{Shape, Special};
use crate::schema::{Keys, Merge, Schema};

/// How a place is walked, once the values there are known.
enum Way<'s> {
    Leaf,
    Object,
    List(Merge<'s>),
}

fn way<'s>(schema: Schema<'s>, values: [Option<&Value>; 2]) -> Way<'s> {
    let mut present = values.into_iter().flatten().filter(|value| !value.is_null()).peekable();
    match schema.merge() {
        Merge::Object | Merge::Deduced if present.peek().is_some() && present.all(Value::is_object) => Way::Object,
        merge @ (Merge::Set | Merge::Keyed(_)) if present.peek().is_some() && present.all(Value::is_array) => Way::List(merge),
        _ => Way::Leaf,
    }
}

fn child<'s>(schema: Schema<'s>, name: &str) -> (Schema<'s>, bool) {
    schema.child(name).unwrap_or((Schema::Untyped, false))
}

/// What Go has where the field is left out, for those that it always writes.
fn implied(schema: Schema<'_>) -> Option<&'static Value> {
    match schema {
        Schema::Built { field: Some(field), .. } if field.is_value => Some(field.shape.zero()),
        _ => None,
    }
}

/// The path element of a list's item. None: the item has none of the keys.
fn element(merge: Merge<'_>, item: &Value) -> Option<Element> {
    match merge {
        Merge::Keyed(keys) => {
            // A key that Go always writes has its zero for a default: that it is missing is for validation to say.
            let zero = |name: &str| match keys {
                Keys::Built { item: Some(facts), .. } if item.is_object() => {
                    facts.field(name).filter(|field| field.is_value).map(|field| field.shape.zero())
                }
                _ => None,
            };
            let mut fields: Vec<(&str, &Value)> =
                keys.values(item).filter_map(|(name, value)| Some((name, value.or_else(|| zero(name))?))).collect();
            if fields.is_empty() {
                return None;
            }
            fields.sort_unstable_by_key(|(name, _)| *name);
            let mut text = String::with_capacity(48) + "{";
            for (name, value) in fields {
                value.as_str().map_or(View::Json(value), View::Text).write(write_name(&mut text, name));
            }
            Some(Element::new(b'k', text + "}"))
        }
        _ => Some(Element::new(b'v', item.to_string())),
    }
}

fn element_at(merge: Merge<'_>, index: usize, item: &Value) -> Element {
    element(merge, item).unwrap_or_else(|| Element::new(b'i', index.to_string()))
}

/// What differs from an old value to a new one.
#[derive(Debug, Default, PartialEq)]
pub struct Comparison {
    pub added: Set,
    pub modified: Set,
    pub removed: Set,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Change {
    None,
    Added,
    Modified,
    Removed,
}

impl Comparison {
    pub fn is_same(&self) -> bool {
        self.added.is_empty() && self.modified.is_empty() && self.removed.is_empty()
    }

    pub fn attach(&mut self, element: impl FnOnce() -> Element, below: Self, own: Change) {
        if own == Change::None && below.is_same() {
            return;
        }
        let element = element();
        for (set, below, change) in
            [(&mut self.modified, below.modified, Change::Modified), (&mut self.removed, below.removed, Change::Removed)]
        {
            if own == change || !below.is_empty() {
                set.attach(element.clone(), below, own == change);
            }
        }
        self.added.attach(element, below.added, own == Change::Added);
    }
}

pub fn compare(schema: Schema<'_>, old: &Value, new: &Value) -> Comparison {
    let mut found = Comparison::default();
    compare_at(schema, Some(old), Some(new), &mut found);
    found
}

fn is_empty(value: Option<&Value>) -> bool {
    match value {
        None | Some(Value::Null) => true,
        Some(Value::Object(map)) => map.is_empty(),
        Some(Value::Array(list)) => list.is_empty(),
        Some(_) => false,
    }
}

pub fn compare_at(schema: Schema<'_>, old: Option<&Value>, new: Option<&Value>, found: &mut Comparison) -> Change {
    let way = way(schema, [old, new]);
    // An empty value is told from none, and has nothing below.
    let is_leaf = matches!(way, Way::Leaf) || is_empty(old) && is_empty(new);
    match way {
        _ if is_leaf => {}
        Way::Object => compare_objects(schema, old, new, found),
        Way::List(merge) if old != new => compare_lists(schema, merge, old, new, found),
        _ => {}
    }
    match (old, new) {
        (None, Some(_)) => Change::Added,
        (Some(_), None) => Change::Removed,
        (Some(old), Some(new)) if is_leaf && old != new => Change::Modified,
        _ => Change::None,
    }
}

fn compare_objects(schema: Schema<'_>, old: Option<&Value>, new: Option<&Value>, found: &mut Comparison) {
    let (old, new) = (old.and_then(Value::as_object), new.and_then(Value::as_object));
    let mut compare_field = |name: &str| {
        let (below_schema, _) = child(schema, name);
        let implied = implied(below_schema);
        let in_old = old.and_then(|map| map.get(name).or(implied));
        let in_new = new.and_then(|map| map.get(name).or(implied));
        let mut below = Comparison::default();
        let own = compare_at(below_schema, in_old, in_new, &mut below);
        found.attach(|| Element::field(name.to_owned()), below, own);
    };
    let mut names = [old, new].map(|map| map.into_iter().flat_map(Map::keys).peekable());
    while let Some(name) = names.iter_mut().filter_map(|side| side.peek().copied()).min() {
        compare_field(name);
        names.iter_mut().for_each(|side| _ = side.next_if_eq(&name));
    }
    if let (Some(facts), true) = (schema.facts(), old.is_some() != new.is_some()) {
        let present = old.or(new);
        for field in facts.fields.iter().filter(|field| field.is_value && !present.is_some_and(|map| map.contains_key(field.name))) {
            compare_field(field.name);
        }
    }
}

fn compare_lists(schema: Schema<'_>, merge: Merge<'_>, old: Option<&Value>, new: Option<&Value>, found: &mut Comparison) {
    let mut items: BTreeMap<Element, [Vec<&Value>; 2]> = BTreeMap::new();
    for (side, list) in [old, new].into_iter().enumerate() {
        for (index, item) in list.and_then(Value::as_array).into_iter().flatten().enumerate() {
            items.entry(element_at(merge, index, item)).or_default()[side].push(item);
        }
    }
    for (key, [old, new]) in items {
        let mut below = Comparison::default();
        let own = match (old.as_slice(), new.as_slice()) {
            ([_] | [], [_] | []) => compare_at(schema.item(), old.first().copied(), new.first().copied(), &mut below),
            ([], _) => Change::Added,
            (_, []) => Change::Removed,
            // Duplicates are owned as one.
            (old, new) if old == new => Change::None,
            _ => Change::Modified,
        };
        found.attach(|| key, below, own);
    }
}

/// A configuration that its schema does not allow, in upstream's words: `.spec.foo: field not declared in schema`.
#[derive(Debug, PartialEq, Eq)]
pub struct Undeclared(pub String);

/// The fields that a configuration has.
pub fn field_set(schema: Schema<'_>, value: &Value) -> Result<Set, Undeclared> {
    let mut walk = FieldSetWalk { checks_atomic: true, ..FieldSetWalk::default() };
    let mut found = Set::default();
    walk.value(schema, value, &mut found);
    if !walk.errors.is_empty() {
        walk = FieldSetWalk { checks_atomic: true, tracks_keys: true, ..FieldSetWalk::default() };
        walk.value(schema, value, &mut Set::default());
    }
    match walk.errors.as_slice() {
        [] => Ok(found),
        [error] => Err(Undeclared(error.clone())),
        errors => Err(Undeclared(format!("errors:\n  {}", errors.join("\n  ")))),
    }
}

/// The fields that a stored object has; what its schema does not know is left out.
pub fn field_set_of_stored(schema: Schema<'_>, value: &Value) -> Set {
    let mut found = Set::default();
    FieldSetWalk::default().value(schema, value, &mut found);
    found
}

#[derive(Default)]
struct FieldSetWalk {
    /// `.spec.containers[name="a"]`
    path: String,
    errors: Vec<String>,
    /// Off for stored objects, whose errors nobody reads.
    checks_atomic: bool,
    /// Whether paths name list items. That is costly, so only a second walk after an error does it.
    tracks_keys: bool,
}

impl FieldSetWalk {
    fn error(&mut self, text: impl Display) {
        if self.errors.len() < crate::check::MAX_PROBLEMS {
            self.errors.push(format!("{}: {text}", self.path));
        }
    }

    /// Fills `found` with what is below; returns whether the value is a leaf.
    fn value(&mut self, schema: Schema<'_>, value: &Value, found: &mut Set) -> bool {
        match (way(schema, [Some(value), None]), value) {
            (Way::Object, Value::Object(map)) => {
                self.object(schema, map, found);
                false
            }
            (Way::List(merge), Value::Array(list)) => {
                self.list(schema, merge, list, found);
                false
            }
            _ => {
                if let Some(expected) = mismatch(schema, value) {
                    self.error(expected);
                } else if self.checks_atomic {
                    self.check_atomic(schema, value);
                }
                true
            }
        }
    }

    /// Reports undeclared fields inside a value that is owned as a whole. Decoding would drop them, and a rule without its conditions allows everything.
    fn check_atomic(&mut self, schema: Schema<'_>, value: &Value) {
        let mark = self.path.len();
        match value {
            Value::Object(fields) if declares_fields(schema) => {
                for (name, field) in fields {
                    self.path.extend([".", name]);
                    match schema.child(name) {
                        Some((below, _)) => self.check_atomic(below, field),
                        None => self.error("field not declared in schema"),
                    }
                    self.path.truncate(mark);
                }
            }
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.path.push_str(&format!("[{index}]"));
                    self.check_atomic(schema.item(), item);
                    self.path.truncate(mark);
                }
            }
            _ => {}
        }
    }

    fn object(&mut self, schema: Schema<'_>, map: &Map<String, Value>, found: &mut Set) {
        for (name, item) in map {
            let mark = self.path.len();
            self.path.push('.');
            self.path.push_str(name);
            if let Some((below_schema, is_named)) = schema.child(name) {
                let mut below = Set::default();
                let is_leaf = self.value(below_schema, item, &mut below);
                let is_bare = item.is_null() || item.as_object().is_some_and(Map::is_empty);
                let element = match below_schema {
                    Schema::Built { field: Some(field), .. } => Element::field(field.name),
                    _ => Element::field(name.clone()),
                };
                found.attach(element, below, is_leaf || is_bare || !is_named);
            } else {
                self.error("field not declared in schema");
            }
            self.path.truncate(mark);
        }
    }

    fn list(&mut self, schema: Schema<'_>, merge: Merge<'_>, list: &[Value], found: &mut Set) {
        let mut items = BTreeMap::new();
        for (index, item) in list.iter().enumerate() {
            let Some(key) = element(merge, item) else {
                self.error(format_args!("element {index}: associative list with keys has an element that omits all key fields"));
                continue;
            };
            if let (Merge::Keyed(_), true) = (merge, items.contains_key(&key)) {
                self.error(format_args!("duplicate entries for key {key}"));
                continue;
            }
            let mark = self.path.len();
            self.path.extend(self.tracks_keys.then(|| key.to_string()));
            let mut below = Set::default();
            self.value(schema.item(), item, &mut below);
            self.path.truncate(mark);
            items.insert(key, below);
        }
        items.into_iter().for_each(|(key, below)| found.attach(key, below, true));
    }
}

/// Upstream's apply accepts any field in a type with its own decoder, and in a bare `type: object` such as the metadata of an embedded template.
fn declares_fields(schema: Schema<'_>) -> bool {
    match schema {
        Schema::Built { shape: Shape::Map(_), .. } => true,
        Schema::Built { .. } => schema.facts().is_some_and(|facts| facts.special == Special::None),
        Schema::Structural(schema) | Schema::Preserving(schema) => {
            schema.get("properties").or(schema.get("additionalProperties")).is_some()
        }
        Schema::Untyped => false,
    }
}

/// What is wrong with a value that is not walked into. None: nothing. It names the type only: the value may be a password.
fn mismatch(schema: Schema<'_>, value: &Value) -> Option<String> {
    let Schema::Built { shape, .. } = schema else { return None };
    let go_type = (!value.is_null()).then(|| crate::check::go_type_of(value))?;
    let expected = match shape {
        Shape::Bool if !value.is_boolean() => "boolean",
        Shape::Int32 | Shape::Int64 | Shape::Double if !value.is_number() => {
            return Some(format!("expected numeric (int or float), got {go_type}"));
        }
        Shape::String | Shape::Bytes if !value.is_string() => "string",
        Shape::List(_) if !value.is_array() => "list",
        Shape::Map(_) if !value.is_object() => "map",
        Shape::Type(id) if id.facts().special == Special::None && !value.is_object() => "map",
        _ => return None,
    };
    Some(format!("expected {expected}, got {go_type}"))
}

/// The set with every named field on the way to a member a member too.
pub fn with_named_fields(schema: Schema<'_>, set: &Set) -> Set {
    let mut filled = Set::default();
    for node in set.nodes() {
        let (below_schema, is_named) = match node.element.parts() {
            (b'f', name) => child(schema, name),
            _ => (schema.item(), false),
        };
        filled.attach(node.element.clone(), with_named_fields(below_schema, &node.below), is_named || node.is_member);
    }
    filled
}

/// Whether `merge` is sure to leave `live` unchanged. `config` has passed `field_set`, so its keys are unique.
pub fn contains(schema: Schema<'_>, live: &Value, config: &Value) -> bool {
    if !config.is_object() && !config.is_array() {
        return live == config;
    }
    match (way(schema, [Some(live), Some(config)]), live, config) {
        (Way::Object, Value::Object(live), Value::Object(config)) => {
            config.iter().all(|(name, value)| live.get(name).is_some_and(|live| contains(child(schema, name).0, live, value)))
        }
        (Way::List(Merge::Keyed(_)), Value::Array(live), Value::Array(config)) if live == config => {
            config.iter().all(|item| contains(schema.item(), item, item))
        }
        (Way::List(keys), Value::Array(live), Value::Array(config)) => {
            let mut wanted = config.iter().map(|item| (element(keys, item), item)).peekable();
            let mut seen = HashSet::with_capacity(live.len());
            let is_contained = live.iter().all(|item| {
                let key = element(keys, item);
                let counterpart = wanted.next_if(|wanted| wanted.0 == key);
                seen.insert(key) && counterpart.is_none_or(|(_, wanted)| contains(schema.item(), item, wanted))
            });
            is_contained && wanted.next().is_none()
        }
        _ => live == config,
    }
}

/// `live` with all that `config` says.
pub fn merge(schema: Schema<'_>, live: Option<&Value>, config: &Value) -> Value {
    let Some(live) = live else { return config.clone() };
    match (way(schema, [Some(live), Some(config)]), live, config) {
        (Way::Object, Value::Object(live), Value::Object(config)) => {
            let untouched = live.iter().filter(|(name, _)| !config.contains_key(*name));
            let mut merged: Map<_, _> = untouched.map(|(name, value)| (name.clone(), value.clone())).collect();
            for (name, value) in config {
                let (below, _) = child(schema, name);
                let value = merge(below, live.get(name), value);
                merged.insert(name.clone(), value);
            }
            Value::Object(merged)
        }
        (Way::List(keys), Value::Array(live), Value::Array(config)) => Value::Array(merge_lists(schema, keys, live, config)),
        // Templates render null for no entries. Those that are there may be others'; pruning takes the applier's own.
        (Way::Object | Way::List(_), _, Value::Null) if !is_empty(Some(live)) => live.clone(),
        _ => config.clone(),
    }
}

/// Keeps the order of the configuration among its items, and items that it does not have where they are between shared ones.
fn merge_lists(schema: Schema<'_>, keys: Merge<'_>, live: &[Value], config: &[Value]) -> Vec<Value> {
    let name = |list: &[Value]| -> Vec<Element> { list.iter().enumerate().map(|(at, item)| element_at(keys, at, item)).collect() };
    let (live_names, config_names) = (name(live), name(config));
    let in_config: HashSet<&Element> = config_names.iter().collect();
    let mut in_live: HashMap<&Element, &Value> = HashMap::with_capacity(live.len());
    for (name, item) in live_names.iter().zip(live) {
        in_live.entry(name).or_insert(item);
    }
    let mut shared = config_names.iter().filter(|name| in_live.contains_key(name)).peekable();
    let mut merged = Vec::with_capacity(live.len() + config.len());
    let mut done: HashSet<&Element> = HashSet::default();
    let (mut l, mut r) = (0, 0);
    while l < live.len() || r < config.len() {
        if l < live.len() {
            let name = &live_names[l];
            if !in_config.contains(name) {
                merged.push(live[l].clone());
                l += 1;
                continue;
            }
            let is_next = r < config.len() && *name == config_names[r];
            if !is_next && (done.contains(name) || r >= config.len() || shared.peek().is_some_and(|next| *next != name)) {
                l += 1;
                continue;
            }
        }
        if r < config.len() {
            let name = &config_names[r];
            if done.insert(name) {
                merged.push(merge(schema.item(), in_live.get(name).copied(), &config[r]));
            }
            if shared.peek() == Some(&name) {
                shared.next();
            }
            if l < live.len() && live_names[l] == *name {
                l += 1;
            }
            r += 1;
        }
    }
    merged
}

/// The value without the members of the set. None: nothing is left.
pub fn remove(schema: Schema<'_>, value: &Value, unwanted: &Set) -> Option<Value> {
    match (way(schema, [Some(value), None]), value) {
        (Way::Object, Value::Object(map)) => {
            let mut kept = Map::new();
            for (name, item) in map {
                match unwanted.get((b'f', name)) {
                    Some(Node { is_member: true, .. }) => {}
                    Some(Node { below, .. }) => {
                        kept.extend(remove(child(schema, name).0, item, below).map(|item| (name.clone(), item)));
                    }
                    None => _ = kept.insert(name.clone(), item.clone()),
                }
            }
            (!kept.is_empty()).then_some(Value::Object(kept))
        }
        (Way::List(keys), Value::Array(list)) => {
            let mut kept = Vec::new();
            for (index, item) in list.iter().enumerate() {
                match unwanted.get(element_at(keys, index, item).parts()) {
                    Some(Node { is_member: true, .. }) => {}
                    Some(Node { below, .. }) => kept.extend(remove(schema.item(), item, below)),
                    None => kept.push(item.clone()),
                }
            }
            (!kept.is_empty()).then_some(Value::Array(kept))
        }
        _ => Some(value.clone()),
    }
}
