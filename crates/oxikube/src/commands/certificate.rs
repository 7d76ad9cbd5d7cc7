//! `oxikube certificate`.

use std::time::Duration;

use anyhow::Result;
use operations::rotate_ca;

use super::Directories;

#[derive(clap::Subcommand)]
pub enum Command {
    /// Replace the cluster's CAs and reissue the certificates of all nodes, while pods keep running. Resumes an unfinished rotation
    RotateCa {
        /// Stop before the old CAs are removed, so that users' certificates can be reissued. Run the command again to finish
        #[arg(long)]
        keep_old_ca: bool,
        /// Do not wait for this worker. If it misses the rotation, it must join again
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        skip_node: Vec<String>,
        /// How long to wait for a node (30s, 5m)
        #[arg(long, default_value = "5m", value_parser = base::duration::parse)]
        timeout: Duration,
        #[command(flatten)]
        directories: Directories,
    },
}

pub async fn run(command: Command) -> Result<()> {
    let Command::RotateCa { keep_old_ca, skip_node, timeout, directories } = command;
    rotate_ca::run(&directories.layout(), &rotate_ca::Options { keep_old: keep_old_ca, skipped: skip_node, timeout }).await
}
