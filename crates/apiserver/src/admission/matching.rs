//! Whether a configuration is about a write: rules, equivalent versions, selectors (apiserver/pkg/admission/plugin/webhook/predicates). Webhooks and policies
//! ask the same questions.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::StatusError;
use api::admissionregistration::v1::RuleWithOperations;
use api::core::v1::Namespace;
use api::meta::v1::LabelSelector;
use api::selector::{Selector, SelectorError};
use kinds::KindInfo;

use super::{AdmissionRequest, Operation};
use crate::Objects;
use crate::table::Resource;

const GROUP: &str = "admissionregistration.k8s.io";
const CONFIGURATIONS: &[&str] = &[
    "mutatingadmissionpolicies",
    "mutatingadmissionpolicybindings",
    "mutatingwebhookconfigurations",
    "validatingadmissionpolicies",
    "validatingadmissionpolicybindings",
    "validatingwebhookconfigurations",
];

/// Nothing that a configuration says may keep it, or another one, from being changed.
pub fn is_exempt(info: &KindInfo) -> bool {
    info.group == GROUP && CONFIGURATIONS.contains(&info.resource)
}

/// Kubelets and aggregated servers authenticate and authorize with reviews, so blocking those would lock everyone out.
pub fn is_review(info: &KindInfo) -> bool {
    matches!(info.group, "authentication.k8s.io" | "authorization.k8s.io")
}

fn is_namespaces(info: &KindInfo) -> bool {
    info.group.is_empty() && info.resource == "namespaces"
}

/// Whether a rule is about an operation on `info` or its `subresource`.
pub fn fits(rule: &RuleWithOperations, operation: Operation, info: &KindInfo, subresource: &str) -> bool {
    let names = |list: &Option<Vec<String>>, wanted: &str| list.iter().flatten().any(|name| name == "*" || name == wanted);
    let is_in_scope = match rule.scope.as_deref() {
        Some("Namespaced") => info.is_namespaced(),
        Some("Cluster") => !info.is_namespaced(),
        _ => true,
    };
    is_in_scope
        && names(&rule.operations, operation.as_str())
        && names(&rule.api_groups, info.group)
        && names(&rule.api_versions, info.version)
        && rule.resources.iter().flatten().any(|wanted| {
            let (resource, part) = wanted.split_once('/').unwrap_or((wanted, ""));
            (resource == "*" || resource == info.resource) && (part == "*" || part == subresource)
        })
}

/// The same objects in other versions and groups: these are looked for once per request.
#[derive(Default)]
pub struct Equivalents(Option<Vec<Arc<Resource>>>);

impl Equivalents {
    fn of(&mut self, objects: &Objects, request: &AdmissionRequest<'_>) -> &[Arc<Resource>] {
        self.0.get_or_insert_with(|| {
            let Some(own) = &request.resource.collection else { return Vec::new() };
            let is_same = |resource: &&Arc<Resource>| {
                resource.collection.as_ref().is_some_and(|other| Arc::ptr_eq(own, other))
                    && resource.api_version != request.resource.api_version
            };
            objects.rows().all().iter().filter(is_same).cloned().collect()
        })
    }
}

/// The resource by which one of the rules is about the request: its own, or an equivalent one that the object is to be converted to.
pub fn matched<'r>(
    rules: impl Iterator<Item = &'r RuleWithOperations> + Clone,
    takes_equivalent: bool,
    equivalents: &mut Equivalents,
    objects: &Objects,
    request: &AdmissionRequest<'_>,
) -> Option<Arc<Resource>> {
    if rules.clone().any(|rule| fits(rule, request.operation, request.info, request.subresource)) {
        return Some(request.resource.clone());
    }
    if !takes_equivalent {
        return None;
    }
    let others = equivalents.of(objects, request);
    rules.into_iter().find_map(|rule| {
        let found = others.iter().find(|other| fits(rule, request.operation, other.info(), request.subresource));
        found.cloned()
    })
}

/// By the labels of the namespace and of the object.
pub struct Selectors {
    namespaces: Selector,
    objects: Selector,
}

impl Selectors {
    pub fn new(namespaces: Option<&LabelSelector>, objects: Option<&LabelSelector>) -> Result<Self, SelectorError> {
        let compile = |selector: Option<&LabelSelector>| selector.map_or(Ok(Selector::everything()), Selector::from_label_selector);
        Ok(Self { namespaces: compile(namespaces)?, objects: compile(objects)? })
    }

