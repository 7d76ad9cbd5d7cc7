//! What fuzzers call, and quick runs of the same as tests: any schema with any object. Pruning, defaulting and apply keep their laws, and nothing panics.

use api::{FieldErrors, Path};
use serde_json::{Map, Value, json};

use super::rules::{self, Rules};
use super::{structure, validate};
use crate::apply::FieldManager;
use crate::fuzz::Choices;
use crate::kind::KindInfo;
use crate::schema::Schema;

const NAMES: &[&str] = &["a", "b", "c", "x-y", "metadata", "kind"];
const FLAGS: &[&str] = &[
    "nullable",
    "x-kubernetes-preserve-unknown-fields",
    "x-kubernetes-embedded-resource",
    "x-kubernetes-int-or-string",
    "uniqueItems",
    "exclusiveMinimum",
];
const LIMITS: &[&str] =
    &["minLength", "maxLength", "minimum", "maximum", "multipleOf", "minItems", "maxItems", "minProperties", "maxProperties"];
const RULES: &[&str] =
    &["self.a == oldSelf.a", "self.all(x, x != 1)", "has(self.b) && self.b.size() < 3", "self == self", "self > 1 ||", "self.c[5]"];
const TEXTS: &[&str] = &["", "a", "2026-01-01T00:00:00Z", "10.0.0.1", "^a+$", "(", "1Gi", "\u{e9}"];
const FORMATS: &[&str] = &["date-time", "ipv4", "int32", "uuid", "none", "byte", "duration"];
const MAX_DEPTH: usize = 5;

impl Choices<'_> {
    fn scalar(&mut self) -> Value {
        match self.byte() % 5 {
            0 => json!(self.pick(TEXTS)),
            1 => json!(self.pick(&[0, 1, -1, i64::MAX, i64::MIN])),
            2 => json!(self.pick(&[0.5, 1.0, 1e300])),
            3 => json!(true),
            _ => json!(self.pick(NAMES)),
        }
    }

    fn schema(&mut self, depth: usize) -> Value {
        let kind = *self.pick(&["object", "object", "array", "string", "integer", "number", "boolean", ""]);
        let mut schema = json!({ "type": kind });
        while self.byte() > 170 {
            let flag = *self.pick(FLAGS);
            schema[flag] = json!(true);
        }
        while self.byte() > 190 {
            let (limit, value) = (*self.pick(LIMITS), self.byte() % 4);
            schema[limit] = json!(value);
        }
        match self.byte() {
            240.. => schema["enum"] = json!([self.scalar(), self.scalar()]),
            220.. => schema["pattern"] = json!(self.pick(TEXTS)),
            200.. => schema["format"] = json!(self.pick(FORMATS)),
            180.. => schema["x-kubernetes-validations"] = json!([{ "rule": self.pick(RULES) }]),
            160.. => schema["x-kubernetes-list-type"] = json!(self.pick(&["set", "map", "atomic"])),
            // Defaults of a definition have to be valid; a text is that often enough.
            130.. if kind != "object" && kind != "array" => schema["default"] = self.scalar(),
            _ => {}
        }
        if depth >= MAX_DEPTH {
            return schema;
        }
        match kind {
            "object" if self.byte() > 200 => {
                schema["additionalProperties"] = if self.byte() > 100 { self.schema(depth + 1) } else { json!(true) };
            }
            "object" => {
                let count = self.byte() % 4;
                schema["properties"] =
                    (0..count).map(|_| ((*self.pick(NAMES)).to_owned(), self.schema(depth + 1))).collect::<Map<_, _>>().into();
                schema["required"] = if self.byte() > 200 { json!([self.pick(NAMES)]) } else { json!([]) };
            }
            "array" => schema["items"] = self.schema(depth + 1),
            _ => {}
        }
        schema
    }

    /// What somebody sends: now and then it is what the schema wants.
    fn instance(&mut self, schema: &Value, depth: usize) -> Value {
        if depth > MAX_DEPTH || self.byte() > 230 {
            return if self.byte() > 128 { Value::Null } else { self.scalar() };
        }
        let inner = |name: &str| schema["properties"].get(name).or(schema.get("additionalProperties")).cloned().unwrap_or_default();
        match schema["type"].as_str() {
            Some("array") => (0..self.byte() % 4).map(|_| self.instance(&schema["items"], depth + 1)).collect(),
            Some("string" | "integer" | "number" | "boolean") => self.scalar(),
            _ => {
                let count = self.byte() % 5;
                let fields = (0..count).map(|_| {
                    let name = *self.pick(NAMES);
                    (name.to_owned(), self.instance(&inner(name), depth + 1))
                });
                Value::Object(fields.collect())
            }
        }
    }
}

