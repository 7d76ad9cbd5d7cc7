//! What kustomize knows about built-in kinds. Its gaps are kept, so that both tools produce the same objects.

use std::sync::LazyLock;

use super::config::{Config, FieldSpec, NameReference};
use super::resource::Gvk;

/// Kustomize's schema is that of Kubernetes 1.21. It treats newer kinds as namespaced, and the API server ignores the namespace.
pub fn is_cluster_scoped(Gvk { group, version, kind }: Gvk<'_>) -> bool {
    let kinds: &[&str] = match group.strip_suffix(".k8s.io").unwrap_or(group) {
        "" => &["ComponentStatus", "Namespace", "Node", "PersistentVolume"],
        "admissionregistration" => &["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"],
        "apiextensions" => &["CustomResourceDefinition"],
        "apiregistration" => &["APIService"],
        "certificates" => &["CertificateSigningRequest"],
        "flowcontrol.apiserver" if version == "v1beta1" => &["FlowSchema", "PriorityLevelConfiguration"],
        "networking" => &["IngressClass"],
        "node" => &["RuntimeClass"],
        "policy" => &["PodSecurityPolicy"],
        "rbac.authorization" => &["ClusterRole", "ClusterRoleBinding"],
        "scheduling" => &["PriorityClass"],
        "storage" => &["CSIDriver", "CSINode", "StorageClass", "VolumeAttachment"],
        _ => &[],
    };
    kinds.contains(&kind) && matches!(version, "v1" | "v1beta1")
}

// A line is `[[GROUP/]VERSION/]KIND PATH`, with the shell's brace expansion. `*` is any group, version or kind.
// `@` is the kind's pod template, and a leading `+` creates the field.
const NAMESPACE: &str = "
    Namespace +metadata/name
    apiregistration.k8s.io/*/APIService +spec/service/namespace
    apiextensions.k8s.io/*/CustomResourceDefinition spec/conversion/webhook/clientConfig/service/namespace";
const TEMPLATE_LABELS: &str = "
    * +metadata/labels
    {v1/ReplicationController,Deployment,ReplicaSet,DaemonSet,apps/*/StatefulSet,batch/*/Job,batch/*/CronJob} +@/metadata/labels
    apps/*/StatefulSet +spec/volumeClaimTemplates[]/metadata/labels
    batch/*/CronJob +spec/jobTemplate/metadata/labels";
const SELECTORS: &str = "
    v1/{Service,ReplicationController} +spec/selector
    {Deployment,ReplicaSet,DaemonSet,apps/*/StatefulSet} +spec/selector/matchLabels
    apps/*/{Deployment,StatefulSet} @/spec/affinity/pod{,Anti}Affinity/preferredDuringSchedulingIgnoredDuringExecution/podAffinityTerm/labelSelector/matchLabels
    apps/*/{Deployment,StatefulSet} @/spec/affinity/pod{,Anti}Affinity/requiredDuringSchedulingIgnoredDuringExecution/labelSelector/matchLabels
    apps/*/{Deployment,StatefulSet} @/spec/topologySpreadConstraints/labelSelector/matchLabels
    {batch/*/Job,policy/*/PodDisruptionBudget} spec/selector/matchLabels
    batch/*/CronJob spec/jobTemplate/spec/selector/matchLabels
    networking.k8s.io/*/NetworkPolicy spec/{,ingress/from/,egress/to/}podSelector/matchLabels";
const ANNOTATIONS: &str = "
    * +metadata/annotations
    {v1/ReplicationController,Deployment,ReplicaSet,DaemonSet,StatefulSet,batch/*/Job,batch/*/CronJob} +@/metadata/annotations
    batch/*/CronJob +spec/jobTemplate/metadata/annotations";
const VARS: &str = "
    * metadata/{labels,annotations}
    {Pod,Deployment,ReplicaSet,DaemonSet,StatefulSet,Job,CronJob} @/spec/{containers,initContainers}/{args,command,env/value,volumeMounts/mountPath}
    {Pod,Deployment,ReplicaSet,DaemonSet,Job} @/spec/volumes/nfs/server
    CronJob @/volumes/nfs/server
    Deployment @/metadata/annotations
    StatefulSet spec/volumeClaimTemplates/spec/nfs/server
    PersistentVolume spec/nfs/server
    Ingress spec/{rules/host,tls/hosts,tls/secretName}
    Service spec/ports/{port,targetPort}";

