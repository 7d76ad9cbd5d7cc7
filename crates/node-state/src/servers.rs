//! The cluster's API servers as this node last saw them, kept for the next start.

use std::path::Path;

use crate::layout::Layout;

pub fn remember(layout: &Layout, endpoint: &str, servers: &[String]) {
    client::servers::know(endpoint, servers);
    write_down(&layout.servers_file(), servers);
}

pub fn write_down(path: &Path, servers: &[String]) {
    if let Err(error) = crate::layout::write_private(path, servers.join("\n").as_bytes()) {
        tracing::warn!(file = %path.display(), %error, "cannot save the API server list for the next start");
    }
}

/// What the last start knew.
pub fn recall(layout: &Layout, endpoint: &str) -> Vec<String> {
    let known = written(&layout.servers_file());
    client::servers::know(endpoint, &known);
    known
}

pub fn written(path: &Path) -> Vec<String> {
    std::fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).collect()
}
