//! The types of expressions and values, with the sizes that declarations promise. Must not know JSON schemas: who reads these makes types of them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// A type. Equality is that of names: two lists of the same items are one type, whatever their lengths may be.
#[derive(Clone, Debug)]
pub enum Type {
    /// Known when it is evaluated.
    Dyn,
    /// The element type of `[]`, `{}` or `optional.none()`, until the context determines it.
    Unbound,
    Null,
    Bool,
    Int,
    Uint,
    Double,
    String,
    Bytes,
    Duration,
    Timestamp,
    /// What `type(x)` gives.
    Type,
    List(Arc<ListType>),
    Map(Arc<MapType>),
    Object(Arc<ObjectType>),
    Optional(Arc<Type>),
    /// Known by its name and functions only: `net.IP`.
    Opaque(&'static str),
    /// Stands for any one type in the signature of a function.
    Param(u8),
}

/// A type with the largest size of its values: characters, items or entries.
#[derive(Clone, Debug)]
pub struct Bounded {
    pub ty: Type,
    pub max: u64,
}

#[derive(Clone, Debug)]
pub struct ListType {
    pub items: Bounded,
    pub identity: Identity,
}

/// What makes items of a list the same, which `==` and `+` go by.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Identity {
    /// Their place.
    #[default]
    Place,
    /// Their value: the list is a set.
    Value,
    /// These fields: the list is a map.
    Fields(Vec<String>),
}

#[derive(Clone, Debug)]
pub struct MapType {
    pub key: Bounded,
    pub value: Bounded,
}

/// An object with known fields.
#[derive(Clone, Debug)]
pub struct ObjectType {
    pub name: String,
    /// By the name that expressions use.
    pub fields: BTreeMap<String, Field>,
    /// Whether a field that is null counts as missing.
    hides_null: bool,
}

#[derive(Clone, Debug)]
pub struct Field {
    /// The name in JSON.
    pub json: String,
    pub value: Bounded,
}

impl ObjectType {
    pub(crate) fn shows(&self, value: &serde_json::Value) -> bool {
        !(self.hides_null && value.is_null())
    }

    /// A reserved word means nothing else after a dot, so it may stand there unescaped too.
    pub(crate) fn field(&self, name: &str) -> Option<&Field> {
        match self.fields.get(name) {
            None if crate::parser::is_reserved(name) => self.fields.get(&format!("__{name}__")),
            found => found,
        }
    }
}

impl Bounded {
    /// Of values whose size nobody limits.
    pub fn unlimited(ty: Type) -> Self {
        Self { ty, max: u64::MAX }
    }
}

impl From<Type> for Bounded {
    fn from(ty: Type) -> Self {
        Self::unlimited(ty)
    }
}

impl Type {
    pub fn list(items: impl Into<Bounded>) -> Self {
        Self::List(Arc::new(ListType { items: items.into(), identity: Identity::Place }))
    }

    pub fn map(key: Self, value: impl Into<Bounded>) -> Self {
        Self::Map(Arc::new(MapType { key: key.into(), value: value.into() }))
    }

    pub fn object(name: impl Into<String>, fields: impl IntoIterator<Item = (String, Field)>) -> Self {
        Self::Object(Arc::new(ObjectType { name: name.into(), fields: fields.into_iter().collect(), hides_null: false }))
    }

    /// An object as the rules of a schema see it: a field that is null is not there.
    pub fn of_schema(fields: impl IntoIterator<Item = (String, Field)>) -> Self {
        Self::Object(Arc::new(ObjectType { name: "object".into(), fields: fields.into_iter().collect(), hides_null: true }))
    }

    pub fn optional(of: Self) -> Self {
        Self::Optional(Arc::new(of))
    }

    /// Whether a value of the type `other` may stand where this is asked for; `params` are what parameters stand for so far.
    pub(crate) fn takes(&self, other: &Self, params: &mut [Option<Self>; 3]) -> bool {
        if let Self::Param(index) = self {
            let slot = usize::from(*index).min(2);
            return match params[slot].clone() {
                Some(_) if matches!(other, Self::Unbound) => true,
                None | Some(Self::Dyn) => {
                    params[slot] = Some(other.clone());
                    true
                }
                Some(known) => {
                    if known.has_unbound() {
                        params[slot] = Some(known.join(other));
                    }
                    known.takes(other, params)
                }
            };
        }
        match (self, other) {
            (Self::Dyn | Self::Unbound, _) | (_, Self::Dyn | Self::Unbound) => true,
            (Self::List(a), Self::List(b)) => a.items.ty.takes(&b.items.ty, params),
            (Self::Map(a), Self::Map(b)) => a.key.ty.takes(&b.key.ty, params) && a.value.ty.takes(&b.value.ty, params),
            (Self::Optional(a), Self::Optional(b)) => a.takes(b, params),
            (Self::Object(a), Self::Object(b)) => a.name == b.name,
            // What may be missing may be compared with null.
            (Self::Null, other) | (other, Self::Null) => {
                matches!(other, Self::Null | Self::Object(_) | Self::Opaque(_) | Self::Optional(_) | Self::Duration | Self::Timestamp)
            }
            (Self::Opaque(a), Self::Opaque(b)) => a == b,
            (a, b) => std::mem::discriminant(a) == std::mem::discriminant(b),
        }
    }

