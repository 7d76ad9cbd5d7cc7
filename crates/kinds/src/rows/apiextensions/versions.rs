//! Rules on the versions of a definition.

use api::features::Features;
use api::{FieldErrors, Path, names};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceColumnDefinition, CustomResourceDefinitionSpec, CustomResourceDefinitionVersion, CustomResourceSubresourceScale,
    SelectableField,
};
use serde_json::Value;

use super::rules::joined;
use super::schemas;
use crate::validation::{required, shown};

/// Upstream takes what is the same in all versions out of them before it looks: its errors say so.
fn place(path: &Path, index: usize, same: bool, general: &str, own: &str) -> Path {
    if same { path.child(general) } else { path.child("versions").index(index).child(own) }
}

/// What a version may have in common with all others.
struct Same {
    schema: bool,
    subresources: bool,
    columns: bool,
    fields: bool,
}

pub fn check(errors: &mut FieldErrors, path: &Path, spec: &CustomResourceDefinitionSpec, features: &Features) {
    let (list, list_path) = (&spec.versions, path.child("versions"));
    let same = |part: fn(&CustomResourceDefinitionVersion) -> Value| list.iter().all(|version| part(version) == part(&list[0]));
    let same = Same {
        schema: same(|version| shown(&version.schema)),
        subresources: same(|version| shown(&version.subresources)),
        columns: same(|version| shown(&version.additional_printer_columns)),
        fields: same(|version| shown(&version.selectable_fields)),
    };
    for (index, own) in list.iter().enumerate() {
        joined(errors, &list_path.index(index).child("name"), &own.name, &names::dns_1035_label(&own.name));
        version(errors, path, (index, own), &same, features);
    }
    if list.iter().enumerate().any(|(index, version)| list[..index].iter().any(|other| other.name == version.name)) {
        errors.invalid(&list_path, "", "must contain unique version names");
    }
    if list.iter().filter(|version| version.storage).count() != 1 {
        errors.invalid(&list_path, "", "must have exactly one version marked as storage version");
    }
}

fn version(
    errors: &mut FieldErrors,
    path: &Path,
    (index, version): (usize, &CustomResourceDefinitionVersion),
    same: &Same,
    features: &Features,
) {
    let subresources = version.subresources.as_ref();
    let schema = version.schema.as_ref().and_then(|schema| schema.open_api_v3_schema.as_ref()).map(shown);
    let Some(mut schema) = schema else {
        errors.required(&path.child("versions").index(index).child("schema").child("openAPIV3Schema"), "");
        return;
    };
    crate::custom::structure::make_whole(&mut schema);
    if index == 0 || !same.schema {
        let has_status = subresources.is_some_and(|subresources| subresources.status.is_some());
        schemas::check(errors, &place(path, index, same.schema, "validation", "schema"), &schema, has_status, features);
    }
    if index == 0 || !same.subresources {
        let path = place(path, index, same.subresources, "subresources", "subresources");
        let scale = subresources.and_then(|subresources| subresources.scale.as_ref());
        scale.iter().for_each(|scale| self::scale(errors, &path, scale));
    }
    if index == 0 || !same.columns {
        let path = place(path, index, same.columns, "additionalPrinterColumns", "additionalPrinterColumns");
        for (index, column) in version.additional_printer_columns.iter().flatten().enumerate() {
            self::column(errors, &path.index(index), column);
        }
    }
    if index == 0 || !same.fields {
        let path = place(path, index, same.fields, "selectableFields", "selectableFields");
        selectable(errors, &path, version.selectable_fields.as_deref().unwrap_or_default(), &schema);
    }
}

/// Fields for selectors: texts, whole numbers and flags that the schema has.
fn selectable(errors: &mut FieldErrors, path: &Path, fields: &[SelectableField], schema: &Value) {
    const DETAIL: &str =
        "must point to a field of type string, boolean or integer. Enum string fields and strings with formats are allowed.";
    for (index, field) in fields.iter().enumerate() {
        let (path, text) = (path.index(index).child("jsonPath"), field.json_path.as_str());
        if text.is_empty() {
            errors.required(&path, "");
            continue;
        }
        let found = match field_at(text, schema) {
            Ok(found) => found,
            Err(problem) => {
                errors.invalid(&path, text, &format!("is an invalid path: {problem}"));
                continue;
            }
        };
        if text.split('.').nth(1) == Some("metadata") {
            errors.invalid(&path, text, "must not point to fields in metadata");
        }
        if !matches!(found["type"].as_str(), Some("string" | "boolean" | "integer")) {
            errors.invalid(&path, text, DETAIL);
        }
        if fields[..index].iter().any(|other| other.json_path == text) {
            errors.duplicate(&path, text);
        }
    }
    if fields.len() > 8 {
        errors.too_many(path, fields.len(), 8);
    }
}

fn field_at<'a>(text: &str, schema: &'a Value) -> Result<&'a Value, String> {
    if text.contains('[') {
        return Err("array notation is not allowed".into());
    }
    let Some(names) = text.strip_prefix('.') else { return Err(format!("expected [ or . but got: {text}")) };
    names.split('.').try_fold(schema, |schema, name| {
        let known = schema.get("properties").map_or_else(|| schema.get("additionalProperties"), |properties| properties.get(name));
        known.filter(|field| field.is_object()).ok_or_else(|| "does not refer to a valid field".to_owned())
    })
}

fn json_path(errors: &mut FieldErrors, path: &Path, text: &str, starts: &[&str], detail: &str) {
    if text.is_empty() {
        errors.required(path, "");
    } else if !text.starts_with('.') {
        errors.invalid(path, text, "must be a simple json path starting with .");
    } else if !starts.iter().any(|start| text.starts_with(start)) {
        errors.invalid(path, text, detail);
    }
}

fn scale(errors: &mut FieldErrors, path: &Path, scale: &CustomResourceSubresourceScale) {
    let path = path.child("scale");
    json_path(errors, &path.child("specReplicasPath"), &scale.spec_replicas_path, &[".spec."], "should be a json path under .spec");
    json_path(errors, &path.child("statusReplicasPath"), &scale.status_replicas_path, &[".status."], "should be a json path under .status");
    if let Some(selector) = scale.label_selector_path.as_deref().filter(|path| !path.is_empty()) {
        let detail = "should be a json path under either .spec or .status";
        json_path(errors, &path.child("labelSelectorPath"), selector, &[".spec.", ".status."], detail);
    }
}

fn column(errors: &mut FieldErrors, path: &Path, column: &CustomResourceColumnDefinition) {
    const TYPES: &[&str] = &["boolean", "date", "integer", "number", "string"];
    const FORMATS: &[&str] = &["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
    required(errors, &path.child("name"), &column.name, "");
    let detail = |known: &[&str]| format!("must be one of {}", known.join(","));
    if column.type_.is_empty() {
        errors.required(&path.child("type"), &detail(TYPES));
    } else if !TYPES.contains(&column.type_.as_str()) {
        errors.invalid(&path.child("type"), &column.type_, &detail(TYPES));
    }
    if let Some(format) = column.format.as_deref().filter(|format| !format.is_empty() && !FORMATS.contains(format)) {
        errors.invalid(&path.child("format"), format, &detail(FORMATS));
    }
    json_path(errors, &path.child("JSONPath"), &column.json_path, &["."], "");
}
