//! EvictionRequest.

use api::features::Features;
use api::lifecycle::v1alpha1::EvictionRequest;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{AGE, NAME, age, column, name};
use crate::rows::hooks::spec_and_status;
use crate::validation::{immutable, required_text};

impl Kind for EvictionRequest {
    const INFO: KindInfo = KindInfo {
        singular: "evictionrequest",
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.lifecycle.v1alpha1.EvictionRequest",
        has_generation: true,
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        super::target(errors, self.spec.target.pod.as_ref().map(|pod| (&pod.name, &pod.uid)));
        required_text(errors, &Path::new("spec").child("requester"), &self.spec.requester, super::participant);
        super::choice(errors, &Path::new("spec").child("intent"), &self.spec.intent, super::INTENTS);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        immutable(errors, &Path::new("spec").child("target"), &self.spec.target, &old.spec.target);
        immutable(errors, &Path::new("spec").child("requester"), &self.spec.requester, &old.spec.requester);
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let [new, old] = [self, old].map(|object| object.status.clone().unwrap_or_default());
        super::progress(errors, new.conditions.as_deref().unwrap_or_default(), new.observed_generation, old.observed_generation);
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                column("Target", "string"),
                column("Target Type", "string"),
                column("Status", "string"),
                column("Requester", "string"),
                column("Intent", "string"),
                AGE,
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let (pod, status) = (self.spec.target.pod.as_ref().map(|pod| &pod.name), self.status.clone().unwrap_or_default());
        let [target, kind, state] = super::summary(pod, status.conditions.as_deref(), status.observed_generation);
        vec![name(&self.metadata), target, kind, state, json!(self.spec.requester), json!(self.spec.intent), age(&self.metadata, now)]
    }
}