    /// An error where the namespace is not there.
    pub async fn choose(&self, objects: &Objects, request: &AdmissionRequest<'_>) -> Result<bool, StatusError> {
        Ok(self.choose_object(request) && self.choose_namespace(objects, request).await?)
    }

    /// The new object or the one before.
    fn choose_object(&self, request: &AdmissionRequest<'_>) -> bool {
        if self.objects.is_everything() {
            return true;
        }
        match (request.operation, request.subresource) {
            // The options of a stream cannot have labels.
            (Operation::Connect, _) => false,
            // A Scale does not show those of its object.
            (_, "scale") => self.objects.matches_opt(None),
            _ => {
                let either = [request.new_object(), request.old_object()];
                either.into_iter().flatten().any(|object| self.objects.matches_opt(object.meta().labels.as_ref()))
            }
        }
    }

    async fn choose_namespace(&self, objects: &Objects, request: &AdmissionRequest<'_>) -> Result<bool, StatusError> {
        if self.namespaces.is_everything() || (request.namespace.is_empty() && !is_namespaces(request.info)) {
            return Ok(true);
        }
        let labels = namespace_labels(objects, request).await?;
        Ok(self.namespaces.matches(&labels))
    }
}

/// Of the request's namespace; for a namespace that is written, its own.
pub async fn namespace_labels(objects: &Objects, request: &AdmissionRequest<'_>) -> Result<BTreeMap<String, String>, StatusError> {
    let is_own = is_namespaces(request.info);
    if is_own && request.subresource.is_empty() && matches!(request.operation, Operation::Create | Operation::Update) {
        return Ok(request.new_object().and_then(|object| object.meta().labels.clone()).unwrap_or_default());
    }
    let name = if is_own { request.name } else { request.namespace };
    let found = match objects.get::<Namespace>(None, name) {
        Some(found) => found.metadata.labels.clone(),
        // It may be too new for the cache.
        None => objects.read::<Namespace>(None, name).await?.ok_or_else(|| StatusError::not_found("", "namespaces", name))?.metadata.labels,
    };
    Ok(found.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(rule: serde_json::Value, operation: Operation, (group, resource, subresource): (&str, &str, &str), expected: bool) {
        let info = kinds::find(group, "v1", resource).unwrap().info();
        let compiled = serde_json::from_value(rule.clone()).unwrap();
        assert_eq!(fits(&compiled, operation, info, subresource), expected, "{rule} {operation:?} {resource}/{subresource}");
    }

    #[test]
    fn rules() {
        let rule = |operations: &str, groups: &str, resources: &str, scope: &str| {
            let list = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
            serde_json::json!({"operations": list(operations), "apiGroups": list(groups), "apiVersions": ["v1"],
                "resources": list(resources), "scope": scope})
        };
        let pods = ("", "pods", "");
        check(rule("CREATE", "", "pods", "*"), Operation::Create, pods, true);
        check(rule("CREATE,DELETE", "", "pods", "*"), Operation::Update, pods, false);
        check(rule("*", "*", "*", "*"), Operation::Delete, pods, true);
        check(rule("*", "*", "*", "*"), Operation::Connect, ("", "pods", "exec"), false);
        check(rule("*", "*", "*/*", "*"), Operation::Connect, ("", "pods", "exec"), true);
        check(rule("*", "*", "*/*", "*"), Operation::Create, pods, true);
        check(rule("*", "*", "pods/*", "*"), Operation::Connect, ("", "pods", "attach"), true);
        check(rule("*", "*", "*/scale", "*"), Operation::Update, ("apps", "deployments", "scale"), true);
        check(rule("*", "apps", "*", "*"), Operation::Create, pods, false);
        check(rule("*", "*", "*", "Cluster"), Operation::Create, pods, false);
        check(rule("*", "*", "*", "Cluster"), Operation::Create, ("", "namespaces", ""), true);
        check(rule("*", "*", "*", "Namespaced"), Operation::Create, ("", "namespaces", ""), false);
    }

    #[test]
    fn configurations_are_exempt() {
        let info = |group, resource| kinds::find(group, "v1", resource).unwrap().info();
        assert!(is_exempt(info(GROUP, "validatingwebhookconfigurations")));
        assert!(!is_exempt(info("", "pods")));
    }
}
