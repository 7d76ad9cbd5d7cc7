//! `kubectl explain`: what the fields of a kind mean, from the server's OpenAPI v3.

use anyhow::{Result, anyhow};
use serde_json::{Value, json};

use crate::command::{Call, Command, Completes};
use crate::failure::Ended;
use crate::flags::{Flag, Given};
use crate::output;
use crate::resources::{Resource, Resources};

pub static EXPLAIN: Command = Command {
    name: "explain",
    about: "Get documentation for a resource",
    examples: "# The fields of a kind\nkubectl explain pods\n\n# One of them, and those in it\nkubectl explain pods.spec.containers\n\n# All fields, without \
               descriptions\nkubectl explain deployment --recursive",
    usage: "TYPE[.FIELD]... [--recursive=FALSE|TRUE] [--api-version=api-version-group]",
    flags: &[&[
        Flag::switch("recursive", "List nested fields recursively, without descriptions").short('R'),
        Flag::number("max-depth", "0", "With --recursive, how many levels of fields to list; 0 means all"),
        Flag::text("api-version", "The version of the kind: group/version"),
        Flag::text("output", "The format: plaintext is the only one").default("plaintext").short('o'),
    ]],
    completes: Completes::Objects,
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: Call) -> Result<()> {
    let given = &call.given;
    let word = match &given.arguments[..] {
        [] => {
            return Err(anyhow!(
                "You must specify the type of resource to explain. Use \"kubectl api-resources\" for a complete list of supported resources."
            ));
        }
        [word] => word,
        _ => return Err(anyhow!("We accept only this format: explain RESOURCE")),
    };
    if given.text("output") != "plaintext" {
        return Err(anyhow!("unrecognized format: {}", given.text("output")));
    }
    let levels = levels(given)?;
    let session = call.session().await?;
    let (resource, path) = match find(session.resources().await?, word, given.text("api-version")) {
        Ok(found) => found,
        Err(error) if given.has("api-version") => return Err(error),
        Err(error) => {
            // Upstream leaves out the usual beginning here.
            notice!("{error}");
            return Err(Ended(1).into());
        }
    };
    let root = if resource.group.is_empty() { "api" } else { "apis" };
    let index = session.get("/openapi/v3").await?;
    let address = index["paths"][format!("{root}/{}", resource.api_version())]["serverRelativeURL"].as_str();
    let address =
        address.ok_or_else(|| anyhow!("couldn't find resource for \"{}, Resource={}\"", resource.api_version(), resource.plural))?;
    let document = session.get(address).await?;
    let (text, error) = explained(&document, resource, &path, levels);
    output::write(&text);
    error.map_or(Ok(()), |error| Err(anyhow!("{error}")))
}

/// How deep to recurse; `None` without `--recursive`.
fn levels(given: &Given) -> Result<Option<usize>> {
    match (usize::try_from(given.number("max-depth")), given.on("recursive")) {
        (Err(_), _) => Err(anyhow!("--max-depth must be non-negative")),
        (Ok(0), is_recursive) => Ok(is_recursive.then_some(usize::MAX)),
        (Ok(_), false) => Err(anyhow!("--max-depth requires --recursive")),
        (Ok(levels), true) => Ok(Some(levels)),
    }
}

/// The kind that a path begins with, whose group may follow, and the fields behind it.
fn find<'a, 'b>(resources: &'a Resources, word: &'b str, api_version: &str) -> Result<(&'a Resource, Vec<&'b str>)> {
    let (name, rest) = word.split_once('.').unwrap_or((word, ""));
    let with_group = resources.iter().find(|resource| {
        let behind = rest.strip_prefix(resource.group.as_str()).filter(|_| !resource.group.is_empty());
        behind.is_some_and(|behind| behind.is_empty() || behind.starts_with('.'))
            && resources.find(&format!("{name}.{}", resource.group)).is_ok()
    });
    let (mut resource, rest) = match with_group {
        Some(known) => (resources.find(&format!("{name}.{}", known.group))?, rest[known.group.len()..].trim_start_matches('.')),
        None => (resources.find(name)?, rest),
    };
    if !api_version.is_empty() {
        let same = |other: &&Resource| other.api_version() == api_version && other.plural == resource.plural;
        resource = resources.iter().find(same).ok_or_else(|| {
            let version = if api_version.contains('/') { api_version.to_owned() } else { format!("/{api_version}") };
            anyhow!("couldn't find resource for \"{version}, Resource={}\"", resource.plural)
        })?;
    }
    Ok((resource, rest.split('.').filter(|field| !field.is_empty()).collect()))
}

