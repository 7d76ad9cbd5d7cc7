//! A small object of every row that can be created as it is. `make compare` includes this file too, so it may use only serde_json.

use serde_json::{Value, json};

/// Without apiVersion and kind: the walk adds them, and the namespace.
pub fn fixture(group: &str, version: &str, kind: &str) -> Option<Value> {
    let value = match group {
        "" => core(kind)?,
        "apps" | "batch" | "autoscaling" | "policy" => workloads(version, kind)?,
        "networking.k8s.io" | "discovery.k8s.io" | "events.k8s.io" | "coordination.k8s.io" => network(kind)?,
        "authentication.k8s.io" | "authorization.k8s.io" | "rbac.authorization.k8s.io" | "certificates.k8s.io" => access(kind)?,
        "scheduling.k8s.io" if version == "v1alpha1" => json!({"spec": {"podGroups": [{"name": "a", "policy": {"basic": {}}}]}}),
        "resource.k8s.io" if version == "v1beta1" => older(kind)?,
        "storage.k8s.io" | "node.k8s.io" | "scheduling.k8s.io" | "resource.k8s.io" => node(kind)?,
        "internal.apiserver.k8s.io" | "storagemigration.k8s.io" | "lifecycle.k8s.io" => node(kind)?,
        _ => server(kind)?,
    };
    Some(named(value))
}

/// Sets the field at a dotted path, in which numbers are list indexes. Null removes it.
pub fn put(value: &mut Value, path: &str, new: Value) {
    let (first, rest) = path.split_once('.').map_or((path, None), |(first, rest)| (first, Some(rest)));
    let position: Option<usize> = first.parse().ok().filter(|_| !value.is_object());
    if value.is_null() {
        *value = if position.is_some() { json!([]) } else { json!({}) };
    }
    match (value, position, rest) {
        (Value::Array(list), Some(position), None) if new.is_null() => _ = list.remove(position),
        (Value::Array(list), Some(position), rest) => {
            if position == list.len() {
                list.push(Value::Null);
            }
            match rest {
                Some(rest) => put(&mut list[position], rest, new),
                None => list[position] = new,
            }
        }
        (Value::Object(fields), None, None) if new.is_null() => _ = fields.remove(first),
        (Value::Object(fields), None, None) => _ = fields.insert(first.to_owned(), new),
        (Value::Object(fields), None, Some(rest)) => put(fields.entry(first).or_insert(Value::Null), rest, new),
        (value, ..) => panic!("{path} is not in {value}"),
    }
}

fn named(mut value: Value) -> Value {
    if value["metadata"].is_null() {
        value["metadata"] = json!({"name": "web"});
    }
    value
}

fn eviction_target() -> Value {
    json!({"pod": {"name": "a", "uid": "6b1c8a52-0000-4000-8000-000000000002"}})
}

