//! Names of stored backups. A name says all that a listing needs, so it opens and decrypts no backup.

use std::fmt;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

use crate::write::{PARTIAL, remove_abandoned};
use crate::{AtPath, Error, Result};

const TIME_FORMAT: &str = "%Y-%m-%dT%H%M%SZ";

/// Why a backup was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    Manual,
    Scheduled,
    Upgrade,
}

impl Trigger {
    const ALL: [Self; 3] = [Self::Manual, Self::Scheduled, Self::Upgrade];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Manual => "manual",
            Self::Scheduled => "scheduled",
            Self::Upgrade => "pre-upgrade",
        }
    }
}

/// `TRIGGER_ORIGIN_TIME.tar.gz`, with `.age` appended if it is encrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    pub trigger: Trigger,
    /// Identifies node and cluster among those that share a directory or bucket.
    pub origin: String,
    pub created: Timestamp,
    pub encrypted: bool,
}

impl Name {
    pub fn parse(text: &str) -> Option<Self> {
        let plain = text.strip_suffix(".age");
        let (trigger, rest) = plain.unwrap_or(text).strip_suffix(".tar.gz")?.split_once('_')?;
        let (origin, time) = rest.rsplit_once('_')?;
        let name = Self {
            trigger: Trigger::ALL.into_iter().find(|known| known.as_str() == trigger)?,
            origin: origin.to_owned(),
            created: Offset::UTC.to_timestamp(DateTime::strptime(TIME_FORMAT, time).ok()?).ok()?,
            encrypted: plain.is_some(),
        };
        (name.to_string() == text && !origin.contains(|c: char| c == '/' || c.is_control())).then_some(name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = if self.encrypted { ".age" } else { "" };
        write!(f, "{}_{}_{}.tar.gz{suffix}", self.trigger.as_str(), self.origin, self.created.strftime(TIME_FORMAT))
    }
}

#[derive(Clone, Debug)]
pub struct Entry {
    pub name: Name,
    /// A path, or an `s3://` URL.
    pub location: String,
    pub bytes: u64,
}

fn file_names(dir: &Path) -> Result<Vec<String>> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries.at(dir)?.map(|entry| Ok(entry.at(dir)?.file_name().to_string_lossy().into_owned())).collect(),
    }
}

/// The backups in a directory, in no particular order.
pub fn list(dir: &Path) -> Result<Vec<Entry>> {
    let entry = |file: String| {
        let path = dir.join(&file);
        Some(Entry { name: Name::parse(&file)?, bytes: path.metadata().ok()?.len(), location: path.display().to_string() })
    };
    Ok(file_names(dir)?.into_iter().filter_map(entry).collect())
}

/// Removes what interrupted backups of `origin` left.
pub fn remove_partial(dir: &Path, origin: &str) -> Result<()> {
    let is_partial =
        |file: &&String| file.strip_suffix(&format!(".{PARTIAL}")).and_then(Name::parse).is_some_and(|name| name.origin == origin);
    file_names(dir)?.iter().filter(is_partial).try_for_each(|file| match remove_abandoned(&dir.join(file)) {
        Err(Error::Busy(_)) => Ok(()),
        removed => removed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_partial_files_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let files =
            ["a_2026-01-04T000000Z.tar.gz.partial", "a_2026-01-03T000000Z.tar.gz", "b_2026-01-04T000000Z.tar.gz.partial", "a.partial"]
                .map(|end| dir.path().join(format!("scheduled_{end}")));
        files.iter().for_each(|file| fs::write(file, "").unwrap());
        remove_partial(dir.path(), "a").unwrap();
        assert_eq!(files.map(|file| file.exists()), [false, true, true, true]);
    }
}
