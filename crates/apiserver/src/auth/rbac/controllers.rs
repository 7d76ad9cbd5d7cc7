//! The default roles of controllers, each bound to the service account of its name in kube-system
//! (bootstrappolicy/controller_policy.go).

use api::features::{Features, Gate};
use api::rbac::v1::{ClusterRole, ClusterRoleBinding};

use super::policy::{EVENTS, READ, Rule, account, cluster_binding, cluster_role, enabled, named, on};
use crate::changes;

const CERTIFICATES: &str = "certificates.k8s.io";
const STORAGE: &str = "storage.k8s.io";
const RESOURCE: &str = "resource.k8s.io";
const NETWORKING: &str = "networking.k8s.io";
const DISCOVERY: &str = "discovery.k8s.io";
const SCHEDULING: &str = "scheduling.k8s.io";

const MANAGE: &str = "create delete get list update watch";

const CONTROLLERS: &[(&str, &[Rule])] = &[
    (
        "attachdetach-controller",
        &[
            on("list watch", "core", "persistentvolumeclaims persistentvolumes"),
            on(READ, "core", "nodes"),
            on("patch update", "core", "nodes/status"),
            on("list watch", "core", "pods"),
            EVENTS,
            on("create delete get list watch", STORAGE, "volumeattachments"),
            on(READ, STORAGE, "csidrivers"),
            on(READ, STORAGE, "csinodes"),
        ],
    ),
    ("clusterrole-aggregation-controller", &[on("escalate get list patch update watch", "rbac.authorization.k8s.io", "clusterroles")]),
    (
        "cronjob-controller",
        &[
            on("get list update watch", "batch", "cronjobs"),
            on("create delete get list patch update watch", "batch", "jobs"),
            on("update", "batch", "cronjobs/status"),
            on("update", "batch", "cronjobs/finalizers"),
            on("delete list watch", "core", "pods"),
            EVENTS,
        ],
    ),
    (
        "daemon-set-controller",
        &[
            on(READ, "apps extensions", "daemonsets"),
            on("update", "apps extensions", "daemonsets/status"),
            on("update", "apps extensions", "daemonsets/finalizers"),
            on("list watch", "core", "nodes"),
            on("create delete list patch watch", "core", "pods"),
            on("create", "core", "pods/binding"),
            on("create delete get list patch update watch", "apps", "controllerrevisions"),
            EVENTS,
        ],
    ),
    (
        "deployment-controller",
        &[
            on("get list update watch", "apps extensions", "deployments"),
            on("update", "apps extensions", "deployments/status"),
            on("update", "apps extensions", "deployments/finalizers"),
            on("create delete get list patch update watch", "apps extensions", "replicasets"),
            on("get list update watch", "core", "pods"),
            EVENTS,
        ],
    ),
    (
        "disruption-controller",
        &[
            on(READ, "apps extensions", "deployments"),
            on(READ, "apps extensions", "replicasets"),
            on(READ, "core", "replicationcontrollers"),
            on(READ, "policy", "poddisruptionbudgets"),
            on(READ, "apps", "statefulsets"),
            on("update", "policy", "poddisruptionbudgets/status"),
            on("patch update", "core", "pods/status"),
            on("get", "*", "*/scale"),
            EVENTS,
        ],
    ),
    (
        "endpoint-controller",
        &[on(READ, "core", "pods services"), on(MANAGE, "core", "endpoints"), on("create", "core", "endpoints/restricted"), EVENTS],
    ),
    (
        "endpointslice-controller",
        &[
            on(READ, "core", "nodes pods services"),
            on("update", "core", "services/finalizers"),
            on(MANAGE, DISCOVERY, "endpointslices"),
            EVENTS,
        ],
    ),
    (
        "endpointslicemirroring-controller",
        &[
            on(READ, "core", "endpoints services"),
            on("update", "core", "services/finalizers"),
            on("update", "core", "endpoints/finalizers"),
            on(MANAGE, DISCOVERY, "endpointslices"),
            EVENTS,
        ],
    ),
    (
        "expand-controller",
        &[
            on("get list patch update watch", "core", "persistentvolumes"),
            on("patch update", "core", "persistentvolumeclaims/status"),
            on(READ, "core", "persistentvolumeclaims"),
            on("get", "core", "services").until(changes::NO_PORTWORX),
            EVENTS,
        ],
    ),
    (
        "ephemeral-volume-controller",
        &[
            on(READ, "core", "pods"),
            on("update", "core", "pods/finalizers"),
            on("create get list watch", "core", "persistentvolumeclaims"),
            EVENTS,
        ],
    ),
    ("generic-garbage-collector", &[on("delete get list patch update watch", "*", "*"), EVENTS]),
    (
        "horizontal-pod-autoscaler",
        &[
            on(READ, "autoscaling", "horizontalpodautoscalers"),
            on("update", "autoscaling", "horizontalpodautoscalers/status"),
            on("get update", "*", "*/scale"),
            on("list watch", "core", "pods"),
            on("list watch", "metrics.k8s.io", "pods"),
            on(READ, "custom.metrics.k8s.io", "*"),
            on(READ, "external.metrics.k8s.io", "*"),
            EVENTS,
        ],
    ),
    (
        "job-controller",
        &[
            on("get list patch update watch", "batch", "jobs"),
            on("update", "batch", "jobs/status"),
            on("update", "batch", "jobs/finalizers"),
            on("create delete list patch watch", "core", "pods"),
            on("create get list watch", SCHEDULING, "podgroups workloads").gated(Gate::WorkloadWithJob),
            on("patch update", SCHEDULING, "podgroups workloads").gated(Gate::WorkloadWithJob).since(changes::MUTABLE_GANGS),
            EVENTS,
        ],
    ),
    (
        "namespace-controller",
        &[
            on("delete get list watch", "core", "namespaces"),
            on("update", "core", "namespaces/finalize namespaces/status"),
            on("delete deletecollection get list watch", "*", "*"),
        ],
    ),
    (
        "node-controller",
        &[
            on("delete get list patch update watch", "core", "nodes"),
            on("patch update", "core", "nodes/status"),
            on("patch update", "core", "pods/status"),
            on("delete get list watch", "core", "pods"),
            on(READ, "coordination.k8s.io", "leases").since(changes::NODE_CONTROLLER_READS_LEASES),
            EVENTS,
        ],
    ),
    (
        "persistent-volume-binder",
        &[
            on(MANAGE, "core", "persistentvolumes"),
            on("update", "core", "persistentvolumes/status"),
            on("get list update watch", "core", "persistentvolumeclaims"),
            on("update", "core", "persistentvolumeclaims/status"),
            on("create delete get list watch", "core", "pods"),
            on(READ, STORAGE, "storageclasses"),
            on("list watch", "core", "nodes"),
            on("get", "core", "services").until(changes::NO_PORTWORX),
            EVENTS,
            on("watch", "core", "events"),
        ],
    ),
    ("pod-garbage-collector", &[on("delete list watch", "core", "pods"), on(READ, "core", "nodes"), on("patch", "core", "pods/status")]),
    (
        "replicaset-controller",
        &[
            on("get list update watch", "apps extensions", "replicasets"),
            on("update", "apps extensions", "replicasets/status"),
            on("update", "apps extensions", "replicasets/finalizers"),
            on("create delete list patch watch", "core", "pods"),
            EVENTS,
        ],
    ),
    (
        "replication-controller",
        &[
            on("get list update watch", "core", "replicationcontrollers"),
            on("update", "core", "replicationcontrollers/status"),
            on("update", "core", "replicationcontrollers/finalizers"),
            on("create delete list patch watch", "core", "pods"),
            EVENTS,
        ],
    ),
    ("resourcequota-controller", &[on("list watch", "*", "*"), on("update", "core", "resourcequotas/status"), EVENTS]),
    ("route-controller", &[on("list watch", "core", "nodes"), on("patch", "core", "nodes/status"), EVENTS]),
    ("service-account-controller", &[on("create", "core", "serviceaccounts"), EVENTS]),
    (
        "service-controller",
        &[on(READ, "core", "services"), on("patch update", "core", "services/status"), on("list watch", "core", "nodes"), EVENTS],
    ),
    (
        "service-cidrs-controller",
        &[
            on("get list patch update watch", NETWORKING, "servicecidrs"),
            on("patch update", NETWORKING, "servicecidrs/finalizers"),
            on("patch update", NETWORKING, "servicecidrs/status"),
            on(READ, NETWORKING, "ipaddresses"),
            EVENTS,
        ],
    ),
    (
        "statefulset-controller",
        &[
            on("list watch", "core", "pods"),
            on(READ, "apps", "statefulsets"),
            on("update", "apps", "statefulsets/status"),
            on("update", "apps", "statefulsets/finalizers"),
            on("create delete get patch update", "core", "pods"),
            on("create delete get list patch update watch", "apps", "controllerrevisions"),
            on("create get list watch", "core", "persistentvolumeclaims"),
            on("delete update", "core", "persistentvolumeclaims"),
            on("update", "core", "pods/finalizers"),
            EVENTS,
        ],
    ),
    ("ttl-controller", &[on("list patch update watch", "core", "nodes"), EVENTS]),
    (
        "certificate-controller",
        &[
            on("delete get list watch", CERTIFICATES, "certificatesigningrequests"),
            on("update", CERTIFICATES, "certificatesigningrequests/approval certificatesigningrequests/status"),
            named("approve", CERTIFICATES, "signers", "kubernetes.io/kube-apiserver-client-kubelet"),
            named(
                "sign",
                CERTIFICATES,
                "signers",
                "kubernetes.io/kube-apiserver-client kubernetes.io/kube-apiserver-client-kubelet kubernetes.io/kubelet-serving kubernetes.io/legacy-unknown",
            ),
            on("create", "authorization.k8s.io", "subjectaccessreviews"),
            EVENTS,
        ],
    ),
    (
        "pvc-protection-controller",
        &[
            on("get list update watch", "core", "persistentvolumeclaims"),
            on(READ, "core", "pods"),
            on("update", "core", "persistentvolumeclaims/status").since(changes::PVC_PROTECTION_WRITES_STATUS),
            EVENTS,
        ],
    ),
    ("pv-protection-controller", &[on("get list update watch", "core", "persistentvolumes"), EVENTS]),
    ("ttl-after-finished-controller", &[on("delete get list watch", "batch", "jobs"), EVENTS]),
    ("root-ca-cert-publisher", &[on("create update", "core", "configmaps"), EVENTS]),
    (
        "validatingadmissionpolicy-status-controller",
        &[
            on(READ, "admissionregistration.k8s.io", "validatingadmissionpolicies"),
            on("get patch update", "admissionregistration.k8s.io", "validatingadmissionpolicies/status"),
            EVENTS,
        ],
    ),
    (
        "legacy-service-account-token-cleaner",
        &[
            named("get", "core", "configmaps", "kube-apiserver-legacy-service-account-token-tracking"),
            on("delete patch", "core", "secrets"),
        ],
    ),
];

