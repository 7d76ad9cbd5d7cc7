//! The kubeconfig files as JSON, as commands read them and `kubectl config` changes them, each entry with the file that it stands in.

pub mod access;
pub mod credentials;
pub mod types;

use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use serde_json::{Map, Value, json};

use crate::flags::Given;
use crate::output::{open_error, yaml};
use crate::parse;

/// The lists of a kubeconfig, and the field that holds what an entry of it says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    Clusters,
    Contexts,
    Users,
}

impl Section {
    pub const ALL: [Self; 3] = [Self::Clusters, Self::Contexts, Self::Users];

    pub fn list(self) -> &'static str {
        match self {
            Self::Clusters => "clusters",
            Self::Contexts => "contexts",
            Self::Users => "users",
        }
    }

    pub fn entry(self) -> &'static str {
        match self {
            Self::Clusters => "cluster",
            Self::Contexts => "context",
            Self::Users => "user",
        }
    }

    /// What an entry always has.
    pub fn empty(self) -> Value {
        match self {
            Self::Clusters => json!({"server": ""}),
            Self::Contexts => json!({"cluster": "", "user": ""}),
            Self::Users => json!({}),
        }
    }

    /// Fields that name files.
    fn paths(self) -> &'static [&'static str] {
        match self {
            Self::Clusters => &["certificate-authority"],
            Self::Contexts => &[],
            Self::Users => &["client-certificate", "client-key", "tokenFile"],
        }
    }
}

#[derive(Debug)]
struct File {
    path: PathBuf,
    /// What it had when it was read; `None` where there was no such file.
    bytes: Option<Vec<u8>>,
    content: Value,
    is_changed: bool,
}

#[derive(Debug)]
pub struct Files {
    files: Vec<File>,
}

impl Files {
    /// The file of `--kubeconfig`, or those of `KUBECONFIG`, or the one in the home folder.
    pub fn load(given: &Given) -> Result<Self> {
        let paths: Vec<PathBuf> = match (given.some("kubeconfig"), std::env::var_os("KUBECONFIG").filter(|value| !value.is_empty())) {
            (Some(path), _) => vec![path.into()],
            (None, Some(list)) => std::env::split_paths(&list).filter(|path| !path.as_os_str().is_empty()).collect(),
            (None, None) => vec![std::env::home_dir().unwrap_or_default().join(".kube/config")],
        };
        Ok(Self { files: paths.into_iter().map(File::read).collect::<Result<_>>()? })
    }

    /// Where new entries go: the first file that exists, else the last.
    fn default(&mut self) -> Option<&mut File> {
        let index = self.files.iter().position(|file| file.bytes.is_some()).or_else(|| self.files.len().checked_sub(1))?;
        self.files.get_mut(index)
    }

    /// For messages.
    pub fn path(&mut self) -> String {
        self.default().map(|file| file.path.display().to_string()).unwrap_or_default()
    }

