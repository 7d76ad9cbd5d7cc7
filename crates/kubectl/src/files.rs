//! Objects from files, folders, addresses, kustomizations and standard input: YAML or JSON, several to a file, lists taken apart.

use std::io::{ErrorKind, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use serde_json::Value;

use crate::failure::together;
use crate::fields::Fields;
use crate::flags::{Flag, Given};
use crate::parse;
use crate::{kustomize, web};

pub const FILENAME: Flag = Flag::list("filename", "File, directory or address with the objects; - is standard input").short('f');

pub const FLAGS: &[Flag] = &[
    FILENAME,
    Flag::text("kustomize", "Directory with a kustomization; not together with -f or -R").short('k'),
    Flag::switch("recursive", "Read the directories of -f recursively").short('R'),
];

/// An object, and the file that it stands in.
#[derive(Clone, Debug)]
pub struct Document {
    pub object: Value,
    pub source: String,
}

/// What files have, and what is wrong with the rest of them.
#[derive(Debug, Default)]
pub struct Documents {
    pub documents: Vec<Document>,
    pub errors: Vec<anyhow::Error>,
}

/// How objects must be that say too little of themselves to be any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// `--validate`: upstream has words of its own for them.
    Validated,
    Plain,
}

/// Whether the command line names files at all.
pub fn are_given(given: &Given) -> bool {
    given.list("filename").iter().any(|name| !name.is_empty()) || given.has("kustomize") && !given.text("kustomize").is_empty()
}

/// For commands that have no other way to name objects.
pub fn require(given: &Given) -> Result<()> {
    if are_given(given) { Ok(()) } else { Err(anyhow!("must specify one of -f and -k")) }
}

/// All that `-f` and `-k` name, in the order of files and documents.
pub async fn read(given: &Given) -> Result<Vec<Document>> {
    let found = read_all(given, Strictness::Plain).await?;
    together(found.errors)?;
    Ok(found.documents)
}

/// The same, past documents that are wrong.
pub async fn read_all(given: &Given, strictness: Strictness) -> Result<Documents> {
    let mut found = Documents::default();
    let names = given.list("filename");
    let is_recursive = given.has("recursive") && given.on("recursive");
    if let Some(folder) = given.list("kustomize").last().filter(|folder| !folder.is_empty()) {
        if is_recursive {
            return Err(anyhow!("the -k flag can't be used with -f or -R"));
        }
        if !names.is_empty() {
            return Err(anyhow!("only one of -f or -k can be specified"));
        }
        let resources = kustomize::build(folder, kustomize::Options::default()).await?;
        found.documents.extend(resources.into_iter().map(|resource| Document { object: resource.object, source: folder.clone() }));
        return Ok(found);
    }
    for name in names {
        if name == "-" {
            let mut text = Vec::new();
            std::io::stdin().read_to_end(&mut text).context("reading standard input")?;
            found.add(&text, "STDIN", strictness);
        } else if name.starts_with("http://") || name.starts_with("https://") {
            let text = web::read(name).await?;
            found.add(&text, name, strictness);
        } else {
            for path in expanded(name)? {
                for file in files(&path, is_recursive)? {
                    let source = file.display().to_string();
                    let text = std::fs::read(&file).map_err(|error| anyhow!("open {source}: {}", reason(&error)))?;
                    found.add(&text, &source, strictness);
                }
            }
        }
    }
    Ok(found)
}

/// A temporary directory that only this user can read.
pub fn private_directory(prefix: &str) -> Result<tempfile::TempDir> {
    tempfile::Builder::new()
        .prefix(prefix)
        .permissions(PermissionsExt::from_mode(0o700))
        .tempdir()
        .context("creating a temporary directory")
}

/// An error of the system as Go words it.
pub fn reason(error: &std::io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}

/// The path, or those that match it as a pattern where the shell has left one.
fn expanded(name: &str) -> Result<Vec<PathBuf>> {
    let path = Path::new(name);
    if path.exists() {
        return Ok(vec![path.to_owned()]);
    }
    let mut found = vec![PathBuf::new()];
    for part in path {
        let Some(pattern) = part.to_str().filter(|part| part.contains(['*', '?'])) else {
            found.iter_mut().for_each(|path| path.push(part));
            continue;
        };
        for folder in std::mem::take(&mut found) {
            let entries = match std::fs::read_dir(Path::new(".").join(&folder)) {
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => continue,
                entries => entries.map_err(|error| anyhow!("the path {name:?} cannot be looked for: {}", reason(&error)))?,
            };
            let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
            found.extend(names.filter(|name| matches(pattern, name)).map(|name| folder.join(name)));
        }
    }
    found.retain(|path| path.exists());
    found.sort();
    if found.is_empty() { Err(anyhow!("the path {name:?} does not exist")) } else { Ok(found) }
}

