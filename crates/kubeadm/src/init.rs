//! `kubeadm init`: makes this machine the control plane of a new cluster, by the phases of upstream.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use tokio::sync::OnceCell;

use crate::certs::command::random_key;
use crate::config::ClusterConfiguration;
use crate::image::Program;
use crate::patches::Patches;
use crate::phases::Thing::{Conf, File, Manifest, Object, Pki};
use crate::phases::trial::Trial;
use crate::phases::{Alone, Phase, Work, control_plane, files, finish, listing, preflight, run, run_named};
use crate::root::Root;
use crate::service;
use crate::settings::Flags;
use crate::text::say;

#[derive(Debug, clap::Args)]
pub struct Options {
    #[command(flatten)]
    flags: Flags,
    /// Print the steps and files without changing anything
    #[arg(long, global = true)]
    dry_run: bool,
    /// Checks whose errors are shown as warnings, such as Swap; 'all' matches every check
    #[arg(long, global = true, value_delimiter = ',')]
    ignore_preflight_errors: Vec<String>,
    /// Directory of patch files, such as kube-apiserver0+merge.yaml
    #[arg(long, global = true)]
    patches: Option<PathBuf>,
    /// Phases to skip
    #[arg(long, value_delimiter = ',')]
    skip_phases: Vec<String>,
    /// Do not print the key of uploaded certificates
    #[arg(long, global = true)]
    skip_certificate_key_print: bool,
    /// Do not print the default bootstrap token
    #[arg(long, global = true)]
    skip_token_print: bool,
    /// Upload the control-plane certificates, encrypted, to the kubeadm-certs Secret
    #[arg(long, global = true)]
    upload_certs: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Run one phase alone, such as 'certs all' or 'kubeconfig admin'
    Phase {
        /// Phase and subphase
        #[arg(required = true)]
        name: Vec<String>,
        #[command(flatten)]
        alone: Alone,
    },
}

/// Upstream's names and order (cmd/kubeadm/app/cmd/init.go).
pub fn phases() -> Vec<Phase> {
    vec![
        Phase::one("preflight", "Run preflight checks", &[], &[], preflight::init),
        Phase::group("certs", "Generate missing certificates", certs()),
        Phase::group("kubeconfig", "Generate the kubeconfig files of the control plane and the admin", kubeconfigs()),
        Phase::group(
            "etcd",
            "Write the manifest of etcd",
            vec![Phase::one("local", "etcd on this host", &[Pki("etcd/server.crt")], &[Manifest("etcd")], files::etcd_manifest)],
        ),
        Phase::group("control-plane", "Write the manifests of the control plane", control_plane()),
        Phase::one(
            "kubelet-start",
            "Write the kubelet's files and start it",
            &[],
            &[File(service::CONFIG), File(service::FLAGS)],
            files::kubelet_start,
        ),
        Phase::one("wait-control-plane", "Wait for the control plane", &[], &[], control_plane::wait),
        Phase::group(
            "upload-config",
            "Upload the configuration to the cluster",
            vec![
                Phase::one(
                    "kubeadm",
                    "The ConfigMap kubeadm-config",
                    &[Conf("admin")],
                    &[Object("ConfigMap kubeadm-config")],
                    finish::upload_configuration,
                ),
                Phase::one(
                    "kubelet",
                    "The ConfigMap kubelet-config",
                    &[Conf("admin")],
                    &[Object("ConfigMap kubelet-config")],
                    finish::upload_kubelet,
                ),
            ],
        ),
        Phase::one(
            "upload-certs",
            "Upload the certificates to the cluster, encrypted",
            &[Conf("admin"), Pki("ca.crt")],
            &[Object("Secret kubeadm-certs")],
            finish::upload_certificates,
        ),
        Phase::one("mark-control-plane", "Mark the node as a control plane", &[Conf("admin")], &[], finish::mark),
        Phase::one(
            "bootstrap-token",
            "Create the bootstrap token for joining nodes",
            &[Conf("admin"), Pki("ca.crt")],
            &[Object("ConfigMap cluster-info")],
            finish::bootstrap_token,
        ),
        Phase::group(
            "kubelet-finalize",
            "Update kubelet settings after TLS bootstrap",
            vec![Phase::one(
                "enable-client-cert-rotation",
                "Enable client certificate rotation",
                &[Conf("kubelet")],
                &[],
                finish::rotate_client,
            )],
        ),
        Phase::group(
            "addon",
            "Install the essential add-ons",
            vec![
                Phase::one("coredns", "Cluster DNS", &[Conf("admin")], &[Object("Deployment coredns")], finish::dns),
                Phase::one(
                    "kube-proxy",
                    "The Service proxy on every node",
                    &[Conf("admin")],
                    &[Object("DaemonSet kube-proxy")],
                    finish::proxy,
                ),
            ],
        ),
        Phase::one("show-join-command", "Print the join command", &[Pki("ca.crt")], &[], finish::show_join),
    ]
}

