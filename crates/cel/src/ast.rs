//! Expressions as they are written, with macros already known as such.

use crate::value::Value;

#[derive(Debug)]
pub struct Expr {
    /// The byte in the source that errors point at.
    pub at: usize,
    /// Levels of expressions, this one included.
    pub depth: u32,
    pub kind: Kind,
}

#[derive(Debug)]
pub enum Kind {
    Literal(Value<'static>),
    Name(String),
    Select {
        of: Box<Expr>,
        field: String,
        optional: bool,
    },
    /// `has(of.field)`.
    Has {
        of: Box<Expr>,
        field: String,
    },
    /// Functions, methods and operators, these under upstream's names: `_+_`.
    Call {
        name: String,
        target: Option<Box<Expr>>,
        args: Vec<Expr>,
    },
    /// Chains of `&&` and `||` are flat: they may be long.
    All(Vec<Expr>),
    Any(Vec<Expr>),
    List(Vec<Item>),
    Map(Vec<Entry>),
    /// `Name{field: value}`.
    Struct {
        name: String,
        fields: Vec<(String, Item)>,
    },
    Fold(Box<Fold>),
}

#[derive(Debug)]
pub struct Item {
    pub value: Expr,
    /// `?x`: left out when it is `optional.none()`.
    pub optional: bool,
}

#[derive(Debug)]
pub struct Entry {
    pub key: Expr,
    pub value: Expr,
    pub optional: bool,
}

/// What macros over lists and maps give.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FoldKind {
    All,
    Exists,
    ExistsOne,
    /// The items that pass, as they are.
    Filter,
    /// `map`, `transformList`.
    List,
    /// `transformMap`: the same keys.
    Map,
    /// `transformMapEntry`: the body is a map of one entry.
    Entries,
    /// `sortBy`: the items in the order of what the body gives.
    Sort,
    /// `optMap`, `optFlatMap`: over an optional value.
    OptMap,
    OptFlatMap,
    /// `cel.bind`: the variable is the value itself.
    Bind,
}

#[derive(Debug)]
pub struct Fold {
    pub kind: FoldKind,
    pub range: Expr,
    pub names: Vec<String>,
    pub filter: Option<Expr>,
    pub body: Expr,
}

impl Expr {
    pub fn new(at: usize, kind: Kind) -> Self {
        let deepest = match &kind {
            Kind::Literal(_) | Kind::Name(_) => 0,
            Kind::Select { of, .. } | Kind::Has { of, .. } => of.depth,
            Kind::Call { target, args, .. } => deepest(target.as_deref().into_iter().chain(args)),
            Kind::All(parts) | Kind::Any(parts) => deepest(parts),
            Kind::List(items) => deepest(items.iter().map(|item| &item.value)),
            Kind::Map(entries) => deepest(entries.iter().flat_map(|entry| [&entry.key, &entry.value])),
            Kind::Struct { fields, .. } => deepest(fields.iter().map(|(_, item)| &item.value)),
            Kind::Fold(fold) => deepest([&fold.range, &fold.body].into_iter().chain(&fold.filter)),
        };
        Self { at, depth: deepest + 1, kind }
    }
}

fn deepest<'a>(parts: impl IntoIterator<Item = &'a Expr>) -> u32 {
    parts.into_iter().map(|part| part.depth).max().unwrap_or(0)
}
