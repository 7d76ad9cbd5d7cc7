//! Values of expressions. JSON is read where it lies: a value of an object borrows it, and what an expression makes is shared, not copied.

use std::any::Any;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use serde_json::Value as Json;

use crate::schema_formats;
use crate::types::{Identity, ListType, Type};

#[derive(Clone, Debug)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(Text<'a>),
    Bytes(Arc<[u8]>),
    /// In nanoseconds.
    Duration(i64),
    Timestamp(jiff::Timestamp),
    List(List<'a>),
    Map(Map<'a>),
    /// The name of a type.
    Type(Text<'a>),
    Optional(Option<Arc<Value<'a>>>),
    Opaque(Arc<dyn Opaque>),
    /// A regular expression that stands in the source, compiled once.
    Pattern(Arc<regex::Regex>),
}

/// Values of libraries, known by their functions only.
pub trait Opaque: Any + Send + Sync + fmt::Debug {
    fn type_name(&self) -> &'static str;
    fn is_equal(&self, other: &dyn Opaque) -> bool;
    /// As upstream prints it.
    fn text(&self) -> String {
        String::new()
    }
}

#[derive(Clone, Debug)]
pub enum Text<'a> {
    Borrowed(&'a str),
    Shared(Arc<str>),
}

#[derive(Clone, Debug)]
pub enum List<'a> {
    /// An array as it lies in an object, with its type.
    Json(&'a [Json], &'a ListType),
    Made(Arc<Vec<Value<'a>>>),
}

#[derive(Clone, Debug)]
pub enum Map<'a> {
    /// An object of JSON with its type: `Object`, `Map` or `Dyn`.
    Json(&'a serde_json::Map<String, Json>, &'a Type),
    Made(Arc<BTreeMap<Key<'a>, Value<'a>>>),
}

/// What may be a key. Numbers of both kinds are one key when they are equal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key<'a> {
    Bool(bool),
    Number(i128),
    Text(Text<'a>),
}

/// The type of what no schema describes.
pub static DYN: Type = Type::Dyn;
static DYN_LIST: ListType = ListType { items: crate::types::Bounded { ty: Type::Dyn, max: u64::MAX }, identity: Identity::Place };

impl Text<'_> {
    pub fn as_str(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Shared(text) => text,
        }
    }
}

impl PartialEq for Text<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Text<'_> {}

