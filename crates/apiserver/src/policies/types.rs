//! Tells authors of policies, in the status, of fields that the kinds they match do not have (policy/validating/typechecking.go). What policies do
//! does not depend on it.

use std::time::Duration;

use api::admissionregistration::v1::{
    ExpressionWarning, NamedRuleWithOperations, TypeChecking, ValidatingAdmissionPolicy, ValidatingAdmissionPolicyStatus,
};
use cel::{Env, Type};
use client::Api;
use kinds::Row;
use kinds::expressions::{self, Names};
use kube::Client;
use kube::api::PostParams;

use crate::Objects;
use crate::table::Table;

/// So many kinds are looked at, at most.
const MOST_KINDS: usize = 10;
/// What could not be written is tried again after this time.
const RETRY: Duration = Duration::from_secs(5);

/// Keeps the status of all policies up to date. Ends when the server does.
pub async fn keep(client: Client, objects: Objects) {
    let Some(mut changes) = objects.subscribe::<ValidatingAdmissionPolicy>() else { return };
    let api: Api<ValidatingAdmissionPolicy> = Api::all(client);
    loop {
        changes.mark_unchanged();
        let mut is_done = true;
        for policy in objects.list::<ValidatingAdmissionPolicy>(None) {
            let generation = policy.metadata.generation;
            if policy.status.as_ref().is_some_and(|status| status.observed_generation == generation) {
                continue;
            }
            let found = warnings(&policy, &objects.rows());
            let checked = TypeChecking { expression_warnings: Some(found).filter(|found| !found.is_empty()) };
            let conditions = policy.status.as_ref().and_then(|status| status.conditions.clone());
            let status = ValidatingAdmissionPolicyStatus { observed_generation: generation, type_checking: Some(checked), conditions };
            let wanted = ValidatingAdmissionPolicy { status: Some(status), ..ValidatingAdmissionPolicy::clone(&policy) };
            let name = policy.metadata.name.as_deref().unwrap_or_default();
            if let Err(error) = api.replace_status(name, &PostParams::default(), &wanted).await {
                tracing::debug!(policy = name, %error, "cannot write the status of a policy yet");
                is_done = false;
            }
        }
        if is_done {
            if changes.changed().await.is_err() {
                return;
            }
        } else {
            // Either is a reason to look again.
            _ = tokio::time::timeout(RETRY, changes.changed()).await;
        }
    }
}

/// The kinds that the rules name without a wildcard, in order.
fn kinds_of<'t>(rules: &[NamedRuleWithOperations], table: &'t Table) -> Vec<&'t dyn Row> {
    let has = |list: &Option<Vec<String>>, wanted: &str| list.iter().flatten().any(|name| name == wanted);
    let is_open = |list: &Option<Vec<String>>| list.iter().flatten().any(|name| name.contains('*'));
    let is_named = |row: &&'t dyn Row| {
        let info = row.info();
        rules
            .iter()
            .filter(|rule| !is_open(&rule.api_groups) && !is_open(&rule.api_versions))
            .any(|rule| has(&rule.api_groups, info.group) && has(&rule.api_versions, info.version) && has(&rule.resources, info.resource))
    };
    let mut found: Vec<&'t dyn Row> = table.all().iter().map(|resource| &*resource.row).filter(is_named).collect();
    found.sort_by_key(|row| (row.info().group, row.info().version, row.info().kind));
    found.truncate(MOST_KINDS);
    found
}

fn warnings(policy: &ValidatingAdmissionPolicy, table: &Table) -> Vec<ExpressionWarning> {
    let spec = policy.spec.clone().unwrap_or_default();
    let rules = spec.match_constraints.and_then(|matches| matches.resource_rules).unwrap_or_default();
    let params = spec.param_kind.as_ref().and_then(|kind| {
        let is_kind = |row: &&dyn Row| Some(row.info().api_version()) == kind.api_version && Some(row.info().kind) == kind.kind.as_deref();
        table.all().iter().map(|resource| &*resource.row).find(is_kind).and_then(expressions::type_of)
    });
    let variables = spec.variables.unwrap_or_default();
    let env = |object: &Type| {
        let mut env = expressions::env(Names { params: spec.param_kind.is_some(), authorizer: true }, object);
        if let Some(params) = &params {
            env.declare("params", params.clone());
        }
        let list = variables.iter().map(|variable| (variable.name.as_str(), variable.expression.as_str()));
        expressions::variables(env, list, |_| {})
    };
    let known = kinds_of(&rules, table).into_iter().filter_map(|row| {
        let info = row.info();
        Some((format!("{}/{}, Kind={}", info.group, info.version, info.kind), env(&expressions::type_of(row)?)))
    });
    let known: Vec<(String, Env)> = known.collect();
    let mut found = Vec::new();
    for (index, validation) in spec.validations.iter().flatten().enumerate() {
        let message = validation.message_expression.as_deref().unwrap_or_default();
        for (field, source) in [("expression", validation.expression.as_str()), ("messageExpression", message)] {
            let issue = |(kind, env): &(String, Env)| env.compile(source).err().map(|error| format!("{kind}: {error}\n"));
            let issues: Vec<String> = known.iter().filter(|_| !source.is_empty()).filter_map(issue).collect();
            if !issues.is_empty() {
                found.push(ExpressionWarning { field_ref: format!("spec.validations[{index}].{field}"), warning: issues.join("\n") });
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_that_there_are_not_are_named() {
        let policy = |expression: &str| {
            let rule = json!({"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["deployments", "replicasets"]});
            let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "variables": [{"name": "spec", "expression": "object.spec"}],
                "validations": [{"expression": expression}]});
            serde_json::from_value(json!({"metadata": {"name": "a"}, "spec": spec})).unwrap()
        };
        let table = Table::new(kinds::rows());
        for fine in [
            "object.spec.replicas > 1",
            "variables.spec.template.spec.containers.all(c, c.image != '')",
            "object.metadata.namespace == 'a'",
        ] {
            assert!(warnings(&policy(fine), &table).is_empty(), "{fine}");
        }
        let seen = warnings(&policy("object.spec.strategy.type == 'x' || object.replicas > 1"), &table);
        assert_eq!((seen.len(), seen[0].field_ref.as_str()), (1, "spec.validations[0].expression"));
        assert!(
            seen[0].warning.starts_with("apps/v1, Kind=Deployment: ERROR: <input>:1:43: undefined field 'replicas'"),
            "{}",
            seen[0].warning
        );
        assert!(
            seen[0].warning.contains("apps/v1, Kind=ReplicaSet: ERROR: <input>:1:12: undefined field 'strategy'"),
            "{}",
            seen[0].warning
        );
    }
}
