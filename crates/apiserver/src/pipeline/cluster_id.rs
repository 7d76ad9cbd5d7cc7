//! Refuses requests that are pinned to another cluster. A node that followed an empty cluster under the same CA would delete its pods.

use api::core::v1::Namespace;
use api::{Reason, StatusError};
use http::HeaderMap;

use crate::cache::Objects;

/// Sees the requests that are pinned to this cluster, before authentication. Must not block.
pub trait NodeGate: std::fmt::Debug + Send + Sync {
    /// Refuses the request, lets it pass, or returns the JSON response to it.
    fn intercept(&self, path: &str, headers: &HeaderMap) -> Result<Option<String>, StatusError>;
}

/// A cluster's ID is the UID of its `kube-system` namespace. Returns the response of `gate`, if it has one.
pub fn check(objects: &Objects, gate: Option<&dyn NodeGate>, path: &str, headers: &HeaderMap) -> Result<Option<String>, StatusError> {
    let Some(expected) = headers.get(client::servers::CLUSTER_ID) else { return Ok(None) };
    match objects.get::<Namespace>(None, "kube-system") {
        Some(namespace) if namespace.metadata.uid.as_ref().is_some_and(|uid| expected == uid) => {
            gate.map_or(Ok(None), |gate| gate.intercept(path, headers))
        }
        _ => Err(StatusError::new(Reason::ServiceUnavailable, "this API server does not belong to the cluster that the client has joined")),
    }
}
