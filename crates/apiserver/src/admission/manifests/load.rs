//! Reads and validates a `staticManifestsDir`. One invalid object makes the whole directory invalid.

use std::path::{Path, PathBuf};

use api::FieldErrors;
use api::features::Features;
use kinds::Object;
use serde_json::Value;

use super::{GROUP, SUFFIX};

#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    #[error("staticManifestsDir requires the ManifestBasedAdmissionControlConfig feature gate to be enabled")]
    Disabled,
    #[error("staticManifestsDir {0:?} must be an absolute file path")]
    Relative(PathBuf),
    #[error("unable to read {0:?}: {1}")]
    Read(PathBuf, std::io::Error),
    #[error("error loading {0:?}: {1}")]
    Invalid(PathBuf, Problem),
    #[error("binding {0} references policy {1} which does not exist in the manifest directory")]
    NoPolicy(String, String),
}

#[derive(Debug, thiserror::Error)]
pub enum Problem {
    #[error("{0}")]
    Decode(String),
    #[error("unsupported resource type {0}")]
    Kind(String),
    #[error("{0:?} must have a name ending with {SUFFIX:?}")]
    Name(String),
    #[error("duplicate name {0}")]
    Duplicate(String),
    #[error("{0:?}: {1} is not supported for static manifests")]
    Reference(String, &'static str),
    #[error("{}", .0.message())]
    Validation(api::StatusError),
}

/// Paths and contents, in the order of their names.
pub type Files = Vec<(PathBuf, String)>;

pub fn read(directory: &Path) -> Result<Files, ManifestError> {
    let failed = |error| ManifestError::Read(directory.to_owned(), error);
    let mut files = Files::new();
    for entry in std::fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if path.extension().is_some_and(|given| ["yaml", "yml", "json"].iter().any(|known| given.eq_ignore_ascii_case(known)))
            && !path.is_dir()
        {
            let text = std::fs::read_to_string(&path).map_err(|error| ManifestError::Read(path.clone(), error))?;
            files.extend((!text.is_empty()).then_some((path, text)));
        }
    }
    files.sort();
    Ok(files)
}

/// The objects, which must be of these kinds, with defaults and sorted by name.
pub fn parse(files: &Files, kinds: &[&str], features: &Features) -> Result<Vec<Box<dyn Object>>, ManifestError> {
    let (mut seen, mut objects) = (Vec::<Value>::new(), Vec::new());
    for (path, text) in files {
        let invalid = |problem| ManifestError::Invalid(path.clone(), problem);
        for value in documents(text).map_err(invalid)? {
            objects.push(decode(&value, kinds, features).map_err(invalid)?);
            if seen.iter().any(|other| other["kind"] == value["kind"] && name(other) == name(&value)) {
                return Err(invalid(Problem::Duplicate(name(&value).to_string())));
            }
            seen.push(value);
        }
    }
    for binding in &seen {
        let policy = &binding["spec"]["policyName"];
        if !policy.is_null() && !seen.iter().any(|other| other["kind"] != binding["kind"] && name(other) == policy) {
            return Err(ManifestError::NoPolicy(name(binding).to_string(), policy.to_string()));
        }
    }
    objects.sort_by(|a, b| a.meta().name.cmp(&b.meta().name));
    Ok(objects)
}

fn name(object: &Value) -> &Value {
    &object["metadata"]["name"]
}

/// With lists flattened.
fn documents(text: &str) -> Result<Vec<Value>, Problem> {
    let mut objects = Vec::new();
    for document in yaml::documents(text, yaml::Dialect::Object).map_err(|error| Problem::Decode(error.to_string()))? {
        if let Some(duplicate) = document.duplicates.first() {
            return Err(Problem::Decode(duplicate.to_string()));
        }
        let value = document.value;
        let (Some(kind), Some(items)) = (value["kind"].as_str().and_then(|kind| kind.strip_suffix("List")), value["items"].as_array())
        else {
            objects.extend(Some(value).filter(|value| !value.is_null()));
            continue;
        };
        for mut item in items.iter().cloned() {
            // The items of a typed list may omit their type.
            if let Some(fields) = item.as_object_mut() {
                fields.entry("kind").or_insert_with(|| kind.into());
                fields.entry("apiVersion").or_insert_with(|| value["apiVersion"].clone());
            }
            objects.push(item);
        }
    }
    Ok(objects)
}

