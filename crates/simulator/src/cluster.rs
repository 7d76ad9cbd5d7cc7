//! Starts the production components on simulated hosts, and restarts them when they exit.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use client::{LeaderElector, Recorder};
use controllers::{Clients, ControllerManager, LocalPath};
use tokio::time::sleep;

use crate::datastore::{self, Connection};
use crate::network::connect;
use crate::process::{Host, Process, Role};
use crate::world::{note, now, world};

pub const NODES: [&str; 3] = ["a-0", "b-0", "c-0"];
pub const CONTROL_PLANE: [Role; 3] = [Role::ApiServer, Role::Controllers, Role::Scheduler];
/// Slower than the defaults, whose renewals would be most of a run's work.
const ELECTION: &str =
    "--leader-elect=true --leader-elect-lease-duration=30s --leader-elect-renew-deadline=24s --leader-elect-retry-period=8s";

/// Starts three control planes, of which the first leads, and the nodes.
pub async fn start() {
    world().engine = Some(datastore::new_engine());
    add_host("user".into(), Role::User, 0).await;
    for index in 0..3 {
        for (role, name) in CONTROL_PLANE.into_iter().zip(["apiserver", "controllers", "scheduler"]) {
            add_host(format!("{name}-{index}"), role, index).await;
        }
    }
    for (index, name) in NODES.into_iter().enumerate() {
        add_host(name.into(), Role::Node, index).await;
    }
}

/// Stops the other control planes permanently.
pub fn keep_control_planes(count: usize) {
    let mut world = world();
    let surplus = world.hosts.extract_if(.., |host| CONTROL_PLANE.contains(&host.role) && host.index >= count);
    surplus.filter_map(Host::process).for_each(Process::pause);
}

async fn add_host(name: String, role: Role, index: usize) {
    let host = &*Box::leak(Box::new(Host { name, role, index, state: Default::default() }));
    world().hosts.push(host);
    tokio::spawn(supervise(host));
    sleep(Duration::from_millis(300)).await;
}

async fn supervise(host: &'static Host) {
    loop {
        let process = host.new_process();
        process.spawn(async move {
            let cause = tokio::select! {
                result = run(process) => result.map_or_else(|error| error.to_string(), |()| "leadership lost".into()),
                () = process.tasks.failed() => process.tasks.failure(),
            };
            note(format!("{} exits: {cause}", host.name));
            assert!(world().is_warm, "{} did not start: {cause}", host.name);
            process.kill();
        });
        process.tasks.stopping().await;
        sleep(Duration::from_secs(1)).await;
        while now() < host.state.lock().down_until {
            sleep(Duration::from_secs(1)).await;
        }
        note(format!("{} starts", host.name));
    }
}

async fn run(process: &'static Process) -> Result<()> {
    match process.host.role {
        Role::Controllers => return run_controllers(process).await,
        Role::Scheduler => return run_scheduler(process).await,
        Role::ApiServer => start_api_server(process).await?,
        Role::Node => start_node(process)?,
        Role::User => {}
    }
    std::future::pending().await
}

fn parse<T: clap::Args>(flags: &str) -> Result<T> {
    let command = T::augment_args(clap::Command::new("component").no_binary_name(true));
    Ok(T::from_arg_matches(&command.try_get_matches_from(flags.split(' '))?)?)
}

async fn start_api_server(process: &'static Process) -> Result<()> {
    // The ranges are small, so that allocations collide.
    let ranges = "--service-cluster-ip-range=10.96.0.0/29 --service-node-port-range=30000-30003";
    let flags = format!("--authorization-mode=Node,RBAC --advertise-address=192.0.2.{} {ranges}", process.host.index + 1);
    let server = apiserver::ApiServer::new(parse(&flags)?, Arc::new(Connection::new(process)))?;
    server.start(&process.tasks).await?;
    process.state.lock().service = Some(server.service());
    Ok(())
}

async fn run_controllers(process: &'static Process) -> Result<()> {
    let root = connect(process, "system:kube-controller-manager", "system:authenticated");
    let account = move |name: &str| connect(process, &format!("system:serviceaccount:kube-system:{name}"), "system:serviceaccounts");
    let options = parse(&format!("{ELECTION} --node-monitor-grace-period=25s"))?;
    let mut registry = prometheus_client::registry::Registry::default();
    let manager = ControllerManager::new(options, Clients::per_controller(root, account), &process.host.name, &mut registry)?;
    manager.with_root_ca("CA".into()).run(process.tasks.clone()).await;
    Ok(())
}

async fn run_scheduler(process: &'static Process) -> Result<()> {
    let client = connect(process, "system:kube-scheduler", "system:authenticated");
    let options: scheduler::Options = parse(&format!("{ELECTION} --secure-port=0"))?;
    let mut elector = LeaderElector::new(client.clone(), options.leader(&format!("{}_{:?}", process.host.name, now())));
    elector.acquire().await;
    let scheduler = scheduler::Scheduler::new(options, client.clone(), Recorder::new(client, "default-scheduler", ""))?;
    tokio::select! {
        Err(error) = scheduler.start(&process.tasks) => Err(error.into()),
        _ = elector.hold(&process.tasks) => Ok(()),
    }
}

fn start_node(process: &'static Process) -> Result<()> {
    let name = &process.host.name;
    let options = parse(&format!("--nodes=1 --name-prefix={} --cpu=8", name.trim_end_matches("-0")))?;
    kubelet::hollow::start(options, connect(process, "kubelet", "system:masters"), &process.tasks)?;
    // The path is stored in objects, so it must not contain the name of the run's temporary directory.
    LocalPath::start(connect(process, "local-path", "system:masters"), name, format!("/proc/self/cwd/{name}").into(), &process.tasks);
    Ok(())
}
