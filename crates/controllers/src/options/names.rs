//! The names of the controllers, which `--controllers` takes (cmd/kube-controller-manager/names/controller_names.go).

use api::features::Gate;

/// What a cluster needs that other machines join by themselves. Off unless named: the first two are so upstream, the others are ours.
pub const FOR_JOINING: &[&str] =
    &["bootstrap-signer-controller", "token-cleaner-controller", "kubelet-serving-certificate-approving-controller", "node-dns-controller"];

/// Upstream knows them by name and leaves their work to a cloud-controller-manager. Routes between nodes are the pod network's here.
pub const FOR_CLOUDS: &[&str] = &["node-route-controller", "cloud-node-lifecycle-controller"];

/// All others, with upstream's names but for the last one.
pub const CONTROLLERS: &[&str] = &[
    "certificatesigningrequest-approving-controller",
    "certificatesigningrequest-cleaner-controller",
    "certificatesigningrequest-signing-controller",
    "clusterrole-aggregation-controller",
    "cronjob-controller",
    "daemonset-controller",
    "deployment-controller",
    "device-taint-eviction-controller",
    "disruption-controller",
    "endpoints-controller",
    "endpointslice-controller",
    "endpointslice-mirroring-controller",
    "ephemeral-volume-controller",
    "garbage-collector-controller",
    "horizontal-pod-autoscaler-controller",
    "job-controller",
    "kube-apiserver-serving-clustertrustbundle-publisher-controller",
    // Upstream runs it in the API server.
    "leader-election-controller",
    "legacy-serviceaccount-token-cleaner-controller",
    "namespace-controller",
    "node-ipam-controller",
    "node-lifecycle-controller",
    "persistentvolume-attach-detach-controller",
    "persistentvolume-binder-controller",
    "persistentvolume-expander-controller",
    "persistentvolume-protection-controller",
    "persistentvolumeclaim-protection-controller",
    "pod-garbage-collector-controller",
    "podcertificaterequest-cleaner-controller",
    "podgroup-protection-controller",
    "replicaset-controller",
    "replicationcontroller-controller",
    "resourceclaim-controller",
    "resourcepoolstatusrequest-controller",
    "resourcequota-controller",
    "root-ca-certificate-publisher-controller",
    // Off unless it is named.
    "selinux-warning-controller",
    "service-cidr-controller",
    "serviceaccount-controller",
    "serviceaccount-token-controller",
    "statefulset-controller",
    "storage-version-migrator-controller",
    "storageversion-garbage-collector-controller",
    "taint-eviction-controller",
    "ttl-after-finished-controller",
    "ttl-controller",
    // The API server does its work.
    "validatingadmissionpolicy-status-controller",
    "volumeattributesclass-protection-controller",
    "service-lb-controller",
];

/// Those that there are with a feature only, by their feature gates.
pub const GATED: &[(&str, &[Gate])] = &[
    ("kube-apiserver-serving-clustertrustbundle-publisher-controller", &[Gate::ClusterTrustBundle]),
    ("leader-election-controller", &[Gate::CoordinatedLeaderElection]),
    ("podcertificaterequest-cleaner-controller", &[Gate::PodCertificateRequest]),
    ("podgroup-protection-controller", &[Gate::GenericWorkload]),
    ("resourcepoolstatusrequest-controller", &[Gate::DRAResourcePoolStatus]),
    ("storage-version-migrator-controller", &[Gate::StorageVersionMigrator]),
    ("storageversion-garbage-collector-controller", &[Gate::StorageVersionAPI, Gate::APIServerIdentity]),
    ("device-taint-eviction-controller", &[Gate::DynamicResourceAllocation, Gate::DRADeviceTaints]),
    ("resourceclaim-controller", &[Gate::DynamicResourceAllocation]),
    ("selinux-warning-controller", &[Gate::SELinuxChangePolicy]),
    ("volumeattributesclass-protection-controller", &[Gate::VolumeAttributesClass]),
];

/// Older names of controllers, which command lines still have (cmd/kube-controller-manager/names/controller_names.go).
const ALIASES: &[(&str, &str)] = &[
    ("attachdetach", "persistentvolume-attach-detach-controller"),
    ("bootstrapsigner", "bootstrap-signer-controller"),
    ("clusterrole-aggregation", "clusterrole-aggregation-controller"),
    ("cronjob", "cronjob-controller"),
    ("csrapproving", "certificatesigningrequest-approving-controller"),
    ("csrcleaner", "certificatesigningrequest-cleaner-controller"),
    ("csrsigning", "certificatesigningrequest-signing-controller"),
    ("daemonset", "daemonset-controller"),
    ("deployment", "deployment-controller"),
    ("disruption", "disruption-controller"),
    ("endpoint", "endpoints-controller"),
    ("endpointslice", "endpointslice-controller"),
    ("endpointslicemirroring", "endpointslice-mirroring-controller"),
    ("ephemeral-volume", "ephemeral-volume-controller"),
    ("garbagecollector", "garbage-collector-controller"),
    ("horizontalpodautoscaling", "horizontal-pod-autoscaler-controller"),
    ("job", "job-controller"),
    ("legacy-service-account-token-cleaner", "legacy-serviceaccount-token-cleaner-controller"),
    ("namespace", "namespace-controller"),
    ("nodeipam", "node-ipam-controller"),
    ("nodelifecycle", "node-lifecycle-controller"),
    ("persistentvolume-binder", "persistentvolume-binder-controller"),
    ("persistentvolume-expander", "persistentvolume-expander-controller"),
    ("podgc", "pod-garbage-collector-controller"),
    ("pv-protection", "persistentvolume-protection-controller"),
    ("pvc-protection", "persistentvolumeclaim-protection-controller"),
    ("replicaset", "replicaset-controller"),
    ("replicationcontroller", "replicationcontroller-controller"),
    ("resource-claim-controller", "resourceclaim-controller"),
    ("resourcequota", "resourcequota-controller"),
    ("root-ca-cert-publisher", "root-ca-certificate-publisher-controller"),
    ("serviceaccount", "serviceaccount-controller"),
    ("serviceaccount-token", "serviceaccount-token-controller"),
    ("statefulset", "statefulset-controller"),
    ("storage-version-gc", "storageversion-garbage-collector-controller"),
    ("tokencleaner", "token-cleaner-controller"),
    ("ttl", "ttl-controller"),
    ("ttl-after-finished", "ttl-after-finished-controller"),
    ("service", "service-lb-controller"),
    ("route", "node-route-controller"),
    ("cloud-node-lifecycle", "cloud-node-lifecycle-controller"),
];

pub fn full_name(name: &str) -> &str {
    ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, full)| full)
}
