//! StorageVersionMigration.

use api::features::Features;
use api::meta::v1::Condition;
use api::storagemigration::v1beta1::StorageVersionMigration;
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use crate::kind::{Column, Kind, KindInfo, Scope, Subresource};
use crate::printing::{NAME, column, name};
use crate::rows::hooks::spec_and_status;
use crate::validation::{immutable, optional_text, required, shown};

impl Kind for StorageVersionMigration {
    const INFO: KindInfo = KindInfo {
        singular: "storageversionmigration",
        scope: Scope::Cluster,
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.storagemigration.v1beta1.StorageVersionMigration",
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        self.spec.get_or_insert_default();
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let (path, resource) = (Path::new("spec").child("resource"), self.spec.clone().unwrap_or_default().resource);
        required(errors, &path.child("resource"), &resource.resource, "resource is required to be set");
        optional_text(errors, &path.child("resource"), Some(&resource.resource), names::dns_1035_label);
        optional_text(errors, &path.child("group"), Some(&resource.group), names::dns_subdomain);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        immutable(errors, &Path::new("spec"), &self.spec, &old.spec);
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let path = Path::new("status");
        let [version, before] =
            [self, old].map(|one| one.status.as_ref().and_then(|status| status.resource_version.as_deref()).unwrap_or_default());
        if !before.is_empty() {
            immutable(errors, &path.child("resourceVersion"), &version, &before);
        } else if version.starts_with('0') || !version.bytes().all(|byte| byte.is_ascii_digit()) {
            errors.invalid(&path.child("resourceVersion"), version, &format!("resource version is not well formed: {version}"));
        }
        crate::validation::conditions::conditions(errors, &path.child("conditions"), conditions(self));
        let is = |migration: &Self, name: &str| conditions(migration).iter().any(|one| one.type_ == name && one.status == "True");
        for (is_broken, detail) in [
            (is(self, "Succeeded") && is(self, "Failed"), "Both success and failed conditions cannot be true at the same time"),
            (is(old, "Succeeded") && !is(self, "Succeeded"), "Success condition cannot be set to false once it is true"),
            (is(old, "Failed") && !is(self, "Failed"), "Failed condition cannot be set to false once it is true"),
        ] {
            if is_broken {
                errors.invalid(&path.child("conditions"), &shown(&conditions(self)), detail);
            }
        }
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("Resource", "string"), column("Status", "string")] }
    }

    fn cells(&self, _: jiff::Timestamp) -> Vec<Value> {
        let resource = self.spec.clone().unwrap_or_default().resource;
        let state =
            conditions(self).iter().rfind(|one| one.status == "True" && matches!(one.type_.as_str(), "Running" | "Failed" | "Succeeded"));
        let qualified = format!("{}.{}", resource.resource, resource.group);
        vec![name(&self.metadata), json!(qualified.trim_end_matches('.')), json!(state.map_or("Unknown", |state| &state.type_))]
    }
}

fn conditions(migration: &StorageVersionMigration) -> &[Condition] {
    migration.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default()
}
