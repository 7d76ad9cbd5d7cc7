//! Reads types and their JSON schemas out of k8s-openapi's source, for tools and build scripts: compiled in as code, the schemas would take a third of its
//! build and megabytes of the program. Must not be linked into the program.

#![forbid(unsafe_code)]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

/// The minor numbers of the served releases. The types of the last one are compiled.
pub const RELEASES: std::ops::RangeInclusive<u8> = 34..=37;

pub type Result<T> = std::result::Result<T, String>;

/// Where cargo has the source of a package that the workspace of `root` depends on. Cargo itself tells it only after fetching every other dependency, those
/// of other systems included: it is asked where sources are vendored, or where this one was never fetched.
pub fn source_of(package: &str, root: &Path) -> Result<PathBuf> {
    let version = locked(package, root)?;
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(std::env::home_dir()?.join(".cargo"))).ok_or("neither CARGO_HOME nor HOME is set")?;
    let registries = std::fs::read_dir(home.join("registry/src")).into_iter().flatten().flatten();
    let mut folders = registries.map(|registry| registry.path().join(format!("{package}-{version}")));
    folders.find(|folder| folder.join("Cargo.toml").is_file()).map_or_else(|| asked(package, root), Ok)
}

/// The version that Cargo.lock names.
fn locked(package: &str, root: &Path) -> Result<String> {
    let lock = root.ancestors().map(|folder| folder.join("Cargo.lock")).find(|lock| lock.is_file()).ok_or("no Cargo.lock")?;
    let text = std::fs::read_to_string(&lock).map_err(|error| format!("{}: {error}", lock.display()))?;
    let mut lines = text.lines().skip_while(|line| *line != format!("name = \"{package}\""));
    let version = lines.nth(1).and_then(|line| line.strip_prefix("version = \"")?.strip_suffix('"'));
    version.map(str::to_owned).ok_or_else(|| format!("{package} is no dependency"))
}

fn asked(package: &str, root: &Path) -> Result<PathBuf> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["metadata", "--locked", "--format-version", "1"])
        .current_dir(root)
        .output()
        .map_err(|error| format!("running cargo metadata: {error}"))?;
    if !output.status.success() {
        return Err(format!("cargo metadata: {}", String::from_utf8_lossy(&output.stderr)));
    }
    let metadata: Value = serde_json::from_slice(&output.stdout).map_err(|error| format!("cargo metadata: {error}"))?;
    let mut packages = metadata["packages"].as_array().into_iter().flatten();
    let found = packages.find(|found| found["name"] == package).and_then(|found| found["manifest_path"].as_str());
    found.and_then(|manifest| Some(Path::new(manifest).parent()?.to_owned())).ok_or_else(|| format!("{package} has no source"))
}

/// All schemas of release 1.`minor` by their OpenAPI name. `$ref`s are OpenAPI names.
pub fn read(k8s_openapi: &Path, minor: u8) -> Result<BTreeMap<String, Value>> {
    let found = of_files(k8s_openapi, minor, &items)?;
    let names: BTreeMap<String, String> = found.iter().map(|item| (item.path.clone(), item.name.clone())).collect();
    let mut schemas = BTreeMap::new();
    for mut item in found {
        resolve(&mut item.schema, &names)?;
        schemas.insert(item.name, item.schema);
    }
    Ok(schemas)
}

