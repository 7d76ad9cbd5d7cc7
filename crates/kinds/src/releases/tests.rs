//! Tests of every gated or release-dependent field, and of moves between releases.

use std::collections::BTreeSet;

use api::features::Gate;
use serde_json::json;

use super::*;
use crate::facts::{Field, Shape, Special};
use crate::spec::everything;

fn row_of(kind: &str, features: &Features) -> &'static ReleaseRow {
    rows(features).into_iter().find(|row| row.info().kind == kind).and_then(Row::in_release).unwrap()
}

fn sample(shape: Shape) -> Value {
    match shape {
        Shape::Bool => json!(true),
        Shape::Int32 | Shape::Int64 => json!(1),
        Shape::List(item) => json!([sample(*item)]),
        Shape::Map(item) => json!({"0": sample(*item)}),
        Shape::Type(id) if id.facts().special == Special::None => json!({}),
        _ => json!("1234"),
    }
}

/// For each place where a chosen field can be: the field, its JSON pointer, and a value in which only it is set.
fn places(shape: Shape, is_chosen: fn(&Field) -> bool, outer: &mut Vec<Shape>) -> Vec<(&'static Field, String, Value)> {
    if let Shape::List(item) | Shape::Map(item) = shape {
        let wrap = |value| if matches!(shape, Shape::List(_)) { json!([value]) } else { json!({"0": value}) };
        return places(*item, is_chosen, outer).into_iter().map(|(field, at, value)| (field, format!("/0{at}"), wrap(value))).collect();
    }
    let Some(facts) = shape.facts().filter(|_| !outer.contains(&shape)) else { return Vec::new() };
    outer.push(shape);
    let mut found = Vec::new();
    for parent in facts.fields.iter().filter(|field| field.availability.until.is_none()) {
        let own = is_chosen(parent).then(|| (parent, String::new(), sample(parent.shape)));
        let all = own.into_iter().chain(places(parent.shape, is_chosen, outer));
        found.extend(all.map(|(field, at, value)| (field, format!("/{}{at}", parent.name), json!({parent.name: value}))));
    }
    outer.pop();
    found
}

/// `places` in every kind. Returns how many different fields there were.
fn each_place(is_chosen: fn(&Field) -> bool, check: impl Fn(&dyn Row, &Field, &str, &Value)) -> usize {
    let mut fields = BTreeSet::new();
    for row in crate::rows().iter().filter(|row| row.info().stored_as.is_none()) {
        for (field, pointer, value) in places(Shape::Type(facts::id_of(row.type_name()).unwrap()), is_chosen, &mut Vec::new()) {
            check(*row, field, &pointer, &value);
            fields.insert(std::ptr::from_ref(field));
        }
    }
    fields.len()
}

#[test]
fn disabled_fields_are_dropped_unless_in_use() {
    let on = Gate::all().fold(Features::of(Release::NEWEST), |features, gate| features.with(gate, true));
    let check = |row: &dyn Row, field: &Field, pointer: &str, value: &Value| {
        let (kind, gate) = (row.info().kind, field.availability.gates[0]);
        let (empty, full) = (row.from_value(&json!({})).unwrap(), row.from_value(value).unwrap());
        let is_kept = |features: &Features, old: &dyn crate::Object| {
            let (row, mut object) = (row_of(kind, features), full.clone_object());
            row.drop_disabled_unless(object.as_mut(), |_| row.disabled_in(old));
            object.to_value().pointer(pointer).is_some()
        };
        let off = on.clone().with(gate, false);
        assert_eq!([is_kept(&on, &*empty), is_kept(&off, &*empty), is_kept(&off, &*full)], [true, false, true], "{gate} {kind} {pointer}");
    };
    assert!(each_place(|field| !field.availability.gates.is_empty(), check) > 120);
}

#[test]
fn newer_fields_are_unknown() {
    let check = |row: &dyn Row, field: &Field, pointer: &str, value: &Value| {
        let before = everything(Release::of(field.availability.since.unwrap().minor() - 1));
        let (row, json) = (row_of(row.info().kind, &before), value.to_string());
        assert!(row.decode_flawless(json.as_bytes()).is_none(), "{json}");
        assert_eq!(crate::check::check_value(value, row.schema().unwrap()).problems.len(), 1, "{json}");
        let mut stored = row.decode(json.as_bytes()).unwrap().to_value();
        crate::omit::empties(&mut stored, row.schema());
        assert_eq!(stored.pointer(pointer), None, "{json}");
    };
    assert!(each_place(|field| field.availability.since.is_some(), check) > 40);
}

#[test]
fn some_gates_remove_more_than_their_field() {
    let container = |fields: Value| json!({"containers": [fields]});
    let init = |policy: Value| json!({"initContainers": [{"restartPolicy": "Always"}, {"restartPolicy": policy}]});
    let mount = |kind: &str| container(json!({"securityContext": {"procMount": kind}}));
    let volumes = json!({"volumes": [{"name": "a", "image": {}}], "containers": [{"volumeMounts": [{"name": "a"}, {"name": "b"}]}]});
    for (gate, kind, sent, expected) in [
        (Gate::ContainerStopSignals, "Pod", container(json!({"lifecycle": {"stopSignal": "SIGHUP"}})), container(json!({}))),
        (Gate::ContainerRestartRules, "Pod", container(json!({"restartPolicy": "Always"})), container(json!({}))),
        (Gate::ContainerRestartRules, "Pod", init(json!("Never")), init(Value::Null)),
        (Gate::ProcMountType, "Job", json!({"template": {"spec": mount("Unmasked")}}), json!({"template": {"spec": mount("Default")}})),
        (Gate::ImageVolume, "Pod", volumes, container(json!({"volumeMounts": [{"name": "b"}]}))),
        (Gate::CrossNamespaceVolumeDataSource, "PersistentVolumeClaim", json!({"dataSourceRef": {"namespace": "a"}}), json!({})),
    ] {
        let row = row_of(kind, &Features::of(Release::of(34)).with(gate, false));
        let [mut object, expected] = [sent, expected].map(|spec| row.from_value(&json!({"spec": spec})).unwrap());
        row.drop_disabled_unless(object.as_mut(), |_| Vec::new());
        assert_eq!(object.to_value(), expected.to_value(), "{gate}");
    }
}

