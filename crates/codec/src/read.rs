//! Fills the parts of a value from anything that serde reads: JSON text, a JSON value. Fields that the type does not have are passed over, null is as if
//! it was not there, and in lists and maps the zero of the type.

use std::fmt;

use k8s_openapi::jiff::Timestamp;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, de};

use crate::part::{About, Choice, Fields, Given, List, Map, Slot};

impl<'de> DeserializeSeed<'de> for Slot<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, given: D) -> Result<(), D::Error> {
        match self {
            Self::None => IgnoredAny::deserialize(given).map(drop),
            Self::Bool(own) => read(own, given),
            Self::I32(own) => read(own, given),
            Self::I64(own) => read(own, given),
            Self::Float(own) => read(own, given),
            Self::Text(own) => read(own, given),
            Self::Time(own) => read(own, given).and_then(|()| check_year(own.0)),
            Self::MicroTime(own) => read(own, given).and_then(|()| check_year(own.0)),
            Self::Bytes(own) => read(own, given),
            Self::Quantity(own) => read(own, given),
            Self::IntOrString(own) => read(own, given),
            Self::Json(own) => read(own, given),
            Self::Fields(own) => given.deserialize_map(OfFields { own, skipped: &[], is_root: false }),
            Self::List(own) => given.deserialize_seq(OfList(own)),
            Self::Map(own) => given.deserialize_map(OfMap(own)),
            Self::Choice(own) => given.deserialize_any(OfChoice(own)),
        }
    }
}

/// An offset can move a time to before the year 0 in UTC, which RFC 3339 cannot express: once written, nobody could parse it.
pub(crate) fn is_writable(time: Timestamp) -> bool {
    const YEAR_ZERO: Timestamp = Timestamp::constant(-62_167_219_200, 0);
    time >= YEAR_ZERO
}

fn check_year<E: Error>(time: Timestamp) -> Result<(), E> {
    if is_writable(time) { Ok(()) } else { Err(E::custom("parsing time: year outside of range [0,9999] in UTC")) }
}

/// The names down to a field that is passed over although the type has it.
pub type Skipped = &'static [&'static str];

/// Fills a whole object, but for one field. Only here must apiVersion and kind be those of the type: Go does not look at them further in.
pub fn root<'de, D: Deserializer<'de>>(slot: Slot<'_>, skipped: Skipped, given: D) -> Result<(), D::Error> {
    without(slot, skipped, true, given)
}

fn without<'de, D: Deserializer<'de>>(slot: Slot<'_>, skipped: Skipped, is_root: bool, given: D) -> Result<(), D::Error> {
    match slot {
        Slot::Fields(own) => given.deserialize_map(OfFields { own, skipped, is_root }),
        slot => slot.deserialize(given),
    }
}

fn read<'de, T: Deserialize<'de>, D: Deserializer<'de>>(own: &mut T, given: D) -> Result<(), D::Error> {
    *own = T::deserialize(given)?;
    Ok(())
}

/// Where a value goes that may be null.
trait Destination {
    fn slot(&mut self) -> Slot<'_>;

    fn null(&mut self) {}

    fn skipped(&self) -> Skipped {
        &[]
    }
}

/// Reads a value into its place, unless it is null.
struct Nullable<P>(P);

impl<'de, P: Destination> DeserializeSeed<'de> for Nullable<P> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, given: D) -> Result<(), D::Error> {
        given.deserialize_option(self)
    }
}

impl<'de, P: Destination> Visitor<'de> for Nullable<P> {
    type Value = ();

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a value or null")
    }

    fn visit_none<E: Error>(mut self) -> Result<(), E> {
        self.0.null();
        Ok(())
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.visit_none()
    }

    fn visit_some<D: Deserializer<'de>>(mut self, given: D) -> Result<(), D::Error> {
        let skipped = self.0.skipped();
        without(self.0.slot(), skipped, false, given)
    }
}

struct Field<'f>(&'f mut dyn Fields, usize, Skipped);

impl Destination for Field<'_> {
    fn slot(&mut self) -> Slot<'_> {
        self.0.field_mut(self.1).map_or(Slot::None, |field| field.slot())
    }

    fn skipped(&self) -> Skipped {
        self.2
    }
}