/// The text, and what went wrong behind it.
fn explained(document: &Value, resource: &Resource, path: &[&str], levels: Option<usize>) -> (String, Option<String>) {
    let kind = json!({"group": resource.group, "kind": resource.kind, "version": resource.version});
    let group = if resource.group.is_empty() { String::new() } else { format!("GROUP:      {}\n", resource.group) };
    let header = format!("{group}KIND:       {}\nVERSION:    {}\n\n", resource.kind, resource.version);
    let is_meant = |schema: &&Value| schema["x-kubernetes-group-version-kind"].as_array().is_some_and(|kinds| kinds.contains(&kind));
    let schemas = document["components"]["schemas"].as_object();
    let Some(schema) = schemas.and_then(|schemas| schemas.values().find(is_meant)) else {
        return (header, Some(format!("GVK {} not found in OpenAPI schema", output::go::value(&kind))));
    };
    let explainer = Explainer { document, levels };
    match explainer.field(schema, path, 0) {
        Some(text) => (format!("{header}{text}\n"), None),
        None => (header, Some(format!("field \"{}\" does not exist", path.last().copied().unwrap_or_default()))),
    }
}

struct Explainer<'a> {
    document: &'a Value,
    levels: Option<usize>,
}

/// Schemas that contain themselves end here.
const DEPTH: usize = 100;

impl<'a> Explainer<'a> {
    fn referred(&self, schema: &Value) -> Option<&'a Value> {
        self.document.pointer(schema["$ref"].as_str()?.strip_prefix('#')?)
    }

    /// Follows the path, and tells of the field at its end.
    fn field(&self, schema: &Value, path: &[&str], depth: usize) -> Option<String> {
        if depth > DEPTH {
            return None;
        }
        let schema = self.referred(schema).unwrap_or(schema);
        let Some((first, rest)) = path.split_first() else {
            let description = self.description(schema, 0);
            let description = if description.is_empty() { "<empty>" } else { &description };
            let fields = self.fields(schema, 1, &mut Vec::new());
            let fields = if fields.is_empty() { fields } else { format!("FIELDS:\n{fields}") };
            return Some(format!("DESCRIPTION:\n{}\n{fields}", indented(&wrapped(description, 76), 4)));
        };
        if let Some(field) = schema["properties"].get(*first) {
            let about = if rest.is_empty() {
                let values: String = values(field).iter().map(|value| format!("\n    {value}")).collect();
                let values = if values.is_empty() { values } else { format!("ENUM:{values}") };
                format!("FIELD: {first} <{}>\n{values}\n\n", self.type_name(field))
            } else {
                String::new()
            };
            return self.field(field, rest, depth + 1).map(|text| about + &text);
        }
        let inner = [&schema["items"], &schema["additionalProperties"]].into_iter().find(|inner| inner.is_object());
        match inner {
            Some(inner) => self.field(inner, path, depth + 1),
            None => schema["allOf"].as_array()?.iter().find_map(|part| self.field(part, path, depth + 1)),
        }
    }

    /// What the schema and those that it is made of say.
    fn description(&self, schema: &Value, depth: usize) -> String {
        if depth > DEPTH {
            return String::new();
        }
        let schema = self.referred(schema).unwrap_or(schema);
        let mut text = schema["description"].as_str().filter(|text| !text.is_empty()).map_or_else(String::new, |text| format!("{text}\n"));
        text.extend(schema["allOf"].as_array().into_iter().flatten().map(|part| self.description(part, depth + 1)));
        text.extend(
            ["items", "additionalProperties"]
                .iter()
                .filter(|part| schema[**part].is_object())
                .map(|part| self.description(&schema[*part], depth + 1)),
        );
        text
    }

    fn fields(&self, schema: &Value, level: usize, seen: &mut Vec<String>) -> String {
        let reference = schema["$ref"].as_str().unwrap_or_default().to_owned();
        if !reference.is_empty() && seen.contains(&reference) {
            return String::new();
        }
        let schema = self.referred(schema).unwrap_or(schema);
        seen.push(reference);
        let mut text = String::new();
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            text += &self.line(name, field, &schema["required"], level);
            if self.levels.is_some_and(|levels| level < levels) {
                text += &self.fields(field, level + 1, seen);
            }
        }
        let parts = schema["allOf"].as_array().into_iter().flatten();
        let inner = ["items", "additionalProperties"].iter().map(|part| &schema[*part]).filter(|inner| inner.is_object());
        for part in parts.chain(inner) {
            text += &self.fields(part, level, seen);
        }
        seen.pop();
        text
    }

    fn line(&self, name: &str, field: &Value, required: &Value, level: usize) -> String {
        let space = " ".repeat(level * 2);
        let required = if required.as_array().is_some_and(|names| names.iter().any(|known| known == name)) { " -required-" } else { "" };
        let mut text = format!("{space}{name}\t<{}>{required}\n", self.type_name(field));
        let mut values = values(field);
        if !values.is_empty() {
            if values.len() > 4 {
                values.truncate(4);
                values.push("....".to_owned());
            }
            text += &format!("{space}enum: {}\n", values.join(", "));
        }
        if self.levels.is_none() {
            let description = field["description"].as_str().filter(|text| !text.is_empty()).unwrap_or("<no description>");
            text += &format!("{}\n\n", indented(&wrapped(description, 78 - level * 2), level * 2 + 2));
        }
        text
    }

    /// `string`, `[]Container`, `map[string]string`.
    fn type_name(&self, schema: &Value) -> String {
        if schema["items"].is_object() {
            return format!("[]{}", self.type_name(&schema["items"]));
        }
        if schema["additionalProperties"].is_object() {
            return format!("map[string]{}", self.type_name(&schema["additionalProperties"]));
        }
        if let (Some([part]), None) = (schema["allOf"].as_array().map(Vec::as_slice), schema.get("properties")) {
            return self.type_name(part);
        }
        let own = |schema: &Value| schema["type"].as_str().unwrap_or("Object").to_owned();
        let Some(reference) = schema["$ref"].as_str() else {
            return if schema["type"] == "object" { "Object".to_owned() } else { own(schema) };
        };
        match self.referred(schema).filter(|schema| schema["type"].is_string() && schema["type"] != "object") {
            Some(schema) => own(schema),
            None => reference.rsplit(['/', '.']).next().unwrap_or("Object").to_owned(),
        }
    }
}

