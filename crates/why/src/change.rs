//! What changed: diffs between versions of an object, attributed by managedFields.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};

use crate::Ref;
use crate::object::{Json, Object, plain};
use crate::redact::{self, HIDDEN};
use crate::text::shorten;

#[derive(Clone, Debug, Serialize)]
pub struct Change {
    pub object: Ref,
    pub time: Option<Timestamp>,
    pub manager: Option<String>,
    pub source: ChangeSource,
    pub diff: Vec<FieldChange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ChangeSource {
    Revisions,
    History,
    ManagedFields,
}

#[derive(Clone, Debug, Serialize)]
pub struct FieldChange {
    pub path: String,
    pub before: Option<String>,
    pub after: Option<String>,
}

impl FieldChange {
    pub(crate) fn hide(&mut self) {
        self.before.iter_mut().chain(&mut self.after).for_each(|value| *value = HIDDEN.into());
    }
}

impl Change {
    /// `None` if the versions differ only in status and bookkeeping.
    pub(crate) fn between(id: &Ref, before: &Value, after: &Value) -> Option<Self> {
        let mut diff = diff("", &content(before), &content(after));
        if id.kind == "Secret" {
            diff.iter_mut().for_each(FieldChange::hide);
        }
        // A write that only removes fields leaves no trace of its manager, unless that manager owns others.
        let is_renewed = |entry: &&Value| !managers(before).any(|old| old["manager"] == entry["manager"] && old["time"] == entry["time"]);
        let entry = managers(after).find(is_renewed).or_else(|| owner(after, &diff));
        (!diff.is_empty()).then(|| Self::new(id, ChangeSource::History, entry, diff))
    }

    /// Between two ReplicaSets or ControllerRevisions.
    pub(crate) fn of_rollout(workload: &Object, before: &Object, after: &Object) -> Self {
        let mut diff = diff("spec.template", before.template(), after.template());
        diff.retain(|field| !field.path.ends_with(".pod-template-hash"));
        let change = Self::new(&workload.id, ChangeSource::Revisions, owner(workload, &diff), diff);
        Self { time: change.time.or(after.created), ..change }
    }

    /// The last write after creation, without values.
    pub(crate) fn of_managed_fields(object: &Object) -> Option<Self> {
        let fields =
            |entry: &Value| owned(entry).into_iter().filter(|path| !path.starts_with("metadata") || path.starts_with("metadata.labels"));
        let updates = managers(object).filter(|entry| entry.time("time") > object.created && fields(entry).next().is_some());
        let entry = updates.max_by_key(|entry| entry.time("time"))?;
        let diff = fields(entry).map(|path| FieldChange { path, before: None, after: None }).collect();
        Some(Self::new(&object.id, ChangeSource::ManagedFields, Some(entry), diff))
    }

    pub(crate) fn of_creation(object: &Object) -> Self {
        let diff = vec![FieldChange { path: "object".into(), before: None, after: Some("created".into()) }];
        let entry = managers(object).min_by_key(|entry| entry.time("time"));
        Self { time: object.created, ..Self::new(&object.id, ChangeSource::ManagedFields, entry, diff) }
    }

    pub(crate) fn of_deletion(id: &Ref) -> Self {
        Self::new(id, ChangeSource::History, None, vec![FieldChange { path: "object".into(), before: Some("deleted".into()), after: None }])
    }

