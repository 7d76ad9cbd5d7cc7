//! One component per process, with upstream's names and flags: `oxikube kube-scheduler ...`, or by the name that the binary is called by.

use std::ffi::OsString;
use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use base::Tasks;
use clap::Subcommand;
use client::{Client, LeaderElector, LeaderOptions, Recorder};
use daemon::failover::Behind;
use steps::say;

use crate::signals;

/// How long requests may go on when the API server is told to stop.
const DRAIN: Duration = Duration::from_secs(10);
const NO_KUBECONFIG: &str = "--kubeconfig is required: the file with the API server's address and this component's credentials";

#[derive(Subcommand)]
pub enum Component {
    /// Run the datastore, with etcd's protocol and flags
    #[command(args_conflicts_with_subcommands = true)]
    Etcd {
        #[command(subcommand)]
        proxy: Option<etcd::Proxy>,
        #[command(flatten)]
        options: Box<etcd::Options>,
    },
    /// Run the API server
    KubeApiserver(Box<apiserver::Options>),
    /// Run the controller manager
    KubeControllerManager(Box<controllers::Options>),
    /// Run the scheduler, which assigns pods to nodes
    KubeScheduler(Box<scheduler::Options>),
    /// Run the node agent, which manages pods
    Kubelet(Box<kubelet::Options>),
    /// Run the Service proxy of a node
    KubeProxy(Box<proxy::Options>),
    /// Run the cluster DNS server
    Coredns(DnsOptions),
    /// Simulate many nodes for scale testing
    Hollow(HollowOptions),
}

#[derive(clap::Args)]
pub struct HollowOptions {
    /// Admin kubeconfig file (default: $KUBECONFIG, or the one from `oxikube up`)
    #[arg(long)]
    kubeconfig: Option<PathBuf>,
    /// API server address; overrides the kubeconfig
    #[arg(short, long)]
    server: Option<String>,
    #[command(flatten)]
    nodes: kubelet::hollow::Options,
}

#[derive(clap::Args)]
pub struct DnsOptions {
    /// Kubeconfig file for connecting to the API server
    #[arg(long)]
    kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    dns: dns::Options,
}

/// The names that the binary may be called by.
const NAMES: &[&str] =
    &["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy", "coredns", "setup-envtest"];

/// `kube-apiserver --flag` becomes `oxikube kube-apiserver --flag`.
pub fn spread_name(mut arguments: Vec<OsString>) -> Vec<OsString> {
    let name = arguments.first().and_then(|first| Path::new(first).file_name()?.to_str().map(str::to_owned));
    // A copy under kind's name also runs itself as `cluster node-init`.
    let is_kind = |name: &str| (name == "kind" || name.starts_with("kind-")) && arguments.get(1).is_none_or(|first| first != "cluster");
    if name.as_deref().is_some_and(is_kind) {
        arguments.splice(..1, ["oxikube".into(), "kind".into()]);
    }
    if let Some(name) = name.filter(|name| NAMES.contains(&name.as_str())) {
        if name == "kube-apiserver" && !arguments.iter().any(|argument| argument.to_string_lossy().starts_with("--emulated-version")) {
            let release = crate::commands::envtest::release_of(arguments[0].as_ref());
            arguments.splice(1..1, release.map(|release| format!("--emulated-version={release}").into()));
        }
        arguments.insert(1, name.into());
    }
    if arguments.get(1).is_some_and(|name| name == "coredns") {
        // Its manifests write flags as Go does.
        arguments.iter_mut().filter(|argument| *argument == "-conf").for_each(|argument| *argument = "--conf".into());
    }
    arguments
}

/// etcd's command line is Go's, and its variables stand for flags; `None` where it only asked for a text.
pub fn etcd_line(mut arguments: Vec<OsString>) -> Result<Option<Vec<OsString>>> {
    if arguments.get(1).is_none_or(|name| name != "etcd") {
        return Ok(Some(arguments));
    }
    let variables = std::env::vars_os().filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)));
    match etcd::command_line(&arguments.split_off(2), variables)? {
        etcd::Asked::Text(text) => {
            say!("{text}");
            Ok(None)
        }
        etcd::Asked::Serve { flags, unknown } => {
            for key in unknown {
                eprintln!("unrecognized environment variable {key}");
            }
            arguments.extend(flags);
            Ok(Some(arguments))
        }
    }
}

