//! gRPC bindings for container runtimes: the Container Runtime Interface (CRI) and containerd's image store.

#![forbid(unsafe_code)]

#[allow(clippy::all, missing_docs, rustdoc::all, reason = "generated code")]
mod generated {
    tonic::include_proto!("modules");
}

pub use generated::containerd::services::content::v1 as content;
pub use generated::containerd::services::images::v1 as images;
pub use generated::containerd::services::snapshots::v1 as snapshots;
pub use generated::containerd::types;
pub use generated::runtime::v1 as cri;
