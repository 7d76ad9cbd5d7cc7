//! Finds the type of every part of an expression, what it can cost, and the program that runs it. Errors are upstream's.

mod macros;

use std::sync::Arc;

use crate::ast::{Expr, Item, Kind};
use crate::cost::{self, Argument, Size};
use crate::env::Env;
use crate::error::Fault;
use crate::eval::Run;
use crate::functions::{self, Overload, regexes};
use crate::parser::dotted;
use crate::program::Node;
use crate::trail::{Step, Trail};
use crate::types::{Bounded, MapType, OPAQUE, Type};
use crate::value::{Text, Value};

/// A checked part.
pub struct Typed {
    pub node: Node,
    pub ty: Type,
    pub size: Size,
    /// The most that it can cost.
    pub cost: u64,
    trail: Trail,
}

pub struct Checker<'e> {
    pub env: &'e Env,
    /// Variables of macros, innermost last.
    pub locals: Vec<(String, Bounded, Trail)>,
    /// Whether literals may hold several types: what `format` prints does.
    pub mixed: bool,
    pub faults: Vec<Fault>,
}

/// Constants are computed before the run if that takes no longer than this.
const FOLDING_LIMIT: u64 = 1000;
const NO_ELEMENT: Bounded = Bounded { ty: Type::Unbound, max: 0 };

impl Typed {
    fn new(node: Node, ty: Type, size: Size, cost: u64) -> Self {
        // An element of an empty literal may be used as anything.
        let ty = if matches!(ty, Type::Unbound) { Type::Dyn } else { ty };
        Self { node, ty, size, cost, trail: Trail::Start }
    }

    /// No larger than upstream counts it.
    fn at(mut self, trail: Trail) -> Self {
        self.size.max = self.size.max.min(trail.max());
        Self { trail, ..self }
    }

    fn unknown() -> Self {
        Self::new(Node::Constant(Value::Null, 0), Type::Dyn, Size::UNKNOWN, 0)
    }

    fn constant(value: Value<'static>, ty: Type) -> Self {
        let size = Size::exactly(value.size());
        Self::new(Node::Constant(value, 0), ty, size, 0)
    }

    fn argument(&self) -> Argument<'_> {
        let number = match self.node.constant() {
            Some(Value::Int(number)) => u64::try_from(*number).ok(),
            _ => None,
        };
        Argument { ty: &self.ty, size: self.size, number }
    }

    /// Declared with a largest size, if it has any.
    fn declared(node: Node, value: &Bounded, cost: u64) -> Self {
        let size = if cost::is_scalar(&value.ty) { Size::ONE } else { Size::up_to(value.max) };
        Self::new(node, value.ty.clone(), size, cost)
    }
}

fn is_bool(ty: &Type) -> bool {
    matches!(ty, Type::Bool | Type::Dyn)
}

