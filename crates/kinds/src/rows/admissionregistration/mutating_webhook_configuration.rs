//! MutatingWebhookConfiguration.

use api::admissionregistration::v1::MutatingWebhookConfiguration;
use api::features::Features;
use api::{FieldErrors, Path};
use serde_json::Value;

use super::webhooks;
use crate::defaults::set;
use crate::kind::{Column, Kind, KindInfo, Scope};
use crate::rows::hooks::all_is_spec;
use crate::validation::one_of_present;

impl Kind for MutatingWebhookConfiguration {
    const INFO: KindInfo = KindInfo {
        singular: "mutatingwebhookconfiguration",
        categories: &["api-extensions"],
        scope: Scope::Cluster,
        schema: "io.k8s.api.admissionregistration.v1.MutatingWebhookConfiguration",
        has_generation: true,
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        for webhook in self.webhooks.iter_mut().flatten() {
            webhooks::default_webhook!(webhook);
            set(&mut webhook.reinvocation_policy, "Never".to_owned());
        }
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        webhooks::validate(errors, self.webhooks.iter().flatten().map(|webhook| webhooks::view!(webhook)), features);
        for (index, webhook) in self.webhooks.iter().flatten().enumerate() {
            let path = Path::new("webhooks").index(index).child("reinvocationPolicy");
            one_of_present(errors, &path, webhook.reinvocation_policy.as_deref(), &["IfNeeded", "Never"]);
        }
    }

    all_is_spec!();

    fn columns() -> &'static [Column] {
        webhooks::COLUMNS
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        webhooks::cells(&self.metadata, self.webhooks.as_ref().map_or(0, Vec::len), now)
    }
}
