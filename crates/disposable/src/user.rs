//! The user behind sudo, who will run kubectl without it, and so should own the files that a command creates.

use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use anyhow::{Context, Result};

use crate::cluster::create_directory;

pub static SUDO_USER: LazyLock<Option<SudoUser>> = LazyLock::new(|| {
    let uid = steps::hints::sudo_user().filter(|_| rustix::process::geteuid().is_root())?;
    let entry = String::from_utf8(Command::new("getent").args(["passwd", &uid.to_string()]).output().ok()?.stdout).ok()?;
    let [name, _, _, gid, _, home, ..] = entry.split(':').collect::<Vec<_>>()[..] else { return None };
    Some(SudoUser { name: name.to_owned(), uid, gid: gid.parse().ok()?, home: home.into() })
});

pub struct SudoUser {
    pub name: String,
    pub uid: u32,
    pub gid: u32,
    pub home: PathBuf,
}

/// Under sudo, gives a newly created file to the user.
pub fn give_to_user(path: &Path) -> Result<()> {
    let Some(user) = &*SUDO_USER else { return Ok(()) };
    lchown(path, Some(user.uid), Some(user.gid)).with_context(|| format!("cannot change the owner of {}", path.display()))
}

/// Creates what is missing of the absolute `path`, for the user.
pub fn create_directories(path: &Path, mode: u32) -> Result<()> {
    let ancestors: Vec<&Path> = path.ancestors().collect();
    ancestors.iter().rev().filter(|path| !path.exists()).try_for_each(|path| create_directory(path, mode).and_then(|()| give_to_user(path)))
}
