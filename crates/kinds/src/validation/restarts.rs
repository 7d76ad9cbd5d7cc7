//! Rules on when containers restart: by their own policy, after an exit code, after a resize.

use api::core::v1::Container;
use api::features::{Features, Gate};
use api::{FieldErrors, Path};

use super::{one_of_present, required};

pub fn restart_policy(errors: &mut FieldErrors, path: &Path, container: &Container, features: &Features) {
    let rules = container.restart_policy_rules.as_deref().unwrap_or_default();
    let policy = container.restart_policy.as_deref();
    if policy.is_none() && !rules.is_empty() {
        errors.required(&path.child("restartPolicy"), "must specify restartPolicy when restart rules are used");
    }
    one_of_present(errors, &path.child("restartPolicy"), policy, &["Always", "Never", "OnFailure"]);
    let path = path.child("restartPolicyRules");
    if rules.len() > 20 {
        errors.too_many(&path, rules.len(), 20);
    }
    for (index, rule) in rules.iter().enumerate() {
        let path = path.index(index);
        let actions: &[&str] =
            if features.has(Gate::RestartAllContainersOnContainerExits) { &["Restart", "RestartAllContainers"] } else { &["Restart"] };
        one_of_present(errors, &path.child("action"), Some(&rule.action), actions);
        let path = path.child("exitCodes");
        let Some(codes) = &rule.exit_codes else {
            errors.required(&path, "must be specified");
            continue;
        };
        one_of_present(errors, &path.child("operator"), Some(&codes.operator), &["In", "NotIn"]);
        let count = codes.values.as_ref().map_or(0, Vec::len);
        if count > 255 {
            errors.too_many(&path.child("values"), count, 255);
        }
    }
}

/// Upstream's errors name the list, not the item.
pub fn resize_policy(errors: &mut FieldErrors, path: &Path, container: &Container, pod_policy: Option<&str>) {
    let policies = container.resize_policy.as_deref().unwrap_or_default();
    for (index, policy) in policies.iter().enumerate() {
        if policies.iter().take(index).any(|other| other.resource_name == policy.resource_name) {
            errors.duplicate(&path.index(index), &policy.resource_name);
        }
        for (text, supported) in
            [(&policy.resource_name, &["cpu", "memory"]), (&policy.restart_policy, &["NotRequired", "RestartContainer"])]
        {
            required(errors, path, text, "");
            one_of_present(errors, path, Some(text.as_str()).filter(|text| !text.is_empty()), supported);
        }
        if pod_policy == Some("Never") && policy.restart_policy != "NotRequired" {
            errors.invalid(path, &policy.restart_policy, "must be 'NotRequired' when pod `restartPolicy` is 'Never'");
        }
    }
}
