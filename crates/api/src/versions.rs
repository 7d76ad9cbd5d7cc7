//! Kinds whose served version differs by release. Each has one Rust type, and its other versions are conversions of the JSON.

use k8s_openapi::Resource;
use serde_json::{Map, Value, json};

use crate::features::Gate;
use crate::release::Release;
use crate::{certificates, resource, scheduling, storagemigration};

/// A kind that components read, and that some release does not serve in the version of its type.
pub struct Versioned {
    pub kind: &'static str,
    pub resource: &'static str,
    /// The apiVersion of the Rust type.
    pub typed: &'static str,
    /// No component reads the kind while this is off.
    pub gate: Gate,
    /// Each preferred apiVersion with its first minor release, oldest first.
    preferred: &'static [(u8, &'static str)],
}

pub static VERSIONED: &[Versioned] = &[
    Versioned::of::<certificates::v1beta1::ClusterTrustBundle>(
        Gate::ClusterTrustBundle,
        &[(34, "certificates.k8s.io/v1beta1"), (37, "certificates.k8s.io/v1")],
    ),
    Versioned::of::<certificates::v1beta1::PodCertificateRequest>(
        Gate::PodCertificateRequest,
        &[(34, "certificates.k8s.io/v1alpha1"), (35, "certificates.k8s.io/v1beta1"), (37, "certificates.k8s.io/v1")],
    ),
    Versioned::of::<resource::v1beta2::DeviceTaintRule>(
        Gate::DRADeviceTaints,
        &[(34, "resource.k8s.io/v1alpha3"), (36, "resource.k8s.io/v1beta2"), (37, "resource.k8s.io/v1")],
    ),
    Versioned::of::<scheduling::v1beta1::PodGroup>(
        Gate::GenericWorkload,
        &[(36, "scheduling.k8s.io/v1alpha2"), (37, "scheduling.k8s.io/v1beta1")],
    ),
    Versioned::of::<scheduling::v1beta1::Workload>(
        Gate::GenericWorkload,
        &[(35, "scheduling.k8s.io/v1alpha1"), (36, "scheduling.k8s.io/v1alpha2"), (37, "scheduling.k8s.io/v1beta1")],
    ),
    Versioned::of::<storagemigration::v1beta1::StorageVersionMigration>(
        Gate::StorageVersionMigrator,
        &[(34, "storagemigration.k8s.io/v1alpha1"), (35, "storagemigration.k8s.io/v1beta1"), (37, "storagemigration.k8s.io/v1")],
    ),
];

impl Versioned {
    const fn of<K: Resource>(gate: Gate, preferred: &'static [(u8, &'static str)]) -> Self {
        Self { kind: K::KIND, resource: K::URL_PATH_SEGMENT, typed: K::API_VERSION, gate, preferred }
    }

    /// `None`: the release does not have the kind.
    pub fn api_version(&self, release: Release) -> Option<&'static str> {
        self.preferred.iter().rfind(|(first, _)| *first <= release.minor()).map(|(_, version)| *version)
    }
}

/// The apiVersion in which components request `K`. For a kind that is not in [`VERSIONED`], it is the type's own.
pub fn api_version<K: Resource>(release: Release) -> Option<&'static str> {
    let found = VERSIONED.iter().find(|kind| (kind.typed, kind.kind) == (K::API_VERSION, K::KIND));
    found.map_or(Some(K::API_VERSION), |kind| kind.api_version(release))
}

const DISRUPTION_MODES: [(&str, &str); 2] = [("Pod", "single"), ("PodGroup", "all")];
/// Holds `spec.resource.version` of a v1alpha1 StorageVersionMigration, which later versions do not have.
const MIGRATED_VERSION: &str = "storagemigration.alpha.kubernetes.io/version";

