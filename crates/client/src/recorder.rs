//! Writes Events about objects (client-go/tools/record): repeated ones are counted, similar ones combined, floods dropped. Never blocks its caller.

mod correlate;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use api::core::v1::{Event, EventSource, ObjectReference};
use api::meta::v1::{MicroTime, ObjectMeta, Time};
use base::Tasks;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Client, Error};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::mpsc;

use self::correlate::{Correlator, Occurrence, Outcome};
use crate::api::Api;

/// Events that may wait to be written; more are dropped. Memory is allocated only as the queue fills.
const QUEUE: usize = 40_000;
/// The part of the queue that Normal events cannot use, so that a large rollout does not crowd out Warnings.
const RESERVED_FOR_WARNINGS: usize = QUEUE / 2;
/// Concurrent writes share one WAL sync. A single writer cannot keep up with controllers that create pods in parallel.
const BATCH: usize = 64;
const TRIES: u32 = 12;
const RETRY: std::time::Duration = std::time::Duration::from_secs(10);
/// Upstream's limit of a note (pkg/apis/core/validation/events.go).
const MAX_NOTE: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventType {
    Normal,
    Warning,
}

impl EventType {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

/// Cheap to clone. The writing task ends with the last clone.
#[derive(Clone)]
pub struct Recorder {
    sender: mpsc::Sender<Occurrence>,
    /// Since the start.
    dropped: Arc<AtomicU64>,
}

impl Recorder {
    /// `component` is `kubelet`, `deployment-controller`, ...; `host` the node's name or empty. Must be called within a Tokio runtime.
    pub fn new(client: Client, component: impl Into<String>, host: impl Into<String>) -> Self {
        Self::of(Writer { client, component: component.into(), host: host.into() })
    }

    /// Not generic, so that the task's code is made here.
    fn of(writer: Writer) -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE);
        Tasks::new().spawn("event recorder", writer.run(receiver));
        Self { sender, dropped: Arc::default() }
    }

    /// A recorder that writes nowhere, and what it would have written, for tests: type, reason and note.
    pub fn sink() -> (Self, mpsc::Receiver<Occurrence>) {
        let (sender, receiver) = mpsc::channel(QUEUE);
        (Self { sender, dropped: Arc::default() }, receiver)
    }

    /// Records that something happened to `regarding`. `action` is what the component did or tried, `note` a sentence for people.
    pub fn event(&self, regarding: &ObjectReference, event_type: EventType, reason: &str, action: &str, note: impl Into<String>) {
        self.record(regarding, event_type, reason, action, note.into());
    }

    fn record(&self, regarding: &ObjectReference, event_type: EventType, reason: &str, action: &str, mut note: String) {
        let has_room = event_type == EventType::Warning || self.sender.capacity() > RESERVED_FOR_WARNINGS;
        let Some(permit) = self.sender.try_reserve().ok().filter(|_| has_room) else {
            if self.sender.is_closed() {
                // The process is ending.
                return;
            }
            // A line for each would cost nearly as much as writing them.
            let dropped = self.dropped.fetch_add(1, Ordering::Relaxed) + 1;
            if dropped.is_power_of_two() || dropped.is_multiple_of(10_000) {
                tracing::warn!(reason, dropped, "too many events wait to be written, dropping some");
            }
            return;
        };
        note.truncate(note.floor_char_boundary(MAX_NOTE));
        let (reason, action) = (reason.to_owned(), action.to_owned());
        permit.send(Occurrence { regarding: regarding.clone(), event_type, reason, action, note, at: base::clock::now() });
    }
}

struct Writer {
    client: Client,
    component: String,
    host: String,
}

impl Writer {
    async fn run(self, mut receiver: mpsc::Receiver<Occurrence>) {
        let (correlator, mut batch) = (Mutex::default(), Vec::new());
        while receiver.recv_many(&mut batch, BATCH).await > 0 {
            let mut by_object = BTreeMap::<_, Vec<_>>::new();
            for occurrence in batch.drain(..) {
                by_object.entry((occurrence.regarding.namespace.clone(), occurrence.regarding.name.clone())).or_default().push(occurrence);
            }
            futures::future::join_all(by_object.into_values().map(|occurrences| self.write_in_order(occurrences, &correlator))).await;
        }
    }

    /// A repeated event patches the one before it, so the events of one object cannot be written concurrently.
    async fn write_in_order(&self, occurrences: Vec<Occurrence>, correlator: &Mutex<Correlator>) {
        for occurrence in occurrences {
            tracing::debug!(object = ?occurrence.regarding.name, reason = occurrence.reason, note = occurrence.note, "event");
            let Some(outcome) = correlator.lock().correlate(occurrence, base::clock::monotonic()) else { continue };
            if let Some(name) = self.write_with_retries(&outcome).await {
                correlator.lock().written(&outcome, name);
            }
        }
    }

