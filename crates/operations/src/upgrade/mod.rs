//! `oxikube upgrade`: changes the binary or the Kubernetes version of a whole cluster. Progress is what the nodes report, so repeating the
//! command resumes it.

pub mod binary;
mod cluster;
mod impact;
pub mod node;
pub mod version;

pub use self::cluster::Options;
