//! An object as Go would write it: without empty lists and maps and the zeros that it leaves out, with those that it always writes, with canonical
//! quantities. The same object is to have the same bytes here, or `kubectl diff` shows `labels: {}`. Must not touch pointers, where empty means something.

use serde_json::Value;

use crate::facts::{Field, Shape, Special};
use crate::scalars;
use crate::schema::Schema;

pub(crate) const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// An object as it is stored: the store knows its version, and nobody uses its link.
pub fn at_rest(object: &mut Value, schema: Option<Schema<'_>>) {
    if let Some(meta) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        meta.remove("resourceVersion");
        meta.remove("selfLink");
    }
    empties(object, schema);
}

/// Drops what Go would not write from an object of the schema, and adds what it always writes. Metadata is known whatever the kind.
pub fn empties(object: &mut Value, schema: Option<Schema<'_>>) {
    match schema {
        Some(schema @ Schema::Built { .. }) => as_go(object, schema),
        _ => {
            if let (Some(meta), Some(schema)) = (object.get_mut("metadata"), Schema::of(OBJECT_META)) {
                as_go(meta, schema);
            }
        }
    }
}

/// The same for a value of any type.
pub fn as_go(value: &mut Value, schema: Schema<'_>) {
    let Schema::Built { shape, .. } = schema else { return };
    match (value, shape) {
        (Value::Object(fields), Shape::Type(id)) if id.facts().special == Special::None => {
            let facts = id.facts();
            // Both are in the order of their names: one walk finds all.
            let mut known = facts.fields.iter().peekable();
            fields.retain(|name, value| {
                while known.next_if(|field| field.name < name.as_str()).is_some() {}
                let Some(field) = known.next_if(|field| field.name == name) else { return true };
                as_go(value, Schema::built(field.shape, Some(field)));
                !is_omitted(field, value)
            });
            for field in facts.fields.iter().filter(|field| field.is_value) {
                if !fields.contains_key(field.name) {
                    let mut value = field.shape.zero().clone();
                    as_go(&mut value, Schema::built(field.shape, Some(field)));
                    fields.insert(field.name.to_owned(), value);
                }
            }
        }
        (Value::String(text), _) if shape.is_quantity() => scalars::canonicalize(text),
        (value @ Value::Number(_), _) if shape.is_quantity() => *value = scalars::canonical_quantity(&value.to_string()).into(),
        (Value::Object(entries), Shape::Map(inner)) => {
            entries.values_mut().for_each(|value| as_go(value, Schema::built(*inner, None)));
        }
        (Value::Array(items), Shape::List(inner)) => {
            items.iter_mut().for_each(|item| as_go(item, Schema::built(*inner, None)));
        }
        _ => {}
    }
}

