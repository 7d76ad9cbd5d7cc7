//! `oxikube image load`, `ls` and `rm`.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use api::core::v1::{Node, Pod};
use client::{Api, Client, ResourceExt};
use futures::StreamExt;
use kube::api::ListParams;
use node_runtime::image::share::{Catalog, Entry, Sender};
use node_runtime::image::{self, Source, Store, Summary};
use node_state::{Installation, Layout};
use steps::say;

use super::Directories;

#[derive(clap::Subcommand)]
pub enum Command {
    /// Import an image archive (OCI or `docker save`, optionally gzip or zstd) on all nodes, and pin it against garbage collection
    Load {
        /// The archive; - is the standard input
        file: PathBuf,
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        place: Target,
    },
    /// List this node's images
    #[command(visible_alias = "list")]
    Ls {
        /// Output format
        #[arg(short, long, value_enum, default_value = "table")]
        output: Format,
        #[command(flatten)]
        place: Target,
    },
    /// Remove images; a shared image is removed from all nodes
    #[command(visible_alias = "remove")]
    Rm {
        /// Image names or IDs
        #[arg(required = true)]
        images: Vec<String>,
        /// Remove an image even if a pod uses it
        #[arg(short, long)]
        force: bool,
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        place: Target,
    },
}

#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Format {
    Table,
    Json,
}

#[derive(clap::Args)]
pub struct Target {
    /// Use this disposable cluster instead of the host's node
    #[arg(long, value_name = "NAME", conflicts_with_all = ["data_dir", "run_dir", "config_dir"])]
    cluster: Option<disposable::Name>,
    #[command(flatten)]
    directories: Directories,
}

#[derive(clap::Args)]
pub struct Scope {
    /// Change this node only
    #[arg(long, conflicts_with_all = ["kubeconfig", "cluster"])]
    local: bool,
    /// Admin credentials for reaching the other nodes [default: admin.conf, on a control plane]
    #[arg(long, value_name = "FILE", conflicts_with = "cluster")]
    kubeconfig: Option<PathBuf>,
}

impl Scope {
    /// `None` if the command is limited to this node.
    async fn client(&self, layout: &Layout) -> Result<Option<Client>> {
        let default = Some(layout.admin_credentials()).filter(|path| !self.local && path.exists());
        let Some(path) = self.kubeconfig.clone().or(default) else { return Ok(None) };
        Ok(Some(client::from_kubeconfig(&path, "oxikube", None).await?))
    }
}

pub async fn run(command: Command) -> Result<()> {
    let (Command::Load { place, .. } | Command::Ls { place, .. } | Command::Rm { place, .. }) = &command;
    if let Some(name) = &place.cluster {
        return run_in_cluster(&disposable::Cluster::find(name)?, &command).await;
    }
    let layout = place.directories.layout();
    let (socket, layout) =
        Installation::load(&layout)?.map_or((layout.containerd_socket(), layout), |node| (node.runtime_socket(), node.layout));
    let store = Store::connect(&socket).await.context("cannot use the container runtime; is the cluster up, and are you root?")?;
    match command {
        Command::Load { file, scope, .. } => load(&store, &file, &scope, &layout).await,
        Command::Ls { output, .. } => {
            let images = image::list(&store).await?;
            match output {
                Format::Table => say!("{}", table(&images)),
                Format::Json => say!("{}", serde_json::to_string_pretty(&images)?),
            }
            Ok(())
        }
        Command::Rm { images, force, scope, .. } => {
            let client = scope.client(&layout).await?;
            for reference in images {
                remove(&store, client.as_ref(), &reference, force).await?;
            }
            Ok(())
        }
    }
}

/// Becomes the same command on a control plane, which cannot see the host's files and so gets the archive as standard input.
async fn run_in_cluster(cluster: &disposable::Cluster, command: &Command) -> Result<()> {
    let error = match command {
        Command::Load { file, .. } => {
            let open = || std::fs::File::open(file).with_context(|| format!("cannot open {}", file.display()));
            let input = if file == Path::new("-") { Stdio::inherit() } else { open()?.into() };
            cluster.command(&["image", "load", "-"]).await?.stdin(input).exec()
        }
        Command::Ls { output: Format::Table, .. } => cluster.command(&["image", "ls"]).await?.exec(),
        Command::Ls { output: Format::Json, .. } => cluster.command(&["image", "ls", "--output=json"]).await?.exec(),
        Command::Rm { images, force, .. } => {
            cluster.command(&["image", "rm"]).await?.args(force.then_some("--force")).arg("--").args(images).exec()
        }
    };
    Err(error).context("cannot run nsenter")
}

