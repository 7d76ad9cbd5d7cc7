//! ResourceClaim.

use api::features::Features;
use api::resource::v1::ResourceClaim;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use super::{claim_status, devices};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{AGE, NAME, age, column, name};

use crate::validation::immutable;

impl Kind for ResourceClaim {
    const INFO: KindInfo = KindInfo {
        singular: "resourceclaim",
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.resource.v1.ResourceClaim",
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        devices::default_spec(self.spec.get_or_insert_default());
        let allocation = self.status.get_or_insert_default().allocation.as_mut();
        for result in allocation.and_then(|allocation| allocation.devices.as_mut()?.results.as_mut()).into_iter().flatten() {
            devices::default_tolerations(&mut result.tolerations);
        }
    }

    fn prepare_create(&mut self, _: &Features) {
        self.status = Some(Default::default());
    }

    fn prepare_update(&mut self, old: &Self, _: &Features) {
        self.status.clone_from(&old.status);
    }

    fn prepare_status_update(&mut self, old: &Self, _: &Features) {
        self.spec.clone_from(&old.spec);
        if let (Some(status), Some(old)) = (&mut self.status, &old.status) {
            claim_status::drop_deallocated(status, old);
        }
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        if let Some(spec) = &self.spec {
            devices::spec(errors, &Path::new("spec"), spec, features);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        // Earlier versions stored it with fewer defaults.
        let mut old = old.spec.clone();
        devices::default_spec(old.get_or_insert_default());
        immutable(errors, &Path::new("spec"), &self.spec, &old);
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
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
        new.default_fields(&Features::default());
        new.validate_update(&old, &mut errors, &Features::default());
        assert!(new.spec != old.spec && errors.is_empty(), "{errors:?}");
    }
}
