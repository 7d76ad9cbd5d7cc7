//! Named formats of texts, which say what is wrong with one.

use std::any::Any;
use std::sync::Arc;

use api::names;
use base64::Engine as _;

use super::urls::Url;
use super::{Entry, entry, text};
use crate::cost::Price;
use crate::error::Error;
use crate::schema_formats::{is_date, is_date_time};
use crate::value::{Opaque, Value};

/// The name in functions, the longest pattern behind it (for its price), and the check.
pub struct Format {
    name: &'static str,
    pub pattern_size: u64,
    check: fn(&str) -> Vec<String>,
}

static FORMATS: &[Format] = &[
    Format { name: "dns1123Label", pattern_size: 30, check: names::dns_label },
    Format { name: "dns1123Subdomain", pattern_size: 60, check: names::dns_subdomain },
    Format { name: "dns1035Label", pattern_size: 30, check: names::dns_1035_label },
    Format { name: "qualifiedName", pattern_size: 60, check: names::qualified_name },
    Format { name: "dns1123LabelPrefix", pattern_size: 30, check: |text| names::dns_label(&masked(text)) },
    Format { name: "dns1123SubdomainPrefix", pattern_size: 60, check: |text| names::dns_subdomain(&masked(text)) },
    Format { name: "dns1035LabelPrefix", pattern_size: 30, check: |text| names::dns_1035_label(&masked(text)) },
    Format { name: "labelValue", pattern_size: 40, check: names::label_value },
    Format { name: "uri", pattern_size: 1000, check: |text| Url::parse(text).err().into_iter().collect() },
    Format { name: "uuid", pattern_size: 90, check: |text| unless(is_uuid(text), "does not match the UUID format") },
    Format { name: "byte", pattern_size: 90, check: |text| unless(is_base64(text), "invalid base64") },
    Format { name: "date", pattern_size: 120, check: |text| unless(is_date(text), "invalid date") },
    Format { name: "datetime", pattern_size: 120, check: |text| unless(is_date_time(text), "invalid datetime") },
];

pub const ALL: &[Entry] = &[
    entry("format.named", &["(string) optional<kubernetes.NamedFormat>"], named, Price::One),
    entry("validate", &["kubernetes.NamedFormat.(string) optional<list<string>>"], validate, Price::Validate),
    entry("format.dns1123Label", &["() kubernetes.NamedFormat"], |_| Ok(of(0)), Price::One),
    entry("format.dns1123Subdomain", &["() kubernetes.NamedFormat"], |_| Ok(of(1)), Price::One),
    entry("format.dns1035Label", &["() kubernetes.NamedFormat"], |_| Ok(of(2)), Price::One),
    entry("format.qualifiedName", &["() kubernetes.NamedFormat"], |_| Ok(of(3)), Price::One),
    entry("format.dns1123LabelPrefix", &["() kubernetes.NamedFormat"], |_| Ok(of(4)), Price::One),
    entry("format.dns1123SubdomainPrefix", &["() kubernetes.NamedFormat"], |_| Ok(of(5)), Price::One),
    entry("format.dns1035LabelPrefix", &["() kubernetes.NamedFormat"], |_| Ok(of(6)), Price::One),
    entry("format.labelValue", &["() kubernetes.NamedFormat"], |_| Ok(of(7)), Price::One),
    entry("format.uri", &["() kubernetes.NamedFormat"], |_| Ok(of(8)), Price::One),
    entry("format.uuid", &["() kubernetes.NamedFormat"], |_| Ok(of(9)), Price::One),
    entry("format.byte", &["() kubernetes.NamedFormat"], |_| Ok(of(10)), Price::One),
    entry("format.date", &["() kubernetes.NamedFormat"], |_| Ok(of(11)), Price::One),
    entry("format.datetime", &["() kubernetes.NamedFormat"], |_| Ok(of(12)), Price::One),
];

#[derive(Debug)]
pub struct Named(usize);

impl Named {
    pub fn pattern_size(&self) -> u64 {
        FORMATS[self.0].pattern_size
    }
}

impl Opaque for Named {
    fn type_name(&self) -> &'static str {
        "kubernetes.NamedFormat"
    }

    fn is_equal(&self, other: &dyn Opaque) -> bool {
        (other as &dyn Any).downcast_ref::<Self>().is_some_and(|other| other.0 == self.0)
    }
}

fn of(index: usize) -> Value<'static> {
    Value::Opaque(Arc::new(Named(index)))
}

fn named<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let name = text(args, 0)?;
    let found = FORMATS.iter().position(|format| format.name == name);
    Ok(Value::Optional(found.map(|index| Arc::new(of(index)))))
}

fn validate<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let format: &Named = args[0].opaque().ok_or_else(Error::no_overload)?;
    let faults = (FORMATS[format.0].check)(text(args, 1)?);
    if faults.is_empty() {
        return Ok(Value::Optional(None));
    }
    Ok(Value::some(Value::list(faults.into_iter().map(Value::made).collect())))
}

fn unless(valid: bool, fault: &str) -> Vec<String> {
    if valid { Vec::new() } else { vec![fault.to_owned()] }
}

/// A prefix may end in a dash: something will follow.
fn masked(prefix: &str) -> String {
    prefix.strip_suffix('-').filter(|rest| !rest.is_empty()).map_or_else(|| prefix.to_owned(), |rest| format!("{rest}a"))
}

fn is_uuid(text: &str) -> bool {
    let compact: Vec<char> = text.chars().filter(|c| *c != '-').collect();
    let dashes = text.match_indices('-').all(|(at, _)| matches!(at, 8 | 13 | 18 | 23));
    compact.len() == 32 && dashes && compact.iter().all(char::is_ascii_hexdigit)
}

fn is_base64(text: &str) -> bool {
    !text.is_empty() && base64::engine::general_purpose::STANDARD.decode(text).is_ok()
}
