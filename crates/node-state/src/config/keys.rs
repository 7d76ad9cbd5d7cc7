//! Every setting of `up` and `join`. One entry defines the field of [`Config`], the key in `config.yaml` and the flag.

use std::net::IpAddr;
use std::path::PathBuf;

use api::release::Release;
use api::virtual_ip::IpRange;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::PerFamily;
pub use super::snapshotter::Snapshotter;

/// How a value is written as a flag, and how a later value combines with an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Switch,
    Number,
    Text,
    /// Made absolute, because the daemon has another working directory.
    Path,
    /// Text that `config show` hides.
    Secret,
    /// Comma-separated or repeated. An item replaces earlier items of the same name and keeps the others.
    List,
    /// A list of `NAME=VALUE` flags for a component. Commas belong to the value.
    Args,
}

/// Which nodes a setting applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Node,
    /// This node, which must be a control plane.
    ControlPlane,
    /// Shared by all control planes (`steps::cluster_settings`).
    Cluster,
    /// Used once, to join. As a flag it is never stored.
    Join,
}

#[derive(Debug)]
pub struct Key {
    pub name: &'static str,
    /// Other spellings of the flag: kubeadm's and k3s'.
    pub aliases: &'static [&'static str],
    pub shape: Shape,
    pub scope: Scope,
    pub help: &'static str,
    pub default: fn() -> Value,
}

