//! The default roles and bindings of each release, as data (plugin/pkg/auth/authorizer/rbac/bootstrappolicy).

use api::features::{Features, Gate};
use api::rbac::v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding};

use super::controllers;
use super::policy::{
    EVENTS, READ, READ_UPDATE, READ_WRITE, Rule, WRITE, account, aggregating_role, binding, cluster_binding, cluster_role, enabled, group,
    named, on, role, rules, urls, user,
};
use crate::changes::{CSI_NODE_STATUS, EVENTS_GROUP_IN_ROLES, LEASE_ONLY_LOCKS, POD_GROUPS, TAINT_RULES_GATE};

const AUTHENTICATION: &str = "authentication.k8s.io";
const AUTHORIZATION: &str = "authorization.k8s.io";
const CERTIFICATES: &str = "certificates.k8s.io";
const COORDINATION: &str = "coordination.k8s.io";
const STORAGE: &str = "storage.k8s.io";
const RESOURCE: &str = "resource.k8s.io";
const NETWORKING: &str = "networking.k8s.io";
const DISCOVERY: &str = "discovery.k8s.io";
const SCHEDULING: &str = "scheduling.k8s.io";
const LIFECYCLE: &str = "lifecycle.k8s.io";
const DRA: Gate = Gate::DynamicResourceAllocation;

const REVIEWS: [Rule; 2] = [on("create", AUTHENTICATION, "tokenreviews"), on("create", AUTHORIZATION, "subjectaccessreviews")];

const NODE: &[Rule] = &[
    on("create", AUTHENTICATION, "tokenreviews"),
    on("create", AUTHORIZATION, "localsubjectaccessreviews subjectaccessreviews"),
    on(READ, "core", "services"),
    on("create get list watch", "core", "nodes"),
    on("patch update", "core", "nodes/status"),
    on("patch update", "core", "nodes"),
    on("create patch update", "core", "events").until(EVENTS_GROUP_IN_ROLES),
    on("create patch update", "core events.k8s.io", "events").since(EVENTS_GROUP_IN_ROLES),
    on(READ, "core", "pods"),
    on("create delete", "core", "pods"),
    on("patch update", "core", "pods/status"),
    on("create", "core", "pods/eviction"),
    on(READ, "core", "configmaps secrets"),
    on("get", "core", "persistentvolumeclaims persistentvolumes"),
    on("get", "core", "endpoints"),
    on("create get list watch", CERTIFICATES, "certificatesigningrequests"),
    on("create delete get patch update", COORDINATION, "leases"),
    on("get", STORAGE, "volumeattachments"),
    on("create", "core", "serviceaccounts/token"),
    on("get patch update", "core", "persistentvolumeclaims/status"),
    on(READ, STORAGE, "csidrivers"),
    on("create delete get patch update", STORAGE, "csinodes"),
    on("get patch update", STORAGE, "csinodes/status").gated(Gate::CSIVolumeHealth).since(CSI_NODE_STATUS),
    on(READ, "node.k8s.io", "runtimeclasses"),
    on("get", RESOURCE, "resourceclaims").gated(DRA),
    on("deletecollection", RESOURCE, "resourceslices").gated(DRA),
    on(READ, CERTIFICATES, "clustertrustbundles").gated(Gate::ClusterTrustBundle),
    on("get", "core", "serviceaccounts").gated(Gate::KubeletServiceAccountTokenForCredentialProviders),
    on("create get list watch", CERTIFICATES, "podcertificaterequests").gated(Gate::PodCertificateRequest),
];

/// What the Node authorizer lets every node do, where it does not look closer. This covers all releases, because a peer may serve the request.
pub fn node_rules() -> Vec<PolicyRule> {
    rules(NODE)
}

