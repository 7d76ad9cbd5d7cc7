//! The table beside upstream's data, under `make spec`: its list of resources, and its objects of every kind with something in every field.

use super::*;
use crate::{proto, spec};

/// Upstream's objects have made-up words in every field; where hooks go by one, it gets a value that exists.
fn meaningful(mut object: Value) -> Value {
    match object["kind"].as_str() {
        Some("Service") => object["spec"]["type"] = "LoadBalancer".into(),
        // Its sample has a time that is null, which no client sends.
        Some("PodDisruptionBudget") => object["status"]["disruptedPods"] = json!({"a": "2004-01-01T01:01:01Z"}),
        _ => {}
    }
    for group in ["/spec", "/spec/podGroupTemplates/0"] {
        if let Some(mode @ Value::String(_)) = object.pointer_mut(&format!("{group}/disruptionMode")) {
            *mode = "Pod".into();
        }
    }
    // The retired fields that are refused.
    api::versions::each(&mut object, "/spec", |spec| _ = spec.remove("continueToken"));
    api::versions::each(&mut object, "/spec/deviceSelector", |fields| {
        fields.retain(|name, _| name != "deviceClassName" && name != "selectors")
    });
    for pod in ["/spec", "/template/spec", "/spec/template/spec", "/spec/jobTemplate/spec/template/spec"] {
        api::versions::each(&mut object, pod, |spec| _ = spec.contains_key("containers").then(|| spec.remove("workloadRef")));
    }
    object
}

fn written(row: &dyn Row, mut value: Value) -> Value {
    crate::omit::empties(&mut value, row.schema());
    // We write these, and Go does only if it was sent them.
    api::versions::each(&mut value, "/spec/volumeClaimTemplates", |claim| claim.retain(|name, _| name != "apiVersion" && name != "kind"));
    value
}

/// An object that breaks many rules still round trips, defaults idempotently, stays as it is in an update to the same, and prints.
fn full(label: &str, row: &dyn Row, value: &Value) {
    let (mut object, features) = (decode(row, value), &spec::features());
    assert_eq!(written(row, object.to_value()), written(row, value.clone()), "{label}: decoding changes it");
    let value = object.to_value();
    let bytes = proto::from_value(&value).unwrap_or_else(|error| panic!("{label}: {error}"));
    assert_eq!(decode(row, &proto::to_value(&bytes).unwrap()).to_value(), value, "{label}: protobuf round trip");
    row.default_fields(object.as_mut(), features);
    let once = object.to_value();
    row.default_fields(object.as_mut(), features);
    assert_eq!(object.to_value(), once, "{label}: defaults are not idempotent");
    let old = object.clone_object();
    row.prepare_update(object.as_mut(), old.as_ref(), features);
    row.prepare_status_update(object.as_mut(), old.as_ref(), features);
    assert_eq!(object.to_value(), once, "{label}: an update to the same changes something");
    let mut errors = FieldErrors::default();
    row.validate(object.as_ref(), &mut errors, features);
    row.validate_update(object.as_ref(), old.as_ref(), &mut errors, features);
    row.validate_status_update(object.as_ref(), old.as_ref(), &mut errors, features);
    row.prepare_create(object.as_mut(), features);
    crate::warnings::of(row, object.as_ref(), None, features);
    assert_eq!(row.cells(object.as_ref(), jiff::Timestamp::UNIX_EPOCH).len(), row.columns().len(), "{label}");
}

#[test]
#[ignore = "needs OXIKUBE_SPEC"]
fn spec_objects_pass_the_hooks() {
    for row in crate::releases::rows(&spec::features()) {
        let info = row.info();
        // The kinds of servers that upstream builds from repositories of their own: its data has none.
        if ["apiregistration.k8s.io", "apiextensions.k8s.io"].contains(&info.group) {
            continue;
        }
        let group = if info.group.is_empty() { "core" } else { info.group };
        let path = spec::directory().join(format!("objects/{group}.{}.{}.json", info.version, info.kind));
        let bytes = std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let mut value = meaningful(serde_json::from_slice(&bytes).unwrap());
        // No write keeps more of them than their names, upstream's neither.
        if info.kind == "ServiceAccount" {
            value["secrets"] = json!([{"name": "a"}]);
        }
        full(&format!("{} {}", info.api_version(), info.kind), row, &value);
    }
}

/// What the list says of a resource: `verbs|short names|categories|namespaced`.
fn facts_of(verbs: &str, short_names: &str, categories: &str, is_namespaced: bool) -> String {
    let sorted = |text: &str| text.split(',').filter_map(verb_of).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(",");
    format!("{}|{}|{}|{is_namespaced}", sorted(verbs), sorted(short_names), sorted(categories))
}

/// The RBAC verb of a method that is passed through (`connect:POST`); other words are what they are.
fn verb_of(word: &str) -> Option<&str> {
    match word {
        "connect:GET" => Some("get"),
        "connect:POST" => Some("create"),
        "connect:PUT" => Some("update"),
        "connect:PATCH" => Some("patch"),
        "connect:DELETE" => Some("delete"),
        _ if word.starts_with("connect:") => None,
        _ => Some(word),
    }
}

#[test]
#[ignore = "needs OXIKUBE_SPEC"]
fn spec_resources_agree() {
    let text = std::fs::read_to_string(spec::directory().join("resources.tsv")).unwrap();
    let mut wrong = Vec::new();
    for line in text.lines().skip(1) {
        let columns: Vec<&str> = line.split('\t').collect();
        let [group, version, resource, subresource, _, namespaced, verbs, short_names, categories] = columns[..] else {
            panic!("{line:?} has {} columns", columns.len());
        };
        let at = format!("{group}/{version} {resource}/{subresource}");
        let Some(row) = find(group, version, resource) else {
            wrong.push(format!("{at}: no row"));
            continue;
        };
        let info = row.info();
        let expected = facts_of(verbs, short_names, categories, namespaced == "true");
        let ours = match info.subresources.iter().find(|found| found.name == subresource) {
            _ if subresource.is_empty() => {
                facts_of(&info.verbs.join(","), &info.short_names.join(","), &info.categories.join(","), info.is_namespaced())
            }
            Some(found) => facts_of(&found.verbs.join(","), short_names, categories, info.is_namespaced()),
            None => "nothing".to_owned(),
        };
        if ours != expected {
            wrong.push(format!("{at}: {ours}, upstream {expected}"));
        }
    }
    assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
}
