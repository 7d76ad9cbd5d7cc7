//! Turns secrets encryption on and rotates its key: add a key, rewrite every Secret, drop the previous keys. Any running API server completes the work.
//! Every write of a Secret is conditional on the revision of the key list, so after one pass no Secret can depend on a previous key.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use store::{Compare, KeyRange, KeyValue, KvError, Op, RangeRequest, Txn, TxnResponse};
use tokio::sync::Notify;

use super::Storage;
use super::encryption::SEALED;
use super::encryption::keyring::{Keyring, RECORD, Record, key_name};
pub use super::encryption::keyring::{KeyringError, Stage};

/// The non-resource URL: GET returns a `Status`, POST starts a rotation.
pub const PATH: &str = "/oxikube/secrets-encryption";
const SECRETS: &str = "/registry/secrets/";
/// Secrets are up to 1.5 MiB each.
const PAGE: usize = 32;
const POLL: Duration = Duration::from_secs(5);

/// What the datastore holds, counted from the stored bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    pub stage: Stage,
    /// The first one is active.
    pub keys: Vec<KeyUsage>,
    pub unencrypted_secrets: usize,
    pub secrets_with_unknown_key: usize,
    /// Why this server's last attempt to re-encrypt or to save the key file failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyUsage {
    pub name: String,
    pub secrets: usize,
}

pub struct Rotation {
    storage: Arc<Storage>,
    wake: Notify,
    error: Mutex<Option<String>>,
}

impl Rotation {
    pub(crate) fn new(storage: Arc<Storage>) -> Self {
        Self { storage, wake: Notify::new(), error: Mutex::default() }
    }

    fn keyring(&self) -> Result<&Keyring, KeyringError> {
        self.storage.layout.keyring.as_ref().ok_or(KeyringError::Unmanaged)
    }

    pub async fn stage(&self) -> Result<Stage, KeyringError> {
        Ok(self.keyring()?.refresh().await?.stage)
    }

    /// Turns encryption on for the whole cluster, unless it is on. Existing Secrets are encrypted in the background.
    pub async fn enable(&self) -> Result<(), KeyringError> {
        self.add_key_at(Stage::Disabled).await
    }

    /// Starts a rotation, unless one is in progress.
    pub async fn rotate(&self) -> Result<(), KeyringError> {
        if self.stage().await? == Stage::Disabled { Err(KeyringError::Disabled) } else { self.add_key_at(Stage::Enabled).await }
    }

    async fn add_key_at(&self, stage: Stage) -> Result<(), KeyringError> {
        let keyring = self.keyring()?;
        let record = keyring.refresh().await?;
        if record.stage == stage {
            keyring.add_key(&record).await?;
        }
        *self.error.lock() = None;
        self.wake.notify_one();
        keyring.save()
    }

    pub async fn status(&self) -> Result<Status, KeyringError> {
        let record = self.keyring()?.refresh().await?;
        let keys = record.names().map(|name| KeyUsage { name: name.clone(), secrets: 0 }).collect();
        let error = self.keyring()?.save().err().map(|error| error.to_string()).or_else(|| self.error.lock().clone());
        let mut status = Status { stage: record.stage, keys, error, ..Status::default() };
        let mut rest = self.all_secrets();
        while let Some(page) = self.next_page(&mut rest).await? {
            for kv in page {
                match status.keys.iter_mut().find(|key| Some(key.name.as_str()) == key_name(&kv.value)) {
                    Some(key) => key.secrets += 1,
                    None if kv.value.starts_with(SEALED) => status.secrets_with_unknown_key += 1,
                    None => status.unencrypted_secrets += 1,
                }
            }
        }
        Ok(status)
    }

    /// Keeps the key file current and completes rotations, whichever server started them.
    pub(crate) async fn run(&self) {
        let Ok(keyring) = self.keyring() else { return std::future::pending().await };
        loop {
            let error = self.step(keyring).await.err();
            if let Some(error) = &error {
                tracing::warn!(%error, "failed to reconcile secrets encryption; retrying");
            }
            // An unavailable datastore is transient, and fails a status request by itself.
            *self.error.lock() = error.filter(|error| !matches!(error, KeyringError::Store(_))).map(|error| error.to_string());
            _ = tokio::time::timeout(POLL, self.wake.notified()).await;
        }
    }

    async fn step(&self, keyring: &Keyring) -> Result<(), KeyringError> {
        let record = keyring.refresh().await?;
        keyring.save()?;
        if record.stage == Stage::Reencrypting {
            self.reencrypt(&record).await?;
            keyring.retire_keys(&record).await?;
            keyring.save()?;
            tracing::info!(key = ?record.names().next(), "re-encrypted all Secrets");
        }
        Ok(())
    }

    /// A Secret that fails does not hold up the others, but keeps the previous keys in use.
    async fn reencrypt(&self, record: &Record) -> Result<(), KeyringError> {
        let (mut rest, mut outcome) = (self.all_secrets(), Ok(()));
        while let Some(mut page) = self.next_page(&mut rest).await? {
            page.retain(|kv| key_name(&kv.value) != record.names().next().map(String::as_str));
            let rewrites: Vec<_> = self.storage.layout.all_in(page).into_iter().map(|kv| self.rewrite(kv)).collect();
            outcome = join_all(rewrites).await.into_iter().fold(outcome, Result::and);
        }
        outcome
    }

    async fn rewrite(&self, kv: KeyValue) -> Result<(), KeyringError> {
        // None of our keys opens it, so it loses nothing when they are retired.
        if crate::cache::is_unreadable(&kv.value) {
            return Ok(());
        }
        self.storage.rewrite(kv.key.clone(), kv.mod_revision, kv.value).await.map_err(|cause| match cause {
            KvError::Timeout | KvError::NoLeader | KvError::Unavailable(_) => cause.into(),
            _ => KeyringError::Rewrite { key: String::from_utf8_lossy(&kv.key).into_owned(), cause },
        })
    }

    fn all_secrets(&self) -> KeyRange {
        self.storage.layout.range_out(KeyRange::prefix(SECRETS))
    }

    /// Secrets as stored. Advances `rest` past them.
    async fn next_page(&self, rest: &mut KeyRange) -> Result<Option<Vec<KeyValue>>, KvError> {
        let page = self.storage.kv.range(RangeRequest::new(rest.clone()).limit(PAGE)).await?.kvs;
        let Some(last) = page.last() else { return Ok(None) };
        rest.key = Bytes::from([last.key.as_ref(), b"\0"].concat());
        Ok(Some(page))
    }
}

pub(super) fn writes_secret(txn: &Txn) -> bool {
    txn.success.iter().any(|op| matches!(op, Op::Put(put) if put.key.starts_with(SECRETS.as_bytes())))
}

/// Commits `txn` only if it was encrypted by the newest key list, and otherwise encrypts it again.
pub(super) async fn commit_fenced(storage: &Storage, keyring: &Keyring, txn: Txn) -> Result<TxnResponse, KvError> {
    loop {
        let (revision, mut fenced) = (keyring.revision()?, txn.clone());
        fenced.compare.push(Compare::mod_revision(RECORD, revision));
        let done = storage.commit(fenced).await?;
        if done.succeeded || keyring.refresh().await?.revision == revision {
            return Ok(done);
        }
    }
}
