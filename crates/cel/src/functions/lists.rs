//! Functions of lists: Kubernetes' own, those of the lists extension, and lists as sets.

use std::cmp::Ordering;

use super::{Entry, entry, int, place};
use crate::cost::Price;
use crate::error::Error;
use crate::value::{List, Value};

pub const ALL: &[Entry] = &[
    entry("includes", &["dyn.(dyn) bool"], includes, Price::Traverse),
    entry("isSorted", &["list<A>.() bool"], is_sorted, Price::Traverse),
    entry("sum", &["list<int>.() int"], |args| sum(args, Value::Int(0)), Price::Traverse),
    entry("sum", &["list<uint>.() uint"], |args| sum(args, Value::Uint(0)), Price::Traverse),
    entry("sum", &["list<double>.() double"], |args| sum(args, Value::Double(0.0)), Price::Traverse),
    entry("sum", &["list<duration>.() duration"], |args| sum(args, Value::Duration(0)), Price::Traverse),
    entry("min", &["list<A>.() A"], |args| extreme(args, "min", Ordering::Less), Price::Traverse),
    entry("max", &["list<A>.() A"], |args| extreme(args, "max", Ordering::Greater), Price::Traverse),
    entry("indexOf", &["list<A>.(A) int"], index_of, Price::Traverse),
    entry("lastIndexOf", &["list<A>.(A) int"], last_index_of, Price::Traverse),
    entry("slice", &["list<A>.(int, int) list<A>"], slice, Price::Copy),
    entry("flatten", &["list<list<A>>.() list<A>", "list<dyn>.(int) list<dyn>"], flatten, Price::Copy),
    entry("reverse", &["list<A>.() list<A>"], reverse, Price::Copy),
    entry("distinct", &["list<A>.() list<A>"], distinct, Price::Square),
    entry("sort", &["list<A>.() list<A>"], sort, Price::Square),
    entry("lists.range", &["(int) list<int>"], range, Price::Range),
    entry("sets.contains", &["(list<A>, list<A>) bool"], |args| sets(args, contains), Price::Sets(1)),
    entry("sets.equivalent", &["(list<A>, list<A>) bool"], |args| sets(args, |a, b| contains(a, b) && contains(b, a)), Price::Sets(2)),
    entry("sets.intersects", &["(list<A>, list<A>) bool"], |args| sets(args, intersects), Price::Sets(1)),
];

pub fn list<'v, 'a>(args: &'v [Value<'a>]) -> Result<&'v List<'a>, Error> {
    match &args[0] {
        Value::List(list) => Ok(list),
        _ => Err(Error::no_overload()),
    }
}

fn compare(a: &Value<'_>, b: &Value<'_>) -> Result<Ordering, Error> {
    a.compare(b).ok_or_else(Error::no_overload)
}

fn is_sorted<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let items: Vec<Value<'a>> = list(args)?.iter().collect();
    for pair in items.windows(2) {
        if compare(&pair[0], &pair[1])?.is_gt() {
            return Ok(Value::Bool(false));
        }
    }
    Ok(Value::Bool(true))
}

fn sum<'a>(args: &[Value<'a>], zero: Value<'a>) -> Result<Value<'a>, Error> {
    let overflow = || Error::failed("integer overflow");
    let mut total: Option<Value<'a>> = None;
    for item in list(args)?.iter() {
        total = Some(match (total, item) {
            (None, item) => item,
            (Some(Value::Int(a)), Value::Int(b)) => Value::Int(a.checked_add(b).ok_or_else(overflow)?),
            (Some(Value::Uint(a)), Value::Uint(b)) => Value::Uint(a.checked_add(b).ok_or_else(overflow)?),
            (Some(Value::Duration(a)), Value::Duration(b)) => Value::Duration(a.checked_add(b).ok_or_else(overflow)?),
            (Some(Value::Double(a)), Value::Double(b)) => Value::Double(a + b),
            _ => return Err(Error::no_overload()),
        });
    }
    Ok(total.unwrap_or(zero))
}

fn extreme<'a>(args: &[Value<'a>], name: &str, wanted: Ordering) -> Result<Value<'a>, Error> {
    let mut found: Option<Value<'a>> = None;
    for item in list(args)?.iter() {
        found = match found {
            Some(best) if compare(&item, &best)? != wanted => Some(best),
            _ => Some(item),
        };
    }
    found.ok_or_else(|| Error::failed(format!("{name} called on empty list")))
}

