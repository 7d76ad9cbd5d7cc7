//! Rules on definitions (apiextensions/validation: ValidateCustomResourceDefinition). Those on their versions are in `versions`.

use api::admissionregistration::v1::{ServiceReference, WebhookClientConfig};
use api::features::Features;
use api::{FieldErrors, Path, names};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceConversion, CustomResourceDefinition, CustomResourceDefinitionNames,
};

use super::versions;
use crate::rows::admissionregistration::{review_versions, webhook_client};
use crate::validation::{immutable, one_of, required};

const APPROVED: &str = "api-approved.kubernetes.io";

/// One error for all complaints, as upstream has it here.
pub fn joined(errors: &mut FieldErrors, path: &Path, value: &str, problems: &[String]) {
    if !problems.is_empty() {
        errors.invalid(path, value, &problems.join(","));
    }
}

pub fn definition(errors: &mut FieldErrors, crd: &CustomResourceDefinition, features: &Features) {
    let (path, spec) = (Path::new("spec"), &crd.spec);

    let problems = names::dns_subdomain(&spec.group);
    if spec.group.is_empty() {
        errors.required(&path.child("group"), "");
    } else if problems.is_empty() && !spec.group.contains('.') {
        errors.invalid(&path.child("group"), &spec.group, "should be a domain with at least one dot");
    }
    joined(errors, &path.child("group"), &spec.group, if spec.group.is_empty() { &[] } else { &problems });
    one_of(errors, &path.child("scope"), Some(&spec.scope), &["Cluster", "Namespaced"]);
    versions::check(errors, &path, spec, features);
    let names_path = path.child("names");
    names_rules(errors, &names_path, &spec.names);
    for (field, name) in [
        ("plural", spec.names.plural.as_str()),
        ("singular", spec.names.singular.as_deref().unwrap_or_default()),
        ("kind", &spec.names.kind),
        ("listKind", spec.names.list_kind.as_deref().unwrap_or_default()),
    ] {
        required(errors, &names_path.child(field), name, "");
    }
    if let Some(conversion) = &spec.conversion {
        self::conversion(errors, &path.child("conversion"), conversion);
    }
    approval(errors, crd);
    if spec.preserve_unknown_fields == Some(true) {
        let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        errors.invalid(&path.child("preserveUnknownFields"), true, detail);
    }
}

/// Also for the names that were accepted.
pub fn names_rules(errors: &mut FieldErrors, path: &Path, names: &CustomResourceDefinitionNames) {
    let list_kind = names.list_kind.as_deref().unwrap_or_default();
    for (field, name) in [("plural", names.plural.as_str()), ("singular", names.singular.as_deref().unwrap_or_default())] {
        joined(errors, &path.child(field), name, &if name.is_empty() { Vec::new() } else { names::dns_1035_label(name) });
    }
    for (field, kind) in [("kind", names.kind.as_str()), ("listKind", list_kind)] {
        let problems = names::dns_1035_label(&kind.to_lowercase());
        if !kind.is_empty() && !problems.is_empty() {
            let detail = format!("may have mixed case, but should otherwise match: {}", problems.join(","));
            errors.invalid(&path.child(field), kind, &detail);
        }
    }
    for (index, short) in names.short_names.iter().flatten().enumerate() {
        joined(errors, &path.child("shortNames").index(index), short, &names::dns_1035_label(short));
    }
    if !names.kind.is_empty() && names.kind == list_kind {
        errors.invalid(&path.child("listKind"), list_kind, "kind and listKind may not be the same");
    }
    for (index, category) in names.categories.iter().flatten().enumerate() {
        joined(errors, &path.child("categories").index(index), category, &names::dns_1035_label(category));
    }
}

