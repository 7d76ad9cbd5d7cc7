//! The kubelet put together: checks the machine, connects the runtime, starts every part.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use api::core::v1::{Node, Pod, Service};
use api::features::Gate;
use client::{Client, EventType, Informers, Recorder};
use parking_lot::RwLock;
use tokio::sync::{mpsc, watch};

use crate::cgroups::{Cgroups, Driver, tiers};
use crate::claims::Claims;
use crate::context::Context;
use crate::cpus::Cpus;
use crate::csi::Csi;
use crate::devices::Devices;
use crate::eviction;
use crate::image_access::{self, ImageAccess};
use crate::memory::{Memory, MemoryError};
use crate::node::{info, lease, report};
use crate::objects::Objects;
use crate::options::{ConfigError, Enforced, Options, Settings};
use crate::pod::images::Images;
use crate::pods::{Pods, Workers};
use crate::renewal;
use crate::runtime::pleg::Pleg;
use crate::runtime::{Cri, CriError};
use crate::server::{Listeners, Server};
use crate::source::{file, url};
use crate::status_manager::StatusManager;
use crate::topology::{Topology, TopologyError};
use crate::traces::Traces;
use crate::volumes::tokens::Tokens;

/// How long a runtime may take to serve after it has opened its socket.
const RUNTIME_START: Duration = Duration::from_secs(20);

