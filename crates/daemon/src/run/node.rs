//! The components of every node, wherever the API server is: container runtime, pod network, DNS, kube-proxy, local volumes and kubelet.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use base::Tasks;
use client::{Client, Informer, Informers, Recorder};
use node_runtime::image::share;
use node_state::Installation;
use node_state::config::{Addon, OfFamily};
use steps::labels::DNS_PORT;
use steps::{components, external_cni, external_runtime, standard_paths};

use super::exposure;
use crate::access::{Access, Part};
use crate::agent::{Agent, KubeletRoutes};
use crate::scrape_targets::{self, Target};
use crate::supervisor::Supervisor;

const RUNTIME_POLL_INTERVAL: Duration = Duration::from_secs(1);

pub struct Agents {
    node: Arc<Installation>,
    addresses: Vec<IpAddr>,
    access: Access,
    /// Shared by the network agent, DNS and kube-proxy, and kept across their restarts.
    nodes: Informer<api::core::v1::Node>,
}

impl Agents {
    pub fn new(node: Arc<Installation>, access: Access, nodes: Option<Informer<api::core::v1::Node>>) -> Result<Arc<Self>> {
        let nodes = nodes.unwrap_or_else(|| Informers::new(access.client(Part::Network, node.name()), Tasks::new()).of());
        Ok(Arc::new(Self { addresses: node.addresses()?, node, access, nodes }))
    }

    fn client(&self, part: Part) -> client::Client {
        self.access.client(part, self.node.name())
    }

    fn bind<F, S: Fn(Arc<Self>, Tasks) -> F>(self: &Arc<Self>, start: S) -> impl Fn(Tasks) -> F + use<F, S> {
        let this = self.clone();
        move |tasks| start(this.clone(), tasks)
    }

    /// `cni_directory`: where the runtime reads our CNI configuration; `None` with a third-party CNI, which also enforces policies.
    pub async fn start(self: Arc<Self>, supervisor: &Supervisor, cni_directory: Option<PathBuf>) -> Result<()> {
        let (config, net) = (&self.node.config, host::LinuxNet::here()?);
        supervisor.failover().start(&self.node, &self.access, &self.nodes, supervisor).await?;
        if cni_directory.is_some() && config.has(Addon::NetworkPolicy) {
            supervisor.start("network-policy", self.bind(Self::policy)).await?;
        } else {
            policy::cleanup(&net, &self.node.layout.cni_state())?;
        }
        let has_external_cni = cni_directory.is_none();
        if let Some(directory) = cni_directory {
            supervisor.start("pod-network", self.bind(move |this, tasks| this.network(tasks, directory.clone()))).await?;
        } else if config.has_external_cni() {
            external_cni::prepare_kernel(&net, config.pod_network_cidr.iter().any(OfFamily::is_v6))?;
        }
        if config.has(Addon::Coredns) {
            supervisor.start("coredns", self.bind(move |this, tasks| this.dns(tasks, has_external_cni))).await?;
        }
        if config.has(Addon::KubeProxy) {
            let peers = supervisor.failover().peers.clone();
            supervisor.start("kube-proxy", self.bind(move |this, tasks| this.proxy(tasks, peers.clone()))).await?;
        } else if self.node.last_good()?.is_none_or(|sources| sources.config().is_ok_and(|previous| previous.has(Addon::KubeProxy))) {
            // Only once: a replacement may use the same chains.
            proxy::cleanup(&net)?;
        }
        if config.has(Addon::LocalStorage) {
            supervisor.start("local-storage", self.bind(Self::local_storage)).await?;
        }
        let (agent, handle) = (Agent::new(self.node.clone(), supervisor.clone())?, supervisor.clone());
        supervisor.start("kubelet", self.bind(move |this, tasks| this.admitted_kubelet(tasks, agent.clone(), handle.clone()))).await
    }

