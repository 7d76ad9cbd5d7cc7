//! WATCH: a cursor in the collection's history. The stream pulls; a slow client costs nothing but its position.

use std::sync::Arc;
use std::time::Duration;

use api::features::Gate;
use api::{Reason, StatusError};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt};
use http::{HeaderValue, Response};
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;

use super::Core;
use super::call::Call;
use super::select::{self, Match, Selection};
use super::{convert, encode, frames, list};
use crate::cache::{Collection, Entry, Event, EventKind, Subscription};
use crate::fairness::TELLING_ONE;
use crate::metrics::{Counted, Labels};
use crate::table::Resource;
use crate::transport::body::{Body, BoxError};
use crate::transport::gzip::{self, Deflated, Gzip};
use crate::transport::negotiate::{META, Media, Shape, View};
use crate::transport::response::respond;
use crate::transport::websocket::{Asked, Message};

/// In a compressed watch, smaller chunks are only framed: each watcher would compress every event for itself.
const COMPRESS_FROM: usize = frames::CHUNK / 2;
/// Upstream: defaultBookmarkFrequency in storage/cacher/cacher.go.
const BOOKMARK_EVERY: Duration = Duration::from_secs(60);
const BOOKMARK_BEFORE_END: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(25);

pub async fn watch(call: &Call, websocket: Option<Asked>) -> Result<Response<Body>, StatusError> {
    let frames = match Watcher::open(call).await {
        Ok(watcher) => futures::stream::unfold(watcher, |mut watcher| async move { Some((watcher.next().await?, watcher)) }).boxed(),
        // Upstream answers so from the cacher: the watch opens and its first event is the error.
        Err(error) if error.is(Reason::Expired) => futures::stream::iter([Ok(vec![frames::error(&error, call.view)?])]).boxed(),
        Err(error) => return Err(error),
    };
    let media = call.view.media;
    if let Some(websocket) = websocket {
        let protocol = websocket.only_protocol();
        let frames = frames
            .take_while(|frames| std::future::ready(frames.is_ok()))
            .flat_map(|frames| futures::stream::iter(frames.unwrap_or_default()));
        return websocket.answer(&call.core.tasks, protocol.as_deref(), frames.map(move |frame| message(frame, media)));
    }
    let chunks = frames.map_ok(|frames| futures::stream::iter(frames::chunks(frames).map(Ok))).map_err(BoxError::from).try_flatten();
    let content_type = HeaderValue::from_static(media.watch_content_type());
    let is_list = call.query.flag("sendInitialEvents") && call.query.flag("allowWatchBookmarks");
    if !(is_list && call.view.gzip && call.core.features.has(Gate::WatchListCompression)) {
        return Ok(respond(200, content_type, Body::chunks(chunks)));
    }
    let mut response = respond(200, content_type, compressed(chunks));
    gzip::declare(response.headers_mut());
    Ok(response)
}

fn compressed(chunks: impl Stream<Item = Result<Bytes, BoxError>> + Send + 'static) -> Body {
    let parts = futures::stream::try_unfold(Some((chunks.boxed(), Gzip::default())), |open| async move {
        let Some((mut chunks, mut stream)) = open else { return Ok(None) };
        let Some(chunk) = chunks.try_next().await? else { return Ok(Some((stream.trailer(), None))) };
        let part = if chunk.len() < COMPRESS_FROM { Deflated::stored(&chunk) } else { Deflated::of(&chunk)? };
        Ok(Some((stream.append(&part), Some((chunks, stream)))))
    });
    Body::chunks(futures::stream::iter([Ok(gzip::HEADER)]).chain(parts))
}

/// An event as a message of its own (HandleWS in apiserver/pkg/endpoints/handlers/watch.go).
fn message(frame: Bytes, media: Media) -> Message {
    match media {
        // Its length comes first, and a message knows its own.
        Media::Protobuf => Message::Binary(frame.slice(frame.len().min(4)..)),
        Media::Json | Media::Yaml => Message::Text(String::from_utf8_lossy(&frame).into_owned()),
    }
}

