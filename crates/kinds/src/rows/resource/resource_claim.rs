//! ResourceClaim.

use api::resource::v1::ResourceClaim;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use super::{claim_status, devices};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{AGE, NAME, age, column, name};
use crate::rows::hooks::spec_and_status;
use crate::validation::immutable;

impl Kind for ResourceClaim {
    const INFO: KindInfo = KindInfo {
        singular: "resourceclaim",
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.resource.v1.ResourceClaim",
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self) {
        devices::default_spec(&mut self.spec);
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors) {
        devices::spec(errors, &Path::new("spec"), &self.spec);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        // Earlier versions stored it with fewer defaults.
        let mut old = old.spec.clone();
        devices::default_spec(&mut old);
        immutable(errors, &Path::new("spec"), &self.spec, &old);
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors) {
        claim_status::changed(errors, self, old);
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("State", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let status = self.status.clone().unwrap_or_default();
        let mut words = Vec::new();
        if self.metadata.deletion_timestamp.is_some() {
            words.push("deleted");
        }
        if status.allocation.is_some() {
            words.push("allocated");
        } else if self.metadata.deletion_timestamp.is_none() {
            words.push("pending");
        }
        if status.reserved_for.is_some_and(|list| !list.is_empty()) {
            words.push("reserved");
        }
        let state = words.join(",");
        vec![name(&self.metadata), json!(state), age(&self.metadata, now)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_that_was_stored_with_fewer_defaults_can_be_updated() {
        let exactly = serde_json::json!({"deviceClassName": "a", "tolerations": [{"key": "a", "value": "b"}]});
        let spec = serde_json::json!({"devices": {"requests": [{"name": "a", "exactly": exactly}]}});
        let old = ResourceClaim { spec: serde_json::from_value(spec).unwrap(), ..ResourceClaim::default() };
        let (mut new, mut errors) = (old.clone(), FieldErrors::default());
        new.default_fields();
        new.validate_update(&old, &mut errors);
        assert!(new.spec != old.spec && errors.is_empty(), "{errors:?}");
    }
}
