//! One stored object as the cache keeps it: its bytes at rest with what reads need to select and serve them without decoding.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use codec::Cursor;
use kinds::apply::Owners;
use kinds::{DecodeError, Row};

use super::encodings::Encodings;
use super::packed::{Models, Packed};
use super::texts::Texts;

/// The fields of a resource that selectors may name, beside name and namespace.
pub type FieldNames = Arc<[&'static str]>;

/// `resourceVersion`, which is not at rest, is spliced into the bytes when they are sent.
#[derive(Clone, Debug)]
pub struct Entry {
    /// `ns/name` or `name`: the store's key below the collection's prefix.
    pub key: Box<str>,
    pub revision: i64,
    value: Packed,
    /// Where metadata's object begins in `value`.
    metadata: u32,
    /// Found on first use.
    metadata_end: OnceLock<u32>,
    pub encodings: Encodings,
    /// `None`: it is bare.
    names: Option<FieldNames>,
    /// The values of these fields, then key and value of each label, in the order of the keys.
    texts: Texts,
}

/// What the storage gives for an object that it cannot read; the cause follows.
const UNREADABLE: &[u8] = b"\0unreadable:";

pub fn unreadable(cause: &str) -> Bytes {
    [UNREADABLE, cause.as_bytes()].concat().into()
}

pub fn is_unreadable(value: &[u8]) -> bool {
    value.starts_with(UNREADABLE)
}

type Label<'j> = [Cow<'j, str>; 2];

/// Where the metadata of an object begins; `within` looks into it. What lies behind it is only looked at for `is_whole`, and then `within` must pass it.
fn metadata<'j>(value: &'j [u8], is_whole: bool, mut within: impl FnMut(&mut Cursor<'j>) -> Option<()>) -> Result<u32, DecodeError> {
    if let Some(cause) = value.strip_prefix(UNREADABLE) {
        return Err(DecodeError(String::from_utf8_lossy(cause).into_owned()));
    }
    let mut start = None;
    let is_passed = Cursor::of(value).and_then(|mut from| {
        from.fields(|from, name| {
            if name != "metadata" {
                return from.skip();
            }
            (from.peek()? == b'{').then_some(())?;
            let place = u32::try_from(from.place()).ok()?;
            within(from)?;
            start = Some(place);
            is_whole.then_some(())
        })?;
        from.end()
    });
    start.filter(|_| is_passed.is_some() || !is_whole).ok_or_else(|| DecodeError::of_text(value))
}

fn read_labels<'j>(from: &mut Cursor<'j>, labels: &mut Vec<Label<'j>>) -> Option<()> {
    if !from.null() {
        from.fields(|from, key| from.text().map(|value| labels.push([key, value])))?;
    }
    labels.sort_by(|a, b| a[0].cmp(&b[0]));
    Some(())
}

fn name_in(key: &str) -> &str {
    key.rsplit_once('/').map_or(key, |(_, name)| name)
}

impl Entry {
    fn new(key: &str, revision: i64, value: Bytes, metadata: u32) -> Self {
        let (metadata_end, encodings, texts) = Default::default();
        Self { key: key.into(), revision, value: value.into(), metadata, metadata_end, encodings, names: None, texts }
    }

    /// Just what sending the object needs: no labels nor fields to select by.
    pub fn bare(key: &str, revision: i64, value: Bytes) -> Result<Self, DecodeError> {
        let metadata = metadata(&value, true, Cursor::skip)?;
        Ok(Self::new(key, revision, value, metadata))
    }

    /// The same, of what this server has just encoded: that need not be checked.
    pub fn written(key: &str, revision: i64, value: Bytes) -> Result<Self, DecodeError> {
        let metadata = metadata(&value, false, |_| Some(()))?;
        Ok(Self::new(key, revision, value, metadata))
    }

