//! Rules on what webhooks and policies match: requests by operation, group, version and resource (pkg/apis/admissionregistration/validation).

use api::admissionregistration::v1::{MatchCondition, MatchResources, NamedRuleWithOperations, RuleWithOperations};
use api::features::Features;
use api::{FieldErrors, Path, names};

use crate::expressions::{self, Names};
use crate::validation::{each, one_of, one_of_present, selectors, shown};

const OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];

pub fn rule(errors: &mut FieldErrors, path: &Path, rule: &RuleWithOperations) {
    let operations = rule.operations.as_deref().unwrap_or_default();
    list(errors, &path.child("operations"), operations, "operations");
    for (index, operation) in operations.iter().enumerate() {
        one_of_present(errors, &path.child("operations").index(index), Some(operation), OPERATIONS);
    }
    list(errors, &path.child("apiGroups"), rule.api_groups.as_deref().unwrap_or_default(), "API groups");
    let versions = rule.api_versions.as_deref().unwrap_or_default();
    list(errors, &path.child("apiVersions"), versions, "API versions");
    empty_items(errors, &path.child("apiVersions"), versions);
    resources(errors, &path.child("resources"), rule.resources.as_deref().unwrap_or_default());
    one_of_present(errors, &path.child("scope"), rule.scope.as_deref(), &["*", "Cluster", "Namespaced"]);
}

fn list(errors: &mut FieldErrors, path: &Path, list: &[String], what: &str) {
    if list.is_empty() {
        errors.required(path, "");
    }
    if list.len() > 1 && list.iter().any(|item| item == "*") {
        errors.invalid(path, &shown(&list), &format!("if '*' is present, must not specify other {what}"));
    }
}

fn empty_items(errors: &mut FieldErrors, path: &Path, list: &[String]) {
    for (index, _) in list.iter().enumerate().filter(|(_, item)| item.is_empty()) {
        errors.required(&path.index(index), "");
    }
}

/// `pods`, `pods/exec`, `pods/*`, `*/scale`, `*` for all without a subresource, `*/*` for everything.
fn resources(errors: &mut FieldErrors, path: &Path, list: &[String]) {
    if list.is_empty() {
        errors.required(path, "");
    }
    empty_items(errors, path, list);
    let parts: Vec<Option<(&str, &str)>> = list.iter().map(|item| item.split_once('/')).collect();
    for (index, part) in parts.iter().enumerate() {
        let Some((resource, sub)) = part else { continue };
        let before = |wanted: (&str, &str)| parts[..index].contains(&Some(wanted));
        let (item, path) = (&list[index], path.index(index));
        for (general, is_before) in [(format!("{resource}/*"), before((resource, "*"))), (format!("*/{sub}"), before(("*", sub)))] {
            if is_before {
                errors.invalid(&path, item, &format!("if '{general}' is present, must not specify {item}"));
            }
        }
    }
    if list.len() > 1 && list.iter().any(|item| item == "*/*") {
        errors.invalid(path, &shown(&list), "if '*/*' is present, must not specify other resources");
    }
    // Upstream looks at the last of them only: one before `*` does no harm.
    let last = list.iter().rfind(|item| !item.is_empty() && !item.contains('/'));
    if list.iter().any(|item| item == "*") && last.is_some_and(|item| item != "*") {
        let detail = "if '*' is present, must not specify other resources without subresources";
        errors.invalid(path, &shown(&list), detail);
    }
}

/// What a policy matches.
pub fn match_resources(errors: &mut FieldErrors, path: &Path, resources: &MatchResources) {
    one_of(errors, &path.child("matchPolicy"), resources.match_policy.as_deref(), &["Equivalent", "Exact"]);
    selectors::label_selector(errors, &path.child("namespaceSelector"), resources.namespace_selector.as_ref());
    selectors::label_selector(errors, &path.child("objectSelector"), resources.object_selector.as_ref());
    for (field, rules) in [("resourceRules", &resources.resource_rules), ("excludeResourceRules", &resources.exclude_resource_rules)] {
        for (index, rule) in rules.iter().flatten().enumerate() {
            named_rule(errors, &path.child(field).index(index), rule);
        }
    }
}

fn named_rule(errors: &mut FieldErrors, path: &Path, named: &NamedRuleWithOperations) {
    let list = named.resource_names.as_deref().unwrap_or_default();
    for (index, name) in list.iter().enumerate() {
        let path = path.child("resourceNames").index(index);
        each(errors, &path, name, names::path_segment(name));
        if list[..index].contains(name) {
            errors.duplicate(&path, name);
        }
    }
    let named = named.clone();
    let plain = RuleWithOperations {
        api_groups: named.api_groups,
        api_versions: named.api_versions,
        operations: named.operations,
        resources: named.resources,
        scope: named.scope,
    };
    rule(errors, path, &plain);
}

/// Conditions on the request itself.
pub fn conditions(errors: &mut FieldErrors, path: &Path, conditions: &[MatchCondition], has_params: bool, features: &Features) {
    if conditions.is_empty() {
        return;
    }
    let env = expressions::for_new(expressions::env(Names { params: has_params, authorizer: true }, &cel::Type::Dyn), features);
    if conditions.len() > 64 {
        errors.too_many(path, conditions.len(), 64);
    }
    for (index, condition) in conditions.iter().enumerate() {
        let path = path.index(index);
        if condition.expression.trim().is_empty() {
            errors.required(&path.child("expression"), "");
        }
        expressions::check(errors, &path.child("expression"), &env, &condition.expression, &[cel::Type::Bool]);
        crate::validation::required_text(errors, &path.child("name"), &condition.name, names::qualified_name);
        if !condition.name.is_empty() && conditions[..index].iter().any(|other| other.name == condition.name) {
            errors.duplicate(&path.child("name"), &condition.name);
        }
    }
}
