//! LIST: from the cache, or from the datastore for revisions that are older than the cache's history.

use std::sync::Arc;

use api::features::Gate;
use api::{Reason, StatusError};
use bytes::Bytes;
use http::{HeaderValue, Response};
use store::{KeyRange, Kv, KvError, RangeRequest};

use super::call::Call;
use super::convert;
use super::encode::{self, ListMeta};
use super::pieces::Pieces;
use super::select::{self, Continue, Match, Selection};
use crate::cache::{Collection, Entry, Page, Search, store_error, too_large};
use crate::transport::body::Body;
use crate::transport::gzip;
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
            *entry = Arc::new(encode::redacted(&call.resource, entry)?);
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
        let (revision, start, remaining) = Continue::decode(token)?;
        // Upstream's tokens leave out the namespace of the list.
        let start = if start.starts_with(&selection.prefix) { start } else { format!("{}{start}", selection.prefix) };
        return at_revision(call, selection, revision.max(0), (&start, remaining), limit).await;
    }
    // An informer that gets pages here asks for pages ever after: of the revision that it saw last, from which no watch can begin any more.
    let limit = if version == Some(0) { usize::MAX } else { limit };
    // Pages from a revision on are of just that one, as they always were (GetList in storage/etcd3/store.go).
    let is_exact = matching == Match::Exact || (matching == Match::Unset && limit != usize::MAX);
    if let (true, Some(revision)) = (is_exact, version) {
        return at_revision(call, selection, revision, (&selection.prefix, None), limit).await;
    }
    match version {
        None => call.source()?.reach_newest().await?,
        Some(revision) => call.source()?.reach(revision).await?,
    }
    let page = current(call, selection, limit).await?;
    paced(call, selection, page, (&selection.prefix, None)).await
}

/// The selected entries as the cache has them now.
pub async fn current(call: &Call, selection: &Selection, limit: usize) -> Result<Page, StatusError> {
    let (collection, prefix) = (select::collection(call)?, &selection.prefix);
    readable(collection, |key| key.starts_with(prefix))?;
    let search = Search { prefix, start: prefix, topic: selection.topic(), keep: &|entry| selection.matches(entry), limit };
    Ok(collection.search(call.source()?.revision(), &search).await)
}

/// The first key of a page, and how many objects there are from it on, if that is known.
type Start<'a> = (&'a str, Option<usize>);

/// Completes a page, after the pause that its user has earned by searching.
async fn paced(call: &Call, selection: &Selection, page: Page, (start, count): Start<'_>) -> Result<Found, StatusError> {
    let (core, collection) = (&call.core, select::collection(call)?);
    let mut meta = ListMeta { revision: page.revision, ..ListMeta::default() };
    if let Some(last) = page.entries.last().filter(|_| page.has_more) {
        let count = || count.or_else(|| collection.count_at(page.revision, &selection.prefix, start))?.checked_sub(page.entries.len());
        let remaining = selection.is_everything().then(count).flatten();
        meta.next = Some(Continue::encode(page.revision, &last.key, remaining));
        meta.remaining = remaining.and_then(|count| count.try_into().ok());
    }
    if call.verb == "list" && core.options.enable_priority_and_fairness && core.metrics.are_writes_under_way() {
        let pause = core.pace.charge(&call.user.name, page.busy);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
    Ok(Found { entries: page.entries, meta })
}

/// A list that lacks an object would be taken for the truth.
pub fn readable(collection: &Collection, is_asked: impl Fn(&str) -> bool) -> Result<(), StatusError> {
    collection.unreadable(is_asked).map_or(Ok(()), |cause| Err(StatusError::internal(cause)))
}

/// As `from_store`, from the cache if its history covers the revision.
async fn at_revision(call: &Call, selection: &Selection, revision: i64, from: Start<'_>, limit: usize) -> Result<Found, StatusError> {
    let (collection, source, start) = (select::collection(call)?, call.source()?, from.0);
    let search = Search { prefix: &selection.prefix, start, topic: selection.topic(), keep: &|entry| selection.matches(entry), limit };
    if (1..=source.revision().max(collection.changed())).contains(&revision)
        && call.core.features.has(Gate::ListFromCacheSnapshot)
        && call.resource.ended().is_none()
        && collection.unreadable(|_| true).is_none()
        && let Some(page) = collection.search_at(revision, &search).await
    {
        // A compacted revision must expire on every API server alike.
        let probe = RangeRequest::new(KeyRange::one(collection.prefix.clone())).at(revision);
        source.storage.range(probe).await.map_err(|error| range_error(&error, revision, source.revision(), start))?;
        return paced(call, selection, page, from).await;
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
            tokio::task::coop::consume_budget().await;
            let key = String::from_utf8_lossy(&kv.key[collection.prefix.len()..]).into_owned();
            // Sharing the unchanged objects keeps a list of an old revision from holding a second copy of the collection.
            let cached = collection.get_sound(&key).filter(|cached| cached.revision == kv.mod_revision);
            let entry = cached.map_or_else(|| collection.entry(&key, kv.mod_revision, kv.value).map(Arc::new), Ok);
            let entry = entry.map_err(|error| StatusError::internal(format!("the object {}{key}: {error}", collection.prefix)))?;
            if !selection.matches(&entry) {
                continue;
            }
            entries.push(entry);
            let left = count - index as i64 - 1;
            if entries.len() == limit && left > 0 {
                let remaining = selection.is_everything().then_some(left);
                let meta = ListMeta { revision: at, next: Some(Continue::encode(at, &key, None)), remaining };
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
    // Only the size of a small list matters.
    let size = found.entries.iter().try_fold(0, |size, entry| Some(size + entry.json_len()).filter(|size| *size < WHOLE)).unwrap_or(WHOLE);
    let is_compressed = view.gzip && size >= GZIP_FROM && call.core.features.has(Gate::APIResponseCompression);
    let pieces = Pieces::new(resource, view, &found.meta, found.entries).await?;
    if size < WHOLE && !is_compressed {
        return Ok(respond(200, content_type, pieces.whole(size)?));
    }
    let mut response = respond(200, content_type, pieces.into_body(is_compressed));
    if is_compressed {
        gzip::declare(response.headers_mut());
    }
    Ok(response)
}
