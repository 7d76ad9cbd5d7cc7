//! `configMapGenerator` and `secretGenerator`.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Map, Value, json};

use super::fields::{Generator, GeneratorOptions};
use super::loader::Loader;
use super::resource::{Resource, restore, text};
use super::select;
use crate::data::{self, Entry, hash};

/// How long the lines of a secret's value are.
const LINE: usize = 70;

/// Adds the generated resource, or combines it with that of a base. Returns it, unless it was merged and so keeps its origin.
pub fn run<'a>(
    kind: &str,
    generator: &Generator,
    common: &GeneratorOptions,
    loader: &Loader<'_>,
    resources: &'a mut Vec<Resource>,
) -> Result<Option<&'a mut Resource>> {
    ensure!(!generator.name.is_empty(), "a {} must have a name", kind.to_lowercase());
    let mut made = make(kind, generator, common, &content(generator, loader)?);
    let (id, behavior) = (made.id(), generator.behavior.as_str());
    if !matches!(behavior, "merge" | "replace") {
        if !matches!(behavior, "" | "create" | "unspecified") {
            notice!("# Warning: unknown behavior {behavior:?} of generator {:?} is treated as create.", generator.name);
        }
        let exists = resources.iter().any(|known| known.ids().any(|known| known.is(id)));
        ensure!(!exists, "merging from generator: id {id} exists; behavior must be merge or replace");
        resources.push(made);
        return Ok(resources.last_mut());
    }
    let known = match select::by_id(resources, id)[..] {
        [] => bail!("merging from generator: id {id} does not exist; cannot merge or replace"),
        [index] => &mut resources[index],
        _ => bail!("merging from generator: found multiple objects that could accept merge of {id}"),
    };
    if behavior == "merge" {
        ["data", "binaryData"].iter().for_each(|field| inherit(&mut made.object, &known.object, field));
        if made.object["data"] == json!({}) {
            restore(&mut made.object, "data", &Value::Null);
        }
    }
    let (meta, old) = (&mut made.object["metadata"], &known.object["metadata"]);
    ["labels", "annotations"].iter().for_each(|field| inherit(meta, old, field));
    ["name", "namespace"].iter().for_each(|field| restore(meta, field, &old[field]));
    known.object = made.object;
    known.is_hashed &= made.is_hashed;
    Ok((behavior == "replace").then_some(known))
}

/// `IAMPolicyGenerator`: a ServiceAccount that is bound to a Google service account.
pub fn workload_identity(settings: &Value) -> Result<Resource> {
    ensure!(settings["cloud"] == "gke", "cloud provider {} is not supported", settings["cloud"]);
    let [name, project] = ["name", "projectId"].map(|field| text(&settings["serviceAccount"][field]));
    let mut metadata = json!({"annotations": {"iam.gke.io/gcp-service-account": format!("{name}@{project}.iam.gserviceaccount.com")}});
    ["name", "namespace"].iter().for_each(|field| restore(&mut metadata, field, &settings["kubernetesService"][field]));
    Ok(Resource::new(json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata})))
}

/// Adds the keys of the old map that the new one does not have.
fn inherit(new: &mut Value, old: &Value, field: &str) {
    for (key, value) in old[field].as_object().into_iter().flatten() {
        if new[field].get(key).is_none() {
            new[field][key] = text(value).into();
        }
    }
}

