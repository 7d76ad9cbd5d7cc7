//! Turns kubeadm's patched documents into settings of `oxikube up`. Each function takes the fields that it knows, and the rest is refused.

use std::path::Path;

use node_state::config::{Values, arg_name};
use serde_json::{Value, json};
use steps::components::parse;

use super::findings::Findings;
use super::networking;
use super::patches::{items_of, leaves, take, text_of};
use crate::real_spec::Label;

pub const CLUSTER: &str = "ClusterConfiguration";
pub const INIT: &str = "InitConfiguration";
pub const JOIN: &str = "JoinConfiguration";
pub const KUBELET: &str = "KubeletConfiguration";
pub const PROXY: &str = "KubeProxyConfiguration";

/// oxikube manages these flags, and gives them these values.
const IMPLIED: [&str; 3] = [
    "service-account-key-file=/etc/kubernetes/pki/sa.pub",
    "service-account-signing-key-file=/etc/kubernetes/pki/sa.key",
    "client-ca-file=/etc/kubernetes/pki/ca.crt",
];
const NO_IMAGES: &str = "the components are built in";
const NO_KUBEADM: &str = "kubeadm does not run";
const NO_SYSTEMD: &str = "nodes have no systemd, and oxikube manages their cgroups";
/// Fields about how kind builds a cluster, which do not change what the cluster does.
const IGNORED: [(&str, &str); 13] = [
    ("/imageRepository", NO_IMAGES),
    ("/dns/imageRepository", NO_IMAGES),
    ("/dns/imageTag", NO_IMAGES),
    ("/etcd/local/imageRepository", NO_IMAGES),
    ("/etcd/local/imageTag", NO_IMAGES),
    ("/nodeRegistration/imagePullPolicy", NO_IMAGES),
    ("/etcd/local/dataDir", "the datastore is in the node's data directory"),
    ("/clusterName", NO_KUBEADM),
    ("/timeouts", NO_KUBEADM),
    ("/apiServer/timeoutForControlPlane", NO_KUBEADM),
    ("/nodeRegistration/ignorePreflightErrors", NO_KUBEADM),
    ("/nodeRegistration/kubeletExtraArgs/cgroup-driver", NO_SYSTEMD),
    ("/cgroupDriver", NO_SYSTEMD),
];

/// A document whose fields are being taken.
struct Document<'a> {
    kind: &'static str,
    fields: Value,
    findings: &'a mut Findings,
}

impl<'a> Document<'a> {
    fn new(documents: &Value, kind: &'static str, findings: &'a mut Findings) -> Self {
        let mut document = Self { kind, fields: documents[kind].clone(), findings };
        for (pointer, reason) in IGNORED {
            if !document.take(pointer).is_null() {
                document.findings.warn(&document.name(pointer), format!("has no effect: {reason}"));
            }
        }
        document
    }

    fn name(&self, pointer: &str) -> String {
        format!("kubeadmConfigPatches: {}{}", self.kind, pointer.replace('/', "."))
    }

    fn take(&mut self, pointer: &str) -> Value {
        take(&mut self.fields, pointer)
    }

    /// As `NAME=VALUE`, checked by the component's own parser.
    fn flags<Options: clap::Args>(&mut self, pointer: &str, key: &str) -> Vec<String> {
        let Some(map) = self.fields.pointer_mut(pointer).and_then(Value::as_object_mut).map(std::mem::take) else { return Vec::new() };
        let all =
            map.into_iter().flat_map(|(name, values)| items_of(values).into_iter().map(move |value| format!("{name}={}", text_of(&value))));
        let flags: Vec<String> = all.filter(|flag| !IMPLIED.contains(&flag.as_str())).collect();
        if !flags.is_empty() {
            self.findings.check(&self.name(pointer), parse::<Options>(key, &flags, ""));
        }
        flags
    }

    /// Components see the node's files directly, so a path in one of their volumes becomes the path on the node.
    fn component<Options: clap::Args>(&mut self, section: &str, key: &str, values: &mut Values) {
        let volumes = items_of(self.take(&format!("{section}/extraVolumes")));
        let on_node = |flag: &str, volume: &Value| {
            let rest = Path::new(flag.split_once('=')?.1).strip_prefix(volume["mountPath"].as_str()?).ok()?;
            let path = Path::new(volume["hostPath"].as_str()?).join(rest);
            Some((rest.iter().count(), format!("{}={}", arg_name(flag), path.components().as_path().display())))
        };
        let flags = self.flags::<Options>(&format!("{section}/extraArgs"), key).into_iter();
        add_flags(
            values,
            key,
            flags.map(|flag| volumes.iter().filter_map(|volume| on_node(&flag, volume)).min().map_or(flag, |(_, moved)| moved)).collect(),
        );
    }

    fn refuse_the_rest(self) {
        leaves(&self.name(""), &self.fields).iter().for_each(|field| self.findings.refuse(field, "is not supported"));
    }
}

