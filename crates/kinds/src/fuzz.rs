//! What fuzzers call, and quick runs of the same as tests: objects with any fields that their kinds have, and any values in these, are taken or refused,
//! never a panic, by each hook, patch and codec.

use api::FieldErrors;
use api::features::Features;
use serde_json::{Map, Value, json};

use crate::apply::{FieldManager, Owners};
use crate::facts::{self, Field, Shape, Special, TypeFacts};
use crate::patch::{json_merge, json_patch, strategic_merge};
use crate::row::{Object, Row};
use crate::schema::Schema;
use crate::{proto, rows};

/// What users write where they should not.
const TEXTS: &[&str] = &[
    "",
    "a",
    "web",
    "A.b/c",
    "-",
    "a/b/c",
    "1",
    "-1",
    "0",
    "100%",
    "-5%",
    "1Gi",
    "1e400",
    "9223372036854775807Ei",
    ".5",
    "99999999999999999999",
    "10.0.0.1",
    "010.0.0.1",
    "fd00::1",
    "::ffff:10.0.0.1",
    "10.0.0.0/8",
    "10.0.0.0/33",
    "fd00::/129",
    "2026-01-01T00:00:00Z",
    "2026-13-01T00:00:00Z",
    "\u{0}",
    "\u{e9}\u{301}",
    "/a/../b",
    "/",
    "..",
    "$(A)",
    "https://h/p?q#f",
    "*.example.org",
    "*",
    "key=value,!x",
    "a in (b",
    "P1D",
    "@every 1s",
    "* * * * *",
    "*/0 * * * *",
    "[",
    "(a",
    "system:admin",
    "None",
    "Always",
    "TCP",
    "kubernetes.io/x",
    "a.b.c/d",
    "metadata.name",
    "metadata.labels['a']",
    "ClusterIP",
    "RollingUpdate",
    "In",
    "Exists",
];
const NUMBERS: &[i64] = &[0, 1, -1, 2, 7, 80, 100, 65_535, 65_536, 1 << 31, i32::MAX as i64, i32::MIN as i64, i64::MAX, i64::MIN];
/// Deeper no type is that has an end.
const MAX_DEPTH: usize = 14;

/// Decisions, as long as there are bytes; then always the first choice.
pub(crate) struct Choices<'a>(pub &'a [u8]);

impl Choices<'_> {
    pub fn byte(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        *first
    }

    pub fn pick<'t, T>(&mut self, list: &'t [T]) -> &'t T {
        &list[usize::from(self.byte()) % list.len()]
    }

    fn text(&mut self, field: Option<&Field>) -> Value {
        let values = field.map(|field| &field.values[..]).unwrap_or_default();
        match self.byte() {
            200.. => json!("x".repeat(usize::from(self.byte()) * 8)),
            choice if choice >= 50 && !values.is_empty() => json!(self.pick(values)),
            _ => json!(self.pick(TEXTS)),
        }
    }

    fn any(&mut self, depth: usize) -> Value {
        match self.byte() % 8 {
            0 => json!({}),
            1 => json!([]),
            2 => Value::Null,
            3 => json!(self.pick(NUMBERS)),
            4 => self.text(None),
            5 => json!(true),
            6 if depth < MAX_DEPTH => json!([self.any(depth + 1)]),
            _ if depth < MAX_DEPTH => {
                let Value::String(key) = self.text(None) else { return Value::Null };
                json!({ key: self.any(depth + 1) })
            }
            _ => json!(1.5),
        }
    }

    fn value(&mut self, shape: Shape, field: Option<&Field>, depth: usize) -> Value {
        if self.byte() == 255 && self.byte() >= 240 {
            // Of another type: seldom, for then nothing comes of the object.
            return self.any(depth);
        }
        match shape {
            Shape::String => self.text(field),
            Shape::Bytes => json!(self.pick(&["", "AAH/", "YQ=="])),
            Shape::Bool => json!(self.byte().is_multiple_of(2)),
            Shape::Int32 => json!(i32::try_from(*self.pick(NUMBERS)).unwrap_or(i32::MAX)),
            Shape::Int64 => json!(self.pick(NUMBERS)),
            Shape::Double => json!(self.pick(&[0.0, -1.5, 1e300])),
            Shape::Any => self.any(depth),
            Shape::List(item) => {
                let count = self.byte() % 4;
                Value::Array((0..count).map(|_| self.value(*item, field, depth + 1)).collect())
            }
            Shape::Map(item) => {
                let count = self.byte() % 3;
                let pairs = (0..count).filter_map(|_| Some((self.text(None).as_str()?.to_owned(), self.value(*item, None, depth + 1))));
                Value::Object(pairs.collect::<Vec<_>>().into_iter().collect())
            }
            Shape::Type(id) => self.special(id.facts(), depth),
        }
    }

    fn special(&mut self, facts: &'static TypeFacts, depth: usize) -> Value {
        match facts.special {
            Special::None => self.object(facts, depth),
            Special::Quantity => self.text(None),
            Special::Time | Special::MicroTime => {
                json!(self.pick(&["2026-01-01T00:00:00Z", "0001-01-01T00:00:00Z", "9999-12-31T23:59:59.999999Z"]))
            }
            Special::IntOrString if self.byte().is_multiple_of(2) => json!(i32::try_from(*self.pick(NUMBERS)).unwrap_or(i32::MIN)),
            Special::IntOrString => self.text(None),
            _ => self.any(depth),
        }
    }

    fn object(&mut self, facts: &'static TypeFacts, depth: usize) -> Value {
        let mut object = Map::new();
        if depth < MAX_DEPTH && !self.0.is_empty() {
            // So many of the fields are there, about.
            let density = self.byte();
            for field in &facts.fields {
                if self.byte() < density {
                    object.insert(field.name.to_owned(), self.value(field.shape, Some(field), depth + 1));
                }
            }
        }
        Value::Object(object)
    }

    /// An object of the row, as somebody might send it.
    fn of_row(&mut self, row: &dyn Row) -> Value {
        let info = row.info();
        let facts = facts::type_of(info.schema).expect("each row has a schema");
        let mut object = self.object(facts, 0);
        object["apiVersion"] = json!(info.api_version());
        object["kind"] = json!(info.kind);
        object
    }
}

