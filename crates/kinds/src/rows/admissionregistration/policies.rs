//! Rules that admission policies share (pkg/apis/admissionregistration/validation).

use api::admissionregistration::v1::{MatchCondition, MatchResources, Mutation, ParamKind, ParamRef, Variable};
use api::features::Features;
use api::{FieldErrors, Path, names};

use cel::Env;

use super::rules;
use crate::expressions::{self, Names};
use crate::validation::{each, one_of, one_of_present, required, selectors, shown};

/// What both kinds of policies have.
pub struct Policy<'a> {
    pub failure_policy: Option<&'a str>,
    pub param_kind: Option<&'a ParamKind>,
    pub matches: Option<&'a MatchResources>,
    pub conditions: &'a [MatchCondition],
    pub variables: &'a [Variable],
}

/// Gives what the policy's other expressions may name.
pub fn policy(errors: &mut FieldErrors, path: &Path, policy: &Policy<'_>, features: &Features) -> Env {
    one_of(errors, &path.child("failurePolicy"), policy.failure_policy, &["Fail", "Ignore"]);
    if let Some(kind) = policy.param_kind {
        param_kind(errors, &path.child("paramKind"), kind);
    }
    let matches_path = path.child("matchConstraints");
    match policy.matches {
        None => errors.required(&matches_path, ""),
        Some(resources) => {
            rules::match_resources(errors, &matches_path, resources);
            if resources.resource_rules.as_ref().is_none_or(Vec::is_empty) {
                errors.required(&matches_path.child("resourceRules"), "");
            }
        }
    }
    let has_params = policy.param_kind.is_some();
    rules::conditions(errors, &path.child("matchConditions"), policy.conditions, has_params, features);
    for (index, variable) in policy.variables.iter().enumerate() {
        let path = path.child("variables").index(index);
        match variable.name.trim() {
            "" => errors.required(&path.child("name"), "name is not specified"),
            _ if !is_identifier(&variable.name) => {
                errors.invalid(&path.child("name"), &variable.name, "must be a valid CEL identifier");
            }
            _ => {}
        }
        required(errors, &path.child("expression"), variable.expression.trim(), "expression is not specified");
    }
    let env = expressions::for_new(expressions::env(Names { params: has_params, authorizer: true }, &cel::Type::Dyn), features);
    let all = policy.variables.iter().map(|variable| (variable.name.as_str(), variable.expression.as_str()));
    let mut index = 0;
    expressions::variables(env, all, |compiled| {
        let source = &policy.variables[index].expression;
        if let Err(detail) = compiled
            && !source.trim().is_empty()
        {
            errors.invalid(&path.child("variables").index(index).child("expression"), source, &detail);
        }
        index += 1;
    })
}

fn is_identifier(name: &str) -> bool {
    let is_word = name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
    is_word && !name.starts_with(|c: char| c.is_ascii_digit()) && !cel::is_reserved(name)
}

fn param_kind(errors: &mut FieldErrors, path: &Path, kind: &ParamKind) {
    let version_path = path.child("apiVersion");
    let api_version = kind.api_version.as_deref().unwrap_or_default();
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let joined = |problems: Vec<String>| Some(problems.join(",")).filter(|text| !text.is_empty());
    if api_version.is_empty() {
        errors.required(&version_path, "");
    } else if version.contains('/') {
        errors.invalid(&version_path, api_version, &format!("unexpected GroupVersion string: {api_version}"));
    } else {
        if let Some(problem) = joined(names::dns_subdomain(group)).filter(|_| !group.is_empty()) {
            errors.invalid(&version_path, group, &problem);
        }
        if version.is_empty() {
            errors.invalid(&version_path, api_version, "version must be specified");
        } else if let Some(problem) = joined(names::dns_1035_label(version)) {
            errors.invalid(&version_path, version, &problem);
        }
    }
    let name = kind.kind.as_deref().unwrap_or_default();
    if name.is_empty() {
        errors.required(&path.child("kind"), "");
    } else if let Some(problem) = joined(names::dns_1035_label(&name.to_lowercase())) {
        errors.invalid(&path.child("kind"), name, &format!("may have mixed case, but should otherwise match: {problem}"));
    }
}

