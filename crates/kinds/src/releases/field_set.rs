//! A set of fields of the built-in types, to find or remove in typed objects. A walk enters only structs that can contain one.

use std::sync::OnceLock;

use codec::{Fields, Slot, View, places};

use crate::facts::{self, Field, Shape};
use crate::written::{Layout, Seen};

pub struct FieldSet {
    contains: Box<dyn Fn(&Field) -> bool + Send + Sync>,
    /// By `TypeId::index`. `None`: the type contains no member at any depth.
    types: Vec<Option<OnceLock<Masks>>>,
}

/// Bits as in `Fields::given`.
#[derive(Clone, Copy)]
struct Masks {
    members: u64,
    parents: u64,
}

impl FieldSet {
    pub fn new(contains: impl Fn(&Field) -> bool + Send + Sync + 'static) -> Self {
        let types = facts::types().iter().map(|facts| facts.fields.iter().any(&contains).then(OnceLock::new)).collect();
        let (mut set, mut has_grown) = (Self { contains: Box::new(contains), types }, true);
        while std::mem::take(&mut has_grown) {
            for (index, facts) in facts::types().iter().enumerate() {
                if set.types[index].is_none() && facts.fields.iter().any(|field| set.occurs_in(field.shape)) {
                    (set.types[index], has_grown) = (Some(OnceLock::new()), true);
                }
            }
        }
        set
    }

    pub fn occurs_in(&self, shape: Shape) -> bool {
        match shape {
            Shape::Type(id) => self.types[id.index()].is_some(),
            Shape::List(inner) | Shape::Map(inner) => self.occurs_in(*inner),
            _ => false,
        }
    }

    /// Only the fields that the value has.
    fn masks(&self, value: &dyn Fields, shape: Shape) -> Option<(&'static Layout, Masks)> {
        let Shape::Type(id) = shape else { return None };
        let (masks, layout) = (self.types[id.index()].as_ref()?, Layout::of(shape, value.about())?);
        let bits = |has: &dyn Fn(&Field) -> bool| layout.fields.iter().enumerate().map(|(at, field)| u64::from(has(field)) << at).sum();
        let masks = masks.get_or_init(|| Masks { members: bits(&self.contains), parents: bits(&|field| self.occurs_in(field.shape)) });
        let given = value.given();
        Some((layout, Masks { members: masks.members & given, parents: masks.parents & given }))
    }

    /// Calls `found` with each member that is set, and whether it is more than a zero that is never stored.
    pub fn find(&self, value: View<'_>, shape: Shape, found: &mut dyn FnMut(&'static Field, bool)) {
        match (value, shape) {
            (View::Fields(fields), _) => {
                let Some((layout, masks)) = self.masks(fields, shape) else { return };
                places(masks.members).for_each(|at| found(layout.fields[at], matches!(layout.seen(at, fields.field(at)), Seen::Is(_))));
                places(masks.parents).for_each(|at| self.find(fields.field(at), layout.fields[at].shape, found));
            }
            (View::List(list), Shape::List(item)) => (0..list.len()).for_each(|at| self.find(list.item(at), *item, found)),
            (View::Map(map), Shape::Map(item)) => map.each(&mut |_, value| self.find(value, *item, found)),
            _ => {}
        }
    }

    pub fn remove(&self, value: Slot<'_>, shape: Shape, is_chosen: &dyn Fn(&Field) -> bool) {
        match (value, shape) {
            (Slot::Fields(fields), _) => {
                let Some((layout, masks)) = self.masks(fields, shape) else { return };
                for at in places(masks.members | masks.parents) {
                    match fields.field_mut(at) {
                        Some(part) if masks.members & (1 << at) != 0 && is_chosen(layout.fields[at]) => part.clear(),
                        Some(part) => self.remove(part.slot(), layout.fields[at].shape, is_chosen),
                        None => {}
                    }
                }
            }
            (Slot::List(list), Shape::List(item)) => (0..list.len()).for_each(|at| self.remove(list.item_slot(at), *item, is_chosen)),
            (Slot::Map(map), Shape::Map(item)) => map.each_slot(&mut |value| self.remove(value, *item, is_chosen)),
            _ => {}
        }
    }
}
