//! Lease.

use api::coordination::v1::Lease;
use api::features::Features;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use crate::kind::{Column, Kind, KindInfo};
use crate::printing::{AGE, NAME, age, column, name};
use crate::validation::{POSITIVE, each, not_negative_opt, one_of_present};

impl Kind for Lease {
    const INFO: KindInfo = KindInfo {
        singular: "lease",
        schema: "io.k8s.api.coordination.v1.Lease",
        create_on_update: true,
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        self.spec.get_or_insert_default();
    }

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let (path, spec) = (Path::new("spec"), self.spec.clone().unwrap_or_default());
        if let Some(seconds) = spec.lease_duration_seconds.filter(|seconds| *seconds <= 0) {
            errors.invalid(&path.child("leaseDurationSeconds"), seconds, POSITIVE);
        }
        not_negative_opt(errors, &path.child("leaseTransitions"), spec.lease_transitions);
        match spec.strategy.as_deref() {
            Some(name) if name.contains('/') => each(errors, &path.child("strategy.strategy"), name, api::names::qualified_name(name)),
            Some(name) => one_of_present(errors, &path.child("strategy.strategy"), Some(name), &["OldestEmulationVersion"]),
            None if spec.preferred_holder.is_some_and(|holder| !holder.is_empty()) => {
                errors.forbidden(&path.child("preferredHolder"), "may only be specified if `strategy` is defined")
            }
            None => {}
        }
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("Holder", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let holder = self.spec.as_ref().and_then(|spec| spec.holder_identity.clone()).unwrap_or_default();
        vec![name(&self.metadata), json!(holder), age(&self.metadata, now)]
    }
}
