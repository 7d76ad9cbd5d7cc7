//! Leases of a few seconds. A leader that is late to renew one pauses its writes instead of ending its term, so a busy CPU or an etcd
//! election costs it no restart.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request};
use kube::Client;
use kube::client::Body;
use tokio::sync::watch;
use tokio::time::Instant;
use tower::BoxError;

pub(super) const DURATION: Duration = Duration::from_secs(3);
pub(super) const RENEW_PERIOD: Duration = Duration::from_secs(1);
pub(super) const RETRY_PERIOD: Duration = Duration::from_millis(250);
/// Its writes are paused, so a leader may outlast its Lease. This stays below the nodes' grace period, or it would blame them for its own outage.
pub(super) const RENEW_DEADLINE: Duration = Duration::from_secs(25);
/// For writes that are in flight when the Lease expires.
const MARGIN: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
#[error("this process is not the leader")]
struct NotLeader;

/// Shared by an elector and the clients of its component. Cheap to clone.
#[derive(Clone)]
pub struct ShortLease {
    /// `None` outside a term.
    writable_until: watch::Sender<Option<Instant>>,
    pub(super) is_alive: Arc<dyn Fn(&str) -> bool + Send + Sync>,
}

impl ShortLease {
    /// `is_alive`: whether the holder with this identity is known to be running. It then gets the full lease duration.
    pub fn new(is_alive: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self { writable_until: watch::Sender::new(None), is_alive: Arc::new(is_alive) }
    }

    /// A client whose writes wait while the Lease is overdue, and fail outside a term. The component must use no other.
    pub fn guard(&self, client: Client) -> Client {
        let (until, namespace) = (self.writable_until.clone(), client.default_namespace().to_owned());
        let service = tower::service_fn(move |request: Request<Body>| {
            let (client, mut until) = (client.clone(), until.subscribe());
            async move {
                if request.method() != Method::GET {
                    until.wait_for(|until| until.is_none_or(|until| base::clock::monotonic() < until)).await?.ok_or(NotLeader)?;
                }
                Ok::<_, BoxError>(client.send(request).await?)
            }
        });
        Client::new(service, namespace)
    }

    /// Before a renewal, which may shorten the Lease even if its response is lost.
    pub(super) fn limit(&self, expiry: Instant) {
        self.writable_until.send_modify(|until| *until = until.map(|until| until.min(expiry - MARGIN)));
    }

    pub(super) fn set(&self, expiry: Option<Instant>) {
        self.writable_until.send_replace(expiry.map(|expiry| expiry - MARGIN));
    }
}

#[cfg(test)]
mod tests {
    use base::Tasks;
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::script::Script;
    use crate::{LeaderElector, LeaderOptions};

    fn elector(holders: &[&str], short: &ShortLease) -> (Script, LeaderElector) {
        let lease = |holder: &&str| serde_json::json!({"spec": {"holderIdentity": holder, "leaseDurationSeconds": 3}}).to_string();
        let script = Script::new(holders.iter().map(lease));
        let elector = LeaderElector::new(script.client(), LeaderOptions::new("ns", "lease", "me"));
        (script, elector.with_short_lease(Some(short.clone())))
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_dead_holder_is_replaced_early() {
        for (holder, seconds) in [("dead", 3), ("busy", 15)] {
            let start = base::clock::monotonic();
            elector(&[holder; 100], &ShortLease::new(|holder| holder == "busy")).1.acquire().await;
            assert_eq!(start.elapsed().as_secs(), seconds);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_server_ends_the_term_only_at_the_longer_deadline() {
        let (_, mut elector) = elector(&["", "me"], &ShortLease::new(|_| false));
        elector.acquire().await;
        let start = base::clock::monotonic();
        elector.hold(&Tasks::new()).await;
        assert_eq!(start.elapsed().as_secs(), RENEW_DEADLINE.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_leader_pauses_its_writes_until_it_has_renewed() {
        let short = ShortLease::new(|_| false);
        let (script, mut elector) = elector(&["", "me", "me", "me", "other"], &short);
        let client = short.guard(Script::new(vec![String::new(); 3]).client());
        let send = async |method: &str| {
            let request = Request::builder().method(method).uri("/").body(Vec::new()).unwrap();
            timeout(Duration::from_secs(2), client.request_text(request)).await.ok().map(|response| response.is_ok())
        };
        elector.acquire().await;
        assert!(script.requests()[1].contains("\"leaseDurationSeconds\":3"));
        assert_eq!(send("POST").await, Some(true));
        sleep(DURATION - MARGIN).await;
        assert_eq!((send("GET").await, send("POST").await), (Some(true), None));
        let tasks = Tasks::new();
        assert_eq!(tokio::join!(send("POST"), elector.hold(&tasks)).0, Some(true));
        assert_eq!(send("POST").await, Some(false));
    }
}