/// Moves the fields of an object or merge patch from where `api_version` has them to where the Rust type does.
pub fn to_typed(api_version: &str, object: &mut Value) {
    match api_version {
        "scheduling.k8s.io/v1alpha1" => {
            each(object, "/spec/podGroups", |group| rename(group, "policy", "schedulingPolicy"));
            each(object, "/spec", |spec| rename(spec, "podGroups", "podGroupTemplates"));
        }
        "scheduling.k8s.io/v1alpha2" => {
            each(object, "/spec/podGroupTemplateRef/workload", |workload| rename(workload, "podGroupTemplateName", "templateName"));
            each(object, "/spec", group_from_v1alpha2);
            each(object, "/spec/podGroupTemplates", group_from_v1alpha2);
        }
        "storagemigration.k8s.io/v1alpha1" => {
            each(object, "/status/conditions", |condition| rename(condition, "lastUpdateTime", "lastTransitionTime"));
            let Some(version) = take(object, "/spec/resource", "version").filter(Value::is_string) else { return };
            each(object, "/metadata", |meta| {
                if let annotations @ (Value::Null | Value::Object(_)) = meta.entry("annotations").or_insert(Value::Null) {
                    annotations[MIGRATED_VERSION] = version.clone();
                }
            });
        }
        _ => {}
    }
}

/// The reverse of [`to_typed`].
pub fn from_typed(api_version: &str, object: &mut Value) {
    match api_version {
        "scheduling.k8s.io/v1alpha1" => {
            each(object, "/spec", |spec| rename(spec, "podGroupTemplates", "podGroups"));
            each(object, "/spec/podGroups", |group| rename(group, "schedulingPolicy", "policy"));
        }
        "scheduling.k8s.io/v1alpha2" => {
            each(object, "/spec/workloadRef", |workload| rename(workload, "templateName", "podGroupTemplateName"));
            each(object, "/spec", group_to_v1alpha2);
            each(object, "/spec/podGroupTemplates", group_to_v1alpha2);
        }
        "storagemigration.k8s.io/v1alpha1" => {
            each(object, "/status/conditions", |condition| rename(condition, "lastTransitionTime", "lastUpdateTime"));
            let Some(version) = take(object, "/metadata/annotations", MIGRATED_VERSION) else { return };
            each(object, "/spec/resource", |resource| _ = resource.insert("version".into(), version.clone()));
            each(object, "/metadata", |meta| meta.retain(|name, value| name != "annotations" || *value != json!({})));
        }
        _ => {}
    }
}

fn group_from_v1alpha2(group: &mut Map<String, Value>) {
    if let Some(workload) = group.remove("podGroupTemplateRef").and_then(|mut reference| take(&mut reference, "", "workload")) {
        group.insert("workloadRef".into(), workload);
    }
    if let Some(mode) = group.get_mut("disruptionMode").filter(|mode| mode.is_string()) {
        // An unknown mode selects no member, which validation rejects.
        *mode = DISRUPTION_MODES.iter().filter(|(name, _)| *mode == *name).map(|(_, member)| (*member, json!({}))).collect();
    }
}

fn group_to_v1alpha2(group: &mut Map<String, Value>) {
    if let Some(workload) = group.remove("workloadRef") {
        group.insert("podGroupTemplateRef".into(), json!({"workload": workload}));
    }
    if let Some(mode) = group.get_mut("disruptionMode").filter(|mode| mode.is_object()) {
        *mode = DISRUPTION_MODES.iter().find(|(_, member)| !mode[member].is_null()).map_or("", |(name, _)| name).into();
    }
}

/// Changes the object at a JSON pointer, or each object of the list there.
pub fn each(root: &mut Value, pointer: &str, mut change: impl FnMut(&mut Map<String, Value>)) {
    match root.pointer_mut(pointer) {
        Some(Value::Object(fields)) => change(fields),
        Some(Value::Array(items)) => items.iter_mut().filter_map(Value::as_object_mut).for_each(change),
        _ => {}
    }
}

pub fn rename(fields: &mut Map<String, Value>, from: &str, to: &str) {
    if let Some(value) = fields.remove(from) {
        fields.insert(to.into(), value);
    }
}

fn take(root: &mut Value, pointer: &str, name: &str) -> Option<Value> {
    root.pointer_mut(pointer)?.as_object_mut()?.remove(name)
}
