//! `oxikube upgrade --kubernetes-version`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use api::release::Release;
use node_state::{Installation, Layout};
use steps::agent::{Peer, Role};
use steps::cluster_version::Versions;
use steps::{etcd_config, say};

use super::cluster::{Cluster, Options, healthy, retry};
use super::impact;
use crate::plan::version::{Step, plan};

pub async fn run(layout: &Layout, target: Release, force: bool, options: &Options) -> Result<()> {
    let (cluster, tasks) = (Cluster::connect(layout, options).await?, base::Tasks::new());
    let _stop = tasks.token().drop_guard();
    let running = cluster.survey(async |peer, info| {
        peer.call::<()>("check", target.to_string().into()).await.with_context(|| format!("it cannot run Kubernetes {target}"))?;
        Ok(info.kubernetes_version.parse::<Release>()?)
    });
    let (running, kv) = (running.await?, etcd_config::connect_local(&cluster.own.layout, &tasks)?);
    let (mut stored, _) = Versions::read(&kv, &cluster.own).await?;
    if stored == Versions::all(target) && running.iter().all(|(_, release)| *release == target) {
        say!("The cluster already runs Kubernetes {target}.");
        return Ok(());
    }
    let members: Vec<Release> = running.iter().filter(|(peer, _)| peer.role != Role::Worker).map(|(_, release)| *release).collect();
    let from = members.iter().find(|release| **release != target);
    let impact = match from {
        Some(from) => impact::survey(&cluster.own.with_release(*from), &kv, target).await?,
        None => Default::default(),
    };
    let steps = plan(stored, &members, target, &impact, force).context("nothing was changed")?;
    cluster.warn_about_downtime();
    if options.dry_run {
        (1..).zip(steps).for_each(|(number, step)| say!("{number}. {step}"));
        return Ok(());
    }
    if cluster.own.config.backup_before_upgrade && stored.control_planes != target {
        steps::backups::automatic::before_upgrade(&cluster.own)?;
    }
    for step in steps {
        let applied = apply(&cluster, step, &mut stored, options.timeout).await;
        applied.context("the change is incomplete. Repeat the command to resume it, or name the previous version to undo it")?;
    }
    say!("The cluster runs Kubernetes {target}.");
    Ok(())
}

async fn apply(cluster: &Cluster, step: Step, stored: &mut Versions, timeout: Duration) -> Result<()> {
    let (Step::ControlPlanes(versions) | Step::Workers(versions)) = step;
    store(&cluster.own, std::mem::replace(stored, versions), versions).await?;
    if let Step::ControlPlanes(_) = step {
        for member in cluster.members() {
            cluster.check_members().await?;
            switch(member, None, versions.control_planes, timeout).await?;
        }
        return Ok(());
    }
    // Workers read their version from a ConfigMap, which a control plane updates when it refreshes.
    let publisher = cluster.members().next().context("the cluster has no control-plane Node")?;
    publisher.call::<()>("refresh", Vec::new()).await?;
    for worker in cluster.peers.iter().filter(|peer| peer.role == Role::Worker) {
        switch(worker, Some(publisher), versions.workers, timeout).await?;
    }
    Ok(())
}

/// Connects anew, because this node's daemon restarts between the steps.
async fn store(own: &Installation, expected: Versions, versions: Versions) -> Result<()> {
    let tasks = base::Tasks::new();
    let _stop = tasks.token().drop_guard();
    let kv = etcd_config::connect_local(&own.layout, &tasks)?;
    let (stored, revision) = Versions::read(&kv, own).await?;
    ensure!(stored == expected, "another command is changing the cluster's version");
    versions.write(&kv, revision).await
}

async fn switch(peer: &Peer, publisher: Option<&Peer>, release: Release, timeout: Duration) -> Result<()> {
    let switched = retry(timeout, async || {
        let running = healthy(peer).await?.kubernetes_version;
        for peer in publisher.into_iter().chain([peer]).filter(|_| running != release.to_string()) {
            peer.call::<()>("refresh", Vec::new()).await?;
        }
        ensure!(running == release.to_string(), "it still runs {running}");
        Ok(())
    });
    switched.await.with_context(|| format!("node {}", peer.name))?;
    say!("Node {} runs {release}.", peer.name);
    Ok(())
}
