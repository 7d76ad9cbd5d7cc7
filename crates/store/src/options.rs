//! The engine's settings; limits and defaults are etcd's (server/embed/config.go) unless said otherwise.

use std::io;
use std::path::Path;
use std::time::Duration;

/// A disk has room for so many files of the log at least.
const DISK_IN_SEGMENTS: u64 = 32;
const MIN_SEGMENT_BYTES: u64 = 2 << 20;

#[derive(Clone, Debug)]
pub struct EngineOptions {
    /// Operations and compares of one transaction, nested ones together.
    pub max_txn_ops: usize,
    /// Size of one encoded request.
    pub max_request_bytes: usize,
    /// Puts are refused with `NoSpace` while the store holds more than this. etcd's default is 2 GiB.
    pub quota_bytes: u64,
    /// Shorter leases are stretched to this, as etcd does from its election timeout.
    pub min_lease_ttl: Duration,
    /// Pause after which a quiet watch with `progress_notify` gets a progress mark.
    pub watch_progress_interval: Duration,
    /// Size of one log file.
    pub wal_segment_bytes: u64,
    /// Log written since the last checkpoint that makes the next one due.
    pub checkpoint_wal_bytes: u64,
    /// Values kept in memory; the others are read from the disk. Those not saved yet stay in any case.
    pub value_cache_bytes: u64,
    /// Values that are saved stay in that memory while there is room.
    pub keeps_saved_values: bool,
}

impl Default for EngineOptions {
    fn default() -> Self {
        Self {
            max_txn_ops: 128,
            max_request_bytes: 3 << 19,
            quota_bytes: 8 << 30,
            min_lease_ttl: Duration::from_secs(2),
            watch_progress_interval: Duration::from_secs(600),
            wal_segment_bytes: 16 << 20,
            checkpoint_wal_bytes: 16 << 20,
            value_cache_bytes: 64 << 20,
            keeps_saved_values: true,
        }
    }
}

impl EngineOptions {
    /// For a store whose only user keeps the newest values itself, as an API server does.
    pub fn under_cache() -> Self {
        Self { value_cache_bytes: 16 << 20, keeps_saved_values: false, ..Self::default() }
    }

    /// The settings for a store in `dir`: on a small disk the files of the log are small, too, or they and what is reserved would leave no room for keys.
    pub(crate) fn fitted_to(mut self, dir: &Path) -> io::Result<Self> {
        let disk = rustix::fs::statvfs(dir)?;
        // Without a limit some file systems say 0.
        let Some(bytes) = disk.f_blocks.checked_mul(disk.f_frsize).filter(|bytes| *bytes > 0) else { return Ok(self) };
        let most = (bytes / DISK_IN_SEGMENTS).max(MIN_SEGMENT_BYTES);
        self.wal_segment_bytes = self.wal_segment_bytes.min(most);
        self.checkpoint_wal_bytes = self.checkpoint_wal_bytes.min(most);
        Ok(self)
    }
}
