//! LIST: from the cache, or from the datastore for revisions that are older than the cache's history.

use std::sync::Arc;

use api::{Reason, StatusError};
use bytes::Bytes;
use http::header::{CONTENT_ENCODING, VARY};
use http::{HeaderValue, Response};
use store::{KeyRange, Kv, KvError, RangeRequest};

use super::call::Call;
use super::convert;
use super::encode::ListMeta;
use super::pieces::Pieces;
use super::select::{self, Continue, Match, Selection};
use crate::cache::{Collection, Entry, store_error, too_large};
use crate::node_isolation::NodeView;
use crate::transport::body::Body;
use crate::transport::negotiate::Shape;
use crate::transport::response::respond;

/// Lists up to this size are sent in one piece.
const WHOLE: usize = 512 * 1024;
/// Upstream: defaultGzipThresholdBytes in handlers/responsewriters/writers.go.
const GZIP_FROM: usize = 128 * 1024;

pub struct Found {
    pub entries: Vec<Arc<Entry>>,
    pub meta: ListMeta,
}

pub async fn list(call: &Call) -> Result<Response<Body>, StatusError> {
    let selection = Selection::of(call)?;
    let mut found = find_selected(call, &selection).await?;
    for entry in &mut found.entries {
        if selection.redacts(entry) {
            *entry = Arc::new(NodeView::redact(entry)?);
            tokio::task::coop::consume_budget().await;
        }
    }
    reply(call, found).await
}

/// The objects that the query asks for.
pub async fn find(call: &Call) -> Result<Found, StatusError> {
    find_selected(call, &Selection::of(call)?).await
}

async fn find_selected(call: &Call, selection: &Selection) -> Result<Found, StatusError> {
    let Some(early) = selection.before_conversion(&call.resource) else { return stored(call, selection).await };
    let Found { entries, meta } = stored(call, &early).await?;
    let mut entries = convert::ready(&call.core.callouts, &call.resource, entries).await?;
    entries.retain(|entry| selection.matches(entry));
    Ok(Found { entries, meta: ListMeta { remaining: None, ..meta } })
}

