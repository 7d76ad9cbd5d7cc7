//! A value as a type, with the place of what does not fit.

use std::fmt;

use serde::de::value::{BorrowedStrDeserializer, MapAccessDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

#[derive(Debug)]
pub struct Fault {
    /// `profiles[0].plugins`; empty for the whole.
    place: String,
    cause: String,
    is_unknown: bool,
}

impl Fault {
    /// The place of a field that the type does not have, if that is the fault.
    pub fn unknown_field(&self) -> Option<&str> {
        self.is_unknown.then_some(&self.place)
    }

    fn within(mut self, step: &str) -> Self {
        let dot = if self.place.is_empty() || self.place.starts_with('[') { "" } else { "." };
        self.place = format!("{step}{dot}{}", self.place);
        self
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.place.is_empty() { f.write_str(&self.cause) } else { write!(f, "{}: {}", self.place, self.cause) }
    }
}

impl std::error::Error for Fault {}

impl serde::de::Error for Fault {
    fn custom<T: fmt::Display>(cause: T) -> Self {
        Self { place: String::new(), cause: cause.to_string(), is_unknown: false }
    }

    fn unknown_field(field: &str, known: &'static [&'static str]) -> Self {
        Self { is_unknown: true, ..Self::custom(serde::de::value::Error::unknown_field(field, known)) }
    }
}

/// Each field must be of its own type.
pub fn exactly<T: DeserializeOwned>(value: &Value) -> Result<T, Fault> {
    T::deserialize(Reader { value, mode: Mode::Exact })
}

/// As people write YAML: a number where a text is wanted is that text and the other way round, `yes` is true, and nothing is an empty text, list or map.
pub fn leniently<T: DeserializeOwned>(value: &Value) -> Result<T, Fault> {
    T::deserialize(Reader { value, mode: Mode::Lenient })
}

/// As Go's JSON decoder reads: field names match in any case, and a null field is absent.
pub fn ignoring_case<T: DeserializeOwned>(value: &Value) -> Result<T, Fault> {
    T::deserialize(Reader { value, mode: Mode::IgnoreCase })
}

/// Both `leniently` and `ignoring_case`. Also skips unknown fields, even if the type denies them.
pub fn ignoring_unknown<T: DeserializeOwned>(value: &Value) -> Result<T, Fault> {
    T::deserialize(Reader { value, mode: Mode::IgnoreUnknown })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Exact,
    Lenient,
    IgnoreCase,
    IgnoreUnknown,
}

impl Mode {
    fn converts(self) -> bool {
        matches!(self, Self::Lenient | Self::IgnoreUnknown)
    }
}

#[derive(Clone, Copy)]
struct Reader<'v> {
    value: &'v Value,
    mode: Mode,
}

impl<'v> Reader<'v> {
    /// A text that may stand for something else.
    fn word(self) -> Option<&'v str> {
        self.value.as_str().filter(|_| self.mode.converts())
    }

    /// A list or a map that is left out is one without anything.
    fn or(self, empty: &'v Value) -> Self {
        if self.mode.converts() && self.value.is_null() { Self { value: empty, ..self } } else { self }
    }

    fn number<V: Visitor<'v>>(self, visitor: V) -> Result<V::Value, Fault> {
        visit_number(self.word().and_then(crate::scalar::decimal).as_ref().or(self.value.as_number()), self, visitor)
    }

    fn mismatch(self, expected: &dyn serde::de::Expected) -> Fault {
        use serde::de::{Error, Unexpected};
        let found = match self.value {
            Value::Null => Unexpected::Other("null"),
            Value::Bool(flag) => Unexpected::Bool(*flag),
            Value::Number(number) => number.as_i64().map_or(Unexpected::Float(number.as_f64().unwrap_or_default()), Unexpected::Signed),
            Value::String(text) => Unexpected::Str(text),
            Value::Array(_) => Unexpected::Seq,
            Value::Object(_) => Unexpected::Map,
        };
        Fault::invalid_type(found, expected)
    }
}