struct Item<'l>(&'l mut dyn List);

impl Destination for Item<'_> {
    fn slot(&mut self) -> Slot<'_> {
        self.0.push()
    }

    fn null(&mut self) {
        self.0.push();
    }
}

struct Entry<'m>(&'m mut dyn Map, String);

impl Destination for Entry<'_> {
    fn slot(&mut self) -> Slot<'_> {
        self.0.insert(std::mem::take(&mut self.1))
    }

    fn null(&mut self) {
        self.slot();
    }
}

struct OfFields<'f> {
    own: &'f mut dyn Fields,
    skipped: Skipped,
    is_root: bool,
}

impl<'de> Visitor<'de> for OfFields<'_> {
    type Value = ();

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(self.own.about().name)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut given: A) -> Result<(), A::Error> {
        let (about, mut next) = (self.own.about(), 0);
        while let Some(name) = given.next_key_seed(Names { about, next })? {
            match name {
                Name::Field(at) => {
                    next = at + 1;
                    match self.skipped {
                        [last] if *last == about.fields[at] => drop(given.next_value::<IgnoredAny>()?),
                        [first, rest @ ..] if *first == about.fields[at] => given.next_value_seed(Nullable(Field(self.own, at, rest)))?,
                        _ => given.next_value_seed(Nullable(Field(self.own, at, &[])))?,
                    }
                }
                Name::Constant(expected) => {
                    let text = given.next_value::<Option<String>>()?.unwrap_or_default();
                    if self.is_root && !text.is_empty() && text != expected {
                        return Err(A::Error::invalid_value(Unexpected::Str(&text), &expected));
                    }
                }
                Name::Other => drop(given.next_value::<IgnoredAny>()?),
            }
        }
        Ok(())
    }
}

enum Name {
    Field(usize),
    /// Of apiVersion and kind there is one right value.
    Constant(&'static str),
    Other,
}

/// Finds the field of a name.
struct Names {
    about: &'static About,
    next: usize,
}

impl<'de> DeserializeSeed<'de> for Names {
    type Value = Name;

    fn deserialize<D: Deserializer<'de>>(self, given: D) -> Result<Name, D::Error> {
        given.deserialize_identifier(self)
    }
}

impl Visitor<'_> for Names {
    type Value = Name;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("field identifier")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Name, E> {
        Ok(match (self.about.place_after(name, self.next), self.about.kind) {
            (Some(at), _) => Name::Field(at),
            (None, Some((version, _))) if name == "apiVersion" => Name::Constant(version),
            (None, Some((_, kind))) if name == "kind" => Name::Constant(kind),
            (None, _) => Name::Other,
        })
    }
}

struct OfList<'l>(&'l mut dyn List);

impl<'de> Visitor<'de> for OfList<'_> {
    type Value = ();

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut given: A) -> Result<(), A::Error> {
        self.0.clear();
        while given.next_element_seed(Nullable(Item(self.0)))?.is_some() {}
        Ok(())
    }
}

struct OfMap<'m>(&'m mut dyn Map);

impl<'de> Visitor<'de> for OfMap<'_> {
    type Value = ();

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut given: A) -> Result<(), A::Error> {
        self.0.clear();
        while let Some(key) = given.next_key::<String>()? {
            given.next_value_seed(Nullable(Entry(self.0, key)))?;
        }
        Ok(())
    }
}

struct OfChoice<'c>(&'c mut dyn Choice);

impl<'de> Visitor<'de> for OfChoice<'_> {
    type Value = ();

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(self.0.name())
    }

    fn visit_map<A: MapAccess<'de>>(self, given: A) -> Result<(), A::Error> {
        self.0.slot_of(Given::Fields).deserialize(de::value::MapAccessDeserializer::new(given))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, given: A) -> Result<(), A::Error> {
        match self.0.slot_of(Given::List) {
            Slot::None => Err(A::Error::invalid_type(Unexpected::Seq, &self.0.name())),
            list => list.deserialize(de::value::SeqAccessDeserializer::new(given)),
        }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        match self.0.slot_of(Given::Bool) {
            Slot::Bool(own) => *own = value,
            _ => return Err(E::invalid_type(Unexpected::Bool(value), &self.0.name())),
        }
        Ok(())
    }
}