fn pod_spec() -> Value {
    json!({
        "initContainers": [{"name": "log", "image": "log:1", "restartPolicy": "Always"}],
        "containers": [{
            "name": "web", "image": "web:1",
            "ports": [{"name": "http", "containerPort": 80}],
            "env": [{"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
            "resources": {"limits": {"cpu": "0.5", "memory": "64Mi"}},
            "readinessProbe": {"httpGet": {"port": "http"}},
            "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}]
        }],
        "volumes": [{"name": "tmp"}, {"name": "conf", "configMap": {"name": "conf"}}],
        "tolerations": [{"key": "a", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}]
    })
}

fn template() -> Value {
    json!({"metadata": {"labels": {"app": "web"}}, "spec": pod_spec()})
}

fn job_spec() -> Value {
    let mut spec = json!({"template": {"spec": pod_spec()}});
    spec["template"]["spec"]["restartPolicy"] = json!("Never");
    spec
}

fn selector() -> Value {
    json!({"matchLabels": {"app": "web"}})
}

fn core(kind: &str) -> Option<Value> {
    Some(match kind {
        "Binding" => json!({"target": {"kind": "Node", "name": "a"}}),
        "ComponentStatus" => json!({"conditions": [{"type": "Healthy", "status": "True", "message": "ok"}]}),
        "ConfigMap" => json!({"data": {"a": "b"}, "binaryData": {"c": "AAE="}}),
        "Endpoints" => json!({"subsets": [{"addresses": [{"ip": "10.0.0.1"}], "ports": [{"port": 80}]}]}),
        "Event" => json!({"involvedObject": {"kind": "Pod", "name": "web", "namespace": "default"}, "reason": "Started", "type": "Normal"}),
        "LimitRange" => json!({"spec": {"limits": [{"type": "Container", "max": {"cpu": "2"}}]}}),
        "Namespace" | "ServiceAccount" => json!({}),
        "Node" => json!({"spec": {"podCIDR": "10.244.0.0/24", "taints": [{"key": "a", "effect": "NoSchedule"}]}}),
        "PersistentVolume" => {
            json!({"spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/data"}}})
        }
        "PersistentVolumeClaim" => json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}),
        "Pod" => json!({"spec": pod_spec()}),
        "PodTemplate" => json!({"template": template()}),
        "ReplicationController" => json!({"spec": {"template": template()}}),
        "ResourceQuota" => json!({"spec": {"hard": {"pods": "10", "requests.cpu": "4"}}}),
        "Secret" => json!({"stringData": {"a": "b"}}),
        "Service" => json!({"spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": "http"}]}}),
        _ => return None,
    })
}

fn workloads(version: &str, kind: &str) -> Option<Value> {
    Some(match kind {
        "ControllerRevision" => json!({"revision": 1, "data": {"spec": {}}}),
        "DaemonSet" | "Deployment" | "ReplicaSet" => json!({"spec": {"selector": selector(), "template": template()}}),
        "StatefulSet" => json!({"spec": {
            "selector": selector(), "template": template(), "serviceName": "web",
            "volumeClaimTemplates": [{
                "metadata": {"name": "data"},
                "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
            }]
        }}),
        "Job" => json!({"spec": job_spec()}),
        "CronJob" => json!({"spec": {"schedule": "*/5 * * * *", "jobTemplate": {"spec": job_spec()}}}),
        "PodDisruptionBudget" => json!({"spec": {"minAvailable": 1, "selector": selector()}}),
        "HorizontalPodAutoscaler" => {
            let mut spec = json!({"maxReplicas": 3, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}});
            if version == "v1" {
                spec["targetCPUUtilizationPercentage"] = json!(50);
            }
            json!({ "spec": spec })
        }
        _ => return None,
    })
}

fn network(kind: &str) -> Option<Value> {
    Some(match kind {
        "Ingress" => json!({"spec": {"rules": [{"host": "a.example.com", "http": {"paths": [{
            "path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 80}}}
        }]}}]}}),
        "IngressClass" => json!({"spec": {"controller": "example.com/ingress"}}),
        "NetworkPolicy" => {
            json!({"spec": {"podSelector": {}, "ingress": [{"ports": [{"port": 80}], "from": [{"podSelector": selector()}]}]}})
        }
        "IPAddress" => {
            json!({"metadata": {"name": "10.0.0.1"}, "spec": {"parentRef": {"resource": "services", "namespace": "default", "name": "web"}}})
        }
        "ServiceCIDR" => json!({"spec": {"cidrs": ["10.96.0.0/16"]}}),
        "EndpointSlice" => json!({"addressType": "IPv4", "endpoints": [{"addresses": ["10.0.0.1"]}], "ports": [{"port": 80}]}),
        "Event" => json!({
            "eventTime": "2026-01-01T00:00:00.000000Z", "reportingController": "example.com/x", "reportingInstance": "x-1",
            "action": "Start", "reason": "Started", "type": "Normal", "note": "it runs",
            "regarding": {"kind": "Pod", "name": "web", "namespace": "default"}
        }),
        "LeaseCandidate" => json!({"spec": {"leaseName": "a", "binaryVersion": "1.36.0", "strategy": "OldestEmulationVersion"}}),
        "Lease" => json!({"spec": {"holderIdentity": "a", "leaseDurationSeconds": 40}}),
        _ => return None,
    })
}

