//! Quantities and versions.

use std::any::Any;
use std::cmp::Ordering;
use std::sync::Arc;

use api::quantity::{Amount, Format, parse};

use super::{Entry, entry, text};
use crate::cost::Price;
use crate::error::Error;
use crate::value::{Opaque, Value};

const AMOUNT_AND_NUMBER: &[&str] =
    &["kubernetes.Quantity.(kubernetes.Quantity) kubernetes.Quantity", "kubernetes.Quantity.(int) kubernetes.Quantity"];

pub const ALL: &[Entry] = &[
    entry("quantity", &["(string) kubernetes.Quantity"], |args| quantity(text(args, 0)?).map(wrap), Price::Text(1)),
    entry("isQuantity", &["(string) bool"], |args| Ok(Value::Bool(parse(text(args, 0)?).is_ok())), Price::Text(1)),
    entry(
        "sign",
        &["(kubernetes.Quantity) int", "kubernetes.Quantity.() int"],
        |args| Ok(Value::Int(amount(args, 0)?.sign().into())),
        Price::One,
    ),
    entry("isInteger", &["kubernetes.Quantity.() bool"], |args| Ok(Value::Bool(amount(args, 0)?.is_integer())), Price::One),
    entry("asInteger", &["kubernetes.Quantity.() int"], as_integer, Price::One),
    entry("asApproximateFloat", &["kubernetes.Quantity.() double"], |args| Ok(Value::Double(amount(args, 0)?.as_f64())), Price::One),
    entry("add", AMOUNT_AND_NUMBER, |args| Ok(wrap(Quantity(amount(args, 0)? + amount(args, 1)?))), Price::One),
    entry("sub", AMOUNT_AND_NUMBER, |args| Ok(wrap(Quantity(amount(args, 0)? - amount(args, 1)?))), Price::One),
    entry(
        "isGreaterThan",
        &["kubernetes.Quantity.(kubernetes.Quantity) bool", "kubernetes.Semver.(kubernetes.Semver) bool"],
        |args| Ok(Value::Bool(order(args)?.is_gt())),
        Price::One,
    ),
    entry(
        "isLessThan",
        &["kubernetes.Quantity.(kubernetes.Quantity) bool", "kubernetes.Semver.(kubernetes.Semver) bool"],
        |args| Ok(Value::Bool(order(args)?.is_lt())),
        Price::One,
    ),
    entry(
        "compareTo",
        &["kubernetes.Quantity.(kubernetes.Quantity) int", "kubernetes.Semver.(kubernetes.Semver) int"],
        |args| Ok(Value::Int(order(args)? as i64)),
        Price::One,
    ),
    entry("semver", &["(string) kubernetes.Semver", "(string, bool) kubernetes.Semver"], |args| version(args).map(wrap), Price::Text(1)),
    entry("isSemver", &["(string) bool", "(string, bool) bool"], |args| Ok(Value::Bool(version(args).is_ok())), Price::Text(1)),
    entry("major", &["kubernetes.Semver.() int"], |args| Ok(number(args, 0)), Price::One),
    entry("minor", &["kubernetes.Semver.() int"], |args| Ok(number(args, 1)), Price::One),
    entry("patch", &["kubernetes.Semver.() int"], |args| Ok(number(args, 2)), Price::One),
];

#[derive(Debug, PartialEq)]
struct Quantity(Amount);

/// A version as semver.org has it.
#[derive(Debug, PartialEq)]
struct Semver {
    numbers: [u64; 3],
    pre: Vec<String>,
}

impl Opaque for Quantity {
    fn type_name(&self) -> &'static str {
        "kubernetes.Quantity"
    }

    fn is_equal(&self, other: &dyn Opaque) -> bool {
        (other as &dyn Any).downcast_ref::<Self>() == Some(self)
    }
}

impl Opaque for Semver {
    fn type_name(&self) -> &'static str {
        "kubernetes.Semver"
    }

    /// What it was built from does not count.
    fn is_equal(&self, other: &dyn Opaque) -> bool {
        (other as &dyn Any).downcast_ref::<Self>().is_some_and(|other| self.compare(other).is_eq())
    }
}

