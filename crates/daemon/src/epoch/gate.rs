//! The API server's side of epochs: states its own, receives notices, and refuses the nodes of any other.

use api::{Reason, StatusError};
use client::servers::{CLUSTER_ID, EPOCH};
use http::HeaderMap;
use node_state::epoch::{Epoch, State};
use parking_lot::RwLock;
use steps::epoch::peers::{self, Statement};
use steps::epoch::rules;
use tokio::sync::watch;

#[derive(Debug)]
pub struct Gate {
    pub(super) statement: RwLock<Statement>,
    pub(super) ca_pem: String,
    pub(super) superseded_by: watch::Sender<Option<Epoch>>,
}

impl apiserver::NodeGate for Gate {
    fn intercept(&self, path: &str, headers: &HeaderMap) -> Result<Option<String>, StatusError> {
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        if path != peers::PATH {
            return admit(&self.statement.read().epoch, header(EPOCH.as_str())).map(|()| None);
        }
        let mut own = Statement { time: base::clock::now(), ..self.statement.read().clone() };
        match header(peers::NOTICE).zip(header(CLUSTER_ID.as_str())).map(|(notice, id)| peers::verify(notice, id, &self.ca_pem)) {
            Some(Ok(other)) if rules::notice_applies(&own.epoch, own.server.ip(), &other) => {
                _ = self.superseded_by.send_replace(Some(other))
            }
            Some(Err(error)) => tracing::debug!("ignoring an epoch notice: {error:#}"),
            _ => {}
        }
        // The client is anonymous.
        own.epoch.former_workers = None;
        serde_json::to_string(&own).map(Some).map_err(StatusError::internal)
    }
}

fn admit(own: &Epoch, pinned: Option<&str>) -> Result<(), StatusError> {
    let problem = match pinned {
        Some(number) if number.parse() != Ok(own.number) => "this API server is in another epoch than the node: the cluster was restored",
        // A node of an earlier release would follow any cluster with its ID.
        None if own.state == State::Copy => "this API server belongs to a restored copy of the cluster that the node has joined",
        _ => return Ok(()),
    };
    Err(StatusError::new(Reason::ServiceUnavailable, problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_of_other_epochs_are_refused() {
        let admitted = |state| {
            [None, Some("4"), Some("5"), Some("6"), Some("x")]
                .map(|pin| admit(&Epoch { number: 5, state, ..Epoch::default() }, pin).is_ok())
        };
        assert_eq!(admitted(State::Active), [true, false, true, false, false]);
        assert_eq!(admitted(State::Copy), [false, false, true, false, false]);
    }
}
