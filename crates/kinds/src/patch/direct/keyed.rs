//! Which patches of lists can be merged item by item, and in what order the items end. Changes nothing.

use std::borrow::Cow;

use codec::{Cursor, View};

use super::{Merged, each_once, has_directives};
use crate::facts::{Field, Shape};
use crate::written::Seen;

/// Longer lists are merged by way of a table.
const FEW: usize = 16;
const REPLACE: &str = r#"{"$patch":"replace"}"#;

/// The patch of a short list whose items have a text as their key, where it names each item that there will be: as kubelets send conditions and addresses.
pub(super) struct Keyed<'j> {
    /// Of an item.
    pub shape: Shape,
    /// Of the items that are there and stay.
    pub keys: Vec<Cow<'j, str>>,
    pub items: Vec<(Cow<'j, str>, Cursor<'j>)>,
    /// All keys in the end.
    pub order: Vec<Cow<'j, str>>,
}

impl<'j> Keyed<'j> {
    /// `list` is known to be well-formed.
    pub fn of(field: &Field, now: Seen<'_>, list: &Merged<'j>) -> Option<Self> {
        let (Shape::List(shape), Some(name), false) = (field.shape, field.merge_key, field.strategy.retain_keys) else { return None };
        let read = |from: &Cursor<'j>| {
            let (mut items, mut replaces) = (Vec::new(), false);
            from.clone().items(|from| {
                let (item, text) = (from.clone(), from.jump()?);
                replaces |= text == REPLACE;
                if text != REPLACE {
                    (items.len() < FEW && !has_directives(text)).then_some(())?;
                    items.push((key_in(item.clone(), name)?, item));
                }
                Some(())
            })?;
            Some((items, replaces))
        };
        let keys_of = |items: &[(Cow<'j, str>, Cursor<'j>)]| items.iter().map(|(key, _)| key.clone()).collect::<Vec<_>>();
        let (items, replaces) = read(list.items.as_ref()?)?;
        let order = match &list.order {
            Some(order) => keys_of(&read(order).filter(|(_, is_marked)| !replaces && !is_marked)?.0),
            None => keys_of(&items),
        };
        let keys: Vec<Cow<'j, str>> = match now {
            _ if replaces => Vec::new(),
            Seen::Is(View::List(own)) if own.len() <= FEW => (0..own.len()).map(|at| key_of(own.item(at), name)).collect::<Option<_>>()?,
            Seen::Absent => Vec::new(),
            _ => return None,
        };
        // A patch whose items are in another order than it asks for is wrong.
        let places: Vec<usize> = items.iter().map(|(key, _)| order.iter().position(|own| own == key)).collect::<Option<_>>()?;
        let new = items.iter().filter(|(key, _)| !keys.contains(key)).count();
        let is_whole = keys.iter().all(|key| order.contains(key)) && keys.len() + new == order.len();
        (is_whole && !items.is_empty() && places.is_sorted_by(|one, next| one < next)).then_some(())?;
        each_once(keys.clone())?;
        Some(Self { shape: *shape, keys, items, order })
    }
}

/// The key of an item of a patch.
fn key_in<'j>(mut item: Cursor<'j>, name: &str) -> Option<Cow<'j, str>> {
    let mut key = None;
    item.fields(|from, field| if field == name { from.text().map(|text| key = Some(text)) } else { from.jump().map(drop) })?;
    key.filter(|key| !key.is_empty())
}

/// The key of an item that is there.
fn key_of(item: View<'_>, name: &str) -> Option<Cow<'static, str>> {
    let View::Fields(fields) = item else { return None };
    match fields.field(fields.about().place(name)?) {
        View::Text(key) if !key.is_empty() => Some(key.to_owned().into()),
        _ => None,
    }
}