macro_rules! keys {
    ($(#[doc = $help:literal] $name:literal $(| $alias:literal)*, $scope:ident, $shape:ident, $field:ident: $type:ty = $default:tt;)*) => {
        /// The effective, validated settings of a node.
        #[derive(Clone, PartialEq, Serialize, Deserialize)]
        pub struct Config {
            $(#[doc = $help] #[serde(rename = $name)] pub $field: $type,)*
            #[serde(rename = "KubeletConfiguration", default)]
            pub kubelet: Option<Value>,
            #[serde(rename = "KubeProxyConfiguration", default)]
            pub kube_proxy: Option<Value>,
            #[serde(rename = "KubeSchedulerConfiguration", default)]
            pub kube_scheduler: Option<Value>,
        }

        pub const KEYS: &[Key] = &[$(Key {
            name: $name,
            aliases: &[$($alias),*],
            shape: Shape::$shape,
            scope: Scope::$scope,
            help: $help.trim_ascii(),
            default: || json!($default),
        }),*];
    };
}

/// Upstream's configuration kinds, which may follow the settings as further YAML documents.
pub const KINDS: &[(&str, Scope)] =
    &[("KubeletConfiguration", Scope::Node), ("KubeProxyConfiguration", Scope::Node), ("KubeSchedulerConfiguration", Scope::Cluster)];

keys! {
    /// Name of this node; by default the hostname at the first start
    "node-name", Node, Text, node_name: Option<String> = null;
    /// IP address of this node, or one per IP family, comma-separated; detected by default
    "node-ip" | "apiserver-advertise-address", Node, Text, node_ip: Option<PerFamily<IpAddr>> = null;
    /// Public IP address of this node, or one per IP family: its ExternalIP, and a name in the API server's certificate
    "node-external-ip", Node, Text, node_external_ip: Option<PerFamily<IpAddr>> = null;
    /// Label of this node, as KEY=VALUE
    "node-label", Node, List, node_label: Vec<String> = [];
    /// Taint of this node, as KEY[=VALUE]:EFFECT
    "node-taint", Node, List, node_taint: Vec<String> = [];
    /// Port of the kubelet's API
    "kubelet-port", Node, Number, kubelet_port: u16 = 10250;
    /// Flag for the kubelet, such as max-pods=250
    "kubelet-arg", Node, Args, kubelet_arg: Vec<String> = [];
    /// CRI socket of an existing container runtime to use instead of the managed containerd
    "container-runtime-endpoint" | "cri-socket", Node, Text, container_runtime_endpoint: Option<String> = null;
    /// containerd's runtime for pods without a RuntimeClass: runc, crun, runsc, nvidia, or one from a drop-in
    "default-runtime", Node, Text, default_runtime: String = "runc";
    /// containerd's snapshotter: overlayfs or native; by default overlayfs where the data directory supports it
    "snapshotter", Node, Text, snapshotter: Option<Snapshotter> = null;
    /// Proxy for image pulls and other outbound requests over HTTP; by default $HTTP_PROXY
    "http-proxy", Node, Secret, http_proxy: Option<String> = null;
    /// Proxy for image pulls and other outbound requests over HTTPS; by default $HTTPS_PROXY
    "https-proxy", Node, Secret, https_proxy: Option<String> = null;
    /// Comma-separated hosts, domains and CIDRs that bypass the proxy; by default $NO_PROXY
    "no-proxy", Node, Text, no_proxy: Option<String> = null;
    /// Pod network: oxikube, or none to install a CNI plugin such as Calico, Cilium or Flannel
    "network", Node, Text, network: PodNetwork = "oxikube";
    /// How pods of other nodes are reached: auto (direct routes where a probe passes, else VXLAN), vxlan or none
    "pod-overlay", Node, Text, pod_overlay: network::plan::Overlay = "auto";
    /// CIDR whose hosts may query this node's cluster DNS, besides pods and nodes
    "dns-allow-cidr", Node, List, dns_allow_cidr: Vec<IpNet> = [];
    /// Mode of kube-proxy: nftables or iptables
    "proxy-mode", Node, Text, proxy_mode: ProxyMode = "nftables";
    /// Flag for kube-proxy, such as masquerade-all=true
    "kube-proxy-arg", Node, Args, kube_proxy_arg: Vec<String> = [];
    /// TCP port on which nodes probe each other to detect failures; 0 turns detection off
    "peer-probe-port", Node, Number, peer_probe_port: u16 = 10265;
    /// Move a failed node's pods within 30 seconds. Nodes fence themselves, and their watchdog resets them if they hang
    "fast-failover", Cluster, Switch, fast_failover: bool = false;
    /// Absolute path of the watchdog for fast failover, or none; by default /dev/watchdog if the node is the whole host
    "watchdog-device", Node, Text, watchdog_device: Option<String> = null;
    /// Install a systemd unit that starts this node at boot
    "service", Node, Switch, service: bool = false;
    /// Let `oxikube upgrade` on a control plane replace this node's binary; on by default
    "remote-upgrade", Node, Switch, remote_upgrade: bool = true;
    /// Seconds to wait for the node to become ready
    "wait", Node, Number, wait: u64 = 120;
    /// Log verbosity, 0 to 10
    "v", Node, Number, verbosity: u8 = 1;

    /// Directory of manifests to keep applied; by default addons in the config directory
    "addons-dir", ControlPlane, Path, addons_dir: Option<PathBuf> = null;
    /// Run the ingress controller (Ingress and Gateway API) on this node
    "ingress", Node, Switch, ingress: bool = false;
    /// HTTP port of the ingress controller
    "ingress-http-port", Node, Number, ingress_http_port: u16 = 80;
    /// HTTPS port of the ingress controller
    "ingress-https-port", Node, Number, ingress_https_port: u16 = 443;
    /// Log the ingress controller's requests to ingress-access.log in the data directory
    "ingress-access-log", Node, Switch, ingress_access_log: bool = false;
    /// Address of the ingress controller's metrics; port 0 turns them off
    "ingress-metrics-address", Node, Text, ingress_metrics_address: std::net::SocketAddr = "127.0.0.1:10254";
    /// IngressClasses to serve in place of ingress-nginx, with its defaults
    "ingress-nginx-class", Cluster, List, ingress_nginx_class: Vec<String> = [];
    /// Serve the web dashboard over HTTPS on this node; each user signs in with their own token
    "dashboard", ControlPlane, Switch, dashboard: bool = false;
    /// HTTPS port of the dashboard
    "dashboard-port", ControlPlane, Number, dashboard_port: u16 = 10443;
    /// Certificate chain of the dashboard; by default the API server's
    "dashboard-tls-cert-file", ControlPlane, Path, dashboard_tls_cert_file: Option<PathBuf> = null;
    /// Private key of the dashboard's certificate
    "dashboard-tls-private-key-file", ControlPlane, Path, dashboard_tls_private_key_file: Option<PathBuf> = null;
    /// Flag for etcd, such as quota-backend-bytes=17179869184
    "etcd-arg", ControlPlane, Args, etcd_arg: Vec<String> = [];

    /// How long the data of a deleted local-path claim stays in the trash; 0s deletes it at once
    "volume-trash-retention", Node, Text, volume_trash_retention: String = "24h";
    /// Share of the volumes' disk that the trash may use
    "volume-trash-percent", Node, Number, volume_trash_percent: u8 = 25;

    /// Time between scheduled backups; 0s turns them off
    "backup-interval", ControlPlane, Text, backup_interval: String = "12h";
    /// Number of scheduled backups to keep, and of pre-upgrade backups
    "backup-retention" | "etcd-snapshot-retention", ControlPlane, Number, backup_retention: usize = 5;
    /// Take a backup before another binary starts; on by default
    "backup-before-upgrade", ControlPlane, Switch, backup_before_upgrade: bool = true;
    /// Directory for backups; by default backups/ in the data directory
    "backup-dir" | "etcd-snapshot-dir", ControlPlane, Path, backup_dir: Option<PathBuf> = null;
    /// Include this node's local-path volumes in backups
    "backup-volumes", ControlPlane, Switch, backup_volumes: bool = false;
    /// Additional configuration file or directory to include in backups
    "backup-include", ControlPlane, List, backup_include: Vec<PathBuf> = [];
    /// age public key (age1...) to encrypt backups to
    "backup-recipient", ControlPlane, List, backup_recipient: Vec<String> = [];
    /// s3://BUCKET/PREFIX to keep backups under
    "backup-s3-url", ControlPlane, Text, backup_s3_url: Option<String> = null;
    /// URL of the S3-compatible service
    "backup-s3-endpoint", ControlPlane, Text, backup_s3_endpoint: Option<String> = null;
    /// Region of the bucket
    "backup-s3-region", ControlPlane, Text, backup_s3_region: String = "us-east-1";
    /// File with the S3 access key, in the format of ~/.aws/credentials
    "backup-s3-credentials-file", ControlPlane, Path, backup_s3_credentials_file: Option<PathBuf> = null;
    /// CA bundle that verifies the S3 service; by default the system's
    "backup-s3-ca-file", ControlPlane, Path, backup_s3_ca_file: Option<PathBuf> = null;

    /// Kubernetes version of a new cluster; `oxikube upgrade` changes that of an existing one
    "kubernetes-version", Cluster, Text, kubernetes_version: Release = (Release::UNRECORDED);
    /// Port of the API server
    "apiserver-bind-port" | "secure-port", Cluster, Number, apiserver_bind_port: u16 = 6443;
    /// Additional DNS name or IP address for the API server's certificate
    "apiserver-cert-extra-sans" | "tls-san", Cluster, List, apiserver_cert_extra_sans: Vec<String> = [];
    /// Virtual IP for the API server, announced on the LAN by one control plane
    "api-vip", Cluster, Text, api_vip: Option<IpAddr> = null;
    /// Virtual IPs for LoadBalancer Services and Gateways: FIRST-LAST or a CIDR
    "load-balancer-pool", Cluster, List, load_balancer_pool: Vec<IpRange> = [];
    /// Encrypt pod traffic between nodes with WireGuard
    "pod-encryption", Cluster, Switch, pod_encryption: bool = false;
    /// CIDR of Service addresses, or one per IP family, comma-separated
    "service-cidr", Cluster, Text, service_cidr: PerFamily<IpNet> = "10.96.0.0/12";
    /// CIDR of pod addresses, or one per IP family, comma-separated
    "pod-network-cidr" | "cluster-cidr", Cluster, Text, pod_network_cidr: PerFamily<IpNet> = "10.244.0.0/16";
    /// DNS domain of Services
    "service-dns-domain" | "cluster-domain", Cluster, Text, service_dns_domain: String = "cluster.local";
    /// Encrypt Secrets at rest with a generated key; see `oxikube secrets-encrypt`
    "secrets-encryption", Cluster, Switch, secrets_encryption: bool = false;
    /// Flag for the API server, such as audit-policy-file=/etc/kubernetes/audit.yaml
    "kube-apiserver-arg", Cluster, Args, kube_apiserver_arg: Vec<String> = [];
    /// Flag for the controller manager, such as node-monitor-grace-period=20s
    "kube-controller-manager-arg", Cluster, Args, kube_controller_manager_arg: Vec<String> = [];
    /// Flag for the scheduler, such as config=/etc/kubernetes/scheduler.yaml
    "kube-scheduler-arg", Cluster, Args, kube_scheduler_arg: Vec<String> = [];
    /// Client port of etcd
    "etcd-client-port", Cluster, Number, etcd_client_port: u16 = 2379;
    /// Peer port of etcd, used with more than one control plane
    "etcd-peer-port", Cluster, Number, etcd_peer_port: u16 = 2380;
    /// Built-in add-on to turn off: coredns, kube-proxy, local-storage, metrics-server, network-policy, runtimes or servicelb
    "disable", Cluster, List, disable: Vec<Addon> = [];

    /// HOST:PORT of the API server to join; not needed to restart a node that has joined
    "server", Join, Text, server: Option<String> = null;
    /// Bootstrap token, from `oxikube token`
    "token" | "discovery-token", Join, Secret, token: Option<String> = null;
    /// sha256:HASH of the cluster's CA, to verify the API server
    "discovery-token-ca-cert-hash", Join, List, discovery_token_ca_cert_hash: Vec<String> = [];
    /// Skip CA hash verification. Unsafe: anyone with the token can impersonate the control plane
    "discovery-token-unsafe-skip-ca-verification", Join, Switch, discovery_token_unsafe_skip_ca_verification: bool = false;
    /// Kubeconfig that identifies the cluster, instead of a server and a CA hash
    "discovery-file", Join, Path, discovery_file: Option<PathBuf> = null;
    /// Join only the cluster with this ID
    "cluster-id", Join, Text, cluster_id: Option<String> = null;
    /// Join as a control plane
    "control-plane", Join, Switch, control_plane: bool = false;
    /// Join as a witness: a voting etcd member that runs no API server and no pods
    "witness", Join, Switch, witness: bool = false;
    /// Key that decrypts the cluster's CAs, from `oxikube token --control-plane`
    "certificate-key", Join, Secret, certificate_key: Option<String> = null;
}

pub fn key(name: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.name == name)
}

/// The scope of a key or of a configuration kind.
pub fn scope(name: &str) -> Option<Scope> {
    key(name).map(|key| key.scope).or_else(|| KINDS.iter().find(|(kind, _)| *kind == name).map(|(_, scope)| *scope))
}

/// The key that a misspelt name most likely means.
pub fn nearest(name: &str) -> &'static str {
    let spellings = KEYS.iter().flat_map(|key| key.aliases.iter().chain([&key.name]).map(|spelling| (*spelling, key.name)));
    let scored = spellings.map(|(spelling, key)| (strsim::normalized_damerau_levenshtein(&name.to_lowercase(), spelling), key));
    scored.max_by(|a, b| a.0.total_cmp(&b.0)).map_or("", |(_, key)| key)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PodNetwork {
    Oxikube,
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProxyMode {
    Nftables,
    Iptables,
}

/// Built-in add-ons, under k3s' names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Addon {
    Coredns,
    KubeProxy,
    LocalStorage,
    MetricsServer,
    NetworkPolicy,
    Runtimes,
    Servicelb,
}
