//! DeviceTaintRule.

use api::features::Features;
use api::resource::v1beta2::DeviceTaintRule;
use api::{FieldErrors, Path, names};

use super::parts;
use crate::kind::{Kind, KindInfo, Scope, Subresource};
use crate::rows::hooks::spec_and_status;
use crate::validation::{conditions, each, required_text};

impl Kind for DeviceTaintRule {
    const INFO: KindInfo = KindInfo {
        singular: "devicetaintrule",
        scope: Scope::Cluster,
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.resource.v1beta2.DeviceTaintRule",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        let (path, taint) = (Path::new("spec").child("taint"), &self.spec.taint);
        required_text(errors, &path.child("key"), &taint.key, names::qualified_name);
        if let Some(value) = &taint.value {
            each(errors, &path.child("value"), value, names::label_value(value));
        }
        parts::taint_effect(errors, &path.child("effect"), &taint.effect, features);
        let Some(selector) = &self.spec.device_selector else { return };
        let path = Path::new("spec").child("deviceSelector");
        if let Some(driver) = &selector.driver {
            each(errors, &path.child("driver"), driver, names::dns_subdomain(driver));
        }
        if let Some(pool) = &selector.pool {
            parts::pool_name(errors, &path.child("pool"), pool);
        }
        if let Some(device) = &selector.device {
            parts::device_name(errors, &path.child("device"), device);
        }
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors, _: &Features) {
        let (path, list) =
            (Path::new("status.conditions"), self.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default());
        conditions::conditions(errors, &path, list);
        if list.len() > 8 {
            errors.too_many(&path, list.len(), 8);
        }
    }
}
