//! fsGroup: gives a volume's files to a group (pkg/volume/volume_linux.go).

use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;

/// What follows when a file cannot be given to the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Fails,
    /// Storage of others may squash root or have folders that are read-only, and serves the pod all the same.
    IsLogged,
}

/// As `set_group`, but only until the file `ready` tells that it was done: what the pod changes later is its own affair.
pub fn set_group_once(root: &Path, group: Option<i64>, on_mismatch: bool, refusal: Refusal, ready: &Path) -> io::Result<()> {
    if group.is_none() || ready.exists() {
        return Ok(());
    }
    set_group(root, group, on_mismatch, refusal)?;
    if let Some(folder) = ready.parent() {
        crate::files::create_dir(folder)?;
    }
    crate::files::write(ready, b"", crate::files::STATE_MODE)
}

/// Sets the group and its rights on everything below `root`. `on_mismatch`: only when the root has other ones.
fn set_group(root: &Path, group: Option<i64>, on_mismatch: bool, refusal: Refusal) -> io::Result<()> {
    let Some(group) = group_id(group) else { return Ok(()) };
    // A local volume's path may be a symlink. Those inside the volume are never followed.
    let root = &std::fs::canonicalize(root)?;
    if on_mismatch {
        let meta = std::fs::symlink_metadata(root)?;
        if meta.gid() == group && meta.mode() & 0o2070 == 0o2070 {
            return Ok(());
        }
    }
    match (refusal, give(root, group, Rights::ReadWrite)) {
        (Refusal::IsLogged, Err(error)) => {
            tracing::warn!(volume = %root.display(), %error, "cannot apply fsGroup to all files of a volume");
            Ok(())
        }
        (_, given) => given,
    }
}

pub fn group_id(group: Option<i64>) -> Option<u32> {
    group.and_then(|group| u32::try_from(group).ok())
}

/// What the group may do with a volume's files; their own modes are only ever widened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rights {
    ReadWrite,
    /// Of files that the kubelet writes: secrets, config maps, the downward API, tokens.
    Read,
}

/// Gives everything below `path` to the group. It goes on after an error, and tells the first.
pub fn give(path: &Path, group: u32, rights: Rights) -> io::Result<()> {
    let mut given = give_one(path, group, rights);
    if std::fs::symlink_metadata(path)?.is_dir() {
        for entry in std::fs::read_dir(path)? {
            let below = entry.and_then(|entry| give(&entry.path(), group, rights));
            given = given.and(below);
        }
    }
    given
}

/// Gives one file or folder to the group.
pub fn give_one(path: &Path, group: u32, rights: Rights) -> io::Result<()> {
    let meta = std::fs::symlink_metadata(path)?;
    lchown(path, None, Some(group))?;
    if meta.file_type().is_symlink() {
        return Ok(());
    }
    let added = match rights {
        Rights::ReadWrite if meta.is_dir() => 0o2770,
        Rights::ReadWrite => 0o660,
        Rights::Read if meta.is_dir() => 0o2550,
        Rights::Read => 0o440,
    };
    std::fs::set_permissions(path, std::fs::Permissions::from_mode((meta.mode() & 0o7777) | added))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn once_for_a_pod() {
        let dir = tempfile::tempdir().unwrap();
        let (file, ready) = (dir.path().join("volume/file"), dir.path().join("plugins/ready"));
        std::fs::create_dir(dir.path().join("volume")).unwrap();
        std::fs::write(&file, "").unwrap();
        let group = std::fs::metadata(&file).unwrap().gid();
        let mode_after = |mode: u32| {
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
            set_group_once(&dir.path().join("volume"), Some(i64::from(group)), false, Refusal::Fails, &ready).unwrap();
            std::fs::metadata(&file).unwrap().mode() & 0o777
        };
        assert_eq!(mode_after(0o600), 0o660);
        assert_eq!(mode_after(0o600), 0o600);
    }

    #[test]
    fn only_the_roots_symlink_is_followed() {
        let dir = tempfile::tempdir().unwrap();
        let [volume, link, outside] = ["volume", "link", "outside"].map(|name| dir.path().join(name));
        for (directory, link) in [(&volume, &link), (&outside, &volume.join("escape"))] {
            crate::files::ensure_dir(directory, 0o700).unwrap();
            std::os::unix::fs::symlink(directory, link).unwrap();
        }
        set_group(&link, Some(volume.metadata().unwrap().gid().into()), true, Refusal::Fails).unwrap();
        assert_eq!([volume, outside].map(|path| path.metadata().unwrap().mode() & 0o7777), [0o2770, 0o700]);
    }
}
