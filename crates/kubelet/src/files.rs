//! Creates the kubelet's files and directories with explicit modes, and tightens those of earlier releases.
//!
//! Volumes are world-accessible so that containers can run as any user. Only their parent directories keep local users out.

use std::collections::HashMap;
use std::fs::{DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Upstream's mode: node agents that run as a non-root user in group 0 need to read these directories.
pub const DIR_MODE: u32 = 0o750;
pub const STATE_MODE: u32 = 0o600;
/// The mode that containerd gives to container logs.
pub const LOG_MODE: u32 = 0o640;

/// Creates a directory and its missing parents.
pub fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(DIR_MODE).create(path)
}

/// Creates a directory, or restricts an existing one to `mode`. Missing parents may be shared with other software and get 0755.
pub fn ensure_dir(path: &Path, mode: u32) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o755).create(parent)?;
    }
    DirBuilder::new().recursive(true).mode(mode).create(path)?;
    restrict(path, mode)
}

/// Clears the permission bits that are not in `allowed`. A stricter mode is kept.
pub fn restrict(path: &Path, allowed: u32) -> io::Result<()> {
    let mode = std::fs::metadata(path)?.permissions().mode();
    match mode & 0o777 & !allowed {
        0 => Ok(()),
        excess => std::fs::set_permissions(path, Permissions::from_mode(mode & 0o7777 & !excess)),
    }
}

/// Creates or truncates a file, with exactly this mode.
pub fn create(path: &Path, mode: u32) -> io::Result<File> {
    let file = File::options().write(true).create(true).truncate(true).mode(mode).open(path)?;
    file.set_permissions(Permissions::from_mode(mode))?;
    Ok(file)
}

/// Writes in place, without syncing. The file is never emptied first, because running containers may have it mounted.
pub fn write(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mut file = File::options().write(true).create(true).truncate(false).mode(mode).open(path)?;
    file.set_permissions(Permissions::from_mode(mode))?;
    file.write_all(content)?;
    file.set_len(content.len() as u64)
}

/// Replaces a state file atomically and durably, unless it is up to date.
pub fn checkpoint(path: &Path, content: &[u8]) -> io::Result<()> {
    if std::fs::read(path).is_ok_and(|stored| stored == content) {
        return Ok(());
    }
    pki::files::write(path, content, STATE_MODE).map_err(io::Error::other)
}

/// A state file that exists but cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot read checkpoint {}: {cause}", path.display())]
pub struct Damaged {
    path: std::path::PathBuf,
    cause: String,
}

/// Reads a JSON state file, and logs a failure. Only a missing file is `None`.
pub fn restore<T: serde::de::DeserializeOwned>(path: &Path) -> Result<Option<T>, Damaged> {
    match std::fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Ok(state) => Ok(Some(state)),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        Err(error) => {
            let damaged = Damaged { path: path.to_owned(), cause: error.to_string() };
            tracing::error!("{damaged}");
            Err(damaged)
        }
    }
}

/// The UIDs of the pods that have a directory.
pub fn pod_uids(root: &Path) -> io::Result<Vec<String>> {
    match std::fs::read_dir(crate::paths::pods(root)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
    }
}

/// The state file `name` of each of these pods, by UID: the intact ones and the damaged ones.
pub fn restore_pods<T: serde::de::DeserializeOwned>(
    root: &Path,
    uids: &[String],
    name: &str,
) -> (HashMap<String, T>, HashMap<String, Damaged>) {
    let (mut intact, mut damaged) = (HashMap::new(), HashMap::new());
    for uid in uids {
        match restore(&crate::paths::pod(root, uid).join(name)) {
            Ok(state) => intact.extend(state.map(|state| (uid.clone(), state))),
            Err(error) => _ = damaged.insert(uid.clone(), error),
        }
    }
    (intact, damaged)
}

/// Creates or repairs the directories below `--root-dir`. An existing root keeps its mode, because it may be shared.
pub fn prepare_root(root: &Path) -> io::Result<()> {
    if !root.is_dir() {
        ensure_dir(root, DIR_MODE)?;
    }
    let names = ["pods", "plugins", "plugins_registry", "device-plugins", "pod-resources"];
    names.iter().try_for_each(|name| ensure_dir(&root.join(name), DIR_MODE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_existing_root_is_tightened_but_never_loosened() {
        let root = tempfile::tempdir().unwrap();
        for (name, mode) in [("", 0o755), ("pods", 0o777), ("plugins", 0o700)] {
            create_dir(&root.path().join(name)).unwrap();
            std::fs::set_permissions(root.path().join(name), Permissions::from_mode(mode)).unwrap();
        }
        prepare_root(root.path()).unwrap();
        let mode = |name| std::fs::metadata(root.path().join(name)).unwrap().permissions().mode() & 0o777;
        assert_eq!(["", "pods", "plugins"].map(mode), [0o755, 0o750, 0o700]);
    }
}
