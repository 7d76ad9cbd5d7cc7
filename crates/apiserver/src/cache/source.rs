//! A store, and how far the cache has followed it: revisions of two stores have nothing to do with each other.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use api::{Reason, StatusError};
use store::{KeyRange, Kv, KvError, RangeRequest};
use tokio::sync::{Notify, watch};

use super::{Collection, store_error};
use crate::storage::Storage;

/// How long a read waits for the cache (upstream: blockTimeout in storage/cacher/watch_cache.go).
const FRESH_TIMEOUT: Duration = Duration::from_secs(3);

/// Keys share so many places for the revision of their last write.
const WRITTEN: usize = 1024;

pub struct Source {
    pub storage: Arc<Storage>,
    /// Everything up to here is in the collections; 0 until the first load is done.
    pub(super) revision: watch::Sender<i64>,
    pub(super) want_progress: Notify,
    /// Collections that differ from the datastore, to be reloaded by the task that follows it.
    pub(super) inconsistent: parking_lot::Mutex<Vec<Arc<Collection>>>,
    pub(super) want_reload: Notify,
    /// By the hash of a key.
    written: Box<[AtomicI64]>,
    hasher: base::hash::RandomState,
}

impl Source {
    pub(super) fn new(storage: Arc<Storage>) -> Self {
        let written = (0..WRITTEN).map(|_| AtomicI64::new(0)).collect();
        let (want_progress, inconsistent, want_reload, hasher) = Default::default();
        Self { storage, revision: watch::Sender::new(0), want_progress, inconsistent, want_reload, written, hasher }
    }

    fn last_write(&self, key: &[u8]) -> &AtomicI64 {
        &self.written[self.hasher.hash_one(key) as usize % WRITTEN]
    }

    /// This server has written or deleted a key.
    pub fn wrote(&self, key: &[u8], revision: i64) {
        self.last_write(key).fetch_max(revision, Ordering::Relaxed);
    }

    /// Whether the cache has all that this server did to a key.
    pub fn has_own_writes(&self, key: &[u8]) -> bool {
        self.last_write(key).load(Ordering::Relaxed) <= self.revision()
    }

    pub fn revision(&self) -> i64 {
        *self.revision.borrow()
    }

    /// Whether the cache is known to have all that the store has.
    pub fn is_current(&self) -> bool {
        self.storage.revision_at_hand().is_some_and(|newest| newest <= self.revision())
    }

    /// The newest revision of the store.
    async fn newest(&self) -> Result<i64, KvError> {
        if let Some(revision) = self.storage.revision_at_hand() {
            return Ok(revision);
        }
        let request = RangeRequest::new(KeyRange::one("/registry-revision"));
        Ok(self.storage.range(request).await?.revision)
    }

    /// Waits until the cache has everything up to `revision`.
    pub async fn reach(&self, revision: i64) -> Result<(), StatusError> {
        if self.revision() >= revision {
            return Ok(());
        }
        let mut seen = self.revision.subscribe();
        self.want_progress.notify_one();
        let reached = tokio::time::timeout(FRESH_TIMEOUT, seen.wait_for(|now| *now >= revision)).await;
        if matches!(reached, Ok(Ok(_))) { Ok(()) } else { Err(too_large(revision, self.revision())) }
    }

    /// Waits until the cache has everything that was written before the call.
    pub async fn reach_newest(&self) -> Result<(), StatusError> {
        let newest = self.newest().await.map_err(|error| store_error(&error))?;
        self.reach(newest).await
    }
}

/// Upstream: NewTooLargeResourceVersionError in storage/errors.go.
pub fn too_large(wanted: i64, current: i64) -> StatusError {
    use api::meta::v1::StatusCause;
    let mut error =
        StatusError::new(Reason::Timeout, format!("Too large resource version: {wanted}, current: {current}")).with_retry_after(1);
    if let Some(details) = &mut error.0.details {
        details.causes = Some(vec![StatusCause {
            reason: Some("ResourceVersionTooLarge".into()),
            message: Some("Too large resource version".into()),
            ..StatusCause::default()
        }]);
    }
    error
}