fn access(kind: &str) -> Option<Value> {
    let rules = || json!([{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]);
    let subjects = || json!([{"kind": "User", "name": "ann"}, {"kind": "ServiceAccount", "name": "a", "namespace": "default"}]);
    let pods = || json!({"namespace": "default", "verb": "get", "resource": "pods"});
    Some(match kind {
        "Role" | "ClusterRole" => json!({"rules": rules()}),
        "RoleBinding" | "ClusterRoleBinding" => json!({"roleRef": {"kind": "ClusterRole", "name": "view"}, "subjects": subjects()}),
        "CertificateSigningRequest" => json!({"spec": {
            "signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"],
            // crates/pki/testdata/two-groups.csr
            "request": "LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlIb01JR1BBZ0VBTUMweEhEQUxCZ05WQkFvTUJHUmxkbk13RFFZRFZRUUtEQV\
                poWkcxcGJuTXhEVEFMQmdOVgpCQU1NQkdwaGJtVXdXVEFUQmdjcWhrak9QUUlCQmdncWhrak9QUU1CQndOQ0FBU3hNWTJyTVBzN1oyVHpmS3NO\
                CnZIdkFwdVlTeDRuWUFnY0xWRHFOc1R1cUIvRThoK2Z1MDBGVXZmS3ZyUGlLZnB0VUljQ0dPajNiM0xadWFuNVQKUlZkUG9BQXdDZ1lJS29aSX\
                pqMEVBd0lEU0FBd1JRSWdmZldnZDB1SW9TWFRiTlJLV1JCWmY0bzNPZHN4ME1VUAo5emgxVk9zUWZFd0NJUURibXVWeW1RQU5DQ1dqVXdYdUZl\
                cEQ3RGFUclZMQlVRWm1DRlBsYUNIN1V3PT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg=="
        }}),
        // "-----BEGIN CERTIFICATE-----" is all that is looked at.
        "ClusterTrustBundle" => json!({"spec": {"trustBundle": "-----BEGIN CERTIFICATE-----\n"}}),
        "PodCertificateRequest" => json!({"spec": {
            "signerName": "example.com/a", "podName": "a", "podUID": "1", "serviceAccountName": "a", "serviceAccountUID": "2", "nodeName": "a",
            "nodeUID": "3"
        }}),
        "SelfSubjectReview" | "SelfSubjectRulesReview" => json!({"spec": {"namespace": "default"}}),
        "TokenReview" => json!({"spec": {"token": "x"}}),
        "SelfSubjectAccessReview" => json!({"metadata": {}, "spec": {"resourceAttributes": pods()}}),
        "SubjectAccessReview" | "LocalSubjectAccessReview" => {
            json!({"metadata": {}, "spec": {"user": "ann", "resourceAttributes": pods()}})
        }
        _ => return None,
    })
}

