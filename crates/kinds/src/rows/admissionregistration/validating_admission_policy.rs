//! ValidatingAdmissionPolicy.

use api::admissionregistration::v1::{AuditAnnotation, ValidatingAdmissionPolicy, Validation};
use api::features::Features;
use api::{FieldErrors, Path, names};
use cel::{Env, Type};
use serde_json::{Value, json};

use super::policies::{self, Policy};
use super::webhooks;
use crate::defaults::set;
use crate::expressions;
use crate::kind::{Column, Kind, KindInfo, Scope, Subresource};
use crate::printing::{AGE, NAME, age, column, name};
use crate::rows::hooks::spec_and_status;
use crate::validation::{conditions, each, one_of_present, required, shown};

impl Kind for ValidatingAdmissionPolicy {
    const INFO: KindInfo = KindInfo {
        singular: "validatingadmissionpolicy",
        categories: &["api-extensions"],
        scope: Scope::Cluster,
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.admissionregistration.v1.ValidatingAdmissionPolicy",
        has_generation: true,
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        let spec = self.spec.get_or_insert_default();
        set(&mut spec.failure_policy, "Fail".to_owned());
        webhooks::default_match(spec.match_constraints.as_mut());
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        let (path, spec) = (Path::new("spec"), self.spec.clone().unwrap_or_default());
        let policy = Policy {
            failure_policy: spec.failure_policy.as_deref(),
            param_kind: spec.param_kind.as_ref(),
            matches: spec.match_constraints.as_ref(),
            conditions: spec.match_conditions.as_deref().unwrap_or_default(),
            variables: spec.variables.as_deref().unwrap_or_default(),
        };
        let env = policies::policy(errors, &path, &policy, features);
        let (validations, notes) = (spec.validations.as_deref().unwrap_or_default(), spec.audit_annotations.as_deref().unwrap_or_default());
        if validations.is_empty() && notes.is_empty() {
            for field in ["validations", "auditAnnotations"] {
                errors.required(&path.child(field), "validations or auditAnnotations must contain at least one item");
            }
        }
        for (index, validation) in validations.iter().enumerate() {
            self::validation(errors, &path.child("validations").index(index), validation, &env);
        }
        audit_annotations(errors, &path.child("auditAnnotations"), notes, self.metadata.name.as_deref().unwrap_or_default(), &env);
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors, _: &Features) {
        let Some(status) = &self.status else { return };
        for (index, warning) in status.type_checking.iter().flat_map(|checking| checking.expression_warnings.iter().flatten()).enumerate() {
            let path = Path::new("status.typeChecking.expressionWarnings").index(index);
            required(errors, &path.child("warning"), &warning.warning, "");
            required(errors, &path.child("fieldRef"), warning.field_ref.trim(), "");
        }
        conditions::conditions(errors, &Path::new("status.conditions"), status.conditions.as_deref().unwrap_or_default());
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("Validations", "integer"), column("ParamKind", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let spec = self.spec.clone().unwrap_or_default();
        let kind = spec.param_kind.map_or_else(
            || crate::printing::UNSET.to_owned(),
            |kind| format!("{}/{}", kind.api_version.unwrap_or_default(), kind.kind.unwrap_or_default()),
        );
        vec![name(&self.metadata), json!(spec.validations.map_or(0, |list| list.len())), json!(kind), age(&self.metadata, now)]
    }
}

fn validation(errors: &mut FieldErrors, path: &Path, validation: &Validation, env: &Env) {
    required(errors, &path.child("expression"), validation.expression.trim(), "expression is not specified");
    expressions::check(errors, &path.child("expression"), env, &validation.expression, &[Type::Bool]);
    let message = validation.message_expression.as_deref().unwrap_or_default();
    expressions::check(errors, &path.child("messageExpression"), env, message, &[Type::String]);
    for (field, text, detail) in [
        ("messageExpression", &validation.message_expression, "must be non-empty if specified"),
        ("message", &validation.message, "message must be non-empty if specified"),
    ] {
        if let Some(text) = text.as_ref().filter(|text| !text.is_empty() && text.trim().is_empty()) {
            errors.invalid(&path.child(field), text, detail);
        }
    }
    if let Some(message) = validation.message.as_ref().filter(|message| message.trim().contains(['\n', '\r'])) {
        errors.invalid(&path.child("message"), message, "message must not contain line breaks");
    }
    one_of_present(errors, &path.child("reason"), validation.reason.as_deref(), &["Forbidden", "Invalid", "RequestEntityTooLarge"]);
}

fn audit_annotations(errors: &mut FieldErrors, path: &Path, list: &[AuditAnnotation], policy: &str, env: &Env) {
    if list.len() > 20 {
        errors.invalid(path, &shown(&list), "must not have more than 20 auditAnnotations");
    }
    for (index, note) in list.iter().enumerate() {
        let path = path.index(index);
        let key = format!("{policy}/{}", note.key);
        each(errors, &path.child("key"), &key, names::qualified_name(&key));
        if list[..index].iter().any(|other| other.key == note.key) {
            errors.duplicate(&path.child("key"), &note.key);
        }
        let expression = note.value_expression.trim();
        required(errors, &path.child("valueExpression"), expression, "valueExpression is not specified");
        expressions::check(errors, &path.child("valueExpression"), env, &note.value_expression, &[Type::String, Type::Null]);
        if expression.len() > 5 * 1024 {
            errors.required(&path.child("valueExpression"), "must not exceed 5120 bytes in length");
        }
    }
}
