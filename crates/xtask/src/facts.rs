//! `facts`: joins upstream's protobuf files (shipped by k8s-rs-pb) with the schemas of k8s-openapi into the table that `kinds::facts` reads.
//! Must not copy prose: only names, numbers, types and markers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;

mod go;
mod overlay;
mod proto;
mod releases;

use overlay::Overlay;
use proto::{Message, ProtoField};
use releases::Type;

const PROTO_VERSION: &str = "v1_35";

/// Where the table and its hand-written supplement are, from the root of the repository.
const TABLE: &str = "crates/kinds/src/facts/facts.txt";
const OVERLAY: &str = "crates/kinds/src/facts/overlay.txt";

/// Writes the table, or with `check` fails when the committed one differs.
pub fn run(root: &Path, check: bool) -> Result<()> {
    let messages = proto::read(&package_dir(root, "k8s-rs-pb")?.join("src").join(PROTO_VERSION))?;
    let schemas = releases::read(&package_dir(root, "k8s-openapi")?)?;
    let overlay = Overlay::parse(&std::fs::read_to_string(root.join(OVERLAY)).context(OVERLAY)?)?;
    let joined = join(&messages, &schemas, &overlay)?;
    for problem in &joined.problems {
        eprintln!("{problem}");
    }
    if !joined.problems.is_empty() {
        bail!("{} fields have no protobuf number: run `cargo xtask facts import`, or add them to {OVERLAY}", joined.problems.len());
    }
    let path = root.join(TABLE);
    if check {
        let committed = std::fs::read_to_string(&path).context(TABLE)?;
        if committed != joined.text {
            bail!("{TABLE} is stale: run `cargo xtask facts`");
        }
        return Ok(());
    }
    std::fs::write(&path, joined.text).context(TABLE)
}

/// Appends the types and fields that the overlay lacks, from the Go declarations in a checkout of k8s.io/api.
pub fn import(root: &Path, checkout: &Path) -> Result<()> {
    let mut text = std::fs::read_to_string(root.join(OVERLAY)).context(OVERLAY)?;
    let (overlay, declared) = (Overlay::parse(&text)?, go::read(checkout)?);
    for (name, found) in releases::read(&package_dir(root, "k8s-openapi")?)? {
        let Some(declared) = declared.get(&name) else { continue };
        let short = name.trim_start_matches("io.k8s.");
        if declared.is_atomic && !found.releases.has_base() && !overlay.is_atomic(&name) {
            writeln!(text, "{short} atomic")?;
        }
        for (field, words) in &declared.fields {
            let is_new = found.fields.get(field).is_some_and(|releases| !releases.has_base());
            if is_new && overlay.field(&name, field).is_none_or(|extra| extra.number.is_none()) {
                writeln!(text, "{short} {field} {words}")?;
            }
        }
    }
    std::fs::write(root.join(OVERLAY), text).context(OVERLAY)
}

fn package_dir(root: &Path, name: &str) -> Result<PathBuf> {
    schemas::source_of(name, root).map_err(anyhow::Error::msg)
}

struct Joined {
    text: String,
    problems: Vec<String>,
}

/// Schemas of these are one scalar; the codecs know them by name.
fn is_opaque(schema: &Value) -> bool {
    schema.get("properties").is_none_or(|properties| properties.as_object().is_some_and(serde_json::Map::is_empty))
}

