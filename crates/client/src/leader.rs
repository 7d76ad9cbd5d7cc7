//! Leader election on a Lease (client-go/tools/leaderelection): one holder at a time, judged by this process's own monotonic clock, never by the
//! timestamps that others wrote.

mod short;

use std::time::Duration;

use api::coordination::v1::{Lease, LeaseSpec};
use api::meta::v1::{MicroTime, ObjectMeta};
use base::Tasks;
use kube::api::PostParams;
use kube::{Api, Client, Error};
use tokio::time::Instant;

pub use self::short::ShortLease;

#[derive(Clone, Debug)]
pub struct LeaderOptions {
    pub namespace: String,
    pub name: String,
    /// Unique to this process: host name, underscore, uuid.
    pub identity: String,
    /// How long others wait after the last renewal that they saw. 15 s unless told.
    pub lease_duration: Duration,
    /// How long the leader tries to renew before it gives up. 10 s.
    pub renew_deadline: Duration,
    /// Between tries. 2 s.
    pub retry_period: Duration,
}

impl LeaderOptions {
    pub fn new(namespace: impl Into<String>, name: impl Into<String>, identity: impl Into<String>) -> Self {
        Self {
            namespace: namespace.into(),
            name: name.into(),
            identity: identity.into(),
            lease_duration: Duration::from_secs(15),
            renew_deadline: Duration::from_secs(10),
            retry_period: Duration::from_secs(2),
        }
    }
}

/// Use: `acquire().await`, then work while `hold(..).await` runs; stop the work (usually the process) when it returns.
pub struct LeaderElector {
    options: LeaderOptions,
    leases: Api<Lease>,
    /// The Lease as last seen and when it was first seen so.
    observed: Option<(Lease, Instant)>,
    /// When the last successful attempt began. Its response may arrive much later, as in a process that was paused.
    renewed: Instant,
    short: Option<ShortLease>,
    /// A decaying maximum of how long attempts take.
    latency: Duration,
}

/// How leadership ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// Others may lead now: the renewals failed for too long or somebody took the Lease.
    Lost,
    /// The group of tasks was stopped and the Lease released.
    Released,
}

impl LeaderElector {
    pub fn new(client: Client, options: LeaderOptions) -> Self {
        let leases = Api::namespaced(client, &options.namespace);
        Self { options, leases, observed: None, renewed: base::clock::monotonic(), short: None, latency: Duration::ZERO }
    }

    #[must_use]
    pub fn with_short_lease(self, short: Option<ShortLease>) -> Self {
        Self { short, ..self }
    }

    /// The duration to write into the Lease. A short one grows while the API is slow, or it would expire before its renewal returned.
    fn duration(&self) -> Duration {
        let short = Duration::from_secs((4 * self.latency).as_secs() + 1).max(short::DURATION);
        if self.short.is_some() { short.min(self.options.lease_duration) } else { self.options.lease_duration }
    }

    /// The pause of a candidate.
    fn poll_period(&self) -> Duration {
        match (&self.short, &self.observed) {
            (Some(_), Some((_, since))) => short::DURATION.saturating_sub(since.elapsed()).max(short::RETRY_PERIOD),
            _ => self.options.retry_period.mul_f64(1.0 + 1.2 * rand::random::<f64>()),
        }
    }

    fn renew_period(&self) -> Duration {
        let short = short::RENEW_PERIOD.saturating_sub(self.renewed.elapsed()).max(short::RETRY_PERIOD);
        if self.short.is_some() { short } else { self.options.retry_period }
    }

