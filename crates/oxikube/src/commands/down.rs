//! `oxikube down`.

use std::time::Duration;

use anyhow::Result;
use operations::stop::{self, Intent, Request, UserData};
use steps::stop_pods::StopMode;

use super::Directories;

#[derive(clap::Args)]
pub struct Options {
    /// Also delete the datastore, local volumes, automatic backups, and the credentials and settings that oxikube created
    #[arg(long)]
    delete_data: bool,
    /// How long to wait for preStop hooks and grace periods (30s, 5m) before pods are killed
    #[arg(long, default_value = "5m", value_parser = base::duration::parse)]
    timeout: Duration,
    /// Kill pods immediately, without preStop hooks or grace periods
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
    stop::run(&Request { layout, intent: Intent::Down, user_data, mode, dry_run: options.dry_run }).await
}