/// Whether a name fits a pattern with `*` and `?`.
fn matches(pattern: &str, name: &str) -> bool {
    match (pattern.chars().next(), name.chars().next()) {
        (None, None) => true,
        (Some('*'), _) => {
            matches(&pattern[1..], name) || name.chars().next().is_some_and(|letter| matches(pattern, &name[letter.len_utf8()..]))
        }
        (Some(wanted), Some(letter)) if wanted == '?' || wanted == letter => {
            matches(&pattern[wanted.len_utf8()..], &name[letter.len_utf8()..])
        }
        _ => false,
    }
}

/// The file itself, or those of a folder whose names say that they hold objects.
fn files(path: &Path, recursive: bool) -> Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut found = Vec::new();
    walk(path, recursive, &mut found)?;
    if found.is_empty() {
        return Err(anyhow!("error reading [{}]: recognized file extensions are [.json .yaml .yml]", path.display()));
    }
    Ok(found)
}

fn walk(folder: &Path, recursive: bool, found: &mut Vec<PathBuf>) -> Result<()> {
    let entries = std::fs::read_dir(folder).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
    let mut entries: Vec<PathBuf> =
        entries.with_context(|| format!("error reading {:?}", folder.display()))?.iter().map(std::fs::DirEntry::path).collect();
    entries.sort();
    for entry in entries {
        if entry.is_dir() {
            if recursive {
                walk(&entry, true, found)?;
            }
        } else if entry.extension().is_some_and(|end| end == "json" || end == "yaml" || end == "yml") {
            found.push(entry);
        }
    }
    Ok(())
}

impl Documents {
    /// Adds the objects of a text. What follows a document that cannot be read is not looked at, as it may be part of it.
    pub fn add(&mut self, text: &[u8], source: &str, strictness: Strictness) {
        for value in parse::values(text) {
            let value = match value {
                Ok(value) => value,
                Err(error) => return self.errors.push(anyhow!("error parsing {source}: {error}")),
            };
            if let Err(error) = self.take(value, source, strictness) {
                self.errors.push(error);
            }
        }
    }

    fn take(&mut self, value: Value, source: &str, strictness: Strictness) -> Result<()> {
        let is_missing = |name: &str| value.get(name).and_then(Value::as_str).is_none_or(str::is_empty);
        if strictness == Strictness::Validated {
            let missing: Vec<&str> = ["apiVersion", "kind"].into_iter().filter(|name| is_missing(name)).collect();
            let complaint = match missing.as_slice() {
                _ if !value.is_object() => "invalid object to validate".to_owned(),
                [] => String::new(),
                [one] => format!("{one} not set"),
                _ => "[apiVersion not set, kind not set]".to_owned(),
            };
            if !complaint.is_empty() {
                return Err(anyhow!(
                    "error validating {source:?}: error validating data: {complaint}; if you choose to ignore these errors, turn validation off \
                     with --validate=false"
                ));
            }
        }
        if is_missing("kind") {
            return Err(anyhow!("unable to decode {source:?}: Object 'Kind' is missing in '{}'", crate::sanitize::redact(&value)));
        }
        check_metadata(&value["metadata"]).map_err(|error| anyhow!("unable to decode {source:?}: json: cannot unmarshal {error}"))?;
        let has_items = value.get("items").is_some_and(|items| items.is_array() || items.is_null());
        let Some(kind) = value.text("kind").strip_suffix("List").filter(|_| has_items) else {
            self.documents.push(Document { object: value, source: source.to_owned() });
            return Ok(());
        };
        for mut item in value.list("items").iter().cloned() {
            // In the server's own lists they do not say what they are.
            if item.is_object() && !item.has("kind") && !item.has("apiVersion") && !kind.is_empty() {
                (item["kind"], item["apiVersion"]) = (kind.into(), value["apiVersion"].clone());
            }
            self.take(item, source, strictness)?;
        }
        Ok(())
    }
}