/// Each line starts with the kind that the field refers to.
const REFERENCES: &str = r"
    {Deployment,ReplicationController,ReplicaSet,StatefulSet} HorizontalPodAutoscaler spec/scaleTargetRef/name
    v1/ConfigMap $CONSUMERS @/spec/volumes/{,projected/sources/}configMap/name
    v1/ConfigMap $CONSUMERS @/spec/{containers,initContainers}/{env/valueFrom/configMapKeyRef,envFrom/configMapRef}/name
    v1/ConfigMap Node spec/configSource/configMap
    v1/ConfigMap Ingress metadata/annotations/nginx.ingress.kubernetes.io\/fastcgi-params-configmap
    v1/{ConfigMap,Secret} {Role,ClusterRole} rules/resourceNames
    v1/Secret $CONSUMERS @/spec/{volumes/secret/secretName,volumes/projected/sources/secret/name,imagePullSecrets/name}
    v1/Secret $CONSUMERS @/spec/{containers,initContainers}/{env/valueFrom/secretKeyRef,envFrom/secretRef}/name
    v1/Secret Ingress spec/tls/secretName
    v1/Secret Ingress metadata/annotations/{,nginx.}ingress.kubernetes.io\/auth-secret
    v1/Secret Ingress metadata/annotations/nginx.ingress.kubernetes.io\/auth-tls-secret
    v1/Secret ServiceAccount imagePullSecrets/name
    v1/Secret StorageClass parameters/{secretName,adminSecretName,userSecretName,secretRef}
    v1/Secret PersistentVolume spec/azureFile/secretName
    v1/Secret serving.knative.dev/v1/Service @/spec/containers/env/valueFrom/secretKeyRef/name
    v1/Service apps/*/StatefulSet spec/serviceName
    v1/Service Ingress spec/{,rules/http/paths/}backend/serviceName
    v1/Service Ingress spec/{defaultBackend,rules/http/paths/backend}/service/name
    v1/Service apiregistration.k8s.io/*/APIService spec/service/name
    v1/Service admissionregistration.k8s.io/*/{Validating,Mutating}WebhookConfiguration webhooks/clientConfig/service
    $RBAC/Role $RBAC/RoleBinding roleRef/name
    $RBAC/ClusterRole $RBAC/{,Cluster}RoleBinding roleRef/name
    v1/ServiceAccount $RBAC/{,Cluster}RoleBinding subjects
    v1/ServiceAccount $WORKLOADS @/spec/serviceAccountName
    v1/PersistentVolumeClaim $WORKLOADS @/spec/volumes/persistentVolumeClaim/claimName
    v1/PersistentVolume PersistentVolumeClaim spec/volumeName
    v1/PersistentVolume ClusterRole rules/resourceNames
    storage.k8s.io/v1/StorageClass PersistentVolume{,Claim} spec/storageClassName
    storage.k8s.io/v1/StorageClass StatefulSet spec/volumeClaimTemplates/spec/storageClassName
    scheduling.k8s.io/v1/PriorityClass $WORKLOADS @/spec/priorityClassName
    admissionregistration.k8s.io/*/ValidatingAdmissionPolicy admissionregistration.k8s.io/*/ValidatingAdmissionPolicyBinding spec/policyName";

pub static CONFIG: LazyLock<Config> = LazyLock::new(|| Config {
    name_prefix: specs("* metadata/name"),
    name_suffix: specs("* metadata/name"),
    namespace: specs(NAMESPACE),
    labels: Vec::new(),
    common_labels: [specs(SELECTORS), specs(TEMPLATE_LABELS)].concat(),
    template_labels: specs(TEMPLATE_LABELS),
    common_annotations: specs(ANNOTATIONS),
    var_reference: specs(VARS),
    images: specs("* +{,@/}spec/{containers[]/image,initContainers[]/image,volumes[]/image/reference}"),
    replicas: specs("{Deployment,StatefulSet,ReplicaSet,ReplicationController} +spec/replicas"),
    name_reference: references(),
});

fn references() -> Vec<NameReference> {
    let table = REFERENCES
        .replace("$CONSUMERS", "{v1/Pod,PodTemplate,Deployment,ReplicaSet,DaemonSet,StatefulSet,Job,CronJob}")
        .replace("$WORKLOADS", "{Pod,Deployment,ReplicationController,DaemonSet,StatefulSet,Job,CronJob}")
        .replace("$RBAC", "rbac.authorization.k8s.io/*");
    let mut by_target = std::collections::BTreeMap::<_, Vec<_>>::new();
    for (target, referrer) in rows(&table) {
        by_target.entry(gvk(&target)).or_default().extend(specs(&referrer));
    }
    by_target.into_iter().map(|([kind, version, group], field_specs)| NameReference { group, version, kind, field_specs }).collect()
}

fn specs(table: &str) -> Vec<FieldSpec> {
    let spec = |(kind, path): (String, String)| {
        let [kind, version, group] = gvk(&kind);
        let template = match kind.as_str() {
            "Pod" => "",
            "PodTemplate" => "template/",
            "CronJob" => "spec/jobTemplate/spec/template/",
            _ => "spec/template/",
        };
        FieldSpec { group, version, kind, create: path.starts_with('+'), path: path.trim_start_matches('+').replace("@/", template) }
    };
    rows(table).map(spec).collect()
}

/// Kind, version and group.
fn gvk(text: &str) -> [String; 3] {
    let mut parts = text.rsplit('/');
    std::array::from_fn(|_| parts.next().unwrap_or_default().replace('*', ""))
}

/// The first word and the rest of each expanded line.
fn rows(table: &str) -> impl Iterator<Item = (String, String)> {
    table.lines().flat_map(expand).filter_map(|line| line.trim().split_once(' ').map(|(first, rest)| (first.into(), rest.into())))
}

fn expand(line: &str) -> Vec<String> {
    match line.split_once('{').and_then(|(before, rest)| Some((before, rest.split_once('}')?))) {
        Some((before, (choices, after))) => choices.split(',').flat_map(|choice| expand(&[before, choice, after].concat())).collect(),
        None => vec![line.to_owned()],
    }
}
