//! Tables of kind files, and what each becomes.

use std::path::Path;

use node_state::config::Values;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

use super::findings::Refusal;
use super::translate::{Request, Translation, translate};
use crate::real_spec::on_node;
use crate::spec::Kind;

fn request() -> Request<'static> {
    Request { config: None, name: "", image: "", wait_seconds: 0, any_version: false, directory: Path::new("/project") }
}

/// A body that starts with `kind:` is one kubeadm patch, and one that starts with `[` is one containerd patch.
fn run(body: &str) -> Result<Translation, Refusal> {
    let body = match body {
        _ if body.starts_with("kind:") => format!("kubeadmConfigPatches: [{}]", json!(format!("{{{body}}}"))),
        _ if body.starts_with('[') => {
            format!("containerdConfigPatches: [{}]", json!(body.replace("CRI", "plugins.'io.containerd.grpc.v1.cri'")))
        }
        _ => body.to_owned(),
    };
    translate(Request { config: Some(&format!("kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4\n{body}\n")), ..request() })
}

/// The spec, with each node's effective settings, labels and mounts under its name.
fn view(Translation { spec, .. }: Translation) -> Value {
    let Kind::Real(real) = &spec.kind else { panic!("not real") };
    let mut view = json!({
        "context": spec.context, "api": spec.api_address, "network": real.container_network, "search": real.dns_search,
        "ports": real.ports.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "registries": real.registries_text.as_ref().map(|text| yaml::value(text).unwrap()),
        "containerd": real.containerd_config.as_ref().map(|text| toml::from_str::<Value>(text).unwrap()),
    });
    for name in (0..spec.nodes as usize).map(|index| real.node_name(index)) {
        let mut values = Values::default();
        on_node(&real.settings, &name).for_each(|settings| values.merge(settings));
        values.set("labels", on_node(&real.labels, &name).map(|label| format!("{}={}", label.0, label.1)).collect());
        values.set("mounts", json!(on_node(&real.mounts, &name).collect::<Vec<_>>()));
        view[&name] = json!(values);
    }
    view
}

