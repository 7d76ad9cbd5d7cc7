//! Sets of field paths (KEP-555), as trees. `listed` has them as the JSON that FieldsV1 is. Must not know schemas.

use std::borrow::Cow;
use std::fmt::{self, Write as _};

use serde_json::{Map, Value};

/// One step of a path: `f:NAME`, `k:{"name":"a"}`, `v:"a"`, `i:0`. They sort as these texts do.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Element {
    /// The letter before the colon; 0 where a stored set has something that is none of these.
    pub kind: u8,
    pub text: Cow<'static, str>,
}

impl Element {
    pub fn field(name: impl Into<Cow<'static, str>>) -> Self {
        Self { kind: b'f', text: name.into() }
    }

    pub fn new(kind: u8, text: String) -> Self {
        Self { kind, text: text.into() }
    }

    /// Kind and text of a key of FieldsV1.
    pub fn split(key: &str) -> (u8, &str) {
        match key.as_bytes() {
            [kind @ (b'f' | b'i' | b'k' | b'v'), b':', ..] => (*kind, &key[2..]),
            _ => (0, key),
        }
    }

    pub fn parts(&self) -> (u8, &str) {
        (self.kind, &self.text)
    }

    /// As we write it. None: it is none.
    fn canonical(self) -> Option<Self> {
        match self.kind {
            b'f' => Some(self),
            b'i' => self.text.parse::<i64>().is_ok().then_some(self),
            b'k' | b'v' => Some(Self::new(self.kind, serde_json::from_str::<Value>(&self.text).ok()?.to_string())),
            _ => None,
        }
    }
}

/// `.name`, `[name="nginx",port=80]`, `[="a"]`, `[0]`.
impl fmt::Display for Element {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = &self.text;
        match self.kind {
            b'f' => write!(f, ".{text}"),
            b'v' => write!(f, "[={text}]"),
            b'k' if let Ok(fields) = serde_json::from_str::<Map<String, Value>>(text) => {
                f.write_char('[')?;
                for (at, (name, value)) in fields.iter().enumerate() {
                    write!(f, "{}{name}={value}", if at == 0 { "" } else { "," })?;
                }
                f.write_char(']')
            }
            b'i' | b'k' => write!(f, "[{text}]"),
            _ => f.write_str(text),
        }
    }
}

/// A path that is a member, or that leads to some.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    pub element: Element,
    pub is_member: bool,
    pub below: Set,
}

impl Node {
    fn is_left(&self) -> bool {
        self.is_member || !self.below.is_empty()
    }
}

/// In the order of their elements.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Set(Vec<Node>);

impl Set {
    pub const EMPTY: &'static Self = &Self(Vec::new());

