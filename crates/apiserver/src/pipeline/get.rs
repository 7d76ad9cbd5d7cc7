//! GET of one object.

use std::sync::Arc;

use api::StatusError;
use http::{HeaderName, HeaderValue, Response};
use kinds::RowRef;
use store::{KeyRange, Kv, RangeRequest};

use super::call::Call;
use super::{convert, encode, list, select};
use crate::cache::{Entry, store_error};
use crate::transport::body::Body;
use crate::transport::negotiate::View;
use crate::transport::response::respond;

const PREFER: HeaderName = HeaderName::from_static("prefer");

/// Without a resourceVersion the store answers (consistent), unless the cache has all of it; with one the cache does, once it is there.
pub async fn get(call: &Call) -> Result<Response<Body>, StatusError> {
    let collection = select::collection(call)?;
    let name = call.name();
    if let Some(revision) = select::revision(call.query.get("resourceVersion"))? {
        call.source()?.reach(revision).await?;
        let key = call.key(name);
        list::readable(collection, |one| *one == key[collection.prefix.len()..])?;
        let entry = collection.get(&key[collection.prefix.len()..]).ok_or_else(|| call.not_found(name))?;
        return reply(call, 200, &entry).await;
    }
    // The collection of a definition may be replaced by another at any moment.
    if matches!(collection.row, RowRef::BuiltIn(_))
        && call.source()?.is_current()
        && let Some(entry) = collection.get_sound(&call.key(name)[collection.prefix.len()..])
    {
        return reply(call, 200, &entry).await;
    }
    let entry = newest(call, name).await?.ok_or_else(|| call.not_found(name))?;
    reply(call, 200, &entry).await
}

/// An object as it is now, in the resource's version.
pub async fn read(call: &Call, name: &str) -> Result<Option<Entry>, StatusError> {
    match stored(call, name).await? {
        Some(entry) => convert::ready_one(&call.core.callouts, &call.resource, entry).await.map(Some),
        None => Ok(None),
    }
}

/// An object as the store has it now, to be sent or changed: without what selectors need.
pub async fn stored(call: &Call, name: &str) -> Result<Option<Entry>, StatusError> {
    Ok(newest(call, name).await?.map(|entry| entry.unpacked()))
}

/// The cache's own entry, with its encodings, if that is up to date.
async fn newest(call: &Call, name: &str) -> Result<Option<Arc<Entry>>, StatusError> {
    let collection = select::collection(call)?;
    let key = call.key(name);
    // Most objects are in the cache: then the store is only asked whether that is the newest, and needs no value in memory.
    let known = collection.get(&key[collection.prefix.len()..]);
    let mut request = RangeRequest { keys_only: known.is_some(), ..RangeRequest::new(KeyRange::one(key.clone())) };
    let kv = loop {
        let found = call.source()?.storage.range(request.clone()).await.map_err(|e| store_error(&e))?;
        let Some(kv) = found.kvs.into_iter().next() else { return Ok(None) };
        if let Some(known) = known.as_ref().filter(|known| known.revision == kv.mod_revision) {
            return Ok(Some(known.clone()));
        }
        if !std::mem::take(&mut request.keys_only) {
            break kv;
        }
    };
    Entry::bare(&key[collection.prefix.len()..], kv.mod_revision, kv.value)
        .map(|entry| Some(Arc::new(entry)))
        .map_err(|error| StatusError::internal(format!("the object {key}: {error}")))
}

/// An object as the cache has it, unless that is known to be behind. Another server may have changed it a moment ago.
pub fn guessed(call: &Call, name: &str) -> Result<Option<Entry>, StatusError> {
    let (collection, key) = (select::collection(call)?, call.key(name));
    if !call.source()?.has_own_writes(key.as_bytes()) {
        return Ok(None);
    }
    Ok(collection.get(&key[collection.prefix.len()..]).map(|known| known.unpacked()))
}

/// `Prefer: return=minimal` (RFC 7240), which upstream does not heed. The audit log has the answer as it is sent, and is to have the object.
fn wants_receipt(call: &Call) -> bool {
    matches!(call.verb, "create" | "update" | "patch")
        && call.view == View::JSON
        && call.headers.get(PREFER).is_some_and(|wish| wish == "return=minimal")
        && !call.record.is_audited()
}

/// Sends an object in the asked view.
pub async fn reply(call: &Call, code: u16, entry: &Entry) -> Result<Response<Body>, StatusError> {
    let body = if wants_receipt(call) {
        encode::receipt(entry)
    } else if call.resource.converter.is_some() {
        let entry = convert::ready_one(&call.core.callouts, &call.resource, entry.at(entry.revision)).await?;
        encode::object(&call.resource, &entry, call.view)?
    } else {
        encode::object(&call.resource, entry, call.view)?
    };
    Ok(respond(code, HeaderValue::from_static(call.view.media.content_type()), body))
}
