//! `oxikube rollback`.

use anyhow::Result;

use super::Directories;

#[derive(clap::Args)]
pub struct Options {
    /// Run the checks and print the steps, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    directories: Directories,
}

pub async fn run(options: Options) -> Result<()> {
    operations::rollback::run(&options.directories.layout(), options.dry_run).await
}