impl PartialOrd for Text<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Text<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl<'a> List<'a> {
    pub fn len(&self) -> usize {
        match self {
            Self::Json(items, _) => items.len(),
            Self::Made(items) => items.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn get(&self, index: usize) -> Option<Value<'a>> {
        match self {
            Self::Json(items, ty) => items.get(index).map(|item| Value::of(item, &ty.items.ty)),
            Self::Made(items) => items.get(index).cloned(),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = Value<'a>> + '_ {
        (0..self.len()).filter_map(|index| self.get(index))
    }

    fn identity(&self) -> &Identity {
        match self {
            Self::Json(_, ty) => &ty.identity,
            Self::Made(_) => &Identity::Place,
        }
    }

    /// Sets and maps are equal in any order, also to a list that an expression made.
    fn is_equal(&self, other: &Self) -> bool {
        if self.len() != other.len() {
            return false;
        }
        let ordered = matches!(self.identity(), Identity::Place) && matches!(other.identity(), Identity::Place);
        if ordered {
            return self.iter().zip(other.iter()).all(|(a, b)| a.is_equal(&b));
        }
        self.iter().all(|a| other.iter().any(|b| a.is_equal(&b)))
    }

    /// One list behind the other; in sets and maps what is there already is replaced in its place.
    pub(crate) fn joined(&self, other: &Self) -> Vec<Value<'a>> {
        let mut items: Vec<Value<'a>> = self.iter().collect();
        let same = |a: &Value<'a>, b: &Value<'a>| match self.identity() {
            Identity::Place => false,
            Identity::Value => a.is_equal(b),
            Identity::Fields(names) => names.iter().all(|name| match (a.field(name), b.field(name)) {
                (Some(a), Some(b)) => a.is_equal(&b),
                (a, b) => a.is_none() && b.is_none(),
            }),
        };
        for item in other.iter() {
            let known = if matches!(self.identity(), Identity::Place) { None } else { items.iter().position(|own| same(own, &item)) };
            match known {
                Some(index) => items[index] = item,
                None => items.push(item),
            }
        }
        items
    }
}

impl<'a> Map<'a> {
    pub fn len(&self) -> usize {
        match self {
            Self::Json(fields, _) => fields.len(),
            Self::Made(entries) => entries.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// By the name that expressions use.
    pub fn field(&self, name: &str) -> Option<Value<'a>> {
        match self {
            Self::Json(fields, ty) => match ty {
                Type::Object(object) => {
                    let field = object.field(name)?;
                    fields.get(&field.json).filter(|value| object.shows(value)).map(|value| Value::of(value, &field.value.ty))
                }
                Type::Map(map) => fields.get(name).map(|value| Value::of(value, &map.value.ty)),
                _ => fields.get(name).map(|value| Value::of(value, &DYN)),
            },
            Self::Made(entries) => entries.get(&Key::Text(Text::Shared(name.into()))).cloned(),
        }
    }

    pub fn get(&self, key: &Value<'a>) -> Option<Value<'a>> {
        match (self, key) {
            (_, Value::String(name)) => self.field(name.as_str()),
            (Self::Made(entries), key) => entries.get(&key.key()?).cloned(),
            _ => None,
        }
    }

    fn is_equal(&self, other: &Self) -> bool {
        if self.len() != other.len() {
            return false;
        }
        let (Self::Json(own, Type::Object(object)), Self::Json(others, _)) = (self, other) else {
            return self.entries().iter().all(|(key, value)| other.get(key).is_some_and(|other| value.is_equal(&other)));
        };
        // Fields that expressions cannot name count too: those that a schema preserves, for one.
        own.iter().all(|(name, value)| {
            let ty = || object.fields.values().find(|field| field.json == *name).map_or(&DYN, |field| &field.value.ty);
            others.get(name).is_some_and(|other| value == other || Value::of(value, ty()).is_equal(&Value::of(other, ty())))
        })
    }

    /// Keys with their values.
    pub fn entries(&self) -> Vec<(Value<'a>, Value<'a>)> {
        match self {
            Self::Json(fields, Type::Object(object)) => {
                let given = object.fields.iter().filter_map(|(name, field)| Some((name, field, fields.get(&field.json)?)));
                given.map(|(name, field, value)| (Value::text(name.as_str()), Value::of(value, &field.value.ty))).collect()
            }
            Self::Json(fields, Type::Map(map)) => {
                fields.iter().map(|(name, value)| (Value::text(name), Value::of(value, &map.value.ty))).collect()
            }
            Self::Json(fields, _) => fields.iter().map(|(name, value)| (Value::text(name), Value::of(value, &DYN))).collect(),
            Self::Made(entries) => entries.iter().map(|(key, value)| (key.value(), value.clone())).collect(),
        }
    }
}

impl<'a> Key<'a> {
    pub fn value(&self) -> Value<'a> {
        match self {
            Self::Bool(value) => Value::Bool(*value),
            Self::Number(number) => match i64::try_from(*number) {
                Ok(number) => Value::Int(number),
                Err(_) => Value::Uint(u64::try_from(*number).unwrap_or_default()),
            },
            Self::Text(text) => Value::String(text.clone()),
        }
    }
}

impl<'a> Value<'a> {
    /// JSON as its type says it is to be read. A text that its format does not fit stays a text: whoever checks formats has said so.
    pub fn of(json: &'a Json, ty: &'a Type) -> Self {
        match (json, ty) {
            (Json::Null, _) => Self::Null,
            (Json::Bool(value), _) => Self::Bool(*value),
            (Json::Number(number), Type::Double) => Self::Double(number.as_f64().unwrap_or_default()),
            (Json::Number(number), Type::Int) if number.is_f64() => Self::Int(number.as_f64().unwrap_or_default() as i64),
            (Json::Number(number), _) => match number.as_i64() {
                Some(number) => Self::Int(number),
                None => Self::Double(number.as_f64().unwrap_or_default()),
            },
            (Json::String(text), Type::Timestamp) => timestamp(text).map_or_else(|| Self::text(text), Self::Timestamp),
            (Json::String(text), Type::Duration) => schema_formats::duration(text).map_or_else(|| Self::text(text), Self::Duration),
            (Json::String(text), Type::Bytes) => {
                let bytes = base64::engine::general_purpose::STANDARD.decode(text);
                bytes.map_or_else(|_| Self::text(text), |bytes| Self::Bytes(bytes.into()))
            }
            (Json::String(text), _) => Self::text(text),
            (Json::Array(items), Type::List(list)) => Self::List(List::Json(items, list)),
            (Json::Array(items), _) => Self::List(List::Json(items, &DYN_LIST)),
            (Json::Object(fields), ty @ (Type::Object(_) | Type::Map(_))) => Self::Map(Map::Json(fields, ty)),
            (Json::Object(fields), _) => Self::Map(Map::Json(fields, &DYN)),
        }
    }

    /// JSON without a schema.
    pub fn json(json: &'a Json) -> Self {
        Self::of(json, &DYN)
    }

    pub fn text(text: &'a str) -> Self {
        Self::String(Text::Borrowed(text))
    }

    pub fn made(text: impl Into<Arc<str>>) -> Self {
        Self::String(Text::Shared(text.into()))
    }

    pub fn list(items: Vec<Self>) -> Self {
        Self::List(List::Made(Arc::new(items)))
    }

    pub fn map(entries: BTreeMap<Key<'a>, Self>) -> Self {
        Self::Map(Map::Made(Arc::new(entries)))
    }

    pub fn some(value: Self) -> Self {
        Self::Optional(Some(Arc::new(value)))
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text.as_str()),
            _ => None,
        }
    }

    /// The value of a library's type.
    pub fn opaque<T: Opaque>(&self) -> Option<&T> {
        match self {
            Self::Opaque(value) => (value.as_ref() as &dyn Any).downcast_ref(),
            _ => None,
        }
    }

    pub(crate) fn field(&self, name: &str) -> Option<Self> {
        match self {
            Self::Map(map) => map.field(name),
            _ => None,
        }
    }

    pub(crate) fn key(&self) -> Option<Key<'a>> {
        Some(match self {
            Self::Bool(value) => Key::Bool(*value),
            Self::Int(number) => Key::Number((*number).into()),
            Self::Uint(number) => Key::Number((*number).into()),
            Self::Double(number) if number.fract() == 0.0 && number.abs() < 1e18 => Key::Number(*number as i128),
            Self::String(text) => Key::Text(text.clone()),
            _ => return None,
        })
    }

    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null_type",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Uint(_) => "uint",
            Self::Double(_) => "double",
            Self::String(_) | Self::Pattern(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Duration(_) => "google.protobuf.Duration",
            Self::Timestamp(_) => "google.protobuf.Timestamp",
            Self::List(_) => "list",
            Self::Map(_) => "map",
            Self::Type(_) => "type",
            Self::Optional(_) => "optional_type",
            Self::Opaque(value) => value.type_name(),
        }
    }

    /// What `size()` counts; one for what has no size.
    pub fn size(&self) -> u64 {
        let size = match self {
            Self::String(text) if text.as_str().is_ascii() => text.as_str().len(),
            Self::String(text) => text.as_str().chars().count(),
            Self::Pattern(regex) => regex.as_str().chars().count(),
            Self::Bytes(bytes) => bytes.len(),
            Self::List(list) => list.len(),
            Self::Map(map) => map.len(),
            _ => 1,
        };
        size as u64
    }

    /// Numbers are equal by value, whatever their type; what cannot be compared is not equal.
    pub fn is_equal(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::String(a), Self::String(b)) | (Self::Type(a), Self::Type(b)) => a == b,
            (Self::Bytes(a), Self::Bytes(b)) => a == b,
            (Self::Duration(a), Self::Duration(b)) => a == b,
            (Self::Timestamp(a), Self::Timestamp(b)) => a == b,
            (Self::List(a), Self::List(b)) => a.is_equal(b),
            (Self::Map(a), Self::Map(b)) => a.is_equal(b),
            (Self::Optional(a), Self::Optional(b)) => match (a, b) {
                (Some(a), Some(b)) => a.is_equal(b),
                (a, b) => a.is_none() && b.is_none(),
            },
            (Self::Opaque(a), Self::Opaque(b)) => a.is_equal(b.as_ref()),
            _ => self.compare_numbers(other) == Some(Ordering::Equal),
        }
    }

    fn compare_numbers(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Double(a), Self::Double(b)) => a.partial_cmp(b),
            (Self::Double(a), Self::Int(_) | Self::Uint(_)) => compare_exactly(*a, other.whole()?),
            (Self::Int(_) | Self::Uint(_), Self::Double(b)) => compare_exactly(*b, self.whole()?).map(Ordering::reverse),
            _ => Some(self.whole()?.cmp(&other.whole()?)),
        }
    }

    fn whole(&self) -> Option<i128> {
        match self {
            Self::Int(number) => Some((*number).into()),
            Self::Uint(number) => Some((*number).into()),
            _ => None,
        }
    }

    /// `None`: these have no order.
    pub fn compare(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Bool(a), Self::Bool(b)) => Some(a.cmp(b)),
            (Self::String(a), Self::String(b)) => Some(a.cmp(b)),
            (Self::Bytes(a), Self::Bytes(b)) => Some(a.cmp(b)),
            (Self::Duration(a), Self::Duration(b)) => Some(a.cmp(b)),
            (Self::Timestamp(a), Self::Timestamp(b)) => Some(a.cmp(b)),
            _ => self.compare_numbers(other),
        }
    }

    /// As JSON, for what leaves the language again. `None`: there is no JSON for it.
    pub fn to_json(&self) -> Option<Json> {
        Some(match self {
            Self::Null => Json::Null,
            Self::Bool(value) => (*value).into(),
            Self::Int(number) => (*number).into(),
            Self::Uint(number) => (*number).into(),
            Self::Double(number) => (*number).into(),
            Self::String(text) => text.as_str().into(),
            Self::Bytes(bytes) => base64::engine::general_purpose::STANDARD.encode(bytes).into(),
            Self::Duration(_) | Self::Timestamp(_) => crate::functions::convert::print(self)?.into(),
            Self::List(List::Json(items, _)) => Json::Array(items.to_vec()),
            Self::List(list) => Json::Array(list.iter().map(|item| item.to_json()).collect::<Option<_>>()?),
            Self::Map(Map::Json(fields, _)) => Json::Object((*fields).clone()),
            Self::Map(map) => {
                let field = |(key, value): (Self, Self)| Some((crate::functions::convert::print(&key)?, value.to_json()?));
                Json::Object(map.entries().into_iter().map(field).collect::<Option<_>>()?)
            }
            Self::Optional(Some(value)) => value.to_json()?,
            Self::Opaque(value) if !value.text().is_empty() => value.text().into(),
            Self::Optional(None) | Self::Type(_) | Self::Opaque(_) | Self::Pattern(_) => return None,
        })
    }
}

/// Without the rounding that a conversion to either type would bring.
fn compare_exactly(double: f64, whole: i128) -> Option<Ordering> {
    if double.is_nan() {
        return None;
    }
    // Beyond this both kinds of whole numbers end.
    if double.abs() > 1e30 {
        return Some(if double > 0.0 { Ordering::Greater } else { Ordering::Less });
    }
    let floor = double.floor();
    Some((floor as i128).cmp(&whole).then(if double > floor { Ordering::Greater } else { Ordering::Equal }))
}

/// A moment, or a date as its first moment.
pub(crate) fn timestamp(text: &str) -> Option<jiff::Timestamp> {
    if let Ok(time) = text.parse() {
        return Some(time);
    }
    // The last day, which people write for "never", lies behind the library's last moment.
    if text.starts_with("9999-12-3") && (schema_formats::is_date(text) || schema_formats::is_date_time(text)) {
        return Some(jiff::Timestamp::MAX);
    }
    let date: jiff::civil::Date = text.parse().ok().filter(|_| text.len() == 10)?;
    Some(date.to_zoned(jiff::tz::TimeZone::UTC).ok()?.timestamp())
}
