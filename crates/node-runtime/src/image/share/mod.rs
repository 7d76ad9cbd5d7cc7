//! Distributes loaded images to all nodes.
//!
//! An admin lists an image in the catalog, a ConfigMap in kube-system. The CLI, and later any control plane that has the image, pushes it to each kubelet
//! through the API server's node proxy. Nothing serves images and nothing is fetched from a worker, so nodes need no additional permission or port.

mod catalog;
mod controller;
mod receiver;
mod sender;

use container_api::images::Image;

pub use self::catalog::{Catalog, Entry};
pub use self::controller::run;
pub use self::receiver::Receiver;
pub use self::sender::{SendError, Sender};

/// The image label that holds the catalog generation which a node has applied.
const GENERATION_LABEL: &str = "oxikube.io/shared-generation";

pub fn generation(record: &Image) -> Option<i64> {
    record.labels.get(GENERATION_LABEL)?.parse().ok()
}
