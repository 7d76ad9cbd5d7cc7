//! `kubeadm upgrade`: what another version would change (`plan`, `diff`), and moving a control plane (`apply`) and the other machines (`node`) to the version that this program is. Going
//! back is the same with the program of before: both read what the other has written.

mod apply;
mod diff;
mod plan;
mod pods;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use api::release::Release;
use clap::Args;
use tokio::sync::OnceCell;

use crate::config::types::{Endpoint, NodeRegistration, Timeouts, UpgradeConfiguration, UpgradeStep};
use crate::config::validate::Check;
use crate::config::{InitConfiguration, documents};
use crate::image::Program;
use crate::manifests::flag;
use crate::patches::Patches;
use crate::phases::{Alone, Work};
use crate::root::{Root, conf, manifest};
use crate::settings::{Settings, complete_endpoint, complete_node};
use crate::{connection, service, uploaded};

#[derive(Debug, Args)]
pub struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Upgrade your Kubernetes cluster to the specified version
    Apply(apply::Apply),
    /// Show what differences would be applied to existing static pod manifests. See also: kubeadm upgrade apply --dry-run
    Diff(diff::Diff),
    /// Upgrade commands for a node in the cluster
    Node(apply::Node),
    /// Check which versions are available to upgrade to and validate whether your current cluster is upgradeable
    Plan(plan::Plan),
}

pub async fn run(options: Options, program: &'static dyn Program) -> Result<()> {
    match options.command {
        Command::Apply(options) => apply::cluster(options, program).await,
        Command::Diff(options) => diff::run(options, program).await,
        Command::Node(options) => apply::node(options, program).await,
        Command::Plan(options) => plan::run(options).await,
    }
}

/// The ends of `kubeadm upgrade apply --help` and `kubeadm upgrade node --help`.
pub fn help() -> [(&'static str, String); 2] {
    apply::help()
}

/// What a file says of upgrades.
fn configuration(path: Option<&Path>) -> Result<UpgradeConfiguration> {
    let mut told = match path {
        Some(path) => documents::read(path)?.upgrade.with_context(|| format!("no UpgradeConfiguration found in {}", path.display()))?,
        None => UpgradeConfiguration::default(),
    };
    told.fill();
    let mut check = Check::default();
    check.upgrade(&told);
    check.finish()?;
    Ok(told)
}

/// What upgrades have in common.
#[derive(Clone, Debug, Default, Args)]
pub struct Common {
    /// A kubeadm configuration file; - is the standard input
    #[arg(long)]
    config: Option<PathBuf>,
    /// The kubeconfig file to use when talking to the cluster
    #[arg(long)]
    kubeconfig: Option<PathBuf>,
    /// Do not change any state, just output what actions would be performed
    #[arg(long)]
    dry_run: bool,
    /// Perform the upgrade of etcd [default: true]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    etcd_upgrade: Option<bool>,
    /// Perform the renewal of certificates used by component changed during upgrades [default: true]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    certificate_renewal: Option<bool>,
    /// Checks whose errors are shown as warnings, such as Swap; 'all' matches every check
    #[arg(long, value_delimiter = ',')]
    ignore_preflight_errors: Vec<String>,
    /// Directory of patch files, such as kube-apiserver0+merge.yaml
    #[arg(long)]
    patches: Option<PathBuf>,
    /// Phases to skip
    #[arg(long, value_delimiter = ',')]
    skip_phases: Vec<String>,
}

impl Common {
    /// What the file says, and the flags before it.
    fn over(&self, mut told: UpgradeStep) -> UpgradeStep {
        told.dry_run = Some(self.dry_run || told.dry_run == Some(true));
        told.etcd_upgrade = self.etcd_upgrade.or(told.etcd_upgrade);
        told.certificate_renewal = self.certificate_renewal.or(told.certificate_renewal);
        told.ignore_preflight_errors.extend(self.ignore_preflight_errors.iter().cloned());
        if let Some(folder) = &self.patches {
            told.patches = Some(crate::config::types::Patches { directory: folder.display().to_string() });
        }
        if !self.skip_phases.is_empty() {
            told.skip_phases.clone_from(&self.skip_phases);
        }
        told
    }
}

/// `None` keeps the cluster's version, and replaces only the binary.
fn check_version(wanted: &str) -> Result<Option<Release>> {
    crate::config::release(wanted).map_err(|error| anyhow!(
        "the version argument is invalid due to these fatal errors:\n\n\t- {error}. Install kubeadm {wanted} first\n\nPlease fix the misalignments highlighted above and try upgrading again"
    ))
}

fn is_plane(root: &Root) -> bool {
    root.has(manifest("kube-apiserver"))
}

/// What phases need to know of this machine, out of the cluster's configuration and the files of its `init` or `join`.
async fn work(kubeconfig: Option<&Path>, told: &UpgradeStep, timeouts: Timeouts, program: &'static dyn Program) -> Result<Work> {
    let root = Root::default();
    let own = if is_plane(&root) { connection::ADMIN.to_owned() } else { conf("kubelet") };
    let path = kubeconfig.map_or_else(|| root.at(own), Path::to_owned);
    let client = connection::connect(&path).await?;
    let cluster = uploaded::cluster_configuration(&client).await.context("unable to fetch the kubeadm-config ConfigMap")?;
    let kubelet = Some(uploaded::kubelet_configuration(&client).await?);
    let init = InitConfiguration { timeouts, ..of_machine(&root)? };
    // Kubelets may not read it, and only control planes write it.
    let proxy = if is_plane(&root) { uploaded::proxy_configuration(&client).await? } else { None };
    let settings = Settings { init, cluster, kubelet, proxy };
    Ok(Work {
        alone: Alone::default(),
        settings,
        root,
        program,
        patches: Patches::read(told.patches.as_ref().map(|patches| Path::new(&patches.directory)))?,
        dry_run: told.dry_run == Some(true),
        ignored: told.ignore_preflight_errors.clone(),
        upload_certificates: false,
        show_token: false,
        show_key: false,
        client: OnceCell::from(client),
        joining: None,
    })
}

fn of_machine(root: &Root) -> Result<InitConfiguration> {
    let text = root.read(manifest("kube-apiserver"))?.unwrap_or_default();
    let apiserver: serde_json::Value = yaml::value(&text).unwrap_or_default();
    let told = |name: &str| flag(&apiserver, name).unwrap_or_default().to_owned();
    let local_api_endpoint =
        Endpoint { advertise_address: told("advertise-address"), bind_port: told("secure-port").parse().unwrap_or(6443) };
    let node_registration = NodeRegistration {
        name: service::flag(root, "hostname-override")?.unwrap_or_default(),
        cri_socket: service::flag(root, "container-runtime-endpoint")?.unwrap_or_default(),
        ..NodeRegistration::default()
    };
    let mut init = InitConfiguration { local_api_endpoint, node_registration, ..InitConfiguration::default() };
    complete_node(&mut init.node_registration);
    complete_endpoint(&mut init.local_api_endpoint);
    init.fill();
    Ok(init)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_to_a_served_version() {
        for good in ["", "v1.36.0", "1.37.2", "stable-1"] {
            assert!(check_version(good).is_ok(), "{good}");
        }
        assert!(check_version("v1.99.1").unwrap_err().to_string().contains("Install kubeadm v1.99.1 first"));
    }
}