async fn stored(call: &Call, selection: &Selection) -> Result<Found, StatusError> {
    // Only a watch minds it.
    if let Err(error) = call.query.number("timeoutSeconds") {
        call.record.warn([error.message().to_owned()]);
    }
    let limit = call.query.number("limit")?.and_then(|limit| usize::try_from(limit).ok()).filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let version = select::revision(call.query.get("resourceVersion"))?;
    let token = call.query.text("continue");
    let matching = select::version_match(call, token.is_some())?;
    if let Some(token) = token {
        if version.is_some_and(|v| v != 0) {
            return Err(StatusError::bad_request("specifying resource version is not allowed when using continue"));
        }
        let (revision, start) = Continue::decode(token)?;
        // Upstream's tokens leave out the namespace of the list.
        let start = if start.starts_with(&selection.prefix) { start } else { format!("{}{start}", selection.prefix) };
        return at_revision(call, selection, revision.max(0), &start, limit).await;
    }
    // An informer that gets pages here asks for pages ever after: of the revision that it saw last, from which no watch can begin any more.
    let limit = if version == Some(0) { usize::MAX } else { limit };
    // Pages from a revision on are of just that one, as they always were (GetList in storage/etcd3/store.go).
    let is_exact = matching == Match::Exact || (matching == Match::Unset && limit != usize::MAX);
    if let (true, Some(revision)) = (is_exact, version) {
        return at_revision(call, selection, revision, &selection.prefix, limit).await;
    }
    match version {
        None => call.source()?.reach_newest().await?,
        Some(revision) => call.source()?.reach(revision).await?,
    }
    let (core, began) = (&call.core, base::clock::monotonic());
    let found = from_cache(call, selection, limit)?;
    if call.verb == "list" && core.options.enable_priority_and_fairness && core.metrics.are_writes_under_way() {
        let pause = core.pace.charge(&call.user.name, began.elapsed());
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
    Ok(found)
}

fn from_cache(call: &Call, selection: &Selection, limit: usize) -> Result<Found, StatusError> {
    let collection = select::collection(call)?;
    readable(collection, |key| key.starts_with(&selection.prefix))?;
    // Taken first: the list may be newer than it says, never older.
    let revision = call.source()?.revision();
    let (entries, more) = collection.list(&selection.prefix, &selection.prefix, |entry| selection.matches(entry), limit);
    let newest = entries.iter().map(|e| e.revision).max().unwrap_or(0).max(revision);
    let mut meta = ListMeta { revision: newest, ..ListMeta::default() };
    if let (true, Some(last)) = (more, entries.last()) {
        meta.next = Some(Continue::encode(newest, &last.key));
        if selection.is_everything() {
            let after = format!("{}\0", last.key);
            meta.remaining = Some(collection.count(&selection.prefix, &after) as i64);
        }
    }
    Ok(Found { entries, meta })
}

/// A list that lacks an object would be taken for the truth.
pub fn readable(collection: &Collection, is_asked: impl Fn(&str) -> bool) -> Result<(), StatusError> {
    collection.unreadable(is_asked).map_or(Ok(()), |cause| Err(StatusError::internal(cause)))
}

/// As `from_store`, from the cache if its history covers the revision.
async fn at_revision(call: &Call, selection: &Selection, revision: i64, start: &str, limit: usize) -> Result<Found, StatusError> {
    let (collection, source) = (select::collection(call)?, call.source()?);
    if (1..=source.revision()).contains(&revision)
        && call.resource.ended().is_none()
        && let Some((entries, rest)) = collection.list_at(revision, &selection.prefix, start, |entry| selection.matches(entry), limit)
    {
        // A compacted revision must expire on every API server alike.
        let probe = RangeRequest::new(KeyRange::one(collection.prefix.clone())).at(revision);
        source.storage.range(probe).await.map_err(|error| range_error(&error, revision, source.revision(), start))?;
        let next = entries.last().filter(|_| rest > 0).map(|last| Continue::encode(revision, &last.key));
        let remaining = (rest > 0 && selection.is_everything()).then_some(rest as i64);
        return Ok(Found { entries, meta: ListMeta { revision, next, remaining } });
    }
    from_store(call, selection, revision, start, limit).await
}

/// Reads a past revision (0: the newest) from the key `start` (below the collection's prefix) on.
async fn from_store(call: &Call, selection: &Selection, revision: i64, start: &str, limit: usize) -> Result<Found, StatusError> {
    let (collection, source) = (select::collection(call)?, call.source()?);
    let whole = KeyRange::prefix(format!("{}{}", collection.prefix, selection.prefix));
    let end = whole.end.clone().unwrap_or_default();
    let mut from = Bytes::from(format!("{}{start}", collection.prefix));
    let (mut entries, mut at) = (Vec::new(), revision);
    let step = if selection.is_everything() { limit.min(1000) } else { 1000 };
    loop {
        let request = RangeRequest::new(KeyRange::between(from, end.clone())).limit(step).at(at);
        let page = source.storage.range(request).await.map_err(|error| range_error(&error, revision, source.revision(), start))?;
        if at == 0 {
            at = page.revision;
        }
        let last = page.kvs.last().map(|kv| kv.key.clone());
        let (count, seen) = (page.count, page.kvs.len() as i64);
        for (index, kv) in page.kvs.into_iter().enumerate() {
            let key = String::from_utf8_lossy(&kv.key[collection.prefix.len()..]).into_owned();
            let entry = collection.entry(&key, kv.mod_revision, kv.value);
            let entry = entry.map_err(|error| StatusError::internal(format!("the object {}{key}: {error}", collection.prefix)))?;
            if !selection.matches(&entry) {
                continue;
            }
            entries.push(Arc::new(entry));
            let left = count - index as i64 - 1;
            if entries.len() == limit && left > 0 {
                let remaining = selection.is_everything().then_some(left);
                let meta = ListMeta { revision: at, next: Some(Continue::encode(at, &key)), remaining };
                return Ok(Found { entries, meta });
            }
        }
        match last {
            Some(last) if page.more && seen > 0 => from = [last.as_ref(), b"\0"].concat().into(),
            _ => return Ok(Found { entries, meta: ListMeta { revision: at, ..ListMeta::default() } }),
        }
    }
}

fn range_error(error: &KvError, revision: i64, newest: i64, start: &str) -> StatusError {
    match error {
        KvError::Compacted { .. } if start.ends_with('\0') => select::expired(start),
        KvError::Compacted { compact_revision } => {
            StatusError::new(Reason::Expired, format!("too old resource version: {revision} ({compact_revision})"))
        }
        KvError::FutureRevision => too_large(revision, newest),
        other => store_error(other),
    }
}

pub async fn reply(call: &Call, mut found: Found) -> Result<Response<Body>, StatusError> {
    let (resource, view) = (call.resource.clone(), call.view);
    if !matches!(view.shape, Shape::Metadata) {
        found.entries = convert::ready(&call.core.callouts, &resource, found.entries).await?;
    }
    let content_type = HeaderValue::from_static(view.media.content_type());
    let size: usize = found.entries.iter().map(|entry| entry.json_len()).sum();
    let gzip = view.gzip && size >= GZIP_FROM;
    let mut pieces = Pieces::new(resource, view, &found.meta, found.entries).await?;
    if size < WHOLE && !gzip {
        return Ok(respond(200, content_type, pieces.whole(size)?));
    }
    if gzip {
        pieces.compress();
    }
    let mut response = respond(200, content_type, Body::chunks(futures::stream::iter(pieces)));
    if gzip {
        response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        response.headers_mut().insert(VARY, HeaderValue::from_static("Accept-Encoding"));
    }
    Ok(response)
}