    /// Indexes an object's bytes. `names` are those of the row's selectable fields.
    pub fn parse(key: &str, revision: i64, value: Bytes, row: &dyn Row, names: &FieldNames) -> Result<Self, DecodeError> {
        let mut labels = Vec::new();
        // Who looks for the fields goes through all of it anyway.
        let metadata = metadata(&value, names.is_empty(), |from| {
            let mut is_found = false;
            let passed = from.fields(|from, name| {
                if name != "labels" {
                    return from.skip();
                }
                read_labels(from, &mut labels)?;
                is_found = !names.is_empty();
                (!is_found).then_some(())
            });
            passed.or(is_found.then_some(()))
        })?;
        let fields = if names.is_empty() { Vec::new() } else { row.selectable_fields(&value)? };
        let texts = Texts::of(fields.iter().map(String::as_str).chain(labels.iter().flatten().map(Cow::as_ref)));
        drop(labels);
        Ok(Self { names: Some(names.clone()), texts, ..Self::new(key, revision, value, metadata) })
    }

    /// Makes it small, to be kept for long.
    pub fn packed(mut self, models: &Models) -> Self {
        models.pack(name_in(&self.key), &mut self.value);
        self.encodings = Encodings::enabled();
        self
    }

    /// The same without what selectors need, for those who read its bytes more than once.
    pub fn unpacked(&self) -> Self {
        Self::new(&self.key, self.revision, self.value(), self.metadata)
    }

    /// The bytes at rest.
    pub fn value(&self) -> Bytes {
        self.value.bytes()
    }

    /// How many bytes are at rest.
    pub fn size(&self) -> usize {
        self.value.len()
    }

    /// The memory that it does not share with other entries.
    pub fn footprint(&self) -> usize {
        size_of::<Self>() + self.key.len() + self.value.own_bytes() + self.texts.bytes()
    }

    /// The list of who owns which fields.
    pub fn owners(&self) -> Option<Owners> {
        self.of_metadata("managedFields", |list| (list != "[]").then(|| Owners::of_text(list)))
    }

    pub fn is_being_deleted(&self) -> bool {
        self.of_metadata("deletionTimestamp", |_| Some(())).is_some()
    }

    /// What `read` makes of the JSON of a field, unless that is null.
    fn of_metadata<T>(&self, field: &str, read: impl Fn(&str) -> Option<T>) -> Option<T> {
        let mut found = None;
        // It ends at the field.
        Cursor::of(&self.value()[self.metadata as usize..])?.fields(|from, name| {
            if name != field {
                return from.jump().map(drop);
            }
            found = from.jump().filter(|json| *json != "null").and_then(&read);
            None
        });
        found
    }

    /// The same object at another revision: what a delete event carries.
    pub fn at(&self, revision: i64) -> Self {
        Self { revision, ..self.clone() }
    }

    fn field_names(&self) -> &[&'static str] {
        self.names.as_deref().unwrap_or_default()
    }

