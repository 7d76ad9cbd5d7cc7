//! The group authorization.k8s.io.

mod local_subject_access_review;
mod selectors;
mod self_subject_access_review;
mod self_subject_rules_review;
mod subject_access_review;

use api::authorization::v1::{NonResourceAttributes, ResourceAttributes, SubjectAccessReviewSpec};
use api::meta::v1::ObjectMeta;
use api::{FieldErrors, Path};

use crate::row::{Row, TypedRow};
use crate::validation::{metadata, shown};

pub(super) static ROWS: &[&dyn Row] = &[
    &TypedRow::<api::authorization::v1::LocalSubjectAccessReview>::new(),
    &TypedRow::<api::authorization::v1::SelfSubjectAccessReview>::new(),
    &TypedRow::<api::authorization::v1::SelfSubjectRulesReview>::new(),
    &TypedRow::<api::authorization::v1::SubjectAccessReview>::new(),
];

/// A review of somebody's access names the one, and what he would do.
fn subject(errors: &mut FieldErrors, spec: &SubjectAccessReviewSpec) {
    attributes(errors, spec.resource_attributes.as_ref(), spec.non_resource_attributes.as_ref());
    let user = spec.user.as_deref().unwrap_or_default();
    if user.is_empty() && spec.groups.as_ref().is_none_or(Vec::is_empty) {
        errors.invalid(&Path::new("spec").child("user"), user, "at least one of user or group must be specified");
    }
}

/// A review asks about a resource or about a path, not both.
fn attributes(errors: &mut FieldErrors, resource: Option<&ResourceAttributes>, path: Option<&NonResourceAttributes>) {
    let at = Path::new("spec").child("resourceAttributes");
    match (resource, path) {
        (Some(_), Some(path)) => {
            let detail = "cannot be specified in combination with resourceAttributes";
            errors.invalid(&Path::new("spec").child("nonResourceAttributes"), &shown(path), detail);
        }
        (None, None) => {
            let detail = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
            errors.invalid(&at, &serde_json::Value::Null, detail);
        }
        _ => {}
    }
    if let Some(resource) = resource {
        selectors::field(errors, &at.child("fieldSelector"), resource.field_selector.as_ref());
        selectors::label(errors, &at.child("labelSelector"), resource.label_selector.as_ref());
    }
}

/// A question has no name. What `kubectl` and the server themselves write of managers does not count.
fn no_metadata(errors: &mut FieldErrors, meta: &ObjectMeta, detail: &str) {
    if metadata::given_fields(meta).iter().any(|field| field != "managedFields") {
        errors.invalid(&Path::new("metadata"), &shown(meta), detail);
    }
}