fn visit_number<'v, V: Visitor<'v>>(number: Option<&serde_json::Number>, of: Reader<'v>, visitor: V) -> Result<V::Value, Fault> {
    let Some(number) = number else { return Err(of.mismatch(&visitor)) };
    match (number.as_u64(), number.as_i64()) {
        (Some(number), _) => visitor.visit_u64(number),
        (_, Some(number)) => visitor.visit_i64(number),
        _ => visitor.visit_f64(number.as_f64().unwrap_or_default()),
    }
}

static NO_ITEMS: Value = Value::Array(Vec::new());
static NO_FIELDS: std::sync::LazyLock<Value> = std::sync::LazyLock::new(|| Value::Object(serde_json::Map::new()));

macro_rules! numbers {
    ($($method:ident)*) => {
        $(fn $method<V: Visitor<'v>>(self, visitor: V) -> Result<V::Value, Fault> {
            self.number(visitor)
        })*
    };
}

impl<'v> Deserializer<'v> for Reader<'v> {
    type Error = Fault;

    fn deserialize_any<V: Visitor<'v>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(flag) => visitor.visit_bool(*flag),
            Value::Number(_) => self.number(visitor),
            Value::String(text) => visitor.visit_borrowed_str(text),
            Value::Array(_) => self.deserialize_seq(visitor),
            Value::Object(_) => self.deserialize_map(visitor),
        }
    }

    numbers!(deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    numbers!(deserialize_f32 deserialize_f64);

    fn deserialize_bool<V: Visitor<'v>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.value.as_bool().or_else(|| flag_of(self.word()?)) {
            Some(flag) => visitor.visit_bool(flag),
            None => Err(self.mismatch(&visitor)),
        }
    }

    fn deserialize_str<V: Visitor<'v>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.value {
            Value::String(text) => visitor.visit_borrowed_str(text),
            Value::Null if self.mode != Mode::Exact => visitor.visit_borrowed_str(""),
            Value::Bool(_) | Value::Number(_) if self.mode.converts() => visitor.visit_string(self.value.to_string()),
            _ => Err(self.mismatch(&visitor)),
        }
    }

    fn deserialize_string<V: Visitor<'v>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'v>>(self, visitor: V) -> Result<V::Value, Fault> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'v>>(self, _name: &'static str, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'v>>(self, visitor: V) -> Result<V::Value, Fault> {
        let Some(items) = self.or(&NO_ITEMS).value.as_array() else { return Err(self.mismatch(&visitor)) };
        visitor.visit_seq(Items { items: items.iter().enumerate(), mode: self.mode })
    }

    fn deserialize_map<V: Visitor<'v>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_struct("", &[], visitor)
    }

    fn deserialize_struct<V: Visitor<'v>>(self, _: &'static str, names: &'static [&'static str], visitor: V) -> Result<V::Value, Fault> {
        let Some(fields) = self.or(&NO_FIELDS).value.as_object() else { return Err(self.mismatch(&visitor)) };
        visitor.visit_map(Fields { fields: fields.iter(), names, next: None, mode: self.mode })
    }

    fn deserialize_enum<V: Visitor<'v>>(self, _name: &'static str, _: &'static [&'static str], visitor: V) -> Result<V::Value, Fault> {
        match self.value {
            Value::String(name) => visitor.visit_enum(BorrowedStrDeserializer::new(name)),
            Value::Object(fields) if fields.len() == 1 => {
                visitor.visit_enum(MapAccessDeserializer::new(Fields { fields: fields.iter(), names: &[], next: None, mode: self.mode }))
            }
            _ => Err(self.mismatch(&visitor)),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'v>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        <W: Visitor<'v>>
        char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}

/// The words of YAML 1.1.
fn flag_of(word: &str) -> Option<bool> {
    let is = |words: [&str; 4]| words.iter().any(|known| known.eq_ignore_ascii_case(word));
    if is(["true", "yes", "y", "on"]) { Some(true) } else { is(["false", "no", "n", "off"]).then_some(false) }
}

struct Items<'v> {
    items: std::iter::Enumerate<std::slice::Iter<'v, Value>>,
    mode: Mode,
}

