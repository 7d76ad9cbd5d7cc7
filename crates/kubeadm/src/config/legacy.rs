//! Files of v1beta1 and v1beta2, which talks and courses show: `kubeadm config migrate` makes them v1beta3, and from there on they are read as such
//! (cmd/kubeadm/app/apis/kubeadm/v1beta2/conversion.go of Kubernetes v1.22).

use serde_json::{Map, Value, json};

use super::KUBERNETES_VERSION;

pub const VERSIONS: [&str; 2] = ["kubeadm.k8s.io/v1beta1", "kubeadm.k8s.io/v1beta2"];

/// What was there before containerd and CRI-O.
const DOCKER: &str = "dockershim.sock";
const FORMER_REGISTRY: &str = "k8s.gcr.io";
const FORMER_ROLE: &str = "node-role.kubernetes.io/master";
const ROLE: &str = "node-role.kubernetes.io/control-plane";

/// False for a document that has no successor. `notes` gets a line for everything that is not what it was.
pub fn bring_forward(kind: &str, value: &mut Value, notes: &mut Vec<String>) -> bool {
    let Some(fields) = value.as_object_mut() else { return true };
    match kind {
        "ClusterStatus" => {
            notes.push("ClusterStatus is omitted: the cluster itself knows its API servers".into());
            return false;
        }
        "ClusterConfiguration" => cluster(fields, notes),
        _ => {}
    }
    if let Some(node) = fields.get_mut("nodeRegistration").and_then(Value::as_object_mut) {
        registration(node, notes);
    }
    true
}

fn cluster(fields: &mut Map<String, Value>, notes: &mut Vec<String>) {
    if fields.remove("useHyperKubeImage") == Some(json!(true)) {
        notes.push("useHyperKubeImage is omitted: all components are one binary".into());
    }
    let kind = fields.get_mut("dns").and_then(Value::as_object_mut).and_then(|dns| dns.remove("type"));
    if kind.is_some_and(|kind| kind != "CoreDNS") {
        notes.push("dns.type is omitted: cluster DNS is CoreDNS".into());
    }
    if fields.get("imageRepository").is_some_and(|repository| repository == FORMER_REGISTRY) {
        fields.remove("imageRepository");
    }
}

fn registration(node: &mut Map<String, Value>, notes: &mut Vec<String>) {
    if node.get("criSocket").and_then(Value::as_str).is_some_and(|socket| socket.ends_with(DOCKER)) {
        node.remove("criSocket");
        notes.push("nodeRegistration.criSocket is set to containerd's: the kubelet no longer supports Docker".into());
    }
    for taint in node.get_mut("taints").and_then(Value::as_array_mut).into_iter().flatten() {
        if taint["key"] == FORMER_ROLE {
            taint["key"] = json!(ROLE);
        }
    }
}

/// A file is for the version of its time; the control plane will be this program.
pub fn to_own_version(value: &mut Value, notes: &mut Vec<String>) {
    let Some(version) = value.get_mut("kubernetesVersion") else { return };
    let told = version.as_str().unwrap_or_default().trim_start_matches('v').to_owned();
    if told.starts_with(|first: char| first.is_ascii_digit()) && super::release(&told).is_err() {
        notes.push(format!("kubernetesVersion is {KUBERNETES_VERSION}, not v{told}: this binary does not serve that version"));
        *version = json!(KUBERNETES_VERSION);
    }
}

#[cfg(test)]
mod tests {
    use crate::config::documents::parse_old;

    /// What `kubeadm config print init-defaults` of v1.14 wrote.
    const OF_COURSES: &str = "apiVersion: kubeadm.k8s.io/v1beta1\nbootstrapTokens:\n- groups:\n  - system:bootstrappers:kubeadm:default-node-token\n  token: abcdef.0123456789abcdef\n  \
        ttl: 24h0m0s\n  usages:\n  - signing\n  - authentication\nkind: InitConfiguration\nlocalAPIEndpoint:\n  advertiseAddress: 1.2.3.4\n  bindPort: 6443\n\
        nodeRegistration:\n  criSocket: /var/run/dockershim.sock\n  name: k8s\n  taints:\n  - effect: NoSchedule\n    key: node-role.kubernetes.io/master\n---\n\
        apiServer:\n  timeoutForControlPlane: 4m0s\n  extraArgs: {authorization-mode: 'Node,RBAC'}\napiVersion: kubeadm.k8s.io/v1beta1\ncertificatesDir: /etc/kubernetes/pki\nclusterName: kubernetes\n\
        controlPlaneEndpoint: \"\"\ncontrollerManager: {}\ndns:\n  type: CoreDNS\netcd:\n  local:\n    dataDir: /var/lib/etcd\nimageRepository: k8s.gcr.io\nkind: ClusterConfiguration\n\
        kubernetesVersion: v1.14.0\nnetworking:\n  dnsDomain: cluster.local\n  podSubnet: \"\"\n  serviceSubnet: 10.96.0.0/12\nscheduler: {}\n";

    #[test]
    fn files_of_old_courses() {
        let found = parse_old(OF_COURSES).unwrap();
        let (init, cluster) = (found.init.unwrap(), found.cluster.unwrap());
        assert_eq!((init.node_registration.cri_socket.as_str(), cluster.kubernetes_version.as_str()), ("", "v1.36.0"));
        assert_eq!(init.node_registration.taints.unwrap()[0].key, super::ROLE);
        assert_eq!((cluster.api_server.extra_args[0].name.as_str(), cluster.image_repository.as_str()), ("authorization-mode", ""));
        assert_eq!(found.notes.len(), 2, "{:?}", found.notes);
        let second = OF_COURSES.replace("v1beta1", "v1beta2").replace("clusterName: kubernetes", "useHyperKubeImage: true");
        assert_eq!(parse_old(&second).unwrap().notes.len(), 3);
        let status =
            "apiVersion: kubeadm.k8s.io/v1beta2\nkind: ClusterStatus\napiEndpoints: {a: {advertiseAddress: 1.2.3.4, bindPort: 1}}\n";
        assert!(parse_old(status).unwrap().notes[0].contains("omitted"));
    }
}
