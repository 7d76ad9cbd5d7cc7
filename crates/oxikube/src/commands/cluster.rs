//! `oxikube cluster`.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use disposable::{
    Backup, Cluster, Destination, Error, Kind, Label, Mount, Name, NodeState, OnNodes, PortMapping, RealSpec, Request, Spec, State,
    Summary, kind,
};
use rustix::fs::Mode;
use steps::{hints, say};

use super::{Format, absolute};

/// Distinguishes our failure from the command's, as in `docker run`.
const CLUSTER_FAILED: i32 = 125;

#[derive(clap::Subcommand)]
pub enum Command {
    /// Create a cluster, and make it kubectl's current context
    Create {
        /// Name of the cluster; its context is oxikube-NAME
        name: Name,
        #[command(flatten)]
        options: Options,
        /// File to add the context to [default: $KUBECONFIG or ~/.kube/config]
        #[arg(long, value_name = "FILE", value_parser = absolute)]
        kubeconfig: Option<PathBuf>,
        /// Name of the context; Tilt and Skaffold treat kind-NAME as a local cluster
        #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        context: Option<String>,
        /// Keep the files and logs if the cluster fails to start
        #[arg(long)]
        retain: bool,
    },
    /// Stop clusters, keeping their objects, images and volumes
    Stop(Clusters),
    /// Start clusters after a stop, a reboot or a crash
    Start(Clusters),
    /// Run a command against a temporary cluster, and exit with its exit code
    Run {
        #[command(flatten)]
        options: Options,
        /// The command; it gets KUBECONFIG, and the cluster's name in OXIKUBE_CLUSTER
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// List this user's clusters
    #[command(visible_alias = "ls")]
    List {
        /// Output format
        #[arg(short, long, value_enum, default_value = "text")]
        output: Format,
    },
    /// Delete clusters with their data and kubeconfig contexts
    Delete {
        /// Clusters to delete
        #[arg(required_unless_present = "all")]
        names: Vec<Name>,
        /// Delete all of this user's clusters
        #[arg(long, conflicts_with = "names")]
        all: bool,
    },
    /// Save a cluster's objects to a backup file, for --from
    Save {
        /// Name of the cluster
        name: Name,
        /// The file to create
        #[arg(value_parser = absolute)]
        file: PathBuf,
    },
    /// Run a command on a node, as root, and exit with its exit code
    Exec {
        /// Name of the cluster
        name: Name,
        /// Node name, with or without the cluster's prefix
        #[arg(default_value = "control-plane")]
        node: String,
        /// The command; the node has the host's programs
        #[arg(last = true, default_value = "sh")]
        command: Vec<OsString>,
    },
    /// Load images from Docker, Podman or nerdctl into the nodes
    Load {
        /// Name of the cluster
        name: Name,
        /// Image names
        #[arg(required = true)]
        images: Vec<String>,
        /// Comma-separated nodes to load into [default: all]
        #[arg(long, value_delimiter = ',')]
        nodes: Vec<String>,
    },
    /// Print a kubeconfig for one cluster
    Kubeconfig {
        /// Name of the cluster
        name: Name,
    },
    /// Copy the logs of nodes and pods to a directory, and print its path
    Logs {
        /// Name of the cluster
        name: Name,
        /// By default a temporary one
        directory: Option<PathBuf>,
    },
    /// Kill nodes and their pods without warning, keeping their files
    StopNode(Nodes),
    /// Start stopped nodes, and wait until they are ready
    StartNode(Nodes),
    /// Cut nodes off from the other nodes and the host; they still reach one another
    Partition {
        /// Name of the cluster
        name: Name,
        /// Nodes to cut off, such as worker2
        #[arg(required_unless_present = "heal")]
        nodes: Vec<String>,
        /// Reconnect all nodes
        #[arg(long, conflicts_with = "nodes")]
        heal: bool,
    },
    #[command(hide = true)]
    Supervise { name: Name },
    #[command(hide = true)]
    NodeInit { root: PathBuf, boot: Option<String> },
}

#[derive(clap::Args)]
pub struct Clusters {
    /// Names of the clusters
    #[arg(required_unless_present = "all")]
    names: Vec<Name>,
    /// All of this user's clusters
    #[arg(long, conflicts_with = "names")]
    all: bool,
}

impl Clusters {
    /// One cluster's failure does not hold up the others.
    async fn for_each(self, done: &str, action: impl AsyncFn(&Cluster) -> Result<()>) -> Result<()> {
        let clusters = if self.all { Cluster::all()? } else { self.names.iter().map(Cluster::find).collect::<Result<_>>()? };
        let mut failures = Vec::new();
        for cluster in clusters {
            match action(&cluster).await {
                Ok(()) => say!("Cluster {} is {done}.", cluster.name),
                Err(error) => failures.push(format!("{error:#}")),
            }
        }
        ensure!(failures.is_empty(), failures.join("\n"));
        Ok(())
    }
}

#[derive(clap::Args)]
pub struct Nodes {
    /// Name of the cluster
    name: Name,
    /// Node names, with or without the cluster's prefix, such as control-plane or worker2
    #[arg(required = true)]
    nodes: Vec<String>,
}

#[derive(clap::Args)]
pub struct Options {
    /// Number of nodes, including control planes; with --from, nodes to add [default: one per control plane]
    #[arg(long, value_name = "N")]
    nodes: Option<u32>,
    /// Number of control planes; high availability needs 3
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=9), conflicts_with_all = ["simulated", "from"])]
    control_planes: u32,
    /// Run a control plane with hollow nodes: no containers, and no root
    #[arg(long)]
    simulated: bool,
    /// Resources of each simulated node, such as cpu=64,nvidia.com/gpu=8
    #[arg(long, value_name = "NAME=AMOUNT", value_delimiter = ',', value_parser = kubelet::hollow::capacity)]
    capacity: Vec<(String, String)>,
    /// Start a simulated copy of the cluster in this backup file; the copy cannot open connections
    #[arg(long, value_name = "BACKUP", value_parser = absolute)]
    from: Option<PathBuf>,
    /// File with the age private key of an encrypted backup
    #[arg(long, value_name = "FILE", value_parser = absolute, requires = "from")]
    identity: Option<PathBuf>,
    /// Address of the API server on the host [default: a free port of 127.0.0.1]
    #[arg(long, value_name = "IP:PORT")]
    api_address: Option<SocketAddr>,
    /// Configuration file of `oxikube up`, for all nodes, or of kind; - is the standard input
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    real: RealOptions,
}

