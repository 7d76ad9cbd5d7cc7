//! The datastore of a control plane: standalone, or a member of the etcd cluster that all control planes form.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use base::Tasks;
use node_state::config::arg_name;
use node_state::report::{Check, Stage};
use node_state::{Installation, notes};
use steps::etcd_config::etcd_options;
use store::{Engine, EngineOptions, KeyRange, Kv, KvError, RangeRequest};
use tokio::task::JoinHandle;

use crate::metrics;
use crate::supervisor::{Exit, Supervisor};

pub const COMPONENT: &str = node_state::report::DATASTORE;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const HEALTH_INTERVAL: Duration = Duration::from_secs(2);
/// A datastore whose writer has died may never finish closing.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(8);
const NO_QUORUM: &str = "etcd has no quorum: more than half of the control planes must be running and reach each other";
pub struct Datastore {
    pub engine: Engine,
    tasks: Tasks,
    /// The etcd server of a member.
    server: Option<JoinHandle<()>>,
}

fn standalone_options(node: &Installation, etcd: &etcd::Options) -> EngineOptions {
    const ACTING: &[&str] = &["quota-backend-bytes", "max-request-bytes", "max-txn-ops", "listen-metrics-urls"];
    for name in node.config.etcd_arg.iter().map(|arg| arg_name(arg)).filter(|name| !ACTING.contains(name)) {
        notes::tell(&node.layout, &format!("--etcd-arg {name} takes effect when a second control plane joins."));
    }
    EngineOptions {
        // In etcd, a negative quota means none.
        quota_bytes: u64::try_from(etcd.quota_backend_bytes).unwrap_or(u64::MAX),
        max_request_bytes: etcd.max_request_bytes,
        max_txn_ops: etcd.max_txn_ops,
        ..EngineOptions::under_cache()
    }
}

impl Datastore {
    pub async fn open(node: &Installation, supervisor: &Supervisor) -> Result<Self> {
        let (tasks, mut options) = (supervisor.essential(COMPONENT), etcd_options(node)?);
        let (metrics_urls, mut member) = (options.listen_metrics_urls.take(), None);
        let (engine, server) = if node.is_etcd_member() {
            let server = etcd::Server::init(options.clone(), &tasks).await.context("opening the etcd member")?;
            member = Some(etcd::Frontend::of_server(&server, &options));
            let (engine, serving, supervisor) = (server.store(), server.run(tasks.clone()), supervisor.clone());
            let removed = "this control plane was removed from the cluster. Its data is kept. To rejoin, run the command from \
                           `oxikube token --control-plane` here. To clean up the host: oxikube leave";
            let exit = |ended: Result<(), etcd::Error>| {
                ended.map_or_else(|error| Exit::Restart(format!("etcd failed: {error}")), |()| Exit::Fatal(removed.into()))
            };
            (engine, Some(tokio::spawn(async move { supervisor.exit(exit(serving.await)) })))
        } else {
            (Engine::open(&node.layout.store(), standalone_options(node, &options), &tasks).context("opening the datastore")?, None)
        };
        // `etcdctl auth enable` must not lock out the API server.
        let engine = engine.acting_as(store::Identity::Server);
        let local = crate::etcd_endpoint::serve(node, &engine, &tasks).await?;
        steps::backups::automatic::record_binary(&node.layout);
        metrics::serve_datastore(member.unwrap_or(local).into(), metrics_urls.as_deref(), supervisor, &tasks).await?;
        tasks.spawn_critical("datastore health", report_health(engine.clone(), supervisor.clone()));
        tasks.spawn("etcd peer URL", crate::ha::address::announce(node.clone(), engine.clone(), supervisor.clone()));
        Ok(Self { engine, tasks, server })
    }

    pub fn kv(&self) -> Arc<dyn Kv> {
        Arc::new(self.engine.clone())
    }

    /// Waits for quorum. A new member first catches up as a learner, and is then promoted.
    pub async fn ready(&self, supervisor: &Supervisor) -> Result<()> {
        let Some(mut changes) = self.engine.raft_changes() else { return Ok(()) };
        supervisor.waiting(Stage::ApiServer, NO_QUORUM);
        if changes.borrow().leader == 0 {
            tracing::info!("waiting for etcd quorum");
        }
        loop {
            let status = changes.wait_for(|status| status.leader != 0 || status.stopped.is_some()).await.context("etcd stopped")?.clone();
            if let Some(reason) = status.stopped {
                return Err(anyhow!(reason).context("this node's etcd member has stopped"));
            }
            match self.engine.members().iter().find(|member| member.id == status.member_id).map(|member| member.is_learner) {
                Some(false) if read(&self.engine).await.is_ok() => return Ok(()),
                Some(true) => match self.engine.promote_member(status.member_id).await {
                    Ok(_) | Err(KvError::MemberNotLearner) => continue,
                    Err(error) => supervisor.waiting(Stage::ApiServer, format!("this etcd member is still catching up: {error}")),
                },
                _ => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn close(self) {
        let close = async {
            match self.server {
                None => anyhow::Ok(self.engine.close().await?),
                Some(server) => {
                    self.tasks.stop();
                    Ok(server.await?)
                }
            }
        };
        if let Err(error) = tokio::time::timeout(CLOSE_TIMEOUT, close).await.map_err(anyhow::Error::from).flatten() {
            tracing::error!(%error, "the datastore did not close cleanly; its log is replayed at the next start");
        }
    }
}

/// A linearizable read, which needs quorum.
async fn read(engine: &Engine) -> Result<()> {
    let read = tokio::time::timeout(HEALTH_INTERVAL, engine.range(RangeRequest::new(KeyRange::one("health")))).await;
    Ok(read.context("the datastore does not respond")?.map(drop)?)
}

async fn health(engine: &Engine) -> Result<String> {
    let read = read(engine).await;
    ensure!(read.is_ok() || engine.raft_status().is_none(), NO_QUORUM);
    read?;
    let alarms: Vec<_> = engine.alarms().iter().map(|alarm| format!("{:?}", alarm.kind).to_uppercase()).collect();
    ensure!(alarms.is_empty(), "alarm {}: writes are refused. Check free disk space and the datastore's quota", alarms.join(", "));
    let kind = if engine.raft_status().is_some() { "etcd member" } else { "standalone" };
    Ok(format!("{kind}, revision {}, {} keys", engine.revision(), engine.key_count()))
}

async fn report_health(engine: Engine, supervisor: Supervisor) {
    loop {
        supervisor.publish(COMPONENT, vec![Check::of(COMPONENT, health(&engine).await)]);
        if let Some(status) = engine.raft_status() {
            let member = |member: store::Member| node_state::report::Member {
                is_leader: member.id == status.leader,
                is_learner: member.is_learner,
                id: format!("{:x}", member.id),
                name: member.name,
                client_urls: member.client_urls,
            };
            supervisor.update(|report| report.members = engine.members().into_iter().map(member).collect());
        }
        tokio::time::sleep(HEALTH_INTERVAL).await;
    }
}
