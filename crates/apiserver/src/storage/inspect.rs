//! Decodes stored values as the API server would, without starting it. For checking a snapshot before it is served.

use std::sync::Arc;

use bytes::Bytes;
use store::{KeyValue, Kv};

use super::Storage;
use crate::cache::{Entry, ROOT};
use crate::{Options, StartError};

/// Upstream's API servers keep their own state under these names.
const BOOKKEEPING: &[&str] = &["ranges", "masterleases", "peerserverleases", "health", "oxikube"];

pub enum Stored {
    /// A readable object, with its resource (`deployments.apps`).
    Object {
        resource: String,
        json: Bytes,
    },
    /// The cause does not quote the object.
    Undecodable(String),
    /// Only a KMS plugin can decrypt it.
    NeedsKms,
    /// An object of a resource that this server does not have.
    Unserved {
        resource: String,
    },
    Bookkeeping,
    /// Outside `--etcd-prefix`.
    Foreign,
}

pub struct Inspector(Arc<Storage>);

impl Inspector {
    /// Loads the encryption configuration. Only `load_keys` uses `kv`.
    pub fn new(options: &Options, kv: Arc<dyn Kv>) -> Result<Self, StartError> {
        crate::server::laid_out(options, kv).map(|(_, storage)| Self(storage))
    }

    /// Loads the keys of `--secrets-encryption` from their file, and from the record in `kv`.
    pub async fn load_keys(&self) -> Result<(), store::KvError> {
        self.0.load_keyring().await
    }

    pub fn inspect(&self, key: &[u8], value: &[u8]) -> Stored {
        let layout = &self.0.layout;
        let Some(rest) = key.strip_prefix(&layout.root[..]).map(String::from_utf8_lossy) else {
            return if key == b"compact_rev_key" { Stored::Bookkeeping } else { Stored::Foreign };
        };
        let resource = match (layout.form.resource(format!("{ROOT}{rest}").as_bytes()), rest.split('/').next().unwrap_or_default()) {
            (Some(("", resource)), _) => resource.to_owned(),
            (Some((group, resource)), _) => format!("{resource}.{group}"),
            (None, name) if BOOKKEEPING.contains(&name) => return Stored::Bookkeeping,
            (None, name) => return Stored::Unserved { resource: name.to_owned() },
        };
        if value.starts_with(b"k8s:enc:kms:") && self.0.has_plugins() {
            return Stored::NeedsKms;
        }
        let json =
            layout.kv_in(KeyValue { key: Bytes::copy_from_slice(key), value: Bytes::copy_from_slice(value), ..KeyValue::default() }).value;
        if let Err(error) = Entry::bare("", 0, json.clone()) {
            return Stored::Undecodable(error.to_string());
        }
        match layout.form.table.collection_of(&rest) {
            Some((collection, _)) if collection.row.decode(&json).is_err() => Stored::Undecodable("it does not match its schema".into()),
            _ => Stored::Object { resource, json },
        }
    }
}
