//! Kustomize's strategic merge. Unlike the API server's, it puts the items of a patch first and works without a schema.

use anyhow::{Context, Result, bail};
use kinds::patch::DIRECTIVE;
use serde_json::{Map, Value};

use super::resource::{Gvk, Style, is_scalar, text};
use super::schema::{OpenApi, Schema};
use crate::parse;

#[derive(PartialEq, Eq)]
enum Directive {
    Merge,
    Replace,
    Delete,
}

impl Directive {
    fn of(patch: &Value) -> Result<Self> {
        let holder = patch.as_array().and_then(|items| items.iter().find(|item| is_list_directive(item))).unwrap_or(patch);
        Ok(match holder[DIRECTIVE].as_str() {
            _ if patch.is_null() => Self::Delete,
            None | Some("merge") => Self::Merge,
            Some("replace") => Self::Replace,
            Some("delete") => Self::Delete,
            Some(other) => bail!("unknown patch strategy '{other}'"),
        })
    }
}

/// An item with nothing but a directive applies to its whole list.
fn is_list_directive(item: &Value) -> bool {
    item.as_object().is_some_and(|fields| fields.len() == 1 && fields.contains_key(DIRECTIVE))
}

pub struct Merge<'a> {
    pub style: &'a Style,
    pub openapi: &'a OpenApi,
}

impl<'a> Merge<'a> {
    /// The merged value of the field `key`, or `None` to remove it.
    pub fn value(&self, key: &str, old: Option<Value>, patch: Option<&Value>, mut schema: Schema<'a>) -> Result<Option<Value>> {
        let old = match patch.map(Directive::of).transpose()? {
            Some(Directive::Delete) => return Ok(None),
            Some(Directive::Replace) => None,
            _ => old.filter(|old| !old.is_null() || patch.is_none() && !self.style.blank.contains(key)),
        };
        // This also finds objects embedded in a custom resource.
        if let (Schema::Unknown, Some(object)) = (schema, old.as_ref().filter(|old| old["apiVersion"].is_string())) {
            schema = self.openapi.schema(Gvk::of(object));
        }
        Ok(Some(match (old, patch) {
            (Some(Value::Object(fields)), None) => self.fields(fields, &Map::new(), schema)?,
            (Some(Value::Object(fields)), Some(Value::Object(changes))) => self.fields(fields, changes, schema)?,
            (None, Some(Value::Object(changes))) => self.fields(Map::new(), changes, schema)?,
            (Some(Value::Array(items)), None) if schema.merge_keys().is_some() => self.items(items, &[], schema)?,
            (Some(Value::Array(items)), Some(Value::Array(changes))) => self.items(items, changes, schema)?,
            (None, Some(Value::Array(changes))) => self.items(Vec::new(), changes, schema)?,
            (old, None) => return Ok(old),
            (Some(old), Some(new)) if !is_scalar(&old) || !is_scalar(new) => {
                bail!("wrong node kind: expected {} but got {}", parse::kind(&old), parse::kind(new))
            }
            (Some(Value::String(old)), Some(new)) if self.is_quoted(key, &old) => text(new).into(),
            (_, Some(new)) => new.clone(),
        }))
    }

    fn is_quoted(&self, key: &str, value: &str) -> bool {
        yaml::plain(value, yaml::Dialect::Kustomize).is_some() || self.style.quoted.contains(&(key.to_owned(), value.to_owned()))
    }

    fn fields(&self, fields: Map<String, Value>, changes: &Map<String, Value>, schema: Schema<'a>) -> Result<Value> {
        let added: Vec<_> =
            changes.keys().filter(|key| *key != DIRECTIVE && !fields.contains_key(*key)).map(|key| (key.clone(), None)).collect();
        let mut merged = Map::new();
        for (key, old) in fields.into_iter().map(|(key, old)| (key, Some(old))).chain(added) {
            if let Some(value) = self.value(&key, old, changes.get(&key), schema.field(&key)).with_context(|| key.clone())? {
                merged.insert(key, value);
            }
        }
        Ok(merged.into())
    }

    fn items(&self, items: Vec<Value>, changes: &[Value], schema: Schema<'a>) -> Result<Value> {
        let changes: Vec<&Value> = changes.iter().filter(|change| !is_list_directive(change)).collect();
        let Some(mut keys) = schema.merge_keys() else {
            return Ok(changes.into_iter().filter(|change| change[DIRECTIVE] != "delete").cloned().collect());
        };
        keys.retain(|key| items.iter().chain(changes.iter().copied()).any(|item| item.get(key).is_some()));
        let mut pending: Vec<_> = items.into_iter().map(|item| (Some(item), None)).collect();
        let mut first = Vec::new();
        for change in changes {
            let index =
                pending.iter().position(|(item, patch)| patch.is_none() && item.as_ref().is_some_and(|item| is_same(item, change, &keys)));
            match index {
                // With a compound key, as for ports, existing items keep their order.
                Some(index) if keys.len() > 1 => pending[index].1 = Some(change),
                _ => first.push((index.and_then(|index| pending.remove(index).0), Some(change))),
            }
        }
        first.into_iter().chain(pending).filter_map(|(item, change)| self.value("", item, change, schema.item()).transpose()).collect()
    }
}

/// A patch may omit secondary keys.
fn is_same(item: &Value, change: &Value, keys: &[&str]) -> bool {
    let Some((primary, others)) = keys.split_first() else { return item == change };
    let agrees = |key: &&str| match (item.get(key), change.get(key)) {
        (Some(known), Some(wanted)) => known == wanted,
        (None, Some(wanted)) => wanted == "TCP",
        _ => true,
    };
    text(&item[primary]) == text(&change[primary]) && others.iter().all(agrees)
}
