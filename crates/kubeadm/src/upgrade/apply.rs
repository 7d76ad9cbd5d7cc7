//! `kubeadm upgrade apply` on the first control plane and `kubeadm upgrade node` on all other machines, by upstream's phases (cmd/kubeadm/app/cmd/upgrade).

use std::io::{BufRead, Write};

use anyhow::{Context, Result, bail};
use api::apps::v1::{DaemonSet, Deployment};
use api::core::v1::Pod;
use client::{Api, ResourceExt};
use futures::future::{BoxFuture, FutureExt};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use serde_json::json;

use super::{Common, check_version, configuration, is_plane, plan, pods, work};
use crate::certs::renew;
use crate::config::types::UpgradeStep;
use crate::config::{to_yaml, yaml};
use crate::image::Program;
use crate::phases::{Phase, Shared, Thing, Work, finish, listing, preflight, run, run_named};
use crate::text::{print, say};
use crate::{components, machine, patches, service, uploaded};

#[derive(Debug, clap::Args)]
pub struct Apply {
    /// The version to upgrade to, by default the cluster's; or `phase` and a phase, to run that alone
    words: Vec<String>,
    #[command(flatten)]
    common: Common,
    /// Ignored: this binary has no pre-release versions
    #[arg(long, hide = true)]
    allow_experimental_upgrades: bool,
    #[arg(long, hide = true)]
    allow_release_candidate_upgrades: bool,
    /// Print the configuration that is used
    #[arg(long)]
    print_config: bool,
    /// Perform the upgrade and do not prompt for confirmation (non-interactive mode)
    #[arg(short, long)]
    yes: bool,
    /// Force upgrading although some requirements might not be met. This also implies non-interactive mode
    #[arg(short, long)]
    force: bool,
}

#[derive(Debug, clap::Args)]
pub struct Node {
    /// `phase` and a phase, to run that alone
    words: Vec<String>,
    #[command(flatten)]
    common: Common,
}

/// What the phases share.
struct Upgrade {
    work: Work,
    told: UpgradeStep,
}

impl Shared for Upgrade {
    fn missing(&self, need: Thing) -> Option<String> {
        self.work.missing(need)
    }
}

/// Upstream's names and order (cmd/kubeadm/app/cmd/upgrade/apply.go).
fn of_cluster() -> Vec<Phase<Upgrade>> {
    vec![
        Phase::one("preflight", "Run preflight and version skew checks", &[], &[], check_cluster),
        Phase::one("control-plane", "Upgrade this host's control plane", &[], &[], control_plane),
        Phase::group(
            "upload-config",
            "Upload the configuration to the cluster",
            vec![
                Phase::one("kubeadm", "The ConfigMap kubeadm-config", &[], &[], |upgrade| finish::upload_configuration(&upgrade.work)),
                Phase::one("kubelet", "The ConfigMap kubelet-config", &[], &[], |upgrade| finish::upload_kubelet(&upgrade.work)),
            ],
        ),
        Phase::one("kubelet-config", "Write this host's kubelet configuration and start the kubelet again", &[], &[], kubelet),
        Phase::one("bootstrap-token", "Update the bootstrap token configuration", &[], &[], |upgrade| {
            finish::bootstrap_token(&upgrade.work)
        }),
        addons(),
        post_upgrade(),
    ]
}

/// cmd/kubeadm/app/cmd/upgrade/node.go
fn of_node() -> Vec<Phase<Upgrade>> {
    vec![
        Phase::one("preflight", "Run preflight checks", &[], &[], check),
        Phase::one("control-plane", "Upgrade this host's control plane, if it has one", &[], &[], control_plane),
        Phase::one("kubelet-config", "Write this host's kubelet configuration and start the kubelet again", &[], &[], kubelet),
        addons(),
        post_upgrade(),
    ]
}

fn addons() -> Phase<Upgrade> {
    Phase::group(
        "addon",
        "Upgrade the essential add-ons",
        vec![
            Phase::one("coredns", "Cluster DNS", &[], &[], dns),
            Phase::one("kube-proxy", "The Service proxy on every node", &[], &[], proxy),
        ],
    )
}

fn post_upgrade() -> Phase<Upgrade> {
    // Upstream puts right here what one version left wrong for the next.
    Phase::one("post-upgrade", "Post-upgrade tasks (none in this version)", &[], &[], |_| std::future::ready(Ok(())).boxed())
}

