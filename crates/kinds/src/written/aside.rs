//! A write that knows few fields of a spec leaves the others in the stored text: they are neither decoded nor written anew.

use std::borrow::Cow;

use codec::Cursor;
use codec::text::write_key;

/// The fields of a spec that a write reads or changes.
#[derive(Clone, Copy)]
pub struct Narrow(&'static [&'static str]);

/// The text of an object around the fields of its spec.
struct Split<'j> {
    before: &'j str,
    fields: Vec<(Cow<'j, str>, &'j str)>,
    after: &'j str,
}

impl Narrow {
    /// For writes to this part of an object. Admission must not see such an object.
    pub fn of(part: &str) -> Option<Self> {
        (part == "binding").then_some(Self(&["nodeName", "schedulingGates"]))
    }

    /// A stored object without the other fields. `None`: it has no spec.
    pub fn cut(self, stored: &[u8]) -> Option<Vec<u8>> {
        let mut object = Split::of(stored)?;
        object.fields.retain(|(name, _)| self.0.contains(&&**name));
        Some(object.joined())
    }

    /// What has become of the cut object, with the other fields of the stored one.
    pub fn restore(self, changed: &[u8], stored: &[u8]) -> Option<Vec<u8>> {
        let mut object = Split::of(changed)?;
        object.fields.retain(|(name, _)| self.0.contains(&&**name));
        object.fields.extend(Split::of(stored)?.fields.into_iter().filter(|(name, _)| !self.0.contains(&&**name)));
        object.fields.sort_by(|one, other| one.0.cmp(&other.0));
        Some(object.joined())
    }
}

impl<'j> Split<'j> {
    fn of(json: &'j [u8]) -> Option<Self> {
        let (text, mut found) = (std::str::from_utf8(json).ok()?, None);
        // It ends at the spec.
        Cursor::new(text).fields(|from, name| {
            if name != "spec" {
                return from.jump().map(drop);
            }
            let (before, mut fields) = (&text[..from.place()], Vec::with_capacity(24));
            from.fields(|from, name| from.jump().map(|value| fields.push((name, value))))?;
            found = Some(Self { before, fields, after: &text[from.place()..] });
            None
        });
        found
    }

    fn joined(&self) -> Vec<u8> {
        let within: usize = self.fields.iter().map(|(name, value)| name.len() + value.len() + 4).sum();
        let mut out = String::with_capacity(self.before.len() + within + self.after.len() + 2);
        out.extend([self.before, "{"]);
        self.fields.iter().for_each(|(name, value)| write_key(&mut out, name).push_str(value));
        out.extend(["}", self.after]);
        out.into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use api::core::v1::Pod;

    use super::*;
    use crate::fuzz::samples;
    use crate::row::Object;

    #[test]
    fn a_bound_pod_is_stored_as_if_it_had_been_decoded_whole() {
        let seen = samples(|row, values| {
            (row.info().kind == "Pod").then_some(())?;
            let written = |pod: &dyn Object| super::super::bytes(pod, row.schema(), None).unwrap();
            let bound = |json: &[u8]| {
                let mut pod = row.decode(json).unwrap();
                pod.get_mut::<Pod>().unwrap().spec.get_or_insert_default().node_name = Some("n".into());
                pod.meta_mut().labels = Some([("spec".to_owned(), "{".to_owned())].into());
                written(pod.as_ref())
            };
            let (narrow, first) = (Narrow::of("binding")?, written(row.from_value(&values[0]).ok()?.as_ref()));
            let stored = written(row.decode(&first).ok()?.as_ref());
            let restored = narrow.restore(&bound(&narrow.cut(&stored).unwrap()), &stored).unwrap();
            assert_eq!(String::from_utf8(restored), String::from_utf8(bound(&stored)));
            Some(())
        });
        assert!(seen > 10, "{seen}");
    }
}
