//! The entries of a collection in key order, and by one secondary index.

use std::borrow::{Borrow, Cow};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use codec::Cursor;
use hashbrown::HashMap;
use kinds::Row;

use super::entry::Entry;
use super::wakes::Topic;

pub const NODE_NAME: &str = "spec.nodeName";

/// Orders entries by key.
struct ByKey(Arc<Entry>);

impl Borrow<str> for ByKey {
    fn borrow(&self) -> &str {
        &self.0.key
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.key == other.0.key
    }
}

impl Eq for ByKey {}

impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByKey {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.key.cmp(&other.0.key)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum IndexedBy {
    Nothing,
    NodeName,
    /// Nodes, by each InternalIP, in canonical form.
    Address,
    /// PersistentVolumes, by the `namespace/name` of their claim.
    Claim,
}

/// Moves to the value at a path of fields.
fn descend<'j>(from: Cursor<'j>, path: &[&str]) -> Option<Cursor<'j>> {
    path.iter().try_fold(from, |mut from, wanted| {
        let mut found = None;
        from.fields(|from, name| {
            found = (name == *wanted).then(|| from.clone());
            if found.is_some() { None } else { from.jump().map(drop) }
        });
        found
    })
}

fn addresses(json: &[u8], visit: &mut dyn FnMut(&str)) -> Option<()> {
    descend(Cursor::of(json)?, &["status", "addresses"])?.items(|item| {
        if text(item, "type").as_deref() == Some("InternalIP")
            && let Some(ip) = text(item, "address").and_then(|address| address.parse::<IpAddr>().ok())
        {
            visit(&ip.to_canonical().to_string());
        }
        item.jump().map(drop)
    })
}

fn claim(json: &[u8]) -> Option<String> {
    let reference = descend(Cursor::of(json)?, &["spec", "claimRef"])?;
    Some(format!("{}/{}", text(&reference, "namespace")?, text(&reference, "name")?))
}

fn text<'j>(object: &Cursor<'j>, field: &str) -> Option<Cow<'j, str>> {
    descend(object.clone(), &[field])?.text()
}

impl IndexedBy {
    fn each_value(self, entry: &Entry, mut visit: impl FnMut(&str)) {
        match self {
            Self::Nothing => {}
            Self::NodeName => entry.field(NODE_NAME).into_iter().filter(|node| !node.is_empty()).for_each(visit),
            Self::Address => _ = addresses(&entry.value(), &mut visit),
            Self::Claim => claim(&entry.value()).as_deref().into_iter().for_each(visit),
        }
    }
}

pub(super) struct Entries {
    all: BTreeSet<ByKey>,
    indexed_by: IndexedBy,
    index: HashMap<Box<str>, BTreeSet<ByKey>>,
    bytes: usize,
}

impl Entries {
    pub fn new(row: &dyn Row) -> Self {
        let indexed_by = match (row.info().group, row.info().resource) {
            ("", "nodes") => IndexedBy::Address,
            ("", "persistentvolumes") => IndexedBy::Claim,
            _ if row.selectable_names().contains(&NODE_NAME) => IndexedBy::NodeName,
            _ => IndexedBy::Nothing,
        };
        Self { all: BTreeSet::new(), indexed_by, index: HashMap::new(), bytes: 0 }
    }

    pub fn of(row: &dyn Row, entries: Vec<Arc<Entry>>) -> Self {
        let mut filled = Self::new(row);
        entries.iter().for_each(|entry| filled.link(entry));
        Self { all: entries.into_iter().map(ByKey).collect(), ..filled }
    }

    /// The number of entries, and their stored bytes.
    pub fn size(&self) -> (usize, usize) {
        (self.all.len(), self.bytes)
    }

    pub fn get(&self, key: &str) -> Option<&Arc<Entry>> {
        self.all.get(key).map(|entry| &entry.0)
    }

    /// Returns the entry that it replaces.
    pub fn insert(&mut self, entry: &Arc<Entry>) -> Option<Arc<Entry>> {
        let before = self.all.replace(ByKey(entry.clone())).map(|before| before.0).inspect(|before| self.unlink(before));
        self.link(entry);
        before
    }

    pub fn remove(&mut self, key: &str) -> Option<Arc<Entry>> {
        self.all.take(key).map(|before| before.0).inspect(|before| self.unlink(before))
    }

    fn link(&mut self, entry: &Arc<Entry>) {
        self.bytes += entry.size();
        self.indexed_by.each_value(entry, |value| match self.index.get_mut(value) {
            Some(set) => _ = set.insert(ByKey(entry.clone())),
            None => _ = self.index.insert(value.into(), [ByKey(entry.clone())].into()),
        });
    }

    fn unlink(&mut self, entry: &Entry) {
        self.bytes -= entry.size();
        self.indexed_by.each_value(entry, |value| {
            if self.index.get_mut(value).is_some_and(|set| set.remove(&*entry.key) && set.is_empty()) {
                self.index.remove(value);
            }
        });
    }

    pub fn indexed(&self, value: &str) -> Vec<Arc<Entry>> {
        self.index.get(value).into_iter().flatten().map(|entry| entry.0.clone()).collect()
    }

    /// A superset of the topic's entries whose keys begin with `prefix`, from `start` on.
    pub fn range(&self, prefix: &str, start: &str, topic: Topic<'_>) -> impl Iterator<Item = &Arc<Entry>> + use<'_> {
        static EMPTY: BTreeSet<ByKey> = BTreeSet::new();
        let (set, start, most) = match topic {
            Topic::Key(key) => (&self.all, start.max(key), 1),
            Topic::Node(node) if self.indexed_by == IndexedBy::NodeName && !node.is_empty() => {
                (self.index.get(node).unwrap_or(&EMPTY), start, usize::MAX)
            }
            _ => (&self.all, start, usize::MAX),
        };
        // An upper bound spares reading each key. '0' follows '/'.
        debug_assert!(prefix.is_empty() || prefix.ends_with('/'));
        let (start, end) = (start.max(prefix), prefix.strip_suffix('/').map(|namespace| format!("{namespace}0")));
        let end = end.as_deref().map_or(Bound::Unbounded, |end| Bound::Excluded(end.max(start)));
        set.range::<str, _>((Bound::Included(start), end)).take(most).map(|entry| &entry.0)
    }
}