    /// Lets Services select the node's components.
    pub(super) async fn publish(&self, supervisor: &Supervisor, control_plane: Vec<Target>) -> Result<()> {
        scrape_targets::start(&self.node, control_plane, self.client(Part::Kubelet), self.nodes.clone(), supervisor).await
    }

    async fn policy(self: Arc<Self>, tasks: Tasks) -> Result<()> {
        let (net, state) = (Arc::new(host::LinuxNet::here()?), self.node.layout.cni_state());
        policy::check(&*net)
            .context("nftables on this host cannot enforce network policies. To run without them: --disable network-policy")?;
        let agent = policy::Agent::new(self.node.name(), self.client(Part::Network), net, &state, &tasks)?;
        tasks.spawn_critical("network policies", agent.run());
        Ok(())
    }

    async fn network(self: Arc<Self>, tasks: Tasks, cni_conf_dir: PathBuf) -> Result<()> {
        let options = network::agent::Options {
            node_name: self.node.name().to_owned(),
            cni_conf_dir,
            cni_data_dir: self.node.layout.cni_state(),
            pod_overlay: self.node.config.pod_overlay,
            service_cidrs: self.node.config.service_cidr.iter().copied().collect(),
            encrypted_cidrs: self.node.config.pod_network_cidr.iter().copied().filter(|_| self.node.config.pod_encryption).collect(),
            reserved_ports: exposure::configured_ports(&self.node),
            ..Default::default()
        };
        let client = self.client(Part::Network);
        let recorder = Recorder::new(client, "oxikube-network", self.node.name());
        let agent = network::agent::Agent::new(options, Arc::new(host::LinuxNet::here()?), self.nodes.clone(), recorder);
        tasks.spawn_critical("network", agent.run(self.client(Part::Kubelet), tasks.clone()));
        Ok(())
    }

    async fn dns(self: Arc<Self>, tasks: Tasks, has_external_cni: bool) -> Result<()> {
        let options = dns::Options {
            listen: self.addresses.iter().map(|ip| SocketAddr::new(*ip, DNS_PORT)).collect(),
            domain: self.node.config.service_dns_domain.clone(),
            ..components::parse("dns", &[], "")?
        };
        let dns = dns::Dns::new(options, self.client(Part::Dns)).await?.on_node(controllers::built_in::Component::Dns.metrics_port());
        let dns = dns.restricted_to(exposure::dns_clients(&self.node, self.nodes.clone(), has_external_cni)?);
        tasks.spawn_critical("dns", dns.run(tasks.clone()));
        Ok(())
    }

    async fn proxy(self: Arc<Self>, tasks: Tasks, peers: failover::Peers) -> Result<()> {
        let config = components::kube_proxy(&self.node, &self.addresses)?;
        if !config.idle.is_empty() {
            tracing::warn!(settings = config.idle.join(", "), "these settings have no effect on kube-proxy");
        }
        let proxy = proxy::Proxy::new(config, self.client(Part::Proxy), Arc::new(host::LinuxNet::here()?)).await?;
        let proxy = proxy.guarded(exposure::proxy_guard(&self.node, self.nodes.clone(), self.client(Part::Kubelet)));
        tasks.spawn_critical("kube-proxy", proxy.avoiding(peers.unreachable_hosts()).run(tasks.clone()));
        Ok(())
    }

    async fn local_storage(self: Arc<Self>, tasks: Tasks) -> Result<()> {
        let (volumes, (age, _)) = (self.node.layout.volumes(), self.node.config.trash_limits()?);
        let trash = (!age.is_zero()).then(|| trash::Trash::of(&volumes));
        controllers::LocalPath::start_with_trash(self.client(Part::LocalPath), self.node.name(), volumes, trash, &tasks);
        Ok(())
    }

    async fn admitted_kubelet(self: Arc<Self>, tasks: Tasks, agent: Arc<Agent>, supervisor: Supervisor) -> Result<()> {
        supervisor.failover().admit_kubelet(&tasks).await;
        self.kubelet(tasks, Some(agent)).await
    }

