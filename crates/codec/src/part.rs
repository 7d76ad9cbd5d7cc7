//! Any value of a Kubernetes type as its parts, to look at (`View`) and to fill (`Slot`): what works on all types is written once, over these, instead of being
//! generated for each type. Must not know a format.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    JSONSchemaPropsOrArray, JSONSchemaPropsOrBool, JSONSchemaPropsOrStringArray,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::Value;

#[derive(Clone, Copy)]
pub enum View<'v> {
    /// Nothing is written of it.
    None,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(&'v str),
    Fields(&'v dyn Fields),
    List(&'v dyn List),
    Map(&'v dyn Map),
    Time(&'v Time),
    MicroTime(&'v MicroTime),
    Bytes(&'v ByteString),
    Json(&'v Value),
}

/// Where a value goes that is about to be read. What is optional is there from now on; what was there stays.
pub enum Slot<'s> {
    None,
    Bool(&'s mut bool),
    I32(&'s mut i32),
    I64(&'s mut i64),
    Float(&'s mut f64),
    Text(&'s mut String),
    Fields(&'s mut dyn Fields),
    List(&'s mut dyn List),
    Map(&'s mut dyn Map),
    Time(&'s mut Time),
    MicroTime(&'s mut MicroTime),
    Bytes(&'s mut ByteString),
    Quantity(&'s mut Quantity),
    IntOrString(&'s mut IntOrString),
    Json(&'s mut Value),
    Choice(&'s mut dyn Choice),
}

pub trait Part {
    fn zero() -> Self
    where
        Self: Sized;

    fn view(&self) -> View<'_>;

    fn slot(&mut self) -> Slot<'_>;

    /// Whether anything is written of it.
    fn is_given(&self) -> bool {
        true
    }
}

/// A part of whatever type.
pub trait AnyPart: Part {
    /// What is optional goes, all else becomes its zero.
    fn clear(&mut self);
}

impl<T: Part> AnyPart for T {
    fn clear(&mut self) {
        *self = T::zero();
    }
}

/// What is the same for all values of a type with fields.
pub struct About {
    pub name: &'static str,
    /// apiVersion and kind, which are no fields.
    pub kind: Option<(&'static str, &'static str)>,
    /// Their names in JSON: 62 at most.
    pub fields: &'static [&'static str],
    pub required: &'static [&'static str],
}

impl About {
    pub fn place(&self, name: &str) -> Option<usize> {
        self.place_after(name, 0)
    }

    /// Quicker where the field is at `next` or soon behind it: most texts have fields in their order.
    #[inline]
    pub fn place_after(&self, name: &str, next: usize) -> Option<usize> {
        let is_it = |field: &&str| field.len() == name.len() && field.as_bytes().first() == name.as_bytes().first() && *field == name;
        let (before, after) = self.fields.split_at(next);
        after.iter().position(is_it).map(|at| next + at).or_else(|| before.iter().position(is_it))
    }
}

/// The places whose bits are set, in their order.
#[inline]
pub fn places(mut bits: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let at = (bits != 0).then(|| bits.trailing_zeros() as usize)?;
        bits &= bits - 1;
        Some(at)
    })
}

pub trait Fields {
    fn about(&self) -> &'static About;

    /// The field at this place of `About::fields`.
    fn field(&self, at: usize) -> View<'_>;

    fn field_mut(&mut self, at: usize) -> Option<&mut dyn AnyPart>;

    /// A bit for each field that is there: most are not.
    fn given(&self) -> u64;
}

impl dyn Fields + '_ {
    /// The names of the fields that are there.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        let about = self.about();
        places(self.given()).map(|at| about.fields[at])
    }

    pub fn get(&self, name: &str) -> View<'_> {
        self.about().place(name).map_or(View::None, |at| self.field(at))
    }
}

pub trait List {
    fn len(&self) -> usize;

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn item(&self, at: usize) -> View<'_>;

    fn item_slot(&mut self, at: usize) -> Slot<'_>;

    fn clear(&mut self);

    /// Adds a zero.
    fn push(&mut self) -> Slot<'_>;

    fn swap(&mut self, one: usize, other: usize);
}

pub trait Map {
    fn len(&self) -> usize;

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// In the order of their keys.
    fn each<'m>(&'m self, see: &mut dyn FnMut(&'m str, View<'m>));

    fn each_slot(&mut self, change: &mut dyn FnMut(Slot<'_>));

    fn remove(&mut self, key: &str);

    fn clear(&mut self);

    /// Puts a zero there.
    fn insert(&mut self, key: String) -> Slot<'_>;
}

/// What JSON has for a value that may be of several types.
#[derive(Clone, Copy)]
pub enum Given {
    Fields,
    List,
    Bool,
}

pub trait Choice {
    fn name(&self) -> &'static str;

    /// Makes it a zero of the type that fits; `None` where it cannot be of that one.
    fn slot_of(&mut self, given: Given) -> Slot<'_>;
}

macro_rules! plain {
    ($($type:ty: $zero:expr, $view:expr, $slot:expr;)*) => {
        $(impl Part for $type {
            fn zero() -> Self {
                $zero
            }

            fn view(&self) -> View<'_> {
                $view(self)
            }

            fn slot(&mut self) -> Slot<'_> {
                $slot(self)
            }
        })*
    };
}

plain! {
    bool: false, |own: &bool| View::Bool(*own), Slot::Bool;
    i32: 0, |own: &i32| View::Int(i64::from(*own)), Slot::I32;
    i64: 0, |own: &i64| View::Int(*own), Slot::I64;
    f64: 0.0, |own: &f64| View::Float(*own), Slot::Float;
    String: String::new(), View::Text, Slot::Text;
    Time: Time(go_zero()), View::Time, Slot::Time;
    MicroTime: MicroTime(go_zero()), View::MicroTime, Slot::MicroTime;
    ByteString: ByteString::default(), View::Bytes, Slot::Bytes;
    Quantity: Quantity::default(), quantity, Slot::Quantity;
    IntOrString: IntOrString::default(), int_or_text, Slot::IntOrString;
    Value: Value::Null, View::Json, Slot::Json;
}

/// 0001-01-01, which stands for no time where there must be one.
pub fn go_zero() -> k8s_openapi::jiff::Timestamp {
    k8s_openapi::jiff::Timestamp::constant(-62_135_596_800, 0)
}

fn quantity(value: &Quantity) -> View<'_> {
    View::Text(&value.0)
}

fn int_or_text(value: &IntOrString) -> View<'_> {
    match value {
        IntOrString::Int(number) => View::Int(i64::from(*number)),
        IntOrString::String(text) => View::Text(text),
    }
}

impl<T: Part> Part for Option<T> {
    fn zero() -> Self {
        None
    }

    fn view(&self) -> View<'_> {
        self.as_ref().map_or(View::None, T::view)
    }

    fn slot(&mut self) -> Slot<'_> {
        self.get_or_insert_with(T::zero).slot()
    }

    fn is_given(&self) -> bool {
        self.is_some()
    }
}

impl<T: Part> Part for Box<T> {
    fn zero() -> Self {
        Self::new(T::zero())
    }

    fn view(&self) -> View<'_> {
        (**self).view()
    }

    fn slot(&mut self) -> Slot<'_> {
        (**self).slot()
    }
}

impl<T: Part> Part for Vec<T> {
    fn zero() -> Self {
        Self::new()
    }

    fn view(&self) -> View<'_> {
        View::List(self)
    }

    fn slot(&mut self) -> Slot<'_> {
        Slot::List(self)
    }
}

impl<T: Part> List for Vec<T> {
    fn len(&self) -> usize {
        self.len()
    }

    fn item(&self, at: usize) -> View<'_> {
        self[at].view()
    }

    fn item_slot(&mut self, at: usize) -> Slot<'_> {
        self[at].slot()
    }

    fn clear(&mut self) {
        self.clear();
    }

    fn push(&mut self) -> Slot<'_> {
        // Most lists have one item or two, and many of these types are large.
        if self.len() < 2 && size_of::<T>() > 64 {
            self.reserve_exact(1);
        }
        self.push_mut(T::zero()).slot()
    }

    fn swap(&mut self, one: usize, other: usize) {
        <[T]>::swap(self, one, other);
    }
}

impl<T: Part> Part for BTreeMap<String, T> {
    fn zero() -> Self {
        Self::new()
    }

    fn view(&self) -> View<'_> {
        View::Map(self)
    }

    fn slot(&mut self) -> Slot<'_> {
        Slot::Map(self)
    }
}

