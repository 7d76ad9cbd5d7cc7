//! Swaps a node's data for the staged data. Nothing is deleted: what is replaced moves to `replaced/TIME/`, under its full path. Volumes on a
//! separate disk stay on it. A marker keeps the node from starting on a mixture of old and new data.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use backup::{AtPath, Files};
use node_state::{Installation, Layout, layout};
use steps::backups::{automatic, create_private, has_separate_volumes};
use steps::say;

use super::{Staging, disks};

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
        layout.applied_addons(),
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

fn volume_moves(staging: &Staging) -> Result<Vec<(PathBuf, PathBuf)>> {
    staging.directory.extracted_volumes().map_or(Ok(Vec::new()), |staged| moves(&staged, &staging.layout.volumes()))
}

fn staged_moves(staging: &Staging) -> Result<Vec<(PathBuf, PathBuf)>> {
    Ok([moves(&staging.datastore(), &staging.layout.store())?, volume_moves(staging)?].concat())
}

/// Where one restore keeps what it replaces.
struct Kept<'a> {
    layout: &'a Layout,
    directory: PathBuf,
    separate_volumes: Option<PathBuf>,
}

impl<'a> Kept<'a> {
    fn new(layout: &'a Layout) -> Self {
        let time = base::clock::now().strftime("%Y-%m-%dT%H%M%S%.3fZ").to_string();
        let separate_volumes = has_separate_volumes(layout).then(|| layout.volumes().join(trash::REPLACED).join(&time));
        Self { layout, directory: layout.replaced().join(time), separate_volumes }
    }

    fn moves(&self, paths: Vec<PathBuf>) -> Vec<(PathBuf, PathBuf)> {
        let target = |path: &Path| match (&self.separate_volumes, path.strip_prefix(self.layout.volumes())) {
            (Some(directory), Ok(volume)) => directory.join(volume),
            _ => self.directory.join(path.strip_prefix("/").unwrap_or(path)),
        };
        paths.iter().map(|path| (path.clone(), target(path))).collect()
    }
}

/// Why `run` would fail halfway.
pub fn problems(staging: &Staging, files: &Files) -> Result<Vec<anyhow::Error>> {
    let moves = [Kept::new(&staging.layout).moves(conflicts(staging, files)?), staged_moves(staging)?].concat();
    let changed = files.0.iter().filter(|(path, file)| differs(path, &file.content));
    Ok(disks::check(&moves, &changed.map(|(path, file)| (path.clone(), file.content.len() as u64)).collect::<Vec<_>>()))
}

/// For a quorum recovery, which must stop the node before it can stage anything.
pub fn check_recovery(layout: &Layout) -> Result<()> {
    let bytes = entries(&layout.etcd())?.iter().map(|path| Ok(trash::usage(path)?.bytes)).sum::<Result<u64>>()?;
    // The archive, the snapshot from it, and the new datastore.
    let staged = (layout.restore_staging(), bytes * 3);
    let mut replaced = existing_state(layout)?;
    replaced.retain(|path| path.starts_with(&layout.data));
    steps::preflight::report("nothing was changed", &disks::check(&Kept::new(layout).moves(replaced), &[staged]))
}

fn differs(path: &Path, content: &[u8]) -> bool {
    !fs::read(path).is_ok_and(|present| present == content)
}

/// Such a file or tree stays in place, with its owner and links.
fn is_unchanged(path: &Path, files: &Files) -> bool {
    let mut present = Files::default();
    present.add(path).is_ok() && present.0.iter().all(|(path, file)| files.0.get(path) == Some(file))
}

/// What this restore replaces.
pub fn conflicts(staging: &Staging, files: &Files) -> Result<Vec<PathBuf>> {
    let mut paths = existing_state(&staging.layout)?;
    let saved_directories = [staging.layout.pki(), staging.layout.manifests()];
    paths.retain(|path| !(saved_directories.iter().any(|directory| path.starts_with(directory)) && is_unchanged(path, files)));
    paths.extend(files.0.iter().filter(|(path, file)| differs(path, &file.content)).map(|(path, _)| path.clone()));
    paths.extend(volume_moves(staging)?.into_iter().map(|(_, target)| target));
    paths.retain(|path| path.symlink_metadata().is_ok());
    Ok(paths)
}

pub fn run(staging: &Staging, node: &Installation, files: &Files) -> Result<()> {
    let layout = &staging.layout;
    layout.claim()?;
    layout::write_private(&layout.restore_marker(), b"")?;
    let kept = Kept::new(layout);
    // A path may already have moved with its parent.
    for (from, to) in kept.moves(conflicts(staging, files)?).iter().filter(|(from, _)| from.symlink_metadata().is_ok()) {
        move_path(from, to)?;
    }
    // An empty one would look like a failed conversion to HA. A mount point stays.
    let _ = fs::remove_dir(layout.etcd());
    for (path, file) in files.0.iter().filter(|(path, file)| differs(path, &file.content)) {
        pki::files::write(path, &file.content, file.mode)?;
    }
    staged_moves(staging)?.iter().try_for_each(|(from, to)| move_path(from, to))?;
    node.save()?;
    automatic::record_binary(layout);
    for directory in [layout.data.clone(), layout.store(), layout.volumes()].iter().filter(|directory| directory.exists()) {
        File::open(directory).and_then(|opened| Ok(rustix::fs::syncfs(opened)?)).at(directory)?;
    }
    layout::remove(&layout.restore_marker())?;
    layout::remove(&layout.recovery_archive())?;
    File::open(&layout.data).and_then(|directory| directory.sync_all()).at(&layout.data)?;
    for kept in std::iter::once(kept.directory).chain(kept.separate_volumes).filter(|kept| kept.exists()) {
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