/// Why a kubelet does not start.
#[derive(Debug, thiserror::Error)]
pub enum KubeletError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Runtime(#[from] CriError),
    #[error(transparent)]
    Topology(#[from] TopologyError),
    #[error(transparent)]
    Memory(#[from] MemoryError),
    #[error("the kubelet must run as root")]
    NotRoot,
    #[error("running with swap on is not supported, please disable swap or set --fail-swap-on flag to false")]
    Swap,
    #[error("cannot read the kubelet's state in {root}: {cause}")]
    State { root: String, cause: std::io::Error },
    #[error("{0}")]
    Listen(std::io::Error),
    #[error("the server cannot be set up: {0}")]
    Server(String),
    #[error("cgroups cannot be set up below {root}: {cause}; is /sys/fs/cgroup mounted and writable?")]
    Cgroups { root: String, cause: std::io::Error },
}

pub struct Kubelet {
    context: Arc<Context>,
    workers: Workers,
    ready: watch::Sender<bool>,
    server: Server,
    listeners: Listeners,
    kubeconfig: Option<std::path::PathBuf>,
}

impl Kubelet {
    /// Checks the machine and connects to the runtime; nothing of a pod is touched before `run`.
    pub fn new(options: Options, client: Client, tasks: base::Tasks) -> base::Boxed<'static, Result<Self, KubeletError>> {
        Box::pin(Self::connect(options, client, tasks))
    }

    async fn connect(options: Options, client: Client, tasks: base::Tasks) -> Result<Self, KubeletError> {
        let mut settings = options.resolve()?;
        if !rustix::process::geteuid().is_root() {
            return Err(KubeletError::NotRoot);
        }
        if settings.config.fail_swap_on && info::has_swap() {
            return Err(KubeletError::Swap);
        }
        let machine = info::machine(&settings)?;
        // Not fatal: a kubelet on a full disk must start, to evict pods.
        if let Err(error) = crate::pod_logs::prepare(&settings.root_dir, &settings.config.pod_logs_dir) {
            tracing::warn!(%error, directory = %settings.config.pod_logs_dir.display(), "failed to prepare the pod log directory");
        }
        let mut cri = Cri::connect(
            &settings.config.container_runtime_endpoint,
            &settings.config.image_service_endpoint,
            settings.config.runtime_request_timeout,
        )
        .await?;
        cri.prefers_v6 = machine.addresses.first().is_some_and(|ip| ip.contains(':'));
        let cgroups = Cgroups::new(&settings, cgroup_driver(&cri, &settings).await?).timed_by(cri.meters.clone());
        cgroups
            .set_up(info::enforced(&settings, &machine))
            .await
            .map_err(|cause| KubeletError::Cgroups { root: cgroups.node_root(), cause })?;
        cgroups.keep_reserved(&settings).await?;
        let cpus = Cpus::load(&settings, info::reserved(&settings, "cpu")).map_err(ConfigError::Invalid)?;
        let listeners = Listeners::bind(&settings).await.map_err(KubeletError::Listen)?;
        // Port 0 is any free one, which the node then shows.
        settings.config.port = listeners.main.local_addr().map_err(KubeletError::Listen)?.port();
        let context = Self::context(settings, client, (cri, cgroups, cpus), machine, tasks)?;
        let workers = Workers::default();
        let server = Server::new(context.clone(), workers.clone()).map_err(KubeletError::Server)?;
        Ok(Self { context, workers, ready: watch::Sender::new(false), server, listeners, kubeconfig: options.kubeconfig })
    }

    fn context(
        settings: Settings,
        client: Client,
        (cri, cgroups, cpus): (Cri, Cgroups, Cpus),
        machine: crate::context::Machine,
        tasks: base::Tasks,
    ) -> Result<Arc<Context>, KubeletError> {
        let unreadable = |cause| KubeletError::State { root: settings.root_dir.display().to_string(), cause };
        let pod_uids = crate::files::pod_uids(&settings.root_dir).map_err(unreadable)?;
        let image_access = ImageAccess::load(&settings.root_dir).map_err(unreadable)?;
        let topology = Topology::discover(&settings)?;
        let memory = Memory::load(&settings, &topology.nodes)?;
        let client = client::for_release(client, &settings.features);
        let informers = Informers::new(client.clone(), tasks.clone());
        let name = settings.node_name.clone();
        let pods = informers.selected::<Pod>(&format!("spec.nodeName={name}"), "");
        let node = informers.selected::<Node>(&format!("metadata.name={name}"), "");
        let objects = Objects::new(client.clone());
        let parallel = if settings.config.serialize_image_pulls { Some(1) } else { settings.config.max_parallel_image_pulls };
        Ok(Arc::new(Context {
            image_access,
            topology,
            memory,
            traces: Traces::start(&settings, &tasks),
            sync_loop: Default::default(),
            pleg: Pleg::new(cri.clone()),
            images: Images::new(parallel, (settings.config.registry_pull_qps, settings.config.registry_burst)),
            tokens: Tokens::new(objects.clone()),
            certificates: Default::default(),
            csi: Csi::new(informers.of(), &node, &settings.root_dir),
            devices: Devices::load(&settings.root_dir, &pod_uids),
            claims: Claims::load(&settings.root_dir, &pod_uids),
            // Headless Services define no environment variables.
            services: informers.selected::<Service>("spec.clusterIP!=None", ""),
            statuses: StatusManager::new(client.clone(), pods.clone()),
            recorder: Recorder::new(client.clone(), "kubelet", name),
            machine: RwLock::new(machine),
            pressure: RwLock::default(),
            going_down: AtomicBool::new(false),
            pauses: watch::Sender::new(0),
            shields: Default::default(),
            image_use: parking_lot::Mutex::default(),
            probe_totals: parking_lot::Mutex::default(),
            settings,
            client,
            cri,
            cgroups,
            cpus,
            objects,
            node,
            pods,
            tasks,
        }))
    }

    pub fn node_name(&self) -> &str {
        &self.context.settings.node_name
    }

    /// For a process that is nothing but a kubelet: says how soon the kernel ends it when memory runs out, and feeds systemd's watchdog.
    pub fn keep_alive(&self) {
        crate::watchdog::start(&self.context);
        let score = self.context.settings.config.oom_score_adj;
        // Lowering it takes a right that not every container has.
        if let Err(error) = std::fs::write("/proc/self/oom_score_adj", score.to_string()) {
            tracing::debug!(%error, score, "cannot adjust the OOM score");
        }
    }

    /// Becomes true when the API shows the node as ready.
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Starts everything and returns when the tasks are told to stop. Containers keep running.
    pub fn run(self) -> base::Boxed<'static, ()> {
        Box::pin(self.work())
    }

    async fn work(self) {
        let context = self.context.clone();
        let tasks = &context.tasks;
        context.node_event(EventType::Normal, "Starting", "Starting kubelet.");
        if context.settings.config.cgroups_per_qos && context.settings.config.enforce_node_allocatable.contains(&Enforced::Pods) {
            context.node_event(EventType::Normal, "NodeAllocatableEnforced", "Updated Node Allocatable limit across pods");
        }
        context.statuses.start(tasks);
        let reporter = (context.clone(), self.ready.clone());
        tasks.spawn_restarting("node-status", move || report::Reporter::new(reporter.0.clone(), reporter.1.clone()).run());
        let leased = context.clone();
        tasks.spawn_restarting("node-lease", move || lease::run(leased.clone()));
        self.server.start(self.listeners);
        let shared = (context.clone(), self.workers.clone());
        tasks.spawn_restarting("garbage-collection", move || crate::gc::run(shared.0.clone(), shared.1.clone()));
        let shared = (context.clone(), self.workers.clone());
        tasks.spawn_restarting("qos-tiers", move || tiers::run(shared.0.clone(), shared.1.clone()));
        let shared = (context.clone(), self.workers.clone());
        tasks.spawn_restarting("eviction", move || eviction::Manager::new(shared.0.clone(), shared.1.clone()).run());
        if context.settings.config.local_storage_capacity_isolation {
            let shared = (context.clone(), self.workers.clone());
            tasks.spawn_restarting("storage-limits", move || crate::storage_limits::run(shared.0.clone(), shared.1.clone()));
        }
        if !context.settings.shutdown.is_empty() {
            let shared = (context.clone(), self.workers.clone());
            tasks.spawn_restarting("shutdown", move || crate::shutdown::run(shared.0.clone(), shared.1.clone()));
        }
        let shared = (context.clone(), self.workers.clone());
        tasks.spawn_restarting("cpus", move || crate::cpus::run(shared.0.clone(), shared.1.clone()));
        let shared = context.clone();
        tasks.spawn_restarting("image-pull-records", move || image_access::run(shared.clone()));
        let paused = context.clone();
        tasks.spawn_restarting("pause-socket", move || crate::stop::pause::serve(paused.clone()));
        let offered = context.clone();
        tasks.spawn_restarting("device-plugins", move || crate::devices::run(offered.clone()));
        let shared = (context.clone(), self.workers.clone());
        tasks.spawn_restarting("pod-resources", move || crate::devices::tell(shared.0.clone(), shared.1.clone()));
        if context.has(Gate::PodsAPI) {
            let shared = context.clone();
            tasks.spawn_restarting("pods-api", move || crate::pods_api::run(shared.clone()));
        }
        let finding = context.clone();
        tasks.spawn_restarting("plugin-registry", move || crate::registry::run(finding.clone()));
        let shared = context.clone();
        tasks.spawn_restarting("resource-slices", move || crate::claims::slices::run(shared.clone()));
        if context.has(Gate::MutableCSINodeAllocatableCount) {
            let counting = context.clone();
            tasks.spawn_restarting("csi-limits", move || crate::csi::driver::renew_limits(counting.clone()));
        }
        if let Some(kubeconfig) = self.kubeconfig.filter(|_| context.settings.config.rotate_certificates) {
            let renewing = (context.clone(), kubeconfig);
            let renew = move || {
                let (context, kubeconfig) = &renewing;
                renewal::run(context.client.clone(), context.settings.clone(), kubeconfig.clone(), context.cri.meters.clone())
            };
            tasks.spawn_restarting("certificate-renewal", renew);
        }
        start_pods(&context, self.workers).await;
        tasks.stopping().await;
    }
}

