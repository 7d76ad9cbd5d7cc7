//! Backups on a schedule and before upgrades, and their line in `oxikube status`.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use backup::catalog::{self, Entry, Trigger};
use jiff::Timestamp;
use node_state::backup_ledger::Ledger;
use node_state::config::Config;
use node_state::report::Check;
use node_state::{Installation, Layout, layout};

pub use super::save::is_online;
use super::{save, store};

pub const CHECK: &str = "backup";
/// How often the schedule is checked and a failure retried. Also keeps a due backup from competing with startup.
pub const POLL_INTERVAL: Duration = Duration::from_secs(300);
/// `None`: scheduled backups are off.
pub fn interval(config: &Config) -> Result<Option<Duration>> {
    let interval = base::duration::parse(&config.backup_interval).map_err(|cause| anyhow!("--backup-interval: {cause}"))?;
    ensure!(interval.is_zero() || interval.as_secs() > 0, "--backup-interval must be 0 or at least 1s");
    Ok(Some(interval).filter(|interval| !interval.is_zero()))
}

/// This node's newest backup. Those dated in the future, by a clock that was wrong, must not suspend the schedule.
pub fn latest(node: &Installation, ledger: &Ledger, trigger: Option<Trigger>) -> Result<Option<Entry>> {
    let (mut entries, now) = (catalog::list(&super::directory(&node.layout, &ledger.permitted(node)))?, base::clock::now());
    let origins = [ledger.origin(node), node.name().to_owned()];
    entries.retain(|entry @ Entry { name, .. }| {
        origins.contains(&name.origin)
            && name.created <= now
            && trigger.is_none_or(|only| only == name.trigger && ledger.find(entry).is_some())
    });
    Ok(entries.into_iter().max_by_key(|entry| entry.name.created))
}

pub fn age(created: Timestamp) -> Duration {
    Duration::from_secs(base::clock::now().duration_since(created).as_secs().unsigned_abs())
}

pub fn check(node: &Installation) -> Check {
    let interval = interval(&node.config).ok().flatten();
    let schedule = interval.map_or("scheduled backups are off".into(), |_| format!("scheduled every {}", node.config.backup_interval));
    let last =
        Ledger::load(node).and_then(|ledger| ledger.warning(node).map_or_else(|| latest(node, &ledger, None), |text| Err(anyhow!(text))));
    match last {
        Err(error) => Check::warning(CHECK, format!("{error:#}")),
        Ok(None) => Check::of(CHECK, Ok(format!("none yet; {schedule}"))),
        Ok(Some(Entry { name, location, .. })) => {
            let message = format!("last {} ago, {location}; {schedule}", base::duration::format(age(name.created)));
            let is_overdue = interval.is_some_and(|interval| age(name.created).saturating_sub(interval) > interval.max(2 * POLL_INTERVAL));
            if is_overdue { Check::warning(CHECK, format!("overdue: {message}")) } else { Check::of(CHECK, Ok(message)) }
        }
    }
}

/// Size and modification time: hashing the binary would slow every start.
fn binary_stamp(binary: &Path) -> Option<(u64, i64)> {
    std::fs::metadata(binary).ok().map(|metadata| (metadata.len(), metadata.mtime()))
}

/// Whether another binary opened the datastore last. This detects an upgrade of a stopped node, such as by a reboot.
pub fn binary_changed(layout: &Layout) -> bool {
    layout::read_json(&layout.binary_stamp_file()).ok().flatten() != binary_stamp(crate::binary::OWN.as_ref())
}

pub fn record_binary(layout: &Layout) {
    expect_binary(layout, crate::binary::OWN.as_ref());
}

/// The backup for an upgrade to `binary` has been taken.
pub fn expect_binary(layout: &Layout, binary: &Path) {
    if let Err(error) = layout::write_json(&layout.binary_stamp_file(), &binary_stamp(binary)) {
        tracing::warn!("the next start will take another pre-upgrade backup: {error:#}");
    }
}

/// Stays local and leaves volumes out, because the upgrade waits for it.
pub fn before_upgrade(next: &Installation) -> Result<()> {
    let config = Config { backup_volumes: false, ..next.config.clone() };
    let node = Installation { config, ..Installation::require(&next.layout)? };
    let is_running = is_online(&node.layout);
    let take = || store::save(&node, save::request(&node, save::source(&node)?)?, Trigger::Upgrade, &mut super::terminal_progress());
    match tokio::task::block_in_place(take) {
        Ok((entry, _)) => say!("Saved a pre-upgrade backup, without volumes: {}", entry.location),
        Err(error) if is_running => {
            return Err(
                error.context("the pre-upgrade backup failed, so the node was not upgraded (to skip it: --backup-before-upgrade=false)")
            );
        }
        // Refusing now would turn a failed backup into an outage.
        Err(error) => say!("Warning: starting without a pre-upgrade backup: {error:#}"),
    }
    record_binary(&node.layout);
    Ok(())
}
