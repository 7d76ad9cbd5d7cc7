//! What evaluation costs, in upstream's units: a step is one, ten characters that are read are one. The same prices serve before a run, with the
//! largest sizes that types allow, and while it runs.

use crate::functions::formats::Named;
use crate::types::Type;
use crate::value::Value;

/// How a function is paid for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Price {
    One,
    Fixed(u64),
    /// The first argument is read that many times.
    Text(u64),
    /// The same, and the result is as long as the argument at most.
    Kept(u64),
    /// The first argument is read; before a run upstream counts on the second, which is shorter.
    Affix,
    /// Makes a short text of what is none.
    Print,
    /// Gives its argument.
    Same,
    Equal,
    Order,
    Sum,
    In,
    Contains,
    Regex,
    /// Upstream estimates `matches(text, pattern)` as one step, unlike the method. A run still pays for the search.
    GlobalRegex,
    Replace,
    Split,
    Join,
    /// All that is in a list is read.
    Traverse,
    /// A list of the same length is made.
    Copy,
    /// Each item is compared with each.
    Square,
    Range,
    Sets(u64),
    /// Two addresses are compared, and read when they are texts.
    Network(u64),
    Validate,
    Selector,
}

/// Sizes of a list that is made, and of a map.
pub const LIST: u64 = 10;
pub const MAP: u64 = 30;
pub const OBJECT: u64 = 40;

/// The shortest and the longest that a value can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub min: u64,
    pub max: u64,
}

impl Size {
    pub const ONE: Self = Self { min: 1, max: 1 };
    pub const UNKNOWN: Self = Self { min: 0, max: u64::MAX };

    pub fn exactly(size: u64) -> Self {
        Self { min: size, max: size }
    }

    pub fn up_to(max: u64) -> Self {
        Self { min: 0, max }
    }

    pub fn or(self, other: Self) -> Self {
        Self { min: self.min.min(other.min), max: self.max.max(other.max) }
    }
}

/// An argument as it is known before a run.
pub struct Argument<'t> {
    pub ty: &'t Type,
    pub size: Size,
    /// Its value, if that is a whole number in the source.
    pub number: Option<u64>,
}

/// What it costs to read so many characters.
fn read(characters: u64) -> u64 {
    characters.div_ceil(10)
}

fn regex(characters: u64, pattern: u64) -> u64 {
    read(characters.saturating_add(1)).saturating_mul(pattern.div_ceil(4))
}

fn selector(characters: u64) -> u64 {
    let requirements = characters.div_ceil(2).saturating_mul(LIST + OBJECT);
    LIST.saturating_add(read(characters)).saturating_add(requirements)
}

fn is_long(value: &Value<'_>) -> bool {
    matches!(value, Value::String(_) | Value::Bytes(_))
}

