//! Directories in which this binary has the names of other programs, for envtest and for the command of `cluster run`.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
#[error("cannot create the link {}: {source}", path.display())]
pub struct LinkError {
    path: PathBuf,
    source: io::Error,
}

/// Replaces earlier links atomically, as parallel test runs may be using them. Never replaces another kind of file.
pub fn link(directory: &Path, names: &[&str]) -> Result<(), LinkError> {
    names.iter().try_for_each(|name| link_one(directory, name).map_err(|source| LinkError { path: directory.join(name), source }))
}

fn link_one(directory: &Path, name: &str) -> io::Result<()> {
    let (binary, path) = (std::env::current_exe()?, directory.join(name));
    match fs::read_link(&path) {
        Ok(target) if target == binary => return Ok(()),
        Err(error) if error.kind() == ErrorKind::InvalidInput => return Err(rustix::io::Errno::EXIST.into()),
        _ => fs::create_dir_all(directory)?,
    }
    let temporary = directory.join(format!(".{name}.{:08x}", rand::random::<u32>()));
    symlink(binary, &temporary)?;
    fs::rename(temporary, path)
}
