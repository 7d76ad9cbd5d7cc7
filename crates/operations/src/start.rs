//! `up` and `join`: resolves the configuration, plans, and applies the steps.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use api::release::Release;
use daemon::run;
use node_state::Installation;
use node_state::config::{self, Changes, Config, Scope, Sources};
use node_state::installation::{desired_sources, recorded_layout};
use node_state::layout::{self, Layout};
use node_state::report::{Readiness, Report};
use steps::join::{self, control_plane, discovery, worker};
use steps::preflight::{self, Mode};
use steps::unit::{self, STOP_TIMEOUT};
use steps::{binary, etcd_config, progress, say};

use crate::plan::{self, Intent, Refusal, Step};
use crate::{fallback, observe};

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
    let outcome = plan_and_apply(request, &layout, Origin::of(request, &layout)).await;
    if let (Err(error), Mode::Foreground) = (&outcome, request.mode) {
        if let Err(cause) = fallback::at_boot(&layout, &request.changes, request.ignore_file, error) {
            say!("Warning: cannot fall back to the last configuration that worked: {cause:#}");
        }
        progress::record_failure(&layout, error);
    }
    outcome
}

/// Where a start takes its settings from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// The operator's files.
    Files,
    /// What the command that is waiting for this daemon has checked and stored.
    Command,
    /// What the daemon ran with before it restarted itself.
    Restart,
}

impl Origin {
    fn of(request: &Request, layout: &Layout) -> Self {
        match request.mode {
            _ if request.ignore_file => Self::Restart,
            Mode::Foreground if request.config_file.is_none() && request.changes.set.0.is_empty() && layout.is_locked() => Self::Command,
            _ => Self::Files,
        }
    }
}

/// The settings without and with this command's flags.
fn resolve(request: &Request, layout: &Layout, existing: Option<&Installation>, origin: Origin) -> Result<(Sources, Sources)> {
    let before = match existing {
        Some(node) if origin != Origin::Files => node.sources.clone(),
        _ => desired_sources(layout, request.config_file.as_deref())?,
    };
    let mut sources = before.clone();
    sources.change(&request.changes)?;
    sources.warnings()?.iter().for_each(|warning| say!("Warning: {warning}"));
    if request.mode != Mode::Foreground {
        steps::managed_runtime::adopt_proxy(&mut sources, &request.changes)?;
    }
    if origin == Origin::Files || sources.files.is_empty() {
        sources.read_files()?;
    } else if origin == Origin::Restart && !layout.fallback_file().exists() {
        sources.read_reloaded_files()?;
    }
    Ok((before, sources))
}

async fn plan_and_apply(request: &Request, layout: &Layout, origin: Origin) -> Result<Outcome> {
    let existing = Installation::load(layout)?;
    let (before, mut sources) = resolve(request, layout, existing.as_ref(), origin)?;
    let wanted = request.changes.set.release().or(sources.file_values()?.release()).filter(|_| origin == Origin::Files);
    let kubernetes_version = release(request, layout, existing.as_ref(), wanted)?;
    sources.record_release(kubernetes_version);
    let mut values = sources.values()?;
    values.merge(&request.changes.set);
    // Unlike the stored configuration, this one has the join credentials of the command line.
    let mut config = Config { kubernetes_version, ..Config::from_values(&values)? };
    config.control_plane |= config.witness;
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
            if Report::fetch(layout).await.is_ok_and(|report| report.readiness == Readiness::Ready) {
                worker::confirm_connected(&node).await?;
            }
            progress::follow(progress::Process::Running, &node).await?;
        }
        return Ok(Outcome { node, steps: plan.steps });
    }
    let running = existing.as_ref().filter(|_| host.process.is_some());
    let found = check(&mut node, &plan.steps, running, request.mode).await?;
    if let Some(wanted) = wanted.filter(|wanted| found.is_some() && existing.is_none() && *wanted != node.release()) {
        return Err(Refusal::OtherVersion { current: node.release(), wanted }.into());
    }
    if origin == Origin::Files {
        check_edits(&node, request.mode)?;
    }
    let mut is_stopped = false;
    for step in plan.steps.iter().filter(|_| request.mode != Mode::DryRun) {
        let applied = match step {
            Step::Save if origin != Origin::Files => node.save_state(),
            Step::Start => start(&node, existing.as_ref(), request.mode, origin).await,
            _ => apply(step, &mut node, &config, found.as_ref()).await,
        };
        match applied {
            Err(error) if request.mode == Mode::Background && (is_stopped || *step == Step::Start) => {
                return Err(fallback::after_failure(error, &node, before, running).await);
            }
            applied => applied?,
        }
        is_stopped |= matches!(step, Step::Stop(_));
    }
    if request.mode == Mode::Background {
        steps::managed_runtime::confirm(&node)?;
    }
    Ok(Outcome { node, steps: plan.steps })
}

/// The Kubernetes version to start with. A join, and the datastore, may still override it.
fn release(request: &Request, layout: &Layout, existing: Option<&Installation>, wanted: Option<Release>) -> Result<Release> {
    let Some(node) = existing.filter(|node| node.identity.initialized || node.identity.joined.is_some()) else {
        let has_data = [layout.store(), layout.etcd()].iter().any(|path| !node_state::ownership::entries(path).is_empty());
        return Ok(wanted.or(existing.map(Installation::release)).unwrap_or(if has_data { Release::UNRECORDED } else { Release::DEFAULT }));
    };
    if let Some(wanted) = wanted.filter(|wanted| *wanted != node.release()) {
        // A file, a unit or a join script may still name the version from before an upgrade, and must keep working.
        let is_leftover = request.is_join || request.mode == Mode::Foreground || node.sources.file_values()?.release() == Some(wanted);
        ensure!(is_leftover, Refusal::OtherVersion { current: node.release(), wanted });
        say!("Warning: ignoring kubernetes-version {wanted}: the cluster runs {}. Update or remove the setting.", node.release());
    }
    Ok(node.release())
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
    if let Some(Step::JoinWorker(url) | Step::JoinControlPlane(url) | Step::JoinWitness(url)) = steps.first() {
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
        Step::JoinControlPlane(_) | Step::JoinWitness(_) => control_plane::join(node, request, found()?).await,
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

/// Checks what the operator has changed in files or with flags.
fn check_edits(node: &Installation, mode: Mode) -> Result<()> {
    node.unsaved_files().iter().try_for_each(|(path, _)| preflight::writable(path)).context("cannot save the settings")?;
    if let Some(previous) = node.last_good()?.filter(|_| node.is_etcd_member())
        && steps::encryption_check::writes_with_new_key(&node.sources, &previous).unwrap_or(false)
    {
        const PROBLEM: &str = "the encryption configuration starts with a key that the other control planes may not have yet";
        // Nobody is there to apply it on the others.
        ensure!(mode != Mode::Foreground, "{PROBLEM}. Add it in second place first, or apply it with `oxikube up`");
        say!("Warning: {PROBLEM}. They cannot read what this one writes until you run `oxikube up` on each.");
    }
    Ok(())
}

async fn start(node: &Installation, existing: Option<&Installation>, mode: Mode, origin: Origin) -> Result<()> {
    if origin != Origin::Restart {
        layout::remove(&node.layout.fallback_file())?;
    }
    if mode == Mode::Foreground {
        return run::daemon(node.clone()).await;
    }
    if !node.config.service && existing.is_some_and(|node| node.config.service) {
        unit::remove(&node.layout)?;
    }
    Ok(progress::start(node).await?)
}
