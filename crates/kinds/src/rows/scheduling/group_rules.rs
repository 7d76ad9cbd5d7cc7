//! The rules that pod groups, composite pod groups and their templates share. They read JSON, because each has Rust types of its own.

use std::collections::BTreeSet;

use api::features::Features;
use api::{FieldErrors, Path, names};
use serde_json::Value;

use crate::changes::WORKLOAD_V1BETA1;
use crate::validation::{immutable, one_of_present, optional_text, required_text};

pub const TEMPLATES: [&str; 2] = ["podGroupTemplates", "compositePodGroupTemplates"];
const MAX_CLAIMS: usize = 4;
const MAX_PRIORITY: i64 = 1_000_000_000;

pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn group(errors: &mut FieldErrors, path: &Path, group: &Value, features: &Features) {
    let (policy, at) = (&group["schedulingPolicy"], path.child("schedulingPolicy"));
    union(errors, &at, policy, ["basic", "gang"]);
    for (name, count) in policy["gang"].as_object().into_iter().flatten() {
        match count.as_i64() {
            Some(0) => errors.required(&at.child("gang").child(name), ""),
            Some(..0) => errors.invalid(&at.child("gang").child(name), count, "must be greater than or equal to 1"),
            _ => {}
        }
    }
    for (path, level) in
        list(errors, &path.child("schedulingConstraints").child("topology"), &group["schedulingConstraints"]["topology"], 1)
    {
        required_text(errors, &path.child("key"), text(&level["key"]), names::qualified_name);
    }
    for (path, claim) in named_list(errors, &path.child("resourceClaims"), &group["resourceClaims"], MAX_CLAIMS) {
        let sources = ["resourceClaimName", "resourceClaimTemplateName"];
        union(errors, &path, claim, sources);
        sources.iter().for_each(|name| optional_text(errors, &path.child(name), claim[name].as_str(), names::dns_subdomain));
    }
    match group.get("disruptionMode") {
        Some(mode) if features.includes(WORKLOAD_V1BETA1) => union(errors, &path.child("disruptionMode"), mode, ["single", "all"]),
        Some(Value::Object(mode)) if mode.is_empty() => errors.not_supported(&path.child("disruptionMode"), "", &["Pod", "PodGroup"]),
        _ => {}
    }
    for name in ["priorityClassName", "parentCompositePodGroupName"] {
        optional_text(errors, &path.child(name), group[name].as_str(), names::dns_subdomain);
    }
    if let Some(priority) = group["priority"].as_i64().filter(|priority| *priority > MAX_PRIORITY) {
        errors.invalid(&path.child("priority"), priority, &format!("must be less than or equal to {MAX_PRIORITY}"));
    }
    one_of_present(errors, &path.child("preemptionPolicy"), group["preemptionPolicy"].as_str(), &["Never", "PreemptLowerPriority"]);
    workload_reference(errors, path, group, features);
}

fn workload_reference(errors: &mut FieldErrors, path: &Path, group: &Value, features: &Features) {
    let (path, template) = match features.includes(WORKLOAD_V1BETA1) {
        true => (path.child("workloadRef"), "templateName"),
        false => (path.child("podGroupTemplateRef").child("workload"), "podGroupTemplateName"),
    };
    if let Some(reference) = group.get("workloadRef") {
        required_text(errors, &path.child("workloadName"), text(&reference["workloadName"]), names::dns_subdomain);
        required_text(errors, &path.child(template), text(&reference["templateName"]), names::dns_label);
    } else if group.get("parentCompositePodGroupName").is_some() {
        errors.required(&path, "must be set when parentCompositePodGroupName is set");
    }
}

/// Exactly one of the members must be set.
pub fn union(errors: &mut FieldErrors, path: &Path, value: &Value, [one, other]: [&str; 2]) {
    match [one, other].map(|name| value.get(name).is_some_and(|member| !member.as_array().is_some_and(Vec::is_empty))) {
        [false, false] => errors.invalid(path, "", &format!("must specify one of: `{one}`, `{other}`")),
        [true, true] => errors.invalid(path, format!("{{{one}, {other}}}"), &format!("must specify exactly one of: `{one}`, `{other}`")),
        _ => {}
    }
}

/// The items with their paths, or none if there are too many.
fn list<'v>(errors: &mut FieldErrors, path: &Path, list: &'v Value, max: usize) -> Vec<(Path, &'v Value)> {
    if items(list).len() > max {
        errors.too_many(path, items(list).len(), max);
        return Vec::new();
    }
    items(list).iter().enumerate().map(|(index, item)| (path.index(index), item)).collect()
}

/// As `list`, for items whose names are unique DNS labels.
pub fn named_list<'v>(errors: &mut FieldErrors, path: &Path, items: &'v Value, max: usize) -> Vec<(Path, &'v Value)> {
    let (items, mut seen) = (list(errors, path, items, max), BTreeSet::new());
    for (path, item) in &items {
        required_text(errors, &path.child("name"), text(&item["name"]), names::dns_label);
        if !seen.insert(text(&item["name"])) {
            errors.duplicate(path, *item);
        }
    }
    items
}

/// Nothing may change, apart from the size of a gang and the order of templates if `is_elastic`.
pub fn update(errors: &mut FieldErrors, path: &Path, new: &Value, old: &Value, is_elastic: bool) {
    for name in [new, old].into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys()).collect::<BTreeSet<_>>() {
        let (path, new, old) = (path.child(name), &new[name], &old[name]);
        match name.as_str() {
            "schedulingPolicy" if is_elastic && new.get("gang").is_some() && old.get("gang").is_some() => {}
            name if is_elastic && TEMPLATES.contains(&name) => templates_update(errors, &path, items(new), items(old)),
            _ => immutable(errors, &path, new, old),
        }
    }
}

fn templates_update(errors: &mut FieldErrors, path: &Path, new: &[Value], old: &[Value]) {
    for (index, template) in new.iter().enumerate() {
        match old.iter().find(|old| old["name"] == template["name"]) {
            Some(old) => update(errors, &path.index(index), template, old, true),
            None => errors.forbidden(&path.index(index), "item may not be added"),
        }
    }
    if old.iter().any(|old| new.iter().all(|template| template["name"] != old["name"])) {
        errors.forbidden(path, "item may not be removed");
    }
}
