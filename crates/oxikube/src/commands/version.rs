//! `oxikube version`.

use api::release::Release;
use kubelet::node::info::architecture;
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
    let (default, releases) = (Release::DEFAULT.git_version(), Release::all().map(String::from).collect::<Vec<_>>());
    let settings: Vec<&str> = node_state::config::KEYS.iter().map(|key| key.name).collect();
    match options.output {
        Format::Text => say!(
            "Version:    {version}\nCommit:     {commit}\nKubernetes: {default}\nSupported:  {}\nPlatform:   {platform}",
            releases.join(", ")
        ),
        Format::Json => say!(
            "{:#}",
            json!({
                "version": version, "commit": commit, "kubernetes": default, "kubernetesVersions": releases, "platform": platform,
                "capabilities": capabilities, "settings": settings,
            })
        ),
    }
}