/// The file, a pointer into its view, and the value there.
#[rustfmt::skip]
const TRANSLATED: &[(&str, &str, &str)] = &[
    ("", "/context", "kind-kind"),
    ("name: e2e-1.36", "/context", "kind-e2e-1.36"),
    ("name: a\n---\n[notes: 'and more", "/context", "kind-a"),
    ("kind: KubeletConfiguration, maxPodz: 9", "/control-plane/KubeletConfiguration/maxPodz", "null"),
    ("nodes:\nnetworking:\nfeatureGates:", "/api", "127.0.0.1:0"),
    ("", "/control-plane/node-taint", "null"),
    ("nodes: [{}, {role: worker}]", "/control-plane/node-taint", "['node-role.kubernetes.io/control-plane:NoSchedule']"),
    ("nodes: [{role: worker}, {}, {role: worker, labels: {a: true, b: 1.10}}]", "/worker2/labels", "[a=true, b=1.10]"),
    ("nodes: [{extraPortMappings: [{containerPort: 53, hostPort: 54, protocol: udp}]}]", "/ports/0", "0.0.0.0:54->53/udp@control-plane"),
    ("nodes: [{extraPortMappings: [{containerPort: 80, listenAddress: 127.0.0.1}]}]", "/ports/0", "127.0.0.1:0->80@control-plane"),
    ("nodes: [{extraMounts: [{hostPath: ./a, containerPath: /b/, readOnly: true, propagation: HostToContainer}]}]",
        "/control-plane/mounts", "[{host: /project/a, node: /b, read_only: true, propagate: true}]"),
    ("nodes: [{extraMounts: [{hostPath: /a, containerPath: /var/local-path-provisioner}]}]",
        "/control-plane/mounts/1/node", "/var/lib/oxikube/volumes"),
    ("networking: {apiServerAddress: 0.0.0.0, apiServerPort: 6443}", "/api", "0.0.0.0:6443"),
    ("networking: {ipFamily: ipv6}", "/api", "'[::1]:0'"),
    ("networking: {ipFamily: dual}", "/control-plane/service-cidr", "10.96.0.0/16,fd00:10:96::/112"),
    ("networking: {podSubnet: 10.1.0.0/16}", "/control-plane/pod-network-cidr", "10.1.0.0/16"),
    ("networking: {disableDefaultCNI: true}", "/control-plane/network", "none"),
    ("networking: {kubeProxyMode: none}", "/control-plane/disable/3", "kube-proxy"),
    ("networking: {dnsSearch: []}", "/search", "[]"),
    ("featureGates: {ClusterTrustBundle: true}\nruntimeConfig: {api/beta: true}",
        "/control-plane/kube-apiserver-arg", "[feature-gates=ClusterTrustBundle=true, runtime-config=api/beta=true]"),
    ("featureGates: {CSIVolumeHealth: true}", "/control-plane/KubeletConfiguration/featureGates", "{CSIVolumeHealth: true}"),
    ("kind: ClusterConfiguration, apiServer: {extraArgs: {event-ttl: 2h}}", "/control-plane/kube-apiserver-arg", "[event-ttl=2h]"),
    ("kind: ClusterConfiguration, apiServer: {extraArgs: [{name: api-audiences, value: a}, {name: api-audiences, value: b}]}",
        "/control-plane/kube-apiserver-arg", "[api-audiences=a, api-audiences=b]"),
    ("kind: ClusterConfiguration, scheduler: {extraArgs: {config: /in/s}, extraVolumes: [{hostPath: /node/s, mountPath: /in/s}]}",
        "/control-plane/kube-scheduler-arg", "[config=/node/s]"),
    ("kind: ClusterConfiguration, networking: {dnsDomain: a.test}", "/control-plane/service-dns-domain", "a.test"),
    ("kind: InitConfiguration, nodeRegistration: {kubeletExtraArgs: {node-labels: 'a=b, c='}}", "/control-plane/labels", "[a=b, c=]"),
    ("kind: JoinConfiguration, nodeRegistration: {kubeletExtraArgs: {node-labels: a=b}}", "/control-plane/labels", "[]"),
    ("kind: InitConfiguration, skipPhases: [addon/coredns]", "/control-plane/disable/3", "coredns"),
    ("kind: KubeProxyConfiguration, mode: iptables", "/control-plane/proxy-mode", "iptables"),
    ("nodes: [{kubeadmConfigPatches: ['{kind: KubeletConfiguration, maxPods: 9}']}, {role: worker}]", "/worker/KubeletConfiguration/maxPods", "9"),
    ("nodes: [{kubeadmConfigPatches: ['{kind: InitConfiguration, nodeRegistration: {taints: []}}']}, {}]", "/control-plane/node-taint", "[]"),
    ("kubeadmConfigPatchesJSON6902: [{kind: ClusterConfiguration, patch: '[{op: add, path: /apiServer/certSANs/-, value: a}]'}]",
        "/control-plane/apiserver-cert-extra-sans", "[a]"),
    ("kubeadmConfigPatchesJSON6902: [{kind: ClusterConfiguration, patch: '[{op: add, path: /scheduler/extraArgs/-, value: {name: v, value: 2}}]'}]",
        "/control-plane/kube-scheduler-arg", "[v=2]"),
    ("[CRI.registry.mirrors.'a.test']\nendpoint = ['http://b:1']", "/registries/mirrors", "{a.test: {endpoint: ['http://b:1']}}"),
    ("[CRI.registry.configs.a.auth]\nidentitytoken = 't'", "/registries/configs/a/auth", "{identity_token: t}"),
    ("[CRI.registry]\nconfig_path = '/etc/containerd/certs.d'", "/containerd", "null"),
    ("[CRI.registry]\nconfig_path = '/etc/containerd/certs.d'", "/network", "kind"),
    ("[plugins.'io.containerd.cri.v1.runtime']\nenable_cdi = true", "/containerd/plugins/io.containerd.grpc.v1.cri", "{enable_cdi: true}"),
];

#[test]
fn fields_are_translated() {
    for (body, pointer, expected) in TRANSLATED {
        let translation = run(body).unwrap_or_else(|error| panic!("{body}: {error}"));
        assert_eq!(view(translation).pointer(pointer).unwrap_or(&Value::Null), &yaml::value(expected).unwrap(), "{body}");
    }
}

