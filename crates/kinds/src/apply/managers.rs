//! metadata.managedFields: who owns which fields since when (apimachinery/pkg/util/managedfields/internal).
//! Must not know schemas nor look at objects beyond their managedFields.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use codec::Cursor;
use codec::text::{comma, write_name, write_text};
use serde_json::Value;

use super::listed;
use super::set::{Element, Set};

/// Updates by more managers than these are merged into one entry per version, oldest first.
const MAX_UPDATE_MANAGERS: usize = 10;
const BUCKET: &str = "ancient-changes";

/// The list as JSON. Cheap to clone.
#[derive(Clone, Debug, PartialEq)]
pub struct Owners(Arc<str>);

impl Owners {
    /// `json` is well-formed.
    pub fn of_text(json: &str) -> Self {
        Self(json.into())
    }

    pub fn of(list: &Value) -> Self {
        Self::of_text(&list.to_string())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// None: it is too deep for a value.
    pub fn to_value(&self) -> Option<Value> {
        serde_json::from_str(&self.0).ok()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Apply,
    Update,
}

impl Operation {
    fn as_str(self) -> &'static str {
        match self {
            Self::Apply => "Apply",
            Self::Update => "Update",
        }
    }
}

/// An entry. Its fields are borrowed from the stored object until they change.
#[derive(Clone, Debug)]
pub struct Manager<'a> {
    pub name: Cow<'a, str>,
    pub operation: Operation,
    pub api_version: Cow<'a, str>,
    pub subresource: Cow<'a, str>,
    /// RFC 3339 in UTC, to the second: sorts as text.
    pub time: Option<Cow<'a, str>>,
    /// As `listed` has them.
    pub fields: Cow<'a, str>,
}

impl Manager<'_> {
    /// Entries that are one manager's. An applier stays the same when it changes the version.
    pub fn is_same(&self, other: &Manager<'_>) -> bool {
        self.operation == other.operation
            && self.name == other.name
            && self.subresource == other.subresource
            && (self.operation == Operation::Apply || self.api_version == other.api_version)
    }

    /// What is no set holds nothing.
    pub fn set(&self) -> Set {
        listed::read(&self.fields).unwrap_or_default()
    }

    fn write(&self, out: &mut String) {
        let put = |out: &mut String, name: &str, text: &str| {
            if !text.is_empty() {
                write_text(write_name(out, name), text);
            }
        };
        out.push('{');
        put(out, "apiVersion", &self.api_version);
        put(out, "fieldsType", "FieldsV1");
        write_name(out, "fieldsV1").push_str(&self.fields);
        put(out, "manager", &self.name);
        put(out, "operation", self.operation.as_str());
        put(out, "subresource", &self.subresource);
        put(out, "time", self.time.as_deref().unwrap_or_default());
        out.push('}');
    }
}

/// The entries of a stored object. None: the list is malformed.
pub fn decode(list: Option<&Owners>) -> Option<Vec<Manager<'_>>> {
    let (mut managers, mut from) = (Vec::new(), Cursor::new(list.map_or("null", Owners::as_str)));
    if !from.null() {
        from.items(|from| decode_entry(from).map(|manager| managers.push(manager)))?;
    }
    Some(managers)
}

/// As `decode`, for a list that a user sent: also checks the fields, and makes them comparable.
pub fn decode_sent(list: &Owners) -> Option<Vec<Manager<'_>>> {
    let mut managers = decode(Some(list))?;
    for manager in &mut managers {
        manager.fields = listed::write(&listed::read(&manager.fields)?.canonical()?).into();
    }
    Some(managers)
}

fn decode_entry<'j>(from: &mut Cursor<'j>) -> Option<Manager<'j>> {
    const TEXTS: [&str; 6] = ["apiVersion", "fieldsType", "manager", "operation", "subresource", "time"];
    let (mut texts, mut fields) = (TEXTS.map(|_| Cow::Borrowed("")), listed::NOTHING);
    from.fields(|from, key| {
        match TEXTS.iter().position(|name| *name == key) {
            _ if from.null() => {}
            Some(at) => texts[at] = from.text()?,
            None if key == "fieldsV1" => fields = from.literal().filter(|fields| fields.starts_with('{'))?,
            None => from.skip()?,
        }
        Some(())
    })?;
    let [api_version, kind, name, operation, subresource, time] = texts;
    let operation = match (&*kind, &*operation) {
        ("FieldsV1", "Apply") => Operation::Apply,
        ("FieldsV1", "Update") => Operation::Update,
        _ => return None,
    };
    Some(Manager { name, operation, api_version, subresource, time: Some(time).filter(|time| !time.is_empty()), fields: fields.into() })
}