struct Watcher {
    core: Arc<Core>,
    resource: Arc<Resource>,
    collection: Arc<Collection>,
    selection: Selection,
    view: View,
    /// Objects that were there at the start, still to be sent, last first.
    initial: Vec<Arc<Entry>>,
    /// The revision of the bookmark that ends the initial events.
    initial_end: Option<i64>,
    subscription: Subscription,
    /// When it last sent or gathered events.
    last: Instant,
    bookmarks: bool,
    next_bookmark: Instant,
    /// Everything up to here was sent.
    reached: i64,
    deadline: Instant,
    /// Whether a webhook has to make the version that is watched, and whether the selection is by fields of that.
    converts: bool,
    selects_converted: bool,
    headers: bool,
    ended: bool,
    /// Events that it was told.
    told: Counter,
    /// Among the long-running requests while it lives.
    _count: Counted,
}

impl Watcher {
    async fn open(call: &Call) -> Result<Self, StatusError> {
        let selection = Selection::of(call)?;
        let collection = select::collection(call)?.clone();
        let version = select::revision(call.query.get("resourceVersion"))?;
        let bookmarks = call.query.flag("allowWatchBookmarks");
        let streaming = streaming(call, bookmarks)?;
        match version {
            None => call.source()?.reach_newest().await?,
            Some(revision) => call.source()?.reach(revision).await?,
        }
        let early = selection.before_conversion(&call.resource);
        let (selects_converted, stored) = (early.is_some(), early.as_ref().unwrap_or(&selection));
        let reached = call.source()?.revision();
        // Without a version, or with 0, a watch begins with what is there, unless it says that it does not want to.
        let from_now = matches!(version, None | Some(0));
        let (mut initial, after) = if streaming == Some(true) || (from_now && streaming.is_none()) {
            list::current(call, stored, usize::MAX).await.map(|page| (page.entries, page.revision))?
        } else {
            (Vec::new(), version.filter(|_| !from_now).unwrap_or(reached))
        };
        let subscription = collection.watch(stored.topic(), after).map_err(|old| too_old(after, old.oldest))?;
        initial.reverse();
        let now = base::clock::monotonic();
        let deadline = now + timeout(call)?;
        let converts = call.resource.converter.is_some() && (selects_converted || !matches!(call.view.shape, Shape::Metadata));
        let mut initial = if converts { convert::ready(&call.core.callouts, &call.resource, initial).await? } else { initial };
        if selects_converted {
            initial.retain(|entry| selection.matches(entry));
        }
        let (metrics, info) = (&call.core.metrics, call.info());
        Ok(Self {
            core: call.core.clone(),
            resource: call.resource.clone(),
            collection,
            view: View { pretty: false, ..call.view },
            initial_end: (streaming == Some(true) && bookmarks).then_some(after),
            initial,
            subscription,
            converts,
            selects_converted,
            selection,
            last: now,
            bookmarks,
            next_bookmark: next_bookmark(now, deadline),
            reached: after,
            deadline,
            headers: true,
            ended: false,
            told: metrics.watch_events(info.group, info.version, info.resource),
            _count: metrics.count_long(&Labels::of(&call.resource, &call.path, "watch")),
        })
    }

    /// The next frames.
    async fn next(&mut self) -> Option<Result<Vec<Bytes>, StatusError>> {
        // One that always has more to send never comes to wait for its timer.
        if self.ended || self.last >= self.deadline {
            return None;
        }
        if !self.initial.is_empty() {
            tokio::task::coop::consume_budget().await;
            return Some(self.initial_frames());
        }
        if let Some(revision) = self.initial_end.take() {
            return Some(self.bookmark(revision, true).map(|frame| vec![frame]));
        }
        let mut events = Vec::new();
        let mut bookmark_due = false;
        loop {
            // First of all, for a bookmark too: a watch that nothing woke has not looked how far things have come.
            match self.advance(&mut events).await {
                Ok(frames) if !frames.is_empty() => {
                    self.last = base::clock::monotonic();
                    return Some(Ok(frames));
                }
                Ok(_) if self.ended => return None,
                Ok(_) => {}
                Err(error) => {
                    self.ended = true;
                    return Some(frames::error(&error, self.view).map(|frame| vec![frame]));
                }
            }
            if std::mem::take(&mut bookmark_due) {
                // If nothing happened too: whoever is in between may close connections that stay silent.
                return Some(self.bookmark(self.reached, false).map(|frame| vec![frame]));
            }
            let timer = if self.bookmarks { self.deadline.min(self.next_bookmark) } else { self.deadline };
            tokio::select! {
                changed = self.subscription.wake.changed() => {
                    changed.ok()?;
                    self.gather().await;
                }
                () = self.core.stop.cancelled() => return None,
                () = tokio::time::sleep_until(timer) => {
                    let now = base::clock::monotonic();
                    if now >= self.deadline {
                        return None;
                    }
                    self.next_bookmark = next_bookmark(now, self.deadline);
                    bookmark_due = true;
                }
            }
        }
    }

