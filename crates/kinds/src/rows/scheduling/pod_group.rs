//! PodGroup and CompositePodGroup.

use api::features::{Features, Gate};
use api::scheduling::v1alpha3::{CompositeDisruptionMode, CompositePodGroup};
use api::scheduling::v1beta1::{DisruptionMode, PodGroup};
use api::{FieldErrors, Path, names};
use codec::Codec;
use serde_json::{Value, json};

use super::group_rules;
use crate::changes::WORKLOAD_V1BETA1;
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{AGE, NAME, NONE, age, column, name};
use crate::rows::hooks::spec_and_status;
use crate::validation::conditions::conditions;
use crate::validation::optional_text;

impl Kind for PodGroup {
    const INFO: KindInfo = KindInfo {
        singular: "podgroup",
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.scheduling.v1beta1.PodGroup",
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, features: &Features) {
        self.status.get_or_insert_default();
        if features.has(Gate::WorkloadAwarePreemption) {
            self.spec.disruption_mode.get_or_insert_with(|| DisruptionMode { single: Some(json!({}).into()), all: None });
        }
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        group_rules::group(errors, &Path::new("spec"), &self.spec.encode_value(), features);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, features: &Features) {
        // It may have been stored without the default.
        let mut old = old.clone();
        old.default_fields(features);
        group_rules::update(
            errors,
            &Path::new("spec"),
            &self.spec.encode_value(),
            &old.spec.encode_value(),
            features.includes(WORKLOAD_V1BETA1),
        );
    }

    fn validate_status_update(&self, _: &Self, errors: &mut FieldErrors, _: &Features) {
        let (Some(status), path) = (&self.status, Path::new("status")) else { return };
        conditions(errors, &path.child("conditions"), status.conditions.as_deref().unwrap_or_default());
        for (index, claim) in status.resource_claim_statuses.iter().flatten().enumerate() {
            let path = path.child("resourceClaimStatuses").index(index);
            if !self.spec.resource_claims.iter().flatten().any(|declared| declared.name == claim.name) {
                errors.invalid(&path.child("name"), &claim.name, "must match the name of an entry in `spec.resourceClaims`");
            }
            optional_text(errors, &path.child("resourceClaimName"), claim.resource_claim_name.as_deref(), names::dns_subdomain);
        }
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("Policy", "string"), column("Workload", "string"), column("Status", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let find = |name: &str| self.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == name);
        let status = match (find("DisruptionTarget"), find("PodGroupInitiallyScheduled").or_else(|| find("PodGroupScheduled"))) {
            (Some(disruption), _) => &disruption.reason,
            (_, Some(scheduled)) if scheduled.status == "True" => "Scheduled",
            (_, Some(_)) => "Unschedulable",
            _ => "Pending",
        };
        let workload = self.spec.workload_ref.as_ref().map_or(NONE, |workload| &workload.workload_name);
        vec![
            name(&self.metadata),
            policy(self.spec.scheduling_policy.gang.is_some()),
            json!(workload),
            json!(status),
            age(&self.metadata, now),
        ]
    }
}

impl Kind for CompositePodGroup {
    const INFO: KindInfo = KindInfo {
        singular: "compositepodgroup",
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.scheduling.v1alpha3.CompositePodGroup",
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        self.status.get_or_insert_default();
        self.spec.disruption_mode.get_or_insert_with(|| CompositeDisruptionMode { single: Some(json!({}).into()), all: None });
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        group_rules::group(errors, &Path::new("spec"), &self.spec.encode_value(), features);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        group_rules::update(errors, &Path::new("spec"), &self.spec.encode_value(), &old.spec.encode_value(), false);
    }

    fn validate_status_update(&self, _: &Self, errors: &mut FieldErrors, _: &Features) {
        let all = self.status.as_ref().and_then(|status| status.conditions.as_deref());
        conditions(errors, &Path::new("status").child("conditions"), all.unwrap_or_default());
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("Policy", "string"), column("Workload", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let spec = &self.spec;
        vec![
            name(&self.metadata),
            policy(spec.scheduling_policy.gang.is_some()),
            json!(spec.workload_ref.workload_name),
            age(&self.metadata, now),
        ]
    }
}

fn policy(is_gang: bool) -> Value {
    json!(if is_gang { "Gang" } else { "Basic" })
}
