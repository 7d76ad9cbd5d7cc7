//! The flags of `oxikube up` and `oxikube join`, with kubeadm's names where kubeadm has one.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use anyhow::Result;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::handover;
use crate::layout::{self, Layout};
use crate::node::Networking;
use crate::per_family::PerFamily;
use crate::runtime::NetworkFolders;
use crate::several::Joined;
use crate::several::database::Ports;
use crate::typed::Typed;

/// Where a cluster lives; all commands share these.
#[derive(clap::Args, Clone, Debug, Serialize, Deserialize)]
pub struct Place {
    /// Folder of the cluster's state
    #[arg(long, default_value = layout::DATA)]
    pub data_dir: PathBuf,
    /// Folder of sockets and pid files
    #[arg(long, default_value = "/run/oxikube")]
    pub run_dir: PathBuf,
    /// Folder of certificates, kubeconfig files and static pod manifests
    #[arg(long, default_value = "/etc/kubernetes")]
    pub config_dir: PathBuf,
}

impl Place {
    pub fn layout(&self) -> Layout {
        Layout { data: self.data_dir.clone(), run: self.run_dir.clone(), config: self.config_dir.clone() }
    }
}

/// What every node is told, whether it has the control plane or not.
#[derive(clap::Args, Clone, Debug, Serialize, Deserialize)]
pub struct NodeOptions {
    #[command(flatten)]
    #[serde(skip)]
    pub typed: Typed,
    #[command(flatten)]
    pub place: Place,
    /// Stay in the foreground, for a service manager
    #[arg(long)]
    pub foreground: bool,
    /// Have systemd start it, now and with the machine
    #[arg(long, conflicts_with = "foreground")]
    #[serde(default)]
    pub service: bool,
    /// Port of the kubelet's server
    #[arg(long, default_value_t = KUBELET_PORT)]
    pub kubelet_port: u16,
    /// Address of this node, or one of each IP family, comma-separated; those of the default routes unless told
    #[arg(long, alias = "apiserver-advertise-address")]
    pub node_ip: Option<PerFamily<IpAddr>>,
    /// Name of this node; the host's name unless told
    #[arg(long)]
    pub node_name: Option<String>,
    /// Use this running container runtime (a CRI socket) instead of an own containerd
    #[arg(long, alias = "cri-socket")]
    pub container_runtime_endpoint: Option<String>,
    /// The pods' network: oxikube's own, or none, which leaves it to Calico, Cilium, Flannel or another that you install
    #[arg(long, value_enum)]
    #[serde(default)]
    pub network: Option<PodNetwork>,
    /// How kube-proxy writes its rules
    #[arg(long, value_parser = ["nftables", "iptables"])]
    pub proxy_mode: Option<String>,
    /// Seconds to wait until the node is Ready and cluster DNS answers
    #[arg(long, default_value_t = WAIT_S)]
    pub wait: u64,
    /// Log verbosity, 0 to 10
    #[arg(short = 'v', long = "v", default_value_t = VERBOSITY)]
    pub verbosity: u8,
}

/// Whose network pods are on.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PodNetwork {
    Oxikube,
    None,
}

const KUBELET_PORT: u16 = 10250;
const WAIT_S: u64 = 120;
const VERBOSITY: u8 = 1;

impl NodeOptions {
    /// With what is told anew; what is not stays as it was.
    pub fn updated(&self, told: &Self) -> Self {
        Self {
            typed: told.typed.clone(),
            place: told.place.clone(),
            foreground: told.foreground,
            service: told.service || self.service,
            kubelet_port: told.typed.pick("kubelet_port", self.kubelet_port, told.kubelet_port),
            node_ip: told.node_ip.clone().or_else(|| self.node_ip.clone()),
            node_name: told.node_name.clone().or_else(|| self.node_name.clone()),
            container_runtime_endpoint: told.container_runtime_endpoint.clone().or_else(|| self.container_runtime_endpoint.clone()),
            network: told.network.or(self.network),
            proxy_mode: told.proxy_mode.clone().or_else(|| self.proxy_mode.clone()),
            wait: told.typed.pick("wait", self.wait, told.wait),
            verbosity: told.typed.pick("verbosity", self.verbosity, told.verbosity),
        }
    }

    pub fn layout(&self) -> Layout {
        self.place.layout()
    }

