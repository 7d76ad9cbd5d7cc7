//! Regular expressions. One that stands in the source is compiled with it; others each time, at the price that upstream takes.

use std::borrow::Cow;

use regex::Regex;

use super::{Entry, entry, int, text};
use crate::cost::Price;
use crate::error::Error;
use crate::value::Value;

pub const ALL: &[Entry] = &[
    entry("matches", &["string.(string) bool"], matches, Price::Regex),
    entry("matches", &["(string, string) bool"], matches, Price::GlobalRegex),
    entry("find", &["string.(string) string"], find, Price::Regex),
    entry("findAll", &["string.(string) list<string>", "string.(string, int) list<string>"], find_all, Price::Regex),
];

/// Which functions take a pattern as their second argument.
pub fn takes_pattern(name: &str) -> bool {
    ALL.iter().any(|entry| entry.name == name)
}

pub fn compile(pattern: &str) -> Result<Regex, Error> {
    crate::pattern::compile(pattern).map_err(|cause| Error::failed(format!("error parsing regexp: {cause}: `{pattern}`")))
}

fn pattern<'v>(args: &'v [Value<'_>]) -> Result<Cow<'v, Regex>, Error> {
    match &args[1] {
        Value::Pattern(regex) => Ok(Cow::Borrowed(regex)),
        _ => compile(text(args, 1)?).map(Cow::Owned),
    }
}

fn matches<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    Ok(Value::Bool(pattern(args)?.is_match(text(args, 0)?)))
}

fn find<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let regex = pattern(args)?;
    Ok(Value::made(regex.find(text(args, 0)?).map_or("", |found| found.as_str())))
}

fn find_all<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let limit = if args.len() > 2 { int(args, 2)? } else { -1 };
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let regex = pattern(args)?;
    let found = regex.find_iter(text(args, 0)?).take(limit);
    Ok(Value::list(found.map(|found| Value::made(found.as_str())).collect()))
}