#[test]
fn retired_fields_are_kept_or_refused() {
    let mappings = json!({"cpu": {"allocationMultiplier": "2"}, "memory": {"allocationMultiplier": "1", "capacityKey": "a"}});
    let devices = json!([{"name": "a", "nodeAllocatableResourceMappings": mappings}]);
    let slice = row_of("ResourceSlice", &Features::default()).decode(json!({"spec": {"devices": devices}}).to_string().as_bytes());
    assert_eq!(slice.unwrap().to_value()["spec"]["devices"], devices);
    let status = json!({"nodeAllocatableResourceClaimStatuses": [{"resourceClaimName": "a", "resources": {"cpu": "1"}}]});
    let row = row_of("Pod", &everything(Release::of(36)));
    let pod = row.from_value(&json!({"status": status})).unwrap().get::<api::core::v1::Pod>().unwrap().clone();
    assert_eq!(row.adopt(Box::new(pod)).to_value()["status"], status);
    // Without its selector, the rule would taint every device.
    let rule =
        row_of("DeviceTaintRule", &everything(Release::of(34))).from_value(&json!({"spec": {"deviceSelector": {"deviceClassName": "a"}}}));
    assert_eq!(rule.err().unwrap().0, "oxikube does not support the alpha field spec.deviceSelector.deviceClassName");
}

#[test]
fn each_release_serves_the_versions_that_it_stores_and_that_clients_ask_for() {
    for release in Release::all() {
        let rows = rows(&everything(release));
        for row in rows.iter().filter_map(|row| row.in_release()) {
            let storage = row.storage().map_or(row.type_name(), |storage| storage.info().schema);
            assert!(facts::type_of(storage).unwrap().availability.is_in(release), "{release} {storage}");
        }
        for kind in api::versions::VERSIONED {
            let served = rows.iter().map(|row| row.info()).filter(|info| info.kind == kind.kind);
            let preferred = served.max_by_key(|info| crate::custom::versions::rank(info.version)).map(KindInfo::api_version);
            assert_eq!(kind.api_version(release), preferred.as_deref(), "{release} {}", kind.kind);
        }
    }
}

#[test]
fn a_move_reports_what_it_loses() {
    let (at, fields) = (|minor| Features::of(Release::of(minor)), |path: &str| Some(Loss::Fields(vec![path.into()])));
    let (groups, scheduling) = (at(36).with(Gate::GenericWorkload, true), "scheduling.k8s.io/v1beta1");
    for (version, kind, spec, target, expected) in [
        ("v1", "Pod", json!({"volumes": [{"emptyDir": {"mode": 1}}]}), at(36), fields("spec.volumes[0].emptyDir.mode")),
        ("v1", "Pod", json!({"hostnameOverride": "disabled"}), at(34), None),
        ("storage.k8s.io/v1", "CSINode", json!({}), at(36), None),
        ("certificates.k8s.io/v1", "ClusterTrustBundle", json!({}), at(36), Some(Loss::Kind)),
        ("admissionregistration.k8s.io/v1", "MutatingAdmissionPolicy", json!({}), at(35), Some(Loss::Kind)),
        (scheduling, "PodGroup", json!({"disruptionMode": {"all": {}}, "workloadRef": {}}), groups.clone(), None),
        (scheduling, "PodGroup", json!({"preemptionPolicy": "Never"}), groups, fields("spec.preemptionPolicy")),
        ("example.com/v1", "Pod", json!({"a": 1}), at(34), None),
    ] {
        assert_eq!(loss(&json!({"apiVersion": version, "kind": kind, "spec": spec, "status": {}}), &target), expected, "{kind} {spec}");
    }
    let gone: Vec<_> = removed(&at(36), &at(37)).iter().map(|info| (info.version, info.resource)).collect();
    assert_eq!(gone, ["ipaddresses", "servicecidrs", "volumeattributesclasses"].map(|resource| ("v1beta1", resource)));
}

#[test]
fn columns_follow_the_release() {
    let node = json!({"status": {"nodeInfo": {"kernelVersion": "6.1", "architecture": "arm64"}}});
    let definition = json!({"spec": {"versions": [{"name": "v1", "served": true, "storage": true}, {"name": "v2"}]}});
    for (kind, object, column, minor, expected) in [
        ("ServiceAccount", json!({"secrets": [{}]}), "Secrets", 35, json!([1, null])),
        ("Node", node, "Kernel-Version", 36, json!(["6.1", "6.1 (arm64)"])),
        ("CustomResourceDefinition", definition, "Versions", 37, json!([null, "v1(storage)"])),
    ] {
        let cell = |minor| {
            let row = row_of(kind, &Features::of(Release::of(minor)));
            let cells = row.cells(&*row.from_value(&object).unwrap(), jiff::Timestamp::UNIX_EPOCH);
            assert_eq!(cells.len(), row.columns().len());
            row.columns().iter().zip(cells).find(|(own, _)| own.name == column).map(|(_, cell)| cell)
        };
        assert_eq!(json!([cell(minor - 1), cell(minor)]), expected);
    }
}
