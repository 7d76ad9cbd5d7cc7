//! Field ownership and server-side apply (KEP-555; apimachinery/pkg/util/managedfields, structured-merge-diff/merge).
//! Makes objects with their managedFields; admission, validation and storage are the pipeline's. Time is a parameter.

mod listed;
mod managers;
mod set;
mod typed;
mod walk;

use std::borrow::Cow;

use api::meta::v1::StatusCause;
use api::status::{Reason, StatusError};
use codec::Part as _;
use jiff::Timestamp;
use serde_json::{Map, Value};

use crate::Object;
use crate::parts::Part;
use crate::schema::{Merge, Schema};
use crate::written::{self, Seen, Struct};
pub use managers::Owners;
use managers::{Manager, Operation};
use set::Set;
use walk::{Comparison, Undeclared};

const BEFORE_FIRST_APPLY: &str = "before-first-apply";
const KUBECTL: &str = "kubectl";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// One write, as ownership sees it.
#[derive(Clone, Copy, Debug)]
pub struct FieldManager<'a> {
    /// `?fieldManager=`, or what `manager_name` makes of the user agent.
    pub manager: &'a str,
    /// Empty for the main resource.
    pub subresource: &'a str,
    /// What a write there owns.
    pub part: Part,
    /// Of the object: `apps/v1`.
    pub api_version: &'a str,
    pub schema: Schema<'a>,
    pub now: Timestamp,
}

/// The fields that a write adds, changes and removes, of those that its writer can own.
pub struct Changes {
    comparison: Comparison,
    is_new: bool,
}

/// `live` with all that `config` says, whoever owns it. An error names what can only be set as a whole, which a part of an object must not do.
pub fn merged(schema: Schema<'_>, live: &Value, config: &Value) -> Result<Value, String> {
    match atomic(schema, config, "") {
        Some(path) => Err(format!("may not mutate atomic arrays, maps or structs: {path}")),
        None => walk::field_set(schema, config).map(|_| walk::merge(schema, Some(live), config)).map_err(|Undeclared(cause)| cause),
    }
}

fn atomic(schema: Schema<'_>, value: &Value, path: &str) -> Option<String> {
    match (value, schema.merge()) {
        (Value::Object(_) | Value::Array(_), Merge::Leaf) => Some(path.to_owned()),
        (Value::Object(fields), _) => fields.iter().find_map(|(name, value)| {
            let (inner, _) = schema.child(name)?;
            atomic(inner, value, &format!("{path}.{name}"))
        }),
        (Value::Array(items), _) => items.iter().find_map(|item| atomic(schema.item(), item, path)),
        _ => None,
    }
}

/// The manager of a request: `field_manager` (the query parameter), else the first word of the user agent.
pub fn manager_name(field_manager: Option<&str>, user_agent: &str) -> String {
    match field_manager.filter(|name| !name.is_empty()) {
        Some(name) => name.to_owned(),
        None => {
            let first = user_agent.split('/').next().unwrap_or_default();
            let name: String = first.chars().filter(|c| !c.is_control()).take(128).collect();
            if name.is_empty() { "unknown".into() } else { name }
        }
    }
}

/// A field that others own with another value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// `"kubectl" with subresource "scale" using apps/v1`
    pub manager: String,
    /// `.spec.replicas`
    pub path: String,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    #[error("{0}")]
    BadRequest(String),
    /// The configuration has fields that the kind does not.
    #[error("{0}")]
    Undeclared(String),
    #[error("{}", conflict_message(.0))]
    Conflict(Vec<Conflict>),
    /// The stored object has malformed managedFields.
    #[error("failed to decode managed fields")]
    Managers,
}

