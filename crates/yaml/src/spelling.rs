//! Numbers that would lose something as values: a name may be `1.10` or `007`.

use serde::de::{Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Number, Value};

/// The number that a text stands for.
pub fn number(word: &str) -> Option<Number> {
    word.parse().ok().or_else(|| word.parse::<i64>().ok().map(Number::from)).or_else(|| Number::from_f64(word.parse().ok()?))
}

/// Goes through the text that `value` was read from, and makes texts of the numbers that are written in another way than usual.
pub fn keep(text: &str, value: &mut Value) -> Result<(), serde_saphyr::Error> {
    if value.is_object() { serde_saphyr::with_deserializer_from_str(text, |given| Spelled(value).deserialize(given)) } else { Ok(()) }
}

struct Spelled<'v>(&'v mut Value);

impl<'de> DeserializeSeed<'de> for Spelled<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, given: D) -> Result<(), D::Error> {
        match self.0 {
            Value::Object(_) | Value::Array(_) => given.deserialize_any(self),
            Value::Number(known) => {
                let word = String::deserialize(given)?;
                if word != known.to_string() && number(&word).is_some() {
                    *self.0 = word.into();
                }
                Ok(())
            }
            _ => IgnoredAny::deserialize(given).map(drop),
        }
    }
}

impl<'de> Visitor<'de> for Spelled<'_> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a list or a map")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let mut at = 0;
        while items.next_element_seed(Spelled(self.0.get_mut(at).unwrap_or(&mut Value::Null)))?.is_some() {
            at += 1;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while let Some(key) = entries.next_key::<String>()? {
            entries.next_value_seed(Spelled(self.0.get_mut(&key).unwrap_or(&mut Value::Null)))?;
        }
        Ok(())
    }
}
