//! Builds JSON values from parser events: keys, aliases and merge keys, within limits on depth and alias expansion.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use serde_json::{Map, Value};

use crate::events::{Event, Kind};
use crate::scalar::Scalar;
use crate::{Dialect, Error, Problem};

/// Values are cloned, encoded and dropped recursively.
pub const MAX_DEPTH: usize = 500;
/// The memory that copies for anchors and aliases may take in one stream.
const MAX_COPIED_BYTES: usize = 64 << 20;
/// The size of a B-tree node, the least that a non-empty map allocates.
const MAP_BYTES: usize = 640;

#[derive(Debug, Default)]
pub struct Document {
    pub value: Value,
    pub line: usize,
    /// Keys that appear more than once. `value` has the last occurrence.
    pub duplicates: Vec<Error>,
    pub sources: Vec<Source>,
}

impl Document {
    /// The value, unless a key is duplicated.
    pub fn strict(self) -> Result<Value, Error> {
        self.duplicates.into_iter().next().map_or(Ok(self.value), Err)
    }
}

/// How a scalar value was written.
#[derive(Debug)]
pub struct Source {
    /// A JSON pointer into the document.
    pub pointer: String,
    pub text: String,
    pub is_plain: bool,
    /// Byte offsets in the input, if known.
    pub span: Option<Range<usize>>,
}

#[derive(Clone)]
struct Node {
    value: Value,
    /// Estimated memory.
    bytes: usize,
    depth: usize,
}

#[derive(Default)]
enum Next {
    #[default]
    Key,
    Value(String),
    Merge,
}

/// A collection that has not ended yet.
struct Open {
    node: Node,
    anchor: Option<String>,
    line: usize,
    pointer: String,
    next: Next,
    /// Overriding a key from `<<` does not count as a duplicate.
    merged: BTreeSet<String>,
}

struct Composer {
    dialect: Dialect,
    document: Document,
    open: Vec<Open>,
    anchors: HashMap<String, Node>,
    copied_bytes: usize,
}

pub fn compose(events: &mut dyn Iterator<Item = Result<Event, Error>>, dialect: Dialect, limit: usize) -> Result<Vec<Document>, Error> {
    let mut composer = Composer { dialect, document: Document::default(), open: Vec::new(), anchors: HashMap::new(), copied_bytes: 0 };
    let mut documents = Vec::new();
    for event in events {
        let Event { kind, anchor, line, span } = event?;
        let result = match kind {
            Kind::Other => continue,
            Kind::Document if documents.len() == limit => break,
            Kind::Document => {
                composer.anchors.clear();
                continue;
            }
            Kind::Scalar(scalar) => composer.scalar(scalar, span, anchor, line),
            Kind::Alias(name) => composer.alias(&name, line),
            Kind::Sequence => composer.start(Value::Array(Vec::new()), anchor, line),
            Kind::Mapping => composer.start(Value::Object(Map::new()), anchor, line),
            Kind::End => composer.open.pop().map_or(Ok(()), |open| composer.add(open.node, open.anchor, open.line)),
        };
        result.map_err(|problem| problem.at(line))?;
        if composer.open.is_empty() {
            documents.push(std::mem::take(&mut composer.document));
        }
    }
    Ok(documents)
}

impl Composer {
    /// The position of the next value.
    fn pointer(&self) -> String {
        let Some(parent) = self.open.last().filter(|_| self.dialect == Dialect::Kustomize) else { return String::new() };
        match (&parent.node.value, &parent.next) {
            (Value::Array(items), _) => format!("{}/{}", parent.pointer, items.len()),
            (_, Next::Value(key)) => format!("{}/{}", parent.pointer, key.replace('~', "~0").replace('/', "~1")),
            _ => format!("{}/<<", parent.pointer),
        }
    }