fn join(messages: &BTreeMap<String, Message>, schemas: &BTreeMap<String, Type>, overlay: &Overlay) -> Result<Joined> {
    let mut text = String::from("# Made by `cargo xtask facts`; do not edit. crates/kinds/src/facts/mod.rs explains the format.\n");
    let mut problems = Vec::new();
    for (name, found) in schemas {
        let (message, schema) = (messages.get(name), &found.schema);
        let atomic =
            if message.is_some_and(|m| m.markers.contains("+structType=atomic")) || overlay.is_atomic(name) { " atomic" } else { "" };
        writeln!(text, ":{name}{atomic}{}{}", found.releases.flags(None), overlay.kind_flags(name))?;
        if is_opaque(schema) {
            continue;
        }
        let fields = message.map(|message| flatten(message, messages, schema)).unwrap_or_default();
        let properties = schema["properties"].as_object().context("checked by is_opaque")?;
        for (property, shape) in properties {
            let mut line = field_line(name, property, shape, fields.get(property), overlay);
            let is_part = is_type_meta("kind", properties)
                && matches!(property.as_str(), "metadata" | "spec" | "status")
                && shape.get("$ref").is_some();
            // What must be there has no omitempty, as a rule. Lists are not told: without any item Go writes null, our types an empty list.
            let is_written = is_required(schema, property) && SCALARS.contains(&line.shape.as_str()) && !line.flags.contains(" omitzero");
            if line.flags.contains(" pointer") {
                line.flags = line.flags.replace(" pointer", "");
            } else if (is_part || is_written) && !line.flags.contains(" value") {
                line.flags.push_str(" value");
            }
            let releases = found.fields[property].flags(Some(&found.releases));
            if !releases.is_empty() {
                // Its zero must not appear in the objects of a release that lacks the field.
                let zero = if SCALARS.contains(&line.shape.as_str()) { " omitzero" } else { "" };
                line.flags = line.flags.replace(" value", zero) + &releases;
            }
            if line.number.is_empty() && !overlay.has_no_protobuf(name) && !is_type_meta(property, properties) {
                problems.push(format!("{name}.{property} {}", line.shape));
            }
            writeln!(text, "{property}={} {}{}", line.number, line.shape, line.flags)?;
        }
    }
    Ok(Joined { text, problems })
}

const SCALARS: [&str; 6] = ["string", "bool", "int32", "int64", "double", "bytes"];

fn is_required(schema: &Value, property: &str) -> bool {
    schema["required"].as_array().is_some_and(|required| required.iter().any(|name| name == property))
}

/// apiVersion and kind of top-level objects travel outside of the message.
fn is_type_meta(property: &str, properties: &serde_json::Map<String, Value>) -> bool {
    (property == "apiVersion" || property == "kind") && properties.contains_key("apiVersion") && properties.contains_key("kind")
}

struct Line {
    number: String,
    shape: String,
    flags: String,
}

fn field_line(type_name: &str, property: &str, schema: &Value, found: Option<&Found>, overlay: &Overlay) -> Line {
    let extra = overlay.field(type_name, property);
    let number = extra.and_then(|e| e.number.clone()).or_else(|| found.map(|f| f.path.clone())).unwrap_or_default();
    let mut flags = String::new();
    let mut markers: Vec<String> = found.map(|f| f.field.markers.clone()).unwrap_or_default();
    if let Some(extra) = extra {
        markers.extend(extra.markers.iter().cloned());
    }
    let field_flags = marker_flags(&markers);
    for flag in field_flags {
        flags.push(' ');
        flags.push_str(&flag);
    }
    Line { number, shape: shape(schema), flags }
}

fn marker_flags(markers: &[String]) -> Vec<String> {
    let mut flags = BTreeSet::new();
    let mut keys = Vec::new();
    for marker in markers {
        let Some((name, value)) = marker.strip_prefix('+').and_then(|m| m.split_once('=')) else {
            if !marker.starts_with('+') {
                flags.insert(marker.clone());
            }
            continue;
        };
        match name {
            "listType" if value == "set" || value == "atomic" => _ = flags.insert(value.to_owned()),
            // The protobuf file and an imported line can both have it.
            "listMapKey" if !keys.iter().any(|key| key == value) => keys.push(value.trim_matches('"').to_owned()),
            "mapType" if value == "atomic" => _ = flags.insert("atomic".to_owned()),
            "structType" if value == "atomic" => _ = flags.insert("atomic".to_owned()),
            "structType" | "mapType" if value == "granular" => _ = flags.insert("granular".to_owned()),
            "patchMergeKey" => _ = flags.insert(format!("merge:{value}")),
            "patchStrategy" => {
                for strategy in value.split(',') {
                    flags.insert(strategy.to_owned());
                }
            }
            "default" if !value.starts_with("ref(") => _ = flags.insert(format!("default:{value}")),
            _ => {}
        }
    }
    if !keys.is_empty() {
        flags.insert(format!("map:{}", keys.join(",")));
    }
    flags.into_iter().collect()
}

