//! Runs a program within a budget. Must not go deeper than the program does: its depth is limited when it is parsed.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::ast::FoldKind;
use crate::cost;
use crate::error::Error;
use crate::functions::lists::sorted;
use crate::program::{FoldNode, Node};
use crate::value::{Key, Text, Value};

/// Where variables come from, by their place in the declaration. Asked each time one is read: it may compute them when they are needed.
pub trait Scope<'a> {
    fn variable(&self, index: usize) -> Result<Value<'a>>;
}

impl<'a, const N: usize> Scope<'a> for [Value<'a>; N] {
    fn variable(&self, index: usize) -> Result<Value<'a>> {
        self.as_slice().variable(index)
    }
}

impl<'a> Scope<'a> for &[Value<'a>] {
    fn variable(&self, index: usize) -> Result<Value<'a>> {
        self.get(index).cloned().ok_or_else(|| Error::failed("no such attribute"))
    }
}

pub struct Run<'s, 'a> {
    pub scope: &'s dyn Scope<'a>,
    pub locals: Vec<Value<'a>>,
    pub cost: u64,
    pub limit: u64,
}

type Result<T> = std::result::Result<T, Error>;

impl<'a> Run<'_, 'a> {
    fn pay(&mut self, cost: u64) -> Result<()> {
        self.cost = self.cost.saturating_add(cost);
        if self.cost > self.limit { Err(Error::OverBudget) } else { Ok(()) }
    }

    pub fn eval(&mut self, node: &'a Node) -> Result<Value<'a>> {
        match node {
            Node::Constant(value, cost) => {
                self.pay(*cost)?;
                Ok(value.clone())
            }
            Node::Variable(index) => {
                self.pay(1)?;
                self.scope.variable(*index)
            }
            Node::Local(index) => {
                self.pay(1)?;
                self.locals.get(*index).cloned().ok_or_else(|| Error::failed("no such attribute"))
            }
            Node::Select { of, field, optional } => {
                let value = self.eval(of)?;
                self.pay(if of.is_path() { 1 } else { 2 })?;
                select(value, field, *optional)
            }
            Node::Has { of, field } => match self.eval(of)? {
                Value::Map(map) => Ok(Value::Bool(map.field(field).is_some())),
                Value::Optional(value) => {
                    let inner = value.as_deref().and_then(|value| value.field(field));
                    Ok(Value::Bool(inner.is_some()))
                }
                _ => Ok(Value::Bool(false)),
            },
            Node::Index { of, index, optional } => {
                let value = self.eval(of)?;
                let key = self.eval_bare(index)?;
                self.pay(if of.is_path() { 1 } else { 2 })?;
                at(value, &key, *optional)
            }
            Node::Call { choices, args } => self.call(choices, args),
            Node::All(parts) => self.chain(parts, false),
            Node::Any(parts) => self.chain(parts, true),
            Node::If(parts) => match self.eval(&parts[0])? {
                Value::Bool(true) => self.eval_bare(&parts[1]),
                Value::Bool(false) => self.eval_bare(&parts[2]),
                _ => Err(Error::no_overload()),
            },
            Node::List(items) => self.list(items),
            Node::Map(entries) => self.map(entries),
            Node::Struct(fields) => self.fields(fields),
            Node::Fold(fold) => self.fold(fold),
        }
    }

    /// The variable at the start of a path is free where upstream takes the path as part of something else.
    fn eval_bare(&mut self, node: &'a Node) -> Result<Value<'a>> {
        let value = self.eval(node)?;
        if node.is_path() {
            self.cost -= 1;
        }
        Ok(value)
    }

    fn call(&mut self, choices: &'a [&'static crate::functions::Overload], args: &'a [Node]) -> Result<Value<'a>> {
        // No allocation for the calls that nearly all are.
        let (one, two, more);
        let values: &[Value<'a>] = match args {
            [a] => {
                one = [self.eval(a)?];
                &one
            }
            [a, b] => {
                let first = self.eval(a)?;
                // What would stand in for a missing value may fail when it is not needed.
                let is_decided = matches!(first, Value::Optional(Some(_))) && matches!(choices[0].entry.name, "or" | "orValue");
                two = [first, if is_decided { Value::Optional(None) } else { self.eval(b)? }];
                &two
            }
            args => {
                more = args.iter().map(|arg| self.eval(arg)).collect::<Result<Vec<_>>>()?;
                &more
            }
        };
        let overload = match choices {
            [only] => only,
            choices => choices.iter().find(|overload| overload.fits(values)).ok_or_else(Error::no_overload)?,
        };
        // Being among constants is looked up, not searched.
        let is_free = matches!(overload.entry.price, cost::Price::In) && args[1].constant().is_some();
        if !is_free {
            self.pay(overload.entry.price.of(values))?;
        }
        (overload.entry.run)(values)
    }

    /// The first part that decides does so, whatever else fails.
    fn chain(&mut self, parts: &'a [Node], decides: bool) -> Result<Value<'a>> {
        let mut failed = None;
        for part in parts {
            match self.eval(part) {
                Ok(Value::Bool(value)) if value == decides => return Ok(Value::Bool(value)),
                Ok(Value::Bool(_)) => {}
                Ok(_) => failed = failed.or(Some(Error::no_overload())),
                Err(error @ Error::Failed(_)) => failed = failed.or(Some(error)),
                Err(stop) => return Err(stop),
            }
        }
        failed.map_or(Ok(Value::Bool(!decides)), Err)
    }

    /// `None`: an optional value that is not there, and is left out.
    fn item(&mut self, node: &'a Node, optional: bool) -> Result<Option<Value<'a>>> {
        match self.eval(node)? {
            Value::Optional(value) if optional => Ok(value.map(|value| value.as_ref().clone())),
            _ if optional => Err(Error::no_overload()),
            value => Ok(Some(value)),
        }
    }

    fn list(&mut self, items: &'a [(Node, bool)]) -> Result<Value<'a>> {
        self.pay(cost::LIST)?;
        let mut values = Vec::with_capacity(items.len());
        for (node, optional) in items {
            values.extend(self.item(node, *optional)?);
        }
        Ok(Value::list(values))
    }

    fn map(&mut self, entries: &'a [(Node, Node, bool)]) -> Result<Value<'a>> {
        self.pay(cost::MAP)?;
        let mut map = BTreeMap::new();
        for (key, value, optional) in entries {
            let key = self.eval(key)?;
            let Some(value) = self.item(value, *optional)? else { continue };
            insert(&mut map, &key, value)?;
        }
        Ok(Value::map(map))
    }

    fn fields(&mut self, fields: &'a [(Box<str>, Node, bool)]) -> Result<Value<'a>> {
        self.pay(cost::OBJECT)?;
        let mut map = BTreeMap::new();
        for (name, node, optional) in fields {
            if let Some(value) = self.item(node, *optional)? {
                map.insert(Key::Text(Text::Borrowed(name)), value);
            }
        }
        Ok(Value::map(map))
    }

    fn fold(&mut self, fold: &'a FoldNode) -> Result<Value<'a>> {
        let range = self.eval(&fold.range)?;
        if matches!(fold.kind, FoldKind::OptMap | FoldKind::OptFlatMap) {
            return self.over_optional(fold, range);
        }
        if fold.kind == FoldKind::Bind {
            return self.with(range, &fold.body);
        }
        let items = items_of(range, fold.pairs)?;
        let depth = self.locals.len();
        let result = self.over_items(fold, items);
        self.locals.truncate(depth);
        // The result is read from a variable of its own.
        self.pay(1)?;
        result
    }

    fn over_optional(&mut self, fold: &'a FoldNode, range: Value<'a>) -> Result<Value<'a>> {
        let Value::Optional(value) = range else { return Err(Error::no_overload()) };
        let Some(value) = value else { return Ok(Value::Optional(None)) };
        let result = self.with(value.as_ref().clone(), &fold.body)?;
        Ok(if fold.kind == FoldKind::OptMap { Value::some(result) } else { result })
    }

    /// With one more variable.
    fn with(&mut self, value: Value<'a>, body: &'a Node) -> Result<Value<'a>> {
        self.locals.push(value);
        let result = self.eval(body);
        self.locals.pop();
        result
    }

    /// One turn: the variables are set, the filter asked. `None`: it does not pass.
    fn turn(&mut self, fold: &'a FoldNode, item: (Option<Value<'a>>, Value<'a>)) -> Result<Option<Value<'a>>> {
        let depth = self.locals.len();
        self.locals.extend(item.0);
        self.locals.push(item.1);
        let passes = match &fold.filter {
            None => true,
            Some(filter) => truth(self.eval(filter)?)?,
        };
        let value = if passes { Some(self.eval(&fold.body)?) } else { None };
        self.locals.truncate(depth);
        Ok(value)
    }

    /// Each turn costs what upstream's expansion of the macro does: reading, testing and extending the result so far.
    fn over_items(&mut self, fold: &'a FoldNode, items: Vec<(Option<Value<'a>>, Value<'a>)>) -> Result<Value<'a>> {
        let depth = self.locals.len();
        let (mut list, mut map, mut pairs) = (Vec::new(), BTreeMap::new(), Vec::new());
        let (mut found, mut failed, last) = (0_u64, None, items.len().saturating_sub(1));
        for (index, item) in items.into_iter().enumerate() {
            self.locals.truncate(depth);
            match fold.kind {
                FoldKind::All | FoldKind::Exists => {
                    let decides = fold.kind == FoldKind::Exists;
                    let test = if decides { 3 } else { 2 };
                    self.pay(test + 1)?;
                    match self.turn(fold, item) {
                        Ok(Some(Value::Bool(value))) if value == decides => {
                            // Whether to go on is asked once more.
                            self.pay(if index < last { test } else { 0 })?;
                            return Ok(Value::Bool(value));
                        }
                        Ok(Some(Value::Bool(_))) => {}
                        Ok(_) => failed = failed.or(Some(Error::no_overload())),
                        Err(error @ Error::Failed(_)) => failed = failed.or(Some(error)),
                        Err(stop) => return Err(stop),
                    }
                }
                FoldKind::ExistsOne => {
                    if self.turn(fold, item)?.map(truth).transpose()? == Some(true) {
                        self.pay(2)?;
                        found += 1;
                    }
                }
                FoldKind::Filter => {
                    let value = item.1.clone();
                    if self.turn(fold, item)?.map(truth).transpose()? == Some(true) {
                        self.pay(cost::LIST + 3)?;
                        list.push(value);
                    }
                }
                FoldKind::List => {
                    if let Some(value) = self.turn(fold, item)? {
                        self.pay(cost::LIST + 2)?;
                        list.push(value);
                    }
                }
                FoldKind::Map => {
                    let key = item.0.clone().unwrap_or(Value::Null);
                    if let Some(value) = self.turn(fold, item)? {
                        self.pay(3)?;
                        insert(&mut map, &key, value)?;
                    }
                }
                FoldKind::Entries => {
                    let Some(value) = self.turn(fold, item)? else { continue };
                    self.pay(2)?;
                    let Value::Map(entries) = value else { return Err(Error::no_overload()) };
                    for (key, value) in entries.entries() {
                        insert(&mut map, &key, value)?;
                    }
                }
                FoldKind::Sort => {
                    let value = item.1.clone();
                    if let Some(key) = self.turn(fold, item)? {
                        self.pay(cost::LIST + 2)?;
                        pairs.push((key, value));
                    }
                }
                FoldKind::OptMap | FoldKind::OptFlatMap | FoldKind::Bind => return Err(Error::no_overload()),
            }
        }
        if let Some(error) = failed {
            return Err(error);
        }
        Ok(match fold.kind {
            FoldKind::All => Value::Bool(true),
            FoldKind::Exists => Value::Bool(false),
            FoldKind::ExistsOne => {
                self.pay(1)?;
                Value::Bool(found == 1)
            }
            FoldKind::Map | FoldKind::Entries => Value::map(map),
            FoldKind::Sort => sorted(pairs)?,
            _ => Value::list(list),
        })
    }
}

fn truth(value: Value<'_>) -> Result<bool> {
    match value {
        Value::Bool(value) => Ok(value),
        _ => Err(Error::no_overload()),
    }
}

fn insert<'a>(map: &mut BTreeMap<Key<'a>, Value<'a>>, key: &Value<'a>, value: Value<'a>) -> Result<()> {
    let place = key.key().ok_or_else(|| Error::failed("unsupported key type"))?;
    match map.insert(place, value) {
        None => Ok(()),
        Some(_) => Err(Error::failed(format!("insert failed: key {} already exists", shown(key)))),
    }
}

fn shown(key: &Value<'_>) -> String {
    crate::functions::convert::print(key).unwrap_or_default()
}

/// What a macro goes over: with one variable the items of a list or the keys of a map, with two each with its place.
fn items_of<'a>(range: Value<'a>, pairs: bool) -> Result<Vec<(Option<Value<'a>>, Value<'a>)>> {
    Ok(match range {
        Value::List(list) => {
            let place = |index: usize| pairs.then(|| Value::Int(i64::try_from(index).unwrap_or(i64::MAX)));
            list.iter().enumerate().map(|(index, item)| (place(index), item)).collect()
        }
        Value::Map(map) if pairs => map.entries().into_iter().map(|(key, value)| (Some(key), value)).collect(),
        Value::Map(map) => map.entries().into_iter().map(|(key, _)| (None, key)).collect(),
        _ => return Err(Error::no_overload()),
    })
}

fn select<'a>(value: Value<'a>, field: &str, optional: bool) -> Result<Value<'a>> {
    // What is behind an optional value is optional too.
    if let Value::Optional(inner) = &value {
        return Ok(Value::Optional(inner.as_deref().and_then(|value| value.field(field)).map(Arc::new)));
    }
    let found = value.field(field);
    match found {
        found if optional => Ok(Value::Optional(found.map(Arc::new))),
        Some(found) => Ok(found),
        None => Err(Error::no_key(field)),
    }
}

fn at<'a>(value: Value<'a>, key: &Value<'a>, optional: bool) -> Result<Value<'a>> {
    let (value, optional) = match value {
        Value::Optional(None) => return Ok(Value::Optional(None)),
        Value::Optional(Some(inner)) => (inner.as_ref().clone(), true),
        other => (other, optional),
    };
    let found = match &value {
        Value::List(list) => {
            let index = match key {
                Value::Int(index) => usize::try_from(*index).ok(),
                Value::Uint(index) => usize::try_from(*index).ok(),
                Value::Double(index) if index.fract() == 0.0 && *index >= 0.0 => Some(*index as usize),
                Value::Double(_) => None,
                _ => return Err(Error::no_overload()),
            };
            index.and_then(|index| list.get(index))
        }
        Value::Map(map) => map.get(key),
        _ => return Err(Error::no_overload()),
    };
    match (found, &value) {
        (found, _) if optional => Ok(Value::Optional(found.map(Arc::new))),
        (Some(found), _) => Ok(found),
        (None, Value::List(_)) => Err(Error::failed(format!("index out of bounds: {}", shown(key)))),
        (None, _) => Err(Error::no_key(&shown(key))),
    }
}
