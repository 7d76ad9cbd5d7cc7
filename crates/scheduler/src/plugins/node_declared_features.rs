//! NodeDeclaredFeatures: a pod that needs something new of its kubelet goes to nodes that say they have it (KEP-5328).

use std::borrow::Cow;

use api::core::v1::Node;

use crate::framework::{ClusterEvent, Events, Filter, Plugin, Points, PreFilter, Refusal};
use crate::state::{Cache, NodeInfo, PodInfo};

pub struct NodeDeclaredFeatures;

struct Needed(Vec<&'static str>);

fn declared(node: &Node) -> &[String] {
    node.status.as_ref().and_then(|status| status.declared_features.as_deref()).unwrap_or_default()
}

impl Filter for Needed {
    fn test(&self, node: &NodeInfo, _cluster: &Cache) -> Result<(), Refusal> {
        let declared = node.node.as_deref().map(declared).unwrap_or_default();
        if self.0.iter().all(|needed| declared.iter().any(|name| name == needed)) { Ok(()) } else { Err(Refusal::last(0)) }
    }

    fn reasons(&self, _code: u32) -> Vec<Cow<'static, str>> {
        vec!["node(s) didn't match Pod's required features".into()]
    }
}

impl Plugin for NodeDeclaredFeatures {
    fn name(&self) -> &'static str {
        "NodeDeclaredFeatures"
    }

    fn points(&self) -> Points {
        Points::PRE_FILTER.and(Points::FILTER)
    }

    fn waits_for(&self) -> Events {
        Events::NODES
    }

    fn may_help(&self, event: &ClusterEvent<'_>, _pod: &PodInfo) -> bool {
        match event {
            ClusterEvent::NodeUpdated { old, new } => declared(old) != declared(new),
            event => matches!(event, ClusterEvent::NodeAdded(_)),
        }
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, _cluster: &mut Cache) -> PreFilter<'a> {
        let needed = pod.pod.spec.as_deref().map(api::declared_features::needed_of_node).unwrap_or_default();
        if needed.is_empty() { PreFilter::Skip } else { PreFilter::Ask(Box::new(Needed(needed))) }
    }
}