    /// Keys with their values.
    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        (self.field_names().len()..self.texts.len()).step_by(2).map(|at| (self.texts.get(at), self.texts.get(at + 1)))
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        let first = self.field_names().len();
        let (mut from, mut to) = (0, (self.texts.len() - first) / 2);
        while from < to {
            let middle = from.midpoint(to);
            match self.texts.get(first + 2 * middle).cmp(key) {
                std::cmp::Ordering::Less => from = middle + 1,
                std::cmp::Ordering::Greater => to = middle,
                std::cmp::Ordering::Equal => return Some(self.texts.get(first + 2 * middle + 1)),
            }
        }
        None
    }

    pub fn namespace(&self) -> Option<&str> {
        self.key.split_once('/').map(|(namespace, _)| namespace)
    }

    pub fn name(&self) -> &str {
        name_in(&self.key)
    }

    /// For field selectors.
    pub fn field(&self, name: &str) -> Option<&str> {
        match name {
            "metadata.name" => Some(self.name()),
            "metadata.namespace" => Some(self.namespace().unwrap_or_default()),
            _ => self.field_names().iter().position(|field| *field == name).map(|at| self.texts.get(at)),
        }
    }

    /// Bytes that `write_json` writes, at most.
    pub fn json_len(&self) -> usize {
        self.value.len() + 42
    }

    /// The object as clients see it.
    pub fn write_json(&self, out: &mut Vec<u8>) {
        self.value.write_range(0..self.metadata as usize, out);
        self.write_with_version(self.size(), out);
    }

    /// `{"resourceVersion":"5",...}`.
    pub fn write_metadata(&self, out: &mut Vec<u8>) {
        if let Some(end) = self.metadata_end.get() {
            return self.write_with_version(*end as usize, out);
        }
        let start = out.len();
        self.write_with_version(self.size(), out);
        let end = Cursor::of(&out[start..]).and_then(|mut from| from.jump()).map_or(out.len(), |metadata| start + metadata.len());
        self.metadata_end.get_or_init(|| (self.size() - (out.len() - end)) as u32);
        out.truncate(end);
    }

    /// From the start of the metadata up to `end`.
    fn write_with_version(&self, end: usize, out: &mut Vec<u8>) {
        // What a dry run would have made has none.
        if self.revision == 0 {
            return self.value.write_range(self.metadata as usize..end, out);
        }
        out.extend_from_slice(b"{\"resourceVersion\":\"");
        // A number always fits into a list that grows.
        _ = serde_json::to_writer(&mut *out, &self.revision);
        out.extend_from_slice(b"\",");
        let rest = out.len();
        self.value.write_range(self.metadata as usize + 1..end, out);
        if out[rest..].trim_ascii_start().starts_with(b"}") {
            out.remove(rest - 1);
        }
    }

    pub fn json(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.json_len());
        self.write_json(&mut out);
        out.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(key: &str, value: &'static [u8]) -> Result<Entry, DecodeError> {
        let row = kinds::find("", "v1", "secrets").unwrap();
        Entry::parse(key, 7, Bytes::from_static(value), row, &row.selectable_names().into())
    }

    fn served(value: &'static str) -> String {
        let entry = parse("default/a", value.as_bytes()).unwrap();
        String::from_utf8(entry.json().to_vec()).unwrap()
    }

    #[test]
    fn splices_the_revision_in() {
        assert_eq!(
            served(r#"{"data":{"metadata":{}},"metadata":{"name":"a","labels":{"x":"y"}},"z":1}"#),
            r#"{"data":{"metadata":{}},"metadata":{"resourceVersion":"7","name":"a","labels":{"x":"y"}},"z":1}"#
        );
        assert_eq!(served(r#"{"metadata":{ }}"#), r#"{"metadata":{"resourceVersion":"7" }}"#);
    }

    #[test]
    fn keys_name_the_object() {
        let entry = parse("ns/n", br#"{"metadata":{}}"#).unwrap();
        assert_eq!((entry.namespace(), entry.name(), entry.field("metadata.namespace")), (Some("ns"), "n", Some("ns")));
        assert!(parse("n", br#"{"metadata":[]}"#).is_err());
        assert!(parse("n", b"k8s\0").is_err());
    }

    #[test]
    fn labels_fields_and_owners_are_found() {
        let value =
            br#"{"type":"t","metadata":{"labels":{"c":"3","a":"\u0031","b":""},"managedFields":[{"manager":"m"}],"name":"n"},"data":{}}"#;
        let entry = parse("ns/n", value).unwrap();
        assert_eq!(entry.labels().collect::<Vec<_>>(), [("a", "1"), ("b", ""), ("c", "3")]);
        assert_eq!(["a", "b", "c", "t", ""].map(|key| entry.label(key)), [Some("1"), Some(""), Some("3"), None, None]);
        assert_eq!((entry.field("type"), entry.owners().unwrap().as_str()), (Some("t"), r#"[{"manager":"m"}]"#));
        assert_eq!((entry.unpacked().field("type"), entry.unpacked().label("a")), (None, None));
    }

    #[test]
    fn an_object_that_is_cut_off_is_none() {
        let value = br#"{"metadata":{"name":"n"},"data":{"#;
        assert!(parse("n", value).unwrap_err().0.contains("EOF while parsing"));
        assert!(Entry::bare("n", 1, Bytes::from_static(value)).is_err());
    }
}
