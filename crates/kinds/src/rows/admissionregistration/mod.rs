//! The group admissionregistration.k8s.io.

mod mutating_admission_policy;
mod mutating_admission_policy_binding;
mod mutating_webhook_configuration;
mod policies;
mod rules;
mod validating_admission_policy;
mod validating_admission_policy_binding;
mod validating_webhook_configuration;
mod webhooks;

pub(super) use self::webhooks::{client as webhook_client, review_versions};
use crate::row::{Row, TypedRow};
use crate::row_version::version_row;

pub(super) static ROWS: &[&dyn Row] = &[
    &TypedRow::<api::admissionregistration::v1::MutatingAdmissionPolicy>::new(),
    &TypedRow::<api::admissionregistration::v1::MutatingAdmissionPolicyBinding>::new(),
    &TypedRow::<api::admissionregistration::v1::MutatingWebhookConfiguration>::new(),
    &TypedRow::<api::admissionregistration::v1::ValidatingAdmissionPolicy>::new(),
    &TypedRow::<api::admissionregistration::v1::ValidatingAdmissionPolicyBinding>::new(),
    &TypedRow::<api::admissionregistration::v1::ValidatingWebhookConfiguration>::new(),
    version_row!(
        api::admissionregistration::v1::MutatingAdmissionPolicy,
        "v1beta1",
        "io.k8s.api.admissionregistration.v1beta1.MutatingAdmissionPolicy"
    ),
    version_row!(
        api::admissionregistration::v1::MutatingAdmissionPolicyBinding,
        "v1beta1",
        "io.k8s.api.admissionregistration.v1beta1.MutatingAdmissionPolicyBinding"
    ),
    version_row!(
        api::admissionregistration::v1::MutatingAdmissionPolicy,
        "v1alpha1",
        "io.k8s.api.admissionregistration.v1alpha1.MutatingAdmissionPolicy"
    ),
    version_row!(
        api::admissionregistration::v1::MutatingAdmissionPolicyBinding,
        "v1alpha1",
        "io.k8s.api.admissionregistration.v1alpha1.MutatingAdmissionPolicyBinding"
    ),
];
