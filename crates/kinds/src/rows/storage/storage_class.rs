//! StorageClass.

use std::collections::{BTreeMap, BTreeSet};

use api::core::v1::TopologySelectorTerm;
use api::features::Features;
use api::storage::v1::StorageClass;
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use crate::defaults::set_text;
use crate::kind::{Column, Kind, KindInfo, Scope};
use crate::printing::{AGE, NAME, age, class_name, column};
use crate::validation::{each, immutable, one_of_present};
use crate::warnings::labels;

impl Kind for StorageClass {
    const INFO: KindInfo = KindInfo {
        singular: "storageclass",
        short_names: &["sc"],
        scope: Scope::Cluster,
        schema: "io.k8s.api.storage.v1.StorageClass",
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        set_text(&mut self.reclaim_policy, "Delete");
        set_text(&mut self.volume_binding_mode, "Immediate");
    }

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        super::provisioner(errors, &Path::new("provisioner"), &self.provisioner);
        super::parameters(errors, self.parameters.as_ref(), true);
        one_of_present(errors, &Path::new("reclaimPolicy"), self.reclaim_policy.as_deref(), &["Delete", "Retain"]);
        let modes = &["Immediate", "WaitForFirstConsumer"];
        one_of_present(errors, &Path::new("volumeBindingMode"), self.volume_binding_mode.as_deref(), modes);
        topologies(errors, self.allowed_topologies.as_deref().unwrap_or_default());
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        immutable(errors, &Path::new("parameters"), &self.parameters, &old.parameters);
        immutable(errors, &Path::new("provisioner"), &self.provisioner, &old.provisioner);
        immutable(errors, &Path::new("reclaimPolicy"), &self.reclaim_policy, &old.reclaim_policy);
        immutable(errors, &Path::new("volumeBindingMode"), &self.volume_binding_mode, &old.volume_binding_mode);
    }

    fn warnings(&self, _old: Option<&Self>, _: &Features) -> Vec<String> {
        let mut found = Vec::new();
        for (index, term) in self.allowed_topologies.iter().flatten().enumerate() {
            let path = Path::new("allowedTopologies").index(index).child("matchLabelExpressions");
            for (index, expression) in term.match_label_expressions.iter().flatten().enumerate() {
                let text = labels::of_node(&expression.key);
                found.extend(text.map(|text| format!("{}: {text}", path.index(index).child("key"))));
            }
        }
        found
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                column("Provisioner", "string"),
                column("ReclaimPolicy", "string"),
                column("VolumeBindingMode", "string"),
                column("AllowVolumeExpansion", "string"),
                AGE,
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        vec![
            class_name(&self.metadata, "storageclass.kubernetes.io/is-default-class"),
            json!(self.provisioner),
            json!(self.reclaim_policy),
            json!(self.volume_binding_mode),
            json!(self.allow_volume_expansion.unwrap_or(false)),
            age(&self.metadata, now),
        ]
    }
}

/// Where volumes may be made: no term twice, in a term no key twice, for a key no value twice.
fn topologies(errors: &mut FieldErrors, terms: &[TopologySelectorTerm]) {
    let mut seen: Vec<BTreeMap<&str, BTreeSet<&str>>> = Vec::new();
    for (index, term) in terms.iter().enumerate() {
        let path = Path::new("allowedTopologies").index(index).child("matchLabelExpressions");
        let mut values_of: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (index, expression) in term.match_label_expressions.iter().flatten().enumerate() {
            let path = path.index(index);
            let mut values = BTreeSet::new();
            if expression.values.is_empty() {
                errors.required(&path.child("values"), "");
            }
            for (index, value) in expression.values.iter().enumerate() {
                if !values.insert(value.as_str()) {
                    errors.duplicate(&path.child("values").index(index), value);
                }
            }
            each(errors, &path.child("key"), &expression.key, names::qualified_name(&expression.key));
            if values_of.insert(&expression.key, values).is_some() {
                errors.duplicate(&path.child("key"), &expression.key);
            }
        }
        if seen.contains(&values_of) {
            errors.duplicate(&path, "");
        }
        seen.push(values_of);
    }
}
