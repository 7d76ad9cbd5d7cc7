//! Operators, and what every value has: a size, a type.

use std::cmp::Ordering;

use super::{Entry, entry};
use crate::cost::Price;
use crate::error::Error;
use crate::value::{Text, Value};

const ORDER: &[&str] = &[
    "(bool, bool) bool",
    "(int, int) bool",
    "(int, uint) bool",
    "(int, double) bool",
    "(uint, int) bool",
    "(uint, uint) bool",
    "(uint, double) bool",
    "(double, int) bool",
    "(double, uint) bool",
    "(double, double) bool",
    "(string, string) bool",
    "(bytes, bytes) bool",
    "(duration, duration) bool",
    "(timestamp, timestamp) bool",
];

pub const ALL: &[Entry] = &[
    entry("_==_", &["(A, A) bool"], |args| Ok(Value::Bool(args[0].is_equal(&args[1]))), Price::Equal),
    entry("_!=_", &["(A, A) bool"], |args| Ok(Value::Bool(!args[0].is_equal(&args[1]))), Price::Equal),
    entry("_<_", ORDER, |args| order(args, Ordering::is_lt), Price::Order),
    entry("_<=_", ORDER, |args| order(args, Ordering::is_le), Price::Order),
    entry("_>_", ORDER, |args| order(args, Ordering::is_gt), Price::Order),
    entry("_>=_", ORDER, |args| order(args, Ordering::is_ge), Price::Order),
    entry("!_", &["(bool) bool"], not, Price::One),
    entry("-_", &["(int) int", "(double) double"], negate, Price::One),
    entry(
        "_+_",
        &[
            "(int, int) int",
            "(uint, uint) uint",
            "(double, double) double",
            "(string, string) string",
            "(bytes, bytes) bytes",
            "(list<A>, list<A>) list<A>",
            "(duration, duration) duration",
            "(timestamp, duration) timestamp",
            "(duration, timestamp) timestamp",
        ],
        add,
        Price::Sum,
    ),
    entry(
        "_-_",
        &[
            "(int, int) int",
            "(uint, uint) uint",
            "(double, double) double",
            "(duration, duration) duration",
            "(timestamp, duration) timestamp",
            "(timestamp, timestamp) duration",
        ],
        subtract,
        Price::One,
    ),
    entry("_*_", &["(int, int) int", "(uint, uint) uint", "(double, double) double"], multiply, Price::One),
    entry("_/_", &["(int, int) int", "(uint, uint) uint", "(double, double) double"], divide, Price::One),
    entry("_%_", &["(int, int) int", "(uint, uint) uint"], rest, Price::One),
    entry("@in", &["(A, list<A>) bool", "(A, map<A, B>) bool"], is_in, Price::In),
    entry(
        "size",
        &[
            "(string) int",
            "(bytes) int",
            "(list<A>) int",
            "(map<A, B>) int",
            "string.() int",
            "bytes.() int",
            "list<A>.() int",
            "map<A, B>.() int",
        ],
        size,
        Price::One,
    ),
    entry("type", &["(A) type"], |args| Ok(Value::Type(Text::Borrowed(args[0].type_name()))), Price::One),
    entry("dyn", &["(A) dyn"], |args| Ok(args[0].clone()), Price::Same),
];

fn size<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    match &args[0] {
        value @ (Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_)) => {
            Ok(Value::Int(i64::try_from(value.size()).unwrap_or(i64::MAX)))
        }
        _ => Err(Error::no_overload()),
    }
}

fn order<'a>(args: &[Value<'a>], is: fn(Ordering) -> bool) -> Result<Value<'a>, Error> {
    match args[0].compare(&args[1]) {
        Some(ordering) => Ok(Value::Bool(is(ordering))),
        None if args.iter().any(|arg| matches!(arg, Value::Double(number) if number.is_nan())) => {
            Err(Error::failed("NaN values cannot be ordered"))
        }
        None => Err(Error::no_overload()),
    }
}

fn not<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    match args[0] {
        Value::Bool(value) => Ok(Value::Bool(!value)),
        _ => Err(Error::no_overload()),
    }
}

fn whole<'a>(result: Option<Value<'a>>) -> Result<Value<'a>, Error> {
    result.ok_or_else(|| Error::failed("integer overflow"))
}

