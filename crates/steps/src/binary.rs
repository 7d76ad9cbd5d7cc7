//! The installed and the previous binary, for upgrades and rollbacks. Both versions read and write the same state, and pods keep running throughout.

use std::io::Read;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use node_state::layout::Layout;
use rustix::process::Pid;
use sha2::{Digest, Sha256};

/// This process's binary, also after its file has been replaced.
pub const OWN: &str = "/proc/self/exe";

/// What the kernel puts behind the name of a program whose file was replaced.
const REPLACED: &str = " (deleted)";

/// Whether another file was installed where this process's program came from.
fn is_replaced(pid: &str) -> bool {
    std::fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|path| path.to_string_lossy().ends_with(REPLACED))
}

/// A process that ends because its program was replaced leaves a copy: the way back.
pub fn keep_own_binary(layout: &Layout) {
    if !is_replaced("self") {
        return;
    }
    let (own, kept) = (Path::new(OWN), layout.former_program());
    // Whoever changes over has done it before the stop.
    if is_same(own, &kept).unwrap_or(false) {
        return;
    }
    match copy(own, &kept) {
        Ok(()) => tracing::info!(file = %kept.display(), "this binary was replaced: `oxikube rollback` restores it"),
        Err(error) => tracing::error!("this binary was replaced and could not be kept for `oxikube rollback`: {error:#}"),
    }
}

fn is_same(one: &Path, other: &Path) -> std::io::Result<bool> {
    let (mut one, mut other) = (std::fs::File::open(one)?, std::fs::File::open(other)?);
    let (first, second) = (one.metadata()?, other.metadata()?);
    if (first.dev(), first.ino()) == (second.dev(), second.ino()) {
        return Ok(true);
    }
    if first.len() != second.len() {
        return Ok(false);
    }
    let mut parts = [vec![0; 1 << 20], vec![0; 1 << 20]];
    loop {
        let length = one.read(&mut parts[0])?;
        if length == 0 {
            return Ok(true);
        }
        other.read_exact(&mut parts[1][..length])?;
        if parts[0][..length] != parts[1][..length] {
            return Ok(false);
        }
    }
}

/// Whole or not at all.
pub fn copy(from: &Path, to: &Path) -> Result<()> {
    let next = to.with_extension("next");
    let folder = to.parent().context("a file in a folder")?;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder).with_context(|| format!("making {}", folder.display()))?;
    std::fs::copy(from, &next)
        .inspect_err(|_| drop(std::fs::remove_file(&next)))
        .with_context(|| format!("copying {} to {}", from.display(), next.display()))?;
    std::fs::set_permissions(&next, std::fs::Permissions::from_mode(0o755))
        .with_context(|| format!("making {} executable", next.display()))?;
    // Else a loss of power could leave an empty file where the program was.
    std::fs::File::open(&next).and_then(|file| file.sync_all()).with_context(|| format!("syncing {}", next.display()))?;
    std::fs::rename(&next, to).with_context(|| format!("installing {}", to.display()))
}

/// The path that this binary was started from, even if the file has been replaced since.
pub fn installed_binary() -> Result<PathBuf> {
    let path = std::env::current_exe().context("locating the oxikube binary")?;
    Ok(path.to_str().and_then(|path| path.strip_suffix(REPLACED)).map_or_else(|| path.clone(), PathBuf::from))
}

fn binary_of(pid: Pid) -> PathBuf {
    format!("/proc/{}/exe", pid.as_raw_nonzero()).into()
}

pub fn runs_other_binary(pid: Pid) -> bool {
    is_replaced(&pid.as_raw_nonzero().to_string()) || is_same(&binary_of(pid), Path::new(OWN)).is_ok_and(|same| !same)
}

pub fn runs(pid: Pid, binary: &Path) -> bool {
    is_same(&binary_of(pid), binary).unwrap_or(false)
}

/// In hexadecimal. Blocks.
pub fn sha256(mut file: impl Read) -> std::io::Result<String> {
    let (mut hasher, mut buffer) = (Sha256::new(), vec![0; 1 << 20]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex::encode(hasher.finalize())),
            length => hasher.update(&buffer[..length]),
        }
    }
}

/// From the ELF header, in Kubernetes' spelling. `None` for any other file.
pub fn architecture(file: &std::fs::File) -> Option<&'static str> {
    let mut header = [0; 20];
    file.read_exact_at(&mut header, 0).ok()?;
    match header {
        [0x7f, b'E', b'L', b'F', 2, 1, .., 0x3e, 0] => Some("amd64"),
        [0x7f, b'E', b'L', b'F', 2, 1, .., 0xb7, 0] => Some("arm64"),
        _ => None,
    }
}

pub fn keep_running_binary(layout: &Layout) -> Result<()> {
    say!("Another version of oxikube was installed: upgrading. To undo: {}", crate::hints::command(layout, "rollback"));
    kubeadm::daemon::running(&layout.pid_file(), "oxikube").map_or(Ok(()), |pid| copy(&binary_of(pid), &layout.former_program()))
}

/// `former` becomes `own`, and what was there `former`.
pub fn exchange(former: &Path, own: &Path) -> Result<()> {
    let aside = PathBuf::from(format!("{}.newer", former.display()));
    copy(own, &aside)?;
    copy(former, own)?;
    std::fs::rename(&aside, former).with_context(|| format!("keeping the newer version as {}", former.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_versions_change_places() {
        let folder = tempfile::tempdir().unwrap();
        let [former, own] = ["former/oxikube", "bin/oxikube"].map(|name| folder.path().join(name));
        for (file, text) in [(&former, "old"), (&own, "new")] {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        let read = || [&own, &former].map(|file| std::fs::read_to_string(file).unwrap());
        exchange(&former, &own).unwrap();
        assert_eq!(read(), ["old", "new"]);
        assert_eq!(std::fs::metadata(&own).unwrap().permissions().mode() & 0o777, 0o755);
        exchange(&former, &own).unwrap();
        assert_eq!(read(), ["new", "old"]);
        assert_eq!(std::fs::read_dir(folder.path().join("former")).unwrap().count(), 1);
        assert!(!is_replaced("self"));
        assert!(is_same(&own, &own).unwrap() && !is_same(&own, &former).unwrap());
    }
}
