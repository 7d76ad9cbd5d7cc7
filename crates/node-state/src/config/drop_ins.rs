//! The files in `config.yaml.d`, and reading a configuration file in the encodings that editors save.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{Error, Sources};

#[derive(Clone, Serialize, Deserialize)]
pub struct DropIn {
    pub name: String,
    pub text: String,
    /// The text before this process changed a setting in it.
    #[serde(skip)]
    pub(super) original: Option<String>,
}

impl PartialEq for DropIn {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, &self.text) == (&other.name, &other.text)
    }
}

impl DropIn {
    pub fn path(&self, config_file: &Path) -> PathBuf {
        directory(config_file).join(&self.name)
    }
}

fn directory(config_file: &Path) -> PathBuf {
    config_file.with_added_extension("d")
}

/// UTF-8, or UTF-16 with a byte order mark, as PowerShell writes it. `None` if there is no such file.
pub fn read_text(path: &Path) -> Result<Option<String>, Error> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        bytes => bytes.map_err(|cause| Error::Read(path.to_owned(), cause))?,
    };
    let utf16 = |unit: fn([u8; 2]) -> u16| String::from_utf16(&bytes.as_chunks().0[1..].iter().copied().map(unit).collect::<Vec<_>>()).ok();
    let text = match bytes[..] {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8(bytes).ok(),
    };
    text.map(Some).ok_or_else(|| Error::Encoding(path.to_owned()))
}

impl Sources {
    /// A removed file takes its settings with it. A truncated file or a missing directory does not: that could turn encryption off.
    pub fn read_drop_ins(&mut self, config_file: &Path) -> Result<(), Error> {
        let directory = directory(config_file);
        let listed = std::fs::read_dir(&directory).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
        let mut names: Vec<std::ffi::OsString> = match listed {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            names => names.map_err(|cause| Error::Read(directory.clone(), cause))?,
        };
        names.sort();
        let is_yaml = |name: &String| !name.starts_with('.') && [".yaml", ".yml"].iter().any(|end| name.to_lowercase().ends_with(end));
        let mut found = Vec::new();
        for name in names.iter().map(|name| name.to_string_lossy().into_owned()).filter(is_yaml) {
            let path = directory.join(&name);
            let text = read_text(&path)?.ok_or(Error::Read(path, rustix::io::Errno::NOENT.into()))?;
            let stored = self.drop_ins.iter().find(|stored| stored.name == name && text.trim().is_empty());
            found.push(stored.cloned().unwrap_or(DropIn { name, text, original: None }));
        }
        self.drop_ins = found;
        Ok(())
    }

    /// The drop-ins to write: those that a flag changed and nobody else has, or all of them if their directory is missing.
    pub fn unsaved_drop_ins(&self, config_file: &Path) -> Vec<(PathBuf, &str)> {
        let is_lost = !directory(config_file).exists();
        let is_edited =
            |file: &DropIn| file.original.is_some() && read_text(&file.path(config_file)).is_ok_and(|text| text == file.original);
        let unsaved = self.drop_ins.iter().filter(|file| is_lost || is_edited(file));
        unsaved.map(|file| (file.path(config_file).canonicalize().unwrap_or_else(|_| file.path(config_file)), file.text.as_str())).collect()
    }
}