/// What each file of generated types has, read from its text and its module's path. A type is in its module by name.
fn of_files<T>(k8s_openapi: &Path, minor: u8, read: &dyn Fn(&str, &str) -> Result<Vec<T>>) -> Result<Vec<T>> {
    let mut found = Vec::new();
    let mut pending = vec![(k8s_openapi.join(format!("src/v1_{minor}")), String::from("crate"))];
    while let Some((folder, module)) = pending.pop() {
        let entries = std::fs::read_dir(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        for entry in entries {
            let path = entry.map_err(|error| error.to_string())?.path();
            let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default().to_owned();
            if path.is_dir() {
                pending.push((path, format!("{module}::{stem}")));
            } else {
                let text = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
                found.extend(read(&text, &module).map_err(|error| format!("{}: {error}", path.display()))?);
            }
        }
    }
    Ok(found)
}

/// A generated type with named fields.
#[derive(Debug, PartialEq, Eq)]
pub struct Struct {
    /// `crate::api::core::v1::Pod`
    pub path: String,
    /// As Rust and as JSON names them, in their order.
    pub fields: Vec<(String, String)>,
    /// It has an apiVersion and a kind, which are no fields.
    pub is_resource: bool,
    /// Its `Default` is derived.
    pub has_default: bool,
    /// The JSON names of those that cannot be absent.
    pub required: Vec<String>,
}

/// All types with named fields, by path.
pub fn structs(k8s_openapi: &Path) -> Result<Vec<Struct>> {
    let mut found = of_files(k8s_openapi, *RELEASES.end(), &|text, module| Ok(fields(text, module).into_iter().collect()))?;
    found.sort_unstable_by(|a, b| a.path.cmp(&b.path));
    Ok(found)
}

/// The paths of the types that wrap any JSON value, sorted. Go's empty structs are among them.
pub fn free_forms(k8s_openapi: &Path) -> Result<Vec<String>> {
    let mut found = of_files(k8s_openapi, *RELEASES.end(), &|text, module| {
        let names = text.lines().filter_map(|line| line.strip_prefix("pub struct ")?.strip_suffix("(pub crate::serde_json::Value);"));
        Ok(names.map(|name| format!("{module}::{name}")).collect())
    })?;
    found.sort_unstable();
    Ok(found)
}

/// The one type of a source file. What its fields are called in JSON says the code that reads them: `"timeAdded" => Field::Key_time_added,`.
fn fields(text: &str, module: &str) -> Option<Struct> {
    let (before, after) = text.split_once("\npub struct ")?;
    let name = after.split(' ').next().filter(|name| name.chars().all(char::is_alphanumeric))?;
    let is_resource = text.contains(&format!("impl crate::Resource for {name} {{"));
    let read = text.lines().filter_map(|line| line.trim().strip_suffix(',')?.split_once(" => Field::Key_"));
    let fields = read.map(|(json, rust)| (rust.to_owned(), json.trim_matches('"').to_owned()));
    let required = text.split("missing_field(\"").skip(1).filter_map(|rest| rest.split('"').next());
    Some(Struct {
        path: format!("{module}::{name}"),
        fields: fields.skip(if is_resource { 2 } else { 0 }).collect(),
        is_resource,
        has_default: before.lines().last()?.contains("Default"),
        required: required.map(str::to_owned).collect(),
    })
}

struct Item {
    /// `crate::api::core::v1::Pod`
    path: String,
    name: String,
    schema: Value,
}

/// The schemas of one source file: `JsonSchema for NAME`, its OpenAPI name in quotes, then `json_schema!(...)`.
fn items(text: &str, module: &str) -> Result<Vec<Item>> {
    let mut items = Vec::new();
    for part in text.split("JsonSchema for ").skip(1) {
        let type_name: String = part.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
        let name = part.split('"').nth(1).ok_or("a schema without a name")?;
        let Some((_, body)) = part.split_once("json_schema!(") else { continue };
        let json = to_json(body).ok_or_else(|| format!("the schema of {type_name} never ends"))?;
        let schema = serde_json::from_str(&json).map_err(|error| format!("the schema of {type_name}: {error}"))?;
        items.push(Item { path: format!("{module}::{type_name}"), name: name.to_owned(), schema });
    }
    Ok(items)
}

/// The macro's argument as JSON: references are written as code, and lists end with a comma.
fn to_json(mut rest: &str) -> Option<String> {
    const REFERENCE: &str = "__gen.subschema_for::<";
    let mut out = String::new();
    let mut depth = 0;
    while let Some(next) = rest.chars().next() {
        match next {
            '"' => {
                let length = string_length(rest)?;
                out.push_str(&rest[..length]);
                rest = &rest[length..];
                continue;
            }
            '{' | '[' => depth += 1,
            '}' | ']' => {
                depth -= 1;
                if out.trim_end().ends_with(',') {
                    out.truncate(out.trim_end().len() - 1);
                }
                if depth == 0 {
                    out.push(next);
                    return Some(out);
                }
            }
            '(' | '_' => {
                let length = if next == '(' { code_length(rest)? } else { rest.find("()")? + 2 };
                let code = &rest[..length];
                let path = code.split_once(REFERENCE)?.1.split_once('>')?.0;
                let mut schema = json!({"$ref": path});
                if let Some((_, description)) = code.split_once(r#""description".into(), "#) {
                    schema["description"] = serde_json::from_str(&description[..string_length(description)?]).ok()?;
                }
                out.push_str(&schema.to_string());
                rest = &rest[length..];
                continue;
            }
            _ => {}
        }
        out.push(next);
        rest = &rest[next.len_utf8()..];
    }
    None
}

/// Of the string that `text` begins with, its quotes included.
fn string_length(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    text.char_indices().skip(1).find_map(|(at, c)| {
        let ends = c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        ends.then_some(at + 1)
    })
}

/// Of the parenthesis that `text` begins with, to the one that closes it.
fn code_length(text: &str) -> Option<usize> {
    let (mut at, mut depth) = (0, 0);
    while let Some(next) = text[at..].chars().next() {
        match next {
            '"' => {
                at += string_length(&text[at..])?;
                continue;
            }
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
        at += next.len_utf8();
        if depth == 0 {
            return Some(at);
        }
    }
    None
}

fn resolve(schema: &mut Value, names: &BTreeMap<String, String>) -> Result<()> {
    match schema {
        Value::Object(map) => {
            if let Some(Value::String(reference)) = map.get_mut("$ref") {
                *reference = names.get(reference).ok_or_else(|| format!("no schema for {reference}"))?.clone();
            }
            map.values_mut().try_for_each(|value| resolve(value, names))
        }
        Value::Array(list) => list.iter_mut().try_for_each(|value| resolve(value, names)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_becomes_json() {
        let text = r#"
impl crate::schemars::JsonSchema for Pod {
    fn schema_name() { "io.k8s.api.core.v1.Pod".into() }
    fn json_schema(__gen: &mut G) -> S {
        crate::schemars::json_schema!({
            "type": "object",
            "properties": {
                "spec": ({
                    let mut schema_obj = __gen.subschema_for::<crate::api::core::v1::PodSpec>();
                    schema_obj.ensure_object().insert("description".into(), "What (\"it\") is, {or} not.".into());
                    schema_obj
                }),
                "more": {"type": "array", "items": (__gen.subschema_for::<crate::api::core::v1::PodSpec>()),},
                "bare": __gen.subschema_for::<crate::api::core::v1::PodSpec>(),
            },
        })
    }
}"#;
        let items = items(text, "crate::api::core::v1").expect("a schema");
        assert_eq!((items[0].path.as_str(), items[0].name.as_str()), ("crate::api::core::v1::Pod", "io.k8s.api.core.v1.Pod"));
        let reference = "crate::api::core::v1::PodSpec";
        let wanted = json!({"type": "object", "properties": {
            "spec": {"$ref": reference, "description": "What (\"it\") is, {or} not."},
            "more": {"type": "array", "items": {"$ref": reference}},
            "bare": {"$ref": reference},
        }});
        assert_eq!(items[0].schema, wanted);
    }

    #[test]
    fn fields_have_two_names() {
        let text = r#"
#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    pub last_time: Time,
}
impl crate::Resource for Series {
                            "apiVersion" => Field::Key_api_version,
                            "kind" => Field::Key_kind,
                            "lastTime" => Field::Key_last_time,
                            _ => Field::Other,
                        Field::Key_last_time => value_last_time = crate::serde::de::MapAccess::next_value(&mut map)?,
                    last_time: value_last_time.ok_or_else(|| crate::serde::de::Error::missing_field("lastTime"))?,
"#;
        let expected = Struct {
            path: "crate::Series".to_owned(),
            fields: vec![("last_time".to_owned(), "lastTime".to_owned())],
            is_resource: true,
            has_default: false,
            required: vec!["lastTime".to_owned()],
        };
        assert_eq!(fields(text, "crate"), Some(expected));
        assert_eq!(fields("\npub struct Time(pub Timestamp);\n", "crate"), None);
        assert_eq!(fields("\npub struct List<T> where T: Kind {\n", "crate"), None);
    }
}