fn wrap(value: impl Opaque) -> Value<'static> {
    Value::Opaque(Arc::new(value))
}

fn quantity(text: &str) -> Result<Quantity, Error> {
    parse(text).map(Quantity).map_err(|error| Error::failed(error.to_string()))
}

fn amount(args: &[Value<'_>], index: usize) -> Result<Amount, Error> {
    match &args[index] {
        Value::Int(number) => Ok(Amount::from_int(*number, Format::DecimalSi)),
        other => other.opaque::<Quantity>().map(|quantity| quantity.0).ok_or_else(Error::no_overload),
    }
}

fn as_integer<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let amount = amount(args, 0)?;
    if amount.is_integer() { Ok(Value::Int(amount.value())) } else { Err(Error::failed("cannot convert value to integer")) }
}

fn order(args: &[Value<'_>]) -> Result<Ordering, Error> {
    if let (Some(a), Some(b)) = (args[0].opaque::<Semver>(), args[1].opaque::<Semver>()) {
        return Ok(a.compare(b));
    }
    Ok(amount(args, 0)?.cmp(&amount(args, 1)?))
}

/// With `true` as second argument, also what is nearly one: `v1.2`, `01.2.3`.
fn version(args: &[Value<'_>]) -> Result<Semver, Error> {
    let lenient = matches!(args.get(1), Some(Value::Bool(true)));
    Semver::parse(text(args, 0)?, lenient).map_err(Error::failed)
}

fn number<'a>(args: &[Value<'a>], index: usize) -> Value<'a> {
    let number = args[0].opaque::<Semver>().map_or(0, |version| version.numbers[index]);
    Value::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

impl Semver {
    fn parse(text: &str, lenient: bool) -> Result<Self, String> {
        let text = if lenient { text.trim().trim_start_matches('v') } else { text };
        let (rest, build) = text.split_once('+').unwrap_or((text, ""));
        let (core, pre) = rest.split_once('-').unwrap_or((rest, ""));
        let mut parts: Vec<&str> = core.split('.').collect();
        if lenient {
            parts.resize(parts.len().max(3), "0");
        }
        let [major, minor, patch] = parts.as_slice() else { return Err("No Major.Minor.Patch elements found".into()) };
        let read = |part: &str, name: &str| {
            if part.is_empty() || !part.chars().all(|c| c.is_ascii_digit()) {
                return Err(format!("Invalid character(s) found in {name} number {part:?}"));
            }
            if !lenient && part.len() > 1 && part.starts_with('0') {
                return Err(format!("{name} number must not contain leading zeroes {part:?}"));
            }
            part.parse::<u64>().map_err(|_| format!("{name} number {part:?} is too large"))
        };
        let numbers = [read(major, "major")?, read(minor, "minor")?, read(patch, "patch")?];
        let pre: Vec<String> = if rest.contains('-') { pre.split('.').map(str::to_owned).collect() } else { Vec::new() };
        let builds = text.contains('+').then(|| build.split('.')).into_iter().flatten();
        if let Some(part) = pre.iter().map(String::as_str).chain(builds).find(|part| !is_identifier(part)) {
            return Err(format!("Invalid character(s) found in prerelease {part:?}"));
        }
        Ok(Self { numbers, pre })
    }

    /// A release is above its candidates; numbers are below names.
    fn compare(&self, other: &Self) -> Ordering {
        let part = |a: &String, b: &String| match (a.parse::<u64>(), b.parse::<u64>()) {
            (Ok(a), Ok(b)) => a.cmp(&b),
            (Ok(_), Err(_)) => Ordering::Less,
            (Err(_), Ok(_)) => Ordering::Greater,
            (Err(_), Err(_)) => a.cmp(b),
        };
        let names = || {
            let differs = self.pre.iter().zip(&other.pre).map(|(a, b)| part(a, b)).find(|order| order.is_ne());
            differs.unwrap_or_else(|| self.pre.len().cmp(&other.pre.len()))
        };
        self.numbers.cmp(&other.numbers).then(self.pre.is_empty().cmp(&other.pre.is_empty())).then_with(names)
    }
}

fn is_identifier(part: &str) -> bool {
    !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
}
