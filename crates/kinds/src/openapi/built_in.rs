//! The schemas of built-in types, packed by the build script. Unpacked when a document is asked for, not kept.

use std::collections::HashMap;
use std::io::Read;

use api::release::Release;
use serde_json::{Map, Value};

static PACKED: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/schemas.gz"));

/// The text of all schemas, by name.
pub(super) struct BuiltIn {
    text: String,
}

impl BuiltIn {
    pub fn unpack() -> Self {
        let mut text = String::new();
        flate2::read::GzDecoder::new(PACKED).read_to_string(&mut text).expect("the build script packed text");
        Self { text }
    }

    /// These schemas and all that they refer to. Names that are not built in are passed over.
    pub fn reachable(&self, release: Release, names: impl IntoIterator<Item = String>) -> Map<String, Value> {
        let release = release.to_string();
        let variants =
            self.text.lines().filter_map(|line| line.split_once('\t').and_then(|(name, rest)| Some((name, rest.split_once('\t')?))));
        let lines: HashMap<&str, &str> =
            variants.filter(|(_, (releases, _))| releases.contains(&release)).map(|(name, (_, json))| (name, json)).collect();
        let (mut found, mut pending) = (Map::new(), names.into_iter().collect::<Vec<String>>());
        while let Some(name) = pending.pop() {
            let Some(json) = lines.get(name.as_str()).filter(|_| !found.contains_key(&name)) else { continue };
            let schema: Value = serde_json::from_str(json).expect("the build script packed JSON");
            references(&schema, &mut pending);
            found.insert(name, schema);
        }
        found
    }
}

/// The names that a schema refers to.
fn references(schema: &Value, found: &mut Vec<String>) {
    match schema {
        Value::Object(map) => {
            if let Some(Value::String(name)) = map.get("$ref") {
                found.push(name.clone());
            }
            map.values().for_each(|value| references(value, found));
        }
        Value::Array(list) => list.iter().for_each(|value| references(value, found)),
        _ => {}
    }
}
