//! `oxikube man`.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use anyhow::{Context, Result};

#[derive(clap::Args)]
pub struct Options {
    /// Directory to write to, such as ~/.local/share/man/man1
    directory: PathBuf,
}

pub fn run(Options { directory }: &Options, cli: clap::Command) -> Result<()> {
    // Pages are named after the display name, which imitates the output of `kind --version`.
    let cli = cli.mut_subcommand("kind", |kind| kind.display_name("oxikube-kind"));
    let created = DirBuilder::new().recursive(true).mode(0o755).create(directory);
    created.and_then(|()| clap_mangen::generate_to(cli, directory)).with_context(|| format!("writing to {}", directory.display()))
}
