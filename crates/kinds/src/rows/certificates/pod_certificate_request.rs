//! PodCertificateRequest.

use api::certificates::v1beta1::{PodCertificateRequest, PodCertificateRequestStatus};
use api::features::Features;
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use crate::defaults::set;
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{NAME, column, labels, name, wide};
use crate::rows::hooks::spec_and_status;
use crate::selecting::Selectable;
use crate::validation::conditions::conditions;
use crate::validation::projected::signer_name;
use crate::validation::{each, immutable, invalid_unseen};

const HOUR: i32 = 3600;
const MAX_UID_BYTES: usize = 128;
const OUTCOMES: &[&str] = &["Issued", "Denied", "Failed"];

impl Kind for PodCertificateRequest {
    const INFO: KindInfo = KindInfo {
        singular: "podcertificaterequest",
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.certificates.v1beta1.PodCertificateRequest",
        ..KindInfo::of::<Self>()
    };

    const SELECTABLE: &[Selectable] =
        &[Selectable::text("spec.signerName"), Selectable::text("spec.podName"), Selectable::text("spec.nodeName")];

    fn default_fields(&mut self, _: &Features) {
        set(&mut self.spec.max_expiration_seconds, 86_400);
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let (path, spec) = (Path::new("spec"), &self.spec);
        signer_name(errors, &path.child("signerName"), &spec.signer_name);
        for (field, name) in
            [("podName", &spec.pod_name), ("serviceAccountName", &spec.service_account_name), ("nodeName", &spec.node_name)]
        {
            each(errors, &path.child(field), name, names::dns_subdomain(name));
        }
        for (field, uid) in [("podUID", &spec.pod_uid), ("serviceAccountUID", &spec.service_account_uid), ("nodeUID", &spec.node_uid)] {
            if uid.is_empty() {
                errors.invalid(&path.child(field), uid, "must not be empty");
            } else if uid.len() > MAX_UID_BYTES {
                errors.too_long(&path.child(field), MAX_UID_BYTES);
            }
        }
        let annotations = path.child("unverifiedUserAnnotations");
        crate::validation::metadata::annotations(spec.unverified_user_annotations.as_ref(), &annotations, errors);
        for (key, _) in spec.unverified_user_annotations.iter().flatten().filter(|(key, _)| !key.contains('/')) {
            errors.invalid(&annotations, key, "must be a domain-prefixed key (such as \"acme.io/foo\")");
        }
        let domain = spec.signer_name.split('/').next().unwrap_or_default();
        let most = 24 * HOUR * if domain == "kubernetes.io" || domain.ends_with(".kubernetes.io") { 1 } else { 91 };
        let seconds = spec.max_expiration_seconds.unwrap_or(0);
        if !(HOUR..=most).contains(&seconds) {
            errors.invalid(&path.child("maxExpirationSeconds"), seconds, &format!("must be in the range [{HOUR}, {most}]"));
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        immutable(errors, &Path::new("spec"), &self.spec, &old.spec);
    }

    /// The API server checks the issued certificate, which needs a parser and a clock.
    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let (path, [status, before]) = (Path::new("status"), [self, old].map(|request| request.status.clone().unwrap_or_default()));
        let all = status.conditions.as_deref().unwrap_or_default();
        for (index, condition) in all.iter().enumerate() {
            let path = path.child("conditions").child(&format!("[{index}]"));
            if !OUTCOMES.contains(&condition.type_.as_str()) {
                errors.not_supported(&path.child("type"), &condition.type_, OUTCOMES);
            } else if index > 0 {
                errors.invalid(
                    &path.child("type"),
                    &condition.type_,
                    r#"There may be at most one condition with type "Issued", "Denied", or "Failed""#,
                );
            } else if condition.status != "True" {
                errors.not_supported(&path.child("status"), &condition.status, &["True"]);
            }
        }
        conditions(errors, &path.child("conditions"), all);
        let (expected, detail) = match (outcome(old), outcome(self)) {
            (Some(_), _) => (before, "immutable after PodCertificateRequest is issued, denied, or failed"),
            (None, None) => (before, r#"status is immutable unless transitioning to "Issued", "Denied", or "Failed""#),
            (None, Some("Issued")) => return,
            (None, Some(_)) => (
                PodCertificateRequestStatus { conditions: status.conditions.clone(), ..Default::default() },
                "non-condition status fields must be empty when denying or failing the PodCertificateRequest",
            ),
        };
        if errors.is_empty() && status != expected {
            invalid_unseen(errors, &path, detail);
        }
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                column("PodName", "string"),
                column("ServiceAccountName", "string"),
                column("NodeName", "string"),
                column("SignerName", "string"),
                column("State", "string"),
                wide("UnverifiedUserAnnotations", "string"),
            ]
        }
    }

    fn cells(&self, _: jiff::Timestamp) -> Vec<Value> {
        let spec = &self.spec;
        vec![
            name(&self.metadata),
            json!(spec.pod_name),
            json!(spec.service_account_name),
            json!(spec.node_name),
            json!(spec.signer_name),
            json!(outcome(self).unwrap_or("Pending")),
            json!(labels(spec.unverified_user_annotations.as_ref())),
        ]
    }
}

/// `Issued`, `Denied` or `Failed`.
pub fn outcome(request: &PodCertificateRequest) -> Option<&str> {
    let conditions = request.status.as_ref()?.conditions.as_ref()?.iter().filter(|condition| condition.status == "True");
    conditions.map(|condition| condition.type_.as_str()).find(|name| OUTCOMES.contains(name))
}
