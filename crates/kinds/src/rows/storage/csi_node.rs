//! CSINode.

use api::features::{Features, Gate};
use api::storage::v1::{CSINode, CSINodeDriver};
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use crate::kind::{Column, Kind, KindInfo, Scope, Subresource};
use crate::printing::{AGE, NAME, age, column, name};
use crate::rows::hooks::spec_and_status;
use crate::validation::{each, immutable, not_negative_opt, required, volume_sources};

const MAX_NODE_ID: usize = 256;

impl Kind for CSINode {
    const INFO: KindInfo = KindInfo {
        singular: "csinode",
        scope: Scope::Cluster,
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.storage.v1.CSINode",
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    spec_and_status!();

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors, _: &Features) {
        self.status.iter().for_each(|status| crate::validation::health::of_node(errors, status));
    }

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let drivers = &self.spec.drivers;
        for (index, driver) in drivers.iter().enumerate() {
            let path = Path::new("spec").child("drivers").index(index);
            volume_sources::driver_name(errors, &path.child("name"), &driver.name);
            required(errors, &path.child("nodeID"), &driver.node_id, "");
            if driver.node_id.len() > MAX_NODE_ID {
                errors.invalid(&path.child("nodeID"), &driver.node_id, &format!("must be {MAX_NODE_ID} characters or less"));
            }
            let count = driver.allocatable.as_ref().and_then(|allocatable| allocatable.count);
            not_negative_opt(errors, &path.child("allocatable").child("count"), count);
            if drivers.iter().take(index).any(|other| other.name == driver.name) {
                errors.duplicate(&path.child("name"), &driver.name);
            }
            let keys = driver.topology_keys.as_deref().unwrap_or_default();
            for (index, key) in keys.iter().enumerate() {
                required(errors, &path, key, "");
                if keys.iter().take(index).any(|other| other == key) {
                    errors.duplicate(&path, key);
                }
                each(errors, &path, key, names::qualified_name(key));
            }
        }
    }

    /// A driver may say anew how many volumes it takes, and nothing else.
    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, features: &Features) {
        let fixed = |driver: &CSINodeDriver| CSINodeDriver {
            allocatable: driver.allocatable.clone().filter(|_| !features.has(Gate::MutableCSINodeAllocatableCount)),
            topology_keys: driver.topology_keys.clone().filter(|keys| !keys.is_empty()),
            ..driver.clone()
        };
        for driver in &self.spec.drivers {
            if let Some(known) = old.spec.drivers.iter().find(|known| known.name == driver.name) {
                immutable(errors, &Path::new("spec").child("drivers"), &fixed(driver), &fixed(known));
            }
        }
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("Drivers", "integer"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        vec![name(&self.metadata), json!(self.spec.drivers.len()), age(&self.metadata, now)]
    }
}
