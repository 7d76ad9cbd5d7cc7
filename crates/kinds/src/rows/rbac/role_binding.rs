//! RoleBinding.

use api::FieldErrors;
use api::features::Features;
use api::rbac::v1::RoleBinding;
use serde_json::Value;

use super::rules;
use crate::kind::{Column, Kind, KindInfo, NameRule};

impl Kind for RoleBinding {
    const INFO: KindInfo = KindInfo {
        singular: "rolebinding",
        schema: "io.k8s.api.rbac.v1.RoleBinding",
        name_rule: NameRule::PathSegment,
        create_on_update: true,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        rules::default_binding(&mut self.role_ref, self.subjects.as_deref_mut().unwrap_or_default());
    }

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        rules::binding(errors, &self.role_ref, self.subjects.as_deref().unwrap_or_default(), true);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        rules::same_role(errors, &self.role_ref, &old.role_ref);
    }

    fn columns() -> &'static [Column] {
        rules::BINDING_COLUMNS
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        rules::binding_cells(&self.metadata, &self.role_ref, self.subjects.as_deref().unwrap_or_default(), now)
    }
}
