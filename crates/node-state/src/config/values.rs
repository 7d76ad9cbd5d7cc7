//! One layer of settings (inherited, file or flags), and the single rule by which layers combine.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Values(pub BTreeMap<String, Value>);

/// The name of a component flag: `max-pods` in `--max-pods=250`.
pub fn arg_name(arg: &str) -> &str {
    arg.trim_start_matches('-').split('=').next().unwrap_or_default()
}

/// What identifies an item of the list `key`. A node can have one taint per key and effect.
pub fn item_name(key: &str, item: &Value) -> String {
    let item = item.as_str().unwrap_or_default();
    match item.rsplit_once(':').filter(|_| key == "node-taint") {
        Some((taint, effect)) => format!("{}:{effect}", arg_name(taint)),
        None => arg_name(item).to_owned(),
    }
}

impl Values {
    /// Sets a value. List items replace the items of the same name in place, and keep the others.
    pub fn set(&mut self, key: &str, value: Value) {
        let (Some(Value::Array(items)), Value::Array(new)) = (self.0.get_mut(key), &value) else {
            self.0.insert(key.to_owned(), value);
            return;
        };
        for name in new.iter().map(|item| item_name(key, item)) {
            let is_named = |item: &Value| item_name(key, item) == name;
            let at = items.iter().position(is_named).unwrap_or(items.len());
            items.retain(|item| !is_named(item));
            items.splice(at..at, new.iter().filter(|item| is_named(item)).cloned());
        }
    }

    /// Removes `KEY`, or one item of a list with `KEY=NAME`.
    pub fn unset(&mut self, target: &str) {
        let (key, item) = target.split_once('=').map_or((target, None), |(key, item)| (key, Some(item)));
        if let (Some(Value::Array(items)), Some(item)) = (self.0.get_mut(key), item) {
            let name = item_name(key, &item.into());
            items.retain(|item| item_name(key, item) != name);
            if !items.is_empty() {
                return;
            }
        }
        self.0.remove(key);
    }

    pub fn merge(&mut self, over: &Self) {
        over.0.iter().for_each(|(key, value)| self.set(key, value.clone()));
    }

    /// The smallest units that change independently, under the names that [`Self::unset`] takes.
    pub fn entries(&self) -> BTreeMap<String, Value> {
        let mut entries = BTreeMap::new();
        for (key, value) in &self.0 {
            let Value::Array(items) = value else {
                entries.insert(key.clone(), value.clone());
                continue;
            };
            for name in items.iter().map(|item| item_name(key, item)) {
                entries.insert(format!("{key}={name}"), items.iter().filter(|item| item_name(key, item) == name).cloned().collect());
            }
        }
        entries
    }
}