/// Appends, so that `feature-gates` and `runtime-config` from a patch add to those of the file's own fields.
pub fn add_flags(values: &mut Values, key: &str, flags: Vec<String>) {
    if !flags.is_empty() {
        let list = values.0.entry(key.to_owned()).or_default();
        *list = items_of(list.take()).into_iter().chain(flags.into_iter().map(Value::from)).collect();
    }
}

/// The cluster-wide settings, from the documents of the first control plane.
pub fn cluster(documents: &mut Value, values: &mut Values, findings: &mut Findings) {
    for phase in items_of(take(documents, "/InitConfiguration/skipPhases")).iter().map(text_of) {
        match phase.as_str() {
            "addon/kube-proxy" | "addon/coredns" => values.set("disable", json!([phase.trim_start_matches("addon/")])),
            "preflight" => {}
            _ => findings.refuse("kubeadmConfigPatches: InitConfiguration.skipPhases", format!("{phase} cannot be skipped")),
        }
    }
    let mut document = Document::new(documents, CLUSTER, findings);
    document.component::<apiserver::Options>("/apiServer", "kube-apiserver-arg", values);
    document.component::<controllers::Options>("/controllerManager", "kube-controller-manager-arg", values);
    document.component::<scheduler::Options>("/scheduler", "kube-scheduler-arg", values);
    document.component::<etcd::Options>("/etcd/local", "etcd-arg", values);
    add_flags(values, "apiserver-cert-extra-sans", items_of(document.take("/apiServer/certSANs")).iter().map(text_of).collect());
    for (field, key) in [("dnsDomain", "service-dns-domain"), ("podSubnet", "pod-network-cidr"), ("serviceSubnet", "service-cidr")] {
        let value = document.take(&format!("/networking/{field}"));
        if !value.is_null() {
            values.set(key, value);
        }
    }
    for (pointer, addon) in [("/dns/disabled", "coredns"), ("/proxy/disabled", "kube-proxy")] {
        if document.take(pointer) == true {
            values.set("disable", json!([addon]));
        }
    }
    document.refuse_the_rest();
    let mode = text_of(&take(documents, "/KubeProxyConfiguration/mode"));
    networking::proxy_mode("kubeadmConfigPatches: KubeProxyConfiguration.mode", &mode, values, findings);
    pass_through(Document::new(documents, PROXY, findings), "kubeproxy.config.k8s.io/v1alpha1", values);
}

/// The settings of one node, from `kind`, which is [`INIT`] or [`JOIN`]. Returns its labels.
pub fn node(documents: &Value, kind: &'static str, values: &mut Values, findings: &mut Findings) -> Vec<Label> {
    const LABELS: &str = "/nodeRegistration/kubeletExtraArgs/node-labels";
    const TAINTS: &str = "/nodeRegistration/taints";
    let mut document = Document::new(documents, kind, findings);
    let labels = items_of(document.take(LABELS)).iter().map(text_of).collect::<Vec<_>>().join(",");
    let labels = labels.split(',').map(str::trim).filter(|label| !label.is_empty());
    let labels = labels.filter_map(|label| document.findings.check(&document.name(LABELS), label.parse())).collect();
    if document.fields.pointer(TAINTS).is_some_and(Value::is_array) {
        let taint = |taint: &Value| format!("{}={}:{}", text_of(&taint["key"]), text_of(&taint["value"]), text_of(&taint["effect"]));
        values.0.insert("node-taint".into(), items_of(document.take(TAINTS)).iter().map(taint).collect());
    }
    values.set("kubelet-arg", json!(document.flags::<kubelet::Options>("/nodeRegistration/kubeletExtraArgs", "kubelet-arg")));
    document.refuse_the_rest();
    let mut document = Document::new(documents, KUBELET, findings);
    check_kubelet(&mut document);
    pass_through(document, "kubelet.config.k8s.io/v1beta1", values);
    labels
}

/// kubeadm drops an unknown field with a warning, so files that work with kind have misspelt ones.
fn check_kubelet(document: &mut Document<'_>) {
    for (field, value) in document.fields.as_object().cloned().unwrap_or_default() {
        let name = document.name(&format!("/{field}"));
        match kubelet::Given::of(&json!({ &field: value })) {
            Ok(_) if field == "serverTLSBootstrap" && value == true => {
                document.findings.warn(&name, "there is no CSR to approve: the cluster's CA signs every kubelet's certificate");
            }
            Ok(_) => {}
            Err(error) if error.to_string().ends_with(&format!("unknown field {field:?}")) => {
                document.findings.warn(&name, "is unknown, and ignored as in kubeadm");
                document.fields.as_object_mut().and_then(|fields| fields.remove(&field));
            }
            Err(error) => document.findings.refuse(&name, error),
        }
    }
}

/// `oxikube up` reads these kinds itself, and names the fields that it cannot honour.
fn pass_through(Document { kind, mut fields, .. }: Document<'_>, version: &str, values: &mut Values) {
    if !leaves("", &fields).is_empty() {
        json_patch::merge(&mut fields, &json!({ "apiVersion": version, "kind": kind }));
        values.set(kind, fields);
    }
}
