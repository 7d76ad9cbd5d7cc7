//! `up` and `join`: resolves the configuration, plans, applies the steps, and rolls back a configuration that does not start.

use std::path::PathBuf;

use anyhow::{Context, Result, anyhow, bail};
use daemon::run;
use node_state::Installation;
use node_state::config::{self, Changes, Config, Scope, Sources};
use node_state::installation::{desired_sources, recorded_layout};
use node_state::layout::{self, Layout};
use steps::join::{self, control_plane, discovery, worker};
use steps::preflight::{self, Mode};
use steps::unit::{self, STOP_TIMEOUT};
use steps::{binary, etcd_config, progress, say};

use crate::observe;
use crate::plan::{self, Intent, Step};

pub struct Request {
    /// A run or configuration directory at its default stands for the one that the node was started with.
    pub layout: Layout,
    pub is_join: bool,
    pub config_file: Option<PathBuf>,
    /// Use the settings of the last start, and leave the configuration file alone.
    pub ignore_file: bool,
    pub changes: Changes,
    pub mode: Mode,
}

pub struct Outcome {
    pub node: Installation,
    /// Empty if the node was already running with this configuration.
    pub steps: Vec<Step>,
}

pub async fn run(request: &Request) -> Result<Outcome> {
    preflight::as_root(if request.is_join { "join" } else { "up" })?;
    let layout = request.layout.or(recorded_layout(&request.layout)?);
    let _lock = if request.mode == Mode::Background { layout.lock()? } else { None };
    let outcome = plan_and_apply(request, &layout).await;
    if let (Err(error), Mode::Foreground) = (&outcome, request.mode) {
        progress::record_failure(&layout, error);
    }
    outcome
}

async fn plan_and_apply(request: &Request, layout: &Layout) -> Result<Outcome> {
    let existing = Installation::load(layout)?;
    let before = match &existing {
        Some(node) if request.ignore_file => node.sources.clone(),
        _ => desired_sources(layout, request.config_file.as_deref())?,
    };
    let mut sources = before.clone();
    sources.change(&request.changes)?;
    sources.warnings()?.iter().for_each(|warning| say!("Warning: {warning}"));
    if request.mode != Mode::Foreground {
        steps::managed_runtime::adopt_proxy(&mut sources, &request.changes)?;
    }
    let mut values = sources.values()?;
    values.merge(&request.changes.set);
    // Unlike the stored configuration, this one has the join credentials of the command line.
    let config = Config::from_values(&values)?;
    base::logging::init(config.verbosity.into());
    let desired = existing.as_ref().map(|node| node.with_sources(sources.clone())).transpose()?;
    let mut host = observe::host(layout, desired.as_ref()).await?;
    let intent = intent(request, &config, existing.is_some() && host.has_credentials)?;
    if let Some(node) = &existing {
        let url = if let Intent::Join(url) = &intent { Some(url.as_str()) } else { None };
        host.standing = join::rejoin::standing(node, &config, url).await?;
    }
    let plan = plan::plan(&intent, &config, existing.as_ref().map(|node| (&node.identity, &node.config)), &host)?;
    let mut node = Installation { layout: layout.clone(), identity: plan.identity, sources, config: config.clone() };
    if plan.steps.is_empty() {
        if request.mode == Mode::Background {
            node.save()?;
            progress::follow(progress::Process::Running, &node).await?;
            join::worker::confirm_connected(&node).await?;
        }
        return Ok(Outcome { node, steps: plan.steps });
    }
    let running = existing.as_ref().filter(|_| host.process.is_some());
    let found = check(&mut node, &plan.steps, running, request.mode).await?;
    let fallback = Fallback { before, running };
    for step in plan.steps.iter().filter(|_| request.mode != Mode::DryRun) {
        match step {
            Step::Save if request.ignore_file => node.save_state()?,
            Step::Start => {
                if request.mode == Mode::Background && !node.config.service && existing.as_ref().is_some_and(|node| node.config.service) {
                    unit::remove(layout)?;
                }
                start(&node, request.mode, &fallback).await?;
            }
            _ => apply(step, &mut node, &config, found.as_ref()).await?,
        }
    }
    Ok(Outcome { node, steps: plan.steps })
}

fn intent(request: &Request, config: &Config, has_joined: bool) -> Result<Intent> {
    // A join command in the file has done its work once the node has joined, and its token will have expired.
    let is_used = has_joined && !request.changes.set.0.keys().any(|key| config::scope(key) == Some(Scope::Join));
    let server = match &config.discovery_file {
        _ if is_used => None,
        Some(path) => Some(kubeadm::discovery::server_of(path)?.0),
        None => config.server.clone(),
    };
    Ok(match server {
        Some(server) => Intent::Join(discovery::url(&server)?),
        None if request.is_join => Intent::Rejoin,
        None => Intent::Up,
    })
}