    /// The names of a section's entries, in order.
    pub fn names(&self, section: Section) -> Vec<&str> {
        let mut names: Vec<&str> =
            self.files.iter().flat_map(|file| file.entries(section)).filter_map(|entry| entry["name"].as_str()).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// What the first file says that has the entry, with whole paths.
    pub fn get(&self, section: Section, name: &str) -> Option<Value> {
        let (file, mut content) = self.find(section, name)?;
        for field in section.paths() {
            if let Some(path) = content[*field].as_str().filter(|path| !path.is_empty()) {
                content[*field] = file.folder().join(path).display().to_string().into();
            }
        }
        Some(content)
    }

    /// A path that stands in an entry, made whole.
    pub fn beside(&self, section: Section, name: &str, path: &str) -> String {
        self.find(section, name)
            .map(|(file, _)| file.folder())
            .unwrap_or_default()
            .join(path.trim_start_matches("./"))
            .display()
            .to_string()
    }

    fn find(&self, section: Section, name: &str) -> Option<(&File, Value)> {
        let file = self.files.iter().find(|file| file.has(section, name))?;
        let entry = file.entries(section).iter().find(|entry| entry["name"] == name)?;
        let (mut content, always) = (entry[section.entry()].clone(), section.empty());
        if !content.is_object() {
            return Some((file, always));
        }
        if let (Some(fields), Value::Object(always)) = (content.as_object_mut(), always) {
            always.into_iter().for_each(|(name, value)| _ = fields.entry(name).or_insert(value));
            fields.retain(|_, value| !value.is_null());
        }
        Some((file, content))
    }

    /// Puts an entry where it stands already, or into the file for new ones; `None` takes it away.
    pub fn set(&mut self, section: Section, name: &str, content: Option<Value>) -> Result<()> {
        let existing = self.files.iter().position(|file| file.has(section, name));
        let file = match existing {
            Some(index) => &mut self.files[index],
            None => self.default().ok_or_else(|| anyhow!("no kubeconfig file is named"))?,
        };
        file.set(section, name, content);
        Ok(())
    }

    /// The entry stays in its file.
    pub fn rename(&mut self, section: Section, old: &str, new: &str) {
        let content = self.get(section, old);
        if let Some(file) = self.files.iter_mut().find(|file| file.has(section, old)) {
            file.set(section, old, None);
            file.set(section, new, content);
        }
    }

    pub fn current(&self) -> &str {
        self.files.iter().filter_map(|file| file.content["current-context"].as_str()).find(|name| !name.is_empty()).unwrap_or_default()
    }

    pub fn set_current(&mut self, name: &str) {
        let index = self.files.iter().position(|file| file.content["current-context"].as_str().is_some_and(|name| !name.is_empty()));
        let file = match index.filter(|_| name.is_empty()) {
            Some(index) => self.files.get_mut(index),
            None => self.default(),
        };
        if let Some(file) = file {
            file.content["current-context"] = name.into();
            file.is_changed = true;
        }
    }

    /// Any other field, in the file for new entries.
    pub fn set_field(&mut self, name: &str, value: Option<Value>) {
        if let Some(file) = self.default() {
            file.is_changed = true;
            match (value, file.content.as_object_mut()) {
                (Some(value), Some(fields)) => _ = fields.insert(name.to_owned(), value),
                (None, Some(fields)) => _ = fields.remove(name),
                _ => {}
            }
        }
    }

    pub fn field(&self, name: &str) -> Option<&Value> {
        self.files.iter().map(|file| &file.content[name]).find(|value| !value.is_null())
    }

    /// All files as one, with paths as they stand there or whole.
    pub fn merged(&self, has_whole_paths: bool) -> Value {
        let mut whole = json!({"current-context": self.current()});
        for field in ["preferences", "extensions"] {
            whole[field] = self.field(field).cloned().unwrap_or_default();
        }
        for section in Section::ALL {
            let content =
                |name: &str| if has_whole_paths { self.get(section, name) } else { self.find(section, name).map(|(_, content)| content) };
            let entry = |name: &str| json!({"name": name, section.entry(): content(name)});
            whole[section.list()] = self.names(section).into_iter().map(entry).collect();
        }
        normal(&whole)
    }

    pub fn save(&self) -> Result<()> {
        self.files.iter().filter(|file| file.is_changed).try_for_each(File::write)
    }
}

impl File {
    fn read(path: PathBuf) -> Result<Self> {
        let failed = |error: String| anyhow!("error loading config file {:?}: {error}", path.display());
        let text = match std::fs::read(&path) {
            Ok(text) => Some(text),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            Err(error) => return Err(failed(open_error(&path.display().to_string(), &error))),
        };
        let mut content = parse::one(text.as_deref().unwrap_or_default()).map_err(failed)?;
        types::check(&content).map_err(failed)?;
        if content.is_null() {
            content = json!({});
        }
        Ok(Self { bytes: text, path, content, is_changed: false })
    }

    /// Where relative paths begin.
    fn folder(&self) -> PathBuf {
        let path = std::path::absolute(&self.path).unwrap_or_default();
        path.parent().unwrap_or(Path::new("/")).to_owned()
    }

    fn entries(&self, section: Section) -> &[Value] {
        self.content[section.list()].as_array().map_or(&[], Vec::as_slice)
    }

    fn has(&self, section: Section, name: &str) -> bool {
        self.entries(section).iter().any(|entry| entry["name"] == name)
    }

    fn set(&mut self, section: Section, name: &str, content: Option<Value>) {
        self.is_changed = true;
        let mut entries = self.entries(section).to_vec();
        entries.retain(|entry| entry["name"] != name);
        if let Some(mut content) = content {
            let folder = self.folder();
            for field in section.paths() {
                // Files below the kubeconfig's folder move with it.
                if let Some(path) = content[*field].as_str().and_then(|path| Path::new(path).strip_prefix(&folder).ok()) {
                    content[*field] = path.display().to_string().into();
                }
            }
            if let Some(fields) = content.as_object_mut() {
                fields.retain(|_, value| !value.is_null());
            }
            entries.push(json!({"name": name, section.entry(): content}));
        }
        self.content[section.list()] = entries.into();
    }

