//! The cluster and its nodes.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use api::features::Features;
use api::release::Release;
use node_state::config::{Config, Values};
use node_state::layout;
use serde_json::{Value, json};
use steps::components::parse;

use super::config::{self, Cluster, Node, Role};
use super::findings::{Findings, Refusal};
use super::kubeadm::{self, CLUSTER, INIT, JOIN, KUBELET, PROXY};
use super::{containerd, networking, patches};
use crate::name::Name;
use crate::real_spec::{Mount, OnNodes, RealSpec};
use crate::spec::{Kind, Spec};

pub const DEFAULT_NAME: &str = "kind";
/// kind has none of these, and scripts install their own.
const ABSENT_ADDONS: [&str; 3] = ["metrics-server", "runtimes", "servicelb"];
/// kubeadm's own limit for the control plane, which applies whatever `--wait` says.
const MIN_WAIT_SECONDS: u64 = 240;

/// The flags of `kind create cluster`. An empty string is an absent flag.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub config: Option<&'a str>,
    pub name: &'a str,
    pub image: &'a str,
    pub wait_seconds: u64,
    /// Serve the default version, with a warning, when an image asks for an unsupported one.
    pub any_version: bool,
    /// For relative host paths.
    pub directory: &'a Path,
}

pub struct Translation {
    pub name: Name,
    pub spec: Spec,
    pub warnings: Vec<String>,
}

pub fn context(name: &Name) -> String {
    format!("kind-{name}")
}

pub fn translate(request: Request<'_>) -> Result<Translation, Refusal> {
    let mut cluster = request.config.map(config::parse).transpose()?.unwrap_or_default();
    if cluster.nodes.is_empty() {
        cluster.nodes.push(Node::default());
    }
    let name = [request.name, &cluster.name].into_iter().find(|name| !name.is_empty()).unwrap_or(DEFAULT_NAME);
    let name: Name = name.parse().map_err(|error| Refusal::Fields(vec![format!("name: {error}")]))?;
    let control_planes = cluster.nodes.iter().filter(|node| node.role == Role::ControlPlane).count() as u32;
    let real =
        RealSpec { control_planes, dns_search: cluster.networking.dns_search.clone(), standard_is_default: true, ..RealSpec::default() };
    let mut findings = Findings::default();
    let kubernetes_version = super::version::of(request.image, &cluster.nodes, request.any_version, &mut findings);
    let mut translator =
        Translator { request, cluster: &cluster, name: &name, release: kubernetes_version.unwrap_or_default(), real, findings };
    translator.nodes();
    let Translator { mut real, mut findings, .. } = translator;
    if control_planes == 0 {
        findings.refuse("nodes", "must have at least one control-plane node");
    }
    containerd::translate(&cluster, &mut real, &mut findings);
    let (api_address, nodes) = (networking::api_address(&cluster.networking, &mut findings), cluster.nodes.len() as u32);
    let spec =
        Spec { nodes, kind: Kind::Real(Box::new(real)), api_address, kubernetes_version, context: Some(context(&name)), ..Spec::default() };
    Ok(Translation { name, spec, warnings: findings.finish()? })
}

struct Translator<'a> {
    request: Request<'a>,
    cluster: &'a Cluster,
    name: &'a Name,
    release: Release,
    real: RealSpec,
    findings: Findings,
}

