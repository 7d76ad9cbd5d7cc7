//! `oxikube up` and `oxikube join`.

use std::path::PathBuf;

use anyhow::Result;
use node_state::Installation;
use operations::plan::Step;
use operations::start::{self, Outcome, Request};
use operations::token;
use steps::preflight::Mode;
use steps::{hints, say, shortcut};

use super::Directories;
use super::settings::Settings;

#[derive(clap::Args)]
#[command(after_help = "Settings are saved in the configuration file and apply to every later start. See: oxikube config show")]
pub struct Options<const IS_JOIN: bool> {
    /// Configuration file, remembered for later starts [default: config.yaml and config.yaml.d in --config-dir]
    #[arg(long, value_name = "FILE", value_parser = super::absolute)]
    config: Option<PathBuf>,
    #[command(flatten)]
    directories: Directories,
    /// Run the daemon in this process, for a service manager
    #[arg(long, conflicts_with = "service")]
    foreground: bool,
    /// Run the checks and print the steps, without changing anything
    #[arg(long, conflicts_with = "foreground")]
    dry_run: bool,
    /// Reuse the previous settings, as every start does
    #[arg(long, hide = true)]
    again: bool,
    /// Ignore edits to the configuration file; the daemon restarts itself this way
    #[arg(long, hide = true, requires = "foreground")]
    stored: bool,
    #[command(flatten)]
    settings: Settings<IS_JOIN>,
}

pub async fn run<const IS_JOIN: bool>(options: Options<IS_JOIN>) -> Result<()> {
    let mode = match (options.foreground, options.dry_run) {
        (true, _) => Mode::Foreground,
        (_, true) => Mode::DryRun,
        _ => Mode::Background,
    };
    if mode == Mode::Foreground {
        crate::memory::trim_periodically(&base::Tasks::new());
    }
    let (layout, changes) = (options.directories.layout(), options.settings.0);
    let request = Request { layout, is_join: IS_JOIN, config_file: options.config, ignore_file: options.stored, changes, mode };
    let Outcome { node, steps } = start::run(&request).await?;
    match mode {
        _ if steps.is_empty() => {
            say!("Node {} is already running with this configuration. See: {}", node.name(), hints::command(&node.layout, "status"))
        }
        Mode::DryRun => steps.iter().enumerate().for_each(|(index, step)| say!("{}. {step}", index + 1)),
        Mode::Background => print_summary(&Installation::require(&node.layout)?, &steps).await?,
        Mode::Foreground => {}
    }
    Ok(())
}

pub async fn print_summary(node: &Installation, steps: &[Step]) -> Result<()> {
    let hint = |arguments| hints::command(&node.layout, arguments);
    if node.is_witness() {
        node_state::notes::read(&node.layout).iter().for_each(|note| say!("\nNote: {note}"));
        say!("\nThis host is a witness of the cluster at {}. To remove it: {}", node.endpoint()?, hint("leave"));
        return Ok(());
    }
    hints::after_start(node).iter().for_each(|note| say!("\nNote: {note}"));
    if !node.is_control_plane() {
        say!("\nThis host is node {} of the cluster at {}. To remove it: {}", node.name(), node.endpoint()?, hint("leave"));
        return Ok(());
    }
    steps::epoch::advice(&steps::epoch::last_known(node)).iter().for_each(|advice| say!("\nWarning: {advice}"));
    shortcut::offer(&node.layout);
    say!("\nYour cluster is ready. To use it:\n\n{}", hints::first_use(&node.layout));
    if let Some(ip) = node.config.api_vip {
        say!("In a kubeconfig for another host, set the server to {}\n", steps::etcd_config::url(ip, node.config.apiserver_bind_port));
    }
    if node.config.dashboard {
        say!("Dashboard: {} (sign in with a bearer token)\n", steps::shared_dashboard::url(node)?);
    }
    if node.is_etcd_member() && steps.iter().any(Step::changes_cluster_settings) {
        say!("Cluster-wide settings changed. To apply them, run `oxikube up` on each other control plane, one at a time.\n");
    }
    if !steps.contains(&Step::CreateCluster) {
        say!("To add a worker: {}\nTo add a control plane: {}", hint("token"), hint("token --control-plane"));
        return Ok(());
    }
    let command = format!("{}{}", hints::sudo(), token::join_command(node, token::LIFETIME).await?);
    say!("To add a worker, run this on it as root within {} hours:\n\n  {command}\n", token::LIFETIME.as_secs() / 3600);
    match token::control_plane_flags(node).await {
        Ok(flags) => say!("To add a control plane (high availability needs three), within 2 hours:\n\n  {command} {flags}\n"),
        Err(problem) => say!("Another control plane cannot be added now: {problem:#}\n"),
    }
    Ok(())
}