impl Checker<'_> {
    fn fault(&mut self, at: usize, message: impl Into<String>) -> Typed {
        self.faults.push(Fault::new(at, message));
        Typed::unknown()
    }

    fn mismatch(&mut self, at: usize, name: &str, types: &[&Type], is_method: bool) -> Typed {
        let shown: Vec<String> = types.iter().map(ToString::to_string).collect();
        let signature = match shown.split_first() {
            Some((first, rest)) if is_method => format!("{first}.({})", rest.join(", ")),
            _ => format!("({})", shown.join(", ")),
        };
        self.fault(at, format!("found no matching overload for '{name}' applied to '{signature}'"))
    }

    pub fn expr(&mut self, expr: &Expr) -> Typed {
        match &expr.kind {
            Kind::Literal(value) => Typed::constant(value.clone(), literal_type(value)),
            Kind::Name(name) => self.name(expr.at, name),
            Kind::Select { of, field, optional } => self.select(expr, of, field, *optional),
            Kind::Has { of, field } => self.has(expr.at, of, field),
            Kind::Call { name, target, args } => self.call(expr.at, name, target.as_deref(), args),
            Kind::All(parts) => self.chain(expr.at, parts, "_&&_", Node::All),
            Kind::Any(parts) => self.chain(expr.at, parts, "_||_", Node::Any),
            Kind::List(items) => self.list(items),
            Kind::Map(entries) => self.map(entries),
            Kind::Struct { name, fields } => self.object(expr.at, name, fields),
            Kind::Fold(fold) => self.fold(expr.at, fold),
        }
    }

    fn name(&mut self, at: usize, name: &str) -> Typed {
        if let Some(index) = self.locals.iter().rposition(|(own, ..)| own == name) {
            let (_, value, trail) = &self.locals[index];
            return Typed::declared(Node::Local(index), value, 1).at(trail.clone());
        }
        match self.known(name) {
            Some(found) => found,
            None => self.fault(at, format!("undeclared reference to '{name}' (in container '')")),
        }
    }

    /// A declared variable or the name of a type, both perhaps with dots.
    fn known(&self, name: &str) -> Option<Typed> {
        if let Some((index, declared)) = self.env.find(name) {
            return Some(Typed::declared(Node::Variable(index), declared, 1).at(self.step(&Trail::Start, Step::Inner)));
        }
        let simple = ["bool", "int", "uint", "double", "string", "bytes", "list", "map", "null_type", "type", "optional_type"];
        let times = ["google.protobuf.Duration", "google.protobuf.Timestamp"];
        let found = simple.iter().chain(&times).chain(OPAQUE).find(|known| **known == name)?;
        Some(Typed::constant(Value::Type(Text::Borrowed(found)), Type::Type))
    }

    fn step(&self, from: &Trail, step: Step<'_>) -> Trail {
        from.then(step, self.env.first())
    }

    fn is_local(&self, name: &str) -> bool {
        let first = name.split('.').next().unwrap_or(name);
        self.locals.iter().any(|(own, ..)| own == first)
    }

    fn select(&mut self, whole: &Expr, of: &Expr, field: &str, optional: bool) -> Typed {
        if !optional && let Some(name) = dotted(whole).filter(|name| !self.is_local(name)) {
            if let Some(found) = self.known(&name) {
                return found;
            }
            // `variables.x`: the object itself is no variable.
            if dotted(of).is_some_and(|prefix| self.env.find(&prefix).is_none() && self.env.has_below(&prefix)) {
                return self.fault(whole.at, format!("undefined field '{field}'"));
            }
        }
        let of = self.expr(of);
        let (ty, was_optional) = match &of.ty {
            Type::Optional(inner) => (inner.as_ref().clone(), true),
            other => (other.clone(), false),
        };
        let Some(found) = self.field(whole.at, &ty, field) else { return Typed::unknown() };
        let cost = of.cost.saturating_add(u64::from(optional || matches!(of.ty, Type::Map(_) | Type::Object(_))));
        let trail = if optional { Trail::Start } else { self.step(&of.trail, Step::Field(field)) };
        let node = Node::Select { of: Box::new(of.node), field: field.into(), optional };
        let mut typed = Typed::declared(node, &found, cost).at(trail);
        if optional || was_optional {
            typed.ty = Type::optional(typed.ty);
        }
        typed
    }

    fn field(&mut self, at: usize, ty: &Type, field: &str) -> Option<Bounded> {
        match ty {
            Type::Dyn | Type::Unbound => Some(Bounded::unlimited(Type::Dyn)),
            Type::Map(map) => Some(map.value.clone()),
            Type::Object(object) => {
                let found = object.field(field).map(|field| field.value.clone());
                if found.is_none() {
                    self.fault(at, format!("undefined field '{field}'"));
                }
                found
            }
            other => {
                self.fault(at, format!("type '{other}' does not support field selection"));
                None
            }
        }
    }

    fn has(&mut self, at: usize, of: &Expr, field: &str) -> Typed {
        if let Some(name) = dotted(of).filter(|name| !self.is_local(name) && self.env.find(name).is_none() && self.env.has_below(name)) {
            let is_there = self.env.find(&format!("{name}.{field}")).is_some();
            return if is_there {
                Typed::constant(Value::Bool(true), Type::Bool)
            } else {
                self.fault(at, format!("undefined field '{field}'"))
            };
        }
        let of = self.expr(of);
        let inner = match &of.ty {
            Type::Optional(inner) => inner.as_ref().clone(),
            other => other.clone(),
        };
        self.field(at, &inner, field);
        Typed::new(Node::Has { of: Box::new(of.node), field: field.into() }, Type::Bool, Size::ONE, of.cost)
    }

    fn chain(&mut self, at: usize, parts: &[Expr], name: &str, node: fn(Vec<Node>) -> Node) -> Typed {
        let parts: Vec<Typed> = parts.iter().map(|part| self.expr(part)).collect();
        if let Some(wrong) = parts.iter().position(|part| !is_bool(&part.ty)) {
            let (left, right) = if wrong == 0 { (0, 1) } else { (wrong - 1, wrong) };
            return self.mismatch(at, name, &[&parts[left].ty, &parts[right].ty], false);
        }
        let cost = parts.iter().fold(0_u64, |sum, part| sum.saturating_add(part.cost));
        Typed::new(node(parts.into_iter().map(|part| part.node).collect()), Type::Bool, Size::ONE, cost)
    }

    fn call(&mut self, at: usize, name: &str, target: Option<&Expr>, args: &[Expr]) -> Typed {
        // `ip.isCanonical(x)` is a function with a dot in its name.
        if let Some(prefix) = target.and_then(dotted).filter(|prefix| !self.is_local(prefix)) {
            let full = format!("{prefix}.{name}");
            if !functions::named(&full).is_empty() {
                let args: Vec<Typed> = args.iter().map(|arg| self.expr(arg)).collect();
                return self.function(at, &full, args, false);
            }
        }
        let outer = self.mixed;
        self.mixed |= name == "format";
        let args: Vec<Typed> = target.into_iter().chain(args).map(|arg| self.expr(arg)).collect();
        self.mixed = outer;
        match name {
            "_?_:_" => self.condition(at, args),
            "_[_]" | "_[?_]" => self.index(at, name, args),
            _ => self.function(at, name, args, target.is_some()),
        }
    }

    fn condition(&mut self, at: usize, args: Vec<Typed>) -> Typed {
        let Ok([test, yes, no]) = <[Typed; 3]>::try_from(args) else { return Typed::unknown() };
        let mut params = [None, None, None];
        if !is_bool(&test.ty) || !(yes.ty.takes(&no.ty, &mut params) || no.ty.takes(&yes.ty, &mut params)) {
            return self.mismatch(at, "_?_:_", &[&test.ty, &yes.ty, &no.ty], false);
        }
        Typed {
            ty: yes.ty.join(&no.ty),
            size: yes.size.or(no.size),
            cost: test.cost.saturating_add(yes.cost.max(no.cost)),
            node: Node::If(Box::new([test.node, yes.node, no.node])),
            trail: Trail::Start,
        }
    }

    fn index(&mut self, at: usize, name: &str, args: Vec<Typed>) -> Typed {
        let Ok([of, index]) = <[Typed; 2]>::try_from(args) else { return Typed::unknown() };
        let (inner, was_optional) = match &of.ty {
            Type::Optional(inner) => (inner.as_ref().clone(), true),
            other => (other.clone(), false),
        };
        let mut params = [None, None, None];
        let found = match &inner {
            Type::Dyn | Type::Unbound => Some(Bounded::unlimited(Type::Dyn)),
            Type::List(list) if matches!(index.ty, Type::Int | Type::Dyn) => Some(list.items.clone()),
            Type::Map(map) if map.key.ty.takes(&index.ty, &mut params) => Some(map.value.clone()),
            _ => None,
        };
        let Some(found) = found else { return self.mismatch(at, name, &[&of.ty, &index.ty], false) };
        let optional = name == "_[?_]";
        let cost = of.cost.saturating_add(index.cost).saturating_add(1);
        let trail = if optional || was_optional { Trail::Start } else { self.step(&of.trail, Step::Inner) };
        let node = Node::Index { of: Box::new(of.node), index: Box::new(index.node), optional };
        let mut typed = Typed::declared(node, &found, cost).at(trail);
        if optional || was_optional {
            typed.ty = Type::optional(typed.ty);
        }
        typed
    }

    fn function(&mut self, at: usize, name: &str, mut args: Vec<Typed>, is_method: bool) -> Typed {
        let all = functions::named(name);
        if all.is_empty() || self.env.hides(name) {
            return self.fault(at, format!("undeclared reference to '{name}' (in container '')"));
        }
        let mut choices: Vec<&'static Overload> = Vec::new();
        let mut result: Option<Type> = None;
        for overload in all.iter().filter(|overload| overload.is_method == is_method && overload.args.len() == args.len()) {
            let mut params = [args.is_empty().then_some(Type::Unbound), None, None];
            if overload.args.iter().zip(&args).all(|(wanted, arg)| wanted.takes(&arg.ty, &mut params)) {
                let own = overload.result.filled(&params);
                result = Some(result.map_or(own.clone(), |known| known.join(&own)));
                choices.push(overload);
            }
        }
        let Some(ty) = result else {
            let types: Vec<&Type> = args.iter().map(|arg| &arg.ty).collect();
            return self.mismatch(at, name, &types, is_method);
        };
        // Where one piece of code serves all, a run need not choose.
        if choices.iter().all(|overload| std::ptr::eq(overload.entry, choices[0].entry)) {
            choices.truncate(1);
        }
        if regexes::takes_pattern(name) && !self.pattern(at, name, &mut args) {
            return Typed::unknown();
        }
        let arguments: Vec<Argument<'_>> = args.iter().map(Typed::argument).collect();
        let estimates = choices.iter().map(|overload| overload.entry.price.estimate(&arguments, &ty));
        let (price, size) = estimates.reduce(|a, b| (a.0.max(b.0), a.1.or(b.1))).unwrap_or((1, Size::UNKNOWN));
        let cost = args.iter().fold(price, |sum, arg| sum.saturating_add(arg.cost));
        let node = Node::Call { choices, args: args.into_iter().map(|arg| arg.node).collect() };
        Typed::new(self.folded(at, name, node), ty, size, cost)
    }

    /// A pattern in the source is compiled here, once.
    fn pattern(&mut self, at: usize, name: &str, args: &mut [Typed]) -> bool {
        let Some(Value::String(text)) = args.get(1).and_then(|arg| arg.node.constant()) else { return true };
        match regexes::compile(text.as_str()) {
            Ok(regex) => {
                args[1].node = Node::Constant(Value::Pattern(Arc::new(regex)), 0);
                true
            }
            Err(error) => {
                self.fault(at, format!("invalid {name} argument: {error}"));
                false
            }
        }
    }

    /// Calls of constants are computed now. Conversions cost nothing then, as upstream has it; others what they would.
    fn folded(&mut self, at: usize, name: &str, node: Node) -> Node {
        let Node::Call { args, .. } = &node else { return node };
        if args.is_empty() || name == "lists.range" || args.iter().any(|arg| arg.constant().is_none()) {
            return node;
        }
        let scope: &[Value<'_>] = &[];
        let mut run = Run { scope: &scope, locals: Vec::new(), cost: 0, limit: FOLDING_LIMIT };
        let conversion = matches!(name, "int" | "uint" | "double" | "string" | "bytes" | "bool" | "duration" | "timestamp");
        match run.eval(&node).map(owned) {
            Ok(Some(value)) => Node::Constant(value, if conversion { 0 } else { run.cost }),
            Err(error) if matches!(name, "duration" | "timestamp") => {
                self.fault(at, format!("invalid {name} argument: {error}"));
                node
            }
            _ => node,
        }
    }

    fn list(&mut self, items: &[Item]) -> Typed {
        let mut element: Option<Bounded> = None;
        let (mut cost, mut nodes) = (cost::LIST, Vec::new());
        for item in items {
            let typed = self.expr(&item.value);
            let ty = self.unwrapped(item, &typed.ty);
            let max = typed.size.max;
            element = Some(match element {
                None => Bounded { ty, max },
                Some(known) => Bounded { ty: self.alike(item.value.at, known.ty, ty), max: known.max.max(max) },
            });
            cost = cost.saturating_add(typed.cost);
            nodes.push((typed.node, item.optional));
        }
        let size = Size::exactly(items.len() as u64);
        Typed::new(constant_list(nodes), Type::list(element.unwrap_or(NO_ELEMENT)), size, cost)
    }

    /// The type of what an optional item adds.
    fn unwrapped(&mut self, item: &Item, ty: &Type) -> Type {
        match ty {
            Type::Optional(inner) if item.optional => inner.as_ref().clone(),
            Type::Dyn => Type::Dyn,
            other if item.optional => {
                self.fault(item.value.at, format!("expected type 'optional_type({other})' but found '{other}'"));
                Type::Dyn
            }
            other => other.clone(),
        }
    }

    /// Literals hold one type.
    fn alike(&mut self, at: usize, known: Type, next: Type) -> Type {
        if known.takes(&next, &mut [None, None, None]) {
            return known.join(&next);
        }
        if self.mixed {
            return Type::Dyn;
        }
        self.fault(at, format!("expected type '{known}' but found '{next}'"));
        known
    }

    fn map(&mut self, entries: &[crate::ast::Entry]) -> Typed {
        let (mut key_type, mut value_type): (Option<Type>, Option<Bounded>) = (None, None);
        let (mut cost, mut nodes) = (cost::MAP, Vec::new());
        for entry in entries {
            let (key, value) = (self.expr(&entry.key), self.expr(&entry.value));
            key_type = Some(match key_type {
                None => key.ty,
                Some(known) => self.alike(entry.key.at, known, key.ty),
            });
            let ty = match &value.ty {
                Type::Optional(inner) if entry.optional => inner.as_ref().clone(),
                other => other.clone(),
            };
            let max = value.size.max;
            value_type = Some(match value_type {
                None => Bounded { ty, max },
                Some(known) => Bounded { ty: self.alike(entry.value.at, known.ty, ty), max: known.max.max(max) },
            });
            cost = cost.saturating_add(key.cost).saturating_add(value.cost);
            nodes.push((key.node, value.node, entry.optional));
        }
        let ty =
            Type::Map(Arc::new(MapType { key: key_type.map_or(NO_ELEMENT, Bounded::unlimited), value: value_type.unwrap_or(NO_ELEMENT) }));
        Typed::new(constant_map(nodes), ty, Size::exactly(entries.len() as u64), cost)
    }

    fn object(&mut self, at: usize, name: &str, fields: &[(String, Item)]) -> Typed {
        let Some(ty) = self.env.constructed(name) else {
            return self.fault(at, format!("undeclared reference to '{name}' (in container '')"));
        };
        let (mut cost, mut nodes) = (cost::OBJECT, Vec::new());
        for (field, item) in fields {
            let typed = self.expr(&item.value);
            self.unwrapped(item, &typed.ty);
            if let Type::Object(object) = &ty
                && !object.fields.is_empty()
                && !object.fields.contains_key(field)
            {
                self.fault(item.value.at, format!("undefined field '{field}'"));
            }
            cost = cost.saturating_add(typed.cost);
            nodes.push((field.as_str().into(), typed.node, item.optional));
        }
        Typed::new(Node::Struct(nodes), ty, Size::exactly(fields.len() as u64), cost)
    }
}

