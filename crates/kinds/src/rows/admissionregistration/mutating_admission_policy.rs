//! MutatingAdmissionPolicy.

use api::admissionregistration::v1::MutatingAdmissionPolicy;
use api::features::Features;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use super::policies::{self, Policy};
use super::webhooks;
use crate::defaults::set;
use crate::kind::{Column, Kind, KindInfo, Scope};
use crate::printing::{AGE, NAME, age, column, name};
use crate::rows::hooks::all_is_spec;
use crate::validation::one_of;

impl Kind for MutatingAdmissionPolicy {
    const INFO: KindInfo = KindInfo {
        singular: "mutatingadmissionpolicy",
        categories: &["api-extensions"],
        scope: Scope::Cluster,
        schema: "io.k8s.api.admissionregistration.v1.MutatingAdmissionPolicy",
        has_generation: true,
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        let spec = self.spec.get_or_insert_default();
        set(&mut spec.failure_policy, "Fail".to_owned());
        webhooks::default_match(spec.match_constraints.as_mut());
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        let (path, spec) = (Path::new("spec"), self.spec.clone().unwrap_or_default());
        let policy = Policy {
            failure_policy: spec.failure_policy.as_deref(),
            param_kind: spec.param_kind.as_ref(),
            matches: spec.match_constraints.as_ref(),
            conditions: spec.match_conditions.as_deref().unwrap_or_default(),
            variables: spec.variables.as_deref().unwrap_or_default(),
        };
        let env = crate::expressions::with_changes(policies::policy(errors, &path, &policy, features));
        policies::mutating_operations(errors, &path.child("matchConstraints"), spec.match_constraints.as_ref());
        let mutations = spec.mutations.as_deref().unwrap_or_default();
        if mutations.is_empty() {
            errors.required(&path.child("mutations"), "mutations must contain at least one item");
        }
        for (index, mutation) in mutations.iter().enumerate() {
            policies::mutation(errors, &path.child("mutations").index(index), mutation, &env);
        }
        one_of(errors, &path.child("reinvocationPolicy"), spec.reinvocation_policy.as_deref(), &["IfNeeded", "Never"]);
    }

    all_is_spec!();

    fn columns() -> &'static [Column] {
        const { &[NAME, column("Mutations", "integer"), column("ParamKind", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let spec = self.spec.clone().unwrap_or_default();
        let kind = spec.param_kind.map_or_else(
            || crate::printing::UNSET.to_owned(),
            |kind| format!("{}/{}", kind.api_version.unwrap_or_default(), kind.kind.unwrap_or_default()),
        );
        vec![name(&self.metadata), json!(spec.mutations.map_or(0, |list| list.len())), json!(kind), age(&self.metadata, now)]
    }
}
