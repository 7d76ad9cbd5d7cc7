//! The store as upstream's API server lays it out: keys below `--etcd-prefix`, and objects as whoever wrote them encoded them. To the rest of this crate
//! every key is below `/registry/` and every object is JSON in the version of its row, whether it is encrypted or not. Decides nothing about objects.

mod encryption;
mod form;
pub mod inspect;
mod legacy;
pub mod rotation;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use store::*;

use self::encryption::keyring::{Keyring, RECORD};
use self::encryption::{Current, SealError};
use self::form::Form;
pub use self::form::MediaType;
use crate::cache::{Collection, ROOT, unreadable};
use crate::metrics::stores::{Operation, StoreMetrics, Timed};
use crate::table::Table;

/// A store seen so. All else passes through.
pub struct Storage {
    kv: Arc<dyn Kv>,
    layout: Arc<Layout>,
}

/// Until a KMS plugin is asked again that did not answer.
const AGAIN: Duration = Duration::from_secs(1);

struct Layout {
    /// What stands for `ROOT` in the store, with its last slash.
    root: Bytes,
    form: Form,
    sealing: Arc<Current>,
    keyring: Option<Keyring>,
    first_undecryptable: OnceLock<String>,
    meters: StoreMetrics,
}

/// What flags say of the store.
#[derive(Clone, Copy, Debug, Default)]
pub struct StorageOptions<'a> {
    pub prefix: &'a str,
    pub media_type: MediaType,
    /// `--encryption-provider-config`.
    pub encryption: Option<&'a std::path::Path>,
    /// The key file of `--secrets-encryption` and the service account signing key. `encryption` takes precedence.
    pub managed_keys: Option<(&'a std::path::Path, &'a std::path::Path)>,
}

impl Storage {
    pub fn new(kv: Arc<dyn Kv>, options: StorageOptions<'_>, table: Arc<Table>) -> Result<Self, String> {
        let form = Form { media_type: options.media_type, table };
        let sealing = Arc::new(Current::load(options.encryption)?);
        let mut layout = Layout {
            root: root(options.prefix),
            form,
            sealing,
            keyring: None,
            first_undecryptable: OnceLock::new(),
            meters: StoreMetrics::default(),
        };
        if let Some((file, signing_key)) = options.managed_keys.filter(|_| layout.sealing.now().is_empty()) {
            let keyring = Keyring::open(kv.clone(), layout.key_out(RECORD.into()), file, signing_key, layout.sealing.clone());
            layout.keyring = Some(keyring.map_err(|error| error.to_string())?);
        }
        Ok(Self { kv, layout: Arc::new(layout) })
    }

    /// Another store, laid out as this one.
    pub fn beside(&self, kv: Arc<dyn Kv>) -> Self {
        Self { kv, layout: self.layout.clone() }
    }

    /// Of this store and those beside it.
    pub fn meters(&self) -> StoreMetrics {
        self.layout.meters.clone()
    }

    /// Whether an object is encrypted otherwise than it would be now: the next write renews it, though it may change nothing.
    pub async fn is_stale(&self, key: &str) -> Result<bool, KvError> {
        let sealing = self.layout.sealing.now();
        let (false, Some(resource)) = (sealing.is_empty(), self.layout.form.resource(key.as_bytes())) else { return Ok(false) };
        let request = RangeRequest::new(KeyRange::one(self.layout.key_out(Bytes::copy_from_slice(key.as_bytes()))));
        let timed = self.layout.begin(Operation::Get, key.as_bytes());
        let found = timed.end(self.kv.range(request).await)?;
        Ok(found.kvs.first().is_some_and(|kv| sealing.is_stale(resource, &kv.value)))
    }

    async fn commit(&self, txn: Txn) -> Result<TxnResponse, KvError> {
        let (operation, key) = purpose(&txn);
        let timed = self.layout.begin(operation, key);
        let txn = self.layout.txn_out(txn)?;
        let done = timed.end(self.kv.txn(txn).await)?;
        self.layout.learn(done.responses.iter().flat_map(read_by)).await?;
        Ok(self.layout.txn_in(done))
    }