#[test]
fn refusals_name_the_field() {
    let cases = [
        ("nodes: [{}, {rol: worker}]", "nodes[1].rol"),
        ("nodes: [{role: worker}]", "at least one control-plane"),
        ("name: Dev", "name: "),
        ("nodes: [{labels: {a: b c}}]", "nodes[0].labels"),
        ("nodes: [{image: 'kindest/node:v1.30.0'}]", "nodes[0].image"),
        ("nodes: [{extraPortMappings: [{containerPort: 1, protocol: SCTP}]}]", "nodes[0].extraPortMappings[0].protocol"),
        ("nodes: [{extraPortMappings: [{containerPort: 1, hostPort: 65536}]}]", "nodes[0].extraPortMappings[0].hostPort"),
        ("nodes: [{extraMounts: [{hostPath: /a, containerPath: /etc}]}]", "nodes[0].extraMounts[0].containerPath"),
        ("networking: {kubeProxyMode: ipvs}", "networking.kubeProxyMode"),
        ("networking: {podSubnet: 'fd00::/56'}", "networking.podSubnet"),
        ("featureGates: {Absent: true}\nnetworking: {ipFamily: x}", "dual\n  featureGates.Absent"),
        ("runtimeConfig: {api/all: perhaps}", "runtimeConfig"),
        ("kind: ClusterConfiguration, apiServer: {extraArgs: {absent: a}}", "ClusterConfiguration.apiServer.extraArgs"),
        ("kind: ClusterConfiguration, etcd: {external: {endpoints: [a]}}", "ClusterConfiguration.etcd.external.endpoints"),
        ("kind: InitConfiguration, patches: {directory: /a}", "InitConfiguration.patches.directory"),
        ("kind: [", "kubeadmConfigPatches[0]"),
        ("kind: KubeletConfiguration, maxPods: many", "KubeletConfiguration.maxPods"),
        ("[grpc]\naddress = '/a'", "containerdConfigPatches: grpc.address"),
        ("[broken", "containerdConfigPatches[0]"),
    ];
    for (body, expected) in cases {
        let message = run(body).err().unwrap_or_else(|| panic!("{body} is accepted")).to_string();
        assert!(message.contains(expected), "{body}: {message}");
    }
}

#[test]
fn fields_without_an_effect_warn() {
    let cases = [
        ("kind: ClusterConfiguration, imageRepository: a", "imageRepository"),
        ("kind: KubeletConfiguration, maxPodz: 9", "maxPodz"),
        ("kind: KubeletConfiguration, serverTLSBootstrap: true", "no CSR"),
        ("kind: ClusterConfiguration, apiVersion: kubeadm.k8s.io/v1beta2, a: b", "v1beta2"),
        ("nodes: [{}, {role: worker, kubeadmConfigPatches: ['kind: InitConfiguration']}]", "nodes[1].kubeadmConfigPatches[0]"),
        ("[CRI.containerd.runtimes.runc.options]\nSystemdCgroup = true", "SystemdCgroup"),
    ];
    for (body, expected) in cases {
        let warnings = run(body).unwrap().warnings;
        assert!(matches!(&warnings[..], [warning] if warning.contains(expected)), "{body}: {warnings:?}");
    }
    assert_eq!(run("").unwrap().warnings, [""; 0]);
}

#[test]
fn another_version_never_passes_silently() {
    for image in ["kindest/node:v1.33.1", "kindest/node:v1.360.0", "kindest/node:latest", "kindest/node@sha256:00", "localhost:5000/node"] {
        assert!(translate(Request { image, ..request() }).is_err(), "{image}");
        assert_eq!(translate(Request { image, any_version: true, ..request() }).unwrap().warnings.len(), 1, "{image}");
    }
    assert!(translate(Request { image: "localhost:5000/kindest/node:v1.36.1@sha256:00", ..request() }).is_ok());
}

#[test]
fn the_image_selects_the_version() {
    let version = |translation: Translation| crate::settings::load(&translation.spec).unwrap().release().map(String::from);
    assert_eq!(version(translate(Request { image: "kindest/node:v1.34.3@sha256:00", ..request() }).unwrap()).unwrap(), "1.34");
    assert_eq!(version(run("featureGates: {HPAGeneration: true}\nnodes: [{image: 'kindest/node:v1.37.0'}]").unwrap()).unwrap(), "1.37");
    assert!(run("featureGates: {HPAGeneration: true}").is_err());
    assert!(run("nodes: [{image: 'kindest/node:v1.35.0'}, {role: worker, image: 'kindest/node:v1.34.0'}]").is_err());
}

#[test]
fn damaged_files_are_refused_or_give_a_valid_spec() {
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    for _ in 0..400 {
        let mut words: Vec<&str> = TRANSLATED.choose(&mut random).unwrap().0.split_inclusive([' ', '{', '[', '/']).chain([""]).collect();
        let position = random.random_range(0..words.len());
        words[position] = ["", "null, ", "1, x: ", "[], x: {", "1, x: [", "a: ", "é"].choose(&mut random).unwrap();
        assert!(run(&words.concat()).iter().all(|translation| translation.spec.check().is_ok()), "{}", words.concat());
    }
}
