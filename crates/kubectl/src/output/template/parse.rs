//! Reads Go's templates.

use std::collections::BTreeMap;

use serde_json::Value;

use super::lex::{self, Mistake, Piece, Word};
use super::{Command, Node, Operand, Pipe, SourcePosition, Template, What, functions};
use crate::output::go;

pub fn template(text: &str) -> Result<Template, String> {
    let mut template = Template { text: text.to_owned(), body: Vec::new(), defined: BTreeMap::new(), is_strict: false };
    let parsed = lex::pieces(text).and_then(|pieces| {
        let mut parser = Parser {
            pieces: pieces.into_iter(),
            end: text.len(),
            variables: vec!["$".into()],
            defined: BTreeMap::new(),
            loops: 0,
            depth: 0,
        };
        let (body, end) = parser.list()?;
        match end {
            Stop::Text => Ok((body, parser.defined)),
            Stop::End(at) => Err((at, "unexpected {{end}}".into())),
            Stop::Else(at, _) => Err((at, "unexpected {{else}}".into())),
        }
    });
    match parsed {
        Ok((body, defined)) => {
            (template.body, template.defined) = (body, defined);
            Ok(template)
        }
        Err((at, error)) => Err(format!("template: output:{}: {error}", text[..at].matches('\n').count() + 1)),
    }
}

/// What ended a list of nodes. Behind `else` there may be another `if` or `with`.
enum Stop<'a> {
    Text,
    End(usize),
    Else(usize, Vec<Word<'a>>),
}

struct Parser<'a> {
    pieces: std::vec::IntoIter<Piece<'a>>,
    end: usize,
    variables: Vec<String>,
    defined: BTreeMap<String, Vec<Node>>,
    loops: usize,
    depth: usize,
}

/// What is nested deeper than this is nobody's template.
const DEPTH: usize = 500;

impl<'a> Parser<'a> {
    fn enter(&mut self, at: usize) -> Result<(), Mistake> {
        self.depth += 1;
        if self.depth > DEPTH { Err((at, "max expression depth exceeded".into())) } else { Ok(()) }
    }

    fn list(&mut self) -> Result<(Vec<Node>, Stop<'a>), Mistake> {
        self.enter(self.end)?;
        let found = self.nodes();
        self.depth -= 1;
        found
    }

    fn nodes(&mut self) -> Result<(Vec<Node>, Stop<'a>), Mistake> {
        let mut nodes = Vec::new();
        while let Some(piece) = self.pieces.next() {
            let (inside, at) = match piece {
                Piece::Text(text) => {
                    nodes.push(Node::Text(text.to_owned()));
                    continue;
                }
                Piece::Action { inside, at } => (inside, at),
            };
            let words = lex::words(inside, at)?;
            let first = words.first().ok_or((at, "missing value for command".to_owned()))?;
            match first.text {
                "end" if words.len() > 1 => return Err((words[1].at, format!("unexpected {:?} in end", words[1].text))),
                "end" => return Ok((nodes, Stop::End(at))),
                "else" => return Ok((nodes, Stop::Else(at, words[1..].to_vec()))),
                "if" | "with" | "range" => nodes.push(self.block(first.text, &words[1..], at)?),
                "break" | "continue" if words.len() == 1 => {
                    if self.loops == 0 {
                        return Err((at, format!("{{{{{}}}}} outside {{{{range}}}}", first.text)));
                    }
                    nodes.push(if first.text == "break" { Node::Break } else { Node::Continue });
                }
                "template" | "define" | "block" => nodes.extend(self.named(&words, at, inside)?),
                _ => nodes.push(Node::Print(self.pipe(&words, at, "command")?)),
            }
        }
        Ok((nodes, Stop::Text))
    }

