//! `oxikube leave`.

use std::time::Duration;

use anyhow::Result;
use steps::stop_pods::StopMode;

use super::Directories;

#[derive(clap::Args)]
pub struct Options {
    /// How long to wait for the node to drain (30s, 5m), and then again for its remaining pods to stop
    #[arg(long, default_value = "1m", value_parser = base::duration::parse)]
    timeout: Duration,
    /// Skip the drain and kill pods immediately, without preStop hooks or grace periods
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    directories: Directories,
}

pub async fn run(options: Options) -> Result<()> {
    base::logging::init(0);
    operations::leave::run(&options.directories.layout(), StopMode::new(options.timeout, options.force)).await
}
