//! Follows Services and EndpointSlices without keeping the objects: of a hundred thousand endpoints only what rules are made of stays in memory.

use std::collections::HashSet;

use base::Tasks;
use client::watch::{Step, follow};
use client::{Api, Client, Object, ObjectKey, Selection, key_of};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use tokio::sync::mpsc;

use crate::model::{HEADLESS_LABEL, PROXY_NAME_LABEL, ServicePort, Slice, read_slice, service_ports};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Followed {
    Services,
    Slices,
}

pub enum Change {
    /// Without ports it is gone, or none of ours.
    Service(ObjectKey, Vec<ServicePort>),
    /// With the time of the change that caused it, in Unix milliseconds.
    Slice(ObjectKey, Option<Slice>, Option<i64>),
    /// All that there is of a kind follows, which may happen again: after a watch that was lost.
    Listing(Followed),
    /// That was all: what was not named is gone.
    Listed(Followed),
}

/// The kinds of which all was known once. Rules that are made before would cut off Services that have endpoints.
#[derive(Default)]
pub struct Known(HashSet<Followed>);

impl Known {
    pub fn hear(&mut self, change: &Change) {
        if let Change::Listed(kind) = change {
            self.0.insert(*kind);
        }
    }

    pub fn is_whole(&self) -> bool {
        [Followed::Services, Followed::Slices].iter().all(|kind| self.0.contains(kind))
    }
}

/// Changes from now on. `node`: whose endpoints are local.
pub fn start(client: &Client, node: &str, tasks: &Tasks) -> mpsc::UnboundedReceiver<Change> {
    let (sender, receiver) = mpsc::unbounded_channel();
    let labels = format!("!{PROXY_NAME_LABEL}");
    let services = |key, service: Option<&Service>| Change::Service(key, service.map(service_ports).unwrap_or_default());
    tasks.spawn_critical("services", feed(Followed::Services, Api::all(client.clone()), labels, services, sender.clone()));
    let (labels, node) = (format!("!{HEADLESS_LABEL},!{PROXY_NAME_LABEL}"), node.to_owned());
    let slices = move |key, slice: Option<&EndpointSlice>| {
        Change::Slice(key, slice.and_then(|slice| read_slice(slice, &node)), slice.and_then(trigger_time))
    };
    tasks.spawn_critical("endpoint slices", feed(Followed::Slices, Api::all(client.clone()), labels, slices, sender));
    receiver
}

fn trigger_time(slice: &EndpointSlice) -> Option<i64> {
    let text = slice.metadata.annotations.as_ref()?.get("endpoints.kubernetes.io/last-change-trigger-time")?;
    Some(text.parse::<k8s_openapi::jiff::Timestamp>().ok()?.as_millisecond())
}

async fn feed<K: Object>(
    kind: Followed,
    api: Api<K>,
    labels: String,
    read: impl Fn(ObjectKey, Option<&K>) -> Change + Send + Sync,
    sender: mpsc::UnboundedSender<Change>,
) {
    let sink = |step: Step<K>| {
        let change = match step {
            Step::Listing => Change::Listing(kind),
            Step::Listed(object) | Step::Applied(object) => read(key_of(&*object), Some(&object)),
            Step::Deleted(object) => read(key_of(&*object), None),
            Step::Complete => Change::Listed(kind),
            Step::Seen(_) => return,
        };
        // An error: the proxy has ended.
        drop(sender.send(change));
    };
    follow(&api, &Selection::new("", labels), sink).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_that_is_listed_twice_does_not_stand_for_the_other() {
        let mut known = Known::default();
        [Followed::Services; 2].into_iter().for_each(|kind| known.hear(&Change::Listed(kind)));
        assert!(!known.is_whole());
        known.hear(&Change::Listed(Followed::Slices));
        assert!(known.is_whole());
    }
}