pub fn help() -> [(&'static str, String); 2] {
    [("apply", listing(&of_cluster())), ("node", listing(&of_node()))]
}

pub async fn cluster(options: Apply, program: &'static dyn Program) -> Result<()> {
    let file = configuration(options.common.config.as_deref())?;
    let mut told = options.common.over(file.apply);
    told.force_upgrade = Some(options.force || told.force_upgrade == Some(true));
    let (version, phase) = match options.words.split_first() {
        Some((word, phase)) if word == "phase" => (told.kubernetes_version.clone(), Some(phase)),
        Some((version, [])) => (version.clone(), None),
        Some((_, more)) => bail!("expected one version, got {}: {}", options.words.len(), more.join(" ")),
        None => (told.kubernetes_version.clone(), None),
    };
    let wanted = check_version(&version)?;
    if options.allow_experimental_upgrades || options.allow_release_candidate_upgrades {
        eprintln!("[upgrade] This kubeadm knows only the versions that it serves: --allow-... changes nothing");
    }
    say!("[upgrade] Reading configuration from the \"kubeadm-config\" ConfigMap in namespace \"kube-system\"...");
    let mut work = work(options.common.kubeconfig.as_deref(), &told, file.timeouts, program).await?;
    let version = wanted.unwrap_or(work.settings.cluster.release()).git_version();
    work.settings.cluster.kubernetes_version = version.into();
    if !is_plane(&work.root) {
        bail!("this host has no control plane: run `kubeadm upgrade apply` on one that has, and `kubeadm upgrade node` here");
    }
    if options.print_config || told.print_config == Some(true) {
        print(&to_yaml(&work.settings.cluster)?);
    }
    let upgrade = Upgrade { work, told };
    if let Some(phase) = phase {
        return run_named(&of_cluster(), phase, &upgrade).await;
    }
    say!("[upgrade/version] You have chosen to upgrade the cluster version to {version:?}");
    if !(options.yes || upgrade.told.force_upgrade == Some(true) || upgrade.work.dry_run) {
        confirm()?;
    }
    run(&of_cluster(), &upgrade.told.skip_phases, &upgrade).await?;
    if !upgrade.work.dry_run {
        say!("\n[upgrade] SUCCESS! A control plane node of your cluster was upgraded to {version:?}.\n");
        say!("[upgrade] Now please proceed with upgrading the rest of the nodes by following the right order.");
        say!(
            "[upgrade] To roll back within a Kubernetes version, install the previous binary and run its `kubeadm upgrade apply`: nothing that was written meanwhile is lost."
        );
    }
    Ok(())
}

pub async fn node(options: Node, program: &'static dyn Program) -> Result<()> {
    let file = configuration(options.common.config.as_deref())?;
    let told = options.common.over(file.node);
    say!("[upgrade] Reading configuration from the \"kubeadm-config\" ConfigMap in namespace \"kube-system\"...");
    let work = work(options.common.kubeconfig.as_deref(), &told, file.timeouts, program).await?;
    let upgrade = Upgrade { work, told };
    match options.words.split_first() {
        None => run(&of_node(), &upgrade.told.skip_phases, &upgrade).await,
        Some((word, phase)) if word == "phase" => run_named(&of_node(), phase, &upgrade).await,
        Some((word, _)) => bail!("unknown command {word:?} for \"kubeadm upgrade node\""),
    }
}

fn confirm() -> Result<()> {
    print("[upgrade] Are you sure you want to proceed? [y/N]: ");
    std::io::stdout().flush().context("asking")?;
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer).context("reading the answer")?;
    if !matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        bail!("won't proceed; the user didn't answer (Y|y) in order to continue");
    }
    Ok(())
}

fn check(upgrade: &Upgrade) -> BoxFuture<'_, Result<()>> {
    preflight::of_upgrade(&upgrade.work).boxed()
}

fn check_cluster(upgrade: &Upgrade) -> BoxFuture<'_, Result<()>> {
    async {
        preflight::of_upgrade(&upgrade.work).await?;
        let version = upgrade.work.settings.cluster.release().git_version();
        let obstacles = plan::in_the_way(upgrade.work.client().await?, version).await?;
        if obstacles.is_empty() {
            return Ok(());
        }
        let lines = obstacles.iter().map(|line| format!("\n\t- {line}")).collect::<String>();
        if upgrade.told.force_upgrade == Some(true) {
            say!("[upgrade/version] Found potential version compatibility errors, but skipping since the --force flag is set:{lines}");
            return Ok(());
        }
        bail!("the versions of this cluster are incompatible with {version}:{lines}\nFix this first, or continue anyway with --force")
    }
    .boxed()
}

/// Makes the image of this program; returns which program it holds.
async fn give_images(work: &Work) -> Result<String> {
    let socket = machine::socket_path(&work.settings.init.node_registration.cri_socket);
    let given = work.program.give_images(socket).await.context("building the control-plane image")?;
    service::remember_images(&work.root, &given)?;
    work.program.image_id(socket).await
}

/// Pods of add-ons keep the program that they began with: with this in their template each is replaced in its turn.
async fn mark_program(work: &Work) -> Result<Patch<serde_json::Value>> {
    let program = work.program.image_id(machine::socket_path(&work.settings.init.node_registration.cri_socket)).await?;
    Ok(Patch::Strategic(json!({ "spec": { "template": { "metadata": { "annotations": { "oxikube.io/program": program } } } } })))
}

