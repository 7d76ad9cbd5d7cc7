//! A file with upstream's outcome of each generated case, so that later runs need to ask only our server.

use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::path::Path;

use anyhow::{Context, Result};

#[derive(PartialEq, Eq)]
pub struct Entry {
    /// JSON.
    pub upstream: String,
    /// Whether our server agreed in the last run.
    pub agreed: bool,
}

/// The file only grows, and the last line of a key counts: an interrupted run loses nothing.
#[derive(Default)]
pub struct Recording {
    entries: HashMap<u64, Entry>,
    file: Option<File>,
}

impl Recording {
    pub fn open(path: &Path) -> Result<Self> {
        let mut file = OpenOptions::new().read(true).append(true).create(true).open(path).with_context(|| path.display().to_string())?;
        let mut content = String::new();
        file.read_to_string(&mut content)?;
        let entries = content.lines().filter_map(|line| {
            let mut columns = line.splitn(3, ' ');
            Some((columns.next()?.parse().ok()?, Entry { agreed: columns.next()?.parse().ok()?, upstream: columns.next()?.to_owned() }))
        });
        Ok(Self { entries: entries.collect(), file: Some(file) })
    }

    pub fn get(&self, key: u64) -> Option<&Entry> {
        self.entries.get(&key)
    }

    pub fn set(&mut self, key: u64, entry: Entry) -> Result<()> {
        if let Some(file) = self.file.as_mut().filter(|_| self.entries.get(&key) != Some(&entry)) {
            file.write_all(format!("{key} {} {}\n", entry.agreed, entry.upstream).as_bytes())?;
            self.entries.insert(key, entry);
        }
        Ok(())
    }
}
