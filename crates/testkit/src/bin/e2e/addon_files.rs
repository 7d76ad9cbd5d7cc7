//! Manifests in the add-ons directory are applied, updated and pruned, and bad ones are reported.

use std::io::Write;
use std::time::Duration;

use anyhow::{Result, ensure};
use testkit::{Cluster, wait};

use crate::Test;

pub const TESTS: &[Test] = &[("addon_files::are_kept_applied", run), ("addon_files::incomplete_ones_delete_nothing", incomplete)];

const MOUSE: &str = "apiVersion: addons.example.com/v1\nkind: Mouse\nmetadata: {name: one, namespace: addons}\n";
const PREREQUISITES: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: mice.addons.example.com}
spec:
  group: addons.example.com
  scope: Namespaced
  names: {kind: Mouse, plural: mice}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
apiVersion: v1
kind: Namespace
metadata: {name: addons}
";

fn config_maps(names: &[&str], value: &str) -> String {
    let one = |name| {
        format!("---\napiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, labels: {{test: addons}}}}\ndata: {{v: {value}}}\n")
    };
    names.iter().map(one).collect()
}

fn write(cluster: &Cluster, name: &str, text: &str) -> Result<()> {
    std::fs::create_dir_all(cluster.host.path("config/addons"))?;
    Ok(std::fs::write(cluster.host.path("config/addons").join(name), text)?)
}

fn wait_status(cluster: &Cluster, parts: &[&str]) -> Result<()> {
    wait::until(Duration::from_secs(90), "status reports the add-ons", || {
        let text = String::from_utf8(cluster.oxikube("status").args(cluster.place()).output()?.stdout)?;
        ensure!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in:\n{text}");
        Ok(())
    })
}

fn wait_config_maps(cluster: &Cluster, expected: &str) -> Result<()> {
    cluster.wait_value(&["configmaps", "-l", "test=addons"], "{range .items[*]}{.metadata.name}={.data.v};{end}", expected, 60)
}

fn run(cluster: &Cluster) -> Result<()> {
    let result = scenario(cluster);
    std::fs::remove_dir_all(cluster.host.path("config/addons"))?;
    cluster.kubectl(&["delete", "configmaps", "-l", "test=addons"])?;
    cluster.kubectl(&["delete", "--ignore-not-found", "--wait=false", "crd/mice.addons.example.com", "namespace/addons"])?;
    result
}

fn scenario(cluster: &Cluster) -> Result<()> {
    write(cluster, "a.yaml", MOUSE)?;
    write(cluster, "b.yaml", &config_maps(&["kept", "moved", "pruned"], "old"))?;
    write(cluster, "c.yaml", &config_maps(&["typo"], "old").replace("\ndata", "\ndtaa"))?;
    write(cluster, "z.yaml", PREREQUISITES)?;
    wait_status(cluster, &["3 file(s) with 6 object(s)", "c.yaml: ConfigMap \"typo\"", "dtaa"])?;
    let uid = || cluster.jsonpath(&["configmap", "moved"], "{.metadata.uid}");
    let before = uid()?;

    // A damaged file deletes nothing, and a deleted object comes back.
    cluster.kubectl(&["-n", "addons", "delete", "mice", "one"])?;
    write(cluster, "b.yaml", &(config_maps(&["kept"], "half") + "---\nkind: ["))?;
    write(cluster, "c.yaml", &MOUSE.replace("one,", "one, labels: {a: b},"))?;
    wait_status(cluster, &["b.yaml: document 2", "c.yaml: Mouse \"one\" is defined differently in a.yaml"])?;
    wait_config_maps(cluster, "kept=old;moved=old;pruned=old;")?;

    std::fs::remove_file(cluster.host.path("config/addons/a.yaml"))?;
    write(cluster, "c.yaml", &config_maps(&["moved"], "new"))?;
    write(cluster, "b.yaml", &config_maps(&["kept"], "new"))?;
    write(cluster, "z.yaml", "{kind: List, items: []}")?;
    wait_status(cluster, &["3 file(s) with 2 object(s)"])?;
    wait_config_maps(cluster, "kept=new;moved=new;")?;
    ensure!(uid()? == before, "an object that moved to another file was recreated");
    // A removed file's objects stay, and so do namespaces and CRDs.
    ensure!(cluster.jsonpath(&["namespace", "addons"], "{.status.phase}")? == "Active");
    cluster.kubectl(&["-n", "addons", "get", "mice", "one"]).map(drop)
}

