//! Cluster-wide settings in a form that is independent of the host, and the three-way merge between a control plane and the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use node_state::config::{self, Scope, Shape, arg_name};
use node_state::{Installation, Layout};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

/// Component flags that describe one host.
const PER_HOST: &[&str] = &["bind-address", "external-hostname", "tls-cert-file", "tls-private-key-file", "tls-sni-cert-key"];

/// By the names of [`config::Values::entries`].
pub type Entries = BTreeMap<String, Entry>;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// With placeholders for the node's directories.
    value: Value,
    /// The contents of the file that the value names.
    pub file: Option<String>,
}

/// Replaces the node's directories in flag values by placeholders, or the reverse.
fn relocate(value: &Value, layout: &Layout, to_host: bool) -> Value {
    let Value::Array(items) = value else { return value.clone() };
    let replace = |arg: String, (placeholder, directory): &(&str, &Path)| {
        let directory = format!("={}", directory.join("").display());
        if to_host { arg.replacen(placeholder, &directory, 1) } else { arg.replacen(&directory, placeholder, 1) }
    };
    let directories = [("=<config-dir>/", &*layout.config), ("=<data-dir>/", &*layout.data)];
    items.iter().filter_map(Value::as_str).map(|arg| directories.iter().fold(arg.trim_start_matches('-').to_owned(), replace)).collect()
}

impl Entry {
    pub fn value(&self, layout: &Layout) -> Value {
        relocate(&self.value, layout, true)
    }

    pub fn path(&self, layout: &Layout) -> Option<PathBuf> {
        config::input_file(self.value(layout)[0].as_str()?).map(Path::to_owned)
    }

    /// Equal files at different paths are the same setting.
    fn digest(&self) -> String {
        hex::encode(Sha256::digest(self.file.clone().unwrap_or_else(|| self.value.to_string())))
    }
}

/// Without the Kubernetes version, which no single node may change (`crate::cluster_version`).
pub fn of(node: &Installation) -> Result<Entries> {
    let mut entries = Entries::new();
    for (name, value) in node.sources.values()?.entries().into_iter().filter(|(name, _)| name != config::VERSION_KEY) {
        let key = config::key(arg_name(&name));
        let is_per_host = key.is_some_and(|key| key.shape == Shape::Args) && name.split('=').any(|flag| PER_HOST.contains(&flag));
        if config::scope(arg_name(&name)) != Some(Scope::Cluster) || is_per_host || key.is_some_and(|key| (key.default)() == value) {
            continue;
        }
        let mut entry = Entry { value: relocate(&value, &node.layout, false), file: None };
        entry.file = entry.path(&node.layout).map(|path| node.sources.file(&path)).transpose().with_context(|| name.clone())?;
        entries.insert(name, entry);
    }
    Ok(entries)
}

/// The digests of both sides at the last merge.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Base(BTreeMap<String, (Option<String>, Option<String>)>);

#[derive(Debug, Default)]
pub struct Merge {
    /// Changed on this node.
    pub publish: Vec<String>,
    /// Changed on another control plane.
    pub adopt: Vec<String>,
    /// Different, and neither side is known to be newer.
    pub conflicts: Vec<String>,
    /// The base for the next merge, once `publish` is done.
    pub base: Base,
}

pub fn merge(local: &Entries, cluster: &Entries, base: Option<&Base>) -> Merge {
    let mut merge = Merge::default();
    for name in local.keys().chain(cluster.keys()).collect::<BTreeSet<_>>() {
        let (ours, theirs) = (local.get(name).map(Entry::digest), cluster.get(name).map(Entry::digest));
        let was = base.and_then(|base| base.0.get(name)).cloned().unwrap_or_default();
        let is_first_meeting = base.is_none() && ours.is_some() && theirs.is_some();
        // Unsetting one side of a conflict yields to the cluster; it does not remove the setting everywhere.
        let yields = ours.is_none() && was.0 != was.1;
        let next = if ours == theirs {
            (ours, theirs)
        } else if is_first_meeting || (ours == was.0 && theirs == was.1) {
            merge.conflicts.push(name.clone());
            (ours, theirs)
        } else if ours != was.0 && !yields {
            merge.publish.push(name.clone());
            (ours.clone(), ours)
        } else {
            merge.adopt.push(name.clone());
            was
        };
        merge.base.0.insert(name.clone(), next);
    }
    merge
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The outcome of each of a series of merges of one setting. An empty value is unset.
    fn outcomes(history: &[(&str, &str)]) -> String {
        let entries =
            |value: &str| Entries::from_iter((!value.is_empty()).then(|| ("key".into(), Entry { value: value.into(), file: None })));
        let mut base = None;
        let step = |(local, cluster): &(&str, &str)| {
            let merge = merge(&entries(local), &entries(cluster), base.as_ref());
            base = Some(merge.base);
            let lists = [("publish", merge.publish), ("adopt", merge.adopt), ("conflict", merge.conflicts)];
            lists.iter().find(|(_, names)| !names.is_empty()).map_or("equal", |(outcome, _)| *outcome)
        };
        history.iter().map(step).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_side_that_changed_wins() {
        assert_eq!(outcomes(&[("a", ""), ("a", "a"), ("b", "a"), ("", "b")]), "publish equal publish publish");
        assert_eq!(outcomes(&[("", "a"), ("", "a"), ("a", "a"), ("a", "b"), ("a", "b"), ("a", "")]), "adopt adopt equal adopt adopt adopt");
        assert_eq!(outcomes(&[("a", "b"), ("a", "b"), ("", "b")]), "conflict conflict adopt");
    }
}
