//! Cluster backups: one archive with an etcd snapshot, files and optionally volumes, kept in a directory or an S3 bucket. Does not know a node's
//! configuration or layout. Everything here blocks, and streams with bounded memory.

#![forbid(unsafe_code)]

pub mod catalog;
pub mod datastore;
mod encryption;
mod error;
mod format;
mod progress;
mod read;
pub mod retention;
pub mod s3;
mod space;
#[cfg(test)]
mod tests;
mod volumes;
mod write;

pub use encryption::{Identities, Recipients};
pub use error::{AtPath, Error, Result};
pub use format::{Files, Manifest, SavedFile};
pub use progress::{Progress, human_bytes};
pub use read::{Contents, Destination, Scratch, read};
pub use space::require_space;
pub use volumes::VolumeReport;
pub use write::{Request, Saved, save};