/// An add-on that was removed stays away: something else does its work.
async fn is_installed(work: &Work, name: &str) -> Result<bool> {
    let is_there = uploaded::addon(work.client().await?, name).await?.is_some();
    if !is_there {
        say!("[upgrade/addon] Skipping {name}: the cluster has no ConfigMap kube-system/{name}");
    }
    Ok(is_there)
}

/// Of the cluster, so that a control plane does it.
fn dns(upgrade: &Upgrade) -> BoxFuture<'_, Result<()>> {
    async {
        let work = &upgrade.work;
        if !is_plane(&work.root) || work.settings.cluster.dns.disabled || !is_installed(work, "coredns").await? {
            return Ok(());
        }
        finish::dns(work).await?;
        if !work.dry_run {
            let deployments = Api::<Deployment>::namespaced(work.client().await?.clone(), "kube-system");
            deployments.patch("coredns", &PatchParams::default(), &mark_program(work).await?).await?;
        }
        Ok(())
    }
    .boxed()
}

fn proxy(upgrade: &Upgrade) -> BoxFuture<'_, Result<()>> {
    async {
        let work = &upgrade.work;
        if work.settings.cluster.proxy.disabled {
            return Ok(());
        }
        if !is_plane(&work.root) {
            // Its image has the new program since a moment.
            return restart_proxy(work).await;
        }
        if !is_installed(work, "kube-proxy").await? {
            return Ok(());
        }
        finish::proxy(work).await?;
        if !work.dry_run {
            let sets = Api::<DaemonSet>::namespaced(work.client().await?.clone(), "kube-system");
            sets.patch("kube-proxy", &PatchParams::default(), &mark_program(work).await?).await?;
        }
        Ok(())
    }
    .boxed()
}

async fn restart_proxy(work: &Work) -> Result<()> {
    if work.dry_run {
        say!("[dryrun] Would start this node's kube-proxy again");
        return Ok(());
    }
    let pods = Api::<Pod>::namespaced(work.client().await?.clone(), "kube-system");
    let own = ListParams::default().labels("k8s-app=kube-proxy").fields(&format!("spec.nodeName={}", work.settings.node_name()));
    for pod in pods.list(&own).await.context("listing this node's kube-proxy")?.iter() {
        pods.delete(&pod.name_any(), &DeleteParams::default()).await?;
    }
    Ok(())
}

fn control_plane(upgrade: &Upgrade) -> BoxFuture<'_, Result<()>> {
    async {
        let Upgrade { work, told } = upgrade;
        if work.dry_run {
            say!("[dryrun] Would build the control-plane image and upgrade this node's static pods, if any");
            return Ok(());
        }
        if is_plane(&work.root) {
            return exchange(work, told.certificate_renewal != Some(false), told.etcd_upgrade != Some(false)).await;
        }
        say!("[upgrade/control-plane] Skipping phase. Not a control plane node.");
        give_images(work).await.map(drop)
    }
    .boxed()
}

async fn exchange(work: &Work, with_certificates: bool, with_etcd: bool) -> Result<()> {
    let version = work.settings.cluster.release().git_version();
    say!("[upgrade/control-plane] Upgrading your static Pod-hosted control plane to version {version:?} (timeout: 5m0s)...");
    let program = give_images(work).await?;
    if with_certificates {
        for renewable in renew::all(&work.settings) {
            if let Some(current) = renewable.certificate(&work.root, &work.settings)? {
                let is_done = renewable.renew(&work.root, &work.settings, &current)?;
                say!("[upgrade/staticpods] {} {}", if is_done { "Renewing" } else { "External CA detected; not renewing" }, renewable.name);
            }
        }
    }
    pods::upgrade(work, &program, with_etcd).await?;
    say!("[upgrade/control-plane] The control plane instance for this node was successfully upgraded!");
    Ok(())
}

fn kubelet(upgrade: &Upgrade) -> BoxFuture<'_, Result<()>> {
    async {
        let work = &upgrade.work;
        let config = components::kubelet(work.settings.kubelet.as_ref(), &work.settings.cluster)?;
        let config = work.patches.apply(patches::KUBELET, config)?;
        if work.dry_run {
            say!("[dryrun] Would write file {:?} and start the kubelet again", service::CONFIG);
            return Ok(());
        }
        say!("[upgrade/kubelet-config] Writing kubelet configuration to file {:?}", service::CONFIG);
        work.root.write(service::CONFIG, &yaml(&config)?, 0o644)?;
        service::write_version(&work.root, &work.settings.cluster)?;
        // Ours is this program; one that a package brought takes the new file up, too.
        service::start(&work.root).await?;
        say!("[upgrade/kubelet-config] The kubelet configuration for this node was successfully upgraded!");
        Ok(())
    }
    .boxed()
}
