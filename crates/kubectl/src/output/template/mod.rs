//! Go's text/template for objects: the language whole, with its functions and kubectl's own `base64decode` and `exists`.

mod execute;
mod functions;
mod lex;
mod parse;
mod printf;
pub mod raw;

use std::collections::BTreeMap;

use serde_json::Value;

#[derive(Clone, Debug)]
pub struct Template {
    pub text: String,
    body: Vec<Node>,
    /// By name, as `{{define "name"}}` makes them.
    defined: BTreeMap<String, Vec<Node>>,
    /// Whether a key that a map does not have is an error.
    pub is_strict: bool,
}

#[derive(Clone, Debug)]
enum Node {
    Text(String),
    Print(Pipe),
    If { pipe: Pipe, then: Vec<Node>, otherwise: Vec<Node> },
    With { pipe: Pipe, then: Vec<Node>, otherwise: Vec<Node> },
    Range { pipe: Pipe, body: Vec<Node>, otherwise: Vec<Node> },
    Call { name: String, pipe: Option<Pipe>, place: SourcePosition },
    Break,
    Continue,
}

/// Commands of which each gets the result of the one before as its last argument.
#[derive(Clone, Debug, Default)]
struct Pipe {
    variables: Vec<String>,
    /// `=` instead of `:=`.
    assigns: bool,
    commands: Vec<Command>,
}

#[derive(Clone, Debug)]
struct Command {
    operands: Vec<Operand>,
    place: SourcePosition,
}

#[derive(Clone, Debug)]
struct Operand {
    what: What,
    /// The names behind it, as in `$x.metadata.name`.
    fields: Vec<String>,
    place: SourcePosition,
}

#[derive(Clone, Debug)]
enum What {
    Dot,
    Nil,
    Constant(Value),
    Variable(String),
    Function(String),
    Pipe(Pipe),
}

/// Where something stands in the template, for messages.
#[derive(Clone, Debug)]
struct SourcePosition {
    at: usize,
    text: String,
}

/// What a template printed before it failed, and why it did.
#[derive(Debug)]
pub struct Failed {
    pub printed: String,
    pub error: String,
}

impl Template {
    pub fn parse(text: &str) -> Result<Self, String> {
        parse::template(text)
    }

    pub fn print(&self, object: &Value) -> Result<String, Failed> {
        execute::template(self, object)
    }

    /// `output:1:11`: line and column.
    fn position(&self, at: usize) -> String {
        let before = &self.text[..at.min(self.text.len())];
        let column = before.rfind('\n').map_or(at, |newline| at - newline - 1);
        format!("output:{}:{column}", before.matches('\n').count() + 1)
    }
}

#[cfg(test)]
mod tests;