fn values(schema: &Value) -> Vec<String> {
    let shown = |value: &Value| if value == "" { "\"\"".to_owned() } else { output::go::value(value) };
    schema["enum"].as_array().into_iter().flatten().map(shown).collect()
}

fn indented(text: &str, count: usize) -> String {
    let space = " ".repeat(count);
    format!("{space}{}", text.replace('\n', &format!("\n{space}")))
}

/// Breaks lines that are longer than the limit between words, and leaves the others as they are.
fn wrapped(text: &str, limit: usize) -> String {
    let lines = text.split('\n').map(|line| {
        let (mut out, mut column, mut rest) = (String::new(), 0, line);
        while !rest.is_empty() {
            let start = rest.find(|c: char| !c.is_whitespace()).unwrap_or(rest.len());
            let end = rest[start..].find(char::is_whitespace).map_or(rest.len(), |end| start + end);
            let (spaces, word) = (&rest[..start], &rest[start..end]);
            let (width, length) = (spaces.chars().count(), word.chars().count());
            // A word that is too long for any line stays where it is, unless it begins a new one.
            if column + width + length > limit && (column > 0 || width > 0) && !word.is_empty() {
                out.push('\n');
                column = length;
            } else {
                out.push_str(spaces);
                column += width + length;
            }
            out.push_str(word);
            rest = &rest[end..];
        }
        out
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_explained_as_upstream_does() {
        let kind = json!([{"group": "", "kind": "Pod", "version": "v1"}]);
        let document = json!({"components": {"schemas": {
            "io.Pod": {"description": "A pod.", "type": "object", "x-kubernetes-group-version-kind": kind, "required": ["spec"], "properties": {
                "spec": {"description": "What is wanted.", "default": {}, "allOf": [{"$ref": "#/components/schemas/io.PodSpec"}]}}},
            "io.PodSpec": {"description": "A specification.", "type": "object", "properties": {
                "policy": {"type": "string", "enum": ["", "Never"]},
                "labels": {"type": "object", "description": "Labels.", "additionalProperties": {"type": "string"}},
                "inner": {"type": "array", "items": {"$ref": "#/components/schemas/io.PodSpec"}}}},
        }}});
        let pod = Resource { version: "v1".into(), kind: "Pod".into(), ..Resource::default() };
        let explain = |path: &[&str], is_recursive: bool| explained(&document, &pod, path, is_recursive.then_some(usize::MAX));
        assert_eq!([1, 2].map(|levels| explained(&document, &pod, &[], Some(levels)).0.contains("policy")), [false, true]);
        let header = "KIND:       Pod\nVERSION:    v1\n\n";
        assert_eq!(
            explain(&[], false).0,
            format!("{header}DESCRIPTION:\n    A pod.\n    \nFIELDS:\n  spec\t<PodSpec> -required-\n    What is wanted.\n\n\n")
        );
        assert_eq!(
            explain(&["spec"], true).0,
            format!(
                "{header}FIELD: spec <PodSpec>\n\n\nDESCRIPTION:\n    What is wanted.\n    A specification.\n    \nFIELDS:\n  inner\t<[]PodSpec>\n  \
                 labels\t<map[string]string>\n  policy\t<string>\n  enum: \"\", Never\n\n"
            )
        );
        assert_eq!(
            explain(&["spec", "inner", "policy"], false).0,
            format!("{header}FIELD: policy <string>\nENUM:\n    \"\"\n    Never\n\nDESCRIPTION:\n    <empty>\n\n")
        );
        assert_eq!(explain(&["spec", "nope"], false), (header.to_owned(), Some("field \"nope\" does not exist".to_owned())));
    }
}
