//! A node: pod network, cluster DNS, proxy, provisioner of local volumes and kubelet in this process, wherever the API server is.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use base::Tasks;
use client::{Informer, Informers, Recorder};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::access::{Access, Part};
use crate::options::NodeOptions;
use crate::per_family::{OfFamily, PerFamily};
use crate::runtime::Runtime;
use crate::{component, containerd, guest, handover, image, notes};

/// The port of cluster DNS on the node; the Service kube-dns maps 53 to it.
pub const DNS_PORT: u16 = 10053;

/// What the nodes of a cluster have in common.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Networking {
    pub service_cidr: PerFamily<IpNet>,
    pub pod_cidr: PerFamily<IpNet>,
    pub dns_domain: String,
}

impl Networking {
    /// The n-th address of each Service range: 1 is the API server's, 10 is DNS's.
    pub fn service_addresses(&self, n: u32) -> Result<Vec<IpAddr>> {
        let nth = |range| base::address::nth(range, n).with_context(|| format!("the Service range {range} has no {n}th address"));
        self.service_cidr.iter().map(nth).collect()
    }

    /// The addresses of a node: as told, else those of the default routes. The first is of the usual family of Services, a second one of the other, if the cluster
    /// has it and the machine too.
    pub fn addresses(&self, told: Option<&PerFamily<IpAddr>>) -> Result<Vec<IpAddr>> {
        let range = self.service_cidr.first();
        let is_v6 = range.is_v6();
        let find = |is_v6: bool| match told {
            Some(told) => told.iter().find(|ip| ip.is_v6() == is_v6).copied(),
            None => base::address::outward(is_v6),
        };
        let name = |is_v6: bool| if is_v6 { "IPv6" } else { "IPv4" };
        let first = find(is_v6).with_context(|| {
            let family = name(is_v6);
            match told {
                Some(told) => format!("--node-ip {told}: Services have addresses of {family} ({range}), so the node needs one of that family too"),
                None => format!(
                    "this host has no default route of {family}, so its address cannot be told. Name the {family} address of one of its interfaces with --node-ip"
                ),
            }
        })?;
        let has_other = self.service_cidr.iter().chain(self.pod_cidr.iter()).any(|range| range.is_v6() != is_v6);
        Ok([Some(first), find(!is_v6).filter(|_| has_other || told.is_some())].into_iter().flatten().collect())
    }
}

/// A node that is about to start.
pub struct Node<'a> {
    pub options: &'a NodeOptions,
    pub tasks: &'a Tasks,
    pub name: String,
    /// One of each family at most, the usual one first.
    pub addresses: Vec<IpAddr>,
    pub networking: Networking,
    pub access: Access,
    /// All nodes, where a control plane in this process keeps them anyway.
    pub nodes: Option<Informer<api::core::v1::Node>>,
}

impl Node<'_> {
    fn client(&self, part: Part) -> client::Client {
        self.access.client(part, &self.name)
    }

    /// Starts every part. `network_folder`: where the container runtime looks for the pod network, `None` if others bring it; `kubelet`: `kubelet_options`, with what is
    /// particular about this node's credentials.
    pub async fn start(&self, network_folder: Option<PathBuf>, kubelet: kubelet::Options) -> Result<()> {
        match network_folder {
            Some(folder) => {
                self.start_policies()?;
                self.start_network(folder)?;
            }
            None => self.leave_network()?,
        }
        self.start_dns().await?;
        self.start_proxy().await?;
        controllers::LocalPath::start(self.client(Part::LocalPath), &self.name, self.options.layout().volumes(), self.tasks);
        if let Err(error) = self.options.layout().lead_to_kubelet() {
            tracing::warn!(%error, "/var/lib/kubelet does not lead to this kubelet's folder: manifests of drivers need the other path");
        }
        let kubelet = kubelet::Kubelet::new(kubelet, self.client(Part::Kubelet), self.tasks.clone()).await?;
        self.tasks.spawn_critical("kubelet", kubelet.run());
        Ok(())
    }

    fn start_network(&self, cni_conf_dir: PathBuf) -> Result<()> {
        let flags = network::agent::Options {
            node_name: self.name.clone(),
            cni_conf_dir,
            cni_data_dir: self.options.layout().cni_state(),
            pod_overlay: network::plan::Overlay::Auto,
            pod_network_cidrs: Vec::new(),
            pod_uplink_mtu: 0,
        };
        let client = self.client(Part::Network);
        let nodes = self.nodes.clone().unwrap_or_else(|| Informers::new(client.clone(), self.tasks.clone()).of());
        let recorder = Recorder::new(client, "oxikube-network", &self.name);
        let agent = network::agent::Agent::new(flags, Arc::new(host::LinuxNet::here()?), nodes, recorder);
        self.tasks.spawn_critical("network", agent.run());
        Ok(())
    }

    /// A network of others has routes and rules of its own, and enforces policies itself: its packets may not even pass ours.
    fn leave_network(&self) -> Result<()> {
        let net = host::LinuxNet::here()?;
        policy::cleanup(&net, &self.options.layout().cni_state())?;
        if self.options.leaves_network() {
            handover::prepare_kernel(&net, self.networking.pod_cidr.iter().any(OfFamily::is_v6))?;
        }
        Ok(())
    }

    fn start_policies(&self) -> Result<()> {
        let (net, folder) = (Arc::new(host::LinuxNet::here()?), self.options.layout().cni_state());
        let agent = policy::Agent::new(&self.name, self.client(Part::Network), net, &folder, self.tasks)?;
        self.tasks.spawn_critical("network policies", agent.run());
        Ok(())
    }

    async fn start_dns(&self) -> Result<()> {
        let listen: Vec<String> = self.addresses.iter().map(|ip| SocketAddr::new(*ip, DNS_PORT).to_string()).collect();
        let flags: dns::Options =
            component::from_flags(&[format!("--dns-listen={}", listen.join(",")), format!("--dns-domain={}", self.networking.dns_domain)])?;
        let dns = dns::Dns::new(flags, self.client(Part::Dns)).await?;
        self.tasks.spawn_critical("dns", dns.run(self.tasks.clone()));
        Ok(())
    }

    async fn start_proxy(&self) -> Result<()> {
        let mode = self.options.proxy_mode.as_deref().unwrap_or_default();
        let flags = [format!("--cluster-cidr={}", self.networking.pod_cidr), format!("--proxy-mode={mode}")];
        let flags: proxy::Options = component::from_flags(&flags)?;
        let mut config = flags.config(&self.name)?;
        config.node_ips.clone_from(&self.addresses);
        let proxy = proxy::Proxy::new(config, self.client(Part::Proxy), Arc::new(host::LinuxNet::here()?)).await?;
        self.tasks.spawn_critical("kube-proxy", proxy.run(self.tasks.clone()));
        Ok(())
    }
}

