//! What differs between two objects of a built-in type, found in their parts: what `walk::compare` finds in their JSON, without that JSON. Must give the same,
//! and asks it about whatever is rare.

use std::collections::BTreeMap;

use codec::text::write_name;
use codec::{List, View, places};

use super::set::Element;
use super::walk::{self, Change, Comparison};
use crate::facts::{Field, Shape};
use crate::schema::{Keys, Merge, Schema};
use crate::written::{self, Seen, Struct};

/// `old` None: the object is new. Its fields of these names are not looked at.
pub fn compare(old: Option<Struct<'_>>, new: Struct<'_>, unowned: &[&str]) -> Comparison {
    let skipped = unowned.iter().filter_map(|name| new.layout.about.place(name)).fold(0, |bits, at| bits | 1 << at);
    let mut found = Comparison::default();
    structs([Some(old.unwrap_or(new.zero())), Some(new)], skipped, &mut found);
    found
}

/// At least one side is there.
fn structs(sides: [Option<Struct<'_>>; 2], skipped: u64, found: &mut Comparison) {
    let Some(layout) = sides[0].or(sides[1]).map(|side| side.layout) else { return };
    for at in places(sides.iter().flatten().fold(0, |bits, side| bits | side.places()) & !skipped) {
        let field = layout.fields[at];
        let seen = sides.map(|side| side.map_or(Seen::Absent, |side| side.field(at)));
        let below = [0, 1].map(|side| sides[side]?.below(at, seen[side]));
        let mut inner = Comparison::default();
        let own = values(field.shape, Some(field), seen, below, &mut inner);
        found.attach(|| Element::field(field.name), inner, own);
    }
}

/// `below`: the values once more, where they are structs.
fn values(
    shape: Shape,
    field: Option<&'static Field>,
    seen: [Seen<'_>; 2],
    below: [Option<Struct<'_>>; 2],
    found: &mut Comparison,
) -> Change {
    let (schema, [old, new]) = (Schema::built(shape, field), seen);
    let presence = match seen {
        [Seen::Absent, Seen::Absent] | [Seen::Zero, Seen::Zero] => return Change::None,
        [Seen::Absent, _] => Change::Added,
        [_, Seen::Absent] => Change::Removed,
        _ => Change::None,
    };
    let walked = match (schema.merge(), below[0].or(below[1])) {
        (Merge::Leaf, _) if presence == Change::None && !written::is_same(old, new, shape) => return Change::Modified,
        (Merge::Leaf, _) => Some(()),
        (Merge::Object, Some(one)) if one.layout.about.kind.is_none() => {
            structs([0, 1].map(|side| if matches!(seen[side], Seen::Zero) { Some(one.zero()) } else { below[side] }), 0, found);
            Some(())
        }
        _ if written::is_same(old, new, shape) => Some(()),
        (Merge::Object, None) => maps(shape, seen, found),
        (merge @ (Merge::Set | Merge::Keyed(_)), _) => lists(shape, merge, seen, found),
        _ => None,
    };
    match walked {
        Some(()) => presence,
        None => walk::compare_at(schema, old.to_value(shape).as_ref(), new.to_value(shape).as_ref(), found),
    }
}

/// Of a map or a list.
fn items(shape: Shape, seen: [Seen<'_>; 2], element: impl FnOnce() -> Element, found: &mut Comparison) {
    let below = seen.map(|seen| if let Seen::Is(View::Fields(fields)) = seen { Struct::of(fields, shape) } else { None });
    let mut inner = Comparison::default();
    let own = values(shape, None, seen, below, &mut inner);
    found.attach(element, inner, own);
}

/// None, with nothing found: these are no maps, or it matters that one is empty.
fn maps(shape: Shape, seen: [Seen<'_>; 2], found: &mut Comparison) -> Option<()> {
    let Shape::Map(shape) = shape else { return None };
    let [old, new] = seen.map(|seen| match seen {
        Seen::Is(View::Map(map)) if !map.is_empty() => Some(written::entries(map)),
        Seen::Is(_) => None,
        Seen::Absent | Seen::Zero => Some(Vec::new()),
    });
    let mut sides = [old?.into_iter().peekable(), new?.into_iter().peekable()];
    while let Some(key) = sides.iter_mut().filter_map(|side| side.peek().map(|(key, _)| *key)).min() {
        let seen = sides.each_mut().map(|side| side.next_if(|(own, _)| *own == key).map_or(Seen::Absent, |(_, view)| Seen::Is(view)));
        items(*shape, seen, || Element::field(key.to_owned()), found);
    }
    Some(())
}

/// None, with nothing found: it matters that one is empty, or that items lack their keys or have the same.
fn lists(shape: Shape, merge: Merge<'_>, seen: [Seen<'_>; 2], found: &mut Comparison) -> Option<()> {
    let Shape::List(shape) = shape else { return None };
    let mut named: BTreeMap<Element, [Seen<'_>; 2]> = BTreeMap::new();
    for (side, seen) in seen.into_iter().enumerate() {
        let list: &dyn List = match seen {
            Seen::Is(View::List(list)) if !list.is_empty() => list,
            Seen::Is(_) => return None,
            Seen::Absent | Seen::Zero => continue,
        };
        for item in (0..list.len()).map(|at| list.item(at)) {
            let place = &mut named.entry(element(*shape, merge, item)?).or_insert([Seen::Absent; 2])[side];
            matches!(std::mem::replace(place, Seen::Is(item)), Seen::Absent).then_some(())?;
        }
    }
    named.into_iter().for_each(|(element, seen)| items(*shape, seen, || element, found));
    Some(())
}

fn element(shape: Shape, merge: Merge<'_>, item: View<'_>) -> Option<Element> {
    let mut text = String::with_capacity(48);
    let (names, item) = match (merge, item) {
        (Merge::Set, View::Text(_) | View::Int(_)) => return Some(Element::new(b'v', item.to_json())),
        (Merge::Keyed(Keys::Built { names, .. }), View::Fields(fields)) => (names, Struct::of(fields, shape)?),
        _ => return None,
    };
    text.push('{');
    for at in places(names.iter().try_fold(0, |bits, name| Some(bits | 1 << item.layout.about.place(name)?))?) {
        let field = item.layout.fields[at];
        match (item.field(at), &field.default) {
            (Seen::Is(view @ (View::Text(_) | View::Int(_))), _) => view.write(write_name(&mut text, field.name)),
            (Seen::Absent, Some(default)) => View::Json(default).write(write_name(&mut text, field.name)),
            _ => return None,
        }
    }
    text.push('}');
    Some(Element::new(b'k', text))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fuzz::samples;
    use crate::written::tests::stored;

    #[test]
    fn the_same_is_found_as_in_values() {
        let seen = samples(|row, values| {
            let [old, new] = [row.from_value(&values[0]).ok()?, row.from_value(&values[1]).ok()?];
            let (schema, [was, is]) = (row.schema()?, [&old, &new].map(|object| stored(row, object.as_ref())));
            let [old, new] = [Struct::root(old.as_ref(), row.schema())?, Struct::root(new.as_ref(), row.schema())?];
            assert_eq!(compare(Some(old), new, &[]), walk::compare(schema, &was, &is), "{was}\n{is}");
            let mut nothing = json!({"apiVersion": is["apiVersion"], "kind": is["kind"]});
            crate::omit::empties(&mut nothing, row.schema());
            assert_eq!(compare(None, new, &[]), walk::compare(schema, &nothing, &is), "{is}");
            Some(())
        });
        assert!(seen > 1000, "{seen}");
    }
}