fn decode(value: &Value, kinds: &[&str], features: &Features) -> Result<Box<dyn Object>, Problem> {
    let kind = value["kind"].as_str().unwrap_or_default();
    let row = kinds::find_kind(GROUP, "v1", kind).filter(|row| kinds.contains(&kind) && value["apiVersion"] == row.info().api_version());
    let row = row.ok_or_else(|| Problem::Kind(format!("{}, Kind={kind}", value["apiVersion"])))?;
    if let Some(error) = row.schema().and_then(|schema| kinds::check::check_value(value, schema).strict_error(&[])) {
        return Err(Problem::Decode(error));
    }
    let mut object = row.from_value(value).map_err(|error| Problem::Decode(error.0))?;
    let name = object.meta().name.clone().unwrap_or_default();
    if !name.ends_with(SUFFIX) {
        return Err(Problem::Name(name));
    }
    if let Some(field) = api_reference(value) {
        return Err(Problem::Reference(name, field));
    }
    row.default_fields(object.as_mut(), features);
    let mut errors = FieldErrors::default();
    kinds::validation::created(row, object.as_ref(), &mut errors, features);
    if errors.is_empty() { Ok(object) } else { Err(Problem::Validation(api::StatusError::invalid(GROUP, kind, &name, &errors))) }
}

/// A static configuration must not depend on an object that API clients can change.
fn api_reference(object: &Value) -> Option<&'static str> {
    let services =
        object["webhooks"].as_array().into_iter().flatten().map(|hook| ("clientConfig.service", &hook["clientConfig"]["service"]));
    let params = [("spec.paramKind", &object["spec"]["paramKind"]), ("spec.paramRef", &object["spec"]["paramRef"])];
    services.chain(params).find(|(_, reference)| !reference.is_null()).map(|(field, _)| field)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_manifests_are_refused() {
        const POLICY: &str = "apiVersion: admissionregistration.k8s.io/v1\nkind: ValidatingAdmissionPolicy\nmetadata: {name: a.static.k8s.io}\n\
            spec: {validations: [{expression: 'true'}], matchConstraints: {resourceRules: [{operations: ['*'], apiGroups: [''], apiVersions: [v1], resources: [pods]}]}}\n";
        const BINDINGS: &str = "---\napiVersion: admissionregistration.k8s.io/v1\nkind: ValidatingAdmissionPolicyBindingList\n\
            items: [{metadata: {name: a.static.k8s.io}, spec: {policyName: a.static.k8s.io, validationActions: [Deny]}}]\n";
        let kinds = ["ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"];
        let count = |text: String| parse(&vec![("a.yaml".into(), text)], &kinds, &Features::default()).map(|objects| objects.len());
        assert_eq!(count(format!("{POLICY}{BINDINGS}")).unwrap(), 2);
        for (text, expected) in [
            (BINDINGS.to_owned(), "does not exist in the manifest directory"),
            (format!("{POLICY}---\n{POLICY}"), "duplicate name"),
            (POLICY.replace(SUFFIX, ""), "must have a name ending with"),
            (POLICY.replace("Validating", "Mutating"), "unsupported resource type"),
            (POLICY.replace("validations", "checks"), "unknown field"),
            (POLICY.replace("'true'", "'1 +'"), "spec.validations[0].expression"),
            (POLICY.replace("spec: {", "spec: {paramKind: {apiVersion: v1, kind: ConfigMap}, "), "spec.paramKind is not supported"),
            ("[1]".to_owned(), "unsupported resource type"),
        ] {
            let error = count(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