/// Container runtimes call the binary as a network plugin; then nothing else of it runs.
pub fn run_plugin(_arguments: &[OsString]) -> Option<ExitCode> {
    if !network::cni::is_plugin_call() {
        return None;
    }
    let mut stdin = Vec::new();
    if let Err(error) = std::io::stdin().read_to_end(&mut stdin) {
        eprintln!("Error: reading the network configuration: {error}");
        return Some(ExitCode::FAILURE);
    }
    let env = network::cni::Env::from_process();
    let (mut code, mut output) = network::cni::main(&env, &stdin);
    if code == 0 && env.command == "ADD" {
        let arguments = std::env::var("CNI_ARGS").unwrap_or_default();
        if let Err(error) = policy::gate::hold(&arguments, &stdin, &output) {
            // The runtime is not obliged to take back what failed.
            network::cni::main(&network::cni::Env { command: "DEL".into(), ..env }, &stdin);
            (code, output) = (1, error.for_runtime());
        }
    }
    if !output.is_empty() {
        println!("{output}");
    }
    Some(ExitCode::from(u8::try_from(code).unwrap_or(1)))
}

impl Component {
    /// Runs until a signal ends it or it fails.
    pub async fn run(self) -> Result<()> {
        let tasks = Tasks::new();
        // What ends by itself after the stop, because it has something to put away.
        let mut closing = None;
        // What answers the requests that it has before it stops.
        let mut draining = None;
        match self {
            Self::Etcd { proxy: Some(proxy), .. } => {
                base::logging::init(if proxy.is_debug() { 4 } else { 1 });
                proxy.start(&tasks).await?;
                daemon::notify::notify_ready();
            }
            Self::Etcd { proxy: None, options } => {
                let options = options.resolve()?;
                let (level, outputs) = options.log()?;
                base::logging::init_to(level, &outputs).context("--log-outputs")?;
                let server = etcd::Server::init(options, &tasks).await?;
                let ready = server.ready();
                tasks.spawn("systemd readiness", async {
                    if ready.await {
                        daemon::notify::notify_ready();
                    }
                });
                closing = Some(tokio::spawn(server.run(tasks.clone())));
            }
            Self::KubeApiserver(options) => {
                options.log.init();
                draining = Some(apiserver(*options, &tasks).await?);
                daemon::notify::notify_ready();
            }
            Self::KubeControllerManager(options) => {
                options.log.init();
                controller_manager(*options, &tasks).await?;
            }
            Self::KubeScheduler(options) => {
                options.log.init();
                scheduler(*options, &tasks).await?;
            }
            Self::Kubelet(options) => {
                options.log().init();
                kubelet(*options, &tasks).await?;
                daemon::notify::notify_ready();
            }
            Self::KubeProxy(options) => {
                options.log().init();
                if options.cleanup {
                    return Ok(proxy::cleanup(&host::LinuxNet::here()?)?);
                }
                if !options.write_config_to.is_empty() {
                    return std::fs::write(&options.write_config_to, options.written()?).context("--write-config-to");
                }
                if !kube_proxy(&options, &tasks).await? {
                    return Ok(());
                }
            }
            Self::Coredns(options) => {
                base::logging::init(1);
                let client = connect(options.kubeconfig.as_deref(), "coredns").await?;
                let dns = dns::Dns::new(options.dns, client).await?;
                tasks.spawn_critical("dns", dns.run(tasks.clone()));
            }
            Self::Hollow(options) => {
                base::logging::init(1);
                hollow(options, &tasks).await?;
            }
        }
        let failed = tokio::select! {
            failed = signals::end_or_failure(&tasks) => failed,
            ended = end_of(&mut closing) => {
                tasks.stop();
                tasks.join().await;
                return Ok(ended??);
            }
        };
        if let Some(server) = draining.filter(|_| !failed) {
            server.drain(DRAIN).await;
        }
        tasks.stop();
        tasks.join().await;
        if let Some(closing) = closing {
            closing.await??;
        }
        if failed { bail!("a part failed: see the log above") } else { Ok(()) }
    }
}