    /// Stores an object again in today's encoding, unless it has been written since `revision`.
    async fn rewrite(&self, key: Bytes, revision: Revision, value: Bytes) -> Result<(), KvError> {
        let compare = vec![Compare::mod_revision(key.clone(), revision)];
        self.txn(Txn { compare, success: vec![Op::Put(PutRequest::new(key, value))], failure: Vec::new() }).await.map(drop)
    }

    /// Rewrites the ControllerRevisions that earlier releases stored without Go's escapes.
    pub async fn repair_revisions(&self, revisions: &Collection) {
        for entry in revisions.list("", "", |_| true, usize::MAX).0 {
            let key = format!("{}{}", revisions.prefix, entry.key);
            let Some(escaped) = form::escape_revision(key.as_bytes(), &entry.value()) else { continue };
            if let Err(error) = self.rewrite(key.clone().into(), entry.revision, escaped).await {
                tracing::warn!(key, %error, "failed to rewrite a ControllerRevision; retrying at the next start");
            }
        }
    }

    /// Loads the keys of `--secrets-encryption`.
    pub async fn load_keyring(&self) -> Result<(), KvError> {
        let Some(keyring) = &self.layout.keyring else { return Ok(()) };
        Ok(keyring.load().await?)
    }

    /// The first object read so far that no configured provider opens, with the cause.
    pub fn undecryptable(&self) -> Option<&String> {
        self.layout.first_undecryptable.get()
    }

    pub fn has_plugins(&self) -> bool {
        self.layout.sealing.now().has_plugins()
    }

