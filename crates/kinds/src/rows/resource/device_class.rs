//! DeviceClass.

use api::features::Features;
use api::resource::v1::DeviceClass;
use api::{FieldErrors, Path};
use serde_json::Value;

use super::parts;
use crate::kind::{Column, Kind, KindInfo, Scope};
use crate::printing::{AGE, NAME, age, name};
use crate::rows::hooks::all_is_spec;
use crate::validation::resources;

impl Kind for DeviceClass {
    const INFO: KindInfo = KindInfo {
        singular: "deviceclass",
        scope: Scope::Cluster,
        schema: "io.k8s.api.resource.v1.DeviceClass",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        self.spec.get_or_insert_default();
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        let (path, Some(spec)) = (Path::new("spec"), &self.spec) else { return };
        parts::selectors(errors, &path.child("selectors"), spec.selectors.as_deref(), features);
        let configurations = spec.config.as_deref().unwrap_or_default();
        parts::list(errors, &path.child("config"), configurations, parts::MAX_CONFIGURATIONS, |errors, path, configuration| {
            parts::configuration(errors, path, configuration.opaque.as_ref());
        });
        if let Some(name) = spec.extended_resource_name.as_ref().filter(|name| !resources::is_extended(name)) {
            errors.invalid(&path.child("extendedResourceName"), name, "must be a valid extended resource name");
        }
    }

    all_is_spec!();

    fn columns() -> &'static [Column] {
        const { &[NAME, AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        vec![name(&self.metadata), age(&self.metadata, now)]
    }
}