    /// The CRI socket's path.
    pub fn runtime_socket(&self) -> PathBuf {
        match &self.container_runtime_endpoint {
            Some(endpoint) => PathBuf::from(endpoint.strip_prefix("unix://").unwrap_or(endpoint)),
            None => self.layout().containerd_socket(),
        }
    }

    /// True if others bring the pods' network.
    pub fn leaves_network(&self) -> bool {
        self.network == Some(PodNetwork::None)
    }

    /// Where an own containerd looks for the pods' network.
    pub fn network_folders(&self) -> NetworkFolders {
        if self.leaves_network() { handover::folders() } else { self.layout().network_folders() }
    }

    /// The node's name as the options or the host give it.
    pub fn name(&self) -> String {
        self.node_name.clone().unwrap_or_else(|| rustix::system::uname().nodename().to_string_lossy().to_lowercase())
    }
}

/// `oxikube up`.
#[derive(clap::Args, Clone, Debug, Serialize, Deserialize)]
pub struct UpOptions {
    #[command(flatten)]
    #[serde(flatten)]
    pub node: NodeOptions,
    /// Port of the API server
    #[arg(long, alias = "secure-port", default_value_t = 6443)]
    pub apiserver_bind_port: u16,
    /// Addresses for Services: a range, or one of each IP family, comma-separated
    #[arg(long, default_value = "10.96.0.0/12")]
    pub service_cidr: PerFamily<IpNet>,
    /// Addresses for pods: a range, or one of each IP family, comma-separated
    #[arg(long, default_value = "10.244.0.0/16")]
    pub pod_network_cidr: PerFamily<IpNet>,
    /// Domain of Services
    #[arg(long, default_value = "cluster.local")]
    pub service_dns_domain: String,
    /// Further names and addresses for the API server's certificate
    #[arg(long, value_delimiter = ',')]
    pub apiserver_cert_extra_sans: Vec<String>,
    /// A further flag for the API server, such as audit-policy-file=/etc/kubernetes/audit.yaml; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    #[serde(default)]
    pub kube_apiserver_arg: Vec<String>,
    #[command(flatten)]
    #[serde(default)]
    pub store_ports: Ports,
    #[command(flatten)]
    #[serde(default)]
    pub entrance: ingress::Options,
    /// With all that it was told when it was started last
    #[arg(long)]
    #[serde(skip)]
    pub again: bool,
    /// Of a control plane that is not the first one.
    #[arg(skip)]
    #[serde(default)]
    pub joined: Option<Joined>,
}

/// `oxikube up` without flags.
impl Default for UpOptions {
    fn default() -> Self {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            up: UpOptions,
        }
        <Line as clap::Parser>::parse_from(["up"]).up
    }
}

impl UpOptions {
    /// What the stored objects depend on stays as it was, unless it is told anew.
    pub fn keep_identity(&mut self, known: &Self) {
        let typed = &self.node.typed;
        self.service_cidr = typed.pick("service_cidr", &known.service_cidr, &self.service_cidr).clone();
        self.pod_network_cidr = typed.pick("pod_network_cidr", &known.pod_network_cidr, &self.pod_network_cidr).clone();
        self.service_dns_domain = typed.pick("service_dns_domain", &known.service_dns_domain, &self.service_dns_domain).clone();
        self.node.node_name = self.node.node_name.take().or_else(|| known.node.node_name.clone());
    }

    /// Whether a flag was typed that says something else than `kept`, with which the cluster starts.
    pub fn is_overruled_by(&self, kept: &Self) -> Result<bool> {
        let (told, kept, usual) = (serde_json::to_value(self)?, serde_json::to_value(kept)?, serde_json::to_value(Self::default())?);
        let is_typed = |field: &str| self.node.typed.pick(field, told[field] != usual[field], true);
        Ok(told.as_object().into_iter().flatten().any(|(field, value)| *value != kept[field] && is_typed(field)))
    }

    /// The URL of the API server on this machine.
    pub fn own_url(&self, address: IpAddr) -> String {
        format!("https://{}", SocketAddr::new(address, self.apiserver_bind_port))
    }

    /// The URL by which nodes know the cluster.
    pub fn endpoint(&self) -> Result<String> {
        match &self.joined {
            Some(joined) => Ok(joined.endpoint.clone()),
            None => Ok(self.own_url(self.address()?)),
        }
    }

    pub fn layout(&self) -> Layout {
        self.node.layout()
    }

    pub fn networking(&self) -> Networking {
        let (service_cidr, pod_cidr) = (self.service_cidr.clone(), self.pod_network_cidr.clone());
        Networking { service_cidr, pod_cidr, dns_domain: self.service_dns_domain.clone() }
    }