fn negate<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    match args[0] {
        Value::Int(number) => whole(number.checked_neg().map(Value::Int)),
        Value::Double(number) => Ok(Value::Double(-number)),
        _ => Err(Error::no_overload()),
    }
}

fn moved(time: jiff::Timestamp, nanos: i64) -> Result<jiff::Timestamp, Error> {
    time.checked_add(jiff::SignedDuration::from_nanos(nanos)).map_err(|_| Error::failed("timestamp overflow"))
}

fn add<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    match (&args[0], &args[1]) {
        (Value::Int(a), Value::Int(b)) => whole(a.checked_add(*b).map(Value::Int)),
        (Value::Uint(a), Value::Uint(b)) => whole(a.checked_add(*b).map(Value::Uint)),
        (Value::Double(a), Value::Double(b)) => Ok(Value::Double(a + b)),
        (Value::String(a), Value::String(b)) => Ok(Value::made([a.as_str(), b.as_str()].concat())),
        (Value::Bytes(a), Value::Bytes(b)) => Ok(Value::Bytes([a.as_ref(), b.as_ref()].concat().into())),
        (Value::List(a), Value::List(b)) => Ok(Value::list(a.joined(b))),
        (Value::Duration(a), Value::Duration(b)) => whole(a.checked_add(*b).map(Value::Duration)),
        (Value::Timestamp(time), Value::Duration(by)) | (Value::Duration(by), Value::Timestamp(time)) => {
            Ok(Value::Timestamp(moved(*time, *by)?))
        }
        _ => Err(Error::no_overload()),
    }
}

fn subtract<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    match (&args[0], &args[1]) {
        (Value::Int(a), Value::Int(b)) => whole(a.checked_sub(*b).map(Value::Int)),
        (Value::Uint(a), Value::Uint(b)) => whole(a.checked_sub(*b).map(Value::Uint)),
        (Value::Double(a), Value::Double(b)) => Ok(Value::Double(a - b)),
        (Value::Duration(a), Value::Duration(b)) => whole(a.checked_sub(*b).map(Value::Duration)),
        (Value::Timestamp(time), Value::Duration(by)) => {
            let by = by.checked_neg().ok_or_else(|| Error::failed("integer overflow"))?;
            Ok(Value::Timestamp(moved(*time, by)?))
        }
        (Value::Timestamp(a), Value::Timestamp(b)) => whole(i64::try_from(a.as_nanosecond() - b.as_nanosecond()).ok().map(Value::Duration)),
        _ => Err(Error::no_overload()),
    }
}

fn multiply<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    match (&args[0], &args[1]) {
        (Value::Int(a), Value::Int(b)) => whole(a.checked_mul(*b).map(Value::Int)),
        (Value::Uint(a), Value::Uint(b)) => whole(a.checked_mul(*b).map(Value::Uint)),
        (Value::Double(a), Value::Double(b)) => Ok(Value::Double(a * b)),
        _ => Err(Error::no_overload()),
    }
}

fn divide<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    match (&args[0], &args[1]) {
        (Value::Int(_), Value::Int(0)) | (Value::Uint(_), Value::Uint(0)) => Err(Error::failed("division by zero")),
        (Value::Int(a), Value::Int(b)) => whole(a.checked_div(*b).map(Value::Int)),
        (Value::Uint(a), Value::Uint(b)) => Ok(Value::Uint(a / b)),
        (Value::Double(a), Value::Double(b)) => Ok(Value::Double(a / b)),
        _ => Err(Error::no_overload()),
    }
}

fn rest<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    match (&args[0], &args[1]) {
        (Value::Int(_), Value::Int(0)) | (Value::Uint(_), Value::Uint(0)) => Err(Error::failed("modulus by zero")),
        (Value::Int(a), Value::Int(b)) => whole(a.checked_rem(*b).map(Value::Int)),
        (Value::Uint(a), Value::Uint(b)) => Ok(Value::Uint(a % b)),
        _ => Err(Error::no_overload()),
    }
}

fn is_in<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    match &args[1] {
        Value::List(list) => Ok(Value::Bool(list.iter().any(|item| item.is_equal(&args[0])))),
        Value::Map(map) => Ok(Value::Bool(map.get(&args[0]).is_some())),
        _ => Err(Error::no_overload()),
    }
}