impl<T: Part> Map for BTreeMap<String, T> {
    fn len(&self) -> usize {
        self.len()
    }

    fn each<'m>(&'m self, see: &mut dyn FnMut(&'m str, View<'m>)) {
        self.iter().for_each(|(key, value)| see(key, value.view()));
    }

    fn each_slot(&mut self, change: &mut dyn FnMut(Slot<'_>)) {
        self.values_mut().for_each(|value| change(value.slot()));
    }

    fn remove(&mut self, key: &str) {
        self.remove(key);
    }

    fn clear(&mut self) {
        self.clear();
    }

    fn insert(&mut self, key: String) -> Slot<'_> {
        self.entry(key).insert_entry(T::zero()).into_mut().slot()
    }
}

/// A schema or something else, and how JSON has that.
macro_rules! choices {
    ($($type:ident: $other:ident $given:ident;)*) => {
        $(impl Part for $type {
            fn zero() -> Self {
                Self::Schema(Box::default())
            }

            fn view(&self) -> View<'_> {
                match self {
                    Self::Schema(schema) => schema.view(),
                    Self::$other(other) => other.view(),
                }
            }

            fn slot(&mut self) -> Slot<'_> {
                Slot::Choice(self)
            }
        }

        impl Choice for $type {
            fn name(&self) -> &'static str {
                stringify!($type)
            }

            fn slot_of(&mut self, given: Given) -> Slot<'_> {
                *self = match given {
                    Given::Fields => Self::zero(),
                    Given::$given => Self::$other(Part::zero()),
                    _ => return Slot::None,
                };
                match self {
                    Self::Schema(schema) => schema.slot(),
                    Self::$other(other) => other.slot(),
                }
            }
        })*
    };
}

choices! {
    JSONSchemaPropsOrArray: Schemas List;
    JSONSchemaPropsOrStringArray: Strings List;
    JSONSchemaPropsOrBool: Bool Bool;
}