    /// Where many follow the same objects, changes that come quickly go out together, or sending would leave the writers no time.
    async fn gather(&mut self) {
        let watches = self.collection.peers(&self.subscription);
        // Twice as long as telling them all takes.
        let pause = TELLING_ONE.saturating_mul(u32::try_from(watches * 2).unwrap_or(u32::MAX)).min(LONGEST_PAUSE);
        // Timers know milliseconds.
        if pause >= Duration::from_millis(1) {
            tokio::time::sleep_until(self.last + pause).await;
            self.last = base::clock::monotonic();
        }
    }

    /// Frames of what happened since. None: nothing that this watch wants, and everything is read.
    async fn advance(&mut self, events: &mut Vec<Arc<Event>>) -> Result<Vec<Bytes>, StatusError> {
        self.subscription.wake.borrow_and_update();
        loop {
            let revision = self.core.cache.source(&self.collection).revision();
            // Known before the read, all that came before the end is in it.
            let is_over = self.resource.ended().is_some();
            events.clear();
            let expired = |old: crate::cache::TooOld| too_old(self.reached, old.oldest);
            let is_all = self.collection.read(&mut self.subscription, events).map_err(expired)?;
            let mut revision = events.last().map_or(revision, |last| last.revision().max(revision));
            // The old schema would prune what the new one has brought: the client gets these from its next watch.
            if let Some(end) = self.resource.ended() {
                events.retain(|event| event.revision() <= end);
                revision = revision.min(end);
            }
            if self.converts {
                events.retain(|event| event.entry.key.starts_with(&self.selection.prefix));
                self.convert(events).await?;
            }
            let mut frames: Vec<Bytes> = Vec::new();
            for event in events.iter() {
                if let Some(frame) = self.frame(event)? {
                    frames.push(frame);
                }
            }
            if is_all {
                (self.reached, self.ended) = (self.reached.max(revision), is_over);
            }
            self.told.inc_by(frames.len() as u64);
            if !frames.is_empty() || is_all {
                return Ok(frames);
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Has a webhook make the version that is watched, of all that will be sent.
    async fn convert(&self, events: &mut [Arc<Event>]) -> Result<(), StatusError> {
        let entries = events.iter().map(|event| event.entry.clone()).collect();
        let entries = convert::ready(&self.core.callouts, &self.resource, entries).await?;
        // What was there before is only sent where it leaves the selection.
        let leaves = |event: &Event| event.before.is_some() && (self.selects_converted || !self.selection.matches(&event.entry));
        let before = events.iter().filter(|event| leaves(event)).filter_map(|event| event.before.clone()).collect();
        let mut before = convert::ready(&self.core.callouts, &self.resource, before).await?.into_iter();
        for (event, entry) in events.iter_mut().zip(entries) {
            let earlier = if leaves(event) { before.next() } else { event.before.clone() };
            *event = Arc::new(event.with_entries(entry, earlier));
        }
        Ok(())
    }

    /// The event as this watch sees it: an object that comes into or leaves the selection is added or deleted.
    fn frame(&mut self, event: &Arc<Event>) -> Result<Option<Bytes>, StatusError> {
        let before = event.before.as_ref().filter(|entry| self.selection.matches(entry));
        let is = event.kind != EventKind::Deleted && self.selection.matches(&event.entry);
        let kind = match (before, is) {
            (None, false) => return Ok(None),
            (None, true) => EventKind::Added,
            (Some(before), true) if self.is_hidden(event, before) => return Ok(None),
            (Some(_), true) => EventKind::Modified,
            (Some(before), false) if event.kind != EventKind::Deleted => {
                let gone = before.at(event.revision());
                return self.encode(EventKind::Deleted, &gone).map(Some);
            }
            (Some(_), false) => EventKind::Deleted,
        };
        if self.headers && matches!(self.view.shape, Shape::Table(_)) || self.view.meta != META || self.converts {
            return self.encode(kind, &event.entry).map(Some);
        }
        let form = (kind, self.view.shape, self.view.media, self.selection.redacts(&event.entry));
        let peers = self.collection.peers(&self.subscription);
        self.collection.frame(event, (self.resource.id, form), peers, || self.visible_frame(kind, &event.entry, false)).map(Some)
    }

    /// Whether a modification touches only what is redacted for this watcher.
    fn is_hidden(&self, event: &Event, before: &Entry) -> bool {
        let visible = |entry| encode::redacted(&self.resource, entry).ok().map(|redacted| redacted.value());
        let is_same = || visible(before).is_some_and(|before| Some(before) == visible(&event.entry));
        self.selection.redacts(before) && self.selection.redacts(&event.entry) && *event.is_same_redacted.get_or_init(is_same)
    }

    fn encode(&mut self, kind: EventKind, entry: &Entry) -> Result<Bytes, StatusError> {
        let headers = std::mem::take(&mut self.headers);
        self.visible_frame(kind, entry, headers)
    }

    fn visible_frame(&self, kind: EventKind, entry: &Entry, headers: bool) -> Result<Bytes, StatusError> {
        let redacted = self.selection.redacts(entry).then(|| encode::redacted(&self.resource, entry)).transpose()?;
        frames::event(&self.resource, kind, redacted.as_ref().unwrap_or(entry), self.view, headers)
    }

    fn initial_frames(&mut self) -> Result<Vec<Bytes>, StatusError> {
        let (mut frames, mut size) = (Vec::new(), 0);
        while size < 4 * frames::CHUNK {
            let Some(entry) = self.initial.pop() else { break };
            let frame = self.encode(EventKind::Added, &entry)?;
            size += frame.len();
            frames.push(frame);
        }
        if self.initial.is_empty() {
            self.initial.shrink_to_fit();
        }
        Ok(frames)
    }

    fn bookmark(&self, revision: i64, ends_initial: bool) -> Result<Bytes, StatusError> {
        // The first event keeps its columns too: clients that skip bookmarks need them.
        frames::bookmark(&self.resource, revision, ends_initial, self.view, self.headers)
    }
}

/// Every minute, and shortly before the end, so that the client goes on from there (newTimeBucketWatchers in storage/cacher/cacher.go).
fn next_bookmark(now: Instant, deadline: Instant) -> Instant {
    let next = now + BOOKMARK_EVERY;
    if deadline > now + BOOKMARK_BEFORE_END { next.min(deadline - BOOKMARK_BEFORE_END) } else { next }
}

/// `sendInitialEvents`, checked (apimachinery/pkg/apis/meta/internalversion/validation).
fn streaming(call: &Call, bookmarks: bool) -> Result<Option<bool>, StatusError> {
    if !call.query.has("sendInitialEvents") {
        if call.query.text("resourceVersionMatch").is_some() {
            return Err(select::bad_option(
                "resourceVersionMatch",
                "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
            ));
        }
        return Ok(None);
    }
    if select::named_match(call)? != Match::NotOlderThan {
        return Err(select::bad_option("resourceVersionMatch", "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"));
    }
    if !call.core.features.has(Gate::WatchList) {
        let cause = "sendInitialEvents is forbidden for watch unless the WatchList feature gate is enabled";
        return Err(select::bad_option("sendInitialEvents", cause));
    }
    let wanted = call.query.flag("sendInitialEvents");
    if wanted && !bookmarks {
        tracing::debug!("a watch asks for initial events without bookmarks: their end is not marked");
    }
    Ok(Some(wanted))
}

fn timeout(call: &Call) -> Result<Duration, StatusError> {
    match call.query.number("timeoutSeconds")? {
        Some(seconds) if seconds != 0 => Ok(Duration::from_secs(seconds.clamp(0, 7 * 24 * 3600).unsigned_abs())),
        // Between this and twice this, so that not all come back at once.
        _ => Ok(Duration::from_secs(call.core.options.min_request_timeout).mul_f64(1.0 + rand::random::<f64>())),
    }
}

fn too_old(wanted: i64, oldest: i64) -> StatusError {
    StatusError::new(Reason::Expired, format!("too old resource version: {wanted} ({oldest})"))
}
