//! The keys of `--secrets-encryption`. The datastore holds the authoritative list, wrapped with a key derived from the service account signing key, so a
//! control plane that was down during a rotation catches up by itself. Each server mirrors the list to an EncryptionConfiguration file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::ByteString;
use bytes::Bytes;
use parking_lot::Mutex;
use ring::hkdf::{HKDF_SHA256, Salt};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use store::{Compare, KeyRange, Kv, KvError, Op, PutRequest, RangeRequest, Txn};

use super::cipher::{Cipher, random};
use super::{Current, Encryption};

/// The datastore key of the list.
pub const RECORD: &str = "/registry/oxikube/encryption-keys";
const PROVIDER: &str = "k8s:enc:secretbox:v1:";

#[derive(Debug, thiserror::Error)]
pub enum KeyringError {
    #[error(transparent)]
    Store(#[from] KvError),
    #[error(transparent)]
    File(#[from] pki::Error),
    #[error("the encryption keys at {RECORD} are damaged")]
    Damaged,
    #[error(
        "encryption key {0} cannot be unwrapped with this control plane's sa.key: restore sa.key or the key file from another control plane or a backup"
    )]
    Missing(String),
    #[error("secrets encryption is off: turn it on with `oxikube up --secrets-encryption`")]
    Disabled,
    #[error("encryption keys are not managed by oxikube: this API server runs standalone or with its own --encryption-provider-config")]
    Unmanaged,
    #[error("cannot re-encrypt {key}: {cause}")]
    Rewrite { key: String, cause: KvError },
}

impl From<KeyringError> for KvError {
    fn from(error: KeyringError) -> Self {
        match error {
            KeyringError::Store(error) => error,
            other => Self::Corrupt(other.to_string()),
        }
    }
}

/// In a `Record` the secret is wrapped.
#[derive(Clone, Serialize, Deserialize)]
struct Key {
    name: String,
    secret: ByteString,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    #[default]
    Disabled,
    /// Some Secrets may still be in plain text or under a previous key.
    Reencrypting,
    Enabled,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Record {
    pub stage: Stage,
    /// The first one encrypts.
    keys: Vec<Key>,
    /// 0 while the datastore has no record.
    #[serde(skip)]
    pub revision: i64,
}

impl Record {
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.keys.iter().map(|key| &key.name)
    }
}

#[derive(Default)]
struct State {
    record: Record,
    /// Retired keys stay until the process ends, for paginated lists and watches at earlier revisions.
    secrets: BTreeMap<String, ByteString>,
}

impl State {
    fn key(&self, name: &String) -> Result<Key, KeyringError> {
        self.secrets
            .get(name)
            .map(|secret| Key { name: name.clone(), secret: secret.clone() })
            .ok_or_else(|| KeyringError::Missing(name.clone()))
    }

    fn keys(&self) -> Result<Vec<Key>, KeyringError> {
        self.record.names().map(|name| self.key(name)).collect()
    }
}

pub struct Keyring {
    kv: Arc<dyn Kv>,
    /// `RECORD` under `--etcd-prefix`.
    record_key: Bytes,
    file: PathBuf,
    wrapper: Cipher,
    /// From the other generations of a rotated signing key.
    unwrappers: Vec<Cipher>,
    current: Arc<Current>,
    state: Mutex<State>,
}

/// The name of the key that encrypted a stored value.
pub fn key_name(stored: &[u8]) -> Option<&str> {
    std::str::from_utf8(stored.strip_prefix(PROVIDER.as_bytes())?.split(|byte| *byte == b':').next()?).ok()
}

fn configuration(keys: &[Key]) -> String {
    let resources = json!([{"resources": ["secrets"], "providers": [{"secretbox": {"keys": keys}}, {"identity": {}}]}]);
    format!("{:#}\n", json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources}))
}

