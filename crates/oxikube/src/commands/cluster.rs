//! `oxikube cluster`.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use disposable::{Cluster, Destination, Error, Name, NodeState, Request, Spec, State, Summary};
use rustix::fs::Mode;
use steps::{hints, say};

use super::cluster_spec::Options;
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
    Purge { name: Name },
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

/// The kernel gives a user namespace only to a process with one thread.
pub fn before_threads(command: &Command) -> Result<()> {
    match command {
        Command::Supervise { name } => disposable::enter_user_namespace(name),
        Command::Purge { name } => disposable::purge(name),
        _ => Ok(()),
    }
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
        Command::Purge { .. } => Ok(()),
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
