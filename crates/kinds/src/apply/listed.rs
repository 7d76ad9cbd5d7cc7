//! Sets of fields as objects list them: the JSON that FieldsV1 is. A node with nothing below is a member; one with fields below is a member if it also
//! holds `.`. A write changes few fields of large sets, so these stay text, of which only the paths that change are read.

use codec::Cursor;
use codec::text::{comma, write_escaped, write_name};

use super::set::{Element, Node, Set};

const SELF: &str = ".";
pub const NOTHING: &str = "{}";

pub fn is_empty(text: &str) -> bool {
    Cursor::new(text).fields(|_, _| None).is_some()
}

/// Passes a node, of which `each` passes what is below an element. Tells whether the node is a member.
fn node<'j>(from: &mut Cursor<'j>, mut each: impl FnMut(&mut Cursor<'j>, std::borrow::Cow<'j, str>) -> Option<()>) -> Option<bool> {
    let (mut is_bare, mut has_self) = (true, false);
    from.fields(|from, key| {
        is_bare = false;
        has_self |= key == SELF;
        if key == SELF { from.skip() } else { each(from, key) }
    })?;
    Some(is_bare || has_self)
}

/// None: it is no set.
pub fn read(text: &str) -> Option<Set> {
    fn below(from: &mut Cursor<'_>) -> Option<(bool, Set)> {
        let mut nodes = Vec::new();
        let is_member = node(from, |from, key| {
            let ((kind, text), (is_member, below)) = (Element::split(&key), below(from)?);
            nodes.push(Node { element: Element::new(kind, text.to_owned()), is_member, below });
            Some(())
        })?;
        Some((is_member, Set::of(nodes)))
    }
    below(&mut Cursor::new(text)).map(|(_, set)| set)
}

pub fn write(set: &Set) -> String {
    let mut out = String::with_capacity(1024);
    write_node(&mut out, false, set);
    out
}

fn write_node(out: &mut String, is_member: bool, below: &Set) {
    out.push('{');
    if is_member && !below.is_empty() {
        write_name(out, SELF).push_str(NOTHING);
    }
    below.nodes().iter().for_each(|node| write_node(write_element(out, node.element.parts()), node.is_member, &node.below));
    out.push('}');
}

fn write_element<'o>(out: &'o mut String, (kind, text): (u8, &str)) -> &'o mut String {
    comma(out).push('"');
    if kind != 0 {
        out.extend([char::from(kind), ':']);
    }
    write_escaped(out, text);
    out.push_str("\":");
    out
}

/// Whether any member is in both.
pub fn intersects(text: &str, set: &Set) -> bool {
    fn look(from: &mut Cursor<'_>, set: &Set, found: &mut bool) -> Option<bool> {
        node(from, |from, key| {
            let Some(theirs) = set.get(Element::split(&key)) else { return from.jump().map(drop) };
            let is_member = look(from, &theirs.below, found)?;
            *found |= is_member && theirs.is_member;
            // Nothing behind it matters.
            (!*found).then_some(())
        })
    }
    let mut found = false;
    if !set.is_empty() {
        look(&mut Cursor::new(text), set, &mut found);
    }
    found
}

/// The set without `minus`, then with `plus`. Of a text that is no set nothing stays.
pub fn changed(text: &str, minus: &Set, plus: &Set) -> String {
    let mut out = String::with_capacity(text.len() + 128);
    match change(&mut out, text, (true, minus), (false, plus)) {
        Some(true) => out,
        _ => write(plus),
    }
}

/// Writes a node, each side with whether the node is its member. Tells whether anything is left of it: if not, what was written is to be dropped.
fn change(out: &mut String, text: &str, minus: (bool, &Set), plus: (bool, &Set)) -> Option<bool> {
    let mut listed = Vec::new();
    let was_member = node(&mut Cursor::new(text), |from, key| from.jump().map(|below| listed.push((key, below))))?;
    // Upstream has an order of its own.
    listed.sort_by(|(a, _), (b, _)| Element::split(a).cmp(&Element::split(b)));
    let is_member = was_member && !minus.0 || plus.0;
    let start = out.len();
    out.push_str(if is_member { r#"{".":{}"# } else { "{" });
    let (bare, mut added) = (out.len(), plus.1.nodes().iter().peekable());
    let add = |out: &mut String, node: &Node| write_node(write_element(out, node.element.parts()), node.is_member, &node.below);
    for (key, below) in &listed {
        let element = Element::split(key);
        while let Some(node) = added.next_if(|node| node.element.parts() < element) {
            add(out, node);
        }
        let sides = [minus.1.get(element), added.next_if(|node| node.element.parts() == element)];
        let [less, more] = sides.map(|node| node.map_or((false, Set::EMPTY), |node| (node.is_member, &node.below)));
        let before = out.len();
        write_element(out, element);
        if sides.iter().all(Option::is_none) {
            out.push_str(below);
        } else if !change(out, below, less, more)? {
            out.truncate(before);
        }
    }
    added.for_each(|node| add(out, node));
    let has_below = out.len() > bare;
    if !has_below {
        out.truncate(start + 1);
    }
    out.push('}');
    Some(is_member || has_below)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sets() -> impl Strategy<Value = Set> {
        let elements = ["f:a", "f:b", "f:.", "k:{\"n\":\"a\"}", "v:1", "odd"];
        Just(Set::default()).prop_recursive(3, 24, 4, move |below| {
            let node = (prop::sample::select(elements.to_vec()), any::<bool>(), below).prop_map(|(key, is_member, below)| {
                let (kind, text) = Element::split(key);
                Node { element: Element::new(kind, text.to_owned()), is_member, below }
            });
            prop::collection::vec(node, 0..5).prop_map(Set::of)
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn texts_change_as_sets_do(set in sets(), minus in sets(), plus in sets()) {
            let text = write(&set);
            prop_assert_eq!(read(&text), Some(set.clone()));
            prop_assert_eq!(is_empty(&text), set.is_empty());
            prop_assert_eq!(intersects(&text, &minus), !set.intersection(&minus).is_empty());
            let mut expected = set;
            expected.subtract(&minus);
            expected.union(plus.clone());
            prop_assert_eq!(changed(&text, &minus, &plus), write(&expected));
        }
    }

    #[test]
    fn the_order_of_a_text_does_not_matter() {
        let plus = read(r#"{"f:a": {"f:x": {}}, "f:c": {}}"#).unwrap();
        let changed = changed(r#"{ "f:b": {}, "f:a": {"f:y": {}, ".": {}} }"#, Set::EMPTY, &plus);
        assert_eq!(changed, r#"{"f:a":{".":{},"f:x":{},"f:y":{}},"f:b":{},"f:c":{}}"#);
    }
}
