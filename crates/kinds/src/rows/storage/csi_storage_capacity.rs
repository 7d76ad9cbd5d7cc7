//! CSIStorageCapacity.

use api::features::Features;
use api::storage::v1::CSIStorageCapacity;
use api::{FieldErrors, Path, names};

use crate::kind::{Kind, KindInfo};
use crate::validation::{each, immutable, resources, selectors};
use crate::warnings::labels;

impl Kind for CSIStorageCapacity {
    const INFO: KindInfo = KindInfo {
        singular: "csistoragecapacity",
        schema: "io.k8s.api.storage.v1.CSIStorageCapacity",
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        for amount in [&mut self.capacity, &mut self.maximum_volume_size].into_iter().flatten() {
            api::quantity::canonicalize(amount);
        }
    }

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        selectors::label_selector(errors, &Path::new("nodeTopology"), self.node_topology.as_ref());
        each(errors, &Path::new("storageClassName"), &self.storage_class_name, names::dns_subdomain(&self.storage_class_name));
        if let Some(amount) = &self.capacity {
            resources::amount(errors, &Path::new("capacity"), "", amount);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        immutable(errors, &Path::new("nodeTopology"), &self.node_topology, &old.node_topology);
        immutable(errors, &Path::new("storageClassName"), &self.storage_class_name, &old.storage_class_name);
    }

    fn warnings(&self, _old: Option<&Self>, _: &Features) -> Vec<String> {
        let path = Path::new("nodeTopology");
        let Some(selector) = &self.node_topology else { return Vec::new() };
        let expressions = selector.match_expressions.iter().flatten().enumerate().filter_map(|(index, expression)| {
            let path = path.child("matchExpressions").index(index).child("key");
            Some(format!("{path}: {} is {}", expression.key, labels::of_node(&expression.key)?))
        });
        let keys = selector.match_labels.iter().flat_map(|labels| labels.keys());
        let keys = keys.filter_map(|key| Some(format!("{}: {}", path.child("matchLabels").child(key), labels::of_node(key)?)));
        expressions.chain(keys).collect()
    }
}