const DATABASE: &str = "---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: addon-db}
spec:
  replicas: 0
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
  selector: {matchLabels: {app: addon-db}}
  template: {metadata: {labels: {app: addon-db}}, spec: {containers: [{name: c, image: 'oxikube.io/busybox:1'}]}}
";

fn incomplete(cluster: &Cluster) -> Result<()> {
    let result = incomplete_scenario(cluster);
    std::fs::remove_dir_all(cluster.host.path("config/addons"))?;
    cluster.kubectl(&["delete", "configmaps", "-l", "test=addons"])?;
    cluster.kubectl(&["delete", "--ignore-not-found", "statefulset/addon-db"])?;
    result
}

fn incomplete_scenario(cluster: &Cluster) -> Result<()> {
    let head = config_maps(&["head"], "old");
    write(cluster, "db.yaml", &format!("{head}{}{DATABASE}", config_maps(&["owner", "tail"], "old")))?;
    wait_status(cluster, &["1 file(s) with 4 object(s)"])?;
    // As an operator's resource owns a claim, through another object.
    let owned_by = |name: &str| -> Result<String> {
        let uid = cluster.jsonpath(&["configmap", name], "{.metadata.uid}")?;
        Ok(format!("ownerReferences: [{{apiVersion: v1, kind: ConfigMap, name: {name}, uid: {uid}}}]"))
    };
    cluster.apply(&format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: between, {}}}", owned_by("owner")?))?;
    let spec = "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}";
    cluster.apply(&format!("apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: addon, {}}}\n{spec}", owned_by("between")?))?;
    let survives = |warnings: &[&str], expected: &str| {
        let warned = wait_status(cluster, warnings);
        cluster.kubectl(&["get", "statefulset/addon-db", "pvc/addon"])?;
        warned.and_then(|()| wait_config_maps(cluster, expected))
    };
    let mut file = std::fs::File::create(cluster.host.path("config/addons/db.yaml"))?;
    file.write_all(head.as_bytes())?;
    // A stalled download. It ends when `wait` closes its input.
    let mut writer = cluster.host.command("cat").stdin(std::process::Stdio::piped()).stdout(file).spawn()?;
    let stalled = survives(&["open for writing"], "head=old;owner=old;tail=old;");
    writer.wait()?;
    stalled?;
    survives(&["looks truncated"], "head=old;owner=old;tail=old;")?;
    write(cluster, "db.yaml", &format!("{head}# The rest is removed.\n"))?;
    survives(&["StatefulSet \"addon-db\" is no longer", "ConfigMap \"owner\" is no longer"], "head=old;owner=old;")
}

/// Any control plane applies its files, and a stale copy on another does not revert them.
pub fn the_newest_copy_wins(stale: &Cluster, newer: &Cluster) -> Result<()> {
    write(newer, "ha.yaml", &config_maps(&["ha"], "new"))?;
    wait_config_maps(stale, "ha=new;")?;
    write(stale, ".draft", &config_maps(&["ha"], "old"))?;
    let draft = stale.host.path("config/addons/.draft");
    std::fs::File::open(&draft)?.set_modified(std::time::UNIX_EPOCH)?;
    std::fs::rename(&draft, draft.with_file_name("ha.yaml"))?;
    wait_status(stale, &["ha.yaml: skipped"])?;
    wait_config_maps(stale, "ha=new;")?;
    [stale, newer].iter().try_for_each(|plane| Ok(std::fs::remove_dir_all(plane.host.path("config/addons"))?))
}
