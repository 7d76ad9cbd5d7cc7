//! What a pod is to a set. Of a large set it is fetching the pods from memory that takes the time, so only those that have changed are looked at again. Pure.

use std::sync::{Arc, Weak};

use api::apps::v1::ReplicaSet;
use api::selector::Selector;
use client::known::KnownPod;
use hashbrown::HashMap;

use crate::common::owners::{Claim, claim};
use crate::common::pods;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Standing {
    pub claim: Claim,
    pub is_finished: bool,
    pub is_terminating: bool,
    pub is_ready: bool,
    /// It has all labels of the template.
    pub is_labelled: bool,
}

/// What the last look at one set has found.
#[derive(Default)]
pub struct Standings {
    /// The set's uid and generation, and whether it is being deleted.
    set: (Option<String>, Option<i64>, bool),
    /// By the address of a state of a pod, which no other gets while it is held here.
    known: HashMap<usize, (Weak<KnownPod>, Standing)>,
}

impl Standings {
    pub fn look(&mut self, set: &ReplicaSet, selector: &Selector, pods: Vec<Arc<KnownPod>>) -> Vec<(Arc<KnownPod>, Standing)> {
        let meta = &set.metadata;
        let now = (meta.uid.clone(), meta.generation, meta.deletion_timestamp.is_some());
        if self.set != now {
            *self = Self { set: now, known: HashMap::new() };
        }
        let template = set.spec.template.as_ref().and_then(|template| template.metadata.as_ref()?.labels.as_ref());
        let template = template.map_or_else(Selector::everything, Selector::from_map);
        let standing = |pod: &KnownPod| Standing {
            claim: claim(meta, selector, &pod.metadata),
            is_finished: pods::is_finished(pod),
            is_terminating: pods::is_terminating(pod),
            is_ready: pods::is_ready(pod),
            is_labelled: template.matches_opt(pod.metadata.labels.as_ref()),
        };
        if self.known.len() > 2 * pods.len() {
            self.known.retain(|_, (pod, _)| pod.strong_count() > 0);
        }
        let with_standing = |pod: Arc<KnownPod>| {
            let (_, known) = *self.known.entry(Arc::as_ptr(&pod).addr()).or_insert_with(|| (Arc::downgrade(&pod), standing(&pod)));
            (pod, known)
        };
        pods.into_iter().map(with_standing).collect()
    }
}