impl Translator<'_> {
    fn nodes(&mut self) {
        let (cluster, mut shared) = (self.cluster, patches::empty_documents());
        shared[KUBELET]["featureGates"] = json!(cluster.feature_gates);
        patches::apply(
            &mut shared,
            "kubeadmConfigPatches",
            &cluster.kubeadm_config_patches,
            &cluster.kubeadm_json_patches,
            &[],
            &mut self.findings,
        );
        let mut nodes: Vec<_> = cluster.nodes.iter().enumerate().collect();
        nodes.sort_by_key(|(_, node)| node.role);
        for (index, (position, node)) in nodes.into_iter().enumerate() {
            let (field, name, mut documents) = (format!("nodes[{position}]"), self.real.node_name(index), shared.clone());
            let (own, unused): (_, &[&str]) = if index == 0 { (INIT, &[JOIN]) } else { (JOIN, &[INIT, CLUSTER, PROXY]) };
            let (merges, operations) = (&node.kubeadm_config_patches, &node.kubeadm_json_patches);
            patches::apply(&mut documents, &format!("{field}.kubeadmConfigPatches"), merges, operations, unused, &mut self.findings);
            if index == 0 {
                self.cluster_settings(&mut documents);
                // kubeadm hands the first node's configuration to those that join.
                shared[KUBELET] = documents[KUBELET].clone();
            }
            self.node_settings(&field, node, &name, &documents, own);
            for (index, port) in node.extra_port_mappings.iter().enumerate() {
                let field = format!("{field}.extraPortMappings[{index}]");
                self.real.ports.extend(networking::port(&field, port, &cluster.networking, &name, &mut self.findings));
            }
            for (index, mount) in node.extra_mounts.iter().enumerate() {
                self.mount(&format!("{field}.extraMounts[{index}]"), mount, &name);
            }
        }
    }

    fn cluster_settings(&mut self, documents: &mut Value) {
        const KEY: &str = "kube-apiserver-arg";
        let (cluster, findings, mut values) = (self.cluster, &mut self.findings, Values::default());
        values.set("disable", json!(ABSENT_ADDONS));
        values.set("wait", json!(self.request.wait_seconds.max(MIN_WAIT_SECONDS)));
        networking::settings(&cluster.networking, &mut values, findings);
        let apiserver =
            |args: &[String]| parse(KEY, args, "").map(|options| apiserver::Options { emulated_version: self.release, ..options });
        let is_valid = |(gate, is_on): (&String, &bool)| {
            findings.check(&format!("featureGates.{gate}"), Features::parse(self.release, &[format!("{gate}={is_on}")]))
        };
        let has_valid_gates = cluster.feature_gates.iter().filter_map(is_valid).count() == cluster.feature_gates.len();
        // The API server's gates apply to the whole control plane.
        let own = [map_flag("feature-gates", &cluster.feature_gates), map_flag("runtime-config", &cluster.runtime_config)];
        let own: Vec<String> = own.into_iter().flatten().collect();
        if let Some(Ok(options)) = (has_valid_gates && !own.is_empty()).then(|| apiserver(&own)) {
            findings.check("runtimeConfig", options.check());
        }
        kubeadm::add_flags(&mut values, KEY, own);
        kubeadm::cluster(documents, &mut values, findings);
        let config = findings.check("kubeadmConfigPatches: ClusterConfiguration.networking", Config::from_values(&values));
        if let Some(Ok(options)) = config.map(|config| apiserver(&config.kube_apiserver_arg)) {
            options.idle().iter().for_each(|name| findings.warn(name, "has no effect on oxikube's API server"));
            options.features().warnings().iter().for_each(|warning| findings.warn("featureGates", warning));
        }
        self.real.settings.push(OnNodes { value: values, node: None });
    }

    fn node_settings(&mut self, field: &str, node: &Node, name: &str, documents: &Value, kind: &'static str) {
        let mut values = Values::default();
        // Some operators recognize kind by this.
        values.set("kubelet-arg", json!([format!("provider-id=kind://oxikube/{0}/{0}-{name}", self.name)]));
        if node.role == Role::ControlPlane && self.cluster.nodes.len() > 1 {
            values.set("node-taint", json!(["node-role.kubernetes.io/control-plane:NoSchedule"]));
        }
        let patched = kubeadm::node(documents, kind, &mut values, &mut self.findings);
        let labels =
            node.labels.iter().filter_map(|(key, value)| self.findings.check(&format!("{field}.labels"), format!("{key}={value}").parse()));
        self.real.labels.extend(labels.chain(patched).map(|value| OnNodes { value, node: Some(name.to_owned()) }));
        self.real.settings.push(OnNodes { value: values, node: Some(name.to_owned()) });
    }

    fn mount(&mut self, field: &str, mount: &config::Mount, node: &str) {
        let findings = &mut self.findings;
        if mount.host_path.is_empty() {
            findings.refuse(&format!("{field}.hostPath"), "is required");
        }
        if mount.selinux_relabel {
            findings.warn(&format!("{field}.selinuxRelabel"), "has no effect: nodes are not confined by SELinux");
        }
        match mount.propagation.as_str() {
            "" | "None" | "HostToContainer" => {}
            "Bidirectional" => {
                findings.warn(&format!("{field}.propagation"), "acts as HostToContainer: a node's mounts never reach the host")
            }
            _ => findings.refuse(&format!("{field}.propagation"), "expected None, HostToContainer or Bidirectional"),
        }
        let (field, mut targets) = (format!("{field}.containerPath"), vec![Path::new(&mount.container_path).to_owned()]);
        match mount.container_path.trim_end_matches('/') {
            "/var/local-path-provisioner" => targets.push(Path::new(layout::DATA).join("volumes")),
            "/var/lib/containerd" | "/var/lib/etcd" | "/etc/containerd/config.toml" => {
                findings.warn(&field, "is mounted, but the node does not use this path")
            }
            _ => {}
        }
        for target in targets {
            let host = self.request.directory.join(&mount.host_path).components().collect();
            let checked = Mount::new(host, &target, mount.read_only, !matches!(mount.propagation.as_str(), "" | "None"));
            self.real.mounts.extend(findings.check(&field, checked).map(|value| OnNodes { value, node: Some(node.to_owned()) }));
        }
    }
}

fn map_flag(name: &str, map: &BTreeMap<String, impl Display>) -> Option<String> {
    let pairs: Vec<String> = map.iter().map(|(key, value)| format!("{key}={value}")).collect();
    (!pairs.is_empty()).then(|| format!("{name}={}", pairs.join(",")))
}