#[derive(clap::Args)]
#[group(args = ["port", "mount", "node_label", "registries", "containerd_config", "registry", "host_port"], conflicts_with_all = ["simulated", "from"])]
struct RealOptions {
    /// Publish a port of the nodes on the host, by default on 127.0.0.1 (repeatable)
    #[arg(long, value_name = "[ADDRESS:]HOST:NODE[/udp][@NODE]")]
    port: Vec<PortMapping>,
    /// Mount a file or directory of the host in the nodes (repeatable)
    #[arg(long, value_name = "HOST_PATH:NODE_PATH[:ro][@NODE]")]
    mount: Vec<OnNodes<Mount>>,
    /// Label the nodes, or one such as @worker2 (repeatable)
    #[arg(long, value_name = "KEY=VALUE[@NODE]")]
    node_label: Vec<OnNodes<Label>>,
    /// registries.yaml with mirrors and credentials, for all nodes
    #[arg(long, value_name = "FILE")]
    registries: Option<PathBuf>,
    /// TOML file to merge into containerd's configuration, for all nodes
    #[arg(long, value_name = "FILE")]
    containerd_config: Option<PathBuf>,
    #[command(flatten)]
    loopback: RegistryOptions,
}

#[derive(clap::Args)]
pub struct RegistryOptions {
    /// Serve an image registry at localhost:PORT, for the host and the nodes [default port: 5001]
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "5001")]
    registry: Option<NonZeroU16>,
    /// Let the nodes reach this TCP port of the host at localhost:PORT (repeatable)
    #[arg(long, value_name = "PORT")]
    host_port: Vec<NonZeroU16>,
}

impl RegistryOptions {
    pub fn apply(self, spec: &mut RealSpec) {
        spec.registry = self.registry.map(NonZeroU16::get);
        spec.host_ports.extend(self.host_port.into_iter().map(NonZeroU16::get));
    }
}

