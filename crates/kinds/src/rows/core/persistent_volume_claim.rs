//! PersistentVolumeClaim: the row; its spec is also that of ephemeral volumes and StatefulSets.

use api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeClaimStatus, TypedLocalObjectReference, TypedObjectReference,
};
use api::features::Features;
use api::meta::v1::ObjectMeta;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use crate::defaults::{resource_list, set_text};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{AGE, NAME, UNSET, age, column, name, wide};
use crate::validation::claims;
use crate::warnings;

impl Kind for PersistentVolumeClaim {
    const INFO: KindInfo = KindInfo {
        singular: "persistentvolumeclaim",
        short_names: &["pvc"],
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.core.v1.PersistentVolumeClaim",
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        default_spec(self.spec.get_or_insert_default());
        let status = self.status.get_or_insert_default();
        set_text(&mut status.phase, "Pending");
        resource_list(&mut status.capacity);
        resource_list(&mut status.allocated_resources);
    }

    fn prepare_create(&mut self, _: &Features) {
        self.status = Some(PersistentVolumeClaimStatus { phase: Some("Pending".into()), ..Default::default() });
        drop_unknown_source(self);
        fill_sources(self);
    }

    fn prepare_update(&mut self, old: &Self, _: &Features) {
        self.status = old.status.clone();
        if old.spec.as_ref().is_none_or(|old| old.data_source.is_none() && old.data_source_ref.is_none()) {
            drop_unknown_source(self);
        }
        fill_sources(self);
    }

    fn prepare_status_update(&mut self, old: &Self, _: &Features) {
        self.spec = old.spec.clone();
    }

    fn spec_changed(&self, old: &Self) -> bool {
        self.spec != old.spec
    }

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        claims::claim_spec(errors, &Path::new("spec"), self.spec.as_ref().unwrap_or(&PersistentVolumeClaimSpec::default()));
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, features: &Features) {
        // Earlier releases stored only the source that was sent.
        let mut old = old.clone();
        fill_sources(&mut old);
        claims::claim_update(errors, self, &old, features);
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors, _: &Features) {
        self.status.iter().for_each(|status| claims::claim_status(errors, status));
    }

    fn warnings(&self, _old: Option<&Self>, _: &Features) -> Vec<String> {
        warnings::storage::claim(self)
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                column("Status", "string"),
                column("Volume", "string"),
                column("Capacity", "string"),
                column("Access Modes", "string"),
                column("StorageClass", "string"),
                column("VolumeAttributesClass", "string"),
                AGE,
                wide("VolumeMode", "string"),
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let (spec, status) = (self.spec.clone().unwrap_or_default(), self.status.clone().unwrap_or_default());
        let phase = if self.metadata.deletion_timestamp.is_some() { "Terminating".into() } else { status.phase.unwrap_or_default() };
        let volume = spec.volume_name.unwrap_or_default();
        let capacity = status.capacity.as_ref().and_then(|capacity| capacity.get("storage")).map(|amount| amount.0.clone());
        let bound = !volume.is_empty();
        vec![
            name(&self.metadata),
            json!(phase),
            json!(volume),
            json!(if bound { capacity.as_deref().unwrap_or("0") } else { "" }),
            json!(if bound { access_modes(status.access_modes.as_deref()) } else { String::new() }),
            class_cell(&self.metadata, spec.storage_class_name),
            json!(spec.volume_attributes_class_name.unwrap_or_else(|| UNSET.into())),
            age(&self.metadata, now),
            json!(spec.volume_mode.unwrap_or_else(|| UNSET.into())),
        ]
    }
}

/// Defaults of a claim's spec, wherever it stands.
pub fn default_spec(spec: &mut PersistentVolumeClaimSpec) {
    set_text(&mut spec.volume_mode, "Filesystem");
    let resources = spec.resources.get_or_insert_default();
    resource_list(&mut resources.limits);
    resource_list(&mut resources.requests);
}

/// By itself the older field names only a claim or a snapshot; anything else has always been left out (EnforceDataSourceBackwardsCompatibility).
fn drop_unknown_source(claim: &mut PersistentVolumeClaim) {
    let Some(spec) = claim.spec.as_mut().filter(|spec| spec.data_source_ref.is_none()) else { return };
    spec.data_source.take_if(|source| {
        let kind = (source.api_group.as_deref().unwrap_or_default(), source.kind.as_str());
        !matches!(kind, ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot"))
    });
}

/// Provisioners read one field and populators the other, so both name the source (pkg/api/persistentvolumeclaim: NormalizeDataSources).
fn fill_sources(claim: &mut PersistentVolumeClaim) {
    let Some(spec) = claim.spec.as_mut().filter(|spec| spec.data_source.is_some() != spec.data_source_ref.is_some()) else { return };
    // The copy of a stored fault would count as a new one, and bar every update.
    let mut errors = FieldErrors::default();
    claims::claim_spec(&mut errors, &Path::default(), spec);
    if !errors.is_empty() {
        return;
    }
    if let Some(TypedLocalObjectReference { api_group, kind, name }) = spec.data_source.clone() {
        spec.data_source_ref = Some(TypedObjectReference { api_group, kind, name, namespace: None });
    } else if let Some(TypedObjectReference { api_group, kind, name, namespace }) = spec.data_source_ref.clone() {
        // `dataSource` cannot name another namespace.
        spec.data_source =
            namespace.is_none_or(|namespace| namespace.is_empty()).then_some(TypedLocalObjectReference { api_group, kind, name });
    }
}

/// The annotation that came before the field still goes first.
pub fn class_cell(meta: &ObjectMeta, field: Option<String>) -> Value {
    json!(meta.annotations.as_ref().and_then(|all| all.get(claims::OLD_CLASS).cloned()).or(field).unwrap_or_default())
}

/// `RWO,ROX`, in a fixed order.
pub fn access_modes(modes: Option<&[String]>) -> String {
    let has = |mode: &str| modes.into_iter().flatten().any(|m| m == mode);
    let short = [("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")];
    short.iter().filter(|(mode, _)| has(mode)).map(|(_, short)| *short).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_are_filled_from_each_other() {
        let check = |field: &str, source: &Value, other: &str, expected: &Value| {
            let mut spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
            spec[field] = source.clone();
            let mut claim: PersistentVolumeClaim = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
            claim.default_fields(&Features::default());
            claim.prepare_create(&Features::default());
            assert_eq!(&json!(claim.spec)[other], expected, "{field}: {source}");
        };
        let mut source = json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "a"});
        check("dataSource", &source, "dataSourceRef", &source);
        check("dataSourceRef", &source, "dataSource", &source);
        source["namespace"] = json!("other");
        check("dataSourceRef", &source, "dataSource", &Value::Null);
    }
}
