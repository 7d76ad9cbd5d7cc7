//! Merge patches, strategic ones too, straight from their text into the parts of an object: most speak of a few fields of a large one. Gives up at whatever is
//! wrong or rare; the way by JSON values decides about that, and says why. Where this one comes through it must give the same.

mod keyed;

use std::borrow::Cow;

use codec::{Cursor, Fields, List, Map, Slot};
use serde_json::Value;

use self::keyed::Keyed;
use super::strategic::{self, MergePoint, SET_ORDER};
use crate::check::STRICT;
use crate::facts::{Shape, Special};
use crate::row::Object;
use crate::schema::Schema;
use crate::written::{self, Layout, Seen};

pub struct Patched {
    /// As it would be stored, with no version but the patch's.
    pub object: Box<dyn Object>,
    /// The patch speaks of nothing else.
    pub is_only_metadata: bool,
}

/// `object` is one that was stored.
pub fn directly(object: &dyn Object, schema: Option<Schema<'_>>, patch: &[u8], is_strategic: bool) -> Option<Patched> {
    let Some(Schema::Built { shape, .. }) = schema else { return None };
    let metadata = 1 << object.parts()?.about().place("metadata")?;
    let (mut patched, mut from) = (object.clone_object(), Cursor::of(patch)?);
    patched.meta_mut().resource_version = None;
    let touched = Merging { is_strategic }.fields(patched.parts_mut()?, shape, &mut from)?;
    from.end()?;
    written::settle_fields(patched.parts_mut()?, shape, touched)?;
    Some(Patched { object: patched, is_only_metadata: touched & !metadata == 0 })
}

#[derive(Clone, Copy)]
struct Merging {
    is_strategic: bool,
}

/// What a strategic patch says of a list whose items are merged, each at its beginning.
struct Merged<'j> {
    at: usize,
    items: Option<Cursor<'j>>,
    order: Option<Cursor<'j>>,
}

