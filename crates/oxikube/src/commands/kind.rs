//! `kind` and `oxikube kind`: kind's commands, flags and output, on disposable clusters.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Args, Subcommand};
use disposable::kind::{self, Translation};
use disposable::{Cluster, Destination, Error, Kind, Name};
use kubelet::node::info::architecture;
use steps::say;

use super::cluster_spec::{RegistryOptions, read_input, translate};

/// The release of kind whose interface this is. Scripts compare it.
const VERSION: &str = "0.32.0";
const NAME_VARIABLE: &str = "KIND_CLUSTER_NAME";

/// kind logs to standard error, and prints only results to standard output.
type Log = fn(&str);

#[derive(Args)]
#[command(args_override_self = true, display_name = "kind version", version = VERSION, mut_arg("quiet", go_switch))]
pub struct Options {
    /// Print only errors and warnings to standard error
    #[arg(short, long, global = true)]
    quiet: bool,
    /// From 1, also print what the configuration is translated to
    #[arg(short, long, global = true, default_value_t = 0, allow_negative_numbers = true)]
    verbosity: i32,
    #[command(subcommand)]
    command: Command,
}

/// Go's boolean flags also take `=true` and `=false`.
fn go_switch(flag: Arg) -> Arg {
    flag.action(ArgAction::Set)
        .num_args(0..=1)
        .require_equals(true)
        .value_name("BOOL")
        .hide_default_value(true)
        .hide_possible_values(true)
        .default_value("false")
        .default_missing_value("true")
        .value_parser(BoolishValueParser::new())
}

