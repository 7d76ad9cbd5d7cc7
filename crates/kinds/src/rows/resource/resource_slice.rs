//! ResourceSlice.

use api::features::Features;
use api::resource::v1::ResourceSlice;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use super::slice_rules;
use crate::changes;
use crate::kind::{Column, Kind, KindInfo, Scope};
use crate::printing::{AGE, NAME, age, column, name};
use crate::rows::hooks::all_is_spec;
use crate::selecting::Selectable;
use crate::validation::immutable;

impl Kind for ResourceSlice {
    const INFO: KindInfo = KindInfo {
        singular: "resourceslice",
        scope: Scope::Cluster,
        schema: "io.k8s.api.resource.v1.ResourceSlice",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    const SELECTABLE: &[Selectable] =
        &[Selectable::text("spec.nodeName"), Selectable::text("spec.driver"), Selectable::text("spec.pool.name")];

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        slice_rules::spec(errors, &Path::new("spec"), &self.spec, features);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let path = Path::new("spec");
        immutable(errors, &path.child("driver"), &self.spec.driver, &old.spec.driver);
        immutable(errors, &path.child("pool").child("name"), &self.spec.pool.name, &old.spec.pool.name);
        immutable(errors, &path.child("nodeName"), &self.spec.node_name, &old.spec.node_name);
    }

    fn warnings(&self, _old: Option<&Self>, features: &Features) -> Vec<String> {
        let driver = &self.spec.driver;
        let warns = features.includes(changes::DRIVER_CASE_WARNING) && driver.contains(char::is_uppercase);
        Vec::from_iter(warns.then(|| format!("spec.driver: driver names should be lowercase; {driver:?} contains uppercase characters")))
    }

    all_is_spec!();

    fn columns() -> &'static [Column] {
        const { &[NAME, column("Node", "string"), column("Driver", "string"), column("Pool", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let node = self.spec.node_name.as_deref().unwrap_or_default();
        vec![name(&self.metadata), json!(node), json!(self.spec.driver), json!(self.spec.pool.name), age(&self.metadata, now)]
    }
}
