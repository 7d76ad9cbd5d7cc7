//! VolumeZone: a volume whose labels name a zone or region is for nodes there.

use std::borrow::Cow;

use api::volumes::{class_of, volume_name};

use crate::framework::{ClusterEvent, Events, Filter, Plugin, Points, PreFilter, Refusal, Rejection};
use crate::state::{Cache, NodeInfo, PodInfo};

pub struct VolumeZone;

/// The labels, old ones too, with the name that a node may have instead.
const LABELS: [(&str, &str); 4] = [
    ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
    ("topology.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    ("topology.kubernetes.io/region", "topology.kubernetes.io/region"),
];

/// A label with its newer name, and the values that do.
struct Zones(Vec<(&'static str, &'static str, Vec<String>)>);

impl Filter for Zones {
    /// A node that says nothing about zones takes every volume.
    fn test(&self, node: &NodeInfo, _cluster: &Cache) -> Result<(), Refusal> {
        let labels = node.labels();
        let fits = !LABELS.iter().any(|(label, _)| labels.contains_key(*label))
            || self
                .0
                .iter()
                .all(|(old, new, values)| labels.get(*old).or_else(|| labels.get(*new)).is_some_and(|value| values.contains(value)));
        if fits { Ok(()) } else { Err(Refusal::last(0)) }
    }

    fn reasons(&self, _code: u32) -> Vec<Cow<'static, str>> {
        vec!["node(s) had no available volume zone".into()]
    }
}

/// The error is why no node can do.
fn zones(pod: &PodInfo, cluster: &Cache) -> Result<Zones, String> {
    let mut zones = Vec::new();
    for (name, _) in &pod.claims {
        let Some(claim) = cluster.volumes.claims.get(&pod.key.namespace, name) else {
            return Err(format!("persistentvolumeclaim {name:?} not found"));
        };
        let Some(volume) = volume_name(claim) else {
            let class = class_of(claim).and_then(|class| cluster.volumes.classes.get("", class));
            match class.and_then(|class| class.volume_binding_mode.as_deref()) {
                Some("WaitForFirstConsumer") => continue,
                _ => return Err("PersistentVolume had no name".into()),
            }
        };
        let Some(volume) = cluster.volumes.volumes.get(volume) else {
            return Err(format!("persistentvolume {volume:?} not found"));
        };
        for (old, new) in LABELS {
            if let Some(value) = volume.metadata.labels.as_ref().and_then(|labels| labels.get(old)) {
                zones.push((old, new, value.split("__").map(str::to_owned).collect()));
            }
        }
    }
    Ok(Zones(zones))
}

impl Plugin for VolumeZone {
    fn name(&self) -> &'static str {
        "VolumeZone"
    }

    fn points(&self) -> Points {
        Points::PRE_FILTER.and(Points::FILTER)
    }

    fn waits_for(&self) -> Events {
        Events::NODES.and(Events::VOLUMES)
    }

    fn may_help(&self, event: &ClusterEvent<'_>, _pod: &PodInfo) -> bool {
        match event {
            ClusterEvent::NodeUpdated { old, new } => old.metadata.labels != new.metadata.labels,
            ClusterEvent::NodeGone(_) => false,
            _ => true,
        }
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, cluster: &mut Cache) -> PreFilter<'a> {
        if pod.claims.is_empty() {
            return PreFilter::Skip;
        }
        match zones(pod, cluster) {
            Err(reason) => PreFilter::Reject(Rejection::final_(reason)),
            Ok(zones) if zones.0.is_empty() => PreFilter::Skip,
            Ok(zones) => PreFilter::Ask(Box::new(zones)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use api::core::v1::Node;

    use super::*;
    use crate::state::names::Names;

    fn check(labels: &[(&str, &str)], wanted: bool) {
        let mut node = NodeInfo::new("n", 0);
        let labels: BTreeMap<String, String> = labels.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        let object = Node { metadata: api::meta::v1::ObjectMeta { labels: Some(labels), ..Default::default() }, ..Node::default() };
        node.set_node(Arc::new(object), &mut Names::default());
        let zones = Zones(vec![(LABELS[0].0, LABELS[0].1, vec!["a".into(), "b".into()])]);
        assert_eq!(zones.test(&node, &Cache::default()).is_ok(), wanted);
    }

    #[test]
    fn old_and_new_labels() {
        check(&[], true);
        check(&[("topology.kubernetes.io/zone", "b")], true);
        check(&[("failure-domain.beta.kubernetes.io/zone", "a")], true);
        check(&[("topology.kubernetes.io/zone", "c")], false);
        check(&[("topology.kubernetes.io/region", "a")], false);
    }
}
