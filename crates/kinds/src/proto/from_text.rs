//! JSON text to protobuf in one pass, without a tree. `None` means unusual or invalid input, which `encode` handles or reports.

use std::ops::Range;

use codec::Cursor;

use super::encode;
use super::wire::Writer;
use crate::facts::{Field, Shape, Special, TypeFacts};

/// The bytes of a field in the output, with its protobuf path.
type Span = (&'static [u32], Range<usize>);

struct Transcoder<'w> {
    out: &'w mut Writer,
    /// A stack with the fields of all open messages.
    spans: Vec<Span>,
    scratch: Vec<u8>,
}

/// Appends the fields of an object. After `None`, the appended bytes are garbage.
pub(super) fn object(facts: &'static TypeFacts, from: &mut Cursor<'_>, out: &mut Writer) -> Option<()> {
    Transcoder { out, spans: Vec::with_capacity(64), scratch: Vec::new() }.object(facts, from)
}

impl Transcoder<'_> {
    fn object(&mut self, facts: &'static TypeFacts, from: &mut Cursor<'_>) -> Option<()> {
        let (start, first, mut next, mut seen) = (self.out.0.len(), self.spans.len(), 0, 0_u64);
        from.fields(|from, name| {
            // Stored objects have nearly all fields in the order of the facts.
            let Some(at) = (next..facts.fields.len()).chain(0..next).find(|at| facts.fields[*at].name == name) else { return from.skip() };
            seen |= 1_u64.checked_shl(at as u32).filter(|bit| seen & bit == 0)?;
            next = at + 1;
            let (field, begin) = (&facts.fields[at], self.out.0.len());
            let Some(number) = field.path.last() else { return from.skip() };
            if !from.null() {
                self.field(field, *number, from)?;
                self.spans.push((&field.path, begin..self.out.0.len()));
            }
            Some(())
        })?;
        let spans = &mut self.spans[first..];
        if spans.iter().any(|(path, _)| path.len() > 1) || !spans.is_sorted_by_key(|(path, _)| path[0]) {
            spans.sort_unstable_by_key(|(path, _)| *path);
            self.scratch.clear();
            self.scratch.extend_from_slice(&self.out.0[start..]);
            self.out.0.truncate(start);
            arrange(spans, 0, &self.scratch, start, self.out);
        }
        self.spans.truncate(first);
        Some(())
    }

    fn field(&mut self, field: &'static Field, number: u32, from: &mut Cursor<'_>) -> Option<()> {
        match field.shape {
            Shape::List(item) => from.items(|from| self.value(*item, number, from)),
            Shape::Map(Shape::List(_)) => encode::field_value(field, number, &from.value()?, self.out, 0).ok(),
            Shape::Map(of) => {
                let mut previous = None;
                from.fields(|from, key| {
                    previous.as_ref().is_none_or(|previous| *previous < key).then_some(())?;
                    let entry = self.out.open(number);
                    self.out.text(1, previous.insert(key));
                    self.value(*of, 2, from).map(|()| self.out.close(entry))
                })
            }
            shape => self.value(shape, number, from),
        }
    }

    fn value(&mut self, shape: Shape, number: u32, from: &mut Cursor<'_>) -> Option<()> {
        match (shape, from.peek()?) {
            (Shape::String, b'"') => self.out.text(number, &from.text()?),
            (Shape::Int32 | Shape::Int64, b'0'..=b'9') => self.out.int(number, from.jump()?.parse().ok()?),
            (Shape::Bool, first @ (b't' | b'f')) => from.jump().map(|_| self.out.bool(number, first == b't'))?,
            (Shape::Type(id), b'"') if matches!(id.facts().special, Special::Quantity | Special::Time | Special::MicroTime) => {
                let (message, text) = (self.out.open(number), from.text()?);
                match id.facts().special {
                    Special::Quantity => self.out.text(1, &text),
                    special => encode::time_message(text.parse().ok()?, matches!(special, Special::MicroTime), self.out),
                }
                self.out.close(message);
            }
            (Shape::Type(id), b'{') if matches!(id.facts().special, Special::None | Special::FieldsV1) => {
                let message = self.out.open(number);
                match id.facts().special {
                    Special::FieldsV1 => self.out.text(1, from.jump()?),
                    _ => self.object(id.facts(), from)?,
                }
                self.out.close(message);
            }
            _ => encode::scalar_or_message("", shape, number, &from.value()?, self.out, 0).ok()?,
        }
        Some(())
    }
}

/// Writes sorted fields, nesting those of inlined structs. `bytes` is the former output from `offset` on.
fn arrange(spans: &[Span], level: usize, bytes: &[u8], offset: usize, out: &mut Writer) {
    for group in spans.chunk_by(|one, other| one.0[level] == other.0[level]) {
        let (path, range) = &group[0];
        if path.len() == level + 1 {
            out.0.extend_from_slice(&bytes[range.start - offset..range.end - offset]);
        } else {
            let message = out.open(path[level]);
            arrange(group, level + 1, bytes, offset, out);
            out.close(message);
        }
    }
}
