//! Follows Services and EndpointSlices without keeping the objects: of a hundred thousand endpoints only what rules are made of stays in memory.

use std::collections::HashSet;

use api::features::{Features, Gate};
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

impl Change {
    /// Drops what a disabled feature gate makes the proxy ignore.
    pub fn gated(mut self, features: &Features) -> Self {
        match &mut self {
            Self::Service(_, ports) if !allows_external_ips(features) => ports.iter_mut().for_each(|port| port.external_ips.clear()),
            Self::Slice(_, Some(slice), _) if !features.has(Gate::PreferSameTrafficDistribution) => slice.drop_node_hints(),
            _ => {}
        }
        self
    }
}

/// Releases that predate the gate allow them too.
fn allows_external_ips(features: &Features) -> bool {
    features.has(Gate::AllowServiceExternalIPs) || !features.includes(crate::changes::EXTERNAL_IPS_GATE)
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
    use serde_json::json;

    use super::*;
    use crate::model::{SERVICE_NAME_LABEL, Tracker};

    fn features(release: &str, gate: Option<&str>) -> Features {
        Features::parse(api::release::Release::emulated(release).unwrap(), gate.map(String::from).as_slice()).unwrap()
    }

    fn ports(features: &Features) -> Vec<ServicePort> {
        let service = json!({"spec": {"type": "LoadBalancer", "clusterIP": "10.96.0.2", "externalIPs": ["192.0.2.1"], "ports": [{"port": 80}]},
            "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.2", "ipMode": "Proxy"}, {"ip": "192.0.2.3", "ipMode": "VIP"}]}}});
        let change = Change::Service(ObjectKey::new("", "web"), service_ports(&serde_json::from_value(service).unwrap()));
        let Change::Service(_, ports) = change.gated(features) else { panic!("not a Service") };
        ports
    }

    #[test]
    fn external_ips_follow_their_gate() {
        for (release, gate, count) in [("1.34", None, 1), ("1.36", None, 1), ("1.36", Some("AllowServiceExternalIPs=false"), 0)] {
            assert_eq!(ports(&features(release, gate))[0].external_ips.len(), count, "{release} {gate:?}");
        }
    }

    #[test]
    fn a_proxying_load_balancer_is_not_bypassed() {
        assert_eq!(ports(&Features::default())[0].load_balancer_ips, [std::net::IpAddr::from([192, 0, 2, 3])]);
    }

    #[test]
    fn node_hints_follow_their_gate() {
        let slice = json!({"metadata": {"labels": {SERVICE_NAME_LABEL: "web"}}, "addressType": "IPv4", "ports": [{"port": 80}],
            "endpoints": [{"addresses": ["10.0.0.1"], "hints": {"forNodes": [{"name": "n"}]}}]});
        let slice = read_slice(&serde_json::from_value(slice).unwrap(), "n");
        for (gate, count) in [(None, 1), (Some("PreferSameTrafficDistribution=false"), 0)] {
            let change = Change::Slice(ObjectKey::new("", "web"), slice.clone(), None).gated(&features("1.34", gate));
            let (Change::Slice(key, slice, _), mut tracker) = (change, Tracker::default()) else { panic!("not a slice") };
            tracker.set_slice(&key, slice);
            assert_eq!(tracker.snapshot.endpoints.values().flatten().map(|endpoint| endpoint.nodes().len()).sum::<usize>(), count);
        }
    }

    #[test]
    fn a_kind_that_is_listed_twice_does_not_stand_for_the_other() {
        let mut known = Known::default();
        [Followed::Services; 2].into_iter().for_each(|kind| known.hear(&Change::Listed(kind)));
        assert!(!known.is_whole());
        known.hear(&Change::Listed(Followed::Slices));
        assert!(known.is_whole());
    }
}
