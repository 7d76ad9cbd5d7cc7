//! The trash on disk: `.trash/TIME_NAME/` holds `record.json` and the deleted directory as `data`. An entry is complete exactly while `data` exists,
//! which appears and disappears by a rename.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{Amount, Error, Limits, Result, Space, TRASH, at, plan, remove, usage};

const TIME_FORMAT: &str = "%Y-%m-%dT%H%M%SZ";
const RECORD: &str = "record.json";
const DATA: &str = "data";
const PURGING: &str = "purging";
/// Caches the size of `data`.
const BYTES: &str = "bytes.json";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Where the directory was.
    pub path: PathBuf,
    /// What it belonged to, in the caller's terms.
    pub owner: serde_json::Value,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub deleted: Timestamp,
    directory: PathBuf,
}

impl Entry {
    pub fn data(&self) -> PathBuf {
        self.directory.join(DATA)
    }

    pub fn record(&self) -> Result<Record> {
        let path = self.directory.join(RECORD);
        serde_json::from_slice(&fs::read(&path).map_err(at(&path))?).map_err(at(&path))
    }

    fn parse(directory: PathBuf) -> Option<Self> {
        let time = DateTime::strptime(TIME_FORMAT, directory.file_name()?.to_str()?.split_once('_')?.0).ok()?;
        let deleted = Offset::UTC.to_timestamp(time).ok()?;
        directory.symlink_metadata().ok()?.is_dir().then_some(Self { deleted, directory })
    }

    fn is_complete(&self) -> bool {
        !is_missing(&self.data())
    }

    /// An entry that cannot be measured counts as empty, and so stays until it is too old.
    fn bytes(&self) -> u64 {
        let cache = self.directory.join(BYTES);
        if let Some(bytes) = fs::read(&cache).ok().and_then(|text| serde_json::from_slice(&text).ok()) {
            return bytes;
        }
        let Ok(Amount { bytes, .. }) = usage(&self.data()) else { return 0 };
        // Without the cache, it is only measured again.
        let _ = fs::write(cache, bytes.to_string());
        bytes
    }

    fn purge(&self, reason: &str) -> Result<()> {
        // A rename can fail on a full disk. An entry without a record cannot be recovered either.
        if fs::rename(self.data(), self.directory.join(PURGING)).is_err() {
            remove(&self.directory.join(RECORD))?;
        }
        remove(&self.directory)?;
        tracing::info!(entry = %self.directory.display(), reason, "purged an entry of the trash");
        Ok(())
    }
}