/// Those of controllers that there are with a feature only.
const GATED: &[(Gate, &str, &[Rule])] = &[
    (
        Gate::DynamicResourceAllocation,
        "resource-claim-controller",
        &[
            on(READ, "core", "pods"),
            on("update", "core", "pods/finalizers"),
            on("create delete get list watch", RESOURCE, "resourceclaims"),
            on("patch update", RESOURCE, "resourceclaims resourceclaims/status"),
            on("patch update", "core", "pods/status"),
            on(READ, SCHEDULING, "podgroups").gated(Gate::DRAWorkloadResourceClaims),
            on("patch update", SCHEDULING, "podgroups/status").gated(Gate::DRAWorkloadResourceClaims),
            on("patch update", RESOURCE, "resourceclaims/binding").gated(Gate::DRAResourceClaimGranularStatusAuthorization),
            EVENTS,
        ],
    ),
    (
        Gate::DRADeviceTaints,
        "device-taint-eviction-controller",
        &[
            on("delete get list watch", "core", "pods"),
            on("patch update", "core", "pods/status"),
            on(READ, RESOURCE, "resourceclaims"),
            on(READ, RESOURCE, "resourceslices"),
            on(READ, RESOURCE, "deviceclasses"),
            on(READ, RESOURCE, "devicetaintrules").until(changes::TAINT_RULES_GATE),
            on(READ, RESOURCE, "devicetaintrules").gated(Gate::DRADeviceTaintRules),
            on("patch update", RESOURCE, "devicetaintrules/status").gated(Gate::DRADeviceTaintRules),
            EVENTS,
        ],
    ),
    (
        Gate::VolumeAttributesClass,
        "volumeattributesclass-protection-controller",
        &[
            on(READ, "core", "persistentvolumeclaims"),
            on(READ, "core", "persistentvolumes"),
            on("get list update watch", STORAGE, "volumeattributesclasses"),
            EVENTS,
        ],
    ),
    (
        Gate::SELinuxChangePolicy,
        "selinux-warning-controller",
        &[
            EVENTS,
            on(READ, "core", "persistentvolumes"),
            on(READ, "core", "persistentvolumeclaims"),
            on(READ, "core", "pods"),
            on(READ, STORAGE, "csidrivers"),
        ],
    ),
    (Gate::PodCertificateRequest, "podcertificaterequestcleaner", &[on("delete get list watch", CERTIFICATES, "podcertificaterequests")]),
    (
        Gate::ClusterTrustBundle,
        "kube-apiserver-serving-clustertrustbundle-publisher",
        &[
            named("attest", CERTIFICATES, "signers", "kubernetes.io/kube-apiserver-serving"),
            on("create delete list update watch", CERTIFICATES, "clustertrustbundles"),
            EVENTS,
        ],
    ),
    (
        Gate::StorageVersionMigrator,
        "storage-version-migrator-controller",
        &[
            on("list patch", "*", "*"),
            on("watch", "*", "*").until(changes::MIGRATOR_WITHOUT_WATCH),
            on("create", "*", "*").until(changes::MIGRATOR_WITHOUT_CREATE),
            on("get", "apiextensions.k8s.io", "customresourcedefinitions").since(changes::MIGRATOR_PATCHES_CRDS),
            on("patch", "apiextensions.k8s.io", "customresourcedefinitions/status").since(changes::MIGRATOR_PATCHES_CRDS),
            on("update", "storagemigration.k8s.io", "storageversionmigrations/status"),
        ],
    ),
    (
        Gate::CoordinatedLeaderElection,
        "leader-election-controller",
        &[on("create update", "coordination.k8s.io", "leases"), on("delete update", "coordination.k8s.io", "leasecandidates")],
    ),
    (
        Gate::GenericWorkload,
        "podgroup-protection-controller",
        &[
            on("get list update watch", SCHEDULING, "podgroups").since(changes::POD_GROUPS),
            on(READ, "core", "pods").since(changes::POD_GROUPS),
        ],
    ),
    (
        Gate::DRAResourcePoolStatus,
        "resourcepoolstatusrequest-controller",
        &[
            on("delete get list watch", RESOURCE, "resourcepoolstatusrequests"),
            on("patch update", RESOURCE, "resourcepoolstatusrequests/status"),
            on(READ, RESOURCE, "resourceclaims resourceslices"),
            on(READ, RESOURCE, "devicetaintrules").since(changes::POOL_STATUS_READS_TAINTS),
            EVENTS,
        ],
    ),
    (
        Gate::StorageVersionAPI,
        "storage-version-garbage-collector",
        &[
            on(READ, "coordination.k8s.io", "leases"),
            on("delete get list patch update watch", "internal.apiserver.k8s.io", "storageversions"),
            on("get patch update", "internal.apiserver.k8s.io", "storageversions/status"),
        ],
    ),
];

fn with(features: &Features) -> impl Iterator<Item = (&'static str, Vec<Rule>)> {
    let gated = GATED.iter().filter(|(gate, ..)| features.has(*gate)).map(|(_, controller, list)| (*controller, *list));
    let all = CONTROLLERS.iter().copied().chain(gated).map(|(controller, list)| (controller, enabled(list, features)));
    all.filter(|(_, list)| !list.is_empty())
}

fn name(controller: &str) -> String {
    format!("system:controller:{controller}")
}

pub fn roles(features: &Features) -> impl Iterator<Item = ClusterRole> {
    with(features).map(|(controller, list)| cluster_role(&name(controller), &[], &list))
}

pub fn bindings(features: &Features) -> impl Iterator<Item = ClusterRoleBinding> {
    with(features).map(|(controller, _)| cluster_binding(&name(controller), vec![account("kube-system", controller)]))
}
