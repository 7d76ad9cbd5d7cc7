//! What `init` and `join` are told, from files and flags: reading, defaults, checks, printing.

pub mod command;
pub mod defaults;
pub mod documents;
mod legacy;
pub mod types;
pub mod validate;

use anyhow::Result;
use api::release::Release;
use serde::Serialize;
use serde_json::{Map, Value};

pub use documents::Documents;
pub use types::{ClusterConfiguration, InitConfiguration, JoinConfiguration};

/// The Kubernetes version of a new cluster, and the one that kubeadm reports as its own.
pub const KUBERNETES_VERSION: &str = Release::DEFAULT.git_version();

/// Also accepts upstream's labels, such as `stable`, `stable-1.35` and `latest`. `None` for one that names no minor version.
pub fn release(version: &str) -> Result<Option<Release>, api::release::UnknownRelease> {
    match version.strip_prefix("stable").or_else(|| version.strip_prefix("latest")).map_or(version, |rest| rest.trim_start_matches('-')) {
        "" => Ok(None),
        "1" if version != "1" => Ok(None),
        number => number.parse().map(Some),
    }
}

impl ClusterConfiguration {
    /// A cluster of upstream's may have a version that this binary does not serve.
    pub fn release(&self) -> Release {
        release(&self.kubernetes_version).ok().flatten().unwrap_or_default()
    }

    /// For every component. It is left out where possible, because oxikube 0.3.0 rejects the flag.
    pub fn version_flag(&self) -> Option<String> {
        Some(self.release())
            .filter(|release| [Release::DEFAULT, Release::UNRECORDED] != [*release; 2])
            .map(|release| format!("--emulated-version={release}"))
    }
}

/// Fields that upstream writes although they are empty.
const ALWAYS: &[&str] = &["apiServer", "controllerManager", "dns", "proxy", "scheduler"];

/// Fields that are true where they are left out.
const TOLD: &[&str] = &["certificateRenewal", "etcdUpgrade"];

/// A document in YAML as upstream writes it: fields in the order of their names, without those that say nothing.
pub fn to_yaml(document: &impl Serialize) -> Result<String> {
    yaml(&tidy(serde_json::to_value(document)?))
}

/// A value as it is.
pub fn yaml(value: &Value) -> Result<String> {
    let text = serde_saphyr::to_string_with_options(value, serde_saphyr::ser_options! { folded_wrap_chars: 100_000 })?;
    Ok(text.lines().map(|line| plain(line) + "\n").collect())
}

/// Upstream writes addresses and versions without quotes: two dots make no number.
fn plain(line: &str) -> String {
    let bare = line.strip_suffix('"').and_then(|line| line.rsplit_once('"')).filter(|(_, text)| {
        text.split('.').count() > 2 && text.split('.').all(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit()))
    });
    match bare {
        Some((start, text)) if start.ends_with([' ']) => format!("{start}{text}"),
        _ => line.to_owned(),
    }
}

fn tidy(value: Value) -> Value {
    let Value::Object(fields) = value else {
        return match value {
            Value::Array(items) => items.into_iter().map(tidy).collect(),
            other => other,
        };
    };
    let mut fields: Vec<(String, Value)> = fields.into_iter().map(|(key, value)| (key, tidy(value))).collect();
    fields.retain(|(key, value)| {
        !is_empty(value) || ALWAYS.contains(&key.as_str()) || (TOLD.contains(&key.as_str()) && !value.is_null()) || key == "taints"
    });
    fields.sort_by(|a, b| a.0.cmp(&b.0));
    Value::Object(Map::from_iter(fields))
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_as_upstream_writes_it() {
        let value =
            serde_json::json!({ "address": "1.2.3.4", "items": ["1.36.0", "a: b", "1.5"], "long": "x y ".repeat(60), "none": null });
        let text = yaml(&value).unwrap();
        assert!(text.starts_with("address: 1.2.3.4\nitems:\n- 1.36.0\n"), "{text}");
        assert!(text.contains("\"1.5\"") || text.contains("'1.5'"), "{text}");
        assert_eq!(serde_saphyr::from_str::<Value>(&text).unwrap(), value);
    }

    #[test]
    fn a_no_is_written_where_silence_means_yes() {
        let mut upgrade = types::UpgradeConfiguration::example();
        upgrade.apply.etcd_upgrade = Some(false);
        assert_eq!(documents::parse(&to_yaml(&upgrade).unwrap()).unwrap().upgrade.unwrap().apply.etcd_upgrade, Some(false));
    }
}
