//! Changes to settings and files: good ones, bad ones, and ones that are never applied.

use std::fs::{self, File};
use std::io::Write;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use serde_json::json;

use super::backups;
use crate::api::{NODES, STATEFUL_SETS};
use crate::invariants::Invariant;
use crate::model::{Encryption, Host, World};

const CONFIG: &str = "/etc/kubernetes/config.yaml";
const ENCRYPTION: &str = "/etc/kubernetes/encryption.yaml";
/// Long enough for the daemon to notice a changed file.
const DISTRACTION: Duration = Duration::from_secs(7);

fn encryption_config(key: u8) -> String {
    let keys = json!([{"name": "one", "secret": base64::engine::general_purpose::STANDARD.encode([key; 32])}]);
    let resources = json!([{"resources": ["secrets"], "providers": [{"secretbox": {"keys": keys}}]}]);
    json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources}).to_string()
}

/// Returns the flags for a new cluster.
pub fn choose_encryption(world: &mut World, host: usize) -> Result<String> {
    world.cluster.encryption = world.choose(&[Encryption::Off, Encryption::Managed, Encryption::File])?;
    Ok(match world.cluster.encryption {
        Encryption::Off => String::new(),
        Encryption::Managed => " --secrets-encryption".into(),
        Encryption::File => {
            world.hosts[host].machine.write(ENCRYPTION, &encryption_config(1))?;
            format!(" --kube-apiserver-arg encryption-provider-config={ENCRYPTION}")
        }
    })
}

pub fn reconfigure(world: &mut World) -> Result<()> {
    let host = world.pick(|host| host.is_running)?;
    if !world.hosts[host].is_control_plane() || world.chance(30) {
        return relabel(world, host);
    }
    let mut flag = format!("--apiserver-cert-extra-sans {}.test", world.unique("api"));
    if world.cluster.encryption == Encryption::Off && world.all_control_planes_run() && world.chance(50) {
        (flag, world.cluster.encryption) = ("--secrets-encryption".into(), Encryption::Managed);
    }
    world.start_with(host, &format!("oxikube up {flag}"))?;
    world.all(Host::is_serving).into_iter().filter(|other| *other != host).try_for_each(|other| world.start_with(other, "oxikube up"))
}

fn relabel(world: &mut World, host: usize) -> Result<()> {
    let rack = world.unique("rack");
    world.start_with(host, &format!("oxikube up --node-label rack={rack}"))?;
    let node = world.eventually("reading the Node", || world.api()?.get(&format!("{NODES}/{}", world.hosts[host].name)))?;
    ensure!(node["metadata"]["labels"]["rack"] == rack, "{}: the label rack={rack} was not applied", Invariant::Ready);
    Ok(())
}

pub fn misconfigure(world: &mut World) -> Result<()> {
    let host = world.pick(|host| host.is_running)?;
    world.hosts[host].machine.write("/root/wrong-key.yaml", &encryption_config(2))?;
    let mistakes = [
        Some("--node-name renamed"),
        Some("--kube-apiserver-arg encryption-provider-config=/root/wrong-key.yaml"),
        Some("--kube-apiserver-arg audit-policy-file=/root/missing.yaml"),
        Some("--service-cidr 10.200.0.0/16"),
        None,
    ];
    if let Some(flags) = world.choose(&mistakes)? {
        return world.refused(host, &format!("oxikube up {flags}"));
    }
    world.run(host, &format!("touch {CONFIG} && mount --bind -o ro {CONFIG} {CONFIG}"))?;
    if world.all_or_nothing(host, "oxikube up --kubelet-arg max-pods=99")?.succeeded {
        world.reported_ready(host)?;
    }
    world.run(host, &format!("umount {CONFIG}")).map(drop)
}

/// Breaks a file, does something else, and undoes the edit.
pub fn unapplied_edit(world: &mut World) -> Result<()> {
    let edits_key = world.cluster.encryption == Encryption::File && world.chance(80);
    let host = world.pick(|host| if edits_key { host.is_serving() } else { host.is_running })?;
    let path = if edits_key { ENCRYPTION } else { CONFIG };
    let original = fs::read_to_string(world.hosts[host].machine.path(path)).context(path)?;
    let mistake = world.choose(&["node-lable: [a=b]", "kubelet-arg: [max-pods=1"])?;
    world.note(host, &format!("edit {path}: {}", if edits_key { "another key" } else { mistake }));
    world.hosts[host].machine.write(path, &if edits_key { encryption_config(2) } else { format!("{original}\n{mistake}\n") })?;
    sleep(DISTRACTION);
    if world.hosts[host].is_control_plane() && world.chance(50) {
        backups::save_on(world, host, 0)?;
    }
    if let Some(other) = world.all(Host::is_serving).into_iter().find(|other| edits_key && *other != host) {
        relabel(world, other)?;
    }
    let reboots = world.chance(60);
    if reboots {
        world.power_off(host)?;
        world.boot(host)?;
        world.hosts[host].is_running = true;
    } else {
        world.refused(host, "oxikube up")?;
    }
    world.check_cluster()?;
    world.note(host, &format!("undo the edit of {path}"));
    world.hosts[host].machine.write(path, &original)?;
    world.start_with(host, "oxikube up")
}

/// Downloads an add-on's manifest over itself, and the download stalls between two documents.
pub fn half_written_addon(world: &mut World) -> Result<()> {
    let (host, name) = (world.pick(Host::is_serving)?, world.unique("addon"));
    let path = format!("/etc/kubernetes/addons/{name}.yaml");
    let first = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n");
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": {
        "replicas": 0, "selector": {"matchLabels": {"app": name}}, "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
        "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "main", "image": "oxikube.io/busybox:1"}]}}}});
    world.note(host, &format!("write {path}, then rewrite it with a pause halfway"));
    world.hosts[host].machine.write(&path, &format!("{first}---\n{set}\n"))?;
    let applied = world.eventually(&format!("{}: the add-on is applied", Invariant::Ready), || {
        Some(world.api()?.get(&format!("{STATEFUL_SETS}/{name}"))?).filter(|set| !set.is_null()).context("its StatefulSet is missing")
    })?;
    world.acknowledged(STATEFUL_SETS, applied);
    let mut file = File::create(world.hosts[host].machine.path(&path))?;
    file.write_all(first.as_bytes())?;
    sleep(DISTRACTION);
    Ok(file.write_all(format!("---\n{set}\n").as_bytes())?)
}
