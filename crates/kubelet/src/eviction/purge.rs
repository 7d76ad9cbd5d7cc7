//! Purges the node's trash before a disk signal counts, so that deleted volumes cause neither DiskPressure nor an eviction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;
use trash::{Amount, Space, Trash};

use super::thresholds::{Signal, Threshold, disk_reserve};

/// A longer purge continues in the background, so that memory pressure is still handled.
const WAIT: Duration = Duration::from_secs(5);

type Signals = BTreeMap<&'static str, Signal>;

pub struct Purge {
    trash: Option<Trash>,
    running: Option<JoinHandle<()>>,
    /// Whether the last task is freeing, or has freed, space. It stays false while a volumes disk does not respond.
    frees_space: Arc<AtomicBool>,
}

impl Purge {
    pub fn new(trash: Option<Trash>) -> Self {
        Self { trash, running: None, frees_space: Arc::default() }
    }

    /// Removes the disk signals if a purge outdates them.
    pub async fn run(&mut self, thresholds: &[Threshold], signals: &mut Signals) {
        let Some(trash) = self.trash.clone() else { return };
        let (thresholds, measured, frees_space) = (thresholds.to_vec(), signals.clone(), self.frees_space.clone());
        let purge = move || {
            frees_space.store(false, Ordering::Relaxed);
            let Some(wanted) = trash.space().ok().and_then(|space| shortage(&thresholds, &measured, space)) else { return };
            frees_space.store(true, Ordering::Relaxed);
            let purged = trash.make_room(wanted).inspect_err(|error| tracing::warn!(%error, "cannot purge the trash")).unwrap_or(false);
            // `make_room` may have waited for another purge.
            frees_space.store(purged || trash.space().is_ok_and(|space| space.has(wanted)), Ordering::Relaxed);
        };
        if tokio::time::timeout(WAIT, self.running.get_or_insert_with(|| tokio::task::spawn_blocking(purge))).await.is_ok() {
            self.running = None;
        }
        if self.frees_space.load(Ordering::Relaxed) {
            signals.retain(|name, _| !name.contains("fs."));
        }
    }
}

/// What must become available on the trash's disk, if a threshold for that disk is crossed.
fn shortage(thresholds: &[Threshold], signals: &Signals, space: Space) -> Option<Amount> {
    let is_same_disk = |threshold: &&Threshold| {
        let name = threshold.signal.replace("inodesFree", "available");
        signals.get(name.as_str()).is_some_and(|signal| space.is_shared_with(signal.capacity, signal.available))
    };
    Some(disk_reserve(thresholds.iter().filter(is_same_disk), space.capacity)).filter(|wanted| !space.has(*wanted))
}