/// What the runtime says wins: groups that it does not accept would keep every pod from starting. Runtimes that cannot tell leave it to the settings.
async fn cgroup_driver(cri: &Cri, settings: &Settings) -> Result<Driver, CriError> {
    let Some(told) = first_answer(|| cri.cgroup_driver()).await? else { return Ok(settings.cgroup_driver.unwrap_or(Driver::Cgroupfs)) };
    if settings.cgroup_driver.is_some_and(|set| set != told) {
        tracing::warn!(runtime = told.name(), "the runtime uses another cgroup driver than cgroupDriver says; the runtime's is used");
    }
    Ok(told)
}

/// containerd opens its socket a moment before it serves, and answers with an error until then.
async fn first_answer<T, F: Future<Output = Result<T, CriError>>>(ask: impl Fn() -> F) -> Result<T, CriError> {
    let start = base::clock::monotonic();
    loop {
        match ask().await {
            Err(error) if start.elapsed() < RUNTIME_START => tracing::debug!(%error, "the runtime does not serve yet"),
            answer => return answer,
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn start_pods(context: &Arc<Context>, workers: Workers) {
    // Without this first list every running pod would look like a new one.
    while let Err(error) = context.pleg.prime().await {
        tracing::warn!(%error, "cannot list the runtime's pods; retrying");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let (changed, runtime) = mpsc::channel(1024);
    context.tasks.spawn_critical("pleg", context.pleg.clone().run(changed));
    let (send, manifests) = mpsc::channel(4);
    let settings = &context.settings;
    if let Some(path) = settings.config.static_pod_path.clone() {
        let sandboxes = context.cri.list_sandboxes(None).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "static pods that run already cannot be listed, they may be started again");
            Vec::new()
        });
        let running = file::running(sandboxes, &settings.root_dir);
        let watching = file::watch(path, settings.node_name.clone(), settings.config.file_check_frequency, running, send.clone());
        context.tasks.spawn_critical("static-pods", watching);
    }
    if let Some(target) = settings.static_pod_url.clone() {
        let watching = url::watch(target, settings.node_name.clone(), settings.config.http_check_frequency, send);
        context.tasks.spawn_critical("static-pods-of-url", watching);
    }
    let pods = Pods::new(context.clone(), workers);
    context.tasks.spawn_critical("pods", pods.run(runtime, manifests));
}
