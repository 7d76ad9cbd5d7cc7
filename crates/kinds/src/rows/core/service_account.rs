//! ServiceAccount.

use api::core::v1::{ObjectReference, ServiceAccount};
use api::features::Features;
use serde_json::Value;

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{AGE, NAME, age, name};

const ENFORCE: &str = "kubernetes.io/enforce-mountable-secrets";

impl Kind for ServiceAccount {
    const INFO: KindInfo = KindInfo {
        singular: "serviceaccount",
        short_names: &["sa"],
        subresources: &[Subresource { name: "token", kind: Some(("authentication.k8s.io", "v1", "TokenRequest")), verbs: &["create"] }],
        schema: "io.k8s.api.core.v1.ServiceAccount",
        ..KindInfo::of::<Self>()
    };

    /// Its secrets are in its own namespace: only their names count.
    fn prepare_create(&mut self, _: &Features) {
        for secret in self.secrets.iter_mut().flatten() {
            *secret = ObjectReference { name: secret.name.take(), ..ObjectReference::default() };
        }
    }

    fn prepare_update(&mut self, _old: &Self, features: &Features) {
        self.prepare_create(features);
    }

    fn warnings(&self, old: Option<&Self>, _: &Features) -> Vec<String> {
        let is_there = |account: &Self| account.metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(ENFORCE));
        if !is_there(self) || old.is_some_and(is_there) {
            return Vec::new();
        }
        let detail = "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets";
        vec![format!("metadata.annotations[{ENFORCE}]: {detail}")]
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        vec![name(&self.metadata), age(&self.metadata, now)]
    }
}