/// Two objects of a kind that the first byte chooses: what becomes of the one as a new object, and as the successor of the other. Whether the first was one.
pub fn object(data: &[u8]) -> bool {
    let Some((place, data)) = data.split_first() else { return false };
    let row = rows()[usize::from(*place) % rows().len()];
    let mut choices = Choices(data);
    let (new, old) = (choices.of_row(row), choices.of_row(row));
    codecs(&new);
    patches(row, &new, &old);
    hooks(row, &new, &old)
}

fn decoded(row: &dyn Row, value: &Value) -> Option<Box<dyn Object>> {
    let mut object = row.from_value(value).ok()?;
    row.default_fields(object.as_mut(), &Features::default());
    let once = object.to_value();
    row.default_fields(object.as_mut(), &Features::default());
    assert_eq!(object.to_value(), once, "defaults of defaults");
    Some(object)
}

fn hooks(row: &dyn Row, new: &Value, old: &Value) -> bool {
    let Some(object) = decoded(row, new) else { return false };
    let created = {
        let mut created = object.clone_object();
        row.prepare_create(created.as_mut(), &Features::default());
        crate::validation::created(row, created.as_ref(), &mut FieldErrors::default(), &Features::default());
        created
    };
    let columns = row.cells(created.as_ref(), jiff::Timestamp::UNIX_EPOCH);
    assert_eq!(columns.len(), row.columns().len(), "a cell for each column");
    let _ = (crate::warnings::of(row, object.as_ref(), None, &Features::default()), row.selectable_fields(&object.to_json()));
    let _ = row.from_stored(row.to_stored(created.to_value()));
    let Some(old) = decoded(row, old) else { return true };
    let mut errors = FieldErrors::default();
    let with = |prepare: &dyn Fn(&mut dyn Object)| {
        let mut updated = object.clone_object();
        prepare(updated.as_mut());
        updated
    };
    let updated = with(&|updated| row.prepare_update(updated, old.as_ref(), &Features::default()));
    row.validate_update(updated.as_ref(), old.as_ref(), &mut errors, &Features::default());
    let _ = row.spec_changed(updated.as_ref(), old.as_ref());
    let updated = with(&|updated| row.prepare_status_update(updated, old.as_ref(), &Features::default()));
    row.validate_status_update(updated.as_ref(), old.as_ref(), &mut errors, &Features::default());
    for part in row.info().subresources.iter().filter(|part| part.kind.is_none()) {
        let updated = with(&|updated| row.prepare_part(updated, part.name, old.as_ref(), &Features::default()));
        row.validate_part(updated.as_ref(), part.name, old.as_ref(), &mut errors, &Features::default());
    }
    true
}

