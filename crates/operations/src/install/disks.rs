//! Checks that files can be moved and written, before a restore stops the node for it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use rustix::fs::{Access, AtFlags, CWD, StatxAttributes, StatxFlags};
use trash::Amount;

/// For state files, directories and partly used blocks.
const SLACK_BYTES: u64 = 1 << 20;

/// Returns every problem. `moves`: source and target. `writes`: path and size.
pub fn check(moves: &[(PathBuf, PathBuf)], writes: &[(PathBuf, u64)]) -> Vec<anyhow::Error> {
    let targets = moves.iter().map(|(_, to)| to).chain(writes.iter().map(|(path, _)| path));
    let results = moves.iter().map(|(from, _)| movable(from)).chain(targets.map(|path| creatable(path))).chain([space(moves, writes)]);
    // Many files share a directory.
    let unique: BTreeMap<_, _> = results.filter_map(Result::err).map(|error| (error.to_string(), error)).collect();
    unique.into_values().collect()
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn creatable(path: &Path) -> Result<()> {
    let directory = parent(path).ancestors().find(|ancestor| ancestor.symlink_metadata().is_ok()).unwrap_or(Path::new("."));
    ensure!(directory.is_dir(), "{} is not a directory, or is a link to a disk that is not mounted", directory.display());
    rustix::fs::access(directory, Access::WRITE_OK).with_context(|| format!("cannot write to {}", directory.display()))
}

fn movable(path: &Path) -> Result<()> {
    creatable(path)?;
    if let Some(mount) = host::mounts::below(path)?.first() {
        bail!("{} must be replaced, but {} is a mount point. Unmount it", path.display(), mount.display());
    }
    let status = rustix::fs::statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
    let is_locked = status.is_ok_and(|status| status.stx_attributes.intersects(StatxAttributes::IMMUTABLE | StatxAttributes::APPEND));
    ensure!(!is_locked, "{} must be replaced, but it is immutable. Run chattr -ia on it", path.display());
    Ok(())
}

/// A move to another mount is a copy.
fn space(moves: &[(PathBuf, PathBuf)], writes: &[(PathBuf, u64)]) -> Result<()> {
    let mut added = writes.to_vec();
    for (from, to) in moves {
        if trash::mount_id(parent(from))? != trash::mount_id(parent(to))? {
            added.push((to.clone(), trash::usage(from)?.bytes));
        }
    }
    let mut by_mount = BTreeMap::new();
    for (path, bytes) in &added {
        by_mount.entry(trash::mount_id(parent(path))?).or_insert((parent(path), SLACK_BYTES)).1 += bytes;
    }
    Ok(by_mount.into_values().try_for_each(|(directory, bytes)| backup::require_space(directory, bytes, Amount::default()))?)
}
