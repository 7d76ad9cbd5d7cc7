//! `oxikube version`.

use kubelet::node::info::{KUBELET_VERSION, architecture};
use serde_json::json;
use steps::say;

use super::Format;

#[derive(clap::Args)]
pub struct Options {
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

pub fn run(options: &Options) {
    let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("OXIKUBE_COMMIT"));
    let platform = format!("{}/{}", std::env::consts::OS, architecture());
    let capabilities = operations::capabilities::OWN;
    match options.output {
        Format::Text => say!("Version:    {version}\nCommit:     {commit}\nKubernetes: {KUBELET_VERSION}\nPlatform:   {platform}"),
        Format::Json => say!(
            "{:#}",
            json!({"version": version, "commit": commit, "kubernetes": KUBELET_VERSION, "platform": platform, "capabilities": capabilities})
        ),
    }
}