/// What Go's types cannot hold: an object whose namespace is no text must not end up in another one.
fn check_metadata(metadata: &Value) -> Result<(), String> {
    let wrong =
        |value: &Value, name: &str, wanted: &str| Err(format!("{} into Go struct field {name} of type {wanted}", parse::kind(value)));
    let Some(fields) = metadata.as_object() else {
        return if metadata.is_null() { Ok(()) } else { wrong(metadata, "metadataOnlyObject.metadata", "v1.ObjectMeta") };
    };
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
        let place = format!("ObjectMeta.metadata.{name}");
        match (name.as_str(), value) {
            ("name" | "namespace" | "generateName", value) if !value.is_string() => return wrong(value, &place, "string"),
            ("labels" | "annotations", Value::Object(marks)) => {
                if let Some(value) = marks.values().find(|value| !value.is_string() && !value.is_null()) {
                    return wrong(value, &place, "string");
                }
            }
            ("labels" | "annotations", value) => return wrong(value, &place, "map[string]string"),
            ("finalizers", value) if !value.is_array() => return wrong(value, &place, "[]string"),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_document_that_is_wrong_does_not_spoil_those_before() {
        let mut found = Documents::default();
        found.add(b"kind: A\napiVersion: v1\n---\nmetadata: {}\n---\nkind: List\nitems: [{kind: B}]\n", "f", Strictness::Plain);
        assert_eq!(found.documents.len(), 2);
        assert_eq!(found.errors[0].to_string(), "unable to decode \"f\": Object 'Kind' is missing in '{\"metadata\":{}}'");
        found.errors.clear();
        found.add(b"metadata: {}", "f", Strictness::Validated);
        assert_eq!(
            found.errors[0].to_string(),
            "error validating \"f\": error validating data: [apiVersion not set, kind not set]; if you choose to ignore these errors, turn \
             validation off with --validate=false"
        );
    }

    #[test]
    fn metadata_that_go_cannot_hold() {
        for (text, words) in [
            ("{name: x, labels: {a: null}}", ""),
            ("{namespace: 5}", "number into Go struct field ObjectMeta.metadata.namespace of type string"),
            ("{labels: {a: true}}", "bool into Go struct field ObjectMeta.metadata.labels of type string"),
            ("{annotations: [a]}", "array into Go struct field ObjectMeta.metadata.annotations of type map[string]string"),
            ("x", "string into Go struct field metadataOnlyObject.metadata of type v1.ObjectMeta"),
        ] {
            let metadata = parse::values(text.as_bytes()).remove(0).unwrap();
            assert_eq!(check_metadata(&metadata).err().unwrap_or_default(), words, "{text}");
        }
    }

    #[test]
    fn patterns() {
        for (pattern, name, fits) in [("*.yaml", "a.yaml", true), ("a?c*", "abcd", true), ("*.yaml", "a.yml", false), ("a*", "b", false)] {
            assert_eq!(matches(pattern, name), fits, "{pattern} {name}");
        }
    }

    #[test]
    fn patterns_also_stand_for_folders() {
        let folder = tempfile::tempdir().unwrap();
        ["a", "b", "c"].iter().for_each(|name| std::fs::create_dir(folder.path().join(name)).unwrap());
        let files = ["a/x.yaml", "b/x.yaml", "x.yaml"].map(|name| folder.path().join(name));
        files.iter().for_each(|file| std::fs::write(file, "").unwrap());
        assert_eq!(expanded(&format!("{}/*/x.y*", folder.path().display())).unwrap(), files[..2]);
        assert!(expanded(&format!("{}/*/y.yaml", folder.path().display())).is_err());
    }

    #[test]
    fn lists_of_the_server_and_texts_of_windows() {
        let text = "\u{feff}{kind: PodList, apiVersion: v1, items: [{a: ü}]}\n---\n{kind: List, apiVersion: v1, items: null}";
        let mut found = Documents::default();
        found.add(&text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(), "f", Strictness::Validated);
        assert_eq!((found.errors.len(), found.documents.len()), (0, 1));
        assert_eq!(found.documents[0].object, serde_json::json!({"apiVersion": "v1", "kind": "Pod", "a": "ü"}));
    }
}