fn is_missing(path: &Path) -> bool {
    path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// One entry that cannot be removed does not keep the others.
fn purge_all<'a>(entries: impl Iterator<Item = &'a Entry>, reason: &str) -> Result<()> {
    let results: Vec<_> = entries.map(|entry| entry.purge(reason)).collect();
    results.into_iter().collect()
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trash {
    root: PathBuf,
}

impl Trash {
    /// The trash for the entries of `directory`. It is created on first use.
    pub fn of(directory: &Path) -> Self {
        Self { root: directory.join(TRASH) }
    }

    pub fn space(&self) -> Result<Space> {
        Space::of(&self.root)
    }

    /// Moves `path` into the trash, if it exists. A disk without room for the record is freed at once instead.
    pub fn put(&self, path: &Path, owner: serde_json::Value, now: Timestamp) -> Result<()> {
        if is_missing(path) {
            return Ok(());
        }
        let Err(cause) = self.move_in(&Record { path: path.to_owned(), owner }, now) else { return Ok(()) };
        match cause.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::CrossesDevices => {
                tracing::warn!(path = %path.display(), %cause, "deleting a directory that cannot be moved to the trash");
                remove(path)
            }
            ErrorKind::ResourceBusy => Err(Error::MountPoints(vec![path.to_owned()])),
            _ => Err(at(path)(cause)),
        }
    }

    fn move_in(&self, record: &Record, mut now: Timestamp) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.root)?;
        let _lock = self.lock()?;
        let name = record.path.file_name().unwrap_or_default().to_string_lossy();
        let directory = loop {
            let directory = self.root.join(format!("{}_{}", now.strftime(TIME_FORMAT), &name[..name.floor_char_boundary(200)]));
            match fs::create_dir(&directory) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => now += SignedDuration::from_secs(1),
                created => break created.map(|()| directory)?,
            }
        };
        let mut file = File::create_new(directory.join(RECORD))?;
        file.write_all(&serde_json::to_vec_pretty(record)?)?;
        file.sync_all()?;
        sync(&self.root)?;
        fs::rename(&record.path, directory.join(DATA))?;
        sync(&directory)
    }

    /// Oldest first.
    pub fn entries(&self) -> Result<Vec<Entry>> {
        Ok(self.list()?.into_iter().filter(Entry::is_complete).collect())
    }

    /// Moves the newest entry that came from `path` back, unless `path` exists. Returns whether it did.
    pub fn recover(&self, path: &Path) -> Result<bool> {
        if !is_missing(path) {
            return Ok(false);
        }
        let _lock = self.lock().map_err(at(&self.root))?;
        let Some(entry) = self.entries()?.into_iter().rfind(|entry| entry.record().is_ok_and(|record| record.path == path)) else {
            return Ok(false);
        };
        fs::rename(entry.data(), path).and_then(|()| sync(&entry.directory)).map_err(at(path))?;
        remove(&entry.directory).map(|()| true)
    }

    /// Purges what exceeds the limits, and what interrupted operations left.
    pub fn sweep(&self, limits: Limits, now: Timestamp) -> Result<()> {
        let Some(_lock) = self.lock().map_err(at(&self.root))? else { return Ok(()) };
        let (complete, incomplete): (Vec<_>, Vec<_>) = self.list()?.into_iter().partition(Entry::is_complete);
        let sizes: Vec<_> = complete.iter().map(|entry| (entry.deleted, entry.bytes())).collect();
        let expired = plan::expired(&sizes, limits, now);
        purge_all(incomplete.iter(), "incomplete").and(purge_all(expired.iter().map(|index| &complete[*index]), "age or size limit"))
    }

    /// Purges entries, oldest first, until `wanted` is available or none is left. Returns whether it purged any. Waits for a purge in progress.
    pub fn make_room(&self, wanted: Amount) -> Result<bool> {
        let Some(_lock) = self.lock().map_err(at(&self.root))? else { return Ok(false) };
        let (mut entries, mut results) = (self.list()?, Vec::new());
        entries.sort_by_cached_key(Entry::is_complete);
        for entry in entries {
            if self.space()?.has(wanted) {
                break;
            }
            results.push(entry.purge("low disk space"));
        }
        if results.iter().any(Result::is_ok) { Ok(true) } else { results.into_iter().collect::<Result<()>>().map(|()| false) }
    }

    /// Purges every entry. Files that others have put into the trash's directory stay.
    pub fn empty(&self) -> Result<()> {
        let Some(_lock) = self.lock().map_err(at(&self.root))? else { return Ok(()) };
        purge_all(self.list()?.iter(), "requested")?;
        match fs::remove_dir(&self.root) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(()),
            removed => removed.map_err(at(&self.root)),
        }
    }

    /// `None` while the trash does not exist.
    fn lock(&self) -> io::Result<Option<File>> {
        match File::open(&self.root) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            opened => opened.and_then(|directory| directory.lock().map(|()| Some(directory))),
        }
    }

    fn list(&self) -> Result<Vec<Entry>> {
        let listed = match fs::read_dir(&self.root) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            listed => listed.and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(at(&self.root))?,
        };
        let mut entries: Vec<_> = listed.iter().filter_map(|entry| Entry::parse(entry.path())).collect();
        entries.sort();
        Ok(entries)
    }
}