impl Choices<'_> {
    /// A schema that a definition may have, with every way to merge.
    fn structural(&mut self, depth: usize) -> Value {
        let text = json!({"type": "string"});
        match self.byte() % if depth < MAX_DEPTH { 9 } else { 3 } {
            0 => text,
            1 => json!({"type": "array", "items": text, "x-kubernetes-list-type": self.pick(&["set", "atomic"])}),
            2 => json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true}),
            3 => json!({"type": "object", "additionalProperties": self.structural(depth + 1)}),
            4 | 5 => {
                let item = json!({"type": "object", "required": ["id"], "properties": {"id": text, "a": self.structural(depth + 1)}});
                json!({"type": "array", "items": item, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["id"]})
            }
            _ => {
                let properties = json!({"a": self.structural(depth + 1), "b": self.structural(depth + 1)});
                json!({"type": "object", "x-kubernetes-map-type": self.pick(&["granular", "granular", "atomic"]), "properties": properties})
            }
        }
    }

    /// What is valid under it. Nothing in it is empty: who owns nothing in a list or a map does not keep it there.
    fn valid(&mut self, schema: &Value) -> Value {
        let names = *self.pick(&[&["a"][..], &["b"], &["a", "b"], &["b", "a"]]);
        let (items, inner) = (&schema["items"], |name: &str| schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]));
        match schema["type"].as_str() {
            Some("array") if items["type"] == "object" => {
                names.iter().map(|name| json!({"id": name, "a": self.valid(&items["properties"]["a"])})).collect()
            }
            Some("array") => json!(names),
            Some("object") => Value::Object(names.iter().map(|name| ((*name).to_owned(), self.valid(inner(name)))).collect()),
            _ => json!(self.pick(NAMES)),
        }
    }
}

/// Whether `whole` has all that `part` says. A null says nothing.
fn is_within(part: &Value, whole: &Value) -> bool {
    match (part, whole) {
        (Value::Object(part), Value::Object(_)) => part.iter().all(|(name, value)| is_within(value, &whole[name])),
        (Value::Array(part), Value::Array(whole)) => part.iter().all(|item| whole.iter().any(|other| is_within(item, other))),
        _ => part.is_null() || part == whole,
    }
}

fn applies(choices: &mut Choices<'_>) {
    let spec = choices.structural(2);
    let schema = json!({"type": "object", "x-kubernetes-embedded-resource": true, "properties": {"spec": spec}});
    let nothing = json!({"apiVersion": "a.b/v1", "kind": "A", "metadata": {"name": "a"}});
    let [first, second] = [(); 2].map(|()| {
        let mut config = nothing.clone();
        config["spec"] = choices.valid(&spec);
        config
    });
    let apply = |manager: &str, live: Option<&Value>, config: &Value, force: bool| {
        let (part, schema, now) = (crate::parts::of(&KindInfo::DEFAULT, ""), Schema::Structural(&schema), jiff::Timestamp::UNIX_EPOCH);
        let manager = FieldManager { manager, subresource: "", part, api_version: "a.b/v1", schema, now };
        manager.apply(live, config, force).unwrap_or_else(|error| panic!("{error:?}: {spec} {config}"))
    };
    let made = apply("one", None, &first, false);
    assert_eq!(made["spec"], first["spec"], "{spec}");
    assert_eq!(apply("one", Some(&made), &first, false), made, "twice is once: {spec}");
    assert_eq!(apply("one", Some(&made), &nothing, false).get("spec"), None, "what nobody wants goes: {spec} {first}");
    assert_eq!(apply("one", Some(&made), &second, false)["spec"], second["spec"], "a sole owner gets just what it says: {spec} {first}");
    let shared = apply("two", Some(&made), &first, false);
    assert_eq!(apply("one", Some(&shared), &nothing, false)["spec"], first["spec"], "what another one wants stays: {spec}");
    assert!(is_within(&second["spec"], &apply("two", Some(&made), &second, true)["spec"]), "force wins: {spec} {first} {second}");
}

/// Defaulting also drops the unknown fields of an embedded object's metadata.
fn clear_metadata(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.remove("metadata");
            fields.values_mut().for_each(clear_metadata);
        }
        Value::Array(items) => items.iter_mut().for_each(clear_metadata),
        _ => {}
    }
}

pub fn schema(data: &[u8]) {
    let mut choices = Choices(data);
    let schema = choices.schema(0);
    let (mut object, old) = (choices.instance(&schema, 0), choices.instance(&schema, 0));
    let sent = object.clone();
    for change in [structure::prune, structure::default] {
        change(&mut object, &schema);
        let once = object.clone();
        change(&mut object, &schema);
        assert_eq!(object, once, "{schema}");
    }
    let mut pruned = sent.clone();
    structure::prune(&mut pruned, &schema);
    assert!(is_within(&pruned, &sent), "pruning only takes away: {schema}");
    clear_metadata(&mut pruned);
    assert!(is_within(&pruned, &object), "defaults only come where nothing is: {schema}");
    applies(&mut choices);
    let mut errors = FieldErrors::default();
    rules::check(&mut errors, &Path::new("schema"), &schema, &Default::default());
    validate::validate(&Path::default(), &object, &schema, &mut errors);
    if let Some(compiled) = Rules::new(&schema) {
        rules::run(&compiled, &object, Some(&old), &mut errors);
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    #[test]
    fn odd_schemas() {
        for round in 0..2_000 {
            let mut rng = StdRng::seed_from_u64(round);
            let data: Vec<u8> = std::iter::repeat_with(|| rng.random::<u8>()).take(800).collect();
            assert!(std::panic::catch_unwind(|| super::schema(&data)).is_ok(), "round {round}");
        }
    }
}