fn make(kind: &str, generator: &Generator, common: &GeneratorOptions, data: &BTreeMap<String, Vec<u8>>) -> Resource {
    let options = &generator.options;
    let mut meta = json!({"name": generator.name});
    if !generator.namespace.is_empty() {
        meta["namespace"] = generator.namespace.clone().into();
    }
    for (field, own, common) in [("labels", &options.labels, &common.labels), ("annotations", &options.annotations, &common.annotations)] {
        let both: BTreeMap<_, _> = common.iter().chain(own).collect();
        if !both.is_empty() {
            meta[field] = json!(both);
        }
    }
    let mut object = json!({"apiVersion": "v1", "kind": kind, "metadata": meta});
    let (mut texts, mut binary) = (Map::new(), Map::new());
    for (key, value) in data {
        match std::str::from_utf8(value) {
            _ if kind == "Secret" => texts.insert(key.clone(), encoded(value).into()),
            Ok(text) => texts.insert(key.clone(), text.into()),
            Err(_) => binary.insert(key.clone(), encoded(value).into()),
        };
    }
    for (field, content) in [("data", texts), ("binaryData", binary)] {
        if !content.is_empty() || (kind, field) == ("Secret", "data") {
            object[field] = Value::Object(content);
        }
    }
    if kind == "Secret" {
        object["type"] = if generator.kind.is_empty() { "Opaque".into() } else { generator.kind.clone().into() };
    }
    if options.immutable || common.immutable {
        object["immutable"] = true.into();
    }
    Resource { is_hashed: !(options.disable_name_suffix_hash || common.disable_name_suffix_hash), ..Resource::new(object) }
}

/// base64, in lines where it is long.
fn encoded(value: &[u8]) -> String {
    let text = BASE64.encode(value);
    if text.len() < LINE {
        return text;
    }
    let mut lines = String::with_capacity(text.len() + text.len() / LINE + 1);
    for line in text.as_bytes().chunks(LINE) {
        lines.extend(line.iter().copied().map(char::from));
        lines.push('\n');
    }
    lines
}

/// Gives the entries of one source.
type Read<'a> = dyn Fn(&str) -> Result<Vec<Entry>> + 'a;