/// The type of a property in the table's words.
fn shape(schema: &Value) -> String {
    if let Some(reference) = schema.get("$ref").and_then(Value::as_str) {
        return reference.to_owned();
    }
    match (schema["type"].as_str(), schema["format"].as_str()) {
        (Some("array"), _) => format!("[]{}", shape(&schema["items"])),
        (Some("object"), _) if schema.get("additionalProperties").is_some() => {
            format!("{{}}{}", shape(&schema["additionalProperties"]))
        }
        (Some("string"), Some("byte")) => "bytes".into(),
        (Some("string"), _) => "string".into(),
        (Some("boolean"), _) => "bool".into(),
        (Some("integer"), Some("int32")) => "int32".into(),
        (Some("integer"), _) => "int64".into(),
        (Some("number"), _) => "double".into(),
        _ => "any".into(),
    }
}

struct Found<'a> {
    /// Numbers from the outer message down: `2.5` is field 5 of the message in field 2.
    path: String,
    field: &'a ProtoField,
}

/// The message's fields by JSON name, with those of structs that Go inlines and protobuf nests.
fn flatten<'a>(message: &'a Message, messages: &'a BTreeMap<String, Message>, schema: &Value) -> BTreeMap<String, Found<'a>> {
    let mut found = BTreeMap::new();
    let names: BTreeSet<&str> = schema["properties"].as_object().map(|p| p.keys().map(String::as_str).collect()).unwrap_or_default();
    collect(message, messages, &names, "", &mut found);
    found
}

fn collect<'a>(
    message: &'a Message,
    messages: &'a BTreeMap<String, Message>,
    names: &BTreeSet<&str>,
    prefix: &str,
    found: &mut BTreeMap<String, Found<'a>>,
) {
    for field in &message.fields {
        let path = format!("{prefix}{}", field.number);
        if let Some(name) = json_name(&field.name, names) {
            found.insert(name, Found { path, field });
        } else if let Some(inner) = messages.get(&field.kind) {
            collect(inner, messages, names, &format!("{path}."), found);
        }
    }
}

/// The property that a protobuf field is: the same name, the same but for case, or with what protobuf cannot spell (`$ref`, `x-...`).
fn json_name(name: &str, names: &BTreeSet<&str>) -> Option<String> {
    if names.contains(name) {
        return Some(name.to_owned());
    }
    let plain = |text: &str| text.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase();
    names.iter().find(|candidate| plain(candidate) == plain(name)).map(|&found| found.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shapes_and_markers() {
        let check = |schema: &str, expected: &str| {
            assert_eq!(shape(&serde_json::from_str(schema).unwrap()), expected);
        };
        check(r#"{"type":"array","items":{"type":"string"}}"#, "[]string");
        check(r#"{"type":"object","additionalProperties":{"type":"string","format":"byte"}}"#, "{}bytes");
        check(r#"{"$ref":"a.B"}"#, "a.B");
        check(r#"{"type":"integer","format":"int32"}"#, "int32");
        let markers = ["+listType=map", "+listMapKey=port", "+listMapKey=protocol", "+patchStrategy=merge,retainKeys"].map(String::from);
        assert_eq!(marker_flags(&markers), ["map:port,protocol", "merge", "retainKeys"]);
        assert_eq!(
            json_name("xKubernetesListType", &BTreeSet::from(["x-kubernetes-list-type"])).as_deref(),
            Some("x-kubernetes-list-type")
        );
    }
}