/// A damaged file counts as empty: it is rewritten from the datastore.
fn keys_in_file(path: &Path) -> Vec<Key> {
    let file: Value = std::fs::read(path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
    Vec::deserialize(&file["resources"][0]["providers"][0]["secretbox"]["keys"]).unwrap_or_default()
}

fn wrapper(signing_key: &pki::PrivateKey) -> Option<Cipher> {
    let mut key = [0; 32];
    let extracted = Salt::new(HKDF_SHA256, b"oxikube secrets encryption").extract(signing_key.to_der().secret_der());
    extracted.expand(&[], HKDF_SHA256).ok()?.fill(&mut key).ok()?;
    Cipher::gcm(&key)
}

impl Keyring {
    pub fn open(kv: Arc<dyn Kv>, record_key: Bytes, file: &Path, signing_key: &Path, current: Arc<Current>) -> Result<Self, KeyringError> {
        let others = pki::service_account::DecryptionKeys::beside(signing_key)?;
        let unwrappers = others.iter().filter_map(|pem| wrapper(&pki::PrivateKey::from_pem(pem).ok()?)).collect();
        let signing_key = pki::PrivateKey::from_pem(&pki::files::read_required(signing_key)?)?;
        let state = State { secrets: keys_in_file(file).into_iter().map(|key| (key.name, key.secret)).collect(), ..State::default() };
        Ok(Self {
            kv,
            record_key,
            file: file.into(),
            wrapper: wrapper(&signing_key).ok_or(KeyringError::Damaged)?,
            unwrappers,
            current,
            state: Mutex::new(state),
        })
    }

    /// A key file without a record means that an older snapshot was restored. Encryption stays on.
    pub async fn load(&self) -> Result<(), KeyringError> {
        let keys = keys_in_file(&self.file);
        let record = self.refresh().await?;
        let opens = |cipher: &Cipher| record.keys.iter().any(|key| cipher.open(key.name.as_bytes(), &key.secret.0).is_some());
        if record.revision == 0 && !keys.is_empty() {
            self.replace(0, Stage::Reencrypting, &keys).await?;
        } else if !opens(&self.wrapper) && self.unwrappers.iter().any(opens) {
            // The signing key was rotated, and control planes that join later get only the new one.
            let keys = self.state.lock().keys()?;
            self.replace(record.revision, record.stage, &keys).await?;
        }
        Ok(())
    }

    /// Reads the record, and from now on encrypts with its first key.
    pub async fn refresh(&self) -> Result<Record, KeyringError> {
        let found = self.kv.range(RangeRequest::new(KeyRange::one(self.record_key.clone()))).await?;
        let mut state = self.state.lock();
        match found.kvs.first() {
            Some(kv) if kv.mod_revision > state.record.revision => {
                let record: Record = serde_json::from_slice(&kv.value).map_err(|_| KeyringError::Damaged)?;
                self.install(&mut state, Record { revision: kv.mod_revision, ..record })?;
            }
            // Deleted behind our back. Writes keep using the installed key.
            None if found.revision > state.record.revision => state.record = Record::default(),
            _ => {}
        }
        Ok(state.record.clone())
    }

    fn install(&self, state: &mut State, record: Record) -> Result<(), KeyringError> {
        let open = |key: &Key| {
            std::iter::once(&self.wrapper).chain(&self.unwrappers).find_map(|cipher| cipher.open(key.name.as_bytes(), &key.secret.0))
        };
        let unwrap = |key: &Key| Some((key.name.clone(), ByteString(open(key)?)));
        state.secrets.extend(record.keys.iter().filter_map(unwrap));
        let active = record.names().next().ok_or(KeyringError::Damaged)?;
        let names = std::iter::once(active).chain(state.secrets.keys().filter(|name| *name != active));
        let keys: Vec<Key> = names.filter_map(|name| state.key(name).ok()).collect();
        if !keys.is_empty() {
            self.current.set(Encryption::parse(&configuration(&keys)).map_err(|_| KeyringError::Damaged)?);
        }
        state.record = record;
        Ok(())
    }

    /// The revision of the record that writes are encrypted by. Fails if a key is missing, so that nothing is written in plain text or under an old key.
    pub fn revision(&self) -> Result<i64, KeyringError> {
        let state = self.state.lock();
        state.keys().map(|_| state.record.revision)
    }

    /// Whether a stored value needs a key that another server may have added.
    pub fn lacks_key(&self, stored: &[u8]) -> bool {
        key_name(stored).is_some_and(|name| !self.state.lock().secrets.contains_key(name))
    }

    /// Brings the key file up to date.
    pub fn save(&self) -> Result<(), KeyringError> {
        // Held while writing, so that an older list cannot overwrite a newer one.
        let state = self.state.lock();
        let text = configuration(&state.keys()?);
        if state.record.revision != 0 && !std::fs::read(&self.file).is_ok_and(|saved| saved == text.as_bytes()) {
            pki::files::write(&self.file, text.as_bytes(), 0o600)?;
        }
        Ok(())
    }

    /// Makes a new key the active one.
    pub async fn add_key(&self, seen: &Record) -> Result<(), KeyringError> {
        let name = format!("key-{}-{:08x}", base::clock::now().strftime("%Y%m%dT%H%M%SZ"), u32::from_be_bytes(random()));
        let mut keys = self.state.lock().keys()?;
        keys.insert(0, Key { name, secret: ByteString(random::<32>().into()) });
        self.replace(seen.revision, Stage::Reencrypting, &keys).await
    }

    /// Drops every key but the active one.
    pub async fn retire_keys(&self, seen: &Record) -> Result<(), KeyringError> {
        let mut keys = self.state.lock().keys()?;
        keys.truncate(1);
        self.replace(seen.revision, Stage::Enabled, &keys).await
    }

    /// Losing the compare-and-swap is fine: another server took the same step.
    async fn replace(&self, revision: i64, stage: Stage, keys: &[Key]) -> Result<(), KeyringError> {
        let wrap =
            |key: &Key| Some(Key { name: key.name.clone(), secret: ByteString(self.wrapper.seal(key.name.as_bytes(), &key.secret.0)?) });
        let keys = keys.iter().map(wrap).collect::<Option<_>>().ok_or(KeyringError::Damaged)?;
        let put = PutRequest::new(self.record_key.clone(), json!(Record { stage, keys, revision }).to_string());
        let compare = vec![Compare::mod_revision(self.record_key.clone(), revision)];
        self.kv.txn(Txn { compare, success: vec![Op::Put(put)], failure: Vec::new() }).await?;
        self.refresh().await.map(drop)
    }
}
