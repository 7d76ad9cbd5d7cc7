//! MutatingAdmissionPolicyBinding.

use api::admissionregistration::v1::MutatingAdmissionPolicyBinding;
use api::features::Features;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use super::{policies, webhooks};
use crate::kind::{Column, Kind, KindInfo, Scope};
use crate::printing::{AGE, NAME, age, column, name};
use crate::rows::hooks::all_is_spec;

impl Kind for MutatingAdmissionPolicyBinding {
    const INFO: KindInfo = KindInfo {
        singular: "mutatingadmissionpolicybinding",
        categories: &["api-extensions"],
        scope: Scope::Cluster,
        schema: "io.k8s.api.admissionregistration.v1.MutatingAdmissionPolicyBinding",
        has_generation: true,
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        if let Some(spec) = self.spec.as_mut() {
            webhooks::default_match(spec.match_resources.as_mut());
        }
    }

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let (path, spec) = (Path::new("spec"), self.spec.clone().unwrap_or_default());
        let policy = spec.policy_name.as_deref().unwrap_or_default();
        policies::binding(errors, &path, policy, spec.param_ref.as_ref(), spec.match_resources.as_ref());
        policies::mutating_operations(errors, &path.child("matchResources"), spec.match_resources.as_ref());
    }

    all_is_spec!();

    fn columns() -> &'static [Column] {
        const { &[NAME, column("PolicyName", "string"), column("ParamRef", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let spec = self.spec.clone().unwrap_or_default();
        let reference = spec.param_ref.map_or_else(
            || crate::printing::UNSET.to_owned(),
            |reference| {
                let name = reference.name.filter(|name| !name.is_empty()).unwrap_or_else(|| "*".to_owned());
                reference.namespace.map_or_else(|| name.clone(), |namespace| format!("{namespace}/{name}"))
            },
        );
        vec![name(&self.metadata), json!(spec.policy_name.clone().unwrap_or_default()), json!(reference), age(&self.metadata, now)]
    }
}
