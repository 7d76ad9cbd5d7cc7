//! Objects of built-in types as Go would write them, straight from their parts: what `omit` makes of a value, without that value. Must give the same.

mod aside;
mod layout;
#[cfg(test)]
pub(crate) mod tests;

use codec::text::{comma, write_key, write_name, write_text};
use codec::{Fields, Slot, View, places};
use jiff::Timestamp;

pub use self::aside::Narrow;
pub(crate) use self::layout::{Layout, Seen, Struct};
use crate::apply::Owners;
use crate::facts::{Shape, Special};
use crate::row::Object;
use crate::scalars::{canonical_quantity, canonicalize};
use crate::schema::Schema;

/// Whether a stored object was written from its parts: the first versions of us began each with its apiVersion. It may still have zeros that `settle` takes out.
pub fn is_as_go(json: &[u8]) -> bool {
    json.starts_with(br#"{"kind":"#)
}

/// The JSON that is stored: without a version, with the list of owners that lies beside the object. `None`: its parts are not known.
pub fn bytes(object: &dyn Object, schema: Option<Schema<'_>>, owners: Option<&Owners>) -> Option<Vec<u8>> {
    let mut out = String::with_capacity(2048 + owners.map_or(0, |owners| owners.as_str().len()));
    write_struct(&mut out, Struct::root(object, schema)?, owners);
    Some(out.into_bytes())
}

fn write_struct(out: &mut String, value: Struct<'_>, owners: Option<&Owners>) {
    let about = value.layout.about;
    out.push('{');
    if let Some((version, kind)) = about.kind {
        write_text(write_name(out, "kind"), kind);
        write_text(write_name(out, "apiVersion"), version);
    }
    for at in places(value.places()) {
        let seen = value.field(at);
        match value.below(at, seen) {
            Some(below) => write_struct(write_name(out, about.fields[at]), below, owners),
            None if matches!(seen, Seen::Absent) => {}
            None => write(write_name(out, about.fields[at]), seen, value.layout.fields[at].shape),
        }
    }
    // Last, as Go has it: whoever looks for something else is done before.
    if let Some(owners) = owners.filter(|_| value.is_own_meta()) {
        write_name(out, "managedFields").push_str(owners.as_str());
    }
    out.push('}');
}

pub(crate) fn write(out: &mut String, seen: Seen<'_>, shape: Shape) {
    match (seen, shape) {
        (Seen::Is(View::Fields(fields)), _) if let Some(value) = Struct::of(fields, shape) => write_struct(out, value, None),
        (Seen::Is(View::List(list)), Shape::List(shape)) => {
            out.push('[');
            (0..list.len()).for_each(|at| write(comma(out), Seen::Is(list.item(at)), *shape));
            out.push(']');
        }
        (Seen::Is(View::Map(map)), Shape::Map(shape)) => {
            out.push('{');
            map.each(&mut |key, view| write(write_key(out, key), Seen::Is(view), *shape));
            out.push('}');
        }
        (Seen::Is(View::Text(text)), _) if shape.is_quantity() => write_text(out, &canonical_quantity(text)),
        (Seen::Zero, _) if shape.zero().is_null() => out.push_str("null"),
        (Seen::Is(View::Fields(_)) | Seen::Zero | Seen::Absent, _) => View::Json(&seen.to_value(shape).unwrap_or_default()).write(out),
        (Seen::Is(view), _) => view.write(out),
    }
}

/// Whether the same would be stored of both, but for their owners. `None`: their parts are not known.
pub fn are_same(one: &dyn Object, other: &dyn Object, schema: Option<Schema<'_>>) -> Option<bool> {
    let (one, other) = (Struct::root(one, schema)?, Struct::root(other, schema)?);
    // Last: it is the largest, and most writes are to a status.
    let spec = one.layout.about.place("spec").map_or(0, |at| 1 << at);
    Some(same_fields(one, other, !spec) && same_fields(one, other, spec))
}

fn same_structs(one: Struct<'_>, other: Struct<'_>) -> bool {
    same_fields(one, other, u64::MAX)
}

/// Only those at these places.
fn same_fields(one: Struct<'_>, other: Struct<'_>, only: u64) -> bool {
    places((one.places() | other.places()) & only).all(|at| {
        let (this, that) = (one.field(at), other.field(at));
        match (one.below(at, this), other.below(at, that)) {
            (Some(this), Some(that)) => same_structs(this, that),
            _ => is_same(this, that, one.layout.fields[at].shape),
        }
    })
}

pub(crate) fn is_same(one: Seen<'_>, other: Seen<'_>, shape: Shape) -> bool {
    let by_values = || one.to_value(shape) == other.to_value(shape);
    let (this, that) = match (one, other) {
        (Seen::Absent, Seen::Absent) | (Seen::Zero, Seen::Zero) => return true,
        (Seen::Absent, _) | (_, Seen::Absent) => return false,
        (Seen::Is(this), Seen::Is(that)) => (this, that),
        // Every new object is compared with zeros.
        (Seen::Zero, Seen::Is(view)) | (Seen::Is(view), Seen::Zero) => match view {
            View::List(_) | View::Map(_) | View::Time(_) | View::MicroTime(_) => return false,
            View::Text(text) if !shape.is_quantity() => return shape.zero() == text,
            View::Fields(fields) if let Some(value) = Struct::of(fields, shape) => return same_structs(value, value.zero()),
            _ => return by_values(),
        },
    };
    match (this, that, shape) {
        (View::Text(this), View::Text(that), _) => {
            this == that || shape.is_quantity() && canonical_quantity(this) == canonical_quantity(that)
        }
        (View::Int(this), View::Int(that), _) => this == that,
        (View::Bool(this), View::Bool(that), _) => this == that,
        (View::Bytes(this), View::Bytes(that), _) => this == that,
        (View::Json(this), View::Json(that), _) => this == that,
        (View::Time(this), View::Time(that), _) => cut(this.0, SECOND) == cut(that.0, SECOND),
        (View::MicroTime(this), View::MicroTime(that), _) => cut(this.0, MICROSECOND) == cut(that.0, MICROSECOND),
        (View::Fields(this), View::Fields(that), _) => match (Struct::of(this, shape), Struct::of(that, shape)) {
            (Some(this), Some(that)) => same_structs(this, that),
            _ => by_values(),
        },
        (View::List(this), View::List(that), Shape::List(shape)) => {
            this.len() == that.len() && (0..this.len()).all(|at| is_same(Seen::Is(this.item(at)), Seen::Is(that.item(at)), *shape))
        }
        (View::Map(this), View::Map(that), Shape::Map(shape)) => {
            let is_equal = |((key, this), (other, that))| key == other && is_same(Seen::Is(this), Seen::Is(that), *shape);
            this.len() == that.len() && entries(this).into_iter().zip(entries(that)).all(is_equal)
        }
        _ => by_values(),
    }
}

/// In the order of their keys.
pub(crate) fn entries(map: &dyn codec::Map) -> Vec<(&str, View<'_>)> {
    let mut entries = Vec::with_capacity(map.len());
    map.each(&mut |key, view| entries.push((key, view)));
    entries
}

const SECOND: i32 = 1_000_000_000;
const MICROSECOND: i32 = 1000;

/// Without what is less than so many nanoseconds.
fn cut(time: Timestamp, unit: i32) -> Timestamp {
    match time.subsec_nanosecond().rem_euclid(unit) {
        0 => time,
        rest => time.checked_sub(jiff::SignedDuration::from_nanos(rest.into())).unwrap_or(time),
    }
}

/// Makes an object what it would be once stored and read again, so that it can be compared with one that was. `false`: its parts are not known.
pub fn settle(object: &mut dyn Object, schema: Option<Schema<'_>>) -> bool {
    let (Some(fields), Some(Schema::Built { shape, .. })) = (object.parts_mut(), schema) else { return false };
    settle_fields(fields, shape, u64::MAX).is_some()
}

/// Only those at these places.
pub(crate) fn settle_fields(fields: &mut dyn Fields, shape: Shape, only: u64) -> Option<()> {
    let layout = Layout::of(shape, fields.about())?;
    for at in places((fields.given() | layout.always) & only) {
        let shape = layout.fields[at].shape;
        match layout.seen(at, fields.field(at)) {
            Seen::Is(View::Text(_) | View::Int(_) | View::Bool(_)) if !shape.is_quantity() => {}
            Seen::Is(_) => settle_slot(fields.field_mut(at)?.slot(), shape)?,
            Seen::Absent => fields.field_mut(at)?.clear(),
            Seen::Zero if shape.zero().is_null() => {}
            Seen::Zero => match fields.field_mut(at)?.slot() {
                Slot::Quantity(amount) => amount.0 = "0".into(),
                Slot::Json(value) => value.clone_from(shape.zero()),
                slot => settle_slot(slot, shape)?,
            },
        }
    }
    Some(())
}

fn settle_slot(slot: Slot<'_>, shape: Shape) -> Option<()> {
    match (slot, shape) {
        (Slot::Fields(fields), _) if shape.facts()?.special == Special::None => settle_fields(fields, shape, u64::MAX)?,
        (Slot::List(list), Shape::List(shape @ Shape::Type(_))) => {
            (0..list.len()).try_for_each(|at| settle_slot(list.item_slot(at), *shape))?
        }
        (Slot::Map(map), Shape::Map(shape @ (Shape::Type(_) | Shape::List(_)))) => {
            let mut settled = Some(());
            map.each_slot(&mut |slot| settled = settled.and_then(|()| settle_slot(slot, *shape)));
            settled?;
        }
        (Slot::Quantity(amount), _) => canonicalize(&mut amount.0),
        (Slot::Time(time), _) => time.0 = cut(time.0, SECOND),
        (Slot::MicroTime(time), _) => time.0 = cut(time.0, MICROSECOND),
        _ => {}
    }
    Some(())
}