const EDIT: &[Rule] = &[
    on(READ, "core", "pods/attach pods/exec pods/portforward pods/proxy secrets services/proxy"),
    on("impersonate", "core", "serviceaccounts"),
    on(WRITE, "core", "pods pods/attach pods/exec pods/portforward pods/proxy"),
    on("create", "core", "pods/eviction"),
    on(
        WRITE,
        "core",
        "configmaps persistentvolumeclaims replicationcontrollers replicationcontrollers/scale secrets serviceaccounts services services/proxy",
    ),
    on("create", "core", "serviceaccounts/token"),
    on(WRITE, "core", "events").until(EVENTS_GROUP_IN_ROLES),
    on(WRITE, "core events.k8s.io", "events").since(EVENTS_GROUP_IN_ROLES),
    on(
        WRITE,
        "apps",
        "daemonsets deployments deployments/rollback deployments/scale replicasets replicasets/scale statefulsets statefulsets/scale",
    ),
    on(WRITE, "autoscaling", "horizontalpodautoscalers"),
    on(WRITE, "batch", "cronjobs jobs"),
    on(
        WRITE,
        "extensions",
        "daemonsets deployments deployments/rollback deployments/scale ingresses networkpolicies replicasets replicasets/scale replicationcontrollers/scale",
    ),
    on(WRITE, "policy", "poddisruptionbudgets"),
    on(WRITE, NETWORKING, "ingresses networkpolicies"),
    on(READ_WRITE, COORDINATION, "leases"),
    on(WRITE, RESOURCE, "resourceclaims resourceclaimtemplates").gated(DRA),
    on(WRITE, SCHEDULING, "podgroups workloads").gated(Gate::GenericWorkload).since(POD_GROUPS),
    on(WRITE, SCHEDULING, "compositepodgroups").gated(Gate::CompositePodGroup),
    on(WRITE, LIFECYCLE, "evictionrequests").gated(Gate::EvictionRequestAPI),
];

const VIEW: &[Rule] = &[
    on(
        READ,
        "core",
        "configmaps endpoints persistentvolumeclaims persistentvolumeclaims/status pods replicationcontrollers replicationcontrollers/scale serviceaccounts services services/status",
    ),
    on(
        READ,
        "core",
        "bindings limitranges namespaces/status pods/log pods/status replicationcontrollers/status resourcequotas resourcequotas/status",
    ),
    on(READ, "core", "namespaces"),
    on(READ, "core", "events").until(EVENTS_GROUP_IN_ROLES),
    on(READ, "core events.k8s.io", "events").since(EVENTS_GROUP_IN_ROLES),
    on(READ, DISCOVERY, "endpointslices"),
    on(
        READ,
        "apps",
        "controllerrevisions daemonsets daemonsets/status deployments deployments/scale deployments/status replicasets replicasets/scale replicasets/status statefulsets statefulsets/scale statefulsets/status",
    ),
    on(READ, "autoscaling", "horizontalpodautoscalers horizontalpodautoscalers/status"),
    on(READ, "batch", "cronjobs cronjobs/status jobs jobs/status"),
    on(
        READ,
        "extensions",
        "daemonsets daemonsets/status deployments deployments/scale deployments/status ingresses ingresses/status networkpolicies replicasets replicasets/scale replicasets/status replicationcontrollers/scale",
    ),
    on(READ, "policy", "poddisruptionbudgets poddisruptionbudgets/status"),
    on(READ, NETWORKING, "ingresses ingresses/status networkpolicies"),
    on(READ, RESOURCE, "resourceclaims resourceclaims/status resourceclaimtemplates").gated(DRA),
    on(READ, SCHEDULING, "podgroups podgroups/status workloads").gated(Gate::GenericWorkload).since(POD_GROUPS),
    on(READ, SCHEDULING, "compositepodgroups compositepodgroups/status").gated(Gate::CompositePodGroup),
    on(READ, LIFECYCLE, "evictionrequests evictions").gated(Gate::EvictionRequestAPI),
];

const CONTROLLER_MANAGER: &[Rule] = &[
    EVENTS,
    on("create", COORDINATION, "leases"),
    named("get update", COORDINATION, "leases", "kube-controller-manager"),
    on("create", "core", "secrets serviceaccounts"),
    on("delete", "core", "secrets"),
    on("get", "core", "configmaps namespaces secrets serviceaccounts"),
    on("update", "core", "secrets serviceaccounts"),
    REVIEWS[0],
    REVIEWS[1],
    on("list watch", "*", "*"),
    on("create", "core", "serviceaccounts/token"),
];