    /// The name of the Event in the API, if it could be written.
    async fn write_with_retries(&self, outcome: &Outcome) -> Option<String> {
        for _ in 0..TRIES {
            match self.write(outcome).await {
                Ok(name) => return Some(name),
                Err(Error::Api(status)) if !matches!(status.code, 429 | 500..) => {
                    // A namespace that ends, a missing permission: trying again would not help.
                    tracing::debug!(reason = outcome.occurrence.reason, error = status.message, "the server refused an event");
                    return None;
                }
                Err(error) => tracing::warn!(%error, "cannot write an event; retrying"),
            }
            tokio::time::sleep(RETRY).await;
        }
        tracing::warn!(reason = outcome.occurrence.reason, "gave up writing an event");
        None
    }

    async fn write(&self, outcome: &Outcome) -> Result<String, Error> {
        let namespace = outcome.occurrence.regarding.namespace.as_deref().filter(|name| !name.is_empty()).unwrap_or("default");
        let events = Api::<Event>::namespaced(self.client.clone(), namespace);
        if let Some(name) = &outcome.known_as {
            let patch = json!({"count": outcome.count, "lastTimestamp": Time(outcome.occurrence.at), "message": outcome.occurrence.note});
            match events.patch(name, &PatchParams::default(), &Patch::Strategic(patch)).await {
                Ok(_) => return Ok(name.clone()),
                // Expired meanwhile: write it anew.
                Err(Error::Api(status)) if status.is_not_found() => {}
                Err(error) => return Err(error),
            }
        }
        let event = self.event(outcome, namespace);
        events.create_briefly(&PostParams::default(), &event).await?;
        Ok(event.metadata.name.unwrap_or_default())
    }

    fn event(&self, outcome: &Outcome, namespace: &str) -> Event {
        let occurrence = &outcome.occurrence;
        let name = format!("{}.{:x}", occurrence.regarding.name.as_deref().unwrap_or_default(), base::clock::now().as_nanosecond());
        let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Event {
            metadata: ObjectMeta { name: Some(name), namespace: Some(namespace.to_owned()), ..ObjectMeta::default() },
            involved_object: occurrence.regarding.clone(),
            type_: Some(occurrence.event_type.as_str().to_owned()),
            reason: Some(occurrence.reason.clone()),
            action: some(&occurrence.action),
            message: Some(occurrence.note.clone()),
            count: Some(outcome.count),
            first_timestamp: Some(Time(outcome.first)),
            last_timestamp: Some(Time(occurrence.at)),
            event_time: None::<MicroTime>,
            source: Some(EventSource { component: some(&self.component), host: some(&self.host) }),
            reporting_component: some(&self.component),
            reporting_instance: some(&self.host),
            ..Event::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::Script;

    #[tokio::test(start_paused = true)]
    async fn the_second_time_an_event_is_counted() {
        let event = serde_json::json!({"kind": "Event", "apiVersion": "v1", "metadata": {"name": "e", "resourceVersion": "1"}, "involvedObject": {}}).to_string();
        let script = Script::new([event.clone(), event]);
        let recorder = Recorder::new(script.client(), "deployment-controller", "");
        let web = ObjectReference {
            kind: Some("Deployment".into()),
            namespace: Some("ns".into()),
            name: Some("web".into()),
            ..ObjectReference::default()
        };
        for _ in 0..2 {
            recorder.event(&web, EventType::Normal, "ScalingReplicaSet", "", "Scaled up replica set web-1 from 0 to 3");
        }
        recorder.event(&web, EventType::Normal, "Another", "", "note");
        script.used_up().await;
        let requests = script.requests();
        assert!(requests[0].starts_with("POST /api/v1/namespaces/ns/events"), "{requests:?}");
        assert!(requests[0].contains("\"source\":{\"component\":\"deployment-controller\"}"), "{requests:?}");
        assert!(requests[1].starts_with("PATCH /api/v1/namespaces/ns/events/web.") && requests[1].contains("\"count\":2"), "{requests:?}");
    }

    #[test]
    fn warnings_survive_a_flood_of_normal_events() {
        let (recorder, mut queue) = Recorder::sink();
        for event_type in std::iter::repeat_n(EventType::Normal, 2 * QUEUE).chain([EventType::Warning; 100]) {
            recorder.event(&ObjectReference::default(), event_type, "Reason", "", "");
        }
        let warnings = std::iter::from_fn(|| queue.try_recv().ok()).filter(|event| event.event_type == EventType::Warning);
        assert_eq!(warnings.count(), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn events_of_different_objects_are_written_concurrently() {
        let unresponsive = Script::new([]);
        let recorder = Recorder::new(unresponsive.client(), "default-scheduler", "");
        for name in ["a", "b", "a", "c"] {
            let pod = ObjectReference { name: Some(name.into()), ..ObjectReference::default() };
            recorder.event(&pod, EventType::Normal, "Scheduled", "", "");
        }
        tokio::time::sleep(RETRY).await;
        assert_eq!(unresponsive.requests().len(), 3);
    }
}
