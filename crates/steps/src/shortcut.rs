//! A `kubectl` link to this binary on hosts that have none. A twin of the link in the data directory records which node created it.

use std::fs::read_link;
use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;

use node_state::layout::Layout;

const DIRECTORY: &str = "/usr/local/bin";
const NAME: &str = "kubectl";

/// Creates the link unless another kubectl is on PATH. An existing link of ours is updated, as the binary may have moved.
pub fn offer(layout: &Layout) {
    if host::programs::find(NAME).is_some_and(|found| !is_own(&found, &layout.data)) {
        return;
    }
    let is_searched = std::env::var_os("PATH").is_some_and(|path| std::env::split_paths(&path).any(|entry| entry == Path::new(DIRECTORY)));
    if is_searched && let Err(error) = std::env::current_exe().and_then(|binary| make(Path::new(DIRECTORY), &layout.data, &binary)) {
        tracing::debug!(%error, "cannot create the kubectl link");
    }
}

/// Removes what `offer` created.
pub fn withdraw(layout: &Layout) -> io::Result<()> {
    let directory = Path::new(DIRECTORY);
    // Outside a node's data directory, a file of that name is somebody else's.
    if layout.has_cluster() || is_indirect(&directory.join(NAME), &layout.data) { remove(directory, &layout.data) } else { Ok(()) }
}

/// Earlier releases linked through the data directory, which other users may be unable to enter.
fn is_indirect(link: &Path, data: &Path) -> bool {
    read_link(link).is_ok_and(|target| target == data.join(NAME))
}

fn is_own(link: &Path, data: &Path) -> bool {
    is_indirect(link, data) || read_link(link).is_ok_and(|target| read_link(data.join(NAME)).is_ok_and(|twin| twin == target))
}

fn make(directory: &Path, data: &Path, binary: &Path) -> io::Result<()> {
    if read_link(directory.join(NAME)).is_ok_and(|target| target == binary) {
        return Ok(());
    }
    remove(directory, data)?;
    symlink(binary, data.join(NAME))?;
    symlink(binary, directory.join(NAME))
}

fn remove(directory: &Path, data: &Path) -> io::Result<()> {
    if is_own(&directory.join(NAME), data) {
        std::fs::remove_file(directory.join(NAME))?;
    }
    match std::fs::remove_file(data.join(NAME)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_link_is_replaced_and_removed() {
        let root = tempfile::tempdir().unwrap();
        let (directory, data, binary) = (root.path().join("bin"), root.path().join("data"), Path::new("/bin/sh"));
        [&directory, &data].iter().for_each(|directory| std::fs::create_dir(directory).unwrap());
        let link = directory.join(NAME);
        symlink(data.join(NAME), &link).unwrap();
        for _ in 0..2 {
            make(&directory, &data, binary).unwrap();
            assert_eq!(read_link(&link).unwrap(), binary);
        }
        remove(&directory, &data).unwrap();
        assert!(link.symlink_metadata().is_err() && data.join(NAME).symlink_metadata().is_err());
        symlink("/nowhere", &link).unwrap();
        assert!(make(&directory, &data, binary).is_err());
        remove(&directory, &data).unwrap();
        assert!(link.symlink_metadata().is_ok());
    }
}
