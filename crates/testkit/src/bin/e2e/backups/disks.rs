//! Backups, restores and the trash on small disks.

use std::path::Path;

use anyhow::{Result, ensure};
use testkit::Cluster;
use testkit::host::output;
use testkit::lan::Lans;

use super::{DATABASE, LIMIT_S, eventually, fails, host, path, status_has, succeeds};

/// Runs a script in the host's directory. The disks are mounted only there.
fn shell(node: &Cluster, script: &str) -> Result<String> {
    output(node.host.command("sh").args(["-ec", &format!("cd \"$0\"; {script}")]).arg(node.host.folder()))
}

/// Resizes the data disk.
fn leave_free(node: &Cluster, mib: u64) -> Result<String> {
    shell(node, &format!("mount -o remount,size=$(($(df -m --output=used data | tail -1) + {mib}))m data"))
}

/// containerd stays on the real disk, because overlayfs needs more of a file system than older tmpfs has.
fn node(binary: &Path, lans: &Lans) -> Result<Cluster> {
    let node = host(binary, lans, 1)?;
    shell(
        &node,
        "mkdir data images; mount -t tmpfs -o size=2g,mode=711 data data; mkdir data/containerd; mount --bind images data/containerd",
    )?;
    Ok(node)
}

fn had_no_pressure(node: &Cluster) -> Result<()> {
    let events = node.kubectl(&["get", "events", "-A"])?;
    ensure!(!events.contains("Evict") && !events.contains("NodeHasDiskPressure"), "{events}");
    Ok(())
}

pub fn separate(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let node = node(binary, &lans)?;
    shell(&node, "mkdir data/volumes; mount -t tmpfs -o size=200m volumes data/volumes")?;
    node.start(&[])?;
    shell(
        &node,
        "cd data/volumes; mkdir a; head -c 24M /dev/urandom >a/rows; truncate -s 1G a/sparse; mkdir -p b/$(yes d | head -250 | tr '\\n' /)",
    )?;
    let (file, checksum) = (path(&node, "backup"), shell(&node, "cksum <data/volumes/a/rows")?);
    succeeds(&node, &format!("backup save {file} --backup-volumes"), "volume b is incomplete")?;
    let (restore, pid) = (format!("backup restore {file} --force"), node.pid()?);
    for (setup, undo, problem) in [
        ("mount -o remount,size=40m data/volumes", "mount -o remount,size=200m data/volumes", "not enough space"),
        ("mount -o remount,ro data/volumes", "mount -o remount,rw data/volumes", "Read-only"),
        ("echo >>config/config.yaml; mount -o bind,ro config config", "umount -l config", "cannot write to"),
        ("mount -t tmpfs inner data/volumes/b/d", "umount data/volumes/b/d", "is a mount point"),
    ] {
        shell(&node, setup)?;
        fails(&node, &restore, problem)?;
        shell(&node, undo)?;
        ensure!(node.pid()? == pid && shell(&node, "test ! -e data/replaced; ls -A data/volumes")? == "a\nb\n", "after {setup}");
    }

    // The eviction threshold, the headroom, and less than the volumes need.
    leave_free(&node, 1024 + 128 + 16)?;
    shell(&node, "echo newer >data/volumes/a/rows")?;
    succeeds(&node, &restore, "volumes/.replaced/")?;
    ensure!(shell(&node, "cksum <data/volumes/a/rows; cat data/volumes/.replaced/*/a/rows")? == format!("{checksum}newer\n"));
    leave_free(&node, 1024 + 128 + 8)?;
    node.start(&["--backup-volumes", "--backup-interval=3s", "--backup-retention=1"])?;
    status_has(&node, "the volumes are missing: not enough space")?;
    succeeds(&node, "backup list", "/scheduled_")?;
    had_no_pressure(&node)?;
    node.down_keeping_data().map(drop)
}

/// Deeper than a recursive removal has stack or descriptors for.
fn a_deep_empty_dir_is_removed(node: &Cluster) -> Result<()> {
    let pod = crate::manifests::sleeper("deep", "  volumes: [{name: deep, emptyDir: {}}]");
    node.apply(&(pod + "    volumeMounts: [{name: deep, mountPath: /deep}]\n"))?;
    node.wait_ready("deep", LIMIT_S)?;
    shell(node, "cd data/kubelet/pods/*/volumes/*empty-dir/deep; perl -e 'mkdir q(d) and chdir q(d) or die $! for 1..50000'")?;
    node.kubectl(&["delete", "pod", "deep", "--wait=false"])?;
    eventually("the emptyDir is removed", || {
        shell(node, "tail -3 data/oxikube.log >&2; test ! -e data/kubelet/pods/*/volumes/*empty-dir/deep")
    })
    .map(drop)
}

pub fn trash(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let node = node(binary, &lans)?;
    node.start(&["--secrets-encryption"])?;
    a_deep_empty_dir_is_removed(&node)?;
    node.kubectl(&["create", "secret", "generic", "kept", "--from-literal=a=b"])?;
    node.apply(&format!("{DATABASE}---\n{}", crate::manifests::sleeper("bystander", "")))?;
    node.wait_ready("database", LIMIT_S)?;
    node.exec("database", &["sh", "-c", "echo rows >/data/table; dd if=/dev/zero of=/data/large bs=1M count=100"])?;
    let file = path(&node, "backup");
    succeeds(&node, &format!("backup save {file}"), "volumes are not included")?;
    let delete = || {
        node.kubectl(&["delete", "pod/database", "pvc/data"])?;
        node.wait_value(&["pv"], "{.items[*].metadata.name}", "", LIMIT_S)?;
        shell(&node, "cd data/volumes/.trash/*_default_data; grep rows data/table; grep claimRef record.json")
    };
    delete()?;
    succeeds(&node, &format!("backup restore {file} --force"), "")?;
    eventually("the restored claim gets its data back", || node.exec("database", &["grep", "rows", "/data/table"]))?;
    delete()?;
    leave_free(&node, 1024 - 30)?;
    eventually("the trash is purged", || shell(&node, "test -z \"$(ls data/volumes/.trash)\""))?;
    node.wait_ready("bystander", LIMIT_S)?;
    had_no_pressure(&node)?;
    node.down_keeping_data().map(drop)
}