fn literal_type(value: &Value<'_>) -> Type {
    match value {
        Value::Null => Type::Null,
        Value::Bool(_) => Type::Bool,
        Value::Int(_) => Type::Int,
        Value::Uint(_) => Type::Uint,
        Value::Double(_) => Type::Double,
        Value::String(_) => Type::String,
        Value::Bytes(_) => Type::Bytes,
        _ => Type::Dyn,
    }
}

/// A constant owns all that it holds.
fn owned(value: Value<'_>) -> Option<Value<'static>> {
    Some(match value {
        Value::Null => Value::Null,
        Value::Bool(value) => Value::Bool(value),
        Value::Int(number) => Value::Int(number),
        Value::Uint(number) => Value::Uint(number),
        Value::Double(number) => Value::Double(number),
        Value::String(text) => Value::made(text.as_str()),
        Value::Bytes(bytes) => Value::Bytes(bytes),
        Value::Duration(nanos) => Value::Duration(nanos),
        Value::Timestamp(time) => Value::Timestamp(time),
        Value::Opaque(value) => Value::Opaque(value),
        _ => return None,
    })
}

fn constant_list(nodes: Vec<(Node, bool)>) -> Node {
    let constants = nodes.iter().map(|(node, optional)| node.constant().filter(|_| !optional).cloned()).collect::<Option<Vec<_>>>();
    constants.map_or_else(|| Node::List(nodes), |items| Node::Constant(Value::list(items), 0))
}

fn constant_map(nodes: Vec<(Node, Node, bool)>) -> Node {
    let entry = |(key, value, optional): &(Node, Node, bool)| {
        let key = key.constant().filter(|_| !optional)?.key()?;
        Some((key, value.constant()?.clone()))
    };
    let entries = nodes.iter().map(entry).collect::<Option<std::collections::BTreeMap<_, _>>>();
    // Double keys are an error of the run.
    match entries.filter(|entries| entries.len() == nodes.len()) {
        Some(entries) => Node::Constant(Value::map(entries), 0),
        None => Node::Map(nodes),
    }
}
