//! The in-memory datastore as API servers see it: with faults, and with every commit reported to the invariants. Backup and restore.

use std::time::Duration;

use async_trait::async_trait;
use store::{
    Engine, KeyRange, KeyValue, Kv, KvError, LeaseId, LeaseStatus, Op, PutRequest, RangeRequest, RangeResponse, Revision, StoreStatus, Txn,
    TxnResponse, Watch, WatchRequest, WatchResponse,
};

use crate::history::{Actor, Write};
use crate::invariants::Checker;
use crate::network::{ACTOR, Stall};
use crate::object::Objects;
use crate::process::{Host, Process, Role};
use crate::world::{sleep_until, world};

type Result<T> = std::result::Result<T, KvError>;

/// Keys that are not objects, or that a converged cluster keeps writing.
const UNTRACKED: [&str; 4] = ["leases/", "masterleases/", "events/", "nodeports/"];
/// More revisions than a restored cluster writes before all watchers have reconnected.
const BACKUP_AGE: Revision = 1500;

pub fn new_engine() -> Engine {
    Engine::in_memory(store::EngineOptions::default(), &base::Tasks::new())
}

pub struct Connection {
    server: &'static Process,
    engine: Engine,
}

impl Connection {
    pub fn new(server: &'static Process) -> Self {
        Self { server, engine: world().engine() }
    }

    /// The hundreds of calls of a starting server are exempt from faults, or it would rarely become ready.
    fn is_serving(&self) -> bool {
        self.server.state.lock().service.is_some()
    }

    fn observe(&self, operation: &Op) {
        let (key, value) = match operation {
            Op::Put(put) => (&put.key, Some(&put.value[..])),
            Op::Delete(delete) => (&delete.range.key, None),
            Op::Range(_) => return,
            Op::Txn(_) => panic!("nested transactions are not observed"),
        };
        let actor = ACTOR.try_with(Actor::clone).unwrap_or_else(|_| Actor::new(self.server, "apiserver".into()));
        let (client, key) = (actor.process, String::from_utf8_lossy(key));
        world().history.digest(&key, value);
        let Some(key) = key.strip_prefix("/registry/") else { return };
        if matches!(key, "leases/kube-system/kube-scheduler" | "leases/kube-system/kube-controller-manager") {
            world().set_leader(client);
        }
        if UNTRACKED.iter().any(|prefix| key.starts_with(prefix)) {
            return;
        }
        let (old, new) = world().objects.apply(key, value);
        let Some(object) = new.clone().or(old.clone()) else { return };
        world().commit(Write { actor, old, object, is_removal: new.is_none() });
        client.host.count_write();
        self.server.host.count_write();
    }
}

#[async_trait]
impl Kv for Connection {
    async fn txn(&self, txn: Txn) -> Result<TxnResponse> {
        if self.is_serving() {
            self.server.host.latency().await;
        }
        if !self.server.is_alive() {
            return Err(KvError::Timeout);
        }
        // Without a yield between the commit and its observation, the invariants see writes in commit order.
        let response = tokio::task::unconstrained(self.engine.txn(txn.clone())).await?;
        let applied = if response.succeeded { txn.success } else { txn.failure };
        applied.iter().for_each(|operation| self.observe(operation));
        if !self.server.is_alive() || (self.is_serving() && self.server.host.loses(15)) { Err(KvError::Timeout) } else { Ok(response) }
    }

    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn Watch>> {
        Ok(Box::new(StalledWatch { inner: self.engine.watch(request).await?, host: self.server.host, held: None }))
    }

    /// A single control plane embeds its datastore.
    fn revision_at_hand(&self) -> Option<Revision> {
        self.engine.revision_at_hand().filter(|_| world().hosts(&[Role::ApiServer]).len() == 1)
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        self.engine.range(request).await
    }

    async fn compact(&self, revision: Revision, physical: bool) -> Result<()> {
        self.engine.compact(revision, physical).await
    }

    async fn lease_grant(&self, id: LeaseId, ttl: Duration) -> Result<LeaseStatus> {
        self.engine.lease_grant(id, ttl).await
    }

    async fn lease_revoke(&self, id: LeaseId) -> Result<()> {
        self.engine.lease_revoke(id).await
    }

    async fn lease_keep_alive(&self, id: LeaseId) -> Result<Duration> {
        self.engine.lease_keep_alive(id).await
    }

    async fn lease_status(&self, id: LeaseId) -> Result<LeaseStatus> {
        self.engine.lease_status(id).await
    }

    async fn leases(&self) -> Result<Vec<LeaseId>> {
        self.engine.leases().await
    }

    async fn status(&self) -> Result<StoreStatus> {
        self.engine.status().await
    }
}

struct StalledWatch {
    inner: Box<dyn Watch>,
    host: &'static Host,
    /// Kept here, because `next` must be cancel safe.
    held: Option<(WatchResponse, Stall)>,
}

#[async_trait]
impl Watch for StalledWatch {
    async fn next(&mut self) -> Result<WatchResponse> {
        let until = match &self.held {
            Some((_, stall)) => stall.until,
            None => self.held.insert((self.inner.next().await?, self.host.stall(None))).1.until,
        };
        sleep_until(until).await;
        let (response, stall) = self.held.take().expect("set above");
        if stall.expires { Err(KvError::Compacted { compact_revision: response.revision }) } else { Ok(response) }
    }

    async fn request_progress(&mut self) -> Result<()> {
        self.inner.request_progress().await
    }
}

pub struct Backup {
    revision: Revision,
    keys: Vec<KeyValue>,
    objects: Objects,
    checker: Checker,
}

/// Both methods complete without yielding if they run unconstrained.
impl Backup {
    pub async fn take() -> Result<Self> {
        let engine = world().engine();
        let RangeResponse { revision, kvs: mut keys, .. } = engine.range(RangeRequest::new(KeyRange::prefix("/registry/"))).await?;
        keys.retain(|key| key.lease == 0);
        keys.sort_by_key(|key| key.mod_revision);
        advance(&engine, revision + BACKUP_AGE).await?;
        let world = world();
        Ok(Self { revision, keys, objects: world.objects.clone(), checker: world.checker.clone() })
    }

    /// `oxikube backup restore` bumps the revision. A plain `etcdctl snapshot restore` does not, so clients see it go back.
    pub async fn restore(self, bumps_revision: bool) -> Result<()> {
        let engine = new_engine();
        for keys in self.keys.chunk_by(|left, right| left.mod_revision == right.mod_revision) {
            advance(&engine, keys[0].mod_revision - 1).await?;
            let success = keys.iter().map(|key| Op::Put(PutRequest::new(key.key.clone(), key.value.clone()))).collect();
            engine.txn(Txn { success, ..Txn::default() }).await?;
        }
        let revision = if bumps_revision { world().engine().revision() + 1 } else { self.revision };
        advance(&engine, revision).await?;
        engine.compact(revision, false).await?;
        let mut world = world();
        (world.engine, world.objects, world.checker) = (Some(engine), self.objects, self.checker);
        Ok(())
    }
}

async fn advance(engine: &Engine, revision: Revision) -> Result<()> {
    while engine.revision() < revision {
        engine.put(PutRequest::new("padding", "")).await?;
    }
    Ok(())
}