    /// One writer at a time, by the lock that Go's clients heed too.
    fn write(&self) -> Result<()> {
        let failed = |error| anyhow!("writing {:?}: {error}", self.path.display());
        if let Some(folder) = self.path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
            std::fs::create_dir_all(folder).map_err(failed)?;
        }
        let lock = format!("{}.lock", self.path.display());
        let locked = std::fs::File::create_new(&lock);
        // A file may be ours to change in a folder that is not.
        if let Some(error) = locked.as_ref().err().filter(|error| error.kind() == std::io::ErrorKind::AlreadyExists) {
            return Err(anyhow!("{}", open_error(&lock, error)));
        }
        let written = self.replace();
        if locked.is_ok() {
            std::fs::remove_file(&lock).map_err(failed)?;
        }
        written.map_err(failed)
    }

    fn replace(&self) -> std::io::Result<()> {
        // What was read while another one wrote may be nothing at all.
        if std::fs::read(&self.path).ok() != self.bytes {
            return Err(std::io::Error::other("it was modified concurrently; try again"));
        }
        // It holds keys: others must not read it.
        let mut options = std::fs::OpenOptions::new();
        options.write(true).create(true).truncate(true);
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        std::io::Write::write_all(&mut options.open(&self.path)?, yaml::text(&normal(&self.content)).as_bytes())
    }
}

/// As upstream writes kubeconfigs: entries in order, and `null` for a list without any.
fn normal(content: &Value) -> Value {
    let mut whole = Map::new();
    for field in ["preferences", "extensions"] {
        let value = &content[field];
        if !value.is_null() && *value != json!({}) && *value != json!([]) {
            whole.insert(field.into(), value.clone());
        }
    }
    whole.insert("apiVersion".into(), "v1".into());
    whole.insert("kind".into(), "Config".into());
    whole.insert("current-context".into(), content["current-context"].as_str().unwrap_or_default().into());
    for section in Section::ALL {
        let mut entries = content[section.list()].as_array().cloned().unwrap_or_default();
        entries.sort_by(|a, b| a["name"].as_str().cmp(&b["name"].as_str()));
        whole.insert(section.list().into(), if entries.is_empty() { Value::Null } else { entries.into() });
    }
    whole.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entries stay in the files where they are; new ones go into the first. What is written is what upstream writes.
    #[test]
    fn files_are_read_as_one_and_changed_apart() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        std::fs::write(path("a"), "clusters:\n- {name: c, cluster: {server: s, certificate-authority: ca.crt}}\n").unwrap();
        std::fs::write(path("b"), "current-context: x\ncontexts:\n- {name: x, context: {cluster: c}}\n").unwrap();
        let mut files =
            Files { files: vec![File::read(path("a")).unwrap(), File::read(path("b")).unwrap(), File::read(path("no")).unwrap()] };
        assert_eq!((files.current(), files.names(Section::Contexts)), ("x", vec!["x"]));
        let cluster = files.get(Section::Clusters, "c").unwrap();
        assert_eq!(cluster["certificate-authority"], path("ca.crt").display().to_string());
        files.set(Section::Clusters, "c", Some(cluster)).unwrap();
        files.set(Section::Contexts, "x", Some(json!({"cluster": "c", "user": "u", "namespace": null}))).unwrap();
        files.set(Section::Users, "u", Some(json!({}))).unwrap();
        files.save().unwrap();
        let read = |name: &str| std::fs::read_to_string(path(name)).unwrap();
        assert_eq!(
            read("a"),
            "apiVersion: v1\nclusters:\n- cluster:\n    certificate-authority: ca.crt\n    server: s\n  name: c\ncontexts: null\ncurrent-context: \
             \"\"\nkind: Config\nusers:\n- name: u\n  user: {}\n"
        );
        assert_eq!(
            read("b"),
            "apiVersion: v1\nclusters: null\ncontexts:\n- context:\n    cluster: c\n    user: u\n  name: x\ncurrent-context: x\nkind: Config\nusers: \
             null\n"
        );
        assert!(!path("no").exists());
    }

    #[test]
    fn nothing_of_a_file_is_lost() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        std::fs::write(path("a"), "current-context: ''").unwrap();
        let text = "\u{feff}current-context: x\ncontexts: [{name: x}]\nextensions: [{name: e}]";
        std::fs::write(path("b"), text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
        let load = || Files { files: ["no", "a", "b"].map(|name| File::read(path(name)).unwrap()).into() };
        let (mut first, mut second) = (load(), load());
        assert_eq!((first.current(), &first.merged(true)["extensions"]), ("x", &json!([{"name": "e"}])));
        first.rename(Section::Contexts, "x", "one");
        second.rename(Section::Contexts, "x", "two");
        std::fs::write(path("b.lock"), "").unwrap();
        assert!(first.save().unwrap_err().to_string().ends_with("b.lock: file exists"));
        std::fs::remove_file(path("b.lock")).unwrap();
        first.save().unwrap();
        assert!(second.save().is_err() && !path("b.lock").exists());
        assert!(load().files[2].has(Section::Contexts, "one"));
    }
}