impl RealOptions {
    fn apply(self, spec: &mut RealSpec) -> Result<()> {
        spec.ports.extend(self.port);
        spec.mounts.extend(self.mount);
        spec.labels.extend(self.node_label);
        self.loopback.apply(spec);
        for (path, text) in [(self.registries, &mut spec.registries_text), (self.containerd_config, &mut spec.containerd_config)] {
            let Some(path) = path else { continue };
            ensure!(text.replace(read_input(&path)?).is_none(), "{} cannot be combined with containerdConfigPatches", path.display());
        }
        Ok(())
    }
}

/// Translates kind's configuration, and prints the warnings.
pub fn translate(config: Option<&str>, name: &str, image: &str, wait: Duration) -> Result<kind::Translation> {
    let any_version = std::env::var(kind::ANY_VERSION_VARIABLE).is_ok_and(|value| api::features::boolean(&value) == Some(true));
    let directory = &std::env::current_dir()?;
    let translation = kind::translate(kind::Request { config, name, image, wait_seconds: wait.as_secs(), any_version, directory })?;
    translation.warnings.iter().for_each(|warning| disposable::report(&format!("Warning: {warning}")));
    Ok(translation)
}

impl Options {
    fn spec(self, name: &str) -> Result<Spec> {
        ensure!(self.capacity.is_empty() || self.simulated || self.from.is_some(), "--capacity needs --simulated or --from");
        let kind = match self.from {
            Some(file) => Kind::Copy(Backup { file, identity: self.identity }),
            None if self.simulated => Kind::Simulated,
            None => Kind::Real(Box::new(RealSpec { control_planes: self.control_planes, ..RealSpec::default() })),
        };
        let mut spec = Spec {
            nodes: self.nodes.unwrap_or(kind.default_nodes()),
            kind,
            config_text: self.config.as_deref().map(read_input).transpose()?,
            capacity: self.capacity,
            config: self.config,
            api_address: self.api_address,
            ..Spec::default()
        };
        if let Some(text) = spec.config_text.as_deref().filter(|text| kind::is_config(text)) {
            let is_plain = matches!(spec.kind, Kind::Real(_)) && self.nodes.is_none() && self.control_planes == 1;
            ensure!(is_plain, "kind's configuration file cannot be used with --nodes, --control-planes, --simulated or --from");
            let translated = translate(Some(text), name, "", Duration::ZERO)?.spec;
            spec = Spec { context: None, api_address: self.api_address.or(translated.api_address), ..translated };
        }
        if let Kind::Real(real) = &mut spec.kind {
            self.real.apply(real)?;
        }
        Ok(spec)
    }
}

/// A file, or for `-` the standard input. The supervisor could open neither that nor a shell's `<(...)`.
pub fn read_input(path: &Path) -> Result<String> {
    let text = if path == Path::new("-") { std::io::read_to_string(std::io::stdin()) } else { std::fs::read_to_string(path) };
    text.with_context(|| format!("cannot read {}", path.display()))
}

/// `umask`: the one that this process was started with.
pub async fn run(command: Command, umask: Mode) -> Result<()> {
    match command {
        Command::Create { name, options, kubeconfig, context, retain } => {
            create(&name, Spec { context, retain, ..options.spec(&name.to_string())? }, kubeconfig).await
        }
        Command::Stop(clusters) => clusters.for_each("stopped", Cluster::stop).await,
        Command::Start(clusters) => clusters.for_each("running", disposable::start).await,
        Command::Run { options, command } => {
            let outcome = async { disposable::run(options.spec("run")?, &command[0], &command[1..], umask).await }.await;
            std::process::exit(outcome.inspect_err(|error| eprintln!("Error: {error:#}")).unwrap_or(CLUSTER_FAILED))
        }
        Command::List { output } => list(output).await,
        Command::Delete { all: true, .. } => delete(Cluster::all()?.into_iter().map(Ok).collect()).await,
        Command::Delete { names, .. } => delete(names.iter().map(Cluster::find).collect()).await,
        Command::Save { name, file } => {
            Cluster::find(&name)?.save(&file).await?;
            say!("Saved {}. It contains the cluster's private keys and Secrets.", file.display());
            Ok(())
        }
        Command::Exec { name, node, command } => {
            Err(Cluster::find(&name)?.exec(&node, &command[0]).await?.args(&command[1..]).exec()).context("cannot run nsenter")
        }
        Command::Load { name, images, nodes } => load(&Cluster::find(&name)?, &images, &nodes).await,
        Command::Kubeconfig { name } => Cluster::find(&name)?.credentials(false)?.to_yaml().map(|text| say!("{text}")).map_err(Into::into),
        Command::Logs { name, directory } => Cluster::find(&name)?.export_logs(directory).map(|path| say!("{}", path.display())),
        Command::StopNode(Nodes { name, nodes }) => change(&name, Request::Stop(nodes)).await,
        Command::StartNode(Nodes { name, nodes }) => change(&name, Request::Start(nodes)).await,
        Command::Partition { name, heal: true, .. } => change(&name, Request::Heal).await,
        Command::Partition { name, nodes, .. } => change(&name, Request::Partition(nodes)).await,
        Command::Supervise { name } => {
            crate::memory::trim_periodically(&base::Tasks::new());
            disposable::supervise(&name).await
        }
        Command::NodeInit { root, boot } => disposable::node_init(&root, boot.as_deref()).await,
    }
}

