//! Runs a template over an object.

use std::borrow::Cow;

use serde_json::Value;

use super::{Command, Failed, Node, Operand, Pipe, SourcePosition, Template, What, functions};
use crate::output::go;

/// `None` is what a map does not have.
pub type Val<'a> = Option<Cow<'a, Value>>;

pub fn template(template: &Template, object: &Value) -> Result<String, Failed> {
    let dot = Some(Cow::Borrowed(object));
    let mut run = Run { template, variables: vec![("$".into(), dot.clone())], out: String::new(), depth: 0 };
    match run.list(&template.body, &dot) {
        Ok(_) => Ok(run.out),
        Err(error) => Err(Failed { printed: run.out, error }),
    }
}

enum Flow {
    On,
    Break,
    Continue,
}

struct Run<'t, 'a> {
    template: &'t Template,
    variables: Vec<(String, Val<'a>)>,
    out: String,
    depth: usize,
}

/// Lists of nodes within each other from which no further template is called: some call each other without end.
const DEPTH: usize = 1000;

impl<'a> Run<'_, 'a> {
    fn error(&self, place: &SourcePosition, error: &str) -> String {
        let text: String = place.text.chars().take(20).collect();
        let dots = if place.text.chars().count() > 20 { "..." } else { "" };
        format!("template: {}: executing \"output\" at <{text}{dots}>: {error}", self.template.position(place.at))
    }

    fn list(&mut self, nodes: &[Node], dot: &Val<'a>) -> Result<Flow, String> {
        let scope = self.variables.len();
        self.depth += 1;
        let mut flow = Flow::On;
        for node in nodes {
            flow = self.node(node, dot)?;
            if !matches!(flow, Flow::On) {
                break;
            }
        }
        self.depth -= 1;
        self.variables.truncate(scope);
        Ok(flow)
    }

    fn node(&mut self, node: &Node, dot: &Val<'a>) -> Result<Flow, String> {
        match node {
            Node::Text(text) => self.out.push_str(text),
            Node::Print(pipe) => {
                let value = self.pipe(pipe, dot)?;
                if pipe.variables.is_empty() {
                    self.out.push_str(&functions::shown(&value));
                }
            }
            Node::If { pipe, then, otherwise } | Node::With { pipe, then, otherwise } => {
                let scope = self.variables.len();
                let value = self.pipe(pipe, dot)?;
                let inner = if matches!(node, Node::With { .. }) { &value } else { dot };
                let flow = if functions::is_true(&value) { self.list(then, inner) } else { self.list(otherwise, dot) };
                self.variables.truncate(scope);
                return flow;
            }
            Node::Range { pipe, body, otherwise } => return self.range(pipe, body, otherwise, dot),
            Node::Call { name, pipe, place } => self.call(name, pipe.as_ref(), place, dot)?,
            Node::Break => return Ok(Flow::Break),
            Node::Continue => return Ok(Flow::Continue),
        }
        Ok(Flow::On)
    }

    fn call(&mut self, name: &str, pipe: Option<&Pipe>, place: &SourcePosition, dot: &Val<'a>) -> Result<(), String> {
        let template = self.template;
        let Some(body) = template.defined.get(name) else {
            return Err(self.error(place, &format!("template {} not defined", go::quote(name))));
        };
        let dot = pipe.map(|pipe| self.pipe(pipe, dot)).transpose()?.flatten();
        if self.depth >= DEPTH {
            return Err(self.error(place, "exceeded maximum template depth"));
        }
        let outer = std::mem::replace(&mut self.variables, vec![("$".into(), dot.clone())]);
        self.list(body, &dot)?;
        self.variables = outer;
        Ok(())
    }

    fn range(&mut self, pipe: &Pipe, body: &[Node], otherwise: &[Node], dot: &Val<'a>) -> Result<Flow, String> {
        let scope = self.variables.len();
        let value = self.commands(pipe, dot)?;
        let items = match items(value) {
            Ok(items) => items,
            Err(value) => {
                let place = pipe.commands.last().map_or(SourcePosition { at: 0, text: String::new() }, |command| command.place.clone());
                return Err(self.error(&place, &format!("range can't iterate over {value}")));
            }
        };
        if items.is_empty() {
            return self.list(otherwise, dot);
        }
        for (key, item) in items {
            let item = Some(item);
            // One variable is the element, two are its place and itself.
            let values = if pipe.variables.len() > 1 { vec![Some(Cow::Owned(key)), item.clone()] } else { vec![item.clone()] };
            for (name, value) in pipe.variables.iter().zip(values) {
                self.set(name, value, pipe.assigns);
            }
            let flow = self.list(body, &item)?;
            self.variables.truncate(scope);
            if matches!(flow, Flow::Break) {
                break;
            }
        }
        Ok(Flow::On)
    }

    fn set(&mut self, name: &str, value: Val<'a>, assigns: bool) {
        match self.variables.iter_mut().rev().find(|(known, _)| known == name).filter(|_| assigns) {
            Some(variable) => variable.1 = value,
            None => self.variables.push((name.to_owned(), value)),
        }
    }

