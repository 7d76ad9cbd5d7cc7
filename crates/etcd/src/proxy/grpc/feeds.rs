//! Watches on the cluster, and feeds: watches that are broadcast to all client watchers of one key range.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{broadcast, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::backend::{Backend, Caller};
use super::namespace::Keyed;
use crate::pb;
use crate::pb::watch_request::RequestUnion;

/// Responses that a subscriber may fall behind before it needs its own watch.
const BACKLOG: usize = 128;

/// One watch on its own stream to the cluster.
pub struct Upstream {
    requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    backend: Arc<Backend>,
}

impl Upstream {
    /// Also returns the first response, which confirms or denies the watch.
    pub async fn open(
        backend: &Arc<Backend>,
        caller: &Caller,
        request: pb::WatchCreateRequest,
    ) -> Result<(Box<Self>, pb::WatchResponse), Status> {
        // Progress notifications keep the resume point of an idle watch ahead of compaction.
        let mut request = pb::WatchCreateRequest { watch_id: 0, fragment: false, progress_notify: true, ..request };
        request.translate(&backend.namespace);
        let (requests, queue) = mpsc::channel(1);
        send(&requests, RequestUnion::CreateRequest(request));
        let mut client = pb::watch_client::WatchClient::new(backend.transport()).max_decoding_message_size(backend.max_response_bytes);
        let responses = client.watch(caller.request(ReceiverStream::new(queue))).await.map_err(|status| backend.client_error(&status))?;
        let mut upstream = Box::new(Self { requests, responses: responses.into_inner(), backend: backend.clone() });
        let created = upstream.next().await?;
        Ok((upstream, created))
    }

    pub async fn next(&mut self) -> Result<pb::WatchResponse, Status> {
        let response = self.responses.message().await.map_err(|status| self.backend.client_error(&status))?;
        let mut response = response.ok_or_else(|| Status::unavailable("the member closed the watch stream"))?;
        response.translate(&self.backend.namespace);
        Ok(response)
    }

    pub fn request_progress(&self) {
        send(&self.requests, PROGRESS);
    }
}

const PROGRESS: RequestUnion = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});

/// A full queue already holds a progress request, and a closed one shows as the end of the responses.
fn send(requests: &mpsc::Sender<pb::WatchRequest>, request: RequestUnion) {
    let _ = requests.try_send(pb::WatchRequest { request_union: Some(request) });
}

pub fn header_revision(response: &pb::WatchResponse) -> i64 {
    response.header.as_ref().map_or(0, |header| header.revision)
}

pub fn event_revision(event: &pb::Event) -> i64 {
    event.kv.as_ref().map_or(0, |pair| pair.mod_revision)
}

/// The revision up to which a watch is complete after `response`. While it catches up, the header is ahead of the events.
pub fn complete_revision(response: &pb::WatchResponse) -> i64 {
    response.events.last().map_or_else(|| header_revision(response), event_revision)
}

/// What watchers must have in common to share a feed. Credentials are not part of it: the cluster has already authorized each watcher.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Topic {
    range: (bytes::Bytes, bytes::Bytes),
    filters: Vec<i32>,
    prev_kv: bool,
    requires_leader: bool,
}

impl Topic {
    pub fn new(request: &pb::WatchCreateRequest, caller: &Caller) -> Self {
        let requires_leader = crate::server::leader::is_required(&caller.headers());
        Self {
            range: (request.key.clone(), request.range_end.clone()),
            filters: request.filters.clone(),
            prev_kv: request.prev_kv,
            requires_leader,
        }
    }
}

struct Feed {
    /// The first revision that has not been broadcast.
    next_revision: i64,
    sender: broadcast::Sender<Arc<pb::WatchResponse>>,
    handle: Weak<Handle>,
}

/// Shared by the subscribers. Dropping it ends the feed.
struct Handle {
    requests: mpsc::Sender<pb::WatchRequest>,
    _alive: oneshot::Sender<()>,
}

pub struct Subscription {
    receiver: broadcast::Receiver<Arc<pb::WatchResponse>>,
    handle: Arc<Handle>,
}

impl Subscription {
    /// Fails if the feed has ended, or the subscriber has fallen behind.
    pub async fn next(&mut self) -> Result<pb::WatchResponse, Status> {
        self.receiver.recv().await.map(Arc::unwrap_or_clone).map_err(|error| Status::unavailable(error.to_string()))
    }

    pub fn request_progress(&self) {
        send(&self.handle.requests, PROGRESS);
    }
}

#[derive(Default)]
pub struct Feeds {
    feeds: Mutex<HashMap<Topic, Feed>>,
    pub coalesced_events: AtomicU64,
}

impl Feeds {
    /// Trades a watch for a subscription that misses nothing from `next_revision` on, or gives it back. Only a watch that `is_current` starts a feed.
    pub fn share(
        self: &Arc<Self>,
        topic: &Topic,
        upstream: Box<Upstream>,
        next_revision: i64,
        is_current: bool,
    ) -> Result<Subscription, Box<Upstream>> {
        let mut feeds = self.feeds.lock();
        if let Some(feed) = feeds.get(topic) {
            let handle = feed.handle.upgrade().filter(|_| feed.next_revision <= next_revision).ok_or(upstream)?;
            return Ok(Subscription { receiver: feed.sender.subscribe(), handle });
        }
        if !is_current {
            return Err(upstream);
        }
        let ((sender, receiver), (alive, abandoned)) = (broadcast::channel(BACKLOG), oneshot::channel());
        let handle = Arc::new(Handle { requests: upstream.requests.clone(), _alive: alive });
        feeds.insert(topic.clone(), Feed { next_revision, sender, handle: Arc::downgrade(&handle) });
        let (this, topic) = (self.clone(), topic.clone());
        upstream.backend.tasks.clone().spawn("etcd proxy watch feed", async move {
            tokio::select! {
                () = this.broadcast(&topic, upstream) => {}
                _ = abandoned => {}
            }
            this.feeds.lock().remove(&topic);
        });
        Ok(Subscription { receiver, handle })
    }

    /// Errors and cancellations are not broadcast: each subscriber resumes from its own revision, and gets its own result.
    async fn broadcast(&self, topic: &Topic, mut upstream: Box<Upstream>) {
        while let Some(response) = upstream.next().await.ok().filter(|response| !response.canceled) {
            if let Some(feed) = self.feeds.lock().get_mut(topic) {
                let events = response.events.len();
                feed.next_revision = feed.next_revision.max(complete_revision(&response).saturating_add(1));
                let subscribers = feed.sender.send(Arc::new(response)).unwrap_or(0);
                self.coalesced_events.fetch_add((events * subscribers.saturating_sub(1)) as u64, Ordering::Relaxed);
            }
            // Buffered responses arrive without a pause, and would overrun subscribers on this thread.
            tokio::task::yield_now().await;
        }
    }

    /// How many watches the cluster is spared.
    pub fn coalesced_watchers(&self) -> usize {
        self.feeds.lock().values().map(|feed| feed.sender.receiver_count().saturating_sub(1)).sum()
    }
}
