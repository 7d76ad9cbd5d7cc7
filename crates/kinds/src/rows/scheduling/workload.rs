//! Workload.

use std::collections::BTreeSet;

use api::features::Features;
use api::scheduling::v1beta1::Workload;
use api::{FieldErrors, Path, names};
use codec::Codec;
use serde_json::Value;

use super::group_rules::{self, TEMPLATES, items, text};
use crate::changes::WORKLOAD_V1BETA1;
use crate::kind::{Column, Kind, KindInfo};
use crate::printing::{AGE, NAME, age, name};
use crate::rows::hooks::all_is_spec;
use crate::validation::{optional_text, required_text};

const MAX_TEMPLATES: usize = 8;
const MAX_DEPTH: usize = 4;

impl Kind for Workload {
    const INFO: KindInfo =
        KindInfo { singular: "workload", schema: "io.k8s.api.scheduling.v1beta1.Workload", has_generation: true, ..KindInfo::of::<Self>() };

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        let (path, spec, mut all) = (Path::new("spec"), self.spec.encode_value(), Vec::new());
        if let Some(controller) = &self.spec.controller_ref {
            let path = path.child("controllerRef");
            optional_text(errors, &path.child("apiGroup"), controller.api_group.as_deref(), names::dns_subdomain);
            required_text(errors, &path.child("kind"), &controller.kind, names::path_segment);
            required_text(errors, &path.child("name"), &controller.name, names::path_segment);
        }
        collect_templates(errors, &path, &spec, 1, &mut all);
        all.iter().for_each(|(path, template)| group_rules::group(errors, path, template, features));
        if features.includes(WORKLOAD_V1BETA1) {
            group_rules::union(errors, &path, &spec, TEMPLATES);
            let priorities = all.iter().map(|(_, template)| (template["priority"].as_i64(), text(&template["priorityClassName"])));
            if priorities.collect::<BTreeSet<_>>().len() > 1 {
                errors.invalid(&path, &Value::Null, "detected multiple priority configurations");
            }
        } else if items(&spec["podGroupTemplates"]).is_empty() {
            errors.required(&path.child("podGroupTemplates"), "");
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, features: &Features) {
        let (mut old, is_beta) = (old.spec.clone(), features.includes(WORKLOAD_V1BETA1));
        if !is_beta && old.controller_ref.is_none() {
            old.controller_ref.clone_from(&self.spec.controller_ref);
        }
        group_rules::update(errors, &Path::new("spec"), &self.spec.encode_value(), &old.encode_value(), is_beta);
    }

    all_is_spec!();

    fn columns() -> &'static [Column] {
        &[NAME, AGE]
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        vec![name(&self.metadata), age(&self.metadata, now)]
    }
}

/// Checks the shape of the hierarchy below `parent`, and adds its templates to `all`.
fn collect_templates<'v>(errors: &mut FieldErrors, path: &Path, parent: &'v Value, depth: usize, all: &mut Vec<(Path, &'v Value)>) {
    let [leaves, composites] = TEMPLATES.map(|name| group_rules::named_list(errors, &path.child(name), &parent[name], MAX_TEMPLATES));
    for list in [&leaves, &composites] {
        for (path, template) in list.iter().filter(|(_, template)| all.iter().any(|(_, other)| other["name"] == template["name"])) {
            errors.duplicate(&path.child("name"), &template["name"]);
        }
        all.extend_from_slice(list);
    }
    for (path, template) in composites {
        if depth == MAX_DEPTH {
            errors.invalid(&path, &template["name"], &format!("maximum template hierarchy depth is {MAX_DEPTH}"));
        } else if TEMPLATES.iter().all(|name| items(&template[name]).is_empty()) {
            errors.invalid(&path, &template["name"], "must have at least one child PodGroupTemplate or CompositePodGroupTemplate");
        } else {
            collect_templates(errors, &path, template, depth + 1, all);
        }
    }
}