    /// Waits until this process leads.
    pub fn acquire(&mut self) -> base::Boxed<'_, ()> {
        Box::pin(self.wait_for_turn())
    }

    async fn wait_for_turn(&mut self) {
        if self.observed.is_none() {
            tracing::info!(lease = self.options.name, identity = self.options.identity, "waiting for leadership");
        }
        loop {
            match self.attempt(base::clock::monotonic() + self.options.renew_deadline).await {
                Ok(true) if self.renewed.elapsed() < self.options.renew_deadline => break,
                Ok(_) => {}
                Err(error) => tracing::warn!(lease = self.options.name, error, "cannot read or write the lease; retrying"),
            }
            tokio::time::sleep(self.poll_period()).await;
        }
        tracing::info!(lease = self.options.name, "became leader");
    }

    /// Renews until leadership is lost or `tasks` are stopped; then the Lease is released so that another one can lead at once.
    pub fn hold<'a>(&'a mut self, tasks: &'a Tasks) -> base::Boxed<'a, Ended> {
        Box::pin(async move {
            let ended = self.renew_for_ever(tasks).await;
            self.short.iter().for_each(|short| short.set(None));
            ended
        })
    }

    async fn renew_for_ever(&mut self, tasks: &Tasks) -> Ended {
        loop {
            let deadline = self.renewed + if self.short.is_some() { short::RENEW_DEADLINE } else { self.options.renew_deadline };
            tokio::select! { () = tasks.stopping() => {
                    self.release().await;
                    return Ended::Released;
                }
                () = tokio::time::sleep_until(deadline.min(base::clock::monotonic() + self.renew_period())) => {}
            }
            if base::simulation::injected_bug("leader-ignores-expiry") && base::clock::monotonic() >= deadline {
                tasks.stopping().await;
            }
            match self.attempt(deadline).await {
                Ok(false) if !self.observed_holder_is_self() => {
                    tracing::error!(lease = self.options.name, "another process took the leadership");
                    return Ended::Lost;
                }
                Ok(_) => {}
                Err(error) => tracing::warn!(lease = self.options.name, error, "cannot renew the lease; retrying"),
            }
            if base::clock::monotonic() >= deadline {
                tracing::error!(lease = self.options.name, "leadership lost: the lease could not be renewed in time");
                return Ended::Lost;
            }
        }
    }

    /// One try, which a silent server may take half the renew deadline of, as upstream's: the second half is for another connection.
    async fn attempt(&mut self, deadline: Instant) -> Result<bool, String> {
        let started = base::clock::monotonic();
        let (duration, mut patience) = (self.duration(), deadline.min(started + self.options.renew_deadline / 2));
        if let Some(short) = &self.short {
            short.limit(started + duration);
            patience = patience.min(started + duration / 2);
        }
        let outcome = tokio::time::timeout_at(patience, self.try_acquire_or_renew()).await;
        self.latency = started.elapsed().max(self.latency * 3 / 4);
        match outcome {
            Ok(Ok(true)) => {
                self.renewed = started;
                self.short.iter().for_each(|short| short.set(Some(started + duration)));
                Ok(true)
            }
            Ok(outcome) => outcome.map_err(|error| error.to_string()),
            Err(_) => Err("no response from the server in time".into()),
        }
    }

    /// Whether this process holds the Lease now.
    async fn try_acquire_or_renew(&mut self) -> Result<bool, Error> {
        let current = self.leases.get_opt(&self.options.name).await?;
        // After the answer, which may tell of a renewal that came while it was waited for.
        let now = base::clock::monotonic();
        let Some(current) = current else {
            return match self.leases.create(&PostParams::default(), &self.new_lease()).await {
                Ok(lease) => {
                    self.observed = Some((lease, now));
                    Ok(true)
                }
                Err(Error::Api(status)) if status.is_already_exists() => Ok(false),
                Err(error) => Err(error),
            };
        };
        if self.observed.as_ref().is_none_or(|(seen, _)| seen.spec != current.spec) {
            self.observed = Some((current.clone(), now));
        }
        let since = self.observed.as_ref().map_or(now, |(_, since)| *since);
        let holder = holder(&current);
        let ours = holder == self.options.identity;
        let is_busy = now < since + self.options.lease_duration && self.short.as_ref().is_some_and(|short| (short.is_alive)(holder));
        if !ours && !holder.is_empty() && (is_busy || now < since + lease_time(&current, self.options.lease_duration)) {
            return Ok(false);
        }
        let next = self.next_lease(current, ours);
        match self.leases.replace(&self.options.name, &PostParams::default(), &next).await {
            Ok(lease) => {
                self.observed = Some((lease, base::clock::monotonic()));
                Ok(true)
            }
            Err(Error::Api(status)) if status.is_conflict() => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn new_lease(&self) -> Lease {
        let metadata =
            ObjectMeta { name: Some(self.options.name.clone()), namespace: Some(self.options.namespace.clone()), ..ObjectMeta::default() };
        self.next_lease(Lease { metadata, spec: None }, false)
    }

    fn next_lease(&self, mut lease: Lease, renewal: bool) -> Lease {
        let old = lease.spec.take().unwrap_or_default();
        let now = MicroTime(base::clock::now());
        let transitions = old.lease_transitions.unwrap_or(0);
        lease.spec = Some(LeaseSpec {
            holder_identity: Some(self.options.identity.clone()),
            lease_duration_seconds: i32::try_from(self.duration().as_secs()).ok(),
            acquire_time: if renewal { old.acquire_time.clone() } else { Some(now.clone()) },
            renew_time: Some(now),
            lease_transitions: Some(if renewal || old.holder_identity.is_none() { transitions } else { transitions + 1 }),
            ..old
        });
        lease
    }

    fn observed_holder_is_self(&self) -> bool {
        self.observed.as_ref().is_some_and(|(lease, _)| holder(lease) == self.options.identity)
    }

    async fn release(&mut self) {
        let Some((mut lease, _)) = self.observed.take().filter(|(lease, _)| holder(lease) == self.options.identity) else { return };
        let now = MicroTime(base::clock::now());
        let spec = lease.spec.get_or_insert_default();
        spec.holder_identity = Some(String::new());
        spec.lease_duration_seconds = Some(1);
        spec.acquire_time = Some(now.clone());
        spec.renew_time = Some(now);
        let params = PostParams::default();
        let released = self.leases.replace(&self.options.name, &params, &lease);
        match tokio::time::timeout(self.options.retry_period, released).await {
            Ok(Ok(_)) => tracing::info!(lease = self.options.name, "released the leadership"),
            Ok(Err(error)) => tracing::warn!(lease = self.options.name, %error, "cannot release the leadership"),
            Err(_) => tracing::warn!(lease = self.options.name, "cannot release the leadership: no response"),
        }
    }
}

fn holder(lease: &Lease) -> &str {
    lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref()).unwrap_or_default()
}

