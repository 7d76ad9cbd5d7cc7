//! `oxikube status`: the supervisor's report, and checks of the host and the cluster from outside the daemon.

mod cluster;
mod host;

use anyhow::{Context, Result, anyhow};
use api::release::Release;
use node_state::identity::Role;
use node_state::report::{Check, ComponentStatus, Health, Member, Readiness, Report, State};
use node_state::{Installation, installation, notes};
use serde::Serialize;
use steps::{fingerprints, progress};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    pub healthy: bool,
    pub node: String,
    pub role: Role,
    pub witness: bool,
    pub kubernetes_version: Release,
    pub cluster_id: Option<String>,
    pub checks: Vec<Check>,
    pub components: Vec<ComponentStatus>,
    pub members: Vec<Member>,
    pub notes: Vec<String>,
}

pub async fn collect(node: &Installation) -> Status {
    let (process, report) = match process(node).await {
        Ok((message, report)) => (Ok(message), report),
        Err(error) => (Err(error), Report::default()),
    };
    let is_running = process.is_ok();
    let mut checks = vec![Check::of("process", process)];
    checks.extend(is_running.then(|| components(&report)).into_iter().flatten());
    checks.push(configuration(node, &report));
    checks.extend(report.checks.into_values().flatten());
    let (members, host, cluster) =
        tokio::join!(cluster::members(node, &report.members), host::checks(node, is_running), cluster::checks(node));
    checks.extend(members.into_iter().chain(cluster::quorum(&report.members)).chain(host).chain(cluster));
    checks.extend(node.is_control_plane().then(|| steps::backups::automatic::check(node)));
    Status {
        healthy: checks.iter().all(|check| check.status != Health::Failed),
        node: node.name().to_owned(),
        role: node.identity.role,
        witness: node.is_witness(),
        kubernetes_version: node.release(),
        cluster_id: node.identity.cluster_id.clone(),
        checks,
        components: report.components,
        members: report.members,
        notes: notes::read(&node.layout),
    }
}

async fn process(node: &Installation) -> Result<(String, Report)> {
    let layout = &node.layout;
    let pid = kubeadm::daemon::running(&layout.pid_file(), "oxikube").with_context(|| {
        let cause = progress::recorded_failure(layout).map(|cause| format!(" ({cause})")).unwrap_or_default();
        format!("not running{cause}. Start it: {}oxikube {}", steps::hints::sudo(), node.start_command()[0])
    })?;
    let report = match Report::fetch(layout).await {
        // A daemon of format 1 serves no report.
        Err(_) if steps::binary::runs_other_binary(pid) => {
            Report { readiness: Readiness::Ready, pending: vec!["binary".into()], ..Report::default() }
        }
        report => report?,
    };
    Ok((format!("pid {}, log: {}", pid.as_raw_nonzero(), node_state::logs::log(layout)), report))
}

fn components(report: &Report) -> Vec<Check> {
    let mut checks = Vec::new();
    if let Readiness::Waiting { reason, .. } = &report.readiness {
        checks.push(Check::of("startup", Err(anyhow!("not ready: {reason}"))));
    }
    for component in &report.components {
        let ComponentStatus { name, restarts, last_failure, .. } = component;
        if let Some(problem) = component.problem() {
            checks.push(Check::of("component", Err(anyhow!(problem))));
        } else if let Some(failure) = last_failure {
            checks.push(Check::warning("component", format!("{name} was restarted {restarts} time(s), last because: {failure}")));
        }
    }
    if checks.is_empty() && !report.components.is_empty() {
        let count = |state| report.components.iter().filter(|component| component.state == state).count();
        checks.push(Check::of("components", Ok(format!("{} running, {} on standby", count(State::Running), count(State::Standby)))));
    }
    checks
}

fn configuration(node: &Installation, report: &Report) -> Check {
    const NAME: &str = "configuration";
    if let Ok(cause) = std::fs::read_to_string(node.layout.fallback_file()) {
        return Check::warning(NAME, format!("using the last configuration that worked, because: {cause}. Fix that, then run: oxikube up"));
    }
    let changes = installation::desired_sources(&node.layout, None).and_then(|mut sources| {
        sources.read_files()?;
        let desired = node.with_sources(sources)?;
        Ok([desired.config.changed_from(&node.config), report.outdated(&fingerprints::inputs(&desired))].concat())
    });
    match changes {
        Ok(changes) if !changes.is_empty() => Check::warning(NAME, format!("not applied yet: {}. Run: oxikube up", changes.join(", "))),
        result => Check::of(NAME, result.map(|_| node.config_file().display().to_string()).context("it cannot be applied")),
    }
}
