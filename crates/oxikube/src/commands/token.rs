//! `oxikube token`.

use std::time::Duration;

use anyhow::Result;
use node_state::Installation;
use operations::token;
use steps::say;

use super::Directories;

#[derive(clap::Args)]
pub struct Options {
    /// How long the token is valid (30m, 24h); 0 never expires
    #[arg(long, default_value = "24h", value_parser = base::duration::parse)]
    ttl: Duration,
    /// Print the command for a control plane. It is valid for two hours, or until the next one is printed
    #[arg(long)]
    control_plane: bool,
    /// Print the command for a witness: a voting etcd member that runs no pods. It is valid for as long
    #[arg(long, conflicts_with = "control_plane")]
    witness: bool,
    #[command(flatten)]
    directories: Directories,
}

pub async fn run(options: Options) -> Result<()> {
    let node = Installation::require(&options.directories.layout())?;
    let mut command = token::join_command(&node, options.ttl).await?;
    if options.control_plane {
        command = format!("{command} {}", token::control_plane_flags(&node).await?);
    } else if options.witness {
        command = format!("{command} {}", token::witness_flags(&node).await?);
    }
    say!("{command}");
    Ok(())
}
