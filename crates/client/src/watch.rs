//! List and watch as one endless loop (client-go's Reflector): reports every change of a collection to a sink, lists again when the server has forgotten
//! the revision, and never gives up. Keeps no objects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::Backoff;
use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use kube::Error;
use kube::api::{ListParams, WatchEvent, WatchParams};

use crate::api::{Api, Collection, each_of};
use crate::erased::{AnyArc, AnyObject, Decoder, typed};
use crate::meta::{Object, revision_of};

/// Objects per page of a plain list.
const PAGE: u32 = 500;
/// Set on the bookmark that ends the initial events of a streaming list (metav1.InitialEventsAnnotationKey).
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";
/// A watch that ends sooner than this and brought nothing counts as a failure.
const SHORT_WATCH: Duration = Duration::from_secs(1);
/// Failures that lie so far apart have nothing to do with each other.
const LONG_WATCH: Duration = Duration::from_secs(10);

/// Which objects of a collection: a field selector and a label selector, both may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Selection {
    pub fields: String,
    pub labels: String,
}

impl Selection {
    pub fn new(fields: impl Into<String>, labels: impl Into<String>) -> Self {
        Self { fields: fields.into(), labels: labels.into() }
    }

    fn non_empty(text: &str) -> Option<String> {
        (!text.is_empty()).then(|| text.to_owned())
    }
}

/// What the loop reports, in order.
#[derive(Debug)]
pub enum Step<K: ?Sized> {
    /// A list begins; what was known is in doubt until `Listed` has named it again.
    Listing,
    /// An object that exists.
    Listed(Arc<K>),
    /// The list is complete: everything not named since `Listing` is gone.
    Complete,
    /// Created or changed.
    Applied(Arc<K>),
    /// Gone; this was its last state.
    Deleted(Arc<K>),
    /// Everything up to this revision of the store has been reported.
    Seen(u64),
}

impl Step<dyn AnyObject> {
    fn typed<K: Object>(self) -> Step<K> {
        match self {
            Self::Listing => Step::Listing,
            Self::Listed(object) => Step::Listed(typed(object)),
            Self::Complete => Step::Complete,
            Self::Applied(object) => Step::Applied(typed(object)),
            Self::Deleted(object) => Step::Deleted(typed(object)),
            Self::Seen(revision) => Step::Seen(revision),
        }
    }
}

/// Why a watch ended.
enum End {
    /// By its timeout or by the server: go on from the last revision.
    Closed { short: bool },
    /// There is no way on from the revision: list again.
    Expired,
    /// The server cannot stream lists.
    NoStreaming,
}

/// Takes what the loop reports. It must be quick and must not block.
pub(crate) type Sink<'s> = Box<dyn FnMut(Step<dyn AnyObject>) + Send + 's>;

struct Follower<'s> {
    collection: Collection,
    decoder: Decoder,
    selection: Selection,
    sink: Sink<'s>,
    /// Where the next watch starts; none before the first list.
    revision: Option<String>,
    streaming: bool,
}

/// Follows the collection until the caller drops the future. `sink` must be quick and must not block.
pub fn follow<'s, K: Object>(api: &Api<K>, selection: &Selection, mut sink: impl FnMut(Step<K>) + Send + 's) -> BoxFuture<'s, ()> {
    follow_any(api.collection().clone(), Decoder::of::<K>(), selection.clone(), Box::new(move |step| sink(step.typed())))
}