const SCHEDULER: &[Rule] = &[
    EVENTS,
    on("create", COORDINATION, "leases"),
    named("get list update watch", COORDINATION, "leases", "kube-scheduler"),
    on(READ_WRITE, COORDINATION, "leasecandidates"),
    on(READ, "core", "nodes"),
    on("delete get list watch", "core", "pods"),
    on("create", "core", "bindings pods/binding"),
    on("patch update", "core", "pods/status"),
    on(READ, "core", "replicationcontrollers services"),
    on(READ, "apps extensions", "replicasets"),
    on(READ, "apps", "statefulsets"),
    on(READ, "policy", "poddisruptionbudgets"),
    on(READ, "core", "persistentvolumeclaims persistentvolumes"),
    REVIEWS[0],
    REVIEWS[1],
    on(READ, STORAGE, "csinodes"),
    on(READ, "core", "namespaces"),
    on(READ, STORAGE, "csidrivers"),
    on(READ, STORAGE, "csistoragecapacities"),
    on(READ, STORAGE, "volumeattachments"),
    on(READ, RESOURCE, "deviceclasses resourceslices").gated(DRA),
    on(READ_UPDATE, RESOURCE, "resourceclaims resourceclaims/status").gated(DRA),
    on("update", "core", "pods/finalizers").gated(DRA),
    on("create delete", RESOURCE, "resourceclaims").gated(Gate::DRAExtendedResource),
    on(READ, RESOURCE, "devicetaintrules").gated(Gate::DRADeviceTaints).until(TAINT_RULES_GATE),
    on(READ, RESOURCE, "devicetaintrules").gated(Gate::DRADeviceTaintRules),
    on("patch update", RESOURCE, "resourceclaims/binding").gated(Gate::DRAResourceClaimGranularStatusAuthorization),
    on(READ, SCHEDULING, "workloads").gated(Gate::GenericWorkload).until(POD_GROUPS),
    on(READ, SCHEDULING, "podgroups").gated(Gate::GenericWorkload).since(POD_GROUPS),
    on("patch update", SCHEDULING, "podgroups/status").gated(Gate::GenericWorkload).since(POD_GROUPS),
    on(READ, SCHEDULING, "compositepodgroups").gated(Gate::CompositePodGroup),
    on("patch update", SCHEDULING, "compositepodgroups/status").gated(Gate::CompositePodGroup),
];

