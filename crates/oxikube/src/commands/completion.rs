//! `oxikube completion`.

use anyhow::Result;
use clap_complete::Shell;
use steps::say;

/// These parse their own arguments, so clap does not know them.
const TOOLS: [&str; 4] = ["kubectl", "kubeadm", "etcdctl", "etcdutl"];

#[derive(clap::Args)]
#[command(after_help = "To enable it in the current bash session: source <(oxikube completion bash)")]
pub struct Options {
    /// Shell to generate the script for
    shell: Shell,
}

pub fn run(options: &Options, cli: clap::Command) -> Result<()> {
    print(options.shell, cli.subcommands(TOOLS.map(clap::Command::new)), "oxikube")
}

pub fn print(shell: Shell, mut cli: clap::Command, name: &str) -> Result<()> {
    // Buffered, because the generator panics on a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut cli, name, &mut script);
    say!("{}", String::from_utf8(script)?.trim_end());
    Ok(())
}