    fn has_unbound(&self) -> bool {
        match self {
            Self::List(list) => list.items.ty.has_unbound(),
            Self::Map(map) => map.value.ty.has_unbound(),
            Self::Optional(inner) => inner.has_unbound(),
            other => matches!(other, Self::Unbound),
        }
    }

    /// The type of a value that has either type, with the larger of their sizes.
    pub(crate) fn join(&self, other: &Self) -> Self {
        let wider = |a: &Bounded, b: &Bounded| Bounded { ty: a.ty.join(&b.ty), max: a.max.max(b.max) };
        match (self, other) {
            (Self::Unbound | Self::Null, known) | (known, Self::Unbound | Self::Null) => known.clone(),
            (Self::List(a), Self::List(b)) => Self::list(wider(&a.items, &b.items)),
            (Self::Map(a), Self::Map(b)) => Self::Map(Arc::new(MapType { key: wider(&a.key, &b.key), value: wider(&a.value, &b.value) })),
            (Self::Optional(a), Self::Optional(b)) => Self::optional(a.join(b)),
            _ if self.to_string() == other.to_string() => self.clone(),
            _ => Self::Dyn,
        }
    }

    /// With what the parameters stand for.
    pub(crate) fn filled(&self, params: &[Option<Self>; 3]) -> Self {
        match self {
            Self::Param(index) => params[usize::from(*index).min(2)].clone().unwrap_or(Self::Dyn),
            Self::List(list) => Self::list(list.items.ty.filled(params)),
            Self::Map(map) => Self::map(map.key.ty.filled(params), map.value.ty.filled(params)),
            Self::Optional(of) => Self::optional(of.filled(params)),
            other => other.clone(),
        }
    }

    /// Reads `map<string, list<A>>`. For signatures, which are ours.
    pub(crate) fn read(text: &mut &str) -> Self {
        let end = text.find(|c: char| !(c.is_alphanumeric() || c == '.' || c == '_')).unwrap_or(text.len());
        let name = text[..end].trim_end_matches('.');
        *text = &text[end..];
        let mut inner = Vec::new();
        if text.starts_with('<') {
            while text.starts_with(['<', ',']) {
                *text = text[1..].trim_start();
                inner.push(Self::read(text));
            }
            *text = text.strip_prefix('>').unwrap_or(text);
        }
        let mut inner = inner.into_iter();
        let mut next = || inner.next().unwrap_or(Self::Dyn);
        match name {
            "A" => Self::Param(0),
            "B" => Self::Param(1),
            "C" => Self::Param(2),
            "dyn" => Self::Dyn,
            "null" => Self::Null,
            "bool" => Self::Bool,
            "int" => Self::Int,
            "uint" => Self::Uint,
            "double" => Self::Double,
            "string" => Self::String,
            "bytes" => Self::Bytes,
            "duration" => Self::Duration,
            "timestamp" => Self::Timestamp,
            "type" => Self::Type,
            "list" => Self::list(next()),
            "map" => Self::map(next(), next()),
            "optional" => Self::optional(next()),
            other => Self::Opaque(opaque(other)),
        }
    }
}

/// Types of libraries.
pub(crate) const OPAQUE: &[&str] = &[
    "net.IP",
    "net.CIDR",
    "kubernetes.Quantity",
    "kubernetes.Semver",
    "kubernetes.URL",
    "kubernetes.NamedFormat",
    "kubernetes.authorization.Authorizer",
    "kubernetes.authorization.PathCheck",
    "kubernetes.authorization.GroupCheck",
    "kubernetes.authorization.ResourceCheck",
    "kubernetes.authorization.Decision",
];

fn opaque(name: &str) -> &'static str {
    OPAQUE.iter().find(|known| **known == name).copied().unwrap_or("unknown")
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dyn | Self::Unbound => f.write_str("dyn"),
            Self::Null => f.write_str("null"),
            Self::Bool => f.write_str("bool"),
            Self::Int => f.write_str("int"),
            Self::Uint => f.write_str("uint"),
            Self::Double => f.write_str("double"),
            Self::String => f.write_str("string"),
            Self::Bytes => f.write_str("bytes"),
            Self::Duration => f.write_str("google.protobuf.Duration"),
            Self::Timestamp => f.write_str("google.protobuf.Timestamp"),
            Self::Type => f.write_str("type"),
            Self::List(list) => write!(f, "list({})", list.items.ty),
            Self::Map(map) => write!(f, "map({}, {})", map.key.ty, map.value.ty),
            Self::Object(object) => f.write_str(&object.name),
            Self::Optional(of) => write!(f, "optional_type({of})"),
            Self::Opaque(name) => f.write_str(name),
            Self::Param(index) => write!(f, "{}", char::from(b'A' + index)),
        }
    }
}