/// The list as objects carry it: without empty entries, sorted as upstream. None: nobody owns anything.
pub fn encode(mut managers: Vec<Manager<'_>>) -> Option<Owners> {
    managers.retain(|manager| !listed::is_empty(&manager.fields));
    managers.sort_by(|a, b| {
        (a.operation, &a.time, &a.name, &a.api_version, &a.subresource).cmp(&(
            b.operation,
            &b.time,
            &b.name,
            &b.api_version,
            &b.subresource,
        ))
    });
    let mut out = String::with_capacity(managers.iter().map(|manager| manager.fields.len() + 200).sum());
    out.push('[');
    managers.iter().for_each(|manager| manager.write(comma(&mut out)));
    out.push(']');
    (!managers.is_empty()).then(|| Owners::of_text(&out))
}

/// Whether two lists tell the same but for the times, by which they are sorted.
pub fn differ_in_time_only(one: &Value, other: &Value) -> bool {
    let (Some(one), Some(other)) = (one.as_array(), other.as_array()) else { return false };
    let mut rest: Vec<&Value> = other.iter().collect();
    let mut is_there = |entry: &Value| {
        let at = rest.iter().position(|other| super::same_but(entry, other, "time"));
        at.map(|at| rest.swap_remove(at)).is_some()
    };
    one.len() == other.len() && one.iter().all(&mut is_there)
}

/// Takes fields from all managers; copies only the sets that change.
pub fn subtract(managers: &mut [Manager<'_>], fields: &Set) {
    for manager in managers.iter_mut().filter(|manager| listed::intersects(&manager.fields, fields)) {
        manager.fields = listed::changed(&manager.fields, fields, Set::EMPTY).into();
    }
}

/// Merges the oldest updates when there are too many.
pub fn cap(managers: &mut Vec<Manager<'_>>) {
    let mut updates: Vec<usize> = (0..managers.len()).filter(|&at| managers[at].operation == Operation::Update).collect();
    let mut count = updates.len();
    if count <= MAX_UPDATE_MANAGERS {
        return;
    }
    updates.sort_by(|&a, &b| (&managers[a].time, &managers[a].name).cmp(&(&managers[b].time, &managers[b].name)));
    let mut buckets: Vec<usize> = Vec::new();
    let mut gone = Vec::new();
    for at in updates {
        if count <= MAX_UPDATE_MANAGERS {
            break;
        }
        let Some(&bucket) = buckets.iter().find(|&&bucket| managers[bucket].api_version == managers[at].api_version) else {
            buckets.push(at);
            continue;
        };
        let (fields, time) = (managers[at].set(), managers[at].time.clone());
        let kept = &mut managers[bucket];
        kept.name = BUCKET.into();
        kept.subresource = "".into();
        kept.time = time;
        kept.fields = listed::changed(&kept.fields, Set::EMPTY, &fields).into();
        gone.push(at);
        count -= 1;
    }
    gone.sort_unstable();
    for at in gone.into_iter().rev() {
        managers.remove(at);
    }
}

/// What no manager owns: identity and what the server writes.
pub fn strip(fields: &mut Set) {
    const META: [&str; 9] =
        ["name", "namespace", "creationTimestamp", "selfLink", "uid", "clusterName", "generation", "managedFields", "resourceVersion"];
    static UNOWNED: LazyLock<Set> = LazyLock::new(|| {
        let (mut meta, mut unowned) = (Set::default(), Set::default());
        META.into_iter().for_each(|name| meta.attach(Element::field(name), Set::default(), true));
        unowned.attach(Element::field("metadata"), meta, true);
        ["apiVersion", "kind"].into_iter().for_each(|name| unowned.attach(Element::field(name), Set::default(), true));
        unowned
    });
    fields.subtract(&UNOWNED);
}
