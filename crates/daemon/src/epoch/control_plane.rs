//! A control plane keeps its epoch in the datastore, stops when a newer one supersedes it, and notifies the members that its own supersedes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::Client;
use node_state::epoch::{Epoch, Fence, Record, State, includes};
use node_state::report::Check;
use node_state::{Installation, layout};
use parking_lot::RwLock;
use steps::epoch::peers::{self, Statement};
use steps::epoch::rules::{self, Verdict};
use steps::epoch::{KEY, advice, own_server};
use store::{Compare, Engine, KeyRange, Kv, Op, PutRequest, RangeRequest, Txn};

use super::gate::Gate;
use super::{COMPONENT, copy, fence, record};
use crate::supervisor::Supervisor;

const INTERVAL: Duration = Duration::from_secs(2);
const DATASTORE_TIMEOUT: Duration = Duration::from_secs(5);
/// A notice is valid only as long as the certificate that signed it.
const NOTICE_LIFETIME: Duration = Duration::from_secs(3600);

#[derive(Clone)]
pub struct Guard {
    pub gate: Arc<Gate>,
    node: Arc<Installation>,
    supervisor: Supervisor,
}

impl Guard {
    /// Runs before the datastore opens, so that superseded members never form a quorum.
    pub async fn start(node: &Installation, supervisor: &Supervisor) -> Result<Self> {
        let (epoch, server) = (initial(node).await?, own_server(node)?);
        let statement = RwLock::new(Statement { epoch, server, has_quorum: false, time: base::clock::now(), notice: None });
        let ca_pem = pki::files::read_required(&node.layout.pki().join("ca.crt"))?;
        let gate = Arc::new(Gate { statement, ca_pem, superseded_by: Default::default() });
        let guard = Self { gate, node: Arc::new(node.clone()), supervisor: supervisor.clone() };
        guard.check_peers().await;
        Ok(guard)
    }

    fn epoch(&self) -> Epoch {
        self.gate.statement.read().epoch.clone()
    }

    async fn stop_for(&self, newer: &Epoch) {
        let superseded = Fence::Superseded { by: newer.control_planes.clone(), member_id: self.node.identity.member_id.clone() };
        fence(&self.node, &self.supervisor, superseded).await;
    }

    /// Returns the number of an epoch to reject. Does not return if this member is superseded.
    async fn check_peers(&self) -> Option<u64> {
        let Statement { epoch, server, has_quorum, .. } = self.gate.statement.read().clone();
        let others = epoch.control_planes.iter().filter(|other| self.node.is_etcd_member() && other.ip() != server.ip());
        let addresses = others.map(ToString::to_string).collect();
        let peers: Vec<_> = peers::survey(&self.node, addresses).await.into_iter().map(|(_, statement)| statement).collect();
        match rules::for_member(&epoch, server.ip(), has_quorum, &peers) {
            Verdict::Continue => {}
            Verdict::Reject(number) => return Some(number),
            Verdict::SupersededBy(newer) => self.stop_for(newer).await,
        }
        None
    }