/// What has a form in protobuf is the same after it has been in it twice.
fn codecs(new: &Value) {
    let Ok(bytes) = proto::from_value(new) else { return };
    let once = proto::to_value(&bytes).expect("what was written can be read");
    let again = proto::from_value(&once).and_then(|bytes| proto::to_value(&bytes)).expect("what was read can be written");
    assert_eq!(again, once);
}

fn patches(row: &dyn Row, patch: &Value, current: &Value) {
    let text = patch.to_string();
    let _ = json_merge(current, text.as_bytes());
    let _ = strategic_merge(current, patch, row.info().schema);
    let api_version = row.info().api_version();
    let manager = FieldManager {
        manager: "fuzzer",
        subresource: "",
        part: crate::parts::of(row.info(), ""),
        api_version: &api_version,
        schema: Schema::of(row.info().schema).expect("each row has a schema"),
        now: jiff::Timestamp::UNIX_EPOCH,
    };
    manager.track(manager.changes(Some(current), patch), None, current.pointer("/metadata/managedFields").map(Owners::of).as_ref());
    for force in [false, true] {
        if let Ok(applied) = manager.apply(Some(patch), current, force) {
            let _ = manager.apply(Some(&applied), patch, force);
        }
    }
}

/// Patches as texts, and bytes that should be protobuf.
pub fn text(data: &[u8]) {
    let current = json!({"metadata": {"name": "a"}, "spec": {"containers": [{"name": "c", "args": ["x", "y"]}]}});
    let _ = (json_patch(&current, data), json_merge(&current, data));
    if let Ok(patch) = serde_json::from_slice(data) {
        let _ = strategic_merge(&current, &patch, "io.k8s.api.core.v1.Pod");
    }
    if let Ok(value) = proto::to_value(data) {
        let _ = proto::from_value(&value);
    }
    if let Ok(text) = std::str::from_utf8(data) {
        if let Ok(amount) = api::quantity::parse(text) {
            let _ = (amount.value(), amount.milli_value(), amount.as_f64());
            let canonical = amount.to_string();
            assert_eq!(api::quantity::parse(&canonical).expect("what was written can be read").to_string(), canonical);
        }
        if let Ok(selector) = api::selector::Selector::parse(text) {
            let canonical = selector.to_string();
            assert_eq!(api::selector::Selector::parse(&canonical).expect("what was written can be read").to_string(), canonical);
        }
        let _ = api::selector::FieldSelector::parse(text);
    }
}

/// Shows pairs of objects of each kind, of which many differ little. Tells of how many `see` made something.
#[cfg(test)]
pub(crate) fn samples(mut see: impl FnMut(&dyn Row, &[Value; 2]) -> Option<()>) -> usize {
    use rand::{Rng, SeedableRng};
    let rounds = std::env::var("OXIKUBE_FUZZ_ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(40);
    let mut seen = 0;
    for (row, round) in rows().iter().flat_map(|row| (0..rounds).map(move |round| (*row, round))) {
        let mut rng = rand::rngs::StdRng::seed_from_u64(round);
        let mut data: Vec<u8> = std::iter::repeat_with(|| rng.random()).take(16 << (round % 7)).collect();
        let one = Choices(&data).of_row(row);
        let at = rng.random_range(0..data.len());
        data[at] = rng.random();
        seen += usize::from(see(row, &[one, Choices(&data).of_row(row)]).is_some());
    }
    seen
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    /// `OXIKUBE_FUZZ_ROUNDS`: how many objects of each kind.
    #[test]
    fn odd_objects() {
        let rounds = std::env::var("OXIKUBE_FUZZ_ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(10);
        let (mut all, mut taken) = (0, 0);
        for place in 0..rows().len() {
            for round in 0..rounds {
                let mut rng = StdRng::seed_from_u64(round);
                let mut data = vec![u8::try_from(place).expect("fewer than 256 rows")];
                data.extend(std::iter::repeat_with(|| rng.random::<u8>()).take(64 << (round % 6)));
                let row = rows()[place].info().kind;
                let caught = std::panic::catch_unwind(|| object(&data));
                all += 1;
                taken += u32::from(caught.unwrap_or_else(|_| panic!("{row}, round {round}")));
            }
        }
        assert!(taken * 2 > all, "only {taken} of {all} were objects");
    }

    /// What fuzzers have once found, and what they begin with.
    #[test]
    fn kept_inputs() {
        for (name, target) in [("object", (|data| _ = object(data)) as fn(&[u8])), ("kubernetes_text", text)] {
            let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/inputs").join(name);
            for input in std::fs::read_dir(dir).into_iter().flatten() {
                target(&std::fs::read(input.expect("a file").path()).expect("a file"));
            }
        }
    }
}