    /// Of nodes in any order; of two with one element the first stays.
    pub fn of(mut nodes: Vec<Node>) -> Self {
        nodes.retain(Node::is_left);
        nodes.sort_by(|a, b| a.element.cmp(&b.element));
        nodes.dedup_by(|a, b| a.element == b.element);
        Self(nodes)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn nodes(&self) -> &[Node] {
        &self.0
    }

    fn place(&self, element: (u8, &str)) -> Result<usize, usize> {
        self.0.binary_search_by(|node| node.element.parts().cmp(&element))
    }

    pub fn get(&self, element: (u8, &str)) -> Option<&Node> {
        self.place(element).ok().map(|at| &self.0[at])
    }

    /// Hangs `below` below an element, which is itself a member or not. Does nothing when neither is to be. Quick where elements come in their order.
    pub fn attach(&mut self, element: Element, below: Self, is_member: bool) {
        let node = Node { element, is_member, below };
        if !node.is_left() {
            return;
        }
        if self.0.last().is_none_or(|last| last.element < node.element) {
            return self.0.push(node);
        }
        match self.place(node.element.parts()) {
            Ok(at) => self.0[at] = node,
            Err(at) => self.0.insert(at, node),
        }
    }

    pub fn union(&mut self, other: Self) {
        if self.is_empty() {
            *self = other;
            return;
        }
        let mut new = Vec::new();
        for theirs in other.0 {
            match self.place(theirs.element.parts()) {
                Ok(at) => {
                    self.0[at].is_member |= theirs.is_member;
                    self.0[at].below.union(theirs.below);
                }
                Err(_) => new.push(theirs),
            }
        }
        if !new.is_empty() {
            self.0.append(&mut new);
            self.0.sort_by(|a, b| a.element.cmp(&b.element));
        }
    }

    pub fn subtract(&mut self, other: &Self) {
        self.0.retain_mut(|ours| {
            let Some(theirs) = other.get(ours.element.parts()) else { return true };
            ours.is_member &= !theirs.is_member;
            ours.below.subtract(&theirs.below);
            ours.is_left()
        });
    }

    pub fn intersection(&self, other: &Self) -> Self {
        let mut common = Self::default();
        for (left, right) in self.0.iter().filter_map(|left| Some((left, other.get(left.element.parts())?))) {
            common.attach(left.element.clone(), left.below.intersection(&right.below), left.is_member && right.is_member);
        }
        common
    }

    /// Takes out a field with all below it: `metadata.labels`.
    pub fn remove(&mut self, path: &str) {
        if self.is_empty() {
            return;
        }
        let (first, rest) = path.split_once('.').unwrap_or((path, ""));
        let Ok(at) = self.place((b'f', first)) else { return };
        if !rest.is_empty() {
            self.0[at].below.remove(rest);
        }
        if rest.is_empty() || !self.0[at].is_left() {
            self.0.remove(at);
        }
    }

    /// What is at the paths or below; `*` is any element.
    pub fn select(self, paths: &[&str]) -> Self {
        let mut selected = Self::default();
        for node in self.0 {
            let steps = paths.iter().map(|path| path.split_once('.').unwrap_or((path, "")));
            let below: Vec<&str> =
                steps.filter(|(first, _)| *first == "*" || node.element.parts() == (b'f', first)).map(|(_, rest)| rest).collect();
            if below.contains(&"") {
                selected.0.push(node);
            } else if !below.is_empty() {
                selected.attach(node.element, node.below.select(&below), false);
            }
        }
        selected
    }

    /// A set that came from a user, its elements written as we write them. None: it is none.
    pub fn canonical(self) -> Option<Self> {
        let node = |node: Node| Some(Node { element: node.element.canonical()?, below: node.below.canonical()?, ..node });
        self.0.into_iter().map(node).collect::<Option<_>>().map(Self::of)
    }

    /// All members as upstream prints paths: `.spec.template.spec.containers[name="nginx"].image`.
    pub fn paths(&self) -> Vec<String> {
        fn walk(set: &Set, prefix: &str, found: &mut Vec<String>) {
            for node in &set.0 {
                let path = format!("{prefix}{}", node.element);
                if node.is_member {
                    found.push(path.clone());
                }
                walk(&node.below, &path, found);
            }
        }
        let mut found = Vec::new();
        walk(self, "", &mut found);
        found
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::listed;
    use super::*;

    fn set(value: Value) -> Set {
        listed::read(&value.to_string()).unwrap()
    }

    #[test]
    fn set_algebra() {
        let check = |a: Value, b: Value, expected_union: Value, expected_difference: Value, expected_intersection: Value| {
            let (a, b) = (set(a), set(b));
            let mut united = a.clone();
            united.union(b.clone());
            assert_eq!(united, set(expected_union));
            let mut rest = a.clone();
            rest.subtract(&b);
            assert_eq!(rest, set(expected_difference));
            assert_eq!(a.intersection(&b), set(expected_intersection));
        };
        check(json!({"f:a": {}}), json!({"f:b": {}}), json!({"f:a": {}, "f:b": {}}), json!({"f:a": {}}), json!({}));
        check(
            json!({"f:a": {".": {}, "f:x": {}}}),
            json!({"f:a": {}}),
            json!({"f:a": {".": {}, "f:x": {}}}),
            json!({"f:a": {"f:x": {}}}),
            json!({"f:a": {}}),
        );
        check(
            json!({"f:a": {"f:x": {}}}),
            json!({"f:a": {}}),
            json!({"f:a": {".": {}, "f:x": {}}}),
            json!({"f:a": {"f:x": {}}}),
            json!({}),
        );
        check(
            json!({"f:a": {"f:x": {}}}),
            json!({"f:a": {"f:x": {}}}),
            json!({"f:a": {"f:x": {}}}),
            json!({}),
            json!({"f:a": {"f:x": {}}}),
        );
    }

    #[test]
    fn fields_are_taken_out_and_picked_by_path() {
        let spec = json!({"f:list": {"k:{\"n\":1}": {".": {}, "f:a": {}, "f:b": {}}}});
        let all = set(json!({"f:metadata": {"f:labels": {".": {}, "f:a": {}}}, "f:spec": spec}));
        let mut rest = all.clone();
        rest.remove("metadata.labels");
        rest.remove("status");
        assert_eq!(rest, set(json!({"f:spec": spec})));
        assert_eq!(all.select(&["spec.list.*.a", "spec.other"]), set(json!({"f:spec": {"f:list": {"k:{\"n\":1}": {"f:a": {}}}}})));
    }

    #[test]
    fn paths_print_as_upstream() {
        let all = set(
            json!({"f:spec": {"f:ports": {"k:{\"port\":80,\"protocol\":\"TCP\"}": {".": {}, "f:name": {}}}, "f:finalizers": {"v:\"a\"": {}}}}),
        );
        assert_eq!(
            all.paths(),
            [".spec.finalizers[=\"a\"]", ".spec.ports[port=80,protocol=\"TCP\"]", ".spec.ports[port=80,protocol=\"TCP\"].name"]
        );
    }

    #[test]
    fn what_users_send_is_checked() {
        let check = |value: Value, expected: Option<Value>| {
            assert_eq!(listed::read(&value.to_string()).and_then(Set::canonical), expected.map(set));
        };
        check(json!({"f:a": {".": {}, "k:{\"b\": 1, \"a\":2}": {}}}), Some(json!({"f:a": {".": {}, "k:{\"a\":2,\"b\":1}": {}}})));
        check(json!({"f:a": {".": {}}}), Some(json!({"f:a": {}})));
        check(json!({"x": {}}), None);
        check(json!({"é": {}}), None);
        check(json!({"f:a": 1}), None);
        check(json!({"i:x": {}}), None);
        check(json!([]), None);
    }
}
