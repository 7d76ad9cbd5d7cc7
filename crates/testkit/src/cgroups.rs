//! Finds cgroups while other tests create and remove theirs. `find` fails on that, even with `-ignore_readdir_race`.

use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, Result};

/// The topmost cgroups, in every hierarchy, whose names match.
pub fn find(matches: impl Fn(&str) -> bool) -> Result<Vec<PathBuf>> {
    let (mut found, mut pending) = (Vec::new(), vec![PathBuf::from("/sys/fs/cgroup")]);
    while let Some(directory) = pending.pop() {
        let entries: Vec<_> = match std::fs::read_dir(&directory).and_then(Iterator::collect) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            other => other.with_context(|| format!("listing {}", directory.display()))?,
        };
        for entry in entries.iter().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
            let list = if matches(&entry.file_name().to_string_lossy()) { &mut found } else { &mut pending };
            list.push(entry.path());
        }
    }
    Ok(found)
}