fn certs() -> Vec<Phase> {
    vec![
        Phase::one("ca", "Cluster CA", &[], &[Pki("ca.crt")], files::ca),
        Phase::one("apiserver", "The API server's", &[Pki("ca.crt")], &[Pki("apiserver.crt")], files::apiserver),
        Phase::one(
            "apiserver-kubelet-client",
            "API server's client certificate for kubelets",
            &[Pki("ca.crt")],
            &[Pki("apiserver-kubelet-client.crt")],
            files::apiserver_kubelet_client,
        ),
        Phase::one("front-proxy-ca", "Front proxy CA", &[], &[Pki("front-proxy-ca.crt")], files::front_proxy_ca),
        Phase::one(
            "front-proxy-client",
            "The front proxy's",
            &[Pki("front-proxy-ca.crt")],
            &[Pki("front-proxy-client.crt")],
            files::front_proxy_client,
        ),
        Phase::one("etcd-ca", "etcd CA", &[], &[Pki("etcd/ca.crt")], files::etcd_ca),
        Phase::one("etcd-server", "etcd's", &[], &[Pki("etcd/server.crt")], files::etcd_server),
        Phase::one("etcd-peer", "etcd peer certificate", &[], &[Pki("etcd/peer.crt")], files::etcd_peer),
        Phase::one(
            "etcd-healthcheck-client",
            "etcd health check client certificate",
            &[],
            &[Pki("etcd/healthcheck-client.crt")],
            files::etcd_healthcheck_client,
        ),
        Phase::one(
            "apiserver-etcd-client",
            "API server's client certificate for etcd",
            &[],
            &[Pki("apiserver-etcd-client.crt")],
            files::apiserver_etcd_client,
        ),
        Phase::one("sa", "The keys that sign the tokens of service accounts", &[], &[Pki("sa.key"), Pki("sa.pub")], files::sa),
    ]
}

fn kubeconfigs() -> Vec<Phase> {
    vec![
        Phase::one("admin", "The admin's", &[Pki("ca.crt")], &[Conf("admin")], files::admin),
        Phase::one(
            "super-admin",
            "Super-admin kubeconfig, which bypasses RBAC",
            &[Pki("ca.crt")],
            &[Conf("super-admin")],
            files::super_admin,
        ),
        Phase::one("kubelet", "The kubelet's", &[Pki("ca.crt")], &[Conf("kubelet")], files::kubelet),
        Phase::one(
            "controller-manager",
            "The controller manager's",
            &[Pki("ca.crt")],
            &[Conf("controller-manager")],
            files::controller_manager,
        ),
        Phase::one("scheduler", "The scheduler's", &[Pki("ca.crt")], &[Conf("scheduler")], files::scheduler),
    ]
}

fn control_plane() -> Vec<Phase> {
    vec![
        Phase::one(
            "apiserver",
            "kube-apiserver",
            &[Pki("apiserver.crt"), Pki("sa.key")],
            &[Manifest("kube-apiserver")],
            files::apiserver_manifest,
        ),
        Phase::one(
            "controller-manager",
            "kube-controller-manager",
            &[Conf("controller-manager")],
            &[Manifest("kube-controller-manager")],
            files::controller_manager_manifest,
        ),
        Phase::one("scheduler", "kube-scheduler", &[Conf("scheduler")], &[Manifest("kube-scheduler")], files::scheduler_manifest),
    ]
}

/// The end of `kubeadm init --help`.
pub fn help() -> String {
    listing(&phases())
}

/// The cluster remembers the add-ons that were left out, so that no upgrade brings them.
fn disable_skipped(cluster: &mut ClusterConfiguration, skipped: &[String]) {
    let is_skipped = |name: &str| skipped.iter().any(|phase| phase == "addon" || phase == name);
    cluster.dns.disabled |= is_skipped("addon/coredns");
    cluster.proxy.disabled |= is_skipped("addon/kube-proxy");
}

pub async fn start(options: Options, program: &'static dyn Program) -> Result<()> {
    let mut settings = options.flags.settings()?;
    ensure!(
        !settings.init.local_api_endpoint.advertise_address.is_empty(),
        "this host has no default route, so its address cannot be determined: set one with --apiserver-advertise-address"
    );
    if options.upload_certs && settings.init.certificate_key.is_empty() {
        settings.init.certificate_key = random_key();
    }
    let trial = if options.dry_run || settings.init.dry_run { Some(Trial::new("init", &settings)?) } else { None };
    let ignored = [&options.ignore_preflight_errors[..], &settings.init.node_registration.ignore_preflight_errors].concat();
    let skipped = if options.skip_phases.is_empty() { settings.init.skip_phases.clone() } else { options.skip_phases };
    disable_skipped(&mut settings.cluster, &skipped);
    let patches = options.patches.as_deref().or(settings.init.patches.as_ref().map(|told| Path::new(&told.directory)));
    let work = Work {
        alone: options.command.as_ref().map(|Command::Phase { alone, .. }| alone.clone()).unwrap_or_default(),
        patches: Patches::read(patches)?,
        root: trial.as_ref().map_or_else(Root::default, Trial::root),
        settings,
        program,
        dry_run: trial.is_some(),
        ignored,
        upload_certificates: options.upload_certs,
        show_token: !options.skip_token_print,
        show_key: !options.skip_certificate_key_print,
        client: OnceCell::new(),
        joining: None,
    };
    let phases = phases();
    if let Some(Command::Phase { name, .. }) = options.command {
        if !skipped.is_empty() {
            bail!("--skip-phases applies only to a full `kubeadm init`, not to a single phase");
        }
        run_named(&phases, &name, &work).await?;
    } else {
        say!("[init] Using Kubernetes version: {}", work.settings.cluster.kubernetes_version);
        run(&phases, &skipped, &work).await?;
    }
    if let Some(trial) = trial {
        trial.show()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn add_ons_that_are_left_out_are_disabled() {
        for (phase, expected) in [("addon/kube-proxy", (false, true)), ("addon", (true, true)), ("preflight", (false, false))] {
            let mut cluster = ClusterConfiguration::example();
            disable_skipped(&mut cluster, &[phase.to_owned()]);
            assert_eq!((cluster.dns.disabled, cluster.proxy.disabled), expected, "{phase}");
        }
    }
}