    /// `if`, `with` and `range` up to their `end`.
    fn block(&mut self, kind: &str, words: &[Word<'a>], at: usize) -> Result<Node, Mistake> {
        let scope = self.variables.len();
        let pipe = self.pipe(words, at, kind)?;
        self.loops += usize::from(kind == "range");
        let (then, end) = self.list()?;
        self.loops -= usize::from(kind == "range");
        let otherwise = match end {
            Stop::End(_) => Vec::new(),
            Stop::Else(at, words) => match words.split_first() {
                Some((next, words)) if next.text == kind && kind != "range" => {
                    self.enter(at)?;
                    let next = self.block(kind, words, at)?;
                    self.depth -= 1;
                    vec![next]
                }
                Some((next, _)) => return Err((at, format!("unexpected {:?} in else", next.text))),
                None => match self.list()? {
                    (nodes, Stop::End(_)) => nodes,
                    (_, Stop::Else(at, _)) => return Err((at, "expected end; found {{else}}".into())),
                    (_, Stop::Text) => return Err((self.end, "unexpected EOF".into())),
                },
            },
            Stop::Text => return Err((self.end, "unexpected EOF".into())),
        };
        self.variables.truncate(scope);
        Ok(match kind {
            "if" => Node::If { pipe, then, otherwise },
            "with" => Node::With { pipe, then, otherwise },
            _ => Node::Range { pipe, body: then, otherwise },
        })
    }

    /// `template`, `define` and `block`.
    fn named(&mut self, words: &[Word<'a>], at: usize, inside: &str) -> Result<Option<Node>, Mistake> {
        let kind = words[0].text;
        let name = words.get(1).and_then(|word| unquoted(word.text)).ok_or((at, format!("unexpected token in {kind} clause")))?;
        if let Some(word) = words.get(2).filter(|_| kind == "define") {
            return Err((word.at, format!("unexpected {:?} in define clause", word.text)));
        }
        let pipe = if words.len() > 2 { Some(self.pipe(&words[2..], at, kind)?) } else { None };
        if kind != "template" {
            let outer = std::mem::replace(&mut self.variables, vec!["$".into()]);
            let (body, Stop::End(_)) = self.list()? else { return Err((self.end, "unexpected EOF".into())) };
            self.variables = outer;
            self.defined.insert(name.clone(), body);
        }
        let place = SourcePosition { at: words[1].at, text: format!("{{{{{}}}}}", inside.trim()) };
        Ok((kind != "define").then_some(Node::Call { name, pipe, place }))
    }

    fn pipe(&mut self, words: &[Word<'a>], at: usize, context: &str) -> Result<Pipe, Mistake> {
        let mut pipe = Pipe::default();
        let sign = words.iter().take(4).position(|word| matches!(word.text, ":=" | "="));
        let mut words = words;
        if let Some(sign) = sign.filter(|_| words[0].text.starts_with('$')) {
            pipe.assigns = words[sign].text == "=";
            pipe.variables = words[..sign].iter().filter(|word| word.text != ",").map(|word| word.text.to_owned()).collect();
            words = &words[sign + 1..];
        }
        pipe.commands = self.commands(&mut words, at, context)?;
        if let Some(word) = words.first() {
            return Err((word.at, format!("unexpected {:?} in {context}", word.text)));
        }
        if pipe.assigns {
            pipe.variables.iter().try_for_each(|name| self.known(name, at))?;
        } else {
            self.variables.extend(pipe.variables.iter().cloned());
        }
        Ok(pipe)
    }

    fn known(&self, name: &str, at: usize) -> Result<(), Mistake> {
        let is_known = self.variables.iter().any(|known| known == name);
        if is_known { Ok(()) } else { Err((at, format!("undefined variable {}", go::quote(name)))) }
    }

    /// Up to the end or a closing bracket, which is left.
    fn commands(&mut self, words: &mut &[Word<'a>], at: usize, context: &str) -> Result<Vec<Command>, Mistake> {
        let mut commands = Vec::new();
        loop {
            let mut operands: Vec<Operand> = Vec::new();
            while let Some(word) = words.first().filter(|word| !matches!(word.text, "|" | ")")) {
                if !word.follows_space && !operands.is_empty() && !word.text.starts_with('(') {
                    return Err((word.at, format!("unexpected {:?} in operand", word.text)));
                }
                operands.push(self.operand(words)?);
            }
            let Some(first) = operands.first() else { return Err((at, format!("missing value for {context}"))) };
            let text: Vec<&str> = operands.iter().map(|operand| operand.place.text.as_str()).collect();
            commands.push(Command { place: SourcePosition { at: first.place.at, text: text.join(" ") }, operands });
            match words.first() {
                Some(word) if word.text == "|" => *words = &words[1..],
                _ => return Ok(commands),
            }
        }
    }

    fn operand(&mut self, words: &mut &[Word<'a>]) -> Result<Operand, Mistake> {
        let word = words[0];
        *words = &words[1..];
        let mut place = SourcePosition { at: word.at, text: word.text.to_owned() };
        let mut fields = Vec::new();
        let what = match word.text {
            "." => What::Dot,
            "nil" => What::Nil,
            "true" | "false" => What::Constant(Value::Bool(word.text == "true")),
            "(" => {
                self.enter(word.at)?;
                let commands = self.commands(words, word.at, "parenthesized pipeline")?;
                self.depth -= 1;
                if words.first().is_none_or(|word| word.text != ")") {
                    return Err((word.at, "unclosed left paren".into()));
                }
                *words = &words[1..];
                place.text = format!("({})", commands.iter().map(|command| command.place.text.as_str()).collect::<Vec<_>>().join(" | "));
                What::Pipe(Pipe { commands, ..Pipe::default() })
            }
            text if text.starts_with('$') => {
                self.known(text, word.at)?;
                What::Variable(text.to_owned())
            }
            text if text.starts_with(['"', '`']) => {
                let text = unquoted(text).ok_or_else(|| (word.at, format!("invalid syntax: {text}")))?;
                What::Constant(text.into())
            }
            text if text.starts_with('.') && !text[1..].starts_with(|c: char| c.is_ascii_digit()) => {
                fields.push(text[1..].to_owned());
                What::Dot
            }
            text if text.starts_with(|c: char| c.is_alphabetic() || c == '_') => {
                if !functions::is_known(text) {
                    return Err((word.at, format!("function {} not defined", go::quote(text))));
                }
                What::Function(text.to_owned())
            }
            text => What::Constant(number(text).ok_or_else(|| (word.at, format!("bad number syntax: {}", go::quote(text))))?),
        };
        let mut is_first = true;
        while let Some(next) = words.first().filter(|word| !word.follows_space && word.text.starts_with('.') && word.text.len() > 1) {
            fields.push(next.text[1..].to_owned());
            place.text += next.text;
            if std::mem::take(&mut is_first) {
                place.at = next.at;
            }
            *words = &words[1..];
        }
        Ok(Operand { what, fields, place })
    }
}

fn unquoted(text: &str) -> Option<String> {
    let inside = text.get(1..text.len().checked_sub(1)?)?;
    if text.starts_with('`') { Some(inside.to_owned()) } else { go::unescape(inside).filter(|_| text.starts_with('"')) }
}

/// A number, or a character, which is its code.
fn number(text: &str) -> Option<Value> {
    if text.starts_with('\'') {
        let inside = go::unescape(text.get(1..text.len().checked_sub(1)?)?)?;
        return inside.chars().next().map(|c| u32::from(c).into());
    }
    let digits = text.replace('_', "");
    let hexadecimal = digits.strip_prefix("0x").and_then(|digits| i64::from_str_radix(digits, 16).ok());
    // A number that is too large would become null.
    let float = || digits.parse::<f64>().ok().filter(|number| number.is_finite());
    hexadecimal.or_else(|| digits.parse().ok()).map(Value::from).or_else(|| float().map(Value::from))
}
