//! Images that come from no registry: the built-in ones, loaded archives, and their distribution to all nodes.

mod archive;
mod builtin;
mod inventory;
mod load;
mod manifest;
mod progress;
pub mod share;
mod store;
mod verify;
mod zstd;

pub use self::builtin::{BUSYBOX, PAUSE, load_built_in, load_program, missing};
pub use self::inventory::{Source, Summary, find, list, normalize, pin_unpulled};
pub use self::load::load;
pub use self::store::Store;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("containerd: {}", .0.message())]
    Containerd(tonic::Status),
    /// What is on disk is not what the image's digests describe.
    #[error("{0}")]
    Damaged(String),
    #[error("the image has no variant for linux/{}", manifest::architecture())]
    Platform,
    #[error("image {0} not found; see `oxikube image ls`")]
    NotFound(String),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl From<tonic::Status> for Error {
    fn from(status: tonic::Status) -> Self {
        Self::Containerd(status)
    }
}