const SMALL: &[(&str, &[Rule])] = &[
    ("cluster-admin", &[on("*", "*", "*"), urls("*", "*")]),
    ("system:discovery", &[urls("get", "/api /api/* /apis /apis/* /healthz /livez /openapi /openapi/* /readyz /version /version/")]),
    (
        "system:monitoring",
        &[
            urls("get", "/healthz /healthz/* /livez /livez/* /metrics /metrics/slis /readyz /readyz/*"),
            on("get", "core", "nodes/metrics"),
            urls("get", "/flagz").gated(Gate::ComponentFlagz),
            urls("get", "/statusz").gated(Gate::ComponentStatusz),
        ],
    ),
    (
        "system:basic-user",
        &[
            on("create", AUTHORIZATION, "selfsubjectaccessreviews selfsubjectrulesreviews"),
            on("create", AUTHENTICATION, "selfsubjectreviews"),
        ],
    ),
    ("system:public-info-viewer", &[urls("get", "/healthz /livez /readyz /version /version/")]),
    ("system:heapster", &[on(READ, "core", "events namespaces nodes pods"), on(READ, "extensions", "deployments")]),
    ("system:node", NODE),
    ("system:node-problem-detector", &[on("get", "core", "nodes"), on("patch", "core", "nodes/status"), EVENTS]),
    (
        "system:kubelet-api-admin",
        &[
            on(READ, "core", "nodes"),
            on("proxy", "core", "nodes"),
            on("*", "core", "nodes/log nodes/metrics nodes/proxy nodes/stats"),
            on("*", "core", "nodes/configz nodes/healthz nodes/pods").gated(Gate::KubeletFineGrainedAuthz),
        ],
    ),
    ("system:node-bootstrapper", &[on("create get list watch", CERTIFICATES, "certificatesigningrequests")]),
    ("system:auth-delegator", &REVIEWS),
    ("system:kube-aggregator", &[on(READ, "core", "endpoints services")]),
    ("system:kube-controller-manager", CONTROLLER_MANAGER),
    ("system:kube-dns", &[on("list watch", "core", "endpoints services")]),
    ("system:kube-scheduler", SCHEDULER),
    (
        "system:persistent-volume-provisioner",
        &[
            on("create delete get list watch", "core", "persistentvolumes"),
            on("get list update watch", "core", "persistentvolumeclaims"),
            on(READ, STORAGE, "storageclasses"),
            on("watch", "core", "events"),
            EVENTS,
        ],
    ),
    (
        "system:certificates.k8s.io:certificatesigningrequests:nodeclient",
        &[on("create", CERTIFICATES, "certificatesigningrequests/nodeclient")],
    ),
    (
        "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
        &[on("create", CERTIFICATES, "certificatesigningrequests/selfnodeclient")],
    ),
    (
        "system:volume-scheduler",
        &[
            on(READ_UPDATE, "core", "persistentvolumes"),
            on(READ, STORAGE, "storageclasses"),
            on(READ_UPDATE, "core", "persistentvolumeclaims"),
        ],
    ),
    ("system:certificates.k8s.io:legacy-unknown-approver", &[named("approve", CERTIFICATES, "signers", "kubernetes.io/legacy-unknown")]),
    ("system:certificates.k8s.io:kubelet-serving-approver", &[named("approve", CERTIFICATES, "signers", "kubernetes.io/kubelet-serving")]),
    (
        "system:certificates.k8s.io:kube-apiserver-client-approver",
        &[named("approve", CERTIFICATES, "signers", "kubernetes.io/kube-apiserver-client")],
    ),
    (
        "system:certificates.k8s.io:kube-apiserver-client-kubelet-approver",
        &[named("approve", CERTIFICATES, "signers", "kubernetes.io/kube-apiserver-client-kubelet")],
    ),
    (
        "system:service-account-issuer-discovery",
        &[urls("get", "/.well-known/openid-configuration /.well-known/openid-configuration/ /openid/v1/jwks /openid/v1/jwks/")],
    ),
    (
        "system:node-proxier",
        &[
            on("list watch", "core", "endpoints services"),
            on(READ, "core", "nodes"),
            EVENTS,
            on("list watch", DISCOVERY, "endpointslices"),
            on("list watch", NETWORKING, "servicecidrs"),
        ],
    ),
];

const BUNDLE_READER: &str = "system:cluster-trust-bundle-discovery";

pub fn cluster_roles(features: &Features) -> Vec<ClusterRole> {
    let mut roles = vec![
        aggregating_role("admin", &[]),
        aggregating_role("edit", &["admin"]),
        aggregating_role("view", &["edit"]),
        cluster_role(
            "system:aggregate-to-admin",
            &["admin"],
            &[on("create", AUTHORIZATION, "localsubjectaccessreviews"), on(READ_WRITE, "rbac.authorization.k8s.io", "rolebindings roles")],
        ),
        cluster_role("system:aggregate-to-edit", &["edit"], &enabled(EDIT, features)),
        cluster_role("system:aggregate-to-view", &["view"], &enabled(VIEW, features)),
        // metrics-server brings it: who may see pods may see what they use.
        cluster_role("system:aggregated-metrics-reader", &["admin", "edit", "view"], &[on(READ, "metrics.k8s.io", "nodes pods")]),
    ];
    roles.extend(SMALL.iter().map(|(name, list)| cluster_role(name, &[], &enabled(list, features))));
    if features.has(Gate::ClusterTrustBundle) {
        roles.push(cluster_role(BUNDLE_READER, &[], &[on(READ, CERTIFICATES, "clustertrustbundles")]));
    }
    roles.extend(controllers::roles(features));
    roles
}