impl<'v> SeqAccess<'v> for Items<'v> {
    type Error = Fault;

    fn next_element_seed<S: DeserializeSeed<'v>>(&mut self, seed: S) -> Result<Option<S::Value>, Fault> {
        let Some((at, value)) = self.items.next() else { return Ok(None) };
        seed.deserialize(Reader { value, mode: self.mode }).map(Some).map_err(|fault| fault.within(&format!("[{at}]")))
    }
}

struct Fields<'v> {
    fields: serde_json::map::Iter<'v>,
    /// The fields of the struct; empty for a map.
    names: &'static [&'static str],
    /// That whose name was read.
    next: Option<(&'v str, &'v Value)>,
    mode: Mode,
}

impl<'v> Fields<'v> {
    fn next_field(&mut self) -> Option<(&'v str, &'v Value)> {
        self.fields.find_map(|(name, value)| {
            if self.names.is_empty() || matches!(self.mode, Mode::Exact | Mode::Lenient) {
                return Some((name.as_str(), value));
            }
            match self.names.iter().find(|known| known.eq_ignore_ascii_case(name)) {
                _ if value.is_null() => None,
                Some(known) => Some((*known, value)),
                None => (self.mode == Mode::IgnoreCase).then_some((name.as_str(), value)),
            }
        })
    }
}

impl<'v> MapAccess<'v> for Fields<'v> {
    type Error = Fault;

    fn next_key_seed<S: DeserializeSeed<'v>>(&mut self, seed: S) -> Result<Option<S::Value>, Fault> {
        self.next = self.next_field();
        let Some((name, _)) = self.next else { return Ok(None) };
        seed.deserialize(BorrowedStrDeserializer::new(name)).map(Some).map_err(|fault: Fault| fault.within(name))
    }

    fn next_value_seed<S: DeserializeSeed<'v>>(&mut self, seed: S) -> Result<S::Value, Fault> {
        let (name, value) = self.next.take().expect("serde asks for a name before its value");
        seed.deserialize(Reader { value, mode: self.mode }).map_err(|fault| fault.within(name))
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct File {
        name: String,
        is_on: bool,
        count: Option<i32>,
        share: f32,
        parts: Vec<File>,
        inner: Inner,
    }

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct Inner {
        names: Vec<String>,
    }

    #[test]
    fn what_the_text_gives_when_it_is_read_by_its_type_is_read_the_same() {
        let texts = [
            "",
            "name: no\nis_on: yes\ncount: -3\nshare: 5",
            "name: 17\nis_on: Off\ncount: '4'\nshare: 0.5",
            "name: true\nis_on: 'true'\ncount: ~",
            "name: 1.10\nshare: 0.50\ncount: 0x10\ninner: {names: [007, 1e3, +5]}",
            "parts: [&a {name: 1.10, count: 1}, {<<: *a, name: 2.20}, *a]",
            "name: 2.5\nparts:\ninner:",
            "inner: &a {names: [1, y, on]}\nparts: [{inner: *a}, {inner: {<<: *a}}]",
        ];
        for text in texts {
            assert_eq!(crate::read::<File>(text).unwrap(), serde_saphyr::from_str(text).unwrap(), "{text}");
        }
    }

    #[test]
    fn a_fault_names_its_place() {
        let fault = |value: Value| exactly::<File>(&value).unwrap_err();
        let wrong = fault(json!({"parts": [{}, {"inner": {"names": ["a", 1]}}]}));
        assert_eq!(wrong.to_string(), "parts[1].inner.names[1]: invalid type: integer `1`, expected a string");
        assert_eq!(wrong.unknown_field(), None);
        assert_eq!(fault(json!({"name": "a", "parts": [{"inner": {"name": "b"}}]})).unknown_field(), Some("parts[0].inner.name"));
        assert_eq!(fault(json!({"is_on": "yes"})).to_string(), "is_on: invalid type: string \"yes\", expected a boolean");
        assert_eq!(fault(json!([])).to_string(), "invalid type: sequence, expected struct File");
        assert!(crate::read::<File>("count: 3000000000").unwrap_err().starts_with("count: invalid value"));
    }
}
