//! `oxikube migrate`: turns a kubeadm cluster's etcd snapshot and `/etc/kubernetes` into a cluster of `oxikube up`.

mod findings;
mod flags;
mod survey;

use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use backup::Files;
use etcd::snapshot::SnapshotFile;
use node_state::config::{Changes, Sources, Values};
use node_state::identity::{self, Datastore, Identity, Role};
use node_state::{Installation, Layout, layout};
use steps::preflight::{self, Mode};
use steps::{components, say};

use self::findings::Findings;
use self::flags::Flags;
use self::survey::Survey;
use crate::install::{self, Cluster, Staging, Target};

/// Without these, a start would create new ones and lock out every node, user and pod.
const REQUIRED: [&str; 5] = ["ca.crt", "ca.key", "sa.key", "front-proxy-ca.crt", "front-proxy-ca.key"];

/// `from`: kubeadm's configuration directory, or a copy of it. Returns the started node, or `None` after a dry run.
pub async fn run(snapshot: &Path, from: &Path, target: &Target) -> Result<Option<Installation>> {
    preflight::as_root("migrate")?;
    let snapshot = SnapshotFile::open(snapshot)
        .with_context(|| format!("{} is not an intact file from `etcdctl snapshot save`", snapshot.display()))?;
    let (node, survey, mut findings) = examine(&snapshot, from, target)?;
    let running = Installation::load(&target.layout).ok().flatten();
    for problem in preflight::check(&node, running.as_ref(), Mode::DryRun).await.iter().map(|problem| format!("{problem:#}")) {
        match target.dry_run {
            _ if findings.errors.contains(&problem) => {}
            // Expected while the kubeadm cluster still runs here.
            true => findings.warnings.push(format!("to fix before migrating on this host: {problem}")),
            false => findings.errors.push(problem),
        }
    }
    say!(
        "The snapshot has {} readable objects, among them {} node(s). Settings:\n\n{}",
        survey.objects,
        survey.nodes.len(),
        node.sources.text
    );
    findings.warnings.iter().for_each(|warning| say!("Warning: {warning}"));
    let errors: Vec<_> = findings.errors.into_iter().map(|error| anyhow!(error)).collect();
    preflight::report("the cluster cannot be migrated; nothing was changed", &errors)?;
    if target.dry_run {
        say!("Dry run: the cluster can be migrated. Nothing was changed.");
        return Ok(None);
    }
    let mut files = Files::default();
    node.config.referenced_files().into_iter().chain([node.layout.pki()]).try_for_each(|path| files.add(&path))?;
    let cluster = Cluster {
        snapshot,
        files,
        config_dir: from.into(),
        sources: node.sources,
        is_from_backup: false,
        node_name: node.identity.node_name,
        id: survey.cluster_id,
    };
    // The command line's changes are already in the settings.
    let target = Target { layout: target.layout.clone(), changes: Changes::default(), ..*target };
    Staging::create(&target)?.install(cluster, &target).await
}

/// The node has `from` as its configuration directory, so that every check reads the original files.
fn examine(snapshot: &SnapshotFile, from: &Path, target: &Target) -> Result<(Installation, Survey, Findings)> {
    for path in REQUIRED.map(|name| from.join("pki").join(name)) {
        ensure!(path.exists(), "{} is missing. --from must name a copy of /etc/kubernetes from a kubeadm control plane", path.display());
    }
    let mut findings = Findings::default();
    let flags = match Flags::from_manifests(&from.join("manifests"), &mut findings)? {
        Some(flags) => flags,
        None => {
            findings
                .warnings
                .push("no static pod manifests were found, so flags that were added to them by hand are not carried over".into());
            let survey = Survey::of(snapshot, &node(Values::default(), from, target)?)?;
            Flags::from_cluster_configuration(
                &survey.configuration.context("found neither manifests/kube-apiserver.yaml nor a readable kubeadm-config")?,
            )
        }
    };
    let mut values = flags.settings(&mut findings);
    let hint = "kubeadm's flags cannot be carried over (to drop one: --unset kube-apiserver-arg=NAME)";
    let survey = Survey::of(snapshot, &node(values.clone(), from, target)?).context(hint)?;
    values.merge(&survey.settings());
    let node = node(values, from, target)?;
    findings.add(&survey, &node, &flags);
    let checks = [node.addresses().and_then(|addresses| preflight::settings(&node, &addresses)), check_keys(&node, &survey)];
    findings.errors.extend(checks.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")));
    Ok((node, survey, findings))
}

fn node(set: Values, from: &Path, target: &Target) -> Result<Installation> {
    let (mut sources, release) = (Sources::default(), target.changes.set.release().or(set.release()).unwrap_or_default());
    sources.change(&Changes { set, ..Changes::default() })?;
    install::relocate(&mut sources, layout::CONFIG.as_ref(), from)?;
    sources.change(&target.changes)?;
    sources.record_release(release);
    let config = sources.config()?;
    let identity = Identity::new(Role::ControlPlane, Datastore::Standalone, config.node_name.clone().unwrap_or_else(identity::hostname));
    Ok(Installation { layout: Layout { config: from.into(), ..target.layout.clone() }, identity, sources, config })
}

fn check_keys(node: &Installation, survey: &Survey) -> Result<()> {
    let read = |name: &str| pki::files::read_required(&node.layout.pki().join(name));
    let ca = pki::Authority::load(&read("ca.crt")?, &read("ca.key")?).context("pki/ca.crt")?;
    if let Some(published) = &survey.root_ca {
        let is_known = pki::certificate::bundle_from_pem(published)?.contains(&ca.certificate.der);
        ensure!(is_known, "pki/ca.crt is not the CA in the snapshot's kube-root-ca.crt: they belong to different clusters");
    }
    components::load_apiserver_files(node)
}