/// Reports every problem at once, before anything is changed. Returns the cluster that a new node joins.
async fn check(node: &mut Installation, steps: &[Step], running: Option<&Installation>, mode: Mode) -> Result<Option<discovery::Found>> {
    let (mut problems, mut found) = (Vec::new(), None);
    if let Some(Step::JoinWorker(url) | Step::JoinControlPlane(url)) = steps.first() {
        match join::prepare(node, url).await {
            Ok(cluster) => found = Some(cluster),
            Err(errors) => problems = errors,
        }
    }
    problems.extend(preflight::check(node, running, mode).await);
    preflight::report("the node cannot start", &problems)?;
    Ok(found)
}

/// `request`: the configuration with the join credentials.
async fn apply(step: &Step, node: &mut Installation, request: &Config, found: Option<&discovery::Found>) -> Result<()> {
    let found = || found.context("the cluster has not been discovered");
    match step {
        Step::CreateCluster => Ok(node.layout.claim()?),
        Step::JoinWorker(_) => worker::join(node, found()?),
        Step::JoinControlPlane(_) => control_plane::join(node, request, found()?).await,
        Step::Relocate(url) => worker::relocate(node, request, url).await,
        Step::RenewCredentials(url) => worker::renew_credentials(node, request, url).await,
        Step::BackUp => steps::backups::automatic::before_upgrade(node),
        Step::KeepPreviousBinary => binary::keep_running_binary(&node.layout),
        Step::Stop(changes) => {
            say!("Restarting to apply: {}. Pods keep running.", changes.join(", "));
            unit::stop(&node.layout, STOP_TIMEOUT).await.map(drop)
        }
        Step::Save => node.save(),
        Step::RemoveConvertedDatastore => etcd_config::remove_standalone(&node.layout),
        Step::Start => Ok(progress::start(node).await?),
    }
}

/// What to return to when a start fails.
struct Fallback<'a> {
    /// The settings without this command's flags.
    before: Sources,
    /// The node that was running when the command began.
    running: Option<&'a Installation>,
}

async fn start(node: &Installation, mode: Mode, fallback: &Fallback<'_>) -> Result<()> {
    if mode == Mode::Foreground {
        return run::daemon(node.clone()).await;
    }
    let Err(failure) = progress::start(node).await else { return steps::managed_runtime::confirm(node) };
    // After a cold start, a timeout says nothing about the configuration: the node may be waiting for quorum.
    if matches!(failure, progress::Failure::Timeout { .. }) && fallback.running.is_none() {
        bail!("{failure}. It keeps trying in the background: see `oxikube status`, or stop it with `oxikube down`");
    }
    let known_good = node.last_good()?.or_else(|| fallback.running.map(|node| node.sources.clone()));
    let previous = known_good.unwrap_or_else(|| fallback.before.clone());
    let changes = node.config.changed_from(&previous.config()?);
    // A node that has just joined has no earlier configuration that could work.
    if changes.is_empty() || (node.identity.joined.is_some() && previous.inherited.0.is_empty() && fallback.running.is_none()) {
        return Err(failure.into());
    }
    say!("Rolling back: {}.", changes.join(", "));
    Err(match roll_back(node, previous, fallback.running).await {
        Ok(rejected) => anyhow!("{failure}\nThe configuration was rolled back. The rejected one is in {}", rejected.display()),
        Err(error) => anyhow!("{failure}\nRolling back failed too: {error:#}"),
    })
}

/// Returns the path of the rejected configuration.
async fn roll_back(node: &Installation, previous: Sources, running: Option<&Installation>) -> Result<PathBuf> {
    unit::stop(&node.layout, STOP_TIMEOUT).await?;
    let rejected = node.layout.rejected_config_file();
    layout::write_private(&rejected, node.sources.text.as_bytes())?;
    // Loaded again, because the failed daemon may have updated the identity.
    let mut restored = Installation::require(&node.layout)?.with_sources(previous)?;
    restored.identity.node_name = running.unwrap_or(node).name().to_owned();
    restored.save()?;
    if node.config.service && !restored.config.service {
        unit::remove(&node.layout)?;
    }
    if running.is_some() {
        progress::start(&restored).await?;
    }
    Ok(rejected)
}