/// The same, of any type.
pub(crate) fn follow_any(collection: Collection, decoder: Decoder, selection: Selection, sink: Sink<'_>) -> BoxFuture<'_, ()> {
    Follower { collection, decoder, selection, sink, revision: None, streaming: true }.run().boxed()
}

impl Follower<'_> {
    async fn run(mut self) {
        let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30)).with_jitter(0.5);
        loop {
            let started = base::clock::monotonic();
            let end = self.round().await;
            if started.elapsed() >= LONG_WATCH {
                backoff.reset();
            }
            match end {
                Ok(End::Closed { short: false }) => backoff.reset(),
                Ok(End::Closed { short: true }) => tokio::time::sleep(backoff.next_delay()).await,
                Ok(End::NoStreaming) => self.streaming = false,
                Ok(End::Expired) => {
                    tracing::debug!(resource = self.collection.url(), "cannot resume the watch from its resource version; relisting");
                    self.revision = None;
                    tokio::time::sleep(backoff.next_delay()).await;
                }
                Err(error) => {
                    tracing::warn!(resource = self.collection.url(), %error, "cannot list or watch; retrying");
                    tokio::time::sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    /// One list if need be and one watch.
    async fn round(&mut self) -> Result<End, Error> {
        if self.revision.is_none() && !self.streaming {
            self.list().await?;
        }
        self.watch().await
    }

    async fn list(&mut self) -> Result<(), Error> {
        let mut params = ListParams {
            field_selector: Selection::non_empty(&self.selection.fields),
            label_selector: Selection::non_empty(&self.selection.labels),
            limit: Some(PAGE),
            ..ListParams::default()
        };
        (self.sink)(Step::Listing);
        loop {
            let page = self.collection.list(&params).await?;
            let (_, metadata) = each_of(&page, &mut |json| {
                (self.sink)(Step::Listed((self.decoder.decode)(json)?));
                Ok(())
            })?;
            match metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => params.continue_token = Some(token),
                None => {
                    let revision = metadata.resource_version.unwrap_or_default();
                    (self.sink)(Step::Complete);
                    (self.sink)(Step::Seen(revision.parse().unwrap_or(0)));
                    self.revision = Some(revision);
                    return Ok(());
                }
            }
        }
    }

    async fn watch(&mut self) -> Result<End, Error> {
        let mut listing = self.revision.is_none();
        // Spread over a minute, so that not all watches of a process end together.
        let seconds = rand::random_range(230..290);
        let params = WatchParams {
            field_selector: Selection::non_empty(&self.selection.fields),
            label_selector: Selection::non_empty(&self.selection.labels),
            timeout: Some(seconds),
            bookmarks: true,
            send_initial_events: listing,
        };
        let started = base::clock::monotonic();
        // The server ends the watch by itself; one that does not is dead.
        let deadline = started + Duration::from_secs(u64::from(seconds) + 30);
        let from = self.revision.clone().unwrap_or_default();
        let mut events = match self.collection.watch(&params, &from, self.decoder).await {
            Ok(events) => events,
            Err(Error::Api(status)) if listing && may_not_stream(status.code) => return Ok(End::NoStreaming),
            Err(error) => return expired_or(error),
        };
        if listing {
            (self.sink)(Step::Listing);
        }
        let mut quiet = true;
        loop {
            let event = match tokio::time::timeout_at(deadline, events.try_next()).await {
                Err(_) | Ok(Ok(None)) => break,
                Ok(Ok(Some(event))) => event,
                Ok(Err(error)) => return expired_or(error).map_err(|error| self.broken(error)),
            };
            quiet = false;
            if let WatchEvent::Error(status) = event {
                return expired_or(Error::Api(status)).map_err(|error| self.broken(error));
            }
            self.report(event, &mut listing);
        }
        Ok(End::Closed { short: quiet && started.elapsed() < SHORT_WATCH })
    }

    /// An event that cannot be sent or read would come again from the same revision, also when its object is long gone.
    fn broken(&mut self, error: Error) -> Error {
        if matches!(&error, Error::SerdeError(_)) || matches!(&error, Error::Api(status) if status.code != 429) {
            self.revision = None;
        }
        error
    }

    fn report(&mut self, event: WatchEvent<AnyArc>, listing: &mut bool) {
        let (step, revision, number) = match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) if *listing => {
                return (self.sink)(Step::Listed(object));
            }
            WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                let (text, number) = (object.meta().resource_version.clone(), revision_of(object.meta()));
                (Step::Applied(object), text, number)
            }
            WatchEvent::Deleted(object) => {
                let (text, number) = (object.meta().resource_version.clone(), revision_of(object.meta()));
                (Step::Deleted(object), text, number)
            }
            WatchEvent::Bookmark(mark) => {
                let number = mark.metadata.resource_version.parse().unwrap_or(0);
                if *listing && ends_initial_events(&mark.metadata.annotations) {
                    *listing = false;
                    (Step::Complete, Some(mark.metadata.resource_version), number)
                } else if *listing {
                    return;
                } else {
                    (Step::Seen(number), Some(mark.metadata.resource_version), number)
                }
            }
            WatchEvent::Error(_) => return,
        };
        (self.sink)(step);
        // Half a list is no place to go on from.
        if *listing {
            return;
        }
        (self.sink)(Step::Seen(number));
        self.revision = revision.or(self.revision.take());
    }
}

fn ends_initial_events(annotations: &BTreeMap<String, String>) -> bool {
    annotations.get(INITIAL_EVENTS_END).is_some_and(|value| value == "true")
}

/// Old servers refuse the parameter, and those on an old etcd (before 3.4.25) fail with 500. Where it was something else a plain list does no harm.
fn may_not_stream(code: u16) -> bool {
    matches!(code, 400 | 422 | 500)
}

