//! Values that may be missing.

use std::sync::Arc;

use super::lists::list;
use super::{Entry, entry};
use crate::cost::Price;
use crate::error::Error;
use crate::value::Value;

pub const ALL: &[Entry] = &[
    entry("optional.of", &["(A) optional<A>"], |args| Ok(Value::some(args[0].clone())), Price::One),
    entry("optional.ofNonZeroValue", &["(A) optional<A>"], of_non_zero, Price::One),
    entry("optional.none", &["() optional<A>"], |_| Ok(Value::Optional(None)), Price::One),
    entry("hasValue", &["optional<A>.() bool"], |args| Ok(Value::Bool(optional(&args[0])?.is_some())), Price::One),
    entry("value", &["optional<A>.() A"], value, Price::One),
    entry("or", &["optional<A>.(optional<A>) optional<A>"], or, Price::One),
    entry("orValue", &["optional<A>.(A) A"], or_value, Price::One),
    entry("first", &["list<A>.() optional<A>"], |args| Ok(Value::Optional(list(args)?.get(0).map(Arc::new))), Price::One),
    entry("last", &["list<A>.() optional<A>"], last, Price::One),
    entry("unwrapOpt", &["list<optional<A>>.() list<A>"], unwrap, Price::Same),
    entry("optional.unwrap", &["(list<optional<A>>) list<A>"], unwrap, Price::Same),
];

fn optional<'v, 'a>(value: &'v Value<'a>) -> Result<&'v Option<Arc<Value<'a>>>, Error> {
    match value {
        Value::Optional(value) => Ok(value),
        _ => Err(Error::no_overload()),
    }
}

fn of_non_zero<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let is_zero = match &args[0] {
        Value::Null | Value::Bool(false) | Value::Int(0) | Value::Uint(0) | Value::Duration(0) => true,
        Value::Double(number) => *number == 0.0,
        value @ (Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_)) => value.size() == 0,
        _ => false,
    };
    Ok(if is_zero { Value::Optional(None) } else { Value::some(args[0].clone()) })
}

fn value<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let value = optional(&args[0])?.as_deref();
    value.cloned().ok_or_else(|| Error::failed("optional.none() dereference"))
}

fn or<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    Ok(if optional(&args[0])?.is_some() { args[0].clone() } else { args[1].clone() })
}

fn or_value<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    Ok(optional(&args[0])?.as_deref().unwrap_or(&args[1]).clone())
}

fn last<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let list = list(args)?;
    Ok(Value::Optional(list.get(list.len().saturating_sub(1)).map(Arc::new)))
}

/// The values that are there.
fn unwrap<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let mut found = Vec::new();
    for item in list(args)?.iter() {
        found.extend(optional(&item)?.as_deref().cloned());
    }
    Ok(Value::list(found))
}
