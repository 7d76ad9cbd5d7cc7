//! Where upstream looks up the size of a value for its estimate: along the way to it, in the type of the first variable. It skips the first step,
//! which it takes for that variable, so an item of what a call gives counts as large as `self`. Definitions are written to fit this estimate.

use crate::types::{Bounded, Type};

#[derive(Clone, Default)]
pub enum Trail {
    /// No step yet: a literal, or the result of a call.
    #[default]
    Start,
    At(Bounded),
    /// The type has no such part.
    Lost,
}

#[derive(Clone, Copy)]
pub enum Step<'n> {
    Field(&'n str),
    Key,
    /// An item of a list, or a value of a map.
    Inner,
}

impl Trail {
    pub fn then(&self, step: Step<'_>, root: Option<&Bounded>) -> Self {
        let found = match self {
            Self::Start => root,
            Self::Lost => None,
            Self::At(value) => match (&value.ty, step) {
                (Type::Object(object), Step::Field(name)) => object.field(name).map(|field| &field.value),
                (Type::List(list), Step::Inner) => Some(&list.items),
                (Type::Map(map), Step::Inner) => Some(&map.value),
                (Type::Map(map), Step::Key) => Some(&map.key),
                _ => None,
            },
        };
        found.cloned().map_or(Self::Lost, Self::At)
    }

    /// The largest size that the estimate may count with.
    pub fn max(&self) -> u64 {
        match self {
            Self::At(value) => value.max,
            _ => u64::MAX,
        }
    }
}