    /// Without `agent`, it receives neither images nor upgrades.
    pub(super) async fn kubelet(self: Arc<Self>, tasks: Tasks, agent: Option<Arc<Agent>>) -> Result<()> {
        let layout = &self.node.layout;
        if let Err(error) = layout.lead_to_kubelet() {
            tracing::warn!(%error, "cannot link /var/lib/kubelet to the kubelet's directory; driver manifests must use the real path");
        }
        let mut options = components::kubelet(&self.node, &self.addresses)?;
        let trash = options.trash.insert(trash::Trash::of(&layout.volumes()));
        crate::volume_trash::start(trash.clone(), &self.node.config, &tasks)?;
        let images = share::Receiver::new(self.node.runtime_socket(), tasks.clone());
        options.image_receiver = agent.map(|agent| Arc::new(KubeletRoutes { agent, images }) as _);
        let kubelet = kubelet::Kubelet::new(options, self.client(Part::Kubelet), tasks.clone()).await?;
        tasks.spawn_critical("kubelet", kubelet.run());
        Ok(())
    }
}

/// Starts or prepares the container runtime. Returns where it reads our CNI configuration; `None` with a third-party CNI.
pub async fn start_runtime(node: Arc<Installation>, supervisor: &Supervisor) -> Result<Option<PathBuf>> {
    let executable = steps::binary::installed_binary()?;
    if !node.has_managed_runtime() || node.config.has_external_cni() {
        standard_paths::withdraw(&node.layout)?;
    }
    if !node.has_managed_runtime() {
        return external_runtime::settle(&node, &executable).await;
    }
    external_runtime::leave_former(&node.layout, &executable).await?;
    let folders = node.network_folders();
    let cni_directory = if node.config.has_external_cni() {
        external_cni::lend_plugins(&node.layout, &executable)?;
        None
    } else {
        network::cni::install(&folders.plugins, &executable)
            .with_context(|| format!("installing the CNI plugin in {}", folders.plugins.display()))?;
        Some(standard_paths::publish_cni(&node.layout, &executable))
    };
    let follows_cni = cni_directory.as_ref().is_some_and(|directory| *directory != folders.config);
    supervisor.start("containerd", move |tasks| start_containerd(node.clone(), follows_cni, tasks)).await?;
    Ok(cni_directory)
}

/// containerd is adopted across restarts of the daemon, so it is watched through its pid file. Stopping the component leaves it running.
async fn start_containerd(node: Arc<Installation>, follows_cni: bool, tasks: Tasks) -> Result<()> {
    steps::managed_runtime::start(&node).await?;
    standard_paths::maintain(&node.layout, follows_cni, &tasks);
    node_runtime::containerd::serve_rewrites(&node.layout, &tasks).await?;
    let pid_file = node.layout.containerd_pid_file();
    let pid = kubeadm::daemon::running(&pid_file, "containerd").context("containerd exited")?;
    tasks.spawn_critical("containerd process", async move {
        while kubeadm::daemon::running(&pid_file, "containerd") == Some(pid) {
            tokio::time::sleep(RUNTIME_POLL_INTERVAL).await;
        }
        // Fails harmlessly for an adopted process, which is not a child.
        _ = rustix::process::waitpid(Some(pid), rustix::process::WaitOptions::NOHANG);
    });
    Ok(())
}

pub async fn start_image_distribution(
    node: &Installation,
    supervisor: &Supervisor,
    admin: &Client,
    nodes: Option<Informer<api::core::v1::Node>>,
) -> Result<()> {
    let (admin, socket) = (admin.clone(), node.runtime_socket());
    let start = move |tasks: base::Tasks| {
        tasks.spawn_critical("image distribution", share::run(admin.clone(), nodes.clone(), socket.clone(), tasks.clone()));
        std::future::ready(Ok(()))
    };
    supervisor.start("image-distribution", start).await
}