    /// Awaits `quorum`, which a superseded member may never get, and then loads the stored epoch.
    pub async fn load(&self, engine: &Engine, quorum: impl Future<Output = Result<()>>) -> Result<()> {
        let mut quorum = std::pin::pin!(quorum);
        loop {
            let check = async {
                tokio::time::sleep(INTERVAL).await;
                self.check_peers().await
            };
            tokio::select! {
                result = &mut quorum => break result?,
                _ = check => {}
            }
        }
        loop {
            match read(engine).await {
                Ok((stored, _)) => {
                    let epoch = self.merged(stored, engine);
                    self.gate.statement.write().epoch = epoch;
                    return Ok(());
                }
                Err(error) => tracing::warn!("cannot read the cluster's epoch; retrying: {error:#}"),
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Runs before the controllers start. `node` now has its cluster and member IDs.
    pub async fn serve(mut self, node: &Installation, engine: &Engine, admin: &Client) -> Result<()> {
        self.node = Arc::new(node.clone());
        record(node, |record| record.host = Some(record.this_host()));
        let epoch = self.epoch();
        let must_detach = epoch.state != State::Active && epoch.former_workers.is_none();
        let workers = if must_detach { Some(copy::detach(admin, node).await.context("detaching the original's nodes")?) } else { None };
        self.update(engine, |epoch| epoch.former_workers = epoch.former_workers.take().or(workers)).await;
        advice(&epoch).iter().for_each(|text| tracing::warn!("{text}"));
        let (engine, admin) = (engine.clone(), admin.clone());
        self.supervisor.clone().keep(COMPONENT, move || self.clone().run(engine.clone(), admin.clone()));
        Ok(())
    }

    async fn run(self, engine: Engine, admin: Client) {
        let mut notices = self.gate.superseded_by.subscribe();
        let receive = async {
            let newer = notices.wait_for(Option::is_some).await.ok().and_then(|newer| newer.clone());
            self.stop_for(&newer.unwrap_or_default()).await;
        };
        tokio::join!(receive, self.reconcile(&engine, &admin), self.notify());
    }

    async fn reconcile(&self, engine: &Engine, admin: &Client) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let seen = self.epoch();
            let (rejected, state) = tokio::join!(self.check_peers(), copy::next_state(&self.node, &seen, admin));
            let change = |epoch: &mut Epoch| {
                epoch.rejected = rejected.or(epoch.rejected);
                if epoch.state == seen.state {
                    epoch.state = state;
                }
            };
            self.update(engine, change).await;
        }
    }

    async fn notify(&self) {
        let mut signed: Option<(Epoch, tokio::time::Instant)> = None;
        loop {
            let epoch = self.epoch();
            if signed.as_ref().is_none_or(|(known, at)| *known != epoch || at.elapsed() > NOTICE_LIFETIME) {
                let id = self.node.identity.cluster_id.as_ref().filter(|_| epoch.state == State::Active && !epoch.replaces.is_empty());
                let notice = id.map(|id| peers::sign(&self.node.layout, id, &epoch)).transpose();
                self.gate.statement.write().notice =
                    notice.inspect_err(|error| tracing::error!("cannot sign the epoch: {error:#}")).ok().flatten();
                signed = Some((epoch.clone(), base::clock::monotonic()));
            }
            let notice = self.gate.statement.read().notice.clone();
            if let Some(notice) = notice {
                peers::notify(&self.node, &epoch.replaces, &notice).await;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// The stored epoch with the current members. After a restore, only this node's record has the new one.
    fn merged(&self, stored: Option<Epoch>, engine: &Engine) -> Epoch {
        let Statement { epoch: own, server, .. } = self.gate.statement.read().clone();
        let mut epoch = stored.filter(|stored| stored.number >= own.number).unwrap_or(own);
        let mut members = vec![server];
        if self.node.is_etcd_member() {
            let urls = engine.members().into_iter().flat_map(|member| member.peer_urls);
            members.extend(urls.filter_map(|url| {
                Some(SocketAddr::new(client::servers::authority(&url)?.parse::<SocketAddr>().ok()?.ip(), server.port()))
            }));
            members.sort();
            members.dedup();
        } else if epoch.state == State::Active && !includes(&epoch.control_planes, server.ip()) {
            // A drill may have had production's address in an isolated network, and has now left that network.
            epoch.replaces.clear();
        }
        if epoch.state == State::Pending && epoch.replaces.iter().any(|former| includes(&members, former.ip())) {
            epoch.state = State::Active;
        }
        epoch.replaces.retain(|former| !includes(&members, former.ip()));
        Epoch { control_planes: members, former_workers: epoch.former_workers.filter(|_| epoch.state != State::Active), ..epoch }
    }

    /// A failure is retried at the next interval, so that a datastore over its quota still starts.
    async fn update(&self, engine: &Engine, change: impl FnOnce(&mut Epoch)) {
        let stored = read(engine).await;
        self.gate.statement.write().has_quorum = stored.is_ok();
        let Ok((stored, revision)) = stored else { return };
        let mut epoch = self.merged(stored.clone(), engine);
        change(&mut epoch);
        if stored.as_ref() != Some(&epoch)
            && let Err(error) = write(engine, &epoch, revision).await
        {
            tracing::debug!("cannot store the cluster's epoch: {error:#}");
            return;
        }
        self.gate.statement.write().epoch = epoch.clone();
        self.supervisor.publish(COMPONENT, advice(&epoch).map(|text| Check::warning(COMPONENT, text)).into_iter().collect());
        record(&self.node, |record| record.epoch = Some(epoch));
    }
}

/// The epoch to start with. A single control plane whose disk appears at another address may be a clone, and is treated like a restore.
async fn initial(node: &Installation) -> Result<Epoch> {
    if !node.identity.initialized {
        layout::remove(&node.layout.epoch_file())?;
        return Ok(Epoch::default());
    }
    let (known, mut epoch) = (Record::read(node)?, steps::epoch::last_known(node));
    if let (false, [previous]) = (node.is_etcd_member(), &epoch.control_planes[..])
        && previous.ip() != node.address()?
        && (known.is_from_other_host() || peers::ask_at(node, previous.to_string()).await.is_ok())
    {
        let own = node.clone();
        epoch = tokio::task::spawn_blocking(move || steps::epoch::on_new_host(&own, &epoch)).await??;
        Record::new(node, Some(epoch.clone())).write(node)?;
    }
    Ok(epoch)
}

/// A damaged value counts as none, and is replaced from this node's record.
async fn read(engine: &Engine) -> Result<(Option<Epoch>, store::Revision)> {
    let stored = tokio::time::timeout(DATASTORE_TIMEOUT, engine.range(RangeRequest::new(KeyRange::one(KEY)))).await??.kvs.pop();
    Ok(stored.map_or((None, 0), |stored| (serde_json::from_slice(&stored.value).ok(), stored.mod_revision)))
}

async fn write(engine: &Engine, epoch: &Epoch, revision: store::Revision) -> Result<()> {
    let (compare, success) = (vec![Compare::mod_revision(KEY, revision)], vec![Op::Put(PutRequest::new(KEY, serde_json::to_vec(epoch)?))]);
    let done = tokio::time::timeout(DATASTORE_TIMEOUT, engine.txn(Txn { compare, success, ..Txn::default() })).await??;
    ensure!(done.succeeded, "another control plane changed it at the same time");
    Ok(())
}
