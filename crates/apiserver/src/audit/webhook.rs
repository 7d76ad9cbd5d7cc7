//! Events sent to a server as an EventList (apiserver/plugin/pkg/audit/webhook).

use std::time::Duration;

use base::Boxed;
use bytes::Bytes;

use super::backend::Sink;
use crate::callouts::Named;

/// Upstream: defaultRequestTimeout in apiserver/pkg/util/webhook.
const LIMIT: Duration = Duration::from_secs(30);

pub struct Webhook {
    pub server: Named,
    /// Until the second attempt.
    pub backoff: Duration,
}

fn list(events: &[Bytes]) -> Bytes {
    let mut out = br#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":["#.to_vec();
    out.extend_from_slice(&events.join(&b","[..]));
    out.extend_from_slice(b"]}");
    out.into()
}

impl Sink for Webhook {
    fn write(&self, events: Vec<Bytes>) -> Boxed<'_, Result<(), String>> {
        Box::pin(async move {
            self.server.post(list(&events), LIMIT, self.backoff).await.map_err(|error| error.0)?;
            Ok(())
        })
    }
}
