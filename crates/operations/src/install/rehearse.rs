//! Checks that the restored node can start on this host and read its data, using a copy of its files in the staging directory.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use apiserver::{Inspector, Stored};
use backup::Files;
use etcd::snapshot::SnapshotFile;
use node_state::installation::encryption::provider_config;
use node_state::{Installation, Layout};
use steps::{components, preflight};
use store::Kv;

use super::{Staging, adapt};

/// Returns every problem.
pub async fn run(staging: &Staging, node: &Installation, files: &Files, snapshot: &SnapshotFile) -> Result<Vec<anyhow::Error>> {
    let root = staging.directory.datastore.path.join("files");
    let staged = stage(node, files, &root)?;
    // A daemon whose settings are unreadable is assumed to hold the ports that the restored node needs.
    let running = staging.is_running().then(|| staging.existing.as_ref().unwrap_or(node));
    let mut problems = preflight::before_restore(&staged, &node.layout, running).await;
    let results = [key_pairs(&staged.layout), contents(&staged, snapshot).await, external_datastores(node, staging.existing.as_ref())];
    problems.extend(results.into_iter().filter_map(Result::err));
    let with_final_paths = |problem| anyhow::Error::msg(format!("{problem:#}").replace(&*root.to_string_lossy(), ""));
    Ok(problems.into_iter().map(with_final_paths).collect())
}

fn stage(node: &Installation, files: &Files, root: &Path) -> Result<Installation> {
    let below = |path: &Path| root.join(path.strip_prefix("/").unwrap_or(path));
    let is_contained = |path: &Path| path.iter().all(|part| part != "..");
    let config = if is_contained(&node.layout.config) { below(&node.layout.config) } else { root.join("config") };
    let copy = |path: &Path| {
        Some(path.strip_prefix(&node.layout.config).map_or_else(|_| below(path), |rest| config.join(rest)))
            .filter(|copy| copy.strip_prefix(root).is_ok_and(is_contained))
    };
    for (path, file) in &files.0 {
        copy(path).map(|copy| pki::files::write(&copy, &file.content, 0o600)).transpose()?;
    }
    let mut sources = node.sources.clone();
    adapt::map_paths(&mut sources, &|path| copy(path).filter(|_| files.0.contains_key(path)))?;
    Ok(Installation { layout: Layout { data: root.join("data"), config, run: node.layout.run.clone() }, ..node.with_sources(sources)? })
}

/// A start would replace missing ones, and so lock out every node and pod. An external CA has no key here.
fn key_pairs(layout: &Layout) -> Result<()> {
    let read = |name: &str| pki::files::read_required(&layout.pki().join(name));
    pki::PrivateKey::from_pem(&read("sa.key")?).context("the restored sa.key")?;
    let certificate = read("ca.crt")?;
    if layout.pki().join("ca.key").exists() {
        pki::Authority::load(&certificate, &read("ca.key")?).context("the restored ca.crt and ca.key")?;
    }
    Ok(())
}

/// The snapshot must be this cluster's, and its keys must decrypt it.
async fn contents(node: &Installation, snapshot: &SnapshotFile) -> Result<()> {
    let tasks = base::Tasks::new();
    let inspector = inspector(node, snapshot, &tasks).await;
    tasks.stop();
    let (inspector, mut id, mut undecryptable) = (inspector?, None, None);
    snapshot.for_each(&mut |key, value| {
        let has_id = key.ends_with(b"/namespaces/kube-system");
        match (has_id || value.starts_with(b"k8s:enc:")).then(|| inspector.inspect(key, value)) {
            Some(Stored::Object { resource, json }) if has_id && resource == "namespaces" => {
                id = serde_json::from_slice::<serde_json::Value>(&json).unwrap_or_default()["metadata"]["uid"].as_str().map(str::to_owned);
            }
            Some(Stored::Undecodable(cause)) => undecryptable.get_or_insert_with(|| (0, format!("{}: {cause}", key.escape_ascii()))).0 += 1,
            _ => {}
        }
    })?;
    if let Some((count, first)) = undecryptable {
        bail!("the restored encryption configuration cannot decrypt {count} object(s), such as {first}");
    }
    match (id, &node.identity.cluster_id) {
        (Some(found), Some(own)) if found != *own => bail!("the snapshot is of cluster {found}, but the certificates are of cluster {own}"),
        (None, Some(_)) if provider_config(&node.config).is_none() => {
            bail!("the snapshot has no Kubernetes cluster")
        }
        _ => Ok(()),
    }
}

async fn inspector(node: &Installation, snapshot: &SnapshotFile, tasks: &base::Tasks) -> Result<Inspector> {
    let (kv, mut records) = (Arc::new(store::Engine::in_memory(store::EngineOptions::default(), tasks)), Vec::new());
    snapshot.for_each(&mut |key, value| {
        if key.ends_with(b"/oxikube/encryption-keys") {
            records.push(store::PutRequest::new(key.to_vec(), value.to_vec()));
        }
    })?;
    for record in records {
        kv.put(record).await?;
    }
    let inspector = Inspector::new(&components::apiserver(node)?, kv)?;
    inspector.load_keys().await?;
    Ok(inspector)
}

/// A copy would change the original's objects there.
fn external_datastores(node: &Installation, existing: Option<&Installation>) -> Result<()> {
    let has_one = |node: &Installation| components::has_arg(&node.config.kube_apiserver_arg, "etcd-servers-overrides");
    ensure!(
        !has_one(node) || existing.is_some_and(has_one),
        "this host would write to the original's external etcd. For a drill: --unset kube-apiserver-arg=etcd-servers-overrides"
    );
    Ok(())
}
