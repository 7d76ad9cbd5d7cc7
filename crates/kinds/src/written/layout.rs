//! The fields of a built-in type as Go has them: which it leaves out, which it always writes. Says of parts what `omit` says of values, and must agree with it.

use codec::{About, Fields, View};
use serde_json::Value;

use crate::facts::{Field, Shape, Special, TypeFacts};
use crate::omit::{self, OBJECT_META};
use crate::row::Object;
use crate::schema::Schema;

/// The facts of a type in the order of its parts.
pub struct Layout {
    pub about: &'static About,
    pub fields: Box<[&'static Field]>,
    /// Places of the fields that Go always writes.
    pub always: u64,
    /// Of an object's own metadata: the store knows the version, nobody uses the link, and the list of owners lies beside the object.
    apart: u64,
}

impl std::fmt::Debug for Layout {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.about.name)
    }
}

impl Layout {
    /// `None`: it is no plain struct, or its facts speak of other fields.
    pub fn of(shape: Shape, about: &'static About) -> Option<&'static Self> {
        let facts = shape.facts()?;
        facts.layout.get_or_init(|| Self::new(facts, about)).as_ref().filter(|layout| std::ptr::eq(layout.about, about))
    }

    fn new(facts: &'static TypeFacts, about: &'static About) -> Option<Self> {
        let fields: Box<[_]> = about.fields.iter().map(|name| facts.field(name)).collect::<Option<_>>()?;
        let bits = |has: &dyn Fn(&Field) -> bool| fields.iter().enumerate().map(|(at, field)| u64::from(has(field)) << at).sum::<u64>();
        let (always, is_meta) = (bits(&|field| field.is_value), facts.name == OBJECT_META);
        let apart = bits(&|field| is_meta && matches!(field.name, "resourceVersion" | "selfLink" | "managedFields"));
        let is_whole = always.count_ones() as usize == facts.fields.iter().filter(|field| field.is_value).count();
        (is_whole && facts.special == Special::None).then_some(Self { about, fields, always, apart })
    }

    /// What Go writes where the type has this.
    #[inline]
    pub fn seen<'v>(&self, at: usize, view: View<'v>) -> Seen<'v> {
        let field = self.fields[at];
        let is_omitted = match view {
            View::None => true,
            View::List(list) => !field.is_value && list.is_empty(),
            View::Map(map) => !field.is_value && map.is_empty(),
            View::Bool(false) | View::Int(0) | View::Text("") => field.omits_zero,
            View::Bytes(bytes) => field.omits_zero && bytes.0.is_empty(),
            View::Json(value) => omit::is_omitted(field, value),
            _ => false,
        };
        match (is_omitted, field.is_value) {
            (false, _) => Seen::Is(view),
            (true, true) => Seen::Zero,
            (true, false) => Seen::Absent,
        }
    }
}

/// A value as Go writes it.
#[derive(Clone, Copy)]
pub enum Seen<'v> {
    Absent,
    /// Not there, and written all the same.
    Zero,
    Is(View<'v>),
}

impl Seen<'_> {
    /// The slow way, for what is rare.
    pub fn to_value(self, shape: Shape) -> Option<Value> {
        let mut value = match self {
            Self::Absent => return None,
            Self::Zero => shape.zero().clone(),
            Self::Is(view) => view.to_value(),
        };
        omit::as_go(&mut value, Schema::built(shape, None));
        Some(value)
    }
}

/// A value with fields.
#[derive(Clone, Copy)]
pub struct Struct<'v> {
    /// `None`: all are zero.
    fields: Option<&'v dyn Fields>,
    pub layout: &'static Layout,
    is_root: bool,
    /// Places of fields that are not stored with it.
    apart: u64,
}

impl<'v> Struct<'v> {
    /// An object as it is stored. `None`: its parts are not known.
    pub fn root(object: &'v dyn Object, schema: Option<Schema<'_>>) -> Option<Self> {
        let Some(Schema::Built { shape, .. }) = schema else { return None };
        Self::of(object.parts()?, shape).map(|root| Self { is_root: true, ..root })
    }

    pub fn of(fields: &'v dyn Fields, shape: Shape) -> Option<Self> {
        Some(Self { fields: Some(fields), layout: Layout::of(shape, fields.about())?, is_root: false, apart: 0 })
    }

    /// Of the same type, with nothing in it.
    pub fn zero(self) -> Self {
        Self { fields: None, ..self }
    }

    /// Of the fields that may be written.
    pub fn places(&self) -> u64 {
        (self.fields.map_or(0, Fields::given) | self.layout.always) & !self.apart
    }

    #[inline]
    pub fn field(&self, at: usize) -> Seen<'v> {
        self.layout.seen(at, self.fields.map_or(View::None, |fields| fields.field(at)))
    }

    /// The field at this place, where it is a struct that is there.
    #[inline]
    pub fn below(&self, at: usize, seen: Seen<'v>) -> Option<Self> {
        let Seen::Is(View::Fields(fields)) = seen else { return None };
        let (field, layout) = (self.layout.fields[at], fields.about());
        let layout = Layout::of(field.shape, layout)?;
        let apart = if self.is_root && field.name == "metadata" { layout.apart } else { 0 };
        Some(Self { fields: Some(fields), layout, is_root: false, apart })
    }

    /// Whether it is the metadata of the object itself.
    pub fn is_own_meta(&self) -> bool {
        self.apart != 0
    }
}