fn conversion(errors: &mut FieldErrors, path: &Path, conversion: &CustomResourceConversion) {
    one_of(errors, &path.child("strategy"), Some(&conversion.strategy), &["None", "Webhook"]);
    let (client_path, versions_path) = (path.child("webhookClientConfig"), path.child("conversionReviewVersions"));
    let webhook = conversion.webhook.as_ref();
    let versions = webhook.map(|webhook| webhook.conversion_review_versions.as_slice()).unwrap_or_default();
    if conversion.strategy != "Webhook" {
        let detail = "should not be set when strategy is not set to Webhook";
        if webhook.is_some_and(|webhook| webhook.client_config.is_some()) {
            errors.forbidden(&client_path, detail);
        }
        if !versions.is_empty() {
            errors.forbidden(&versions_path, detail);
        }
        return;
    }
    match webhook.and_then(|webhook| webhook.client_config.as_ref()) {
        None => errors.required(&client_path, "required when strategy is set to Webhook"),
        Some(client) => {
            let service = client.service.clone();
            let service = service.map(|to| ServiceReference { name: to.name, namespace: to.namespace, path: to.path, port: to.port });
            webhook_client(errors, &client_path, &WebhookClientConfig { url: client.url.clone(), service, ca_bundle: None });
        }
    }
    if versions.is_empty() {
        errors.required(&versions_path, "");
    } else {
        review_versions(errors, &versions_path, versions);
    }
}

/// The project's own groups are not for everybody.
fn approval(errors: &mut FieldErrors, crd: &CustomResourceDefinition) {
    let group = format!(".{}", crd.spec.group);
    if !group.ends_with(".k8s.io") && !group.ends_with(".kubernetes.io") {
        return;
    }
    let path = Path::new("metadata").child("annotations").key(APPROVED);
    let approval = crd.metadata.annotations.as_ref().and_then(|annotations| annotations.get(APPROVED));
    let (rule, more) = ("protected groups must have approval annotation", "see https://github.com/kubernetes/enhancements/pull/1111");
    let is_address =
        |text: &str| text.split_once("://").is_some_and(|(scheme, rest)| !scheme.is_empty() && !rest.starts_with('/') && !rest.is_empty());
    match approval.map(String::as_str).unwrap_or_default() {
        "" => errors.required(&path, &format!("{rule} {APPROVED:?}, {more}")),
        text if text.starts_with("unapproved") || is_address(text) => {}
        text => {
            let detail = format!("{rule} {APPROVED:?} with either a URL or a reason starting with \"unapproved\", {more}");
            errors.invalid(&path, text, &detail);
        }
    }
}

pub fn update(errors: &mut FieldErrors, crd: &CustomResourceDefinition, old: &CustomResourceDefinition) {
    let (path, status) = (Path::new("spec"), Path::new("status"));
    let conditions = old.status.iter().flat_map(|status| status.conditions.iter().flatten());
    if conditions.into_iter().any(|condition| condition.type_ == "Established" && condition.status == "True") {
        immutable(errors, &path.child("scope"), &crd.spec.scope, &old.spec.scope);
        immutable(errors, &path.child("names").child("kind"), &crd.spec.names.kind, &old.spec.names.kind);
    }
    immutable(errors, &path.child("group"), &crd.spec.group, &old.spec.group);
    immutable(errors, &path.child("names").child("plural"), &crd.spec.names.plural, &old.spec.names.plural);
    let stored = crd.status.as_ref().and_then(|status| status.stored_versions.as_deref()).unwrap_or_default();
    for (index, name) in stored.iter().enumerate().filter(|(_, name)| !crd.spec.versions.iter().any(|version| version.name == **name)) {
        let detail = format!(
            "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions until a storage \
             migration ensures no data remains persisted in {name} and removes {name} from status.storedVersions"
        );
        errors.invalid(&status.child("storedVersions").index(index), name, &detail);
    }
}

pub fn name(errors: &mut FieldErrors, crd: &CustomResourceDefinition) {
    let spec = &crd.spec;
    let name = crd.metadata.name.as_deref().unwrap_or_default();
    if name != format!("{}.{}", spec.names.plural, spec.group) {
        errors.invalid(&Path::new("metadata").child("name"), name, "must be spec.names.plural+\".\"+spec.group");
    }
}