/// By this label the control plane knows that cluster DNS answers on a node.
pub fn dns_label() -> String {
    format!("{}={DNS_PORT}", controllers::NODE_DNS_LABEL)
}

/// The kubelet's settings that are the same on every node. Whose certificates it has is up to the caller.
pub fn kubelet_options(options: &NodeOptions, name: &str, addresses: &[IpAddr], networking: &Networking) -> Result<kubelet::Options> {
    let layout = options.layout();
    std::fs::create_dir_all(layout.manifests()).with_context(|| format!("making {}", layout.manifests().display()))?;
    let dns: Vec<String> = networking.service_addresses(10)?.iter().take(1).map(ToString::to_string).collect();
    let configuration = json!({
        "containerRuntimeEndpoint": format!("unix://{}", options.runtime_socket().display()),
        "clusterDNS": dns,
        "clusterDomain": networking.dns_domain,
        "cgroupRoot": layout.cgroup_root(),
        "staticPodPath": layout.manifests(),
        "port": options.kubelet_port,
        "authentication": {"x509": {"clientCAFile": layout.pki().join("ca.crt")}},
        // A laptop has swap; pods do not use it all the same.
        "failSwapOn": false,
        "serializeImagePulls": false,
        "registryPullQPS": 0,
        // A tenth of a workstation's disk is a lot, and images that were loaded from files cannot be pulled again (kind and minikube
        // decide the same way): only a disk that is really full counts.
        "evictionHard": {
            "memory.available": "100Mi",
            "nodefs.available": "1Gi",
            "nodefs.inodesFree": "1%",
            "imagefs.available": "1Gi",
            "imagefs.inodesFree": "1%",
        },
        "imageGCHighThresholdPercent": 100,
    });
    Ok(kubelet::Options {
        hostname_override: Some(name.to_owned()),
        node_ip: addresses.to_vec(),
        root_dir: Some(layout.kubelet()),
        given: kubelet::Given::of(&configuration)?,
        ..kubelet::Options::default()
    })
}

/// Starts or finds the container runtime. Returns the folder in which it looks for our pod network; `None` if others bring it.
pub async fn ensure_runtime(options: NodeOptions) -> Result<Option<PathBuf>> {
    let layout = options.layout();
    let executable = std::env::current_exe().context("finding this program's own file")?;
    if options.container_runtime_endpoint.is_some() {
        return guest::settle(&options, &executable).await;
    }
    guest::leave_former(&layout, &executable).await?;
    let folders = options.network_folders();
    if options.leaves_network() {
        handover::lend_plugins(&layout, &executable)?;
    } else {
        network::cni::install(&folders.plugins, &executable)
            .with_context(|| format!("installing the network plugin in {}", folders.plugins.display()))?;
    }
    containerd::ensure(&layout, &folders).await?;
    let socket = layout.containerd_socket();
    let present = Runtime::connect(&socket).await?.images().await?;
    if let Some(problem) = image::load_built_in(&socket, &present).await? {
        notes::tell(&layout, &image::missing(&problem));
    }
    Ok((!options.leaves_network()).then_some(folders.config))
}