/// What both kinds of bindings have.
pub fn binding(errors: &mut FieldErrors, path: &Path, policy: &str, reference: Option<&ParamRef>, resources: Option<&MatchResources>) {
    crate::validation::required_text(errors, &path.child("policyName"), policy, names::dns_subdomain);
    if let Some(reference) = reference {
        param_ref(errors, &path.child("paramRef"), reference);
    }
    if let Some(resources) = resources {
        rules::match_resources(errors, &path.child("matchResources"), resources);
    }
}

fn param_ref(errors: &mut FieldErrors, path: &Path, reference: &ParamRef) {
    let name = reference.name.as_deref().unwrap_or_default();
    each(errors, &path.child("name"), name, names::path_segment(name));
    selectors::label_selector(errors, &path.child("selector"), reference.selector.as_ref());
    match (name.is_empty(), reference.selector.is_some()) {
        (false, true) => {
            for field in ["name", "selector"] {
                errors.forbidden(&path.child(field), "name and selector are mutually exclusive");
            }
        }
        (true, false) => errors.required(path, "one of name or selector must be specified"),
        _ => {}
    }
    one_of(errors, &path.child("parameterNotFoundAction"), reference.parameter_not_found_action.as_deref(), &["Deny", "Allow"]);
}

/// There is nothing to change in what goes.
pub fn mutating_operations(errors: &mut FieldErrors, path: &Path, resources: Option<&MatchResources>) {
    let rules = resources.and_then(|resources| resources.resource_rules.as_ref()).into_iter().flatten();
    for operation in rules.flat_map(|rule| rule.operations.iter().flatten()) {
        one_of_present(errors, &path.child("resourceRules").child("operations"), Some(operation), &["*", "CONNECT", "CREATE", "UPDATE"]);
    }
}

pub fn mutation(errors: &mut FieldErrors, path: &Path, mutation: &Mutation, env: &Env) {
    one_of(errors, &path.child("patchType"), Some(&mutation.patch_type), &["ApplyConfiguration", "JSONPatch"]);
    let (patches, object) = (cel::Type::list(cel::Type::object("JSONPatch", [])), cel::Type::object("Object", []));
    for (type_, field, expression, value) in [
        ("JSONPatch", "jsonPatch", mutation.json_patch.as_ref().map(|patch| &patch.expression), patches),
        ("ApplyConfiguration", "applyConfiguration", mutation.apply_configuration.as_ref().map(|apply| &apply.expression), object),
    ] {
        let path = path.child(field);
        match expression {
            Some(expression) if mutation.patch_type == type_ => {
                let source = expression.as_deref().unwrap_or_default();
                required(errors, &path.child("expression"), source.trim(), "");
                expressions::check(errors, &path.child("expression"), env, source, &[value]);
            }
            None if mutation.patch_type == type_ => errors.required(&path, &format!("must be specified when patchType is {type_}")),
            Some(_) if ["ApplyConfiguration", "JSONPatch"].contains(&mutation.patch_type.as_str()) => {
                let detail = format!("must not be specified when patchType is {}", mutation.patch_type);
                errors.invalid(&path, format!("{{{field}}}"), &detail);
            }
            _ => {}
        }
    }
}

/// What a failed validation of a ValidatingAdmissionPolicy does.
pub fn actions(errors: &mut FieldErrors, path: &Path, actions: &[String]) {
    for (index, action) in actions.iter().enumerate() {
        one_of_present(errors, &path.index(index), Some(action), &["Audit", "Deny", "Warn"]);
        if actions[..index].contains(action) {
            errors.duplicate(&path.index(index), action);
        }
    }
    if ["Deny", "Warn"].iter().all(|wanted| actions.iter().any(|action| action == wanted)) {
        let detail = "must not contain both Deny and Warn (repeating the same validation failure information in the API response and \
                      headers serves no purpose)";
        errors.invalid(path, &shown(&actions), detail);
    }
    if actions.is_empty() {
        errors.required(path, "at least one validation action is required");
    }
}