async fn load(store: &Store, file: &Path, scope: &Scope, layout: &Layout) -> Result<()> {
    let client = scope.client(layout).await?;
    let names = image::load(store, file).await.with_context(|| format!("loading {}", file.display()))?;
    for name in &names {
        say!("Loaded {}", name.escape_debug());
    }
    if names.iter().any(|name| name.ends_with(":latest")) {
        say!("Pods need imagePullPolicy: IfNotPresent to run a loaded image with the tag `latest`.");
    }
    let Some(client) = client else {
        if !scope.local {
            say!("Loaded on this node only. To reach all nodes, run this on a control plane or pass an admin's --kubeconfig.");
        }
        return Ok(());
    };
    let mut entries = Vec::new();
    for name in &names {
        entries.extend(Catalog::new(&client).add(store, name).await.context("the image is loaded on this node, but sharing it failed")?);
    }
    distribute(store, &client, &entries).await
}

/// A node that fails is only a warning, because the control plane keeps trying.
async fn distribute(store: &Store, client: &Client, entries: &[Entry]) -> Result<()> {
    let nodes = Api::<Node>::all(client.clone()).list(&ListParams::default()).await.context("listing nodes")?.items;
    let (nodes, others): (Vec<Node>, Vec<Node>) = nodes.into_iter().partition(|node| entries.iter().any(|entry| entry.applies_to(node)));
    for node in others {
        say!("node {}: skipped, it has another architecture", node.name_any());
    }
    if nodes.len() > 1 {
        say!("Updating {} nodes", nodes.len());
    }
    let sender = &Sender { client: client.clone(), store: store.clone() };
    let updates = futures::stream::iter(&nodes).for_each_concurrent(Sender::PARALLELISM, |node| async move {
        match sender.update(node, entries).await {
            Ok(()) => say!("node {}: up to date", node.name_any()),
            Err(error) => eprintln!("Warning: node {}: {error}. The control plane will retry.", node.name_any()),
        }
    });
    updates.await;
    Ok(())
}

async fn remove(store: &Store, client: Option<&Client>, reference: &str, force: bool) -> Result<()> {
    let images = image::list(store).await?;
    let local = match image::find(&images, reference)[..] {
        [] => None,
        [image] => Some(image),
        _ => bail!("image {reference} has several tags; remove them by name"),
    };
    let name = local.map_or_else(|| image::normalize(reference), |image| image.name.clone());
    ensure!(name != image::PAUSE, "cannot remove {name}: no pod can start without it");
    let cluster = match client {
        Some(client) if Catalog::new(client).contains(&name).await.context("cannot list shared images; try --local")? => Some(client),
        _ => None,
    };
    ensure!(local.is_some() || cluster.is_some(), image::Error::NotFound(name));
    let user = match (cluster, local.and_then(|image| image.id.as_deref())) {
        _ if force => None,
        (Some(client), _) => pod_using(client, &name, local.map_or(&[], |image| &image.digests)).await?,
        (None, Some(id)) => store.runtime.pod_using(id).await?,
        (None, None) => None,
    };
    if let Some(pod) = user {
        bail!("pod {pod} uses image {name}. Delete the pod first, or pass --force");
    }
    if let Some(client) = cluster {
        distribute(store, client, &Catalog::new(client).remove(&name).await?).await?;
    }
    store.remove(&name).await?;
    say!("Removed {}", name.escape_debug());
    if client.is_none() && local.is_some_and(|image| image.source == Source::Shared) {
        say!("The image is shared, so a control plane that has it will send it again. Remove it there to remove it from all nodes.");
    }
    Ok(())
}

/// An unfinished pod anywhere in the cluster that names the image.
async fn pod_using(client: &Client, name: &str, digests: &[String]) -> Result<Option<String>> {
    let mut params = ListParams::default().fields("status.phase!=Succeeded,status.phase!=Failed").limit(500);
    loop {
        let page = Api::<Pod>::all(client.clone()).list(&params).await.context("listing pods")?;
        for pod in &page.items {
            let mut containers = pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
            if containers.any(|container| {
                container.image.as_deref().map(image::normalize).is_some_and(|used| used == name || digests.contains(&used))
            }) {
                return Ok(Some(format!("{}/{}", pod.namespace().unwrap_or_default(), pod.name_any())));
            }
        }
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(None);
        }
    }
}

fn table(images: &[Summary]) -> String {
    let name =
        |image: &Summary| if image.id.as_ref() == Some(&image.name) { "<none>".into() } else { image.name.escape_debug().to_string() };
    let width = images.iter().map(|image| name(image).len()).max().unwrap_or(0);
    let row = |[name, id, size, source, pinned]: [&str; 5]| format!("{name:width$}   {id:12.12}   {size:>10}   {source:8}   {pinned}");
    let mut lines = vec![row(["NAME", "ID", "SIZE", "SOURCE", "PINNED"])];
    for image in images {
        let id = image.id.as_deref().map_or("<unreadable>", |id| id.trim_start_matches("sha256:"));
        let size = image.size.map_or_else(|| "-".to_owned(), |bytes| format!("{:.2} MB", bytes as f64 / 1e6));
        let source = serde_json::json!(image.source);
        lines.push(row([&name(image), id, &size, source.as_str().unwrap_or_default(), if image.pinned { "yes" } else { "no" }]));
    }
    lines.join("\n")
}