async fn create(name: &Name, spec: Spec, kubeconfig: Option<PathBuf>) -> Result<()> {
    let started = base::clock::monotonic();
    let destination = Destination::find(kubeconfig)?;
    let cluster = disposable::create(name, spec, &destination, disposable::report).await?;
    say!("Cluster {name} is ready ({:.1} s).", started.elapsed().as_secs_f64());
    say!("The current context in {} is now {}.", destination.path.display(), cluster.context());
    say!("To delete the cluster: {}oxikube cluster delete {name}", hints::sudo());
    destination.warning().iter().for_each(|warning| disposable::report(warning));
    Ok(())
}

async fn load(cluster: &Cluster, images: &[String], nodes: &[String]) -> Result<()> {
    for image in images {
        cluster.load_image(image, nodes, disposable::report).await?;
    }
    Ok(())
}

async fn delete(clusters: Vec<Result<Cluster>>) -> Result<()> {
    for cluster in clusters {
        match cluster {
            // As in kind, so that a cleanup step can always run.
            Err(error) if matches!(error.downcast_ref(), Some(Error::NotFound(_))) => eprintln!("Warning: {error}"),
            Err(error) => return Err(error),
            Ok(cluster) => {
                cluster.delete().await?;
                say!("Deleted cluster {}.", cluster.name);
            }
        }
    }
    Ok(())
}

async fn change(name: &Name, request: Request) -> Result<()> {
    let cluster = Cluster::find(name)?;
    if matches!(request, Request::Start(_)) {
        eprintln!("Starting. A node becomes ready once it reaches a control plane with quorum.");
    }
    let nodes = cluster.request(&request).await?.nodes;
    print_table(
        ["NODE", "STATUS", "ADDRESS"],
        nodes.into_iter().map(|node| [node.name, format!("{:?}", node.state), node.address.to_string()]),
    );
    Ok(())
}

async fn list(format: Format) -> Result<()> {
    let summaries = futures::future::join_all(Cluster::all()?.iter().map(Cluster::summary)).await;
    match format {
        Format::Json => say!("{}", serde_json::to_string_pretty(&summaries)?),
        Format::Text if summaries.is_empty() => eprintln!("This user has no clusters. Those created with sudo are listed with sudo."),
        Format::Text => print_table(["NAME", "KIND", "STATUS", "NODES", "SERVER", "PORTS"], summaries.iter().map(row)),
    }
    for Summary { name, .. } in summaries.iter().filter(|summary| summary.state == State::Crashed) {
        eprintln!("To restart the crashed cluster: {}oxikube cluster start {name}", hints::sudo());
    }
    Ok(())
}

fn row(Summary { name, kind, state, status, ports, .. }: &Summary) -> [String; 6] {
    let unreachable = status.nodes.iter().filter(|node| node.state != NodeState::Running).count();
    let nodes = format!("{}/{}", status.node_count - unreachable, status.node_count);
    let ports: Vec<String> = ports.iter().map(ToString::to_string).collect();
    [name.to_string(), kind.unwrap_or("unknown").to_owned(), format!("{state:?}"), nodes, status.server.clone(), ports.join(",")]
}

fn print_table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) {
    let rows: Vec<[String; N]> = std::iter::once(header.map(String::from)).chain(rows).collect();
    let widths: [usize; N] = std::array::from_fn(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or_default());
    for row in rows {
        let cells: Vec<String> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        say!("{}", cells.join("   ").trim_end());
    }
}