impl Price {
    /// Of a call with these arguments, before it runs.
    pub fn of(self, args: &[Value<'_>]) -> u64 {
        let size = |index: usize| args.get(index).map_or(0, Value::size);
        match self {
            Self::One | Self::Print | Self::Same => 1,
            Self::Fixed(cost) => cost,
            Self::Affix => read(size(0)),
            Self::Text(times) | Self::Kept(times) => read(size(0).saturating_mul(times)),
            Self::Equal if matches!(args[0], Value::Opaque(_)) => 1,
            Self::Equal => read(size(0).min(size(1))),
            Self::Order if is_long(&args[0]) => read(size(0).min(size(1))),
            Self::Order => 1,
            Self::Sum if is_long(&args[0]) => read(size(0) + size(1)),
            // Upstream strings lists together without a copy. Here one is made, which only shows when they are long.
            Self::Sum if matches!(args[0], Value::List(_)) => 1 + (size(0) + size(1)) / 1000,
            Self::Sum => 1,
            Self::In if matches!(args[1], Value::List(_)) => size(1),
            Self::In => 1,
            Self::Contains => read(size(0)).saturating_mul(read(size(1))),
            Self::Regex | Self::GlobalRegex => regex(size(0), size(1)),
            Self::Replace | Self::Split => read(size(0).saturating_mul(2)),
            Self::Join | Self::Traverse => args.first().map_or(0, traverse),
            Self::Copy => 1 + size(0) / 10,
            Self::Square => size(0).saturating_mul(size(0)) / 2 + 1,
            Self::Range => match args[0] {
                Value::Int(end) => u64::try_from(end).unwrap_or(0) / 10 + 1,
                _ => 1,
            },
            Self::Sets(times) => size(0).saturating_mul(size(1)).saturating_mul(times).max(1),
            Self::Network(more) => 2 * more + read(32 + 16 * more) + if is_long(&args[1]) { read(size(1)) } else { 0 },
            Self::Validate => regex(size(1), args[0].opaque::<Named>().map_or(60, Named::pattern_size)),
            Self::Selector => selector(size(1)),
        }
    }

    /// The most that a call can cost, and the size of its result.
    pub fn estimate(self, args: &[Argument<'_>], result: &Type) -> (u64, Size) {
        let size = |index: usize| args.get(index).map_or(0, |arg| arg.size.max);
        let long = |index: usize| args.get(index).is_some_and(|arg| matches!(arg.ty, Type::String | Type::Bytes | Type::Dyn));
        let number = |index: usize| args.get(index).and_then(|arg| arg.number);
        let usual = if is_scalar(result) { Size::ONE } else { Size::UNKNOWN };
        let first = args.first().map_or(Size::ONE, |arg| arg.size);
        let second = args.get(1).map_or(Size::ONE, |arg| arg.size);
        match self {
            Self::One | Self::GlobalRegex => (1, usual),
            Self::Affix => (read(size(1)), usual),
            Self::Print => (1, Size::up_to(if long(0) { size(0) } else { 64 })),
            Self::Same => (1, first),
            Self::Fixed(cost) => (cost, usual),
            Self::Text(times) => (read(size(0).saturating_mul(times)), usual),
            Self::Kept(times) => (read(size(0).saturating_mul(times)), first),
            Self::Equal => (read(size(0).min(size(1))), usual),
            Self::Order => (if long(0) { read(size(0).min(size(1))) } else { 1 }, usual),
            Self::Sum => {
                let sum = Size { min: first.min.saturating_add(second.min), max: first.max.saturating_add(second.max) };
                (if long(0) && long(1) { read(sum.max) } else { 1 }, if is_scalar(result) { Size::ONE } else { sum })
            }
            Self::In => (if args.get(1).is_some_and(|arg| matches!(arg.ty, Type::Map(_) | Type::Object(_))) { 1 } else { size(1) }, usual),
            Self::Contains => (read(size(0)).saturating_mul(read(size(1))), usual),
            Self::Regex => (regex(size(0), size(1)), if is_scalar(result) { Size::ONE } else { Size::up_to(size(0)) }),
            Self::Replace => {
                let (old, new) = (second, args.get(2).map_or(Size::ONE, |arg| arg.size));
                let longest = match old.min {
                    0 => size(0).saturating_add(size(0).saturating_add(1).saturating_mul(new.max)),
                    least if new.max <= least => size(0),
                    least => size(0).div_ceil(least).saturating_mul(new.max),
                };
                (read(size(0).saturating_mul(2)), Size::up_to(longest))
            }
            Self::Split => (read(size(0).saturating_mul(2)), Size::up_to(size(0).min(number(2).unwrap_or(u64::MAX)))),
            Self::Join => {
                let items = match args.first().map(|arg| arg.ty) {
                    Some(Type::List(list)) => list.items.max,
                    _ => 0,
                };
                let between = args.get(1).map_or(0, |arg| arg.size.max).saturating_mul(size(0).saturating_sub(1));
                let length = size(0).saturating_mul(items).saturating_add(between);
                (read(length), Size::up_to(length))
            }
            Self::Traverse if long(0) => (read(size(0)), usual),
            Self::Traverse => {
                let item = match args.first().map(|arg| arg.ty) {
                    Some(Type::List(list)) if matches!(list.items.ty, Type::String | Type::Bytes) => 1 + read(list.items.max),
                    _ => 1,
                };
                (size(0).saturating_mul(item), usual)
            }
            Self::Copy => {
                // A slice is no longer than its ends say.
                let length = number(2).map_or(size(0), |end| size(0).min(end.saturating_sub(number(1).unwrap_or(0))));
                (1 + length / 10, Size::up_to(length))
            }
            Self::Square => ((size(0).saturating_mul(size(0)) / 2).saturating_add(1), Size::up_to(size(0))),
            Self::Range => number(0).map_or((u64::MAX, Size::UNKNOWN), |end| (end / 10 + 1, Size::up_to(end))),
            Self::Sets(times) => (size(0).saturating_mul(size(1)).saturating_mul(times), usual),
            Self::Network(more) => (2 * more + read(32 + 16 * more) + if long(1) { read(size(1)) } else { 0 }, usual),
            Self::Validate => (read(size(1)).saturating_mul(32), usual),
            Self::Selector => (selector(size(1)), usual),
        }
    }
}

/// Whether values of the type have no size of their own.
pub fn is_scalar(ty: &Type) -> bool {
    match ty {
        Type::Optional(inner) => is_scalar(inner),
        _ => !matches!(ty, Type::String | Type::Bytes | Type::List(_) | Type::Map(_) | Type::Object(_) | Type::Dyn | Type::Param(_)),
    }
}

/// What it costs to read a value with all that is in it.
fn traverse(value: &Value<'_>) -> u64 {
    match value {
        Value::String(_) | Value::Bytes(_) => value.size() / 10,
        Value::List(list) => list.iter().map(|item| traverse(&item)).sum(),
        Value::Map(map) => map.entries().iter().map(|(key, value)| traverse(key) + traverse(value)).sum(),
        _ => 1,
    }
}
