//! ValidatingAdmissionPolicyBinding.

use api::admissionregistration::v1::ValidatingAdmissionPolicyBinding;
use api::features::Features;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use super::{policies, webhooks};
use crate::kind::{Column, Kind, KindInfo, Scope};
use crate::printing::{AGE, NAME, age, column, name};
use crate::rows::hooks::all_is_spec;

impl Kind for ValidatingAdmissionPolicyBinding {
    const INFO: KindInfo = KindInfo {
        singular: "validatingadmissionpolicybinding",
        categories: &["api-extensions"],
        scope: Scope::Cluster,
        schema: "io.k8s.api.admissionregistration.v1.ValidatingAdmissionPolicyBinding",
        has_generation: true,
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        webhooks::default_match(self.spec.match_resources.as_mut());
    }

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let (path, spec) = (Path::new("spec"), &self.spec);
        policies::binding(errors, &path, &spec.policy_name, spec.param_ref.as_ref(), spec.match_resources.as_ref());
        policies::actions(errors, &path.child("validationActions"), &spec.validation_actions);
    }

    all_is_spec!();

    fn columns() -> &'static [Column] {
        const { &[NAME, column("PolicyName", "string"), column("ParamRef", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let spec = self.spec.clone();
        let reference = spec.param_ref.map_or_else(
            || crate::printing::UNSET.to_owned(),
            |reference| {
                let name = reference.name.filter(|name| !name.is_empty()).unwrap_or_else(|| "*".to_owned());
                reference.namespace.map_or_else(|| name.clone(), |namespace| format!("{namespace}/{name}"))
            },
        );
        vec![name(&self.metadata), json!(spec.policy_name.clone()), json!(reference), age(&self.metadata, now)]
    }
}
