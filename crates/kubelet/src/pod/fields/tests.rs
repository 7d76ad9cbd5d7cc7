//! Each field of a pod's spec and what makes it act.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::*;

/// Files of this crate name the field in their code; `scheduler`, `apiserver` and `controllers` are who acts instead. `refused`: the pod does not start, with
/// an event. `event`: the pod starts, with an event that names the field. `windows`: the API refuses it for pods of Linux.
const ACTS: &[(&str, &str, &str)] = &[
    ("PodSpec", "admission.rs", "affinity nodeSelector os"),
    ("PodSpec", "apiserver", "automountServiceAccountToken preemptionPolicy priorityClassName serviceAccount"),
    // The scheduler names in an event which of them it does not know yet.
    ("PodSpec", "scheduler", "schedulerName schedulingGates schedulingGroup tolerations topologySpreadConstraints"),
    ("PodSpec", "pod/container_files.rs", "hostAliases"),
    ("PodSpec", "pod/env.rs", "enableServiceLinks"),
    ("PodSpec", "pod/images.rs", "imagePullSecrets"),
    ("PodSpec", "pod/kill.rs", "terminationGracePeriodSeconds"),
    ("PodSpec", "pod/mod.rs", "containers ephemeralContainers initContainers"),
    ("PodSpec", "pod/resources.rs", "priority resources"),
    ("PodSpec", "pod/restart.rs", "restartPolicy"),
    ("PodSpec", "pod/sandbox_config.rs", "dnsConfig dnsPolicy hostNetwork hostname hostnameOverride overhead setHostnameAsFQDN subdomain"),
    ("PodSpec", "pod/security.rs", "hostIPC hostPID securityContext shareProcessNamespace"),
    ("PodSpec", "pod/start.rs", "hostUsers runtimeClassName"),
    ("PodSpec", "pod/worker.rs", "activeDeadlineSeconds readinessGates"),
    ("PodSpec", "claims.rs", "resourceClaims"),
    ("PodSpec", "pods.rs", "nodeName"),
    ("PodSpec", "volumes/mod.rs", "volumes"),
    ("PodSpec", "volumes/tokens.rs", "serviceAccountName"),
    ("Container", "pod/container_config.rs", "args command image name stdin stdinOnce terminationMessagePath tty volumeMounts workingDir"),
    ("Container", "pod/env.rs", "env envFrom"),
    ("Container", "pod/images.rs", "imagePullPolicy"),
    ("Container", "pod/resources.rs", "resources"),
    ("Container", "pod/restart.rs", "restartPolicy restartPolicyRules"),
    ("Container", "pod/sandbox_config.rs", "ports"),
    ("Container", "pod/security.rs", "securityContext"),
    ("Container", "pod/start.rs", "lifecycle"),
    ("Container", "probes/mod.rs", "livenessProbe readinessProbe startupProbe"),
    ("Container", "runtime/labels.rs", "terminationMessagePolicy"),
    ("Container", "volumes/mod.rs", "volumeDevices"),
    ("Container", "resize", "resizePolicy"),
    ("SecurityContext", "pod/security.rs", "allowPrivilegeEscalation appArmorProfile capabilities privileged procMount"),
    ("SecurityContext", "pod/security.rs", "readOnlyRootFilesystem runAsGroup runAsNonRoot runAsUser seLinuxOptions seccompProfile"),
    ("SecurityContext", "windows", "windowsOptions"),
    ("PodSecurityContext", "admission/security.rs", "sysctls supplementalGroupsPolicy"),
    (
        "PodSecurityContext",
        "pod/security.rs",
        "appArmorProfile runAsGroup runAsNonRoot runAsUser seLinuxOptions seccompProfile supplementalGroups",
    ),
    ("PodSecurityContext", "volumes/mod.rs", "fsGroup fsGroupChangePolicy"),
    ("PodSecurityContext", "csi/selinux.rs", "seLinuxChangePolicy"),
    ("PodSecurityContext", "windows", "windowsOptions"),
    ("Capabilities", "pod/security.rs", "add drop"),
    ("SeccompProfile", "pod/security.rs", "localhostProfile type"),
    ("AppArmorProfile", "pod/security.rs", "localhostProfile type"),
    ("SELinuxOptions", "pod/security.rs", "level role type user"),
    ("Sysctl", "pod/sandbox_config.rs", "name value"),
    (
        "Probe",
        "probes/worker.rs",
        "exec failureThreshold grpc httpGet initialDelaySeconds periodSeconds successThreshold tcpSocket timeoutSeconds",
    ),
    ("Probe", "pod/plan.rs", "terminationGracePeriodSeconds"),
    ("Lifecycle", "pod/start.rs", "postStart"),
    ("Lifecycle", "runtime/labels.rs", "preStop"),
    ("Lifecycle", "event", "stopSignal"),
    ("LifecycleHandler", "pod/hooks.rs", "exec httpGet sleep"),
    // As upstream: it was never carried out, the hook fails.
    ("LifecycleHandler", "refused", "tcpSocket"),
    ("ExecAction", "pod/hooks.rs", "command"),
    ("HTTPGetAction", "pod/hooks.rs", "host httpHeaders path port scheme"),
    ("GRPCAction", "probes/worker.rs", "port service"),
    ("TCPSocketAction", "probes/worker.rs", "host port"),
    ("SleepAction", "pod/hooks.rs", "seconds"),
    ("ContainerPort", "pod/sandbox_config.rs", "containerPort hostIP hostPort protocol"),
    ("ContainerPort", "pod/hooks.rs", "name"),
    ("ResourceRequirements", "pod/resources.rs", "limits requests"),
    ("ResourceRequirements", "refused", "claims"),
    ("ContainerRestartRule", "pod/restart.rs", "action exitCodes"),
    ("ContainerRestartRuleOnExitCodes", "pod/restart.rs", "operator values"),
    ("VolumeMount", "pod/container_config.rs", "mountPath mountPropagation name readOnly recursiveReadOnly subPath subPathExpr"),
    ("EnvVar", "pod/env.rs", "name value valueFrom"),
    ("EnvVarSource", "pod/env.rs", "configMapKeyRef fieldRef fileKeyRef resourceFieldRef secretKeyRef"),
    ("EnvFromSource", "pod/env.rs", "configMapRef prefix secretRef"),
    ("HostAlias", "pod/container_files.rs", "hostnames ip"),
    ("PodDNSConfig", "pod/sandbox_config.rs", "nameservers options searches"),
    ("PodOS", "admission.rs", "name"),
    ("PodReadinessGate", "pod/worker.rs", "conditionType"),
    ("Volume", "volumes/mod.rs", "configMap downwardAPI emptyDir ephemeral hostPath name persistentVolumeClaim projected secret"),
    (
        "Volume",
        "refused",
        "awsElasticBlockStore azureDisk azureFile cephfs cinder csi fc flexVolume flocker gcePersistentDisk gitRepo glusterfs",
    ),
    ("Volume", "refused", "image iscsi nfs photonPersistentDisk portworxVolume quobyte rbd scaleIO storageos vsphereVolume"),
    ("ConfigMapVolumeSource", "volumes/projected.rs", "defaultMode items name optional"),
    ("SecretVolumeSource", "volumes/projected.rs", "defaultMode items optional secretName"),
    ("DownwardAPIVolumeSource", "volumes/projected.rs", "defaultMode items"),
    ("DownwardAPIVolumeFile", "volumes/projected.rs", "fieldRef mode path resourceFieldRef"),
    ("EmptyDirVolumeSource", "volumes/empty_dir.rs", "medium sizeLimit"),
    ("HostPathVolumeSource", "volumes/mod.rs", "path type"),
    ("PersistentVolumeClaimVolumeSource", "volumes/mod.rs", "claimName readOnly"),
    ("ProjectedVolumeSource", "volumes/projected.rs", "defaultMode sources"),
    ("VolumeProjection", "volumes/projected.rs", "clusterTrustBundle configMap downwardAPI podCertificate secret serviceAccountToken"),
    ("ConfigMapProjection", "volumes/projected.rs", "items name optional"),
    ("SecretProjection", "volumes/projected.rs", "items name optional"),
    ("DownwardAPIProjection", "volumes/projected.rs", "items"),
    ("ServiceAccountTokenProjection", "volumes/projected.rs", "audience expirationSeconds path"),
    ("ClusterTrustBundleProjection", "volumes/trust.rs", "labelSelector name optional signerName"),
    ("ClusterTrustBundleProjection", "volumes/projected.rs", "path"),
    ("PodCertificateProjection", "volumes/certificates.rs", "keyType maxExpirationSeconds signerName userAnnotations"),
    ("PodCertificateProjection", "volumes/projected.rs", "certificateChainPath credentialBundlePath keyPath"),
    ("KeyToPath", "volumes/payload.rs", "key mode path"),
    ("ClusterTrustBundleProjection", "event", "user"),
    ("DownwardAPIVolumeFile", "event", "user"),
    ("KeyToPath", "event", "user"),
    ("PodCertificateProjection", "event", "user"),
    ("ServiceAccountTokenProjection", "event", "user"),
    ("ConfigMapVolumeSource", "event", "defaultUser"),
    ("DownwardAPIVolumeSource", "event", "defaultUser"),
    ("ProjectedVolumeSource", "event", "defaultUser"),
    ("SecretVolumeSource", "event", "defaultUser"),
    ("EmptyDirVolumeSource", "event", "mode"),
    ("GRPCAction", "event", "mode"),
    ("HTTPGetAction", "event", "protocol"),
    ("PodSpec", "controllers", "evictionResponders"),
    ("VolumeMount", "refused", "bindMountOptions"),
];