/// What the part that closes by itself ends with, before anybody stopped it.
async fn end_of<T>(closing: &mut Option<tokio::task::JoinHandle<T>>) -> Result<T, tokio::task::JoinError> {
    match closing {
        Some(closing) => closing.await,
        None => std::future::pending().await,
    }
}

async fn apiserver(options: apiserver::Options, tasks: &Tasks) -> Result<apiserver::ApiServer> {
    let (kv, others) = (open_store(&options, tasks)?, steps::etcd_config::override_stores(&options, tasks)?);
    let server = apiserver::ApiServer::over(options, kv, others)?;
    server.serve(tasks).await?;
    Ok(server)
}

/// The etcd of `--etcd-servers`, or else the embedded store.
fn open_store(options: &apiserver::Options, tasks: &Tasks) -> Result<Arc<dyn store::Kv>> {
    if options.etcd_servers.is_empty() {
        let engine = store::Engine::open(&options.data_dir, store::EngineOptions::under_cache(), tasks).context("opening the datastore")?;
        return Ok(Arc::new(engine));
    }
    steps::etcd_config::connect_etcd(&options.etcd_servers, options, tasks).context("--etcd-servers")
}

async fn connect(kubeconfig: Option<&Path>, agent: &str) -> Result<Client> {
    let path = kubeconfig.context(NO_KUBECONFIG)?;
    Ok(client::from_kubeconfig(path, agent, None).await?)
}

/// Host name and a random part: who holds the Lease.
fn identity() -> String {
    format!("{}_{:x}", rustix::system::uname().nodename().to_string_lossy(), rand_id())
}

/// Waits for the Lease, then works; losing it fails the process, so that two never work at once.
async fn lead(client: &Client, options: LeaderOptions, tasks: &Tasks) {
    let mut elector = LeaderElector::new(client.clone(), options);
    elector.acquire().await;
    let group = tasks.clone();
    tasks.spawn_critical("leader-election", async move {
        elector.hold(&group).await;
        tracing::error!("leader election lost");
    });
}

fn rand_id() -> u64 {
    let mut bytes = [0u8; 8];
    match std::fs::File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut bytes)) {
        Ok(()) => u64::from_ne_bytes(bytes),
        Err(_) => u64::from(std::process::id()),
    }
}

async fn controller_manager(options: controllers::Options, tasks: &Tasks) -> Result<()> {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    Ok(controllers::launch(options, &host, tasks).await?)
}

async fn scheduler(options: scheduler::Options, tasks: &Tasks) -> Result<()> {
    let options = options.resolve()?;
    let client = connect(options.kubeconfig.as_deref(), "kube-scheduler").await?;
    if options.leader_elect {
        // One that waits for its turn is well, too: a kubelet that hears nothing would end it again and again.
        let waiting = Tasks::new();
        if options.secure_port != 0 {
            let server = serve::Secure {
                metrics: Arc::new(|_, _| Ok(())),
                diagnostics: options.diagnostics(),
                client: client.clone(),
                certificate: options.certificate.clone(),
            };
            server.start(SocketAddr::new(options.bind_address, options.secure_port), "kube-scheduler", &waiting).await?;
        }
        lead(&client, options.leader(&identity()), tasks).await;
        waiting.stop();
        waiting.join().await;
    }
    let recorder = Recorder::new(client.clone(), "default-scheduler", "");
    scheduler::Scheduler::new(options, client, recorder)?.start(tasks).await?;
    Ok(())
}