impl From<ApplyError> for StatusError {
    fn from(error: ApplyError) -> Self {
        let message = error.to_string();
        match error {
            ApplyError::BadRequest(_) => Self::bad_request(message),
            ApplyError::Undeclared(_) | ApplyError::Managers => {
                let mut status = Self::new(Reason::InternalError, message);
                // Upstream gives these no reason.
                status.0.reason = None;
                status
            }
            ApplyError::Conflict(conflicts) => {
                let mut status = Self::new(Reason::Conflict, message);
                let causes = conflicts.into_iter().map(|conflict| StatusCause {
                    reason: Some("FieldManagerConflict".into()),
                    message: Some(format!("conflict with {}", conflict.manager)),
                    field: Some(conflict.path),
                });
                status.0.details.get_or_insert_with(Default::default).causes = Some(causes.collect());
                status
            }
        }
    }
}

fn conflict_message(conflicts: &[Conflict]) -> String {
    if let [conflict] = conflicts {
        return format!("Apply failed with 1 conflict: conflict with {}: {}", conflict.manager, conflict.path);
    }
    let mut lines = Vec::new();
    let mut last = "";
    for conflict in conflicts {
        if conflict.manager != last {
            lines.push(format!("conflicts with {}:", conflict.manager));
            last = &conflict.manager;
        }
        lines.push(format!("- {}", conflict.path));
    }
    format!("Apply failed with {} conflicts: {}", conflicts.len(), lines.join("\n"))
}

impl<'a> FieldManager<'a> {
    /// What a create (`old` is None), an update or a patch other than apply changes. The objects are without their lists of owners; `new` is what was sent,
    /// defaulted.
    pub fn changes(&self, old: Option<&Value>, new: &Value) -> Changes {
        Changes { comparison: self.compare(old.unwrap_or(&Value::Object(Map::new())), new), is_new: old.is_none() }
    }

    /// The same without JSON. None: the parts of these objects are not known. `is_only_metadata`: nothing else was written to.
    pub fn changes_of_parts(&self, old: Option<&dyn Object>, new: &dyn Object, is_only_metadata: bool) -> Option<Changes> {
        let root = |object| Struct::root(object, Some(self.schema));
        let old = if let Some(old) = old { Some(root(old)?) } else { None };
        let skipped = if is_only_metadata { &["spec", "status"] } else { self.part.unowned };
        Some(Changes { comparison: self.owned(typed::compare(old, root(new)?, skipped)), is_new: old.is_none() })
    }

    /// Who owns which fields after them. `live` is the list of the stored object, `sent` what the caller says of it, which counts as in upstream.
    pub fn track(&self, changes: Changes, live: Option<&Owners>, sent: Option<&Owners>) -> Option<Owners> {
        let Changes { comparison, is_new } = changes;
        let sent = sent.filter(|sent| self.subresource.is_empty() && Some(*sent) != live);
        let entries = self.decode_either(live, sent);
        // Objects without any entry were written before they were tracked, or lost them by wish.
        if entries.is_empty() && !is_new {
            return None;
        }
        if comparison.is_same() && sent.is_none() {
            return live.cloned();
        }
        managers::encode(self.updated(entries, comparison))
    }

    /// The entries that the sender meant: `[{}]` asks for none, a malformed or empty list for the stored ones.
    fn decode_either<'v>(&self, live: Option<&'v Owners>, sent: Option<&'v Owners>) -> Vec<Manager<'v>> {
        let stored = || managers::decode(live).unwrap_or_default();
        match sent {
            None => stored(),
            Some(sent) if sent.as_str() == "[{}]" => Vec::new(),
            Some(sent) => managers::decode_sent(sent).filter(|entries| !entries.is_empty()).unwrap_or_else(stored),
        }
    }

    fn updated<'v>(&'v self, mut entries: Vec<Manager<'v>>, comparison: Comparison) -> Vec<Manager<'v>> {
        let Comparison { added: mut own, modified, removed: mut lost } = comparison;
        own.union(modified);
        if !entries.is_empty() {
            lost.union(own.clone());
        }
        managers::strip(&mut own);
        let mut entry = (!own.is_empty()).then(|| self.entry(self.manager, Operation::Update, Set::EMPTY));
        let known = entry.as_ref().and_then(|entry| entries.iter().position(|known| known.is_same(entry))).map(|at| entries.remove(at));
        managers::subtract(&mut entries, &lost);
        if let Some(entry) = &mut entry {
            entry.fields = known.map_or_else(|| listed::write(&own), |known| listed::changed(&known.fields, &lost, &own)).into();
        }
        entries.extend(entry);
        entries.retain(|manager| !listed::is_empty(&manager.fields));
        managers::cap(&mut entries);
        entries
    }

