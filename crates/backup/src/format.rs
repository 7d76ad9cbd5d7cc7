//! The archive: a gzip-compressed tar file, optionally inside an age envelope, so standard tools open it. Its entries are, in order, `manifest.json`,
//! `files/...`, `etcd.db` (an etcd snapshot) and `volumes/...`.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::{AtPath, Error, Result};

pub(crate) const FORMAT: u32 = 1;
pub(crate) const MANIFEST: &str = "manifest.json";
pub(crate) const FILES: &str = "files";
pub(crate) const SNAPSHOT: &str = "etcd.db";
pub(crate) const VOLUMES: &str = "volumes";
pub(crate) const TAR_BLOCK: u64 = 512;
/// Files are held in memory.
const MAX_FILES_MIB: u64 = 48;

/// Where and when a backup was taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    pub format: u32,
    pub created: jiff::Timestamp,
    pub node: String,
    pub config_dir: PathBuf,
    pub data_dir: PathBuf,
    /// The volumes directory was on another mount than the data directory.
    #[serde(default)]
    pub separate_volumes: bool,
}

impl Manifest {
    pub fn new(node: &str, config_dir: &Path, data_dir: &Path) -> Self {
        Self {
            format: FORMAT,
            created: base::clock::now(),
            node: node.into(),
            config_dir: config_dir.into(),
            data_dir: data_dir.into(),
            separate_volumes: false,
        }
    }
}

#[derive(Clone, PartialEq, Eq)]
pub struct SavedFile {
    pub mode: u32,
    pub content: Vec<u8>,
}

/// Certificates, keys and configuration, by absolute path.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Files(pub BTreeMap<PathBuf, SavedFile>);

impl Files {
    /// Adds a file or a directory tree, if it exists. Follows symbolic links, as the components that read these files do.
    pub fn add(&mut self, path: &Path) -> Result<()> {
        let metadata = match fs::metadata(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            metadata => metadata.at(path)?,
        };
        if metadata.is_dir() {
            return fs::read_dir(path).at(path)?.try_for_each(|entry| self.add(&entry.at(path)?.path()));
        }
        if metadata.is_file() {
            self.check_room(path, metadata.len())?;
            // tar has no names with `..`.
            let name = if path.iter().any(|part| part == "..") { path.canonicalize() } else { std::path::absolute(path) };
            self.0.insert(name.at(path)?, SavedFile { mode: metadata.mode() & 0o777, content: fs::read(path).at(path)? });
        }
        Ok(())
    }

    /// Adds a file that only its owner may read.
    pub fn insert(&mut self, path: PathBuf, content: impl Into<Vec<u8>>) {
        self.0.insert(path, SavedFile { mode: 0o600, content: content.into() });
    }

    pub fn text(&self, path: &Path) -> Option<&str> {
        std::str::from_utf8(&self.0.get(path)?.content).ok()
    }

    pub(crate) fn check_room(&self, path: &Path, bytes: u64) -> Result<()> {
        let used: u64 = self.0.values().map(|file| file.content.len() as u64).sum();
        if used.saturating_add(bytes) > MAX_FILES_MIB << 20 {
            return Err(Error::FilesTooLarge { path: path.to_owned(), limit: MAX_FILES_MIB });
        }
        Ok(())
    }
}
