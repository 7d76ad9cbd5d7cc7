//! ResourceClaimTemplate.

use api::features::Features;
use api::resource::v1::ResourceClaimTemplate;
use api::{FieldErrors, Path};
use serde_json::Value;

use super::devices;
use crate::kind::{Column, Kind, KindInfo};
use crate::printing::{AGE, NAME, age, name};
use crate::validation::{immutable, metadata};

impl Kind for ResourceClaimTemplate {
    const INFO: KindInfo =
        KindInfo { singular: "resourceclaimtemplate", schema: "io.k8s.api.resource.v1.ResourceClaimTemplate", ..KindInfo::of::<Self>() };

    fn default_fields(&mut self, _: &Features) {
        devices::default_spec(self.spec.get_or_insert_default().spec.get_or_insert_default());
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        let (path, Some(template)) = (Path::new("spec"), &self.spec) else { return };
        metadata::of_claim_template(errors, &path.child("metadata"), template.metadata.as_ref());
        if let Some(spec) = &template.spec {
            devices::spec(errors, &path.child("spec"), spec, features);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        // Earlier versions stored it with fewer defaults.
        let mut old = old.spec.clone();
        devices::default_spec(old.get_or_insert_default().spec.get_or_insert_default());
        immutable(errors, &Path::new("spec"), &self.spec, &old);
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        vec![name(&self.metadata), age(&self.metadata, now)]
    }
}