fn node(kind: &str) -> Option<Value> {
    let devices = || json!({"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu.example.com"}}]}});
    Some(match kind {
        "CSIDriver" => json!({"spec": {}}),
        "CSINode" => json!({"spec": {"drivers": [{"name": "csi.example.com", "nodeID": "a"}]}}),
        "CSIStorageCapacity" => json!({"storageClassName": "fast", "capacity": "1Gi"}),
        "StorageClass" => json!({"provisioner": "csi.example.com"}),
        "VolumeAttachment" => json!({"spec": {"attacher": "csi.example.com", "nodeName": "a", "source": {"persistentVolumeName": "pv"}}}),
        "VolumeAttributesClass" => json!({"driverName": "csi.example.com", "parameters": {"iops": "1"}}),
        "RuntimeClass" => json!({"handler": "runc"}),
        "PriorityClass" => json!({"value": 1000}),
        "DeviceClass" => json!({"spec": {}}),
        "DeviceTaintRule" => json!({"spec": {"taint": {"key": "example.com/broken", "effect": "NoSchedule"}}}),
        "ResourcePoolStatusRequest" => json!({"spec": {"driver": "gpu.example.com"}}),
        "PodGroup" => json!({"spec": {"schedulingPolicy": {"gang": {"minCount": 2}}}}),
        "CompositePodGroup" => {
            json!({"spec": {"schedulingPolicy": {"basic": {}}, "workloadRef": {"workloadName": "a", "templateName": "a"}}})
        }
        "Eviction" => json!({"spec": {"target": eviction_target()}}),
        "EvictionRequest" => json!({"spec": {"target": eviction_target(), "requester": "example.com/drain", "intent": "Eviction"}}),
        "Workload" => json!({"spec": {"podGroupTemplates": [{"name": "a", "schedulingPolicy": {"basic": {}}}]}}),
        "StorageVersion" => json!({"metadata": {"name": "apps.deployments"}, "spec": {}}),
        "StorageVersionMigration" => json!({"spec": {"resource": {"resource": "secrets"}}}),
        "ResourceClaim" => json!({"spec": devices()}),
        "ResourceClaimTemplate" => json!({"spec": {"spec": devices()}}),
        "ResourceSlice" => json!({"spec": {
            "driver": "gpu.example.com", "nodeName": "a", "pool": {"name": "a", "generation": 1, "resourceSliceCount": 1}
        }}),
        _ => return None,
    })
}

/// Where v1beta1 has its fields elsewhere.
fn older(kind: &str) -> Option<Value> {
    let devices = || json!({"devices": {"requests": [{"name": "gpu", "deviceClassName": "gpu.example.com"}]}});
    match kind {
        "ResourceClaim" => Some(json!({"spec": devices()})),
        "ResourceClaimTemplate" => Some(json!({"spec": {"spec": devices()}})),
        _ => node(kind),
    }
}

fn server(kind: &str) -> Option<Value> {
    let rules = || json!([{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}]);
    let webhooks = || {
        json!([{
            "name": "pods.hooks.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None", "rules": rules(),
            "clientConfig": {"service": {"name": "hook", "namespace": "default"}}
        }])
    };
    Some(match kind {
        "ValidatingWebhookConfiguration" | "MutatingWebhookConfiguration" => json!({"webhooks": webhooks()}),
        "ValidatingAdmissionPolicy" => json!({"spec": {
            "matchConstraints": {"resourceRules": rules()}, "validations": [{"expression": "true"}]
        }}),
        "ValidatingAdmissionPolicyBinding" => json!({"spec": {"policyName": "a", "validationActions": ["Deny"]}}),
        "MutatingAdmissionPolicy" => json!({"spec": {
            "matchConstraints": {"resourceRules": rules()}, "reinvocationPolicy": "Never",
            "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": "[JSONPatch{op: 'remove', path: '/a'}]"}}]
        }}),
        "MutatingAdmissionPolicyBinding" => json!({"spec": {"policyName": "a"}}),
        "CustomResourceDefinition" => json!({
            "metadata": {"name": "boats.sea.example.com"},
            "spec": {
                "group": "sea.example.com", "scope": "Namespaced", "names": {"plural": "boats", "kind": "Boat"},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]
            }
        }),
        "APIService" => json!({
            "metadata": {"name": "v1.sea.example.com"},
            "spec": {"group": "sea.example.com", "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 15}
        }),
        "FlowSchema" => json!({"spec": {
            "priorityLevelConfiguration": {"name": "a"},
            "rules": [{
                "subjects": [{"kind": "Group", "group": {"name": "system:authenticated"}}],
                "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"]}]
            }]
        }}),
        "PriorityLevelConfiguration" => {
            json!({"spec": {"type": "Limited", "limited": {"limitResponse": {"type": "Queue", "queuing": {}}}}})
        }
        _ => return None,
    })
}
