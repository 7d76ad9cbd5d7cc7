//! Warning events: collected while the routing table is built, and sent when a problem first appears.

use api::core::v1::ObjectReference;
use api::networking::v1::Ingress;
use client::{Client, EventType, Recorder, object_ref};
use hashbrown::HashSet;

use crate::hosts;
use crate::ownership::{Conflict, SHARE_ANNOTATION};

pub struct Warnings {
    recorder: Recorder,
    pending: Vec<(ObjectReference, &'static str, String)>,
    sent: HashSet<String>,
}

impl Warnings {
    pub fn new(client: &Client) -> Self {
        Self { recorder: Recorder::new(client.clone(), "oxikube-ingress", ""), pending: Vec::new(), sent: HashSet::new() }
    }

    pub fn clear(&mut self) {
        self.pending.clear();
    }

    pub fn add(&mut self, ingress: &Ingress, reason: &'static str, text: String) {
        self.pending.push((object_ref(ingress), reason, text));
    }

    pub fn global(&mut self, text: String) {
        let [api_version, kind, namespace, name] =
            ["v1", "ConfigMap", "kube-system", crate::nginx::CONFIG_MAP].map(|text| Some(text.into()));
        self.pending.push((ObjectReference { api_version, kind, namespace, name, ..ObjectReference::default() }, "InvalidSetting", text));
    }

    pub fn conflict(&mut self, Conflict { owner, rejected }: &Conflict) {
        let (Some(winner), Some(loser)) = (&owner.object, &rejected.object) else { return };
        let (host, first, other) = (hosts::display(&rejected.claim.host), &owner.claim.namespace, &rejected.claim.namespace);
        let text = format!(
            "host {host:?} belongs to namespace {first:?}, so rules and certificates for it from namespace {other:?} are ignored; \
             the owner can allow them with the annotation {SHARE_ANNOTATION}"
        );
        self.pending.extend([winner, loser].map(|object| (object.clone(), "HostConflict", text.clone())));
    }

    pub fn publish(&mut self) {
        let previous = std::mem::take(&mut self.sent);
        for (object, reason, text) in self.pending.drain(..) {
            let id = format!("{:?}/{:?}/{text}", object.uid, object.resource_version);
            if self.sent.insert(id.clone()) && !previous.contains(&id) {
                self.recorder.event(&object, EventType::Warning, reason, "Configure", &text);
            }
        }
    }
}
