//! The only code that deletes user data: at once with [`remove`], or after a while in a [`Trash`]. Everything here blocks.

#![forbid(unsafe_code)]

mod plan;
mod space;
mod store;
#[cfg(test)]
mod tests;
mod tree;

use std::io;
use std::path::{Path, PathBuf};

pub use plan::Limits;
pub use space::{Amount, Space, mount_id};
pub use store::{Entry, Record, Trash};
pub use tree::{remove, usage};

pub const TRASH: &str = ".trash";
/// What restores have replaced on a separate disk.
pub const REPLACED: &str = ".replaced";
/// Scratch space of a running restore.
pub const STAGING: &str = ".restore.tmp";
/// Entries of the volumes directory that are not volumes. They are there because a rename cannot leave its mount.
pub const RESERVED: [&str; 3] = [TRASH, REPLACED, STAGING];

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{path}: {cause}", path = path.display())]
    Io { path: PathBuf, cause: io::Error },
    #[error("not deleted, because a file system is mounted there: {}", list(.0))]
    MountPoints(Vec<PathBuf>),
}

fn list(paths: &[PathBuf]) -> String {
    paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ")
}

fn at<E: Into<io::Error>>(path: &Path) -> impl FnOnce(E) -> Error {
    move |cause| Error::Io { path: path.to_owned(), cause: cause.into() }
}