pub(crate) fn is_omitted(field: &Field, value: &Value) -> bool {
    match (field.shape, value) {
        (Shape::List(_), Value::Array(items)) => items.is_empty() && !field.is_value,
        (Shape::Map(_), Value::Object(entries)) => entries.is_empty() && !field.is_value,
        (_, Value::Bool(false)) => field.omits_zero,
        (_, Value::String(text)) => field.omits_zero && text.is_empty(),
        (_, Value::Number(number)) => field.omits_zero && number.as_i64() == Some(0),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(schema: &str, mut object: Value, expected: Value) {
        empties(&mut object, Schema::of(schema));
        assert_eq!(object, expected);
    }

    #[test]
    fn what_go_leaves_out_goes() {
        let meta = json!({
            "name": "a", "generateName": "", "annotations": {}, "labels": {}, "finalizers": [], "ownerReferences": [], "managedFields": [],
        });
        check("io.k8s.api.core.v1.ConfigMap", json!({"metadata": meta, "data": {}}), json!({"metadata": {"name": "a"}}));
        check("no.such.Kind", json!({"metadata": meta, "data": {}}), json!({"metadata": {"name": "a"}, "data": {}}));
        check(
            "io.k8s.api.core.v1.PodSpec",
            json!({"containers": [{"name": "c", "env": [], "resources": {"limits": {}}}], "volumes": [{"name": "v", "emptyDir": {}}]}),
            json!({"containers": [{"name": "c", "resources": {}}], "volumes": [{"name": "v", "emptyDir": {}}]}),
        );
        check("io.k8s.api.apps.v1.DeploymentStatus", json!({"updatedReplicas": 0, "replicas": 2}), json!({"replicas": 2}));
    }

    #[test]
    fn zeros_go_unless_they_are_behind_a_pointer() {
        let spec = json!({"storageClassName": "", "volumeAttributesClassName": "", "claimRef": {"uid": ""}});
        check("io.k8s.api.core.v1.PersistentVolumeSpec", spec, json!({"volumeAttributesClassName": "", "claimRef": {}}));
        check("io.k8s.api.core.v1.EndpointPort", json!({"name": "", "port": 0}), json!({"port": 0}));
        check("io.k8s.api.discovery.v1.EndpointPort", json!({"name": ""}), json!({"name": ""}));
        check("io.k8s.api.discovery.v1.Endpoint", json!({}), json!({"conditions": {}}));
        let schema = json!({"id": "", "nullable": false, "minimum": 0, "minLength": 0});
        let name = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps";
        check(name, schema, json!({"minimum": 0, "minLength": 0}));
        // Its controller answers those that have no status.
        let request = json!({"metadata": {}, "spec": {"driver": "d"}});
        check("io.k8s.api.resource.v1alpha3.ResourcePoolStatusRequest", request.clone(), request);
    }

    #[test]
    fn quantities_are_canonical() {
        check(
            "io.k8s.api.resource.v1.CapacityRequirements",
            json!({"requests": {"a": "1.5", "b": "0.0001", "c": 0.5, "d": 1000, "e": "1024Mi", "f": "lots"}}),
            json!({"requests": {"a": "1500m", "b": "100u", "c": "500m", "d": "1k", "e": "1Gi", "f": "lots"}}),
        );
    }

    #[test]
    fn what_go_always_writes_comes() {
        let mut template = json!({"spec": {
            "containers": [{"name": "c", "env": [{"name": "A", "value": ""}], "workingDir": "", "tty": false}],
            "volumes": [{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": {"storageClassName": ""}}}}],
        }});
        as_go(&mut template, Schema::of("io.k8s.api.core.v1.PodTemplateSpec").expect("a schema"));
        let expected = json!({"metadata": {}, "spec": {
            "containers": [{"name": "c", "env": [{"name": "A"}], "resources": {}}],
            "volumes": [{"name": "v", "ephemeral": {"volumeClaimTemplate": {"metadata": {}, "spec": {"storageClassName": "", "resources": {}}}}}],
        }});
        assert_eq!(template, expected);
    }

    #[test]
    fn what_go_writes_stays() {
        let check = |schema: &str, object: Value| check(schema, object.clone(), object);
        check("io.k8s.api.rbac.v1.Role", json!({"metadata": {"name": "a"}, "rules": []}));
        check("io.k8s.api.discovery.v1.EndpointSlice", json!({"addressType": "IPv4", "endpoints": [], "metadata": {}, "ports": []}));
        check("io.k8s.api.apps.v1.ReplicaSetStatus", json!({"replicas": 0}));
        check("io.k8s.api.networking.v1.NetworkPolicySpec", json!({"podSelector": {}}));
        check("io.k8s.api.core.v1.PersistentVolumeClaimSpec", json!({"resources": {}, "storageClassName": ""}));
        let pod = json!({"automountServiceAccountToken": false, "containers": [], "terminationGracePeriodSeconds": 0});
        check("io.k8s.api.core.v1.PodSpec", pod);
        let schema = json!({"openAPIV3Schema": {"default": {}, "enum": [[]]}});
        check("io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.CustomResourceValidation", schema);
    }
    #[test]
    fn zeros_and_nulls_that_go_writes_come() {
        let budget = json!({
            "metadata": {}, "spec": {},
            "status": {"currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0},
        });
        check("io.k8s.api.policy.v1.PodDisruptionBudget", json!({}), budget);
        check("io.k8s.api.autoscaling.v2.HorizontalPodAutoscalerStatus", json!({}), json!({"currentMetrics": null, "desiredReplicas": 0}));
        let condition = json!({"type": "Ready", "status": "True"});
        let expected = json!({"type": "Ready", "status": "True", "lastProbeTime": null, "lastTransitionTime": null});
        check("io.k8s.api.core.v1.PodCondition", condition, expected);
    }
}
