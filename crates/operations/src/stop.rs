//! `oxikube down` and `oxikube leave`.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use node_state::layout::{self, Layout};
use node_state::ownership::{self, Inventory};
use node_state::report::Report;
use node_state::{Installation, installation, servers};
use steps::join::control_plane;
use steps::stop_pods::StopMode;
use steps::{drain, erase, hints, neighbors, preflight, probe, say, teardown, unit};

use crate::plan::stop::{Host, Membership, Step, plan};
pub use crate::plan::stop::{Intent, UserData};

/// A node whose cluster is gone must still be able to leave.
const API_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Request {
    pub layout: Layout,
    pub intent: Intent,
    pub user_data: UserData,
    pub mode: StopMode,
    pub dry_run: bool,
}

pub async fn run(request: &Request) -> Result<()> {
    preflight::as_root(if request.intent == Intent::Leave { "leave" } else { "down" })?;
    let layout = &installation::recorded_layout(&request.layout)?;
    // A plain `down` must be able to stop a node that `up` is still waiting for.
    let erases = request.intent == Intent::Leave || request.user_data == UserData::Delete;
    let _lock = if erases && !request.dry_run { layout.lock()? } else { None };
    let node = Installation::load(layout)?;
    let host = observe(request, layout, node.as_ref()).await?;
    let steps = plan(request.intent, request.user_data, &host)?;
    if host.membership == Membership::Absent {
        say!("There is no node in {}.", layout.data.display());
    }
    for (number, step) in (1..).zip(steps) {
        if !request.dry_run {
            apply(step, layout, node.as_ref(), request.mode).await?;
            continue;
        }
        say!("{number}. {step}");
        if let Step::Erase(selection) = step {
            selection.of(Inventory::of(layout)?).iter().for_each(|path| say!("     {}", path.display()));
        }
    }
    match node.filter(|node| node.identity.joined.is_some() || node.is_etcd_member()) {
        _ if request.dry_run || host.membership == Membership::Absent => {}
        _ if erases => print_kept(layout)?,
        Some(node) => {
            let rest = if node.is_control_plane() { " The cluster stays available while etcd has quorum." } else { "" };
            say!("This node is stopped.{rest} To start it: oxikube {}. To remove it: oxikube leave", node.start_command()[0]);
        }
        None => say!("The cluster is down."),
    }
    Ok(())
}

async fn observe(request: &Request, layout: &Layout, node: Option<&Installation>) -> Result<Host> {
    let owns_config = neighbors::owns_config_directory(layout, node)?;
    let has_datastore = [layout.store(), layout.etcd()].iter().any(|path| !ownership::entries(path).is_empty());
    let membership = match node {
        _ if layout.removal_marker().exists() => Membership::Detached,
        Some(node) if node.is_control_plane() && !node.is_etcd_member() => Membership::Standalone,
        Some(node) if !owns_config || node_state::epoch::is_displaced(node) => Membership::Detached,
        Some(node) if !node.is_control_plane() => Membership::Worker,
        Some(node) if request.intent == Intent::Leave => Membership::Member(peers(node).await),
        Some(_) => Membership::Member(None),
        None if layout.has_cluster() && has_datastore => Membership::Standalone,
        None if layout.has_cluster() || neighbors::run_directory_user(layout).is_some() || unit::exists(layout) => Membership::Detached,
        None => Membership::Absent,
    };
    Ok(Host {
        data: layout.data.clone(),
        membership,
        neighbor: neighbors::other_run_directory_user(layout),
        is_kubeadm: node.is_none() && layout.data == Path::new(layout::DATA) && kubeadm::has_node(),
        can_drain: request.mode != StopMode::Force && kubeadm::daemon::running(&layout.pid_file(), "oxikube").is_some(),
        owns_config,
        is_witness: node.is_some_and(Installation::is_witness),
    })
}

async fn peers(node: &Installation) -> Option<Vec<(String, bool)>> {
    let mut members = Report::fetch(&node.layout).await.ok()?.members;
    members.remove(members.iter().position(|member| Some(&member.id) == node.identity.member_id.as_ref())?);
    let probes = members
        .into_iter()
        .filter(|member| !member.is_learner)
        .map(async |member| (member.name, kubeadm::members::among(&node.layout.pki(), &member.client_urls).await.is_ok()));
    Some(futures::future::join_all(probes).await)
}

async fn apply(step: Step, layout: &Layout, node: Option<&Installation>, mode: StopMode) -> Result<()> {
    let joined = || node.context("this host is not a node");
    match step {
        Step::Drain => evict(joined()?, mode).await,
        Step::RemoveMember => {
            let servers = servers::recall(layout, &joined()?.endpoint()?);
            control_plane::leave(joined()?, &servers).await.context("cannot remove the control plane")?;
            say!("control plane: removed; the others keep running");
        }
        Step::StopNode => teardown::stop_node(layout, node, mode).await?,
        Step::DeleteNode => delete_node(joined()?).await?,
        // Listed only now, because the daemon has been writing.
        Step::Erase(selection) => erase::run(layout, &selection.of(Inventory::of(layout)?))?,
    }
    Ok(())
}

async fn evict(node: &Installation, mode: StopMode) {
    let StopMode::Graceful(timeout) = mode else { return };
    match async { drain::evict_pods(&probe::connect(&node.kubeconfig()).await?, node.name(), timeout).await }.await {
        Ok(0) => say!("pods: all evicted"),
        Ok(left) => say!("pods: {left} did not terminate within {} s; stopping them now", timeout.as_secs()),
        Err(error) => say!("pods: they cannot be moved: {error:#}"),
    }
}

async fn delete_node(node: &Installation) -> Result<()> {
    let (name, endpoint) = (node.name(), node.endpoint()?);
    let delete = async {
        if !node.is_control_plane() {
            return drain::delete_node(&probe::connect(&node.kubeconfig()).await?, name).await;
        }
        let own = SocketAddr::new(node.address()?, node.config.apiserver_bind_port).to_string();
        let others: Vec<String> = servers::recall(&node.layout, &endpoint).into_iter().filter(|server| *server != own).collect();
        client::servers::know(&endpoint, &others);
        drain::delete_node(&control_plane::admin(&node.layout, &endpoint).await?, name).await
    };
    match tokio::time::timeout(API_TIMEOUT, delete).await.context("it does not respond").flatten() {
        Ok(()) => say!("node {name}: removed from the cluster at {endpoint}"),
        Err(error) => {
            say!("node {name}: the cluster at {endpoint} still lists it ({error:#}). On a control plane: kubectl delete node {name}")
        }
    }
    Ok(())
}

fn print_kept(layout: &Layout) -> Result<()> {
    let directories = [layout.volumes(), layout.backups(), layout.replaced(), layout.manifests(), layout.pki()];
    let kept = directories.into_iter().filter(|path| !ownership::entries(path).is_empty());
    let kept: Vec<_> = kept.chain(layout::present(&layout.config, "config.yaml")).collect();
    kept.iter().for_each(|path| say!("kept: {}", path.display()));
    match Inventory::of(layout)?.user_data.is_empty() {
        true if kept.is_empty() => say!("The node is down, and its data is deleted."),
        true => say!("The node is down, and its data is deleted, apart from what is listed as kept."),
        false => say!(
            "The node is removed. To also delete its local volumes and automatic backups: {}",
            hints::command(layout, "down --delete-data")
        ),
    }
    Ok(())
}