impl Merging {
    /// Gives the places of the fields that the patch speaks of.
    fn fields(self, own: &mut dyn Fields, shape: Shape, from: &mut Cursor<'_>) -> Option<u64> {
        let layout = Layout::of(shape, own.about()).filter(|layout| layout.about.required.is_empty())?;
        let (mut names, mut lists, mut touched) = (Vec::new(), Vec::<Merged<'_>>::new(), 0);
        from.fields(|from, name| {
            let ordered = name.strip_prefix(SET_ORDER).filter(|_| self.is_strategic);
            let place = layout.about.place(ordered.unwrap_or(&name));
            touched |= place.map_or(0, |at| 1 << at);
            match (place, layout.about.kind) {
                // That list lies beside the object.
                _ if name == "managedFields" => return None,
                (Some(at), _) if ordered.is_some() || self.is_strategic && layout.fields[at].strategy.merge => {
                    let known = lists.iter().position(|list| list.at == at);
                    let list =
                        if let Some(known) = known { &mut lists[known] } else { lists.push_mut(Merged { at, items: None, order: None }) };
                    *(if ordered.is_some() { &mut list.order } else { &mut list.items }) = Some(from.clone());
                    from.literal()?;
                }
                (Some(at), _) => self.field(own, layout, at, from)?,
                (None, Some((version, _))) if name == "apiVersion" => (from.text()? == version).then_some(())?,
                (None, Some((_, kind))) if name == "kind" => (from.text()? == kind).then_some(())?,
                (None, _) => return None,
            }
            names.push(name);
            Some(())
        })?;
        each_once(names)?;
        lists.into_iter().try_for_each(|list| self.merged(own, shape, layout, list))?;
        Some(touched)
    }

    fn field(self, own: &mut dyn Fields, layout: &Layout, at: usize, from: &mut Cursor<'_>) -> Option<()> {
        let (field, part) = (layout.fields[at], own.field_mut(at)?);
        if from.null() {
            part.clear();
            return Some(());
        }
        let is_struct = field.shape.facts().is_some_and(|facts| facts.special == Special::None);
        if !is_struct && !matches!(field.shape, Shape::Map(_)) {
            if self.is_strategic && may_have_directives(from) {
                return None;
            }
            part.clear();
            return STRICT.fill(part.slot(), from);
        }
        match part.slot() {
            _ if self.is_strategic && field.strategy.replace => None,
            Slot::Fields(fields) => self.fields(fields, field.shape, from).map(drop),
            Slot::Map(map) => self.entries(map, from),
            _ => None,
        }
    }

    fn entries(self, own: &mut dyn Map, from: &mut Cursor<'_>) -> Option<()> {
        let mut keys = Vec::new();
        from.fields(|from, key| {
            if self.is_strategic && key.starts_with('$') || matches!(from.peek()?, b'{' | b'[') {
                return None;
            }
            if from.null() {
                own.remove(&key);
            } else {
                STRICT.fill(own.insert(key.to_string()), from)?;
            }
            keys.push(key);
            Some(())
        })?;
        each_once(keys)
    }

    fn keyed(self, own: &mut dyn List, Keyed { shape, mut keys, items, order }: Keyed<'_>) -> Option<()> {
        if keys.is_empty() {
            own.clear();
        }
        for (key, mut from) in items {
            match keys.iter().position(|known| *known == key).map(|at| own.item_slot(at)) {
                Some(Slot::Fields(fields)) => _ = self.fields(fields, shape, &mut from)?,
                Some(_) => return None,
                None => {
                    STRICT.fill(own.push(), &mut from)?;
                    keys.push(key);
                }
            }
        }
        for (to, key) in order.iter().enumerate() {
            let from = keys.iter().position(|known| known == key)?;
            keys.swap(from, to);
            own.swap(from, to);
        }
        Some(())
    }

    /// Where the patch is not as `Keyed` wants it, this one field goes the way by values.
    fn merged(self, own: &mut dyn Fields, shape: Shape, layout: &Layout, list: Merged<'_>) -> Option<()> {
        let (field, now) = (layout.fields[list.at], layout.seen(list.at, own.field(list.at)));
        if let (Seen::Absent, Some(mut items), None) = (now, list.items.clone(), &list.order)
            && !may_have_directives(&items)
        {
            return self.field(own, layout, list.at, &mut items);
        }
        if let Some(keyed) = Keyed::of(field, now, &list) {
            let Slot::List(own) = own.field_mut(list.at)?.slot() else { return None };
            return self.keyed(own, keyed);
        }
        let mut patch = serde_json::Map::new();
        for (prefix, mut from) in [("", list.items), (SET_ORDER, list.order)].into_iter().filter_map(|(prefix, from)| Some((prefix, from?)))
        {
            patch.insert([prefix, field.name].concat(), from.value()?);
        }
        let now = now.to_value(field.shape).map(|now| (field.name.to_owned(), now));
        let merged = strategic::merge_map(now.into_iter().collect(), patch, MergePoint::root(shape)).ok()?;
        let part = own.field_mut(list.at)?;
        part.clear();
        match merged.get(field.name) {
            None | Some(Value::Null) => Some(()),
            Some(merged) => STRICT.fill(part.slot(), &mut Cursor::new(&merged.to_string())),
        }
    }
}

/// Whether the next value is a list in which some may hide, as keys of maps.
fn may_have_directives(from: &Cursor<'_>) -> bool {
    let mut from = from.clone();
    from.peek() == Some(b'[') && from.literal().is_none_or(has_directives)
}

fn has_directives(json: &str) -> bool {
    json.contains("\"$") || json.contains("\\u")
}

/// Who has a name twice is warned.
fn each_once(mut names: Vec<Cow<'_, str>>) -> Option<()> {
    names.sort_unstable();
    names.windows(2).all(|pair| pair[0] != pair[1]).then_some(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::check::{FieldCheck, check_value};
    use crate::fuzz::samples;
    use crate::patch::{json_merge, strategic_merge};
    use crate::row::Row;
    use crate::written::tests::stored;

    /// None: it gave up.
    fn check(row: &dyn Row, object: &Value, patch: &Value, is_strategic: bool) -> Option<()> {
        let now = stored(row, row.from_value(object).ok()?.as_ref());
        // Only what is right is ever stored.
        (check_value(&now, row.schema()?) == FieldCheck::default()).then_some(())?;
        let (object, text) = (row.from_value(&now).ok()?, patch.to_string());
        let patched = directly(object.as_ref(), row.schema(), text.as_bytes(), is_strategic)?;
        let expected = if is_strategic { strategic_merge(&now, patch, row.info().schema) } else { json_merge(&now, text.as_bytes()) };
        let mut expected = expected.expect(&text);
        crate::omit::empties(&mut expected, row.schema());
        assert_eq!(check_value(&expected, row.schema()?), FieldCheck::default(), "{now}\n{text}");
        let mut expected = row.from_value(&expected).expect(&text);
        written::settle(expected.as_mut(), row.schema());
        assert_eq!(patched.object.to_value(), expected.to_value(), "{now}\n{text}");
        let is_about = |name: &String| ["metadata", "kind", "apiVersion"].contains(&name.as_str());
        assert_eq!(patched.is_only_metadata, patch.as_object()?.keys().all(is_about), "{text}");
        Some(())
    }

    /// What differs, with nulls for what has gone.
    fn merge_patch(old: &Value, new: &Value) -> Value {
        let (Value::Object(old), Value::Object(new)) = (old, new) else { return new.clone() };
        let gone = old.keys().filter(|name| !new.contains_key(*name)).map(|name| (name.clone(), Value::Null));
        let other = new.iter().filter(|(name, value)| old.get(*name) != Some(value));
        other.map(|(name, value)| (name.clone(), merge_patch(old.get(name).unwrap_or(&Value::Null), value))).chain(gone).collect()
    }

    #[test]
    fn the_same_comes_of_it_as_by_way_of_values() {
        for is_strategic in [false, true] {
            let whole = samples(|row, [old, new]| check(row, old, new, is_strategic));
            let changes = samples(|row, [old, new]| check(row, old, &merge_patch(old, new), is_strategic));
            assert!(whole > 500 && changes > 500, "{whole} {changes}");
        }
    }

    #[test]
    fn what_kubelets_and_kubectl_send_goes_this_way() {
        let row = crate::find("", "v1", "pods").unwrap();
        let pod = json!({"metadata": {"name": "a", "labels": {"x": "y"}}, "spec": {"containers": [{"name": "c"}, {"name": "d"}]},
            "status": {"conditions": [{"type": "PodScheduled", "status": "True"}]}});
        let status = json!({"metadata": {"uid": "u"}, "status": {"phase": "Running", "podIPs": [{"$patch": "replace"}, {"ip": "10.0.0.1"}], "hostIPs": [{"ip": "10.0.0.2"}],
            "$setElementOrder/conditions": [{"type": "Ready"}, {"type": "PodScheduled"}], "conditions": [{"type": "Ready", "status": "True"}]}});
        let image = json!({"spec": {"containers": [{"name": "d", "image": "i"}, {"name": "c", "$patch": "delete"}]}});
        let labels = json!({"metadata": {"labels": {"x": null, "z": ""}, "annotations": {"a": null}}});
        for (patch, is_strategic) in [(&status, true), (&image, true), (&labels, true), (&labels, false)] {
            assert!(check(row, &pod, patch, is_strategic).is_some(), "{patch}");
        }
    }

    /// Every choice and order of three conditions, for what is there, what is sent, and the order that is asked for.
    #[test]
    fn lists_with_keys_come_in_the_same_order() {
        let row = crate::find("", "v1", "pods").unwrap();
        let choices = ["", "a", "b", "aa", "ab", "ba", "bc", "abc", "acb", "bac", "cab", "cba"];
        let list = |keys: &str, rest: Value| -> Vec<Value> {
            let item =
                |key: char| std::iter::once(("type".to_owned(), key.to_string().into())).chain(rest.as_object().unwrap().clone()).collect();
            keys.chars().map(item).collect()
        };
        let mut passed = 0;
        for (there, sent) in choices.into_iter().flat_map(|there| choices.map(|sent| (there, sent))) {
            let pod = json!({"status": {"conditions": list(there, json!({"status": "False", "reason": "r", "message": "m"}))}});
            let items = list(sent, json!({"status": "True", "reason": null}));
            let ordered = choices.map(|order| json!({"conditions": items, "$setElementOrder/conditions": list(order, json!({}))}));
            let replacing = [vec![json!({"$patch": "replace"})], items.clone()].concat();
            for status in ordered.into_iter().chain([json!({"conditions": items}), json!({"conditions": replacing})]) {
                passed += usize::from(check(row, &pod, &json!({"status": status}), true).is_some());
            }
        }
        assert!(passed > 500, "{passed}");
    }

    #[test]
    fn what_must_be_told_does_not() {
        let row = crate::find("", "v1", "pods").unwrap();
        let pod = row.from_value(&json!({})).unwrap();
        for patch in [
            r#"{"spec": {"nodeName": "a", "nodeName": "b"}}"#,
            r#"{"metadata": {"labels": {"a": "b", "a": null}}}"#,
            r#"{"spec": {"unknown": 1}}"#,
            r#"{"spec": {"overhead": {"cpu": "much"}}}"#,
            r#"{"spec": {"priority": "high"}}"#,
            r#"{"kind": "Node"}"#,
            r#"{} {}"#,
        ] {
            assert!([false, true].iter().all(|is| directly(pod.as_ref(), row.schema(), patch.as_bytes(), *is).is_none()), "{patch}");
        }
    }
}
