//! Returns a node to the last configuration that worked, when a changed one does not start.

use anyhow::{Error, Result, anyhow};
use node_state::config::{Changes, Sources};
use node_state::installation::desired_sources;
use node_state::{Installation, Layout, layout};
use steps::progress::{self, Failure};
use steps::say;
use steps::unit::{self, STOP_TIMEOUT};

/// The settings and referenced files that differ.
pub fn differences(failed: &Sources, good: &Sources) -> Result<Vec<String>> {
    let config = failed.config()?;
    let is_edited = |path: &std::path::PathBuf| good.files.get(path).is_some_and(|applied| failed.files.get(path) != Some(applied));
    let edited = config.referenced_files().into_iter().filter(is_edited).map(|path| path.display().to_string());
    Ok(config.changed_from(&good.config()?).into_iter().chain(edited).collect())
}

/// For a daemon that no command is waiting for: replaces this process, or returns if there is nothing to fall back to. The operator's
/// files stay as they are.
pub fn at_boot(layout: &Layout, flags: &Changes, is_restart: bool, error: &Error) -> Result<()> {
    let is_second = kubeadm::daemon::running(&layout.pid_file(), "oxikube").is_some_and(|pid| pid != rustix::process::getpid());

    let has_fallen_back = is_restart && layout.fallback_file().exists();
    if is_second || has_fallen_back || layout.is_locked() || layout.restore_marker().exists() || layout.removal_marker().exists() {
        return Ok(());
    }
    let Some(node) = Installation::load(layout)? else { return Ok(()) };
    let Some(good) = node.last_good()? else { return Ok(()) };
    let mut with_flags = good.clone();
    with_flags.change(flags)?;
    let edits = desired_sources(layout, None).and_then(|mut edited| {
        edited.read_files()?;
        differences(&edited, &good)
    });
    // What the command line asks for is never dropped.
    if !differences(&with_flags, &good)?.is_empty() || edits.is_ok_and(|edits| edits.is_empty()) {
        return Ok(());
    }
    say!("Warning: falling back to the last configuration that worked: {error:#}");
    let node = node.with_sources(good)?;
    node.save_state()?;
    layout::write_private(&layout.fallback_file(), format!("{error:#}").as_bytes())?;
    daemon::run::restart(&node)
}

/// For `up` and `join`. `before`: the settings without the command's flags. `running`: the node that the command has stopped.
pub async fn after_failure(error: Error, node: &Installation, before: Sources, running: Option<&Installation>) -> Error {
    let failure = error.downcast_ref::<Failure>();
    // After a cold start, a timeout says nothing about the configuration: the node may be waiting for quorum.
    if matches!(failure, Some(Failure::Timeout { .. })) && running.is_none() {
        return anyhow!("{error}. It keeps trying in the background: see `oxikube status`, or stop it with `oxikube down`");
    }
    let previous = node.last_good().ok().flatten().or_else(|| running.map(|node| node.sources.clone())).unwrap_or(before);
    let changes = differences(&node.sources, &previous).unwrap_or_default();
    let has_just_joined = node.identity.joined.is_some() && previous.inherited.0.is_empty() && running.is_none();
    if has_just_joined || (changes.is_empty() && failure.is_some()) {
        return error;
    }
    say!("Rolling back: {}.", if changes.is_empty() { "the restart".into() } else { changes.join(", ") });
    match roll_back(node, previous, running).await {
        Ok(()) => anyhow!("{error:#}\nThe configuration was rolled back"),
        Err(second) => anyhow!("{error:#}\nRolling back failed too: {second:#}"),
    }
}

async fn roll_back(node: &Installation, previous: Sources, running: Option<&Installation>) -> Result<()> {
    unit::stop(&node.layout, STOP_TIMEOUT).await?;
    // Loaded again, because the failed daemon may have updated the identity.
    let mut restored = Installation::require(&node.layout)?.with_sources(previous)?;
    restored.identity.node_name = running.unwrap_or(node).name().to_owned();
    restored.save_state()?;
    // The daemon starts from the stored state, so it does not need these files.
    if let Err(error) = restore_files(node, &restored) {
        say!("Warning: {error:#}");
    }
    if node.config.service && !restored.config.service {
        unit::remove(&node.layout)?;
    }
    if running.is_some() {
        progress::start(&restored).await?;
    }
    Ok(())
}

fn restore_files(failed: &Installation, restored: &Installation) -> Result<()> {
    if failed.sources.text != restored.sources.text {
        let rejected = failed.layout.rejected_config_file();
        layout::write_private(&rejected, failed.sources.text.as_bytes())?;
        say!("The rejected configuration is in {}", rejected.display());
    }
    restored.save()
}
