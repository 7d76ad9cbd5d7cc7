//! What the operator wants: defaults, overlaid by settings inherited from the cluster, overlaid by `config.yaml` and its drop-ins.
//! Flags edit those files.

mod applied;
pub mod cloud;
mod coerce;
mod drop_ins;
mod file;
mod k3s;
mod keys;
mod merged;
mod per_family;
mod release;
mod snapshotter;
#[cfg(test)]
mod tests;
mod values;
mod volume_trash;

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use self::drop_ins::{DropIn, read_text};
pub use self::file::syntax_hint;
pub use self::keys::*;
pub use self::per_family::{OfFamily, PerFamily};
pub use self::release::VERSION_KEY;
pub use self::values::{Values, arg_name};

#[derive(Debug, thiserror::Error)]
pub enum Problem {
    #[error("{0}")]
    Syntax(String),
    #[error("unknown key {name:?}; did you mean {nearest:?}?")]
    UnknownKey { name: String, nearest: &'static str },
    #[error("k3s' {name} is not supported: {advice}")]
    Unsupported { name: String, advice: &'static str },
    #[error("invalid value for {key}: {cause}")]
    Invalid { key: &'static str, cause: String },
    #[error("unknown kind {0:?}; expected Config, KubeletConfiguration, KubeProxyConfiguration or KubeSchedulerConfiguration")]
    UnknownKind(String),
    #[error("more than one document of kind {0}")]
    DuplicateKind(String),
    #[error("unsupported apiVersion {found}; this version of oxikube reads {supported}")]
    Version { found: String, supported: &'static str },
}

impl Problem {
    fn unknown_key(name: &str) -> Self {
        Self::UnknownKey { name: name.to_owned(), nearest: nearest(name) }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{}:{line}: {problem}", path.display())]
pub struct Located {
    path: PathBuf,
    line: usize,
    problem: Problem,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Files(Vec<Located>),
    #[error("cannot read {}: {}", .0.display(), .1)]
    Read(PathBuf, std::io::Error),
    #[error("{} is not UTF-8 text", .0.display())]
    Encoding(PathBuf),
    #[error(transparent)]
    Flag(#[from] Problem),
    #[error("invalid setting inherited from the cluster: {0}")]
    Inherited(serde_json::Error),
}

/// The changes that a command line asks for.
#[derive(Clone, Default)]
pub struct Changes {
    pub set: Values,
    /// `KEY`, or `KEY=NAME` for one item of a list. Applied before `set`.
    pub unset: Vec<String>,
}

/// The layers that a [`Config`] is computed from. Stored at each start, so that other commands do not depend on a file that is being edited.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Sources {
    /// Received from the cluster. Kept out of the file, which a provisioning tool may overwrite.
    pub inherited: Values,
    /// The contents of the files that component flags name, as they were applied.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub files: std::collections::BTreeMap<PathBuf, String>,
    /// The configuration file, if `--config` named one.
    pub path: Option<PathBuf>,
    /// The contents of the configuration file.
    pub text: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drop_ins: Vec<DropIn>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Source {
    Default,
    Cluster,
    File,
}

/// One line of `oxikube config show`.
#[derive(Serialize)]
pub struct Effective {
    pub key: &'static str,
    pub value: Value,
    pub source: Source,
}

pub const FILE_NAME: &str = "config.yaml";

impl Sources {
    fn merged(&self) -> Result<merged::Merged, Error> {
        let path = self.path.clone().unwrap_or_else(|| FILE_NAME.into());
        let drop_ins = self.drop_ins.iter().map(|file| (file.path(&path), file.text.as_str()));
        merged::merge(&[(path.clone(), self.text.as_str())].into_iter().chain(drop_ins).collect::<Vec<_>>())
    }

    pub fn file_values(&self) -> Result<Values, Error> {
        Ok(self.merged()?.values)
    }

    /// The keys of k3s that are accepted, but have no effect or another one.
    pub fn warnings(&self) -> Result<Vec<String>, Error> {
        Ok(self.merged()?.warnings)
    }

    /// Everything that is set explicitly.
    pub fn values(&self) -> Result<Values, Error> {
        let mut values = self.inherited.clone();
        values.merge(&self.file_values()?);
        if let Some(recorded) = self.inherited.0.get(VERSION_KEY) {
            values.set(VERSION_KEY, recorded.clone());
        }
        Ok(values)
    }

    pub fn config(&self) -> Result<Config, Error> {
        Config::from_values(&self.values()?).map_err(Error::Inherited)
    }

    /// Applies `changes`, except join credentials, which are never stored, and the version (see [`Self::record_release`]).
    pub fn change(&mut self, changes: &Changes) -> Result<(), Error> {
        let merged = self.merged()?;
        let mut values = merged.values.clone();
        for target in &changes.unset {
            scope(arg_name(target)).ok_or_else(|| Problem::unknown_key(arg_name(target)))?;
            values.unset(target.trim_start_matches('-'));
            self.inherited.unset(target.trim_start_matches('-'));
        }
        for (name, value) in &changes.set.0 {
            if let Some(value) = coerce::checked(name, value)?.filter(|_| scope(name) != Some(Scope::Join) && name != VERSION_KEY) {
                values.set(name, value);
            }
        }
        if self.text.trim().is_empty() {
            self.text = file::header();
        }
        let names = KEYS.iter().map(|key| key.name).chain(KINDS.iter().map(|(kind, _)| *kind));
        for name in names.filter(|name| merged.values.0.get(*name) != values.0.get(*name)) {
            self.store(name, values.0.get(name), &merged.origins);
        }
        Ok(())
    }

    /// Writes a key in place of the last entry that bears on it, and removes the others.
    fn store(&mut self, key: &str, value: Option<&Value>, origins: &[merged::Origin]) {
        let mut places: Vec<_> = origins.iter().filter(|origin| origin.key == key).map(|origin| (origin.file, &*origin.spelling)).collect();
        let last = places.pop().unwrap_or((0, key));
        for ((index, spelling), value) in places.into_iter().map(|place| (place, None)).chain([(last, value)]) {
            let text = index.checked_sub(1).map_or(&mut self.text, |index| {
                let drop_in = &mut self.drop_ins[index];
                drop_in.original.get_or_insert_with(|| drop_in.text.clone());
                &mut drop_in.text
            });
            *text = file::replace(text, spelling, value.map(|value| (key, value)));
        }
    }

    /// Every setting with the layer that it comes from; a list has one line per item.
    pub fn effective(&self) -> Result<Vec<Effective>, Error> {
        let (set, in_file) = (self.values()?.entries(), self.file_values()?.entries());
        let mut lines = Vec::new();
        for name in KEYS.iter().map(|key| key.name).chain(KINDS.iter().map(|(kind, _)| *kind)) {
            let before = lines.len();
            for (entry, value) in set.iter().filter(|(entry, _)| arg_name(entry) == name) {
                let source = if in_file.get(entry) == Some(value) { Source::File } else { Source::Cluster };
                let value = if key(name).is_some_and(|key| key.shape == Shape::Secret) { "<hidden>".into() } else { value.clone() };
                lines.push(Effective { key: name, value, source });
            }
            if let Some(key) = key(name).filter(|key| lines.len() == before && key.scope != Scope::Join) {
                lines.push(Effective { key: name, value: (key.default)(), source: Source::Default });
            }
        }
        Ok(lines)
    }
}

impl Config {
    pub fn from_values(values: &Values) -> Result<Self, serde_json::Error> {
        let defaults = KEYS.iter().map(|key| (key.name.to_owned(), (key.default)()));
        serde_json::from_value(Value::Object(defaults.chain(values.0.clone()).collect()))
    }

    /// The keys whose change takes a restart.
    pub fn changed_from(&self, other: &Self) -> Vec<String> {
        let (own, other) = (json!(self), json!(other));
        let changed = own.as_object().into_iter().flatten().filter(|(name, value)| other[name.as_str()] != **value);
        changed.map(|(name, _)| name.clone()).filter(|name| name != "wait" && scope(name) != Some(Scope::Join)).collect()
    }

    pub fn has(&self, addon: Addon) -> bool {
        !self.disable.contains(&addon)
    }

    pub fn has_external_cni(&self) -> bool {
        self.network == PodNetwork::None
    }

    /// The files that component flags name as input, such as the encryption configuration and the audit policy.
    pub fn referenced_files(&self) -> Vec<PathBuf> {
        let values = json!(self);
        let lists = KEYS.iter().filter(|key| key.shape == Shape::Args).filter_map(|key| values[key.name].as_array());
        lists.flatten().filter_map(|arg| input_file(arg.as_str()?)).map(Path::to_owned).collect()
    }
}

/// The file that a component flag reads, by upstream's naming convention.
pub fn input_file(arg: &str) -> Option<&Path> {
    let (name, value) = arg.split_once('=')?;
    let is_input = ["config", "file"].iter().any(|suffix| name.ends_with(suffix)) && !name.ends_with("runtime-config");
    (is_input && !value.is_empty()).then(|| Path::new(value))
}

/// Resolves a relative path in a component flag against the working directory, which the next start will not have.
pub fn with_absolute_path(arg: &str) -> String {
    let other = arg
        .split_once('=')
        .filter(|(_, path)| matches!(arg_name(arg), "audit-log-path" | "image-credential-provider-bin-dir") && *path != "-")
        .map(|(_, path)| Path::new(path));
    match input_file(arg).or(other).filter(|path| path.is_relative()).and_then(|path| std::path::absolute(path).ok()) {
        Some(path) => format!("{}={}", arg_name(arg), path.display()),
        None => arg.to_owned(),
    }
}
