//! Swaps a node's data for the staged data. Nothing is deleted: what is replaced moves to `replaced/TIME/`, under its full path. A marker keeps the node
//! from starting on a mixture of both.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use backup::{AtPath, Files};
use node_state::{Installation, Layout, layout};
use steps::backups::{automatic, create_private};
use steps::say;

use super::Staging;

/// Entries are moved instead of their directory, which may be a mount point or a link to another disk.
fn entries(directory: &Path) -> Result<Vec<PathBuf>> {
    let listed = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        listed => listed.and_then(Iterator::collect::<Result<Vec<_>, _>>).at(directory)?,
    };
    Ok(listed.iter().filter(|entry| entry.file_name() != "lost+found").map(fs::DirEntry::path).collect())
}

/// What every restore replaces.
pub fn existing_state(layout: &Layout) -> Result<Vec<PathBuf>> {
    let mut paths = vec![
        layout.identity_file(),
        layout.state_file(),
        layout.member_file(),
        layout.settings_file(),
        layout.good_settings_file(),
        layout.shared_settings_file(),
        layout.servers_file(),
    ];
    paths.retain(|path| path.exists());
    for directory in [layout.store(), layout.etcd(), layout.pki(), layout.manifests()] {
        paths.extend(entries(&directory)?);
    }
    Ok(paths)
}

/// Each staged entry with its final path.
fn moves(staged: &Path, target: &Path) -> Result<Vec<(PathBuf, PathBuf)>> {
    entries(staged)?.into_iter().map(|path| Ok((path.clone(), target.join(path.strip_prefix(staged)?)))).collect()
}

fn differs(path: &Path, content: &[u8]) -> bool {
    !fs::read(path).is_ok_and(|present| present == content)
}

/// What this restore replaces.
pub fn conflicts(staging: &Staging, files: &Files) -> Result<Vec<PathBuf>> {
    let mut paths = existing_state(&staging.layout)?;
    paths.extend(files.0.iter().filter(|(path, file)| differs(path, &file.content)).map(|(path, _)| path.clone()));
    paths.extend(moves(&staging.directory.volumes(), &staging.layout.volumes())?.into_iter().map(|(_, target)| target));
    paths.retain(|path| path.symlink_metadata().is_ok());
    Ok(paths)
}

pub fn run(staging: &Staging, node: &Installation, files: &Files) -> Result<()> {
    let layout = &staging.layout;
    layout.claim()?;
    layout::write_private(&layout.restore_marker(), b"")?;
    let kept = layout.replaced().join(base::clock::now().strftime("%Y-%m-%dT%H%M%S%.3fZ").to_string());
    // A path may already have moved with its parent.
    for path in conflicts(staging, files)?.iter().filter(|path| path.symlink_metadata().is_ok()) {
        move_path(path, &kept.join(path.strip_prefix("/")?))?;
    }
    // An empty one would look like a failed conversion to HA. A mount point stays.
    let _ = fs::remove_dir(layout.etcd());
    for (path, file) in files.0.iter().filter(|(path, file)| differs(path, &file.content)) {
        pki::files::write(path, &file.content, file.mode)?;
    }
    for (staged, target) in [(staging.datastore(), layout.store()), (staging.directory.volumes(), layout.volumes())] {
        moves(&staged, &target)?.iter().try_for_each(|(from, to)| move_path(from, to))?;
    }
    node.save()?;
    automatic::record_binary(layout);
    for directory in [layout.data.clone(), layout.store(), layout.volumes()].iter().filter(|directory| directory.exists()) {
        File::open(directory).and_then(|opened| Ok(rustix::fs::syncfs(opened)?)).at(directory)?;
    }
    layout::remove(&layout.restore_marker())?;
    layout::remove(&layout.recovery_archive())?;
    File::open(&layout.data).and_then(|directory| directory.sync_all()).at(&layout.data)?;
    if kept.exists() {
        say!("The replaced data is kept in {}. Delete it when you no longer need it.", kept.display());
    }
    Ok(())
}

fn move_path(from: &Path, to: &Path) -> Result<()> {
    to.parent().map_or(Ok(()), create_private)?;
    match fs::rename(from, to) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => {
            let output = Command::new("mv").arg("-T").args([from, to]).output().context("running mv")?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
            Ok(())
        }
        renamed => renamed.with_context(|| format!("moving {} to {}", from.display(), to.display())),
    }
}