/// The server no longer has the revision (410), or never had it, as when its store came from a backup. Anything else is a failure.
fn expired_or(error: Error) -> Result<End, Error> {
    match error {
        Error::Api(status) if status.code == 410 || status.reason == "Expired" || status.reason == "Gone" => Ok(End::Expired),
        error if base::simulation::injected_bug("informer-blind-after-restore") => Err(error),
        Error::Api(status) if status.code == 504 && status.message.contains("Too large resource version") => Ok(End::Expired),
        error => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use api::core::v1::ConfigMap;
    use kube::ResourceExt;

    use super::*;
    use crate::script::{Script, config_map, event, initial_events_end, status};

    /// Runs the loop against scripted answers until they are used up, and returns what it reported.
    async fn check(script: Script, expected: &[&str]) {
        let client = script.client();
        let api = Api::<ConfigMap>::all(client);
        let mut seen = Vec::new();
        let selection = Selection::default();
        let following = follow(&api, &selection, |step: Step<ConfigMap>| {
            seen.push(match step {
                Step::Listing => "listing".to_owned(),
                Step::Listed(object) => format!("listed {}", object.name_any()),
                Step::Complete => "complete".to_owned(),
                Step::Applied(object) => format!("applied {}", object.name_any()),
                Step::Deleted(object) => format!("deleted {}", object.name_any()),
                Step::Seen(revision) => format!("seen {revision}"),
            });
        });
        tokio::select! {
            () = following => {}
            () = script.used_up() => {}
        }
        assert_eq!(seen, expected, "requests: {:#?}", script.requests());
    }

    #[tokio::test(start_paused = true)]
    async fn streams_the_list_then_changes() {
        let lines = [
            event("ADDED", config_map("a", 3)),
            initial_events_end(7),
            event("MODIFIED", config_map("a", 9)),
            event("DELETED", config_map("a", 12)),
        ];
        let script = Script::new([lines.concat()]);
        check(script, &["listing", "listed a", "complete", "seen 7", "applied a", "seen 9", "deleted a", "seen 12"]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn goes_on_from_the_last_revision() {
        let script =
            Script::new([[event("ADDED", config_map("a", 3)), initial_events_end(7)].concat(), event("ADDED", config_map("b", 8))]);
        check(script.clone(), &["listing", "listed a", "complete", "seen 7", "applied b", "seen 8"]).await;
        assert!(script.requests()[1].contains("resourceVersion=7"), "{:?}", script.requests());
    }

    #[tokio::test(start_paused = true)]
    async fn lists_again_when_the_revision_is_gone() {
        let script = Script::new([
            [event("ADDED", config_map("a", 3)), initial_events_end(7), event("ERROR", status(410, "Expired"))].concat(),
            [event("ADDED", config_map("b", 20)), initial_events_end(21)].concat(),
        ]);
        check(script, &["listing", "listed a", "complete", "seen 7", "listing", "listed b", "complete", "seen 21"]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn falls_back_to_pages_on_servers_without_streaming_lists() {
        let page = |name: &str, token: &str| {
            serde_json::json!({"kind": "ConfigMapList", "apiVersion": "v1", "metadata": {"resourceVersion": "5", "continue": token},
                "items": [config_map(name, 2)]})
            .to_string()
        };
        for (code, reason) in [(422, "Invalid"), (500, "InternalError")] {
            let script =
                Script::new([status(code, reason).to_string(), page("a", "more"), page("b", ""), event("ADDED", config_map("c", 6))]);
            script.code(0, code);
            check(script, &["listing", "listed a", "listed b", "complete", "seen 5", "applied c", "seen 6"]).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lists_again_when_there_is_no_way_on() {
        let mut ahead = status(504, "Timeout");
        ahead["message"] = "Timeout: Too large resource version: 7, current: 4".into();
        let unreadable = serde_json::json!({"metadata": {"name": "x"}, "data": 1});
        let answers = [
            (ahead.to_string(), 504, true),
            (event("ERROR", status(500, "InternalError")), 200, true),
            (event("ADDED", unreadable), 200, true),
            (event("ERROR", status(429, "TooManyRequests")), 200, false),
            (status(503, "ServiceUnavailable").to_string(), 503, false),
        ];
        for (answer, code, lists) in answers {
            let script = Script::new([initial_events_end(7), answer.clone()]);
            script.code(1, code);
            check(script.clone(), &["listing", "complete", "seen 7"]).await;
            assert_eq!(!script.requests()[2].contains("resourceVersion=7"), lists, "{answer}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_that_is_cut_off_begins_again() {
        let script = Script::new([event("DELETED", config_map("a", 3)), initial_events_end(7)]);
        check(script, &["listing", "deleted a", "listing", "complete", "seen 7"]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn failures_far_apart_are_not_waited_for_longer_and_longer() {
        let silent = tower::service_fn(|_: http::Request<kube::client::Body>| async {
            tokio::time::sleep(Duration::from_secs(90)).await;
            Err::<http::Response<kube::client::Body>, tower::BoxError>("silence".into())
        });
        let asked = Arc::new(parking_lot::Mutex::new(0));
        let count = asked.clone();
        let counted = tower::ServiceExt::map_request(silent, move |request: http::Request<kube::client::Body>| {
            *count.lock() += 1;
            request
        });
        let (api, selection) = (Api::<ConfigMap>::all(kube::Client::new(counted, "default")), Selection::default());
        _ = tokio::time::timeout(Duration::from_secs(20 * 91), follow(&api, &selection, drop)).await;
        assert_eq!(*asked.lock(), 21);
    }
}