/// Others' Leases count by the duration that they promised.
fn lease_time(lease: &Lease, default: Duration) -> Duration {
    let seconds = lease.spec.as_ref().and_then(|spec| spec.lease_duration_seconds).and_then(|seconds| u64::try_from(seconds).ok());
    seconds.map_or(default, Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::{Script, status};

    fn lease(holder: &str) -> String {
        serde_json::json!({"kind": "Lease", "apiVersion": "coordination.k8s.io/v1", "metadata": {"name": "kcm", "namespace": "kube-system", "resourceVersion": "4"},
            "spec": {"holderIdentity": holder, "leaseDurationSeconds": 15, "leaseTransitions": 1, "renewTime": "2020-01-01T00:00:00.000000Z"}})
        .to_string()
    }

    fn elector(script: &Script) -> LeaderElector {
        LeaderElector::new(script.client(), LeaderOptions::new("kube-system", "kcm", "me"))
    }

    #[tokio::test(start_paused = true)]
    async fn creates_the_lease_when_there_is_none() {
        let script = Script::new([status(404, "NotFound").to_string(), lease("me")]);
        script.code(0, 404);
        elector(&script).acquire().await;
        assert!(script.requests()[1].starts_with("POST /apis/coordination.k8s.io/v1/namespaces/kube-system/leases"));
        assert!(script.requests()[1].contains("\"leaseTransitions\":0"), "{:?}", script.requests());
    }

    #[tokio::test(start_paused = true)]
    async fn waits_out_anothers_lease_by_its_own_clock() {
        // However old the other's renew time looks, its 15 s begin when it was first seen.
        let mut answers = vec![lease("other"); 30];
        answers.push(lease("me"));
        let script = Script::new(answers);
        let start = base::clock::monotonic();
        let mut elector = elector(&script);
        tokio::select! {
            () = elector.acquire() => {}
            () = script.used_up() => {}
        }
        assert!(start.elapsed() >= Duration::from_secs(15));
        let writes: Vec<_> = script.requests().into_iter().filter(|request| request.starts_with("PUT")).collect();
        assert!(writes[0].contains("\"leaseTransitions\":2"), "{writes:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn gives_up_after_the_renew_deadline() {
        let mut answers = vec![lease(""), lease("me")];
        answers.extend(vec![status(500, "InternalError").to_string(); 20]);
        let script = Script::new(answers);
        (2..22).for_each(|index| script.code(index, 500));
        let mut elector = elector(&script);
        elector.acquire().await;
        let start = base::clock::monotonic();
        assert_eq!(elector.hold(&Tasks::new()).await, Ended::Lost);
        assert_eq!(start.elapsed().as_secs(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_server_leaves_time_for_another_try() {
        // Requests after the last answer get none.
        let script = Script::new([lease(""), lease("me")]);
        let mut elector = elector(&script);
        elector.acquire().await;
        let start = base::clock::monotonic();
        assert_eq!(elector.hold(&Tasks::new()).await, Ended::Lost);
        assert_eq!((start.elapsed().as_secs(), script.requests().len()), (10, 2 + 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_after_acquiring_counts_toward_the_deadline() {
        let script = Script::new([lease(""), lease("me")]);
        let mut elector = elector(&script);
        elector.acquire().await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        let start = base::clock::monotonic();
        assert_eq!((elector.hold(&Tasks::new()).await, start.elapsed().as_secs()), (Ended::Lost, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn releases_when_stopped() {
        let script = Script::new([lease(""), lease("me"), lease("")]);
        let mut elector = elector(&script);
        elector.acquire().await;
        let tasks = Tasks::new();
        tasks.stop();
        assert_eq!(elector.hold(&tasks).await, Ended::Released);
        assert!(script.requests()[2].contains("\"holderIdentity\":\"\""), "{:?}", script.requests());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_answer_does_not_shorten_anothers_lease() {
        let slow = tower::service_fn(|_: http::Request<kube::client::Body>| async {
            tokio::time::sleep(Duration::from_secs(4)).await;
            Ok::<_, tower::BoxError>(http::Response::new(kube::client::Body::from(lease("other").into_bytes())))
        });
        let mut elector = LeaderElector::new(Client::new(slow, "default"), LeaderOptions::new("kube-system", "kcm", "me"));
        assert!(!elector.try_acquire_or_renew().await.expect("an answer"));
        assert_eq!(elector.observed.map(|(_, since)| since), Some(base::clock::monotonic()));
    }
}