/// What files, literals and files of variables say, each key once.
fn content(generator: &Generator, loader: &Loader<'_>) -> Result<BTreeMap<String, Vec<u8>>> {
    let envs: Vec<String> = generator.envs.iter().chain(Some(&generator.env).filter(|env| !env.is_empty())).cloned().collect();
    let read = |path: &str| loader.read(path);
    let sources: [(&str, &[String], &Read<'_>); 3] = [
        ("env source files:", &envs, &|path| variables(&read(path)?)),
        ("literal sources", &generator.literals, &|source| Ok(vec![literal(source)?])),
        ("file sources:", &generator.files, &|source| file(source).and_then(|(key, path)| Ok(vec![(key.to_owned(), read(path)?)]))),
    ];
    let mut found = BTreeMap::new();
    for (what, sources, entries) in sources {
        for source in sources {
            let entries = entries(source).map_err(|error| anyhow!("loading KV pairs: {what} [{}]: {error}", sources.join(" ")))?;
            for (key, value) in entries {
                if found.insert(key.clone(), value).is_some() {
                    return Err(anyhow!("configmap {} illegally repeats the key `{key}`", generator.name));
                }
            }
        }
    }
    Ok(found)
}

/// Here quotes are part of a value, and the environment of this program has no part in it.
fn variables(text: &[u8]) -> Result<Vec<Entry>> {
    let mut found = Vec::new();
    for line in data::lines(text) {
        // The bytes of the line stand where its number should: so does upstream have it.
        let line = std::str::from_utf8(line)
            .map_err(|_| anyhow!("line {} has invalid utf8 bytes : {}", data::bytes(line), String::from_utf8_lossy(line)))?;
        found.extend(data::variable(line).map(|(key, value)| (key.to_owned(), value.unwrap_or_default().as_bytes().to_vec())));
    }
    Ok(found)
}

fn literal(source: &str) -> Result<Entry> {
    let (key, value) = data::literal(source)?;
    Ok((key, unquoted(&value).to_vec()))
}

/// The key and the path of `path` or `key=path`.
fn file(source: &str) -> Result<(&str, &str)> {
    match source.split('=').collect::<Vec<_>>()[..] {
        [path] => Ok((path.rsplit('/').find(|part| !part.is_empty()).unwrap_or(path), path)),
        ["", path] => Err(anyhow!("missing key name for file path {path:?} in source {source:?}")),
        [key, ""] => Err(anyhow!("missing file path for key name {key:?} in source {source:?}")),
        [key, path] => Ok((key, path)),
        _ => Err(anyhow!("source {source:?} key name or file path contains '='")),
    }
}

/// Without a pair of quotes around it.
fn unquoted(text: &[u8]) -> &[u8] {
    match text {
        [b'"', inner @ .., b'"'] | [b'\'', inner @ .., b'\''] => inner,
        _ => text,
    }
}

/// Ten letters that change with the content. The name has no part in them.
pub fn hash_of(object: &Value) -> String {
    let data = if object["data"].is_null() { "".into() } else { object["data"].clone() };
    let mut content = json!({"kind": object["kind"], "name": "", "data": data});
    if object["kind"] == "Secret" {
        content["type"] = object["type"].clone();
    }
    for field in ["binaryData", "stringData"] {
        if object[field].is_object() {
            content[field] = object[field].clone();
        }
    }
    hash(&content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kustomize::loader::Workspace;

    /// As `kubectl kustomize` names them.
    #[test]
    fn hashes_are_upstreams() {
        let data = json!({"a": "1", "b": "2", "file.txt": "hello\n", "k": "hello\n", "q": "x"});
        assert_eq!(hash_of(&json!({"kind": "ConfigMap", "data": data})), "g7628c8b8g");
        assert_eq!(hash_of(&json!({"kind": "ConfigMap"})), "6ct58987ht");
        assert_eq!(hash_of(&json!({"kind": "ConfigMap", "binaryData": {"bin": "/w=="}})), "8hkddh8478");
        assert_eq!(hash_of(&json!({"kind": "Secret", "type": "Opaque", "data": {"pw": "c2VjcmV0"}})), "dtgd52765c");
        assert_eq!(encoded(&[b'a'; 97]).lines().map(str::len).collect::<Vec<_>>(), [70, 62]);
        assert_eq!([&b"\"x\""[..], b"'x'", b"\"x"].map(unquoted), [&b"x"[..], b"x", b"\"x"]);
    }

    /// As upstream has them, whose lines of base64 end after 70 letters.
    #[test]
    fn files_that_are_no_text_keep_their_bytes() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &[u8]| std::fs::write(folder.path().join(name), content).unwrap();
        write("short", b"\xff\x00\r\n");
        write("long", &[0xff; 53]);
        write("text", "\u{feff}a\r\n".as_bytes());
        write("env", "\u{feff}A=\"1\"\r\nB".as_bytes());
        write("bad", b"A=\xff\n");
        let workspace = Workspace::default();
        let loader = Loader::new(&workspace, folder.path().to_str().unwrap(), false).unwrap();
        let made = |kind: &str, files: &[&str], envs: &[&str]| {
            let list = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
            let generator = Generator { name: "x".into(), files: list(files), envs: list(envs), ..Generator::default() };
            let mut resources = Vec::new();
            run(kind, &generator, &GeneratorOptions::default(), &loader, &mut resources)?;
            Ok::<_, anyhow::Error>(resources.remove(0).object)
        };
        let long = format!("{}\n8=\n", "/".repeat(70));
        let map = made("ConfigMap", &["short", "long", "k=text"], &["env"]).unwrap();
        assert_eq!(map["binaryData"], json!({"short": "/wANCg==", "long": long}));
        assert_eq!(map["data"], json!({"k": "\u{feff}a\r\n", "A": "\"1\"", "B": ""}));
        let secret = made("Secret", &["short", "long"], &[]).unwrap();
        assert_eq!(secret["data"], json!({"short": "/wANCg==", "long": long}));
        let error = made("Secret", &[], &["env", "bad"]).unwrap_err().to_string();
        assert_eq!(error, "loading KV pairs: env source files: [env bad]: line [65 61 255] has invalid utf8 bytes : A=\u{fffd}");
        let error = made("Secret", &["a=b=c"], &[]).unwrap_err().to_string();
        assert_eq!(error, "loading KV pairs: file sources: [a=b=c]: source \"a=b=c\" key name or file path contains '='");
    }
}
