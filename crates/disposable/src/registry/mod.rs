//! `--registry`: an image registry on the host's loopback, with the pull, push and tag listing of the OCI distribution specification.

mod route;
mod server;
mod storage;

pub use self::route::aliases;
pub use self::server::start;
