//! What all writes share: server-owned metadata, field ownership, encoding, the compare-and-swap.

use std::sync::Arc;

use api::meta::v1::{ObjectMeta, Time};
use api::{FieldErrors, Reason, StatusError};
use bytes::Bytes;
use kinds::Object;
use kinds::apply::Owners;
use parking_lot::Mutex;
use serde_json::Value;
use store::{Compare, DeleteRequest, KeyRange, Kv, Op, OpResponse, PutRequest, RangeRequest, Txn};

use super::call::Call;
use super::{convert, select};
use crate::cache::{Entry, store_error};
use crate::effects::Claims;
use crate::transport::negotiate::content_type;

/// Who becomes owner of the fields that a write changes.
#[derive(Clone, Debug)]
pub enum Ownership {
    /// An update by this manager.
    Update(String),
    /// Written into the object by an apply to its scale.
    Embedded,
    /// Computed by apply, anew for each attempt.
    Applied(Arc<Mutex<Option<Owners>>>),
    /// Nobody: the server itself makes the change that a binding or eviction entails. Admission has seen that call, and is not asked again.
    Keep,
}

/// Now, in whole seconds as the API has them.
pub fn now() -> Time {
    let now = base::clock::now();
    Time(jiff::Timestamp::from_second(now.as_second()).unwrap_or(now))
}

pub fn invalid(call: &Call, name: &str, errors: &FieldErrors) -> Result<(), StatusError> {
    if errors.is_empty() { Ok(()) } else { Err(StatusError::invalid(call.info().group, call.info().kind, name, errors)) }
}

/// The JSON value of a typed object as upstream would write it, in the resource's version. Without a resourceVersion.
pub fn finish(call: &Call, object: &dyn Object) -> Value {
    let mut value = object.to_value();
    kinds::omit::at_rest(&mut value, call.resource.row.schema());
    value
}

/// The bytes that are stored of an object with its list of owners.
pub async fn encode(call: &Call, object: &dyn Object, owners: Option<&Owners>) -> Result<Bytes, StatusError> {
    if !call.resource.is_converted()
        && let Some(bytes) = kinds::written::bytes(object, call.resource.row.schema(), owners)
    {
        return Ok(bytes.into());
    }
    let mut value = finish(call, object);
    kinds::apply::put_owners(&mut value, owners);
    let stored = convert::to_stored(&call.core.callouts, &call.resource, value).await?;
    serde_json::to_vec(&stored).map(Bytes::from).map_err(StatusError::internal)
}

/// What became of a put.
pub enum Put {
    Stored(Entry),
    /// The key is not at the expected revision any more.
    Changed,
    /// Another server has just given out what the object would hold.
    Claimed,
}

/// Stores `value` if the key is still at `expected` (0: absent), and with it what the object claims.
/// An object that is too large loses its managedFields, unless it is applied: the next apply could not prune without them.
pub async fn put(call: &Call, name: &str, value: Bytes, expected: i64, claims: &Claims) -> Result<Put, StatusError> {
    match put_exactly(call, name, value.clone(), expected, claims).await {
        Err(error) if error.is(Reason::RequestEntityTooLarge) && content_type(&call.headers) != super::patch::APPLY => {
            let mut object = serde_json::from_slice(&value).map_err(StatusError::internal)?;
            let had_fields = kinds::apply::take_listed(&mut object).is_some();
            let smaller = object.to_string();
            if !had_fields || smaller.len() > MAX_WITHOUT_MANAGED_FIELDS {
                return Err(error);
            }
            put_exactly(call, name, smaller.into(), expected, claims).await
        }
        result => result,
    }
}

/// etcd's default limit, less room for the key and a deletion timestamp: such an object has nothing left to drop when it is deleted.
const MAX_WITHOUT_MANAGED_FIELDS: usize = (3 << 19) - 1024;

async fn put_exactly(call: &Call, name: &str, value: Bytes, expected: i64, claims: &Claims) -> Result<Put, StatusError> {
    let (collection, source) = (select::collection(call)?, call.source()?);
    let (storage, path) = (&source.storage, call.key(name));
    let key = Bytes::copy_from_slice(path.as_bytes());
    let mut put = PutRequest::new(key.clone(), value.clone());
    put.lease = call.core.leases.lease_for(call.info(), &**storage).await?;
    let mut txn = Txn { compare: vec![Compare::mod_revision(key.clone(), expected)], success: vec![Op::Put(put)], failure: Vec::new() };
    txn.compare.extend(claims.compares());
    txn.success.extend(claims.operations());
    if claims.can_conflict() {
        txn.failure.push(Op::Range(RangeRequest::new(KeyRange::one(key))));
    }
    let done = storage.txn(txn).await.map_err(|e| store_error(&e))?;
    if done.succeeded {
        source.wrote(path.as_bytes(), done.revision);
        return Entry::written(&path[collection.prefix.len()..], done.revision, value).map(Put::Stored).map_err(StatusError::internal);
    }
    Ok(match done.responses.first() {
        Some(OpResponse::Range(found)) if found.kvs.first().map_or(0, |kv| kv.mod_revision) == expected => Put::Claimed,
        _ => Put::Changed,
    })
}

/// Sees what other servers have given out, before the next try.
pub async fn learn(call: &Call) -> Result<(), StatusError> {
    call.source()?.reach_newest().await?;
    call.core.effects.learn(&call.core.objects);
    Ok(())
}

/// What a write would have stored, for dry runs: at the revision before.
pub fn unwritten(call: &Call, name: &str, value: Bytes, revision: i64) -> Result<Entry, StatusError> {
    let (key, prefix) = (call.key(name), select::collection(call)?.prefix.len());
    Entry::written(&key[prefix..], revision, value).map_err(StatusError::internal)
}

/// Deletes the key if it is still at `expected`; gives the revision, or `None` where it is not.
pub async fn remove(call: &Call, name: &str, expected: i64, claims: &Claims) -> Result<Option<i64>, StatusError> {
    let key = Bytes::from(call.key(name));
    let delete = Op::Delete(DeleteRequest { range: KeyRange::one(key.clone()), prev_kv: false });
    let success = std::iter::once(delete).chain(claims.operations()).collect();
    let txn = Txn { compare: vec![Compare::mod_revision(key.clone(), expected)], success, failure: Vec::new() };
    let done = call.source()?.storage.txn(txn).await.map_err(|e| store_error(&e))?;
    call.source()?.wrote(&key, done.revision);
    Ok(done.succeeded.then_some(done.revision))
}

/// Whether something must still be done before the object may go: finalizers, those of a namespace's spec too.
pub fn is_held(object: &dyn Object) -> bool {
    let namespace = object.get::<api::core::v1::Namespace>();
    let of_spec = namespace.and_then(|n| n.spec.as_ref()).and_then(|s| s.finalizers.as_ref());
    !object.meta().finalizers.as_deref().unwrap_or_default().is_empty() || of_spec.is_some_and(|f| !f.is_empty())
}

/// Metadata that only the server writes, taken over from the stored object.
pub fn keep_owned(new: &mut ObjectMeta, old: &ObjectMeta) {
    new.uid.clone_from(&old.uid);
    new.creation_timestamp.clone_from(&old.creation_timestamp);
    new.deletion_timestamp.clone_from(&old.deletion_timestamp);
    new.deletion_grace_period_seconds = old.deletion_grace_period_seconds;
    new.generation = old.generation;
    new.self_link = None;
}
