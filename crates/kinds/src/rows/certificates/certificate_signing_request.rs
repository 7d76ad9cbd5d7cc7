//! CertificateSigningRequest.

use api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestCondition as Condition, CertificateSigningRequestStatus};
use api::features::Features;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use super::request_rules;
use crate::kind::{Column, Kind, KindInfo, NameRule, Scope, Subresource};
use crate::printing::{AGE, NAME, NONE, age, column, human_duration, name};
use crate::selecting::Selectable;
use crate::validation::immutable;

impl Kind for CertificateSigningRequest {
    const INFO: KindInfo = KindInfo {
        singular: "certificatesigningrequest",
        short_names: &["csr"],
        scope: Scope::Cluster,
        subresources: &[Subresource { name: "approval", kind: None, verbs: &["get", "patch", "update"] }, Subresource::STATUS],
        schema: "io.k8s.api.certificates.v1.CertificateSigningRequest",
        name_rule: NameRule::PathSegment,
        ..KindInfo::of::<Self>()
    };

    const SELECTABLE: &[Selectable] = &[Selectable::text("spec.signerName")];

    fn default_fields(&mut self, _: &Features) {
        self.status.get_or_insert_default();
    }

    /// The user's name and groups are filled in by the API server, which knows them.
    fn prepare_create(&mut self, _: &Features) {
        self.status = Some(CertificateSigningRequestStatus::default());
    }

    fn prepare_update(&mut self, old: &Self, _: &Features) {
        self.spec = old.spec.clone();
        self.status = old.status.clone();
    }

    /// Approvals come through their own subresource.
    fn prepare_status_update(&mut self, old: &Self, _: &Features) {
        self.spec = old.spec.clone();
        let conditions = |csr: &mut Self| csr.status.get_or_insert_default().conditions.take().unwrap_or_default();
        let kept = with_decisions_of(conditions(&mut old.clone()), conditions(self));
        self.status.get_or_insert_default().conditions = Some(kept).filter(|kept| !kept.is_empty());
    }

    fn prepare_part(&mut self, part: &str, old: &Self, _: &Features) {
        if part == "approval" {
            let sent = self.status.take().and_then(|status| status.conditions);
            self.spec = old.spec.clone();
            self.status = Some(CertificateSigningRequestStatus { conditions: sent, ..old.status.clone().unwrap_or_default() });
        }
    }

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        request_rules::spec(errors, &Path::new("spec"), &self.spec);
        request_rules::conditions(errors, conditions(self));
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        immutable(errors, &Path::new("spec"), &self.spec, &old.spec);
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        if conditions(self) != conditions(old) {
            request_rules::conditions(errors, conditions(self));
        }
        request_rules::removed(errors, conditions(self), conditions(old));
        for type_ in ["Approved", "Denied"] {
            let count = |csr| conditions(csr).iter().filter(|condition| condition.type_ == type_).count();
            if count(self) > count(old) {
                errors.forbidden(&Path::new("status.conditions"), &format!("updates may not add a condition of type {type_:?}"));
            }
        }
        let certificate = |csr: &Self| csr.status.as_ref().and_then(|status| status.certificate.clone()).unwrap_or_default().0;
        request_rules::certificate(errors, &certificate(self), &certificate(old));
    }

    fn validate_part(&self, part: &str, old: &Self, errors: &mut FieldErrors, _: &Features) {
        if part == "approval" {
            request_rules::removed(errors, conditions(self), conditions(old));
        }
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                AGE,
                column("SignerName", "string"),
                column("Requestor", "string"),
                column("RequestedDuration", "string"),
                column("Condition", "string"),
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let duration = self.spec.expiration_seconds.map_or_else(|| NONE.to_owned(), |seconds| human_duration(i64::from(seconds)));
        let signer = Some(self.spec.signer_name.as_str()).filter(|name| !name.is_empty()).unwrap_or(NONE);
        vec![
            name(&self.metadata),
            age(&self.metadata, now),
            json!(signer),
            json!(self.spec.username.as_deref().unwrap_or_default()),
            json!(duration),
            json!(state(self)),
        ]
    }
}

/// The sent conditions with the stored approvals and denials, which a status write can neither make nor take back. Each stays in its place.
fn with_decisions_of(stored: Vec<Condition>, sent: Vec<Condition>) -> Vec<Condition> {
    let mut decisions: Vec<Condition> = stored.into_iter().filter(|condition| is_decision(&condition.type_)).collect();
    let mut kept = Vec::with_capacity(sent.len());
    for condition in sent {
        if !is_decision(&condition.type_) {
            kept.push(condition);
        } else if let Some(at) = decisions.iter().position(|stored| stored.type_ == condition.type_) {
            kept.push(decisions.remove(at));
        } else {
            // Validation refuses it.
            kept.push(condition);
        }
    }
    kept
}

fn is_decision(type_: &str) -> bool {
    matches!(type_, "Approved" | "Denied")
}

fn conditions(csr: &CertificateSigningRequest) -> &[Condition] {
    csr.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default()
}

fn state(csr: &CertificateSigningRequest) -> String {
    let status = csr.status.clone().unwrap_or_default();
    let conditions = status.conditions.unwrap_or_default();
    let has = |type_: &str| conditions.iter().any(|condition| condition.type_ == type_);
    let mut words = vec![match () {
        () if has("Denied") => "Denied",
        () if has("Approved") => "Approved",
        () => "Pending",
    }];
    if has("Failed") {
        words.push("Failed");
    }
    if status.certificate.is_some_and(|certificate| !certificate.0.is_empty()) {
        words.push("Issued");
    }
    words.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_write_leaves_decisions_and_their_places() {
        let csr = |conditions: Value| -> CertificateSigningRequest {
            serde_json::from_value(
                json!({"metadata": {}, "spec": {"request": "", "signerName": "a.b/c"}, "status": {"conditions": conditions}}),
            )
            .unwrap()
        };
        let condition = |type_: &str, reason: &str| json!({"type": type_, "status": "True", "reason": reason});
        let old = csr(json!([condition("Approved", "a")]));
        let check = |sent: Value, expected: Value| {
            let mut new = csr(sent);
            new.prepare_status_update(&old, &Features::default());
            assert_eq!(new, csr(expected));
        };
        let (approved, failed) = (condition("Approved", "a"), condition("Failed", "f"));
        check(json!([approved, failed]), json!([approved, failed]));
        check(json!([failed, condition("Approved", "other")]), json!([failed, approved]));
    }
}