    fn new(id: &Ref, source: ChangeSource, entry: Option<&Value>, diff: Vec<FieldChange>) -> Self {
        let (time, manager) = (entry.and_then(|entry| entry.time("time")), entry.map(|entry| entry.text("manager").to_owned()));
        Self { object: id.clone(), time, manager, source, diff }
    }
}

/// Annotations are left out: controllers write them, and `last-applied-configuration` repeats the values of a Secret.
fn content(object: &Value) -> Value {
    let mut fields = object.as_object().cloned().unwrap_or_default();
    fields.retain(|key, _| !matches!(key.as_str(), "status" | "kind" | "apiVersion"));
    fields.insert("metadata".into(), json!({"labels": object.at("metadata.labels")}));
    // The node lifecycle controller adds these in reaction to the change that matters.
    if let Some(Value::Array(taints)) = fields.get_mut("spec").and_then(|spec| spec.get_mut("taints")) {
        taints.retain(|taint| !taint.text("key").starts_with("node.kubernetes.io/"));
    }
    fields.into()
}

fn join(path: &str, key: &str) -> String {
    if path.is_empty() { key.into() } else { format!("{path}.{key}") }
}

fn flatten(path: &str, value: &Value, leaves: &mut BTreeMap<String, String>) {
    let names = |items: &[Value]| items.iter().filter_map(|item| item["name"].as_str()).collect::<BTreeSet<_>>().len();
    match value {
        Value::Null => {}
        Value::Object(fields) => fields.iter().for_each(|(key, value)| flatten(&join(path, key), value, leaves)),
        Value::Array(items) if names(items) == items.len() => {
            items.iter().for_each(|item| flatten(&format!("{path}[{}]", item.text("name")), item, leaves));
        }
        leaf => drop(leaves.insert(path.into(), plain(leaf))),
    }
}

fn diff(root: &str, before: &Value, after: &Value) -> Vec<FieldChange> {
    let [before, after] = [before, after].map(|value| {
        let mut leaves = BTreeMap::new();
        flatten(root, value, &mut leaves);
        leaves
    });
    let paths: BTreeSet<&String> = before.keys().chain(after.keys()).filter(|path| before.get(*path) != after.get(*path)).collect();
    let field = |path: &String| {
        let (old, new) = (before.get(path), after.get(path));
        let shown =
            |text: &String, other| if is_credential(path) && !redact::is_switch(text) { HIDDEN.into() } else { changed_lines(text, other) };
        FieldChange { path: path.clone(), before: old.map(|old| shown(old, new)), after: new.map(|new| shown(new, old)) }
    };
    paths.into_iter().map(field).collect()
}

/// `data.password`, `env[DB_PASSWORD].value` or `httpHeaders[Authorization].value`. Binary data is often a key store.
fn is_credential(path: &str) -> bool {
    path.starts_with("binaryData.") || redact::is_credential_name(path.strip_suffix("].value").unwrap_or(path))
}

/// A ConfigMap value is often a whole file, of which only the changed lines are of interest.
fn changed_lines(text: &str, other: Option<&String>) -> String {
    let unchanged: BTreeSet<&str> = other.into_iter().flat_map(|other| other.lines()).collect();
    // Masked as a whole, because the first line of a private key does not change.
    shorten(&redact::credentials(text).lines().filter(|line| !unchanged.contains(line)).collect::<Vec<_>>().join("\n"))
}

fn managers(object: &Value) -> impl Iterator<Item = &Value> {
    object.items("metadata.managedFields").filter(|entry| entry["subresource"] != "status")
}

/// The latest manager of a field that was set.
fn owner<'a>(object: &'a Value, diff: &[FieldChange]) -> Option<&'a Value> {
    let covers = |path: &String| {
        let mut rests = diff.iter().filter(|field| field.after.is_some()).filter_map(|field| field.path.strip_prefix(path.as_str()));
        rests.any(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    };
    managers(object).filter(|entry| owned(entry).iter().any(covers)).max_by_key(|entry| entry.time("time"))
}

/// The fields of a managedFields entry, in the notation of `flatten`.
fn owned(entry: &Value) -> BTreeSet<String> {
    fn walk(path: &str, set: &Value, paths: &mut BTreeSet<String>) {
        let Some(members) = set.as_object() else { return };
        if members.is_empty() {
            paths.insert(path.into());
        }
        for (key, member) in members.iter().filter(|(key, _)| *key != ".") {
            let item: Value = key.strip_prefix("k:").and_then(|key| serde_json::from_str(key).ok()).unwrap_or_default();
            match (key.strip_prefix("f:"), item["name"].as_str()) {
                (Some(field), _) => walk(&join(path, field), member, paths),
                (None, Some(name)) => walk(&format!("{path}[{name}]"), member, paths),
                (None, None) => drop(paths.insert(path.into())),
            }
        }
    }
    let mut paths = BTreeSet::new();
    walk("", &entry["fieldsV1"], &mut paths);
    paths
}