/// Types below the spec that belong to others as a whole, or only to what is refused.
const NOT_HERE: &str = "Affinity NodeAffinity PodAffinity PodAntiAffinity NodeSelector NodeSelectorTerm NodeSelectorRequirement \
    PreferredSchedulingTerm WeightedPodAffinityTerm PodAffinityTerm PersistentVolumeClaimSpec PersistentVolumeClaimTemplate \
    TypedLocalObjectReference TypedObjectReference VolumeResourceRequirements Toleration TopologySpreadConstraint PodSchedulingGate PodSchedulingGroup \
    PodResourceClaim ResourceClaim WindowsSecurityContextOptions EphemeralContainer ContainerResizePolicy VolumeDevice EphemeralVolumeSource \
    ConfigMapKeySelector SecretKeySelector FileKeySelector ObjectFieldSelector \
    ResourceFieldSelector ConfigMapEnvSource SecretEnvSource HTTPHeader PodDNSConfigOption LocalObjectReference AWSElasticBlockStoreVolumeSource \
    AzureDiskVolumeSource AzureFileVolumeSource CephFSVolumeSource CinderVolumeSource CSIVolumeSource FCVolumeSource FlexVolumeSource \
    FlockerVolumeSource GCEPersistentDiskVolumeSource GitRepoVolumeSource GlusterfsVolumeSource ISCSIVolumeSource ImageVolumeSource NFSVolumeSource \
    PhotonPersistentDiskVolumeSource PortworxVolumeSource QuobyteVolumeSource RBDVolumeSource ScaleIOVolumeSource StorageOSVolumeSource \
    VsphereVirtualDiskVolumeSource EvictionResponder";

