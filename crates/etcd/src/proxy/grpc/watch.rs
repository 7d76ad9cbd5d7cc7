//! A client's watch stream. Each watcher starts with its own watch on the cluster, which authorizes it and fixes its first revision. It then joins a feed
//! when it can, and returns to its own watch when it falls behind or the member fails.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, AbortHandle, BoxStream, SelectAll};
use futures::{StreamExt, TryStreamExt};
use prost::Message;
use tokio::sync::watch;
use tonic::{Code, Status, Streaming};

use super::GrpcProxy;
use super::backend::Caller;
use super::feeds::{Subscription, Topic, Upstream, complete_revision, event_revision, header_revision};
use crate::pb;
use crate::pb::watch_request::RequestUnion;

/// The ID of a response that concerns the whole stream.
const NO_WATCH: i64 = -1;
const RESUME_DELAY: Duration = Duration::from_millis(100);

type Responses = BoxStream<'static, Result<pb::WatchResponse, Status>>;

pub fn serve(proxy: Arc<GrpcProxy>, caller: Caller, requests: Streaming<pb::WatchRequest>) -> Responses {
    let session = Session {
        proxy,
        caller,
        requests: requests.chain(stream::pending()).boxed(),
        responses: SelectAll::new(),
        watchers: HashMap::new(),
        next_id: 0,
        header: pb::ResponseHeader::default(),
        progress: watch::Sender::new(()),
    };
    let step = |mut session: Session| async move {
        let response = session.next().await?;
        // Clients expect the fragments of a response to be adjacent on the stream.
        let is_split = session.watchers.get(&response.watch_id).is_some_and(|watcher| watcher.accepts_fragments);
        let parts = if is_split { fragments(response, session.proxy.options.max_send_bytes) } else { vec![response] };
        Ok::<_, Status>(Some((stream::iter(parts).map(Ok), session)))
    };
    stream::try_unfold(session, step).try_flatten().boxed()
}

struct Running {
    handle: AbortHandle,
    accepts_fragments: bool,
}

struct Session {
    proxy: Arc<GrpcProxy>,
    caller: Caller,
    /// Never ends: a client that half-closes the stream keeps its watchers.
    requests: BoxStream<'static, Result<pb::WatchRequest, Status>>,
    responses: SelectAll<Responses>,
    watchers: HashMap<i64, Running>,
    next_id: i64,
    /// The latest from the cluster, for responses that the proxy makes itself.
    header: pb::ResponseHeader,
    progress: watch::Sender<()>,
}

impl Session {
    async fn next(&mut self) -> Result<pb::WatchResponse, Status> {
        let mut response = loop {
            let request = tokio::select! {
                Some(request) = self.requests.next() => request?,
                Some(response) = self.responses.next() => break response?,
            };
            match request.request_union {
                Some(RequestUnion::CreateRequest(request)) => break self.create(request).await?,
                Some(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id })) if self.watchers.contains_key(&watch_id) => {
                    break pb::WatchResponse { watch_id, canceled: true, ..Default::default() };
                }
                Some(RequestUnion::ProgressRequest(_)) => self.progress.send_replace(()),
                _ => {}
            }
        };
        self.header = *response.header.get_or_insert(self.header);
        if response.canceled
            && let Some(watcher) = self.watchers.remove(&response.watch_id)
        {
            watcher.handle.abort();
        }
        Ok(response)
    }

    async fn create(&mut self, mut request: pb::WatchCreateRequest) -> Result<pb::WatchResponse, Status> {
        if request.watch_id != 0 && self.watchers.contains_key(&request.watch_id) {
            let cancel_reason = "mvcc: duplicate watch ID provided on the WatchStream".into();
            return Ok(pb::WatchResponse { watch_id: NO_WATCH, created: true, canceled: true, cancel_reason, ..Default::default() });
        }
        let (upstream, created) = Upstream::open(&self.proxy.backend, &self.caller, request.clone()).await?;
        if created.canceled {
            return Ok(pb::WatchResponse { watch_id: NO_WATCH, ..created });
        }
        if request.watch_id == 0 {
            while self.watchers.contains_key(&self.next_id) {
                self.next_id += 1;
            }
            request.watch_id = self.next_id;
            self.next_id += 1;
        }
        if request.start_revision == 0 {
            request.start_revision = header_revision(&created).saturating_add(1);
        }
        let (watch_id, accepts_fragments, topic) = (request.watch_id, request.fragment, Topic::new(&request, &self.caller));
        let (proxy, caller, progress_requests) = (self.proxy.clone(), self.caller.clone(), self.progress.subscribe());
        let watcher = Watcher { proxy, caller, request, topic, progress_requests, progress: Progress::NeverRequested };
        let source = watcher.try_share(upstream, header_revision(&created));
        let (responses, handle) = stream::abortable(watcher.into_stream(source));
        self.responses.push(responses.boxed());
        self.watchers.insert(watch_id, Running { handle, accepts_fragments });
        Ok(pb::WatchResponse { watch_id, ..created })
    }
}