    fn start(&mut self, value: Value, anchor: Option<String>, line: usize) -> Result<(), Problem> {
        if self.open.len() >= MAX_DEPTH {
            return Err(Problem::TooDeep);
        }
        let node = Node { bytes: if value.is_object() { MAP_BYTES } else { size_of::<Value>() }, value, depth: 1 };
        self.open.push(Open { node, anchor, line, pointer: self.pointer(), next: Next::Key, merged: BTreeSet::new() });
        Ok(())
    }

    fn scalar(&mut self, scalar: Scalar, span: Option<Range<usize>>, anchor: Option<String>, line: usize) -> Result<(), Problem> {
        let bytes = size_of::<Value>() + scalar.text.len();
        let value = match self.open.last_mut().filter(|open| open.node.value.is_object() && matches!(open.next, Next::Key)) {
            Some(mapping) if scalar.is_merge_key() => {
                mapping.next = Next::Merge;
                return Ok(());
            }
            Some(_) => scalar.key(self.dialect)?,
            None => {
                if self.dialect == Dialect::Kustomize {
                    let source = Source { pointer: self.pointer(), text: scalar.text.clone(), is_plain: scalar.is_plain, span };
                    self.document.sources.push(source);
                }
                scalar.value(self.dialect)?
            }
        };
        self.add(Node { value, bytes, depth: 0 }, anchor, line)
    }

    fn alias(&mut self, name: &str, line: usize) -> Result<(), Problem> {
        let node = self.anchors.get(name).ok_or(Problem::UnknownAnchor)?;
        if self.open.len() + node.depth > MAX_DEPTH {
            return Err(Problem::TooDeep);
        }
        let node = copy(node, &mut self.copied_bytes)?;
        self.add(node, None, line)
    }

    /// Puts a complete node into its parent.
    fn add(&mut self, node: Node, anchor: Option<String>, line: usize) -> Result<(), Problem> {
        if let Some(anchor) = anchor {
            self.anchors.insert(anchor, copy(&node, &mut self.copied_bytes)?);
        }
        let Some(parent) = self.open.last_mut() else {
            (self.document.value, self.document.line) = (node.value, line);
            return Ok(());
        };
        parent.node.bytes += node.bytes;
        parent.node.depth = parent.node.depth.max(node.depth + 1);
        match (&mut parent.node.value, std::mem::take(&mut parent.next)) {
            (Value::Array(items), _) => items.push(node.value),
            (Value::Object(fields), Next::Value(key)) => {
                if fields.contains_key(&key) && !parent.merged.remove(&key) {
                    self.document.duplicates.push(Problem::DuplicateKey(key.clone()).at(line));
                }
                fields.insert(key, node.value);
            }
            (Value::Object(fields), Next::Merge) => {
                // Nested merges move the same entries once for each level.
                charge(node.bytes, &mut self.copied_bytes)?;
                for (key, value) in merged(node.value)? {
                    // Contrary to the specification, kubectl lets `<<` override the keys above it.
                    if self.dialect == Dialect::Object || !fields.contains_key(&key) {
                        parent.merged.insert(key.clone());
                        fields.insert(key, value);
                    }
                }
            }
            _ => parent.next = Next::Value(key(node.value)?),
        }
        Ok(())
    }
}

fn charge(bytes: usize, total: &mut usize) -> Result<(), Problem> {
    *total += bytes;
    if *total > MAX_COPIED_BYTES { Err(Problem::ExcessiveAliasing) } else { Ok(()) }
}

fn copy(node: &Node, total: &mut usize) -> Result<Node, Problem> {
    charge(node.bytes, total).map(|()| node.clone())
}

fn key(value: Value) -> Result<String, Problem> {
    match value {
        Value::String(text) => Ok(text),
        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
        _ => Err(Problem::InvalidKey),
    }
}

/// The entries that `<<` adds. In a sequence, earlier mappings take precedence.
fn merged(value: Value) -> Result<Map<String, Value>, Problem> {
    let mappings = if let Value::Array(items) = value { items } else { vec![value] };
    let mut all = Map::new();
    for mapping in mappings.into_iter().rev() {
        let Value::Object(fields) = mapping else { return Err(Problem::InvalidMerge) };
        all.extend(fields);
    }
    Ok(all)
}
