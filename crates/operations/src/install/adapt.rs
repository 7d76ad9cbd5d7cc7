//! Adapts restored settings and files to this host, whose directories and addresses may differ from the original's. Writes nothing.

use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use backup::Files;
use node_state::config::{Changes, KEYS, Scope, Sources};
use node_state::identity::{Datastore, Identity, Role};
use node_state::{Installation, Layout};
use serde_json::Value;
use steps::{credentials, say};

use super::Cluster;

/// The node as a cluster's only control plane, and the files to write.
pub fn to_host(cluster: &Cluster, layout: &Layout, existing: Option<&Installation>, changes: &Changes) -> Result<(Installation, Files)> {
    let mut sources = Sources { path: existing.and_then(|node| node.sources.path.clone()), ..cluster.sources.clone() };
    let mut unset: Vec<String> = KEYS.iter().filter(|key| key.scope == Scope::Join).map(|key| key.name.to_owned()).collect();
    if sources.config()?.node_ip.is_some_and(|addresses| addresses.iter().any(|ip| UdpSocket::bind((*ip, 0)).is_err())) {
        say!("Unsetting node-ip: it is not an address of this host.");
        unset.push("node-ip".into());
    }
    sources.change(&Changes { unset, ..Changes::default() })?;
    relocate(&mut sources, &cluster.config_dir, &layout.config)?;
    sources.change(changes)?;
    let release = cluster.sources.config()?.kubernetes_version;
    anyhow::ensure!(
        changes.set.release().is_none_or(|wanted| wanted == release),
        "the backup is of Kubernetes {release}. Restore it, and then change the version with `oxikube upgrade --kubernetes-version`"
    );
    sources.record_release(release);
    let config = sources.config()?;
    // The name is kept, because local volumes and pods are bound to it.
    let name = config.node_name.clone().unwrap_or_else(|| cluster.node_name.clone());
    let identity =
        Identity { initialized: true, cluster_id: cluster.id.clone(), ..Identity::new(Role::ControlPlane, Datastore::Standalone, name) };
    let mut node = Installation { layout: layout.clone(), identity, sources, config };
    let moved = |path: &Path| path.strip_prefix(&cluster.config_dir).map_or_else(|_| path.to_owned(), |rest| layout.config.join(rest));
    let mut files = Files(cluster.files.0.iter().map(|(path, file)| (moved(path), file.clone())).collect());
    keep_certificate_names(&mut node, &files)?;
    files.insert(node.config_file(), node.sources.text.clone());
    node.sources.drop_ins.iter().for_each(|file| files.insert(file.path(&node.config_file()), file.text.clone()));
    Ok((node, files))
}

/// Adds the record of the new epoch to `files`, and keeps this host's keys if they are newer. Returns a test for datastore keys to leave out.
pub fn to_new_epoch(
    cluster: &Cluster,
    node: &Installation,
    existing: Option<&Installation>,
    files: &mut Files,
) -> Result<fn(&[u8]) -> bool> {
    if cluster.is_from_backup {
        let epoch = steps::epoch::after_restore(node, existing, &cluster.snapshot, files)?;
        files.insert(node.layout.epoch_file(), serde_json::to_vec_pretty(&node_state::epoch::Record::new(node, Some(epoch)))?);
        if steps::ca_rotation::restore::keep_newer_keys(&node.layout, files)? {
            say!("The CAs were rotated after this backup. The node keeps its current CAs and service account key.");
            return Ok(steps::ca_rotation::restore::is_rotation_state);
        }
    }
    Ok(|_| false)
}

/// Rewrites the settings that name a file under `from`.
pub fn relocate(sources: &mut Sources, from: &Path, to: &Path) -> Result<()> {
    map_paths(sources, &|path| Some(to.join(path.strip_prefix(from).ok()?)))
}

/// Rewrites the settings that name a path for which `map` has another.
pub fn map_paths(sources: &mut Sources, map: &dyn Fn(&Path) -> Option<PathBuf>) -> Result<()> {
    let mut changes = Changes::default();
    for (key, value) in sources.values()?.0 {
        let moved = relocated(&value, map);
        if moved != value {
            changes.set.set(&key, moved);
            changes.unset.push(key);
        }
    }
    Ok(sources.change(&changes)?)
}

fn relocated(value: &Value, map: &dyn Fn(&Path) -> Option<PathBuf>) -> Value {
    match value {
        Value::Array(items) => items.iter().map(|item| relocated(item, map)).collect(),
        Value::String(text) => {
            let (flag, path) = text.split_at(text.find("=/").map_or(0, |at| at + 1));
            map(Path::new(path)).map_or_else(|| value.clone(), |moved| format!("{flag}{}", moved.display()).into())
        }
        _ => value.clone(),
    }
}

/// Existing kubeconfigs and workers verify the API server under its previous names.
fn keep_certificate_names(node: &mut Installation, files: &Files) -> Result<()> {
    let wanted = pki::layout::apiserver_leaf(&credentials::names(node)?);
    let Some(pem) = files.text(&node.layout.pki().join("apiserver.crt")) else { return Ok(()) };
    let previous = pki::Certificate::from_pem(pem).context("the restored apiserver.crt")?;
    let addresses = previous.ip_addresses.iter().filter(|ip| !wanted.ip_addresses.contains(ip)).map(IpAddr::to_string);
    let names: Vec<String> = previous.dns_names.into_iter().filter(|name| !wanted.dns_names.contains(name)).chain(addresses).collect();
    if !names.is_empty() {
        node.sources.inherited.set("apiserver-cert-extra-sans", names.into());
        node.config = node.sources.config()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_in_the_configuration_directory_move() {
        let text = "# mine\nkube-apiserver-arg: [audit-policy-file=/a/p, audit-log-path=/ab/log]\nbackup-include: [/a/x, /x/a/x]\n";
        let mut sources = Sources { text: text.into(), ..Sources::default() };
        relocate(&mut sources, "/a".as_ref(), "/b".as_ref()).unwrap();
        let config = sources.config().unwrap();
        assert_eq!(config.kube_apiserver_arg, ["audit-policy-file=/b/p", "audit-log-path=/ab/log"]);
        assert_eq!(config.backup_include, ["/b/x", "/x/a/x"].map(Path::new));
        assert!(sources.text.starts_with("# mine"));
    }
}