    /// This machine's, the usual family first.
    pub fn addresses(&self) -> Result<Vec<IpAddr>> {
        self.networking().addresses(self.node.node_ip.as_ref())
    }

    /// Where the API server is reached, and this node.
    pub fn address(&self) -> Result<IpAddr> {
        Ok(self.addresses()?[0])
    }
}

/// `oxikube join`.
#[derive(clap::Args, Clone, Debug)]
pub struct JoinOptions {
    #[command(flatten)]
    pub node: NodeOptions,
    /// Address and port of the cluster's API server. Without it a node that has joined before is started again
    pub server: Option<String>,
    /// The token that `oxikube up` or `oxikube token` printed
    #[arg(long, alias = "discovery-token")]
    pub token: Option<String>,
    /// sha256:... of the cluster's authority, so that no other server is believed
    #[arg(long, value_delimiter = ',')]
    pub discovery_token_ca_cert_hash: Vec<String>,
    /// Believe whoever knows the token, without a hash of the authority
    #[arg(long)]
    pub discovery_token_unsafe_skip_ca_verification: bool,
    /// A kubeconfig file that says which cluster it is, instead of an address and a hash. Without credentials in it a token is needed too
    #[arg(long, conflicts_with_all = ["server", "discovery_token_ca_cert_hash", "discovery_token_unsafe_skip_ca_verification"])]
    pub discovery_file: Option<PathBuf>,
    /// Make this machine a control plane, too
    #[arg(long)]
    pub control_plane: bool,
    /// Opens what control planes have in common; in the line that `oxikube token --control-plane` prints
    #[arg(long, requires = "control_plane")]
    pub certificate_key: Option<String>,
    /// With --control-plane: a further flag for the API server, as for `oxikube up`; may be repeated
    #[arg(long, value_name = "NAME=VALUE", requires = "control_plane")]
    pub kube_apiserver_arg: Vec<String>,
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        join: JoinOptions,
    }

    fn parse(line: &str) -> NodeOptions {
        Line::try_parse_from(line.split(' ')).unwrap_or_else(|error| panic!("{error}")).join.node
    }

    #[test]
    fn a_node_that_starts_again_is_the_one_it_was() {
        let first = parse("join --node-name a --kubelet-port 1 --wait 5 --network none 1.2.3.4");
        let again = first.updated(&parse("join --node-ip 192.0.2.1 --wait 6"));
        assert_eq!((again.node_name.as_deref(), again.kubelet_port, again.wait), (Some("a"), 1, 6));
        assert!(again.leaves_network() && !first.updated(&parse("join --network oxikube")).leaves_network());
        assert_eq!(again.node_ip.map(|ips| ips.to_string()).as_deref(), Some("192.0.2.1"));
        let usual = parse("join --kubelet-port 1 --wait 5 -v 4").updated(&parse("join --kubelet-port 10250 --wait 120 -v 1"));
        assert_eq!((usual.kubelet_port, usual.wait, usual.verbosity), (10250, 120, 1));
    }

    #[test]
    fn a_cluster_that_starts_again_keeps_its_ranges_and_names() {
        let up = |line: &str| crate::component::from_flags::<UpOptions>(&line.split(' ').map(str::to_owned).collect::<Vec<_>>()).unwrap();
        let known =
            up("--service-cidr 10.43.0.0/16 --pod-network-cidr 10.42.0.0/16 --service-dns-domain a.test --node-name a --node-ip 192.0.2.1");
        let mut again = up("--service-dns-domain b.test");
        again.keep_identity(&known);
        assert_eq!(again.networking(), Networking { dns_domain: "b.test".into(), ..known.networking() });
        assert_eq!((again.node.name().as_str(), again.node.node_ip), ("a", None));
        let mut usual = up("--service-cidr 10.96.0.0/12 --pod-network-cidr 10.244.0.0/16 --service-dns-domain cluster.local");
        usual.keep_identity(&known);
        assert_eq!(usual.networking(), UpOptions::default().networking());
        assert!(!serde_json::to_string(&usual).unwrap().contains("typed"));
        let lines = ["--again", "--service-dns-domain a.test", "--service-dns-domain cluster.local", "--ingress"];
        assert_eq!(lines.map(|line| up(line).is_overruled_by(&known).unwrap()), [false, false, true, true]);
    }
}
