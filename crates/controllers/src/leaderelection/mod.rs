//! Coordinated leader election (KEP-4355): assigns each Lease to the best of its LeaseCandidates.

mod plan;

use std::time::Duration;

use api::coordination::v1::{Lease, LeaseSpec};
use api::coordination::v1beta1::LeaseCandidate;
use api::meta::v1::{MicroTime, ObjectMeta};
use client::{Api, Client, Informer, ObjectKey, WorkQueue};
use kube::api::{DeleteParams, PostParams, Preconditions};

use crate::context::Context;
use crate::frame::{Controller, Error, Next, Result};
use plan::name;

const NAME: &str = "leader-election-controller";
const BY_LEASE: &str = "lease";
/// Leases and pings expire without an event. A check reads only caches.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

pub struct LeaderElection {
    candidates: Informer<LeaseCandidate>,
    leases: Informer<Lease>,
    client: Client,
}

fn lease_key(candidate: &LeaseCandidate) -> ObjectKey {
    ObjectKey::new(candidate.metadata.namespace.as_deref().unwrap_or_default(), &candidate.spec.lease_name)
}

impl LeaderElection {
    pub fn new(context: &Context) -> Self {
        let candidates: Informer<LeaseCandidate> = context.informer();
        candidates.index(BY_LEASE, |candidate| vec![lease_key(candidate).to_string()]);
        Self { candidates, leases: context.informer(), client: context.client(NAME) }
    }

    /// Fails with a conflict if the holder has renewed the Lease since `current` was cached.
    async fn write_lease(&self, key: &ObjectKey, current: Option<&Lease>, spec: LeaseSpec) -> Result<()> {
        let (api, params) = (Api::<Lease>::namespaced(self.client.clone(), &key.namespace), PostParams::default());
        let named = || ObjectMeta { name: Some(key.name.clone()), ..ObjectMeta::default() };
        let lease = Lease { metadata: current.map_or_else(named, |lease| lease.metadata.clone()), spec: Some(spec) };
        let written = if current.is_some() { api.replace(&key.name, &params, &lease).await } else { api.create(&params, &lease).await };
        match written.map_err(Error::from) {
            Err(error) if !error.is_already_exists() && !error.is_namespace_terminating() => Err(error),
            _ => Ok(()),
        }
    }
}

impl Controller for LeaderElection {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        NAME
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let queue = queue.clone();
        self.candidates.on_change(move |delta| queue.add(lease_key(delta.object())));
    }

    async fn synced(&self) {
        tokio::join!(self.candidates.synced(), self.leases.synced());
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let cached = self.candidates.by_index(BY_LEASE, &key.to_string());
        if cached.is_empty() {
            return Ok(Next::Done);
        }
        let candidates: Vec<&LeaseCandidate> = cached.iter().map(AsRef::as_ref).collect();
        let (lease, now) = (self.leases.get_key(key), base::clock::now());
        let plan = plan::plan(&candidates, &lease.as_ref().and_then(|lease| lease.spec.clone()).unwrap_or_default(), now);

        let api = Api::<LeaseCandidate>::namespaced(self.client.clone(), &key.namespace);
        for mut candidate in plan.ping.into_iter().cloned() {
            candidate.spec.ping_time = Some(MicroTime(now));
            api.replace(name(&candidate), &PostParams::default(), &candidate).await?;
        }
        if let Some(spec) = plan.lease.map_err(Error::Retry)? {
            self.write_lease(key, lease.as_deref(), spec).await?;
        }
        for candidate in plan.delete {
            let unchanged = Preconditions { uid: None, resource_version: candidate.metadata.resource_version.clone() };
            api.delete(name(candidate), &DeleteParams::default().preconditions(unchanged)).await?;
        }
        Ok(Next::After(CHECK_PERIOD))
    }

    fn retry_within(&self, _key: &ObjectKey) -> Option<Duration> {
        Some(plan::PING_TIMEOUT.unsigned_abs())
    }
}
