//! `oxikube support-bundle`.

use std::path::PathBuf;

use anyhow::Result;
use node_state::Installation;
use operations::support_bundle;
use steps::say;

use super::Directories;

#[derive(clap::Args)]
pub struct Options {
    /// The archive to create [default: oxikube-support-NODE-TIME.tar.gz]
    file: Option<PathBuf>,
    #[command(flatten)]
    directories: Directories,
}

pub async fn run(options: Options) -> Result<()> {
    let node = Installation::require(&options.directories.layout())?;
    let time = base::clock::now().strftime("%Y%m%dT%H%M%SZ");
    let file = options.file.unwrap_or_else(|| format!("oxikube-support-{}-{time}.tar.gz", node.name()).into());
    support_bundle::write(&node, &file).await?;
    say!("Wrote {}. It contains host names, addresses and object names; review it before you share it.", file.display());
    Ok(())
}