/// kubeadm's phases may start the kubelet before they write its credentials, and without systemd nothing would restart it.
async fn wait_for_kubeadm(options: &kubelet::Options) {
    let is_missing = || [&options.kubeconfig, &options.bootstrap_kubeconfig].into_iter().flatten().all(|path| !path.exists());
    if std::env::var_os(kubeadm::logs::ROTATE_VARIABLE).is_some() && is_missing() {
        tracing::info!("waiting for `kubeadm init phase kubeconfig kubelet`");
        while is_missing() {
            tokio::time::sleep(std::time::Duration::from_millis(250)).await;
        }
    }
}

async fn kubelet(options: kubelet::Options, tasks: &Tasks) -> Result<()> {
    wait_for_kubeadm(&options).await;
    kubelet::bootstrap::ensure(&options).await?;
    let kubeconfig = options.kubeconfig.clone().context(NO_KUBECONFIG)?;
    let config = client::config(&kubeconfig).await?;
    let folder = options.root_dir.clone().unwrap_or_else(|| "/var/lib/kubelet".into());
    let servers = Behind::new(&config, Some(folder.join("api-servers")));
    let client = client::from_kubeconfig(&kubeconfig, "kubelet", None).await?;
    let client = kubelet::renewal::follow(client, kubeconfig).await;
    let kubelet = kubelet::Kubelet::new(options, client.clone(), tasks.clone()).await?;
    servers.follow(config, client, tasks);
    kubelet.keep_alive();
    if let Some(log) = std::env::var_os(kubeadm::logs::ROTATE_VARIABLE) {
        tasks.spawn("log rotation", kubeadm::logs::keep_rotated(vec![log.into()]));
    }
    tasks.spawn_critical("kubelet", kubelet.run());
    Ok(())
}

async fn hollow(options: HollowOptions, tasks: &Tasks) -> Result<()> {
    let from_environment = || std::env::var_os("KUBECONFIG").filter(|path| !path.is_empty()).map(PathBuf::from);
    let path = options.kubeconfig.or_else(from_environment).unwrap_or_else(|| "/etc/kubernetes/admin.conf".into());
    let config = configured(&path, options.server, "--server").await?;
    let client = client::from_config(config.clone(), "oxikube-hollow", None)?;
    client.apiserver_version().await.context("the API server does not respond")?;
    let (count, prefix) = (options.nodes.nodes, options.nodes.name_prefix.clone());
    kubelet::hollow::start_remote(options.nodes, config, client, tasks)?;
    say!("{count} nodes are simulated for as long as this runs: kubectl get nodes --selector {}={prefix}", kubelet::hollow::LABEL);
    Ok(())
}

/// False if all is done.
async fn kube_proxy(options: &proxy::Options, tasks: &Tasks) -> Result<bool> {
    let host = rustix::system::uname().nodename().to_string_lossy().to_lowercase();
    let config = options.config(&host)?;
    if !config.idle.is_empty() {
        tracing::warn!(settings = config.idle.join(", "), "these settings have no effect here");
    }
    let net = Arc::new(host::LinuxNet::here()?);
    if options.init_only {
        proxy::prepare(&config, &*net)?;
        return Ok(false);
    }
    // Lowering it takes a right that not every container has.
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", config.oom_score_adj.to_string()) {
        tracing::debug!(%error, "cannot adjust the OOM score");
    }
    let path = config.kubeconfig.as_deref().context(NO_KUBECONFIG)?;
    let server = Some(options.master.clone()).filter(|master| !master.is_empty());
    let reached = configured(path, server, "--master").await?;
    let servers = Behind::new(&reached, None);
    let client = client::from_config(reached.clone(), "kube-proxy", config.qps)?;
    servers.follow(reached, client.clone(), tasks);
    let proxy = proxy::Proxy::new(config, client, net).await?;
    tasks.spawn_critical("kube-proxy", proxy.run(tasks.clone()));
    Ok(true)
}

/// What a kubeconfig file says, with another server if `flag` named one.
async fn configured(path: &Path, server: Option<String>, flag: &str) -> Result<kube::Config> {
    let mut config = client::config(path).await?;
    if let Some(server) = server {
        config.cluster_url = server.parse().with_context(|| format!("{flag} {server}"))?;
    }
    Ok(config)
}
