//! `oxikube leave`.

use std::time::Duration;

use anyhow::Result;
use operations::stop::{self, Intent, Request, UserData};
use steps::stop_pods::StopMode;

use super::Directories;

#[derive(clap::Args)]
pub struct Options {
    /// Also delete local volumes and automatic backups
    #[arg(long)]
    delete_data: bool,
    /// How long to wait for the node to drain (30s, 5m), and then again for its remaining pods to stop
    #[arg(long, default_value = "1m", value_parser = base::duration::parse)]
    timeout: Duration,
    /// Skip the drain and kill pods immediately, without preStop hooks or grace periods
    #[arg(long)]
    force: bool,
    /// Print the steps and the files that would be deleted, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    directories: Directories,
}

pub async fn run(options: Options) -> Result<()> {
    base::logging::init(0);
    let user_data = if options.delete_data { UserData::Delete } else { UserData::Keep };
    let (layout, mode) = (options.directories.layout(), StopMode::new(options.timeout, options.force));
    stop::run(&Request { layout, intent: Intent::Leave, user_data, mode, dry_run: options.dry_run }).await
}
