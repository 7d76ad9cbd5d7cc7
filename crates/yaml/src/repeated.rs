//! Texts that have a key twice.

use std::collections::HashSet;

use serde::de::{Deserialize, DeserializeOwned, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_saphyr::{DuplicateKeyPolicy, Error, Spanned};

/// As `object`, with what the text has twice (`line 3: key "a" already set in map`): of these the last one counts.
pub fn last_wins(text: &str) -> Result<(Value, Vec<String>), Error> {
    // Nearly all texts have each key once: only others are read again to find out what is wrong.
    let error = match crate::object(text) {
        Ok(value) => return Ok((value, Vec::new())),
        Err(error) => error,
    };
    again(text).and_then(|value| Ok((value, again::<Repeated>(text)?.0))).map_err(|_| error)
}

fn again<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    serde_saphyr::from_str_with_options(
        text,
        serde_saphyr::options! { legacy_octal_numbers: true, duplicate_keys: DuplicateKeyPolicy::LastWins },
    )
}

/// The repeated keys of a YAML value, each with its line.
struct Repeated(Vec<String>);

impl<'de> Deserialize<'de> for Repeated {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RepeatedVisitor)
    }
}

struct RepeatedVisitor;

impl<'de> Visitor<'de> for RepeatedVisitor {
    type Value = Repeated;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("any YAML value")
    }

    fn visit_unit<E>(self) -> Result<Repeated, E> {
        Ok(Repeated(Vec::new()))
    }

    fn visit_bool<E>(self, _: bool) -> Result<Repeated, E> {
        Ok(Repeated(Vec::new()))
    }

    fn visit_i64<E>(self, _: i64) -> Result<Repeated, E> {
        Ok(Repeated(Vec::new()))
    }

    fn visit_u64<E>(self, _: u64) -> Result<Repeated, E> {
        Ok(Repeated(Vec::new()))
    }

    fn visit_f64<E>(self, _: f64) -> Result<Repeated, E> {
        Ok(Repeated(Vec::new()))
    }

    fn visit_str<E>(self, _: &str) -> Result<Repeated, E> {
        Ok(Repeated(Vec::new()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Repeated, A::Error> {
        let mut found = Vec::new();
        while let Some(Repeated(below)) = items.next_element()? {
            found.extend(below);
        }
        Ok(Repeated(found))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Repeated, A::Error> {
        let (mut found, mut seen) = (Vec::new(), HashSet::new());
        while let Some(key) = entries.next_key::<String>()? {
            let value: Spanned<Repeated> = entries.next_value()?;
            found.extend(value.value.0);
            if !seen.insert(key.clone()) {
                found.push(format!("line {}: key {key:?} already set in map", value.referenced.line()));
            }
        }
        Ok(Repeated(found))
    }
}