enum Source {
    Own(Box<Upstream>),
    Shared(Subscription),
}

impl Source {
    async fn next(&mut self) -> Result<pb::WatchResponse, Status> {
        match self {
            Self::Own(upstream) => upstream.next().await,
            Self::Shared(subscription) => subscription.next().await,
        }
    }

    fn request_progress(&self) {
        match self {
            Self::Own(upstream) => upstream.request_progress(),
            Self::Shared(subscription) => subscription.request_progress(),
        }
    }
}

#[derive(PartialEq, Eq)]
enum Progress {
    NeverRequested,
    Pending,
    /// On a feed, the reply may have been to an earlier request of another client, so later replies are delivered too.
    Delivered,
}

struct Watcher {
    proxy: Arc<GrpcProxy>,
    caller: Caller,
    /// Its start revision advances with each response.
    request: pb::WatchCreateRequest,
    topic: Topic,
    progress_requests: watch::Receiver<()>,
    progress: Progress,
}

impl Watcher {
    fn into_stream(self, source: Source) -> Responses {
        let step = |(mut watcher, source): (Self, Source)| async move {
            let (response, source) = watcher.next(source).await?;
            Ok(Some((response, (watcher, source))))
        };
        stream::try_unfold((self, source), step).boxed()
    }

    async fn next(&mut self, mut source: Source) -> Result<(pb::WatchResponse, Source), Status> {
        loop {
            let received = tokio::select! {
                received = source.next() => received,
                Ok(()) = self.progress_requests.changed() => {
                    self.progress = Progress::Pending;
                    source.request_progress();
                    continue;
                }
            };
            let mut response = match received {
                Err(status) if matches!(status.code(), Code::Unavailable | Code::Cancelled) => {
                    source = self.resume().await?;
                    continue;
                }
                received => received?,
            };
            let is_wanted = response.canceled || self.advance(&mut response);
            source = match source {
                Source::Own(upstream) if !response.canceled => self.try_share(upstream, header_revision(&response)),
                source => source,
            };
            if is_wanted {
                return Ok((pb::WatchResponse { watch_id: self.request.watch_id, ..response }, source));
            }
        }
    }

    /// Removes what precedes the watcher's revision, since a feed may be behind it. Returns whether the client gets the response.
    fn advance(&mut self, response: &mut pb::WatchResponse) -> bool {
        let (start, next) = (self.request.start_revision, complete_revision(response).saturating_add(1));
        if next < start {
            return false;
        }
        self.request.start_revision = next;
        if !response.events.is_empty() {
            response.events.retain(|event| event_revision(event) >= start);
            return !response.events.is_empty();
        }
        if response.watch_id != NO_WATCH {
            return self.request.progress_notify;
        }
        if self.progress == Progress::Pending {
            self.progress = Progress::Delivered;
        }
        self.progress == Progress::Delivered
    }

    fn try_share(&self, upstream: Box<Upstream>, cluster_revision: i64) -> Source {
        // The reply arrives on the stream that carried the request.
        if self.progress == Progress::Pending {
            return Source::Own(upstream);
        }
        let next = self.request.start_revision;
        self.proxy
            .feeds
            .share(&self.topic, upstream, next, next == cluster_revision.saturating_add(1))
            .map_or_else(Source::Own, Source::Shared)
    }

    async fn resume(&self) -> Result<Source, Status> {
        tokio::time::sleep(RESUME_DELAY).await;
        let (upstream, created) = Upstream::open(&self.proxy.backend, &self.caller, self.request.clone()).await?;
        if created.canceled {
            // The token has probably expired. The client reconnects with a new one.
            return Err(Status::unavailable(created.cancel_reason));
        }
        if self.progress == Progress::Pending {
            upstream.request_progress();
        }
        Ok(self.try_share(upstream, header_revision(&created)))
    }
}

/// Splits a response into parts of about `limit` bytes.
fn fragments(mut response: pb::WatchResponse, limit: usize) -> Vec<pb::WatchResponse> {
    let (mut parts, mut bytes) = (Vec::new(), 0);
    for event in std::mem::take(&mut response.events) {
        let length = event.encoded_len();
        if bytes > 0 && bytes + length > limit {
            let events = std::mem::take(&mut response.events);
            parts.push(pb::WatchResponse { fragment: true, events, ..response.clone() });
            bytes = 0;
        }
        bytes += length;
        response.events.push(event);
    }
    parts.push(response);
    parts
}
