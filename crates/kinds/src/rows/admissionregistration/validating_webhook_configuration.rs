//! ValidatingWebhookConfiguration.

use api::FieldErrors;
use api::admissionregistration::v1::ValidatingWebhookConfiguration;
use api::features::Features;
use serde_json::Value;

use super::webhooks;
use crate::kind::{Column, Kind, KindInfo, Scope};
use crate::rows::hooks::all_is_spec;

impl Kind for ValidatingWebhookConfiguration {
    const INFO: KindInfo = KindInfo {
        singular: "validatingwebhookconfiguration",
        categories: &["api-extensions"],
        scope: Scope::Cluster,
        schema: "io.k8s.api.admissionregistration.v1.ValidatingWebhookConfiguration",
        has_generation: true,
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        for webhook in self.webhooks.iter_mut().flatten() {
            webhooks::default_webhook!(webhook);
        }
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        webhooks::validate(errors, self.webhooks.iter().flatten().map(|webhook| webhooks::view!(webhook)), features);
    }

    all_is_spec!();

    fn columns() -> &'static [Column] {
        webhooks::COLUMNS
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        webhooks::cells(&self.metadata, self.webhooks.as_ref().map_or(0, Vec::len), now)
    }
}
