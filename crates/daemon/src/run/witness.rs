//! Starts a witness: an etcd member with a control plane's keys and settings, but without an API server, a kubelet or a Node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use base::Tasks;
use node_state::Installation;
use steps::epoch::peers;
use steps::{credentials, probe};
use store::{Engine, Role};

use super::{control_plane, readiness, version};
use crate::agent::Agent;
use crate::datastore::Datastore;
use crate::epoch::control_plane::Guard;
use crate::ha::settings;
use crate::supervisor::{Exit, Supervisor};

const INTERVAL: Duration = Duration::from_secs(5);

/// Never waits for the API, which may need this member's vote.
pub async fn start(node: &mut Installation, supervisor: &Supervisor, slot: &mut Option<Datastore>) -> Result<()> {
    credentials::ensure(node)?;
    node.register_servers();
    let epoch = Guard::start(node, supervisor).await?;
    let datastore = &*slot.insert(Datastore::open(node, supervisor).await?);
    control_plane::catch_up(node, supervisor, datastore, &epoch).await?;
    control_plane::record_datastore(node, datastore)?;
    let (node, admin) = (Arc::new(node.clone()), probe::connect(&node.kubeconfig()).await?);
    epoch.serve(&node, &datastore.engine, &admin).await?;
    version::follow(node.clone(), datastore.kv(), admin.clone(), supervisor);
    crate::ca_follower::start(&node, &admin, supervisor).await?;

    let (own, engine, handle) = (node.clone(), datastore.engine.clone(), supervisor.clone());
    let (config, kubeconfig) = (client::config(&node.kubeconfig()).await?, std::fs::read(node.kubeconfig())?);
    let maintain = move |tasks: Tasks| {
        tasks.spawn_critical("API server health", client::servers::tend(config.clone()));
        tasks.spawn_critical("etcd members", follow_members(own.clone(), engine.clone()));
        tasks.spawn_critical("cluster settings", settings::keep(Arc::new(engine.clone()), own.clone(), handle.clone()));
        tasks.spawn_critical("backups", crate::scheduled_backups::keep(own.clone(), handle.clone()));
        tasks.spawn_critical("certificates", crate::certificate_renewal::keep(own.clone()));
        tasks.spawn_critical("credentials", restart_on_renewal(own.clone(), kubeconfig.clone(), handle.clone()));
        std::future::ready(Ok(()))
    };
    supervisor.start("witness", maintain).await?;
    // Retried, because a port that is in use must not cost the cluster a vote.
    let agent = Agent::new(node.clone(), supervisor.clone())?;
    supervisor.keep("agent", move || crate::agent::server::run(agent.clone()));
    readiness::declare(&node, supervisor)
}

/// The API client has its certificate in memory.
async fn restart_on_renewal(node: Arc<Installation>, loaded: Vec<u8>, supervisor: Supervisor) {
    loop {
        tokio::time::sleep(12 * INTERVAL).await;
        if std::fs::read(node.kubeconfig()).is_ok_and(|current| current != loaded) {
            supervisor.exit(Exit::Restart("the certificates were renewed".into()));
        }
    }
}

/// Tracks the API servers. As the leader, hands over to one of them: a witness may be a slow or distant host.
async fn follow_members(node: Arc<Installation>, engine: Engine) {
    loop {
        let server = |member: store::Member| {
            let address: SocketAddr = client::servers::authority(member.client_urls.first()?)?.parse().ok()?;
            let has_api = !member.is_learner && !member.name.ends_with(node_state::identity::WITNESS_SUFFIX);
            has_api.then(|| (member.id, SocketAddr::new(address.ip(), node.config.apiserver_bind_port).to_string()))
        };
        let (ids, servers): (Vec<u64>, Vec<String>) = engine.members().into_iter().filter_map(server).unzip();
        if let Some(endpoint) = node.recorded_endpoint().filter(|_| !servers.is_empty()) {
            node_state::servers::remember(&node.layout, endpoint, &servers);
        }
        if engine.raft_status().is_some_and(|status| status.role == Role::Leader) {
            // Writes wait during a transfer, so it is not attempted to a member that is down.
            let serving = peers::survey(&node, servers.clone()).await.into_iter().find(|(_, statement)| statement.has_quorum);
            if let Some((id, _)) = serving.and_then(|(address, _)| ids.iter().zip(&servers).find(|(_, server)| **server == address))
                && let Err(error) = engine.transfer_leader(*id).await
            {
                tracing::warn!(%error, "cannot transfer etcd's leadership to a control plane");
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
