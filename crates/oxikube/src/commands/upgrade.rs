//! `oxikube upgrade`, and the hidden command that a node's daemon runs for it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use api::release::Release;
use operations::upgrade;

use super::Directories;

#[derive(clap::Args)]
#[command(after_help = "Run it on a control plane. Pods keep running. After a failure or an interruption, run it again to resume.")]
pub struct Options {
    /// The new oxikube binary; one for each architecture in the cluster
    #[arg(required_unless_present = "kubernetes_version")]
    binary: Vec<PathBuf>,
    /// Expected SHA-256 checksum of a binary (repeatable)
    #[arg(long, value_name = "HEX")]
    sha256: Vec<String>,
    /// Change the Kubernetes version by one minor version, instead of the binary
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["binary", "sha256"])]
    kubernetes_version: Option<Release>,
    /// Change the version although objects or clients use an API that it does not serve
    #[arg(long, conflicts_with = "binary")]
    force: bool,
    /// Leave out this worker (repeatable)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    skip_node: Vec<String>,
    /// How long a node may take to become healthy (30s, 5m)
    #[arg(long, default_value = "5m", value_parser = base::duration::parse)]
    timeout: Duration,
    /// Run the checks and print the steps, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    directories: Directories,
}

pub async fn run(options: Options) -> Result<()> {
    let layout = options.directories.layout();
    let shared = upgrade::Options { skipped: options.skip_node, timeout: options.timeout, dry_run: options.dry_run };
    match options.kubernetes_version {
        Some(release) => upgrade::version::run(&layout, release, options.force, &shared).await,
        None => upgrade::binary::run(&layout, &options.binary, &options.sha256, &shared).await,
    }
}

#[derive(clap::Args)]
pub struct NodeOptions {
    phase: Phase,
    timeout_seconds: u64,
    #[command(flatten)]
    directories: Directories,
}

#[derive(clap::ValueEnum, Clone, Copy)]
enum Phase {
    Install,
    Watch,
}

pub async fn run_on_node(options: NodeOptions) -> Result<()> {
    let (layout, timeout) = (options.directories.layout(), Duration::from_secs(options.timeout_seconds));
    match options.phase {
        Phase::Install => upgrade::node::install(&layout, timeout),
        Phase::Watch => upgrade::node::watch(&layout, timeout).await,
    }
}