    /// Applies a configuration to the stored object, which the pipeline then updates. `live` None: it is to be created.
    pub fn apply(&self, live: Option<&Value>, config: &Value, force: bool) -> Result<Value, ApplyError> {
        let mut plain = live.cloned();
        let stored = plain.as_mut().and_then(take_listed);
        let (object, owners) = self.apply_to(plain.as_ref(), stored.as_ref(), config, force)?;
        let mut object = object.into_owned();
        put_owners(&mut object, owners.as_ref());
        Ok(object)
    }

    /// As `apply`, with managedFields beside the objects. The result borrows `live` if that is unchanged, and `config` if it is the new object.
    pub fn apply_to<'v>(
        &self,
        live: Option<&'v Value>,
        stored: Option<&Owners>,
        config: &'v Value,
        force: bool,
    ) -> Result<(Cow<'v, Value>, Option<Owners>), ApplyError> {
        self.check_config(config)?;
        let mut entries = managers::decode(stored).ok_or(ApplyError::Managers)?;
        if let Some(live) = live.filter(|_| entries.is_empty()) {
            let Comparison { added: mut own, modified, .. } = self.compare(&Value::Object(Map::new()), live);
            own.union(modified);
            managers::strip(&mut own);
            entries.push(self.entry(BEFORE_FIRST_APPLY, Operation::Update, &own));
        }
        let mut applied = self.fields_of(config)?;
        managers::strip(&mut applied);
        self.drop_unowned(&mut applied);
        let (mut object, entries) = match live {
            Some(live) => {
                let forces = force || self.is_client_side_owned(live, config, &applied, &entries)?;
                self.apply_set(live, config, &applied, entries, forces)?
            }
            None => (Cow::Borrowed(config), vec![self.entry(self.manager, Operation::Apply, &applied)]),
        };
        if self.manager == KUBECTL && last_applied(&object).is_some() {
            update_last_applied(object.to_mut(), config);
        }
        let owners = managers::encode(entries);
        let keeps_times = owners.as_ref() != stored && live == Some(&*object) && are_same(owners.as_ref(), stored);
        Ok((object, if keeps_times { stored.cloned() } else { owners }))
    }

    fn check_config(&self, config: &Value) -> Result<(), ApplyError> {
        let version = config.get("apiVersion").and_then(Value::as_str).unwrap_or_default();
        if version != self.api_version {
            return Err(ApplyError::BadRequest(format!(
                "Incorrect version specified in apply patch. Specified patch version: {version}, expected: {}",
                self.api_version
            )));
        }
        if managed_fields(config).is_some_and(|list| !list.is_null()) {
            return Err(ApplyError::BadRequest("metadata.managedFields must be nil".into()));
        }
        Ok(())
    }

    fn fields_of(&self, config: &Value) -> Result<Set, ApplyError> {
        walk::field_set(self.schema, config).map_err(|Undeclared(cause)| {
            let text = |place: Option<&Value>| place.and_then(Value::as_str).unwrap_or_default().to_owned();
            let meta = config.get("metadata");
            let (namespace, name) = (text(meta.and_then(|m| m.get("namespace"))), text(meta.and_then(|m| m.get("name"))));
            let kind = text(config.get("kind"));
            ApplyError::Undeclared(format!(
                "failed to create typed patch object ({namespace}/{name}; {}, Kind={kind}): {cause}",
                self.api_version
            ))
        })
    }

    fn apply_set<'v, 'o>(
        &'v self,
        live: &'o Value,
        config: &Value,
        applied: &Set,
        mut entries: Vec<Manager<'v>>,
        force: bool,
    ) -> Result<(Cow<'o, Value>, Vec<Manager<'v>>), ApplyError> {
        let mut entry = self.entry(self.manager, Operation::Apply, applied);
        let last = entries.iter().position(|known| known.is_same(&entry)).map(|at| entries.remove(at));
        // With the same fields as last time there is nothing to prune.
        let before = last.as_ref().filter(|last| last.fields != entry.fields).map(Manager::set).filter(|before| before != applied);
        if before.is_none() && walk::contains(self.schema, live, config) {
            entry.time = last.map_or(entry.time, |last| last.time);
            entries.push(entry);
            return Ok((Cow::Borrowed(live), entries));
        }
        let mut object = walk::merge(self.schema, Some(live), config);
        if let Some(before) = before.as_ref().filter(|before| !before.is_empty()) {
            object = self.prune(&object, config, &entries, before);
        }
        let Comparison { added: mut changed, modified, removed } = self.compare(live, &object);
        changed.union(modified);
        let conflicts = conflicts(&entries, &changed);
        if !force && !conflicts.is_empty() {
            return Err(ApplyError::Conflict(conflicts));
        }
        managers::subtract(&mut entries, &changed);
        managers::subtract(&mut entries, &removed);
        if let Some(last) = last.filter(|_| before.is_none() && *live == object) {
            entry.time = last.time;
        }
        entries.push(entry);
        Ok((Cow::Owned(object), entries))
    }

    /// Drops what this manager applied before and no longer does, unless another manager has it, by apply or by update.
    fn prune(&self, merged: &Value, config: &Value, others: &[Manager<'_>], last: &Set) -> Value {
        let named = |set: &Set| walk::with_named_fields(self.schema, set);
        let fields = |value: &Value| named(&walk::field_set_of_stored(self.schema, value));
        let mut gone = fields(merged).intersection(&named(last));
        // With the name, which nobody owns: else all of `metadata` would go with its last label.
        gone.subtract(&fields(config));
        for other in others {
            gone.subtract(&named(&other.set()));
        }
        walk::remove(self.schema, merged, &gone).unwrap_or_else(|| Value::Object(Map::new()))
    }

    /// Whether an apply by kubectl conflicts only where its own client-side apply is the owner by the annotation.
    fn is_client_side_owned(&self, live: &Value, config: &Value, applied: &Set, entries: &[Manager<'_>]) -> Result<bool, ApplyError> {
        if self.manager != KUBECTL || last_applied(live).is_none() {
            return Ok(false);
        }
        let Err(ApplyError::Conflict(_)) = self.apply_set(live, config, applied, entries.to_vec(), false) else { return Ok(false) };
        let annotation = last_applied(live).and_then(Value::as_str);
        let Some(last) = annotation.and_then(|text| serde_json::from_str::<Value>(text).ok()) else { return Ok(false) };
        if last.get("apiVersion").and_then(Value::as_str) != Some(self.api_version) {
            return Ok(false);
        }
        let Ok(mut allowed) = walk::field_set(self.schema, &last) else { return Ok(false) };
        let compared = walk::compare(self.schema, &last, live);
        for other in [&compared.modified, &compared.added, &compared.removed] {
            allowed.subtract(other);
        }
        let mut others = entries.to_vec();
        managers::subtract(&mut others, &allowed);
        match self.apply_set(live, config, applied, others, false) {
            Ok(_) => Ok(true),
            Err(error) => Err(error),
        }
    }

    fn compare(&self, old: &Value, new: &Value) -> Comparison {
        self.owned(walk::compare(self.schema, old, new))
    }

    fn owned(&self, mut comparison: Comparison) -> Comparison {
        for found in [&mut comparison.added, &mut comparison.modified, &mut comparison.removed] {
            self.drop_unowned(found);
            found.remove("metadata.managedFields");
        }
        comparison
    }

    /// What the write cannot set, since it goes to another endpoint.
    fn drop_unowned(&self, fields: &mut Set) {
        for path in self.part.unowned {
            fields.remove(path);
        }
        if !self.part.owned.is_empty() {
            *fields = std::mem::take(fields).select(self.part.owned);
        }
    }

    fn entry<'v>(&'v self, name: &'v str, operation: Operation, fields: &Set) -> Manager<'v> {
        let mut time = String::with_capacity(20);
        codec::text::write_time(&mut time, self.now, false);
        Manager {
            name: name.into(),
            operation,
            api_version: self.api_version.into(),
            subresource: self.subresource.into(),
            time: Some(time.into()),
            fields: if fields.is_empty() { listed::NOTHING.into() } else { listed::write(fields).into() },
        }
    }
}

fn conflicts(entries: &[Manager<'_>], changed: &Set) -> Vec<Conflict> {
    let mut found = Vec::new();
    for entry in entries.iter().filter(|entry| listed::intersects(&entry.fields, changed)) {
        let mut manager = format!("{:?}", entry.name);
        if !entry.subresource.is_empty() {
            manager = format!("{manager} with subresource {:?}", entry.subresource);
        }
        if entry.operation == Operation::Update {
            manager = format!("{manager} using {}", entry.api_version);
        }
        let paths = entry.set().intersection(changed).paths();
        found.extend(paths.into_iter().map(|path| Conflict { manager: manager.clone(), path }));
    }
    found.sort_by(|a, b| (&a.manager, &a.path).cmp(&(&b.manager, &b.path)));
    found
}

fn managed_fields(object: &Value) -> Option<&Value> {
    object.get("metadata")?.get("managedFields")
}

/// Takes the list of owners out of an object.
pub fn take_owners(object: &mut dyn Object) -> Option<Owners> {
    let list = object.meta_mut().managed_fields.take().filter(|list| !list.is_empty())?;
    let shape = crate::facts::type_of(crate::omit::OBJECT_META)?.field("managedFields")?.shape;
    let mut json = String::with_capacity(1024);
    written::write(&mut json, Seen::Is(list.view()), shape);
    Some(Owners::of_text(&json))
}

/// The same, of its JSON.
pub fn take_listed(object: &mut Value) -> Option<Owners> {
    object.get_mut("metadata")?.as_object_mut()?.remove("managedFields").as_ref().map(Owners::of)
}

/// Writes the list into the object's JSON.
pub fn put_owners(object: &mut Value, list: Option<&Owners>) {
    if let (Some(list), Some(meta)) = (list.and_then(Owners::to_value), object.get_mut("metadata").and_then(Value::as_object_mut)) {
        meta.insert("managedFields".into(), list);
    }
}

/// Whether two lists of owners tell the same, whatever their times: a write that changes nothing else changes nothing.
pub fn are_same(one: Option<&Owners>, other: Option<&Owners>) -> bool {
    let values = || one?.to_value().zip(other?.to_value());
    one == other || values().is_some_and(|(one, other)| managers::differ_in_time_only(&one, &other))
}

/// Whether two objects are equal but for one field.
fn same_but(old: &Value, new: &Value, name: &str) -> bool {
    let (Some(old), Some(new)) = (old.as_object(), new.as_object()) else { return old == new };
    old.iter().filter(|(key, _)| *key != name).eq(new.iter().filter(|(key, _)| *key != name))
}

fn last_applied(object: &Value) -> Option<&Value> {
    object.get("metadata")?.get("annotations")?.get(LAST_APPLIED)
}

/// Keeps client-side apply's annotation true where it is in use.
fn update_last_applied(object: &mut Value, config: &Value) {
    let annotations = object.get_mut("metadata").and_then(|m| m.get_mut("annotations")).and_then(Value::as_object_mut);
    let Some(annotation) = annotations.and_then(|a| a.get_mut(LAST_APPLIED)) else { return };
    let mut config = config.clone();
    if let Some(annotations) = config.get_mut("metadata").and_then(|m| m.get_mut("annotations")).and_then(Value::as_object_mut) {
        annotations.remove(LAST_APPLIED);
    }
    *annotation = Value::String(format!("{config}\n"));
}

#[cfg(test)]
mod tests;