pub fn cluster_role_bindings(features: &Features) -> Vec<ClusterRoleBinding> {
    let mut bindings = vec![
        cluster_binding("cluster-admin", vec![group("system:masters")]),
        cluster_binding("system:monitoring", vec![group("system:monitoring")]),
        cluster_binding("system:discovery", vec![group("system:authenticated")]),
        cluster_binding("system:basic-user", vec![group("system:authenticated")]),
        cluster_binding("system:public-info-viewer", vec![group("system:authenticated"), group("system:unauthenticated")]),
        cluster_binding("system:node-proxier", vec![user("system:kube-proxy")]),
        cluster_binding("system:kube-controller-manager", vec![user("system:kube-controller-manager")]),
        cluster_binding("system:kube-dns", vec![account("kube-system", "kube-dns")]),
        cluster_binding("system:kube-scheduler", vec![user("system:kube-scheduler")]),
        cluster_binding("system:volume-scheduler", vec![user("system:kube-scheduler")]),
        // Nobody: nodes are the Node authorizer's.
        cluster_binding("system:node", vec![]),
        cluster_binding("system:service-account-issuer-discovery", vec![group("system:serviceaccounts")]),
    ];
    if features.has(Gate::ClusterTrustBundle) {
        bindings.push(cluster_binding(BUNDLE_READER, vec![group("system:serviceaccounts")]));
    }
    bindings.extend(controllers::bindings(features));
    bindings
}

const SYSTEM: &str = "kube-system";
const PUBLIC: &str = "kube-public";
const ELECTION: Rule = on("create get list update watch", COORDINATION, "leasecandidates leases");

pub fn roles(features: &Features) -> Vec<Role> {
    let locking = |name| {
        let maps =
            [on("watch", "core", "configmaps"), named("get update", "core", "configmaps", name)].map(|rule| rule.until(LEASE_ONLY_LOCKS));
        role(SYSTEM, &format!("system::leader-locking-{name}"), &enabled(&[maps[0], maps[1], ELECTION], features))
    };
    vec![
        role(
            SYSTEM,
            "extension-apiserver-authentication-reader",
            &[named(READ, "core", "configmaps", "extension-apiserver-authentication")],
        ),
        role(SYSTEM, "system:controller:bootstrap-signer", &[on(READ, "core", "secrets")]),
        role(SYSTEM, "system:controller:cloud-provider", &[on("create get list watch", "core", "configmaps")]),
        role(SYSTEM, "system:controller:token-cleaner", &[on("delete get list watch", "core", "secrets"), EVENTS]),
        locking("kube-controller-manager"),
        locking("kube-scheduler"),
        role(
            PUBLIC,
            "system:controller:bootstrap-signer",
            &[on(READ, "core", "configmaps"), named("update", "core", "configmaps", "cluster-info"), EVENTS],
        ),
    ]
}

pub fn role_bindings() -> Vec<RoleBinding> {
    let same = |namespace: &str, name: &str, subjects| binding(namespace, name, name, subjects);
    let (manager, scheduler) = ("system:kube-controller-manager", "system:kube-scheduler");
    vec![
        binding(
            SYSTEM,
            "system::extension-apiserver-authentication-reader",
            "extension-apiserver-authentication-reader",
            vec![user(manager), user(scheduler)],
        ),
        same(
            SYSTEM,
            "system::leader-locking-kube-controller-manager",
            vec![user(manager), account(SYSTEM, "kube-controller-manager"), account(SYSTEM, "leader-election-controller")],
        ),
        same(SYSTEM, "system::leader-locking-kube-scheduler", vec![user(scheduler), account(SYSTEM, "kube-scheduler")]),
        same(SYSTEM, "system:controller:bootstrap-signer", vec![account(SYSTEM, "bootstrap-signer")]),
        same(SYSTEM, "system:controller:cloud-provider", vec![account(SYSTEM, "cloud-provider")]),
        same(SYSTEM, "system:controller:token-cleaner", vec![account(SYSTEM, "token-cleaner")]),
        same(PUBLIC, "system:controller:bootstrap-signer", vec![account(SYSTEM, "bootstrap-signer")]),
    ]
}
