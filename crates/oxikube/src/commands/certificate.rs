//! `oxikube certificate`.

use std::time::Duration;

use anyhow::Result;
use operations::rotate_ca::{self, KeyChange};

use super::Directories;

#[derive(clap::Subcommand)]
pub enum Command {
    /// Replace the cluster's CAs and service account key, and reissue the certificates of all nodes, while pods keep running. Resumes an unfinished rotation
    RotateCa {
        /// Stop before the old CAs are removed, so that users' certificates can be reissued. Run the command again to finish
        #[arg(long)]
        keep_old_ca: bool,
        /// Do not rotate the service account key, so that all tokens stay valid
        #[arg(long)]
        keep_service_account_key: bool,
        /// Also invalidate the earlier tokens of running pods and of Secrets, which get new ones. Use this if the key has leaked
        #[arg(long, conflicts_with = "keep_service_account_key")]
        revoke_tokens: bool,
        /// Do not wait for this worker. If it misses the rotation, it must join again
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        skip_node: Vec<String>,
        /// How long to wait for a node (30s, 5m)
        #[arg(long, default_value = "5m", value_parser = base::duration::parse)]
        timeout: Duration,
        /// Run the checks and print the steps, without changing anything
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        directories: Directories,
    },
}

pub async fn run(command: Command) -> Result<()> {
    let Command::RotateCa { keep_old_ca, keep_service_account_key, revoke_tokens, skip_node, timeout, dry_run, directories } = command;
    let key_change = match (keep_service_account_key, revoke_tokens) {
        (true, _) => KeyChange::Keep,
        (_, true) => KeyChange::Revoke,
        _ => KeyChange::Rotate,
    };
    rotate_ca::run(&directories.layout(), &rotate_ca::Options { keep_old: keep_old_ca, key_change, skipped: skip_node, timeout, dry_run })
        .await
}
