//! Writes the parts of a value to anything that serde writes. Optional fields that are not there are left out.

use k8s_openapi::jiff::Timestamp;
use serde::ser::{Serialize, SerializeMap, SerializeSeq, Serializer};

use crate::part::{Fields, List, Map, View, places};
use crate::text::{has_four_digits, write_time};

impl Serialize for View<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match *self {
            Self::None => to.serialize_unit(),
            Self::Bool(value) => to.serialize_bool(value),
            Self::Int(value) => to.serialize_i64(value),
            // Go prints 1, not 1.0.
            Self::Float(value) if value.fract() == 0.0 && value.abs() < i64::MAX as f64 => to.serialize_i64(value as i64),
            Self::Float(value) => to.serialize_f64(value),
            Self::Text(value) => to.serialize_str(value),
            Self::Time(value) if has_four_digits(value.0) => to.serialize_str(&time(value.0, false)),
            Self::MicroTime(value) if has_four_digits(value.0) => to.serialize_str(&time(value.0, true)),
            Self::Time(value) => value.serialize(to),
            Self::MicroTime(value) => value.serialize(to),
            Self::Bytes(value) => value.serialize(to),
            Self::Json(value) => value.serialize(to),
            Self::Fields(value) => fields(value, to),
            Self::List(value) => list(value, to),
            Self::Map(value) => map(value, to),
        }
    }
}

fn time(time: Timestamp, has_micros: bool) -> String {
    let mut text = String::with_capacity(27);
    write_time(&mut text, time, has_micros);
    text
}

fn fields<S: Serializer>(value: &dyn Fields, to: S) -> Result<S::Ok, S::Error> {
    let (about, mut written) = (value.about(), to.serialize_map(None)?);
    if let Some((version, kind)) = about.kind {
        written.serialize_entry("apiVersion", version)?;
        written.serialize_entry("kind", kind)?;
    }
    places(value.given()).try_for_each(|at| written.serialize_entry(about.fields[at], &value.field(at)))?;
    written.end()
}

fn list<S: Serializer>(value: &dyn List, to: S) -> Result<S::Ok, S::Error> {
    let mut written = to.serialize_seq(Some(value.len()))?;
    (0..value.len()).try_for_each(|at| written.serialize_element(&value.item(at)))?;
    written.end()
}

fn map<S: Serializer>(value: &dyn Map, to: S) -> Result<S::Ok, S::Error> {
    let (mut written, mut result) = (to.serialize_map(Some(value.len()))?, Ok(()));
    value.each(&mut |key, view| {
        if result.is_ok() {
            result = written.serialize_entry(key, &view);
        }
    });
    result?;
    written.end()
}
