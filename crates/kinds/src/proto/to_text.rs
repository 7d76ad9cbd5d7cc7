//! Protobuf to JSON text in one pass, without a tree. It needs fields and map keys in ascending order, as Go writes them.
//! `None` means unusual or invalid input, which `decode` handles or reports.

use std::iter::Peekable;

use codec::View;
use codec::text::{comma, write_key, write_name, write_text};

use super::wire::{Fields, Wire};
use super::{Envelope, MAX_DEPTH, Message, decode, message_of};
use crate::facts::{Field, Shape, Special, TypeFacts};

pub(super) fn body(bytes: &[u8]) -> Option<String> {
    let envelope = Envelope::open(bytes).ok().filter(|envelope| envelope.content_type.is_empty())?;
    let Message::Object(facts) = message_of(envelope.api_version, envelope.kind)? else { return None };
    // References such as ObjectReference have a kind of their own.
    facts.field("kind").filter(|kind| kind.path.is_empty())?;
    let mut out = String::with_capacity(2 * bytes.len());
    out.push('{');
    write_text(write_name(&mut out, "kind"), envelope.kind);
    write_text(write_name(&mut out, "apiVersion"), envelope.api_version);
    fields(facts, &[], envelope.raw, &mut out, 0)?;
    out.push('}');
    Some(out)
}

/// `prefix` is the path of an inlined struct.
fn fields(facts: &'static TypeFacts, prefix: &[u32], bytes: &[u8], out: &mut String, depth: usize) -> Option<()> {
    (depth <= MAX_DEPTH).then_some(())?;
    let mut known = facts.by_path().filter(|field| prefix.is_empty() || field.path.starts_with(prefix)).peekable();
    let (mut given, mut previous, level) = (Fields(bytes).peekable(), 0, prefix.len());
    while let Some(next) = given.next() {
        let (number, wire) = next.ok().filter(|(number, _)| *number > previous)?;
        previous = number;
        while known.next_if(|field| field.path[level] < number).is_some() {}
        let Some(field) = known.next_if(|field| field.path[level] == number) else { continue };
        match field.shape {
            _ if field.path.len() > level + 1 => fields(facts, &field.path[..=level], wire.bytes().ok()?, out, depth)?,
            Shape::List(item) => {
                write_name(out, field.name).push('[');
                repeated(wire, number, &mut given).try_for_each(|wire| value(*item, wire, comma(out), depth))?;
                out.push(']');
            }
            Shape::Map(of) => map(*of, repeated(wire, number, &mut given), write_name(out, field.name), depth)?,
            _ => single(field, wire, out, depth)?,
        }
    }
    Some(())
}

fn repeated<'b>(first: Wire<'b>, number: u32, given: &mut Peekable<Fields<'b>>) -> impl Iterator<Item = Wire<'b>> {
    let next = move || Some(given.next_if(|next| next.is_ok_and(|next| next.0 == number))?.ok()?.1);
    std::iter::once(first).chain(std::iter::from_fn(next))
}

fn map<'b>(of: Shape, entries: impl Iterator<Item = Wire<'b>>, out: &mut String, depth: usize) -> Option<()> {
    let mut previous = None;
    out.push('{');
    for entry in entries {
        let (key, value) = decode::entry(of, entry, depth).ok()?;
        previous.as_ref().is_none_or(|previous| *previous < key).then_some(())?;
        value.as_str().map_or(View::Json(&value), View::Text).write(write_key(out, &key));
        previous = Some(key);
    }
    out.push('}');
    Some(())
}

fn single(field: &Field, wire: Wire<'_>, out: &mut String, depth: usize) -> Option<()> {
    match (field.shape, wire) {
        (Shape::String, Wire::Bytes([])) if field.omits_zero => {}
        (shape, _) if shape == Shape::String || plain_struct(shape).is_some() => value(shape, wire, write_name(out, field.name), depth)?,
        (shape, _) => match decode::single(shape, wire, depth).ok()?.filter(|value| !decode::is_left_out(field, value)) {
            None if !field.is_value => {}
            value => View::Json(&value.unwrap_or_default()).write(write_name(out, field.name)),
        },
    }
    Some(())
}

fn value(shape: Shape, wire: Wire<'_>, out: &mut String, depth: usize) -> Option<()> {
    if shape == Shape::String {
        write_text(out, wire.text().ok()?);
    } else if let Some(facts) = plain_struct(shape) {
        out.push('{');
        fields(facts, &[], wire.bytes().ok()?, out, depth + 1)?;
        out.push('}');
    } else {
        View::Json(&decode::single(shape, wire, depth).ok()?.unwrap_or_default()).write(out);
    }
    Some(())
}

fn plain_struct(shape: Shape) -> Option<&'static TypeFacts> {
    shape.facts().filter(|facts| facts.special == Special::None)
}