    /// Waits until objects can be encrypted: KMS plugins have to be asked first, and get `patience` to come up.
    pub async fn prepare_keys(&self, patience: Duration) -> Result<(), String> {
        let deadline = base::clock::monotonic() + patience;
        loop {
            match self.layout.sealing.now().prepare().await {
                Err(error) if base::clock::monotonic() < deadline => tracing::info!(error, "waiting for the KMS plugin"),
                done => return done,
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Whether KMS plugins say that they are well; `None` without any.
    pub async fn are_plugins_well(&self) -> Option<bool> {
        self.layout.sealing.now().are_plugins_well().await
    }

    /// Resolves when other keys hold.
    pub fn key_changes(&self) -> tokio::sync::watch::Receiver<()> {
        self.layout.sealing.changes.subscribe()
    }

    /// Goes on asking them, and takes new keys from the file whenever it has changed if `reloads`.
    pub async fn follow_keys(&self, reloads: bool) {
        self.layout.sealing.follow(reloads).await;
    }
}

/// What an operation of a transaction has read.
fn read_by(response: &OpResponse) -> &[KeyValue] {
    match response {
        OpResponse::Range(found) => &found.kvs,
        _ => &[],
    }
}

/// What a transaction is for, and the key that it is about: that of its first operation.
fn purpose(txn: &Txn) -> (Operation, &[u8]) {
    let is_new = txn.compare.first().is_some_and(|compare| matches!(compare.target, CompareTarget::Mod(0)));
    match txn.success.first() {
        Some(Op::Put(put)) => (if is_new { Operation::Create } else { Operation::Update }, &put.key[..]),
        Some(Op::Delete(delete)) => (Operation::Delete, &delete.range.key[..]),
        _ => (Operation::Get, &[]),
    }
}

/// What the keys of a resource's objects have after `ROOT`: `pods`, `services/specs`, `example.com/things`.
fn folder(key: &[u8]) -> Option<&[u8]> {
    let rest = key.strip_prefix(ROOT.as_bytes())?;
    let mut slashes = rest.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    let first = &rest[..slashes.next()?.0];
    Some(if first == b"services" || first.contains(&b'.') { &rest[..slashes.next()?.0] } else { first })
}

fn unwritable(key: &[u8], error: &SealError) -> KvError {
    KvError::Corrupt(format!("the object {}: {error}", String::from_utf8_lossy(key)))
}

/// Upstream joins the prefix to `/` and ends it with one (storage/etcd3/store.go).
fn root(prefix: &str) -> Bytes {
    let prefix = prefix.trim_matches('/');
    if prefix.is_empty() { Bytes::from_static(b"/") } else { format!("/{prefix}/").into() }
}

impl Layout {
    /// Times a request about a key. One about no resource's objects has empty labels.
    fn begin(&self, operation: Operation, key: &[u8]) -> Timed<'_> {
        let folder = folder(key).unwrap_or_default();
        self.meters.begin(operation, folder, || self.form.resource(key).filter(|_| !folder.is_empty()).unwrap_or_default())
    }

    fn is_same(&self) -> bool {
        self.root == ROOT
    }

    fn key_out(&self, key: Bytes) -> Bytes {
        match key.strip_prefix(ROOT.as_bytes()) {
            Some(rest) if !self.is_same() => [&self.root[..], rest].concat().into(),
            _ => key,
        }
    }

    fn range_out(&self, range: KeyRange) -> KeyRange {
        let end = range.end.map(|end| if end == prefix_end(ROOT.as_bytes()) { prefix_end(&self.root) } else { self.key_out(end) });
        KeyRange { key: self.key_out(range.key), end }
    }

    fn op_out(&self, op: Op) -> Result<Op, KvError> {
        Ok(match op {
            Op::Range(request) => Op::Range(self.request_out(request)),
            Op::Put(request) => {
                let packed = self.form.pack(&request.key, request.value);
                let (resource, key) = (self.form.resource(&request.key), self.key_out(request.key.clone()));
                let value = match resource {
                    Some(resource) => self.sealing.now().seal(resource, &key, packed).map_err(|error| unwritable(&key, &error))?,
                    None => packed,
                };
                Op::Put(PutRequest { key, value, ..request })
            }
            Op::Delete(request) => Op::Delete(DeleteRequest { range: self.range_out(request.range), ..request }),
            Op::Txn(txn) => Op::Txn(self.txn_out(txn)?),
        })
    }

    fn request_out(&self, request: RangeRequest) -> RangeRequest {
        RangeRequest { range: self.range_out(request.range), ..request }
    }

    fn txn_out(&self, txn: Txn) -> Result<Txn, KvError> {
        Ok(Txn {
            compare: txn.compare.into_iter().map(|compare| Compare { range: self.range_out(compare.range), ..compare }).collect(),
            success: txn.success.into_iter().map(|op| self.op_out(op)).collect::<Result<_, _>>()?,
            failure: txn.failure.into_iter().map(|op| self.op_out(op)).collect::<Result<_, _>>()?,
        })
    }

    fn kv_in(&self, mut kv: KeyValue) -> KeyValue {
        let place = kv.key.clone();
        if !self.is_same()
            && let Some(rest) = kv.key.strip_prefix(&self.root[..])
        {
            kv.key = [ROOT.as_bytes(), rest].concat().into();
        }
        // Nothing is there when only the key was asked for, or was deleted.
        if kv.value.is_empty() {
            return kv;
        }
        if let Some(resource) = self.form.resource(&kv.key) {
            match self.sealing.now().open(resource, &place, kv.value) {
                Ok(value) => kv.value = value,
                // One lost key shall not take the other resources along: whoever reads the object says what is wrong.
                Err(error) => {
                    self.first_undecryptable.get_or_init(|| format!("{}: {error}", String::from_utf8_lossy(&place)));
                    kv.value = unreadable(&error.to_string());
                    return kv;
                }
            }
        }
        kv.value = self.form.unpack(&kv.key, kv.value);
        kv
    }

    fn all_in(&self, kvs: Vec<KeyValue>) -> Vec<KeyValue> {
        kvs.into_iter().map(|kv| self.kv_in(kv)).collect()
    }

    fn found_in(&self, found: RangeResponse) -> RangeResponse {
        RangeResponse { kvs: self.all_in(found.kvs), ..found }
    }

    fn response_in(&self, response: OpResponse) -> OpResponse {
        match response {
            OpResponse::Range(found) => OpResponse::Range(self.found_in(found)),
            OpResponse::Put(previous) => OpResponse::Put(previous.map(|kv| self.kv_in(kv))),
            OpResponse::Delete { deleted, prev_kvs } => OpResponse::Delete { deleted, prev_kvs: self.all_in(prev_kvs) },
            OpResponse::Txn(response) => OpResponse::Txn(self.txn_in(response)),
        }
    }

    fn lacks_key(&self, kv: &KeyValue) -> bool {
        self.keyring.as_ref().is_some_and(|keyring| keyring.lacks_key(&kv.value))
    }

    /// Before `kv_in`: fetches keys that another server has added, or that only a KMS plugin can open.
    async fn learn(&self, mut kvs: impl Iterator<Item = &KeyValue>) -> Result<(), KvError> {
        if let Some(keyring) = &self.keyring {
            let is_behind = kvs.any(|kv| self.lacks_key(kv));
            if is_behind {
                keyring.refresh().boxed().await?;
            }
            return Ok(());
        }
        let sealing = self.sealing.now();
        if !sealing.has_plugins() {
            return Ok(());
        }
        for kv in kvs {
            let learnt = sealing.learn(&kv.value).await;
            learnt.map_err(|error| KvError::Unavailable(format!("the object {}: {error}", String::from_utf8_lossy(&kv.key))))?;
        }
        Ok(())
    }

    /// The same for events, which are not lost while a plugin is away, only late.
    async fn learnt(self: Arc<Self>, response: WatchResponse) -> WatchResponse {
        while let Err(error) = self.learn(response.events.iter().map(|event| &event.kv)).boxed().await {
            tracing::error!(%error, "cannot read datastore events; retrying");
            tokio::time::sleep(AGAIN).await;
        }
        response
    }

    fn txn_in(&self, response: TxnResponse) -> TxnResponse {
        TxnResponse { responses: response.responses.into_iter().map(|response| self.response_in(response)).collect(), ..response }
    }
}

#[async_trait]
impl Kv for Storage {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, KvError> {
        let timed = self.layout.begin(if request.range.end.is_none() { Operation::Get } else { Operation::List }, &request.range.key);
        let found = timed.end(self.kv.range(self.layout.request_out(request)).await)?;
        self.layout.learn(found.kvs.iter()).await?;
        Ok(self.layout.found_in(found))
    }

    async fn txn(&self, txn: Txn) -> Result<TxnResponse, KvError> {
        match &self.layout.keyring {
            Some(keyring) if rotation::writes_secret(&txn) => rotation::commit_fenced(self, keyring, txn).boxed().await,
            _ => self.commit(txn).await,
        }
    }

    fn revision_at_hand(&self) -> Option<Revision> {
        self.kv.revision_at_hand()
    }

    async fn compact(&self, revision: Revision, physical: bool) -> Result<(), KvError> {
        self.kv.compact(revision, physical).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn Watch>, KvError> {
        let request = WatchRequest { range: self.layout.range_out(request.range), ..request };
        Ok(Box::new(StorageWatch { watch: self.kv.watch(request).await?, layout: self.layout.clone(), learning: None }))
    }

    async fn lease_grant(&self, id: LeaseId, ttl: Duration) -> Result<LeaseStatus, KvError> {
        self.kv.lease_grant(id, ttl).await
    }

    async fn lease_revoke(&self, id: LeaseId) -> Result<(), KvError> {
        self.kv.lease_revoke(id).await
    }

    async fn lease_keep_alive(&self, id: LeaseId) -> Result<Duration, KvError> {
        self.kv.lease_keep_alive(id).await
    }

    async fn lease_status(&self, id: LeaseId) -> Result<LeaseStatus, KvError> {
        self.kv.lease_status(id).await
    }

    async fn leases(&self) -> Result<Vec<LeaseId>, KvError> {
        self.kv.leases().await
    }

    async fn status(&self) -> Result<StoreStatus, KvError> {
        self.kv.status().await
    }
}

struct StorageWatch {
    watch: Box<dyn Watch>,
    layout: Arc<Layout>,
    /// Events that wait for a KMS plugin. Kept here, for `next` may be dropped meanwhile.
    learning: Option<base::Boxed<'static, WatchResponse>>,
}

#[async_trait]
impl Watch for StorageWatch {
    async fn next(&mut self) -> Result<WatchResponse, KvError> {
        let mut response = loop {
            if let Some(learning) = &mut self.learning {
                break learning.await;
            }
            let response = self.watch.next().await?;
            if !self.layout.sealing.now().has_plugins() && !response.events.iter().any(|event| self.layout.lacks_key(&event.kv)) {
                break response;
            }
            self.learning = Some(self.layout.clone().learnt(response).boxed());
        };
        self.learning = None;
        for event in &mut response.events {
            event.kv = self.layout.kv_in(std::mem::take(&mut event.kv));
            event.prev_kv = event.prev_kv.take().map(|kv| self.layout.kv_in(kv));
        }
        Ok(response)
    }

    async fn request_progress(&mut self) -> Result<(), KvError> {
        self.watch.request_progress().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn another_prefix_is_not_seen() {
        let engine: Arc<dyn Kv> = Arc::new(Engine::in_memory(EngineOptions::default(), &base::Tasks::new()));
        let table = Arc::new(Table::new(kinds::rows()));
        let storage = Storage::new(engine.clone(), StorageOptions { prefix: "kubernetes.io", ..StorageOptions::default() }, table).unwrap();
        let mut watch = storage.watch(WatchRequest::new(KeyRange::prefix(ROOT), 1)).await.unwrap();
        let object = r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{}}"#;
        storage.put(PutRequest::new("/registry/configmaps/a/b", object)).await.unwrap();
        storage.put(PutRequest::new("compact_rev_key", "1")).await.unwrap();
        let keys = |found: RangeResponse| found.kvs.into_iter().map(|kv| kv.key).collect::<Vec<_>>();
        let all = RangeRequest::new(KeyRange::between("\0", "\0"));
        assert_eq!(keys(engine.range(all).await.unwrap()), ["/kubernetes.io/configmaps/a/b", "compact_rev_key"]);
        assert_eq!(keys(storage.range(RangeRequest::new(KeyRange::prefix(ROOT))).await.unwrap()), ["/registry/configmaps/a/b"]);
        assert_eq!(keys(storage.range(RangeRequest::new(KeyRange::prefix("/registry/configmaps/"))).await.unwrap()).len(), 1);
        assert_eq!(watch.next().await.unwrap().events[0].kv.key, "/registry/configmaps/a/b");
        let txn = Txn {
            compare: vec![Compare::mod_revision("/registry/configmaps/a/b", 2)],
            success: vec![Op::Delete(DeleteRequest { range: KeyRange::one("/registry/configmaps/a/b"), prev_kv: true })],
            failure: Vec::new(),
        };
        assert!(storage.txn(txn).await.unwrap().succeeded);
        assert_eq!(engine.range(RangeRequest::new(KeyRange::prefix("/kubernetes.io/"))).await.unwrap().count, 0);
    }

    #[test]
    fn each_resource_has_its_folder() {
        for collection in Table::new(kinds::rows()).collections() {
            let expected = Some(collection.row.info().storage_prefix.as_bytes());
            for rest in ["", "a.b", "a/b"] {
                assert_eq!(folder(format!("{}{rest}", collection.prefix).as_bytes()), expected, "{}", collection.prefix);
            }
        }
        assert_eq!(folder(b"/registry/example.com/things/a/b"), Some(&b"example.com/things"[..]));
        assert_eq!((folder(b"health"), folder(ROOT.as_bytes())), (None, None));
    }

    #[test]
    fn roots() {
        let check = |prefix: &str, expected: &str| assert_eq!(root(prefix), expected, "{prefix}");
        check("/registry", "/registry/");
        check("registry/", "/registry/");
        check("/a/b", "/a/b/");
        check("", "/");
    }
}
