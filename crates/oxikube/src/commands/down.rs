//! `oxikube down`.

use std::time::Duration;

use anyhow::Result;
use steps::stop_pods::StopMode;

use super::Directories;

#[derive(clap::Args)]
pub struct Options {
    /// Also delete the datastore, local volumes, certificates, kubeconfigs and config.yaml
    #[arg(long)]
    delete_data: bool,
    /// How long to wait for preStop hooks and grace periods (30s, 5m) before pods are killed
    #[arg(long, default_value = "5m", value_parser = base::duration::parse)]
    timeout: Duration,
    /// Kill pods immediately, without preStop hooks or grace periods
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    directories: Directories,
}

pub async fn run(options: Options) -> Result<()> {
    base::logging::init(0);
    operations::down::run(&options.directories.layout(), options.delete_data, StopMode::new(options.timeout, options.force)).await
}
