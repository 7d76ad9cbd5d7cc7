//! Puts backups into the backup directory and the bucket, records them as this host's, and applies retention. Everything here blocks.

use anyhow::Result;
use backup::catalog::{self, Entry, Name, Trigger};
use backup::retention::{self, Coverage};
use backup::{Progress, Request, Saved};
use node_state::Installation;
use node_state::backup_ledger::Ledger;

use super::reserve::{self, Urgency};

/// Saves into the backup directory.
pub fn save(node: &Installation, mut request: Request, trigger: Trigger, progress: &mut Progress) -> Result<(Entry, Saved)> {
    let ledger = Ledger::load(node)?;
    let (directory, origin) = (super::directory(&node.layout, &ledger.permitted(node)), ledger.origin(node));
    super::create_private(&directory)?;
    catalog::remove_partial(&directory, &origin)?;
    let mut name = Name { trigger, origin, created: request.manifest.created, encrypted: !request.recipients.is_empty() };
    while directory.join(name.to_string()).exists() {
        name.created += jiff::SignedDuration::from_secs(1);
    }
    let path = directory.join(name.to_string());
    request.reserve = reserve::of(&directory, &node.layout, Some(node), urgency(&request, trigger))?;
    let saved = backup::save(&request, &path, progress)?;
    let entry = Entry { name, location: path.display().to_string(), bytes: saved.bytes };
    if trigger != Trigger::Manual {
        let delete = |expired: &Entry| Ok(trash::remove(&directory.join(expired.name.to_string()))?);
        retain(node, &entry, coverage(node, &saved), &catalog::list(&directory)?, &delete)?;
    }
    Ok((entry, saved))
}

pub fn urgency(request: &Request, trigger: Trigger) -> Urgency {
    if request.volumes.is_some() || trigger == Trigger::Scheduled { Urgency::Routine } else { Urgency::Rescue }
}

/// An empty volumes directory may be a disk that is not mounted.
fn coverage(node: &Installation, saved: &Saved) -> Coverage {
    match saved.volumes.count {
        0 if node.config.backup_volumes => Coverage::NoVolumes,
        _ if saved.volumes.incomplete.is_empty() => Coverage::Complete,
        _ => Coverage::Partial,
    }
}

/// Makes sure that an automatic backup is in the bucket. Returns false if this host has none to write to.
pub fn upload(node: &Installation, local: &Entry, progress: &mut Progress) -> Result<bool> {
    let ledger = Ledger::load(node)?;
    let Some((bucket, own)) = super::bucket(&ledger.permitted(node))?.zip(ledger.find(local)) else { return Ok(false) };
    let is_copy = |remote: &Entry| remote.name.to_string() == local.name.to_string() && remote.bytes == local.bytes;
    let location = match bucket.list()?.into_iter().find(is_copy) {
        Some(remote) => remote.location,
        None => bucket.upload(local.location.as_ref(), &local.name, progress).inspect(|url| tracing::info!(url, "uploaded a backup"))?,
    };
    retain(node, &Entry { location, ..local.clone() }, own.coverage, &bucket.list()?, &|expired| Ok(bucket.delete(&expired.name)?))?;
    Ok(true)
}

fn retain(node: &Installation, latest: &Entry, coverage: Coverage, listed: &[Entry], delete: &dyn Fn(&Entry) -> Result<()>) -> Result<()> {
    let series = |location: &str| location.rsplit_once('_').map(|(series, _time)| series.to_owned());
    let is_listed = |location: &str| listed.iter().any(|entry| entry.location == location);
    let expired = Ledger::update(node, |ledger| {
        ledger.record(latest, coverage);
        // A listing without the backup that was just written says nothing about the others.
        if is_listed(&latest.location) {
            ledger.owned.retain(|own| is_listed(&own.location) || series(&own.location) != series(&latest.location));
        }
        retention::expired(&ledger.owned, listed, latest, node.config.backup_retention)
    })?;
    for entry in expired {
        delete(entry)?;
        // The operator may copy it back for a restore.
        Ledger::update(node, |ledger| ledger.owned.retain(|own| !own.is(entry)))?;
    }
    Ok(())
}