#[derive(Subcommand)]
enum Command {
    /// Create a cluster
    #[command(subcommand)]
    Create(Create),
    /// Delete clusters
    #[command(subcommand)]
    Delete(Delete),
    /// Print clusters, nodes or a kubeconfig
    #[command(subcommand)]
    Get(Get),
    /// Export a kubeconfig or logs
    #[command(subcommand)]
    Export(Export),
    /// Load images into nodes
    #[command(subcommand)]
    Load(Load),
    /// Print the version of kind's interface
    Version,
    /// Print a shell completion script
    Completion { shell: clap_complete::Shell },
    #[command(hide = true)]
    Build {
        #[arg(allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

#[derive(Subcommand)]
enum Create {
    /// Create a cluster, and make kind-NAME the current context
    Cluster(CreateOptions),
}

#[derive(Args)]
#[command(mut_arg("retain", go_switch))]
struct CreateOptions {
    #[command(flatten)]
    name: Named,
    #[command(flatten)]
    kubeconfig: KubeconfigFlag,
    /// kind's configuration file; - is the standard input
    #[arg(long, value_name = "FILE")]
    config: Option<String>,
    /// Node image; its tag selects the Kubernetes version
    #[arg(long)]
    image: Option<String>,
    /// Keep the files and logs if the cluster fails to start
    #[arg(long)]
    retain: bool,
    /// How long a node may take to become ready, if more than 4m; the command always waits
    #[arg(long, value_name = "DURATION", value_parser = base::duration::parse)]
    wait: Option<Duration>,
    /// Check the configuration, and create nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    registry: RegistryOptions,
}

#[derive(Subcommand)]
enum Delete {
    /// Delete a cluster, if it exists
    Cluster {
        #[command(flatten)]
        name: Named,
        #[command(flatten)]
        kubeconfig: KubeconfigFlag,
    },
    /// Delete several clusters
    Clusters {
        #[arg(required_unless_present = "all")]
        names: Vec<Name>,
        /// Delete all clusters that `get clusters` lists
        #[arg(short = 'A', long)]
        all: bool,
        #[command(flatten)]
        kubeconfig: KubeconfigFlag,
    },
}

#[derive(Subcommand)]
enum Get {
    /// List the clusters that have a context kind-NAME
    Clusters,
    /// List a cluster's nodes
    Nodes {
        #[command(flatten)]
        name: Named,
        /// List the nodes of all clusters
        #[arg(short = 'A', long)]
        all_clusters: bool,
    },
    /// Print a cluster's kubeconfig
    Kubeconfig(Credentials),
}

#[derive(Subcommand)]
enum Export {
    /// Add a cluster's context to a kubeconfig, and select it
    Kubeconfig {
        #[command(flatten)]
        credentials: Credentials,
        #[command(flatten)]
        kubeconfig: KubeconfigFlag,
    },
    /// Copy the logs of nodes and pods to a directory, by default a temporary one
    Logs {
        directory: Option<PathBuf>,
        #[command(flatten)]
        name: Named,
    },
}

#[derive(Subcommand)]
enum Load {
    /// Load images from Docker, Podman or nerdctl
    DockerImage(Images),
    /// Load image archives
    ImageArchive(Images),
}

#[derive(Args)]
struct Images {
    #[arg(required = true)]
    images: Vec<String>,
    #[command(flatten)]
    name: Named,
    /// Comma-separated nodes to load into [default: all]
    #[arg(long, value_delimiter = ',')]
    nodes: Vec<String>,
}

#[derive(Args)]
#[command(mut_arg("internal", go_switch))]
struct Credentials {
    #[command(flatten)]
    name: Named,
    /// Use the address at which the cluster's own nodes and pods reach the API server
    #[arg(long)]
    internal: bool,
}

// Scripts pass unset variables, so an empty value is an absent flag.
#[derive(Args)]
struct Named {
    /// Name of the cluster [default: kind]
    #[arg(short, long, env = NAME_VARIABLE)]
    name: Option<String>,
}

impl Named {
    fn get(&self) -> Result<Name> {
        Ok(self.name.as_deref().filter(|name| !name.is_empty()).unwrap_or(kind::DEFAULT_NAME).parse()?)
    }

    fn find(&self) -> Result<Cluster> {
        let name = self.get()?;
        Cluster::find(&name).with_context(|| format!("no nodes found for cluster \"{name}\""))
    }
}

#[derive(Args)]
struct KubeconfigFlag {
    /// File with the context [default: $KUBECONFIG or ~/.kube/config]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<String>,
}

impl KubeconfigFlag {
    fn flag(&self) -> Option<PathBuf> {
        std::path::absolute(self.kubeconfig.as_ref()?).ok()
    }
}

pub async fn run(options: Options) -> ! {
    let result = dispatch(options).await.inspect_err(|error| disposable::report(&format!("ERROR: {error:#}")));
    std::process::exit(result.is_err().into())
}

async fn dispatch(Options { quiet, verbosity, command }: Options) -> Result<()> {
    let log: Log = if quiet { |_| {} } else { disposable::report };
    match command {
        Command::Create(Create::Cluster(options)) => create(options, verbosity, log).await.context("failed to create cluster")?,
        Command::Delete(command) => delete(command, log).await?,
        Command::Get(command) => get(command, log)?,
        Command::Export(command) => export(command, log)?,
        Command::Load(command) => load(command, log).await?,
        Command::Version if quiet => say!("{VERSION}"),
        Command::Version => say!("kind v{VERSION} oxikube linux/{}", architecture()),
        Command::Completion { shell } => super::completion::print(shell, Options::augment_args(clap::Command::new("kind")), "kind")?,
        Command::Build { arguments } => bail!("`build {}` is not supported: oxikube's nodes have no image", arguments.join(" ")),
    }
    Ok(())
}

async fn create(options: CreateOptions, verbosity: i32, log: Log) -> Result<()> {
    let config = options.config.filter(|path| !path.is_empty()).map(|path| read_input(Path::new(&path))).transpose()?;
    let (name, image) = (options.name.name.unwrap_or_default(), options.image.unwrap_or_default());
    let Translation { name, mut spec, .. } = translate(config.as_deref(), &name, &image, options.wait.unwrap_or_default())?;
    spec.retain = options.retain;
    if let Kind::Real(real) = &mut spec.kind {
        options.registry.apply(real);
        for settings in real.settings.iter().filter(|_| verbosity > 0) {
            log(&format!("Settings of {}: {}", settings.node.as_deref().unwrap_or("all nodes"), serde_json::json!(settings.value)));
        }
    }
    if options.dry_run {
        log(&format!("Cluster \"{name}\" would have {} node(s).", spec.nodes));
        return Ok(());
    }
    let destination = Destination::find(options.kubeconfig.flag())?;
    if let Ok(existing) = Cluster::find(&name) {
        existing.check_name_is_free().with_context(|| format!("node(s) already exist for a cluster with the name \"{name}\""))?;
    }
    log(&format!("Creating cluster \"{name}\" ..."));
    let context = disposable::create(&name, spec, &destination, log).await?.context();
    let is_elsewhere = options.kubeconfig.flag().is_some() || destination.shadowed_by.is_some();
    let flag = if is_elsewhere { format!(" --kubeconfig {:?}", destination.path) } else { String::new() };
    log(&format!(
        "Set kubectl context to \"{context}\"\nYou can now use your cluster with:\n\nkubectl cluster-info --context {context}{flag}\n"
    ));
    destination.warning().iter().for_each(|warning| disposable::report(warning));
    Ok(())
}

/// Not those of `oxikube cluster create`, which a script's `delete clusters --all` does not mean.
fn clusters() -> Result<Vec<Cluster>> {
    Ok(Cluster::all()?.into_iter().filter(|cluster| cluster.context() == kind::context(&cluster.name)).collect())
}

/// As Go's `%q` prints a list.
fn quoted(names: &[impl std::fmt::Display]) -> String {
    format!("[{}]", names.iter().map(|name| format!("\"{name}\"")).collect::<Vec<_>>().join(" "))
}

async fn delete(command: Delete, log: Log) -> Result<()> {
    let (names, kubeconfig) = match &command {
        Delete::Cluster { name, kubeconfig } => (vec![name.get()?], kubeconfig),
        Delete::Clusters { all: true, kubeconfig, .. } => (clusters()?.into_iter().map(|cluster| cluster.name).collect(), kubeconfig),
        Delete::Clusters { names, kubeconfig, .. } => (names.clone(), kubeconfig),
    };
    for name in &names {
        log(&format!("Deleting cluster \"{name}\" ..."));
        let Some(cluster) = clusters()?.into_iter().find(|cluster| cluster.name == *name) else {
            anyhow::ensure!(
                Cluster::find(name).is_err(),
                "kind did not create cluster \"{name}\". To delete it: oxikube cluster delete {name}"
            );
            continue;
        };
        let nodes = cluster.node_names()?;
        cluster.remove_context(Destination::find(kubeconfig.flag()).ok().map(|destination| destination.path));
        cluster.delete().await.with_context(|| format!("failed to delete cluster \"{name}\""))?;
        log(&format!("Deleted nodes: {}", quoted(&nodes)));
    }
    if matches!(command, Delete::Clusters { .. }) {
        log(&format!("Deleted clusters: {}", quoted(&names)));
    }
    Ok(())
}

fn get(command: Get, log: Log) -> Result<()> {
    let nodes = |clusters: Vec<Cluster>| anyhow::Ok(clusters.iter().map(Cluster::node_names).collect::<Result<Vec<_>>>()?.concat());
    let (lines, if_empty) = match command {
        Get::Clusters => {
            // A script skips the creation of a listed cluster, and would then only see a refused connection.
            let idle = clusters()?.into_iter().filter_map(|cluster| cluster.check_name_is_free().err());
            idle.filter(|state| !matches!(state, Error::Exists { .. })).for_each(|state| log(&format!("Warning: {state}")));
            (clusters()?.iter().map(|cluster| cluster.name.to_string()).collect(), "No kind clusters found.".to_owned())
        }
        Get::Nodes { all_clusters: true, .. } => (nodes(clusters()?)?, "No kind nodes for any cluster.".to_owned()),
        Get::Nodes { name, .. } => {
            (nodes(name.find().into_iter().collect())?, format!("No kind nodes found for cluster \"{}\".", name.get()?))
        }
        Get::Kubeconfig(Credentials { name, internal }) => (vec![name.find()?.credentials(internal)?.to_yaml()?], String::new()),
    };
    if lines.is_empty() {
        log(&if_empty);
    }
    lines.iter().for_each(|line| say!("{line}"));
    Ok(())
}

fn export(command: Export, log: Log) -> Result<()> {
    match command {
        Export::Kubeconfig { credentials: Credentials { name, internal }, kubeconfig } => {
            let (cluster, destination) = (name.find()?, Destination::find(kubeconfig.flag())?);
            cluster.export_context(&destination, internal)?;
            log(&format!("Set kubectl context to \"{}\"", cluster.context()));
            destination.warning().iter().for_each(|warning| disposable::report(warning));
        }
        Export::Logs { directory, name } => {
            let cluster = name.find()?;
            log(&format!("Exporting logs for cluster \"{}\" to:", cluster.name));
            say!("{}", cluster.export_logs(directory)?.display());
        }
    }
    Ok(())
}

async fn load(command: Load, log: Log) -> Result<()> {
    let (Load::DockerImage(Images { images, name, nodes }) | Load::ImageArchive(Images { images, name, nodes })) = &command;
    let (cluster, nodes): (_, Vec<String>) = (name.find()?, nodes.iter().filter(|node| !node.is_empty()).cloned().collect());
    for image in images {
        match command {
            Load::DockerImage(_) => cluster.load_image(image, &nodes, log).await?,
            Load::ImageArchive(_) => {
                cluster.load_archive(File::open(image).with_context(|| format!("cannot open {image}"))?, &nodes, log).await?
            }
        }
    }
    Ok(())
}
