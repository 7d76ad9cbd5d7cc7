//! `oxikube take-over`.

use anyhow::Result;
use operations::take_over;

use super::Directories;

#[derive(clap::Args)]
pub struct Options {
    /// Take over although the original is running. Its control planes stop, and its writes since the backup are not carried over
    #[arg(long)]
    force: bool,
    /// Run the checks and print the steps, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    directories: Directories,
}

pub async fn run(Options { force, dry_run, directories }: Options) -> Result<()> {
    take_over::run(&directories.layout(), &take_over::Options { force, dry_run }).await
}
