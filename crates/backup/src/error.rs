//! Why a backup cannot be written, read or stored.

use std::io;
use std::path::{Path, PathBuf};

use crate::human_bytes;

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{path}: {cause}", path = path.display())]
    Io { path: PathBuf, cause: io::Error },
    #[error(
        "not enough space for {}: at least {} more are needed, {} are free, and {} must stay free",
        path.display(), human_bytes(*needed), human_bytes(*available), human_bytes(*reserve)
    )]
    NoSpace { path: PathBuf, needed: u64, available: u64, reserve: u64 },
    #[error("not enough free inodes for {}", .0.display())]
    NoInodes(PathBuf),
    #[error(transparent)]
    Disk(#[from] trash::Error),
    #[error("another backup is being written to {}", .0.display())]
    Busy(PathBuf),
    #[error("this is not an oxikube backup (for an etcd snapshot, see `oxikube migrate --help`)")]
    NotABackup,
    #[error("the backup is damaged or incomplete: {0}")]
    Damaged(String),
    #[error("the backup has format {0}, which needs a newer version of oxikube")]
    Newer(u32),
    #[error("the configuration files exceed {limit} MiB at {path}", path = path.display())]
    FilesTooLarge { path: PathBuf, limit: u64 },
    #[error("the backup is encrypted: pass its age private key with --identity FILE")]
    Encrypted,
    #[error("cannot decrypt the backup: {0}")]
    Decrypt(String),
    #[error("cannot encrypt the backup: {0}")]
    Encrypt(String),
    /// The value is not quoted: it may be a private key given by mistake.
    #[error("recipient {0} is not an age public key (age1...)")]
    Recipient(usize),
    #[error(transparent)]
    Snapshot(#[from] etcd::snapshot::SnapshotError),
    #[error("invalid S3 settings: {0}")]
    S3Settings(String),
    #[error("S3 request for {target} failed: {reason}")]
    S3 { target: String, reason: String },
}

impl Error {
    pub fn is_out_of_space(&self) -> bool {
        match self {
            Self::Io { cause, .. } => matches!(cause.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded),
            _ => matches!(self, Self::NoSpace { .. }),
        }
    }
}

/// Adds the path to an I/O error.
pub trait AtPath<T> {
    fn at(self, path: &Path) -> Result<T>;
}

impl<T> AtPath<T> for io::Result<T> {
    fn at(self, path: &Path) -> Result<T> {
        self.map_err(|cause| Error::Io { path: path.to_owned(), cause })
    }
}