/// The core group's types that a pod's spec is made of, with their fields.
fn schema() -> BTreeMap<String, BTreeSet<String>> {
    const CORE: &str = "io.k8s.api.core.v1.";
    let source = schemas::source_of("k8s-openapi", std::path::Path::new(env!("CARGO_MANIFEST_DIR"))).unwrap();
    let schemas = schemas::read(&source, api::release::Release::NEWEST.minor()).unwrap();
    let (mut out, mut pending) = (BTreeMap::new(), vec![format!("{CORE}PodSpec")]);
    while let Some(name) = pending.pop() {
        let Some(short) = name.strip_prefix(CORE).filter(|short| !out.contains_key(*short)) else { continue };
        let properties = schemas[&name]["properties"].as_object().cloned().unwrap_or_default();
        properties.values().for_each(|property| references(property, &mut pending));
        out.insert(short.to_owned(), properties.keys().cloned().collect::<BTreeSet<_>>());
    }
    out.retain(|_, fields| !fields.is_empty());
    out
}

fn references(schema: &Value, found: &mut Vec<String>) {
    found.extend(schema["$ref"].as_str().map(str::to_owned));
    for inner in ["items", "additionalProperties"] {
        if let Some(schema) = schema.get(inner).filter(|schema| schema.is_object()) {
            references(schema, found);
        }
    }
}

fn snake(name: &str) -> String {
    if name == "type" {
        return "type_".into();
    }
    let mut out = String::new();
    let letters: Vec<char> = name.chars().collect();
    for (at, letter) in letters.iter().enumerate() {
        let after_small = at > 0 && letters[at - 1].is_lowercase();
        let before_small = at > 0 && letters.get(at + 1).is_some_and(|next| next.is_lowercase());
        if letter.is_uppercase() && (after_small || before_small) {
            out.push('_');
        }
        out.extend(letter.to_lowercase());
    }
    out
}

#[test]
fn every_field_acts_or_is_named() {
    let mut known: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (type_, who, fields) in ACTS {
        for field in fields.split(' ') {
            assert!(known.entry((*type_).into()).or_default().insert(field.into()), "{type_}.{field} is listed twice");
            if who.ends_with(".rs") {
                let source = std::fs::read_to_string(format!("{}/src/{who}", env!("CARGO_MANIFEST_DIR"))).unwrap();
                let code = source.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
                let word = regex::Regex::new(&format!(r"\b{}\b", snake(field))).unwrap();
                assert!(word.is_match(code), "{who} does not use {type_}.{field}");
            }
        }
    }
    let elsewhere: BTreeSet<&str> = NOT_HERE.split_whitespace().collect();
    for (type_, fields) in schema() {
        if !elsewhere.contains(type_.as_str()) {
            assert_eq!(known.remove(&type_).unwrap_or_default(), fields, "the fields of {type_}, on the left those that are listed");
        }
    }
    assert!(known.is_empty(), "the schema has no {known:?}");
}

#[test]
fn fields_without_effect_are_named() {
    let lifecycle = json!({"stopSignal": "SIGINT"});
    let pod: Pod = serde_json::from_value(json!({"spec": {"containers": [{"name": "a"}, {"name": "b", "lifecycle": lifecycle}]}})).unwrap();
    assert_eq!(without_effect(&pod), ["spec.containers{b}.lifecycle.stopSignal"]);
    let container = json!({"name": "a", "volumeMounts": [{"name": "v", "mountPath": "/v", "bindMountOptions": ["noexec"]}]});
    let volume = json!({"name": "v", "secret": {"items": [{"key": "k", "path": "p", "mode": 256, "user": 7}]}});
    let pod: Pod = serde_json::from_value(json!({"spec": {"containers": [container], "volumes": [volume]}})).unwrap();
    assert_eq!(without_effect(&pod), ["spec.volumes{v}.secret.items[0].user"]);
    assert!(check_mounts(&regular_containers(&pod)[0]).is_err());
}
