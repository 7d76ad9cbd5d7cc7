//! PersistentVolume.

use api::FieldErrors;
use api::core::v1::{PersistentVolume, PersistentVolumeStatus};
use api::features::Features;
use serde_json::{Value, json};

use super::persistent_volume_claim::{access_modes, class_cell};
use crate::defaults::{set_text, volumes};
use crate::kind::{Column, Kind, KindInfo, Scope, Subresource};
use crate::printing::{AGE, NAME, UNSET, age, column, name, wide};
use crate::rows::hooks::spec_and_status;
use crate::validation::persistent_volumes;
use crate::warnings;

impl Kind for PersistentVolume {
    const INFO: KindInfo = KindInfo {
        singular: "persistentvolume",
        short_names: &["pv"],
        scope: Scope::Cluster,
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.core.v1.PersistentVolume",
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        let spec = self.spec.get_or_insert_default();
        set_text(&mut spec.persistent_volume_reclaim_policy, "Retain");
        set_text(&mut spec.volume_mode, "Filesystem");
        volumes::persistent(spec);
        set_text(&mut self.status.get_or_insert_default().phase, "Pending");
    }

    fn prepare_create(&mut self, _: &Features) {
        self.status = Some(PersistentVolumeStatus {
            phase: Some("Pending".into()),
            last_phase_transition_time: self.metadata.creation_timestamp.clone(),
            ..PersistentVolumeStatus::default()
        });
    }

    spec_and_status!(updates);

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        persistent_volumes::volume(errors, self);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, features: &Features) {
        persistent_volumes::update(errors, self, old, features);
    }

    fn warnings(&self, _old: Option<&Self>, _: &Features) -> Vec<String> {
        warnings::storage::volume(self)
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                column("Capacity", "string"),
                column("Access Modes", "string"),
                column("Reclaim Policy", "string"),
                column("Status", "string"),
                column("Claim", "string"),
                column("StorageClass", "string"),
                column("VolumeAttributesClass", "string"),
                column("Reason", "string"),
                AGE,
                wide("VolumeMode", "string"),
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let (spec, status) = (self.spec.clone().unwrap_or_default(), self.status.clone().unwrap_or_default());
        let claim = spec
            .claim_ref
            .map_or_else(String::new, |claim| format!("{}/{}", claim.namespace.unwrap_or_default(), claim.name.unwrap_or_default()));
        let capacity = spec.capacity.as_ref().and_then(|capacity| capacity.get("storage")).map(|amount| amount.0.clone());
        let dying = self.metadata.deletion_timestamp.is_some();
        vec![
            name(&self.metadata),
            json!(capacity.unwrap_or_else(|| "0".into())),
            json!(access_modes(spec.access_modes.as_deref())),
            json!(spec.persistent_volume_reclaim_policy.unwrap_or_default()),
            json!(if dying { "Terminating".to_owned() } else { status.phase.unwrap_or_default() }),
            json!(claim),
            class_cell(&self.metadata, spec.storage_class_name),
            json!(spec.volume_attributes_class_name.unwrap_or_else(|| UNSET.into())),
            json!(status.reason.unwrap_or_default()),
            age(&self.metadata, now),
            json!(spec.volume_mode.unwrap_or_else(|| UNSET.into())),
        ]
    }
}