    fn pipe(&mut self, pipe: &Pipe, dot: &Val<'a>) -> Result<Val<'a>, String> {
        let value = self.commands(pipe, dot)?;
        for name in &pipe.variables {
            self.set(name, value.clone(), pipe.assigns);
        }
        Ok(value)
    }

    fn commands(&mut self, pipe: &Pipe, dot: &Val<'a>) -> Result<Val<'a>, String> {
        let mut last = None;
        for command in &pipe.commands {
            let value = self.command(command, last, dot)?;
            last = Some(value.filter(|value| !value.is_null()));
        }
        Ok(last.flatten())
    }

    fn command(&mut self, command: &Command, last: Option<Val<'a>>, dot: &Val<'a>) -> Result<Val<'a>, String> {
        let Some((first, rest)) = command.operands.split_first() else { return Ok(None) };
        let What::Function(name) = &first.what else {
            if let What::Nil = first.what {
                return Err(self.error(&first.place, "nil is not a command"));
            }
            if !rest.is_empty() || last.is_some() {
                return Err(self.error(&first.place, &format!("can't give argument to non-function {}", first.place.text)));
            }
            return self.operand(first, dot);
        };
        if matches!(name.as_str(), "and" | "or") {
            // The first that decides is the value, and what follows is not looked at.
            let mut value = None;
            for operand in rest {
                value = self.operand(operand, dot)?;
                if functions::is_true(&value) == (name == "or") {
                    return Ok(value);
                }
            }
            return Ok(last.unwrap_or(value));
        }
        let mut arguments = Vec::new();
        for operand in rest {
            arguments.push(self.operand(operand, dot)?);
        }
        arguments.extend(last);
        let value =
            functions::call(name, arguments).map_err(|error| self.error(&command.place, &format!("error calling {name}: {error}")))?;
        self.fields(value, first)
    }

    fn operand(&mut self, operand: &Operand, dot: &Val<'a>) -> Result<Val<'a>, String> {
        let value = match &operand.what {
            What::Dot => dot.clone(),
            What::Nil => None,
            What::Constant(value) => Some(Cow::Owned(value.clone())),
            What::Variable(name) => self.variables.iter().rev().find(|(known, _)| known == name).and_then(|(_, value)| value.clone()),
            What::Pipe(pipe) => self.commands(pipe, dot)?,
            What::Function(name) => {
                functions::call(name, Vec::new()).map_err(|error| self.error(&operand.place, &format!("error calling {name}: {error}")))?
            }
        };
        self.fields(value, operand)
    }

    fn fields(&self, mut value: Val<'a>, operand: &Operand) -> Result<Val<'a>, String> {
        for name in &operand.fields {
            let found = match value {
                None if self.template.is_strict => {
                    return Err(self.error(&operand.place, &format!("nil data; no entry for key {}", go::quote(name))));
                }
                None => None,
                Some(Cow::Borrowed(Value::Object(fields))) => fields.get(name).map(Cow::Borrowed),
                Some(Cow::Owned(Value::Object(mut fields))) => fields.remove(name).map(Cow::Owned),
                Some(other) if other.is_null() => {
                    return Err(self.error(&operand.place, &format!("nil pointer evaluating interface {{}}.{name}")));
                }
                Some(_) => return Err(self.error(&operand.place, &format!("can't evaluate field {name} in type interface {{}}"))),
            };
            if found.is_none() && self.template.is_strict {
                return Err(self.error(&operand.place, &format!("map has no entry for key {}", go::quote(name))));
            }
            value = found;
        }
        Ok(value)
    }
}

/// Ranges over higher numbers are refused: all that a range goes over is in memory at once.
const COUNTED: i64 = 1_000_000;

/// What a range goes over, with places or keys; the text of what it cannot go over.
fn items(value: Val<'_>) -> Result<Vec<(Value, Cow<'_, Value>)>, String> {
    let numbered = |(at, item)| (Value::from(at), item);
    Ok(match value {
        None => Vec::new(),
        Some(Cow::Borrowed(Value::Array(items))) => items.iter().map(Cow::Borrowed).enumerate().map(numbered).collect(),
        Some(Cow::Borrowed(Value::Object(fields))) => {
            fields.iter().map(|(key, field)| (key.clone().into(), Cow::Borrowed(field))).collect()
        }
        Some(value) => match value.into_owned() {
            Value::Array(items) => items.into_iter().map(Cow::Owned).enumerate().map(numbered).collect(),
            Value::Object(fields) => fields.into_iter().map(|(key, field)| (key.into(), Cow::Owned(field))).collect(),
            Value::Number(number) if number.as_i64().is_some_and(|count| count <= COUNTED) => {
                (0..number.as_i64().unwrap_or_default()).map(|at| (at.into(), Cow::Owned(at.into()))).collect()
            }
            other => return Err(go::value(&other)),
        },
    })
}