fn place_of(found: Option<usize>) -> Value<'static> {
    Value::Int(found.and_then(|index| i64::try_from(index).ok()).unwrap_or(-1))
}

fn index_of<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    Ok(place_of(list(args)?.iter().position(|item| item.is_equal(&args[1]))))
}

fn last_index_of<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let items: Vec<Value<'a>> = list(args)?.iter().collect();
    Ok(place_of(items.iter().rposition(|item| item.is_equal(&args[1]))))
}

fn slice<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (list, start, end) = (list(args)?, int(args, 1)?, int(args, 2)?);
    if start < 0 || end < 0 {
        return Err(Error::failed(format!("cannot slice({start}, {end}), negative indexes not supported")));
    }
    if start > end {
        return Err(Error::failed(format!("cannot slice({start}, {end}), start index must be less than or equal to end index")));
    }
    if place(end)? > list.len() {
        return Err(Error::failed(format!("cannot slice({start}, {end}), list is length {}", list.len())));
    }
    Ok(Value::list((place(start)?..place(end)?).filter_map(|index| list.get(index)).collect()))
}

fn flatten<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let mut levels = if args.len() > 1 { int(args, 1)? } else { 1 };
    if levels < 0 {
        return Err(Error::failed("level must be non-negative"));
    }
    let mut items: Vec<Value<'a>> = list(args)?.iter().collect();
    while levels > 0 && items.iter().any(|item| matches!(item, Value::List(_))) {
        let inner = |item: Value<'a>| match item {
            Value::List(list) => list.iter().collect(),
            other => vec![other],
        };
        items = items.into_iter().flat_map(inner).collect();
        levels -= 1;
    }
    Ok(Value::list(items))
}

fn reverse<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let mut items: Vec<Value<'a>> = list(args)?.iter().collect();
    items.reverse();
    Ok(Value::list(items))
}

fn distinct<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let mut found: Vec<Value<'a>> = Vec::new();
    for item in list(args)?.iter() {
        if !found.iter().any(|known| known.is_equal(&item)) {
            found.push(item);
        }
    }
    Ok(Value::list(found))
}

fn sort<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    sorted(list(args)?.iter().map(|item| (item.clone(), item)).collect())
}

/// The second of each pair, in the order of the first ones.
pub fn sorted<'a>(mut pairs: Vec<(Value<'a>, Value<'a>)>) -> Result<Value<'a>, Error> {
    if let Some((first, _)) = pairs.first() {
        let kind = first.type_name();
        if pairs.iter().any(|(key, _)| key.type_name() != kind) {
            return Err(Error::failed("list elements must have the same type"));
        }
        // Each of them: one NaN leaves no order, and sorting panics.
        pairs.iter().try_for_each(|(key, _)| compare(key, key).map(drop)).map_err(|_| Error::failed("list elements must be comparable"))?;
    }
    pairs.sort_by(|(a, _), (b, _)| a.compare(b).unwrap_or(Ordering::Equal));
    Ok(Value::list(pairs.into_iter().map(|(_, item)| item).collect()))
}

/// More would only fill the memory.
const LONGEST_RANGE: i64 = 1_000_000;

fn range<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let end = int(args, 0)?;
    if end > LONGEST_RANGE {
        return Err(Error::OverBudget);
    }
    Ok(Value::list((0..end).map(Value::Int).collect()))
}

fn sets<'a>(args: &[Value<'a>], test: fn(&[Value<'a>], &[Value<'a>]) -> bool) -> Result<Value<'a>, Error> {
    let items = |value: &Value<'a>| match value {
        Value::List(list) => Ok(list.iter().collect::<Vec<_>>()),
        _ => Err(Error::no_overload()),
    };
    Ok(Value::Bool(test(&items(&args[0])?, &items(&args[1])?)))
}

fn contains(all: &[Value<'_>], some: &[Value<'_>]) -> bool {
    some.iter().all(|wanted| all.iter().any(|item| item.is_equal(wanted)))
}

fn intersects(a: &[Value<'_>], b: &[Value<'_>]) -> bool {
    a.iter().any(|item| b.iter().any(|other| other.is_equal(item)))
}

/// A single value counts as a list of one.
fn includes<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    Ok(Value::Bool(match &args[0] {
        Value::List(list) => list.iter().any(|item| item.is_equal(&args[1])),
        single => single.is_equal(&args[1]),
    }))
}
