//! Removes or measures a tree that a tenant has written. `std::fs::remove_dir_all` descends into mounts, and needs a stack frame and a descriptor
//! per level. This walk keeps one directory open and returns through `..`.

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use crate::space::mount_of;
use crate::{Amount, Error, Result, at};

const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);
/// Deeper levels are left out of error messages.
const NAMED_LEVELS: usize = 32;

/// Removes a file or a tree of any depth, if it exists. A symbolic link is unlinked, never followed. Mount points, `path` included, are left
/// untouched. After a mount point or a failure it removes all that it can, and then returns the error.
pub fn remove(path: &Path) -> Result<()> {
    walk(path, &mut |parent, name, status| {
        rustix::fs::unlinkat(parent, name, if is_directory(status) { AtFlags::REMOVEDIR } else { AtFlags::empty() })
    })
}

/// What `remove` would free.
pub fn usage(path: &Path) -> Result<Amount> {
    let (mut total, mut linked) = (Amount::default(), HashSet::new());
    let walked = walk(path, &mut |_, _, status| {
        if is_directory(status) || status.st_nlink == 1 || linked.insert(identity(status)) {
            total.bytes += u64::try_from(status.st_blocks).unwrap_or(0) * 512;
            total.inodes += 1;
        }
        Ok(())
    });
    match walked {
        Ok(()) | Err(Error::MountPoints(_)) => Ok(total),
        Err(error) => Err(error),
    }
}

fn is_directory(status: &Stat) -> bool {
    FileType::from_raw_mode(status.st_mode) == FileType::Directory
}

fn identity(status: &Stat) -> (u64, u64) {
    (status.st_dev, status.st_ino)
}

/// Receives each entry with its parent directory, and a directory after its contents.
type Visitor<'a> = &'a mut dyn FnMut(&OwnedFd, &OsStr, &Stat) -> rustix::io::Result<()>;

struct Level {
    name: OsString,
    status: Stat,
    /// Entries that have not been visited.
    pending: Vec<OsString>,
}

struct Walk<'a> {
    visitor: Visitor<'a>,
    mount: u64,
    /// The directory of the last level.
    current: OwnedFd,
    levels: Vec<Level>,
    mount_points: Vec<PathBuf>,
    failure: Option<Error>,
}

fn walk(path: &Path, visitor: Visitor<'_>) -> Result<()> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(Errno::INVAL).map_err(at(path))?;
    let current = match rustix::fs::open(Path::new(".").join(parent), DIRECTORY | OFlags::PATH, Mode::empty()) {
        Err(Errno::NOENT) => return Ok(()),
        opened => opened.map_err(at(parent))?,
    };
    let top = Level { name: parent.into(), status: rustix::fs::fstat(&current).map_err(at(parent))?, pending: vec![name.into()] };
    let mount = mount_of(&current).map_err(at(parent))?;
    let mut walk = Walk { visitor, mount, current, levels: vec![top], mount_points: Vec::new(), failure: None };
    while let Some(level) = walk.levels.last_mut() {
        match level.pending.pop() {
            Some(name) => {
                let entered = walk.enter(&name);
                walk.note(&name, entered);
            }
            None => walk.leave().map_err(at(path))?,
        }
    }
    match walk.failure {
        Some(error) => Err(error),
        None if walk.mount_points.is_empty() => Ok(()),
        None => Err(Error::MountPoints(walk.mount_points)),
    }
}

impl Walk<'_> {
    fn enter(&mut self, name: &OsStr) -> io::Result<()> {
        let status = rustix::fs::statat(&self.current, name, AtFlags::SYMLINK_NOFOLLOW)?;
        if !is_directory(&status) {
            return Ok((self.visitor)(&self.current, name, &status)?);
        }
        let directory = rustix::fs::openat(&self.current, name, DIRECTORY | OFlags::NOFOLLOW, Mode::empty())?;
        if mount_of(&directory)? != self.mount {
            return Err(Errno::BUSY.into());
        }
        let mut pending = Vec::new();
        for entry in Dir::read_from(&directory)? {
            match entry?.file_name().to_bytes() {
                b"." | b".." => {}
                child => pending.push(OsStr::from_bytes(child).to_owned()),
            }
        }
        self.levels.push(Level { name: name.into(), status: rustix::fs::fstat(&directory)?, pending });
        self.current = directory;
        Ok(())
    }

    fn leave(&mut self) -> io::Result<()> {
        let (Some(finished), Some(parent)) = (self.levels.pop(), self.levels.last()) else { return Ok(()) };
        self.current = rustix::fs::openat(&self.current, "..", DIRECTORY | OFlags::PATH, Mode::empty())?;
        // Otherwise a concurrent rename could lead the walk out of its tree.
        if identity(&rustix::fs::fstat(&self.current)?) != identity(&parent.status) {
            return Err(io::Error::other("a directory was moved while it was being read"));
        }
        let visited = (self.visitor)(&self.current, &finished.name, &finished.status);
        self.note(&finished.name, visited.map_err(Into::into));
        Ok(())
    }

    fn note(&mut self, name: &OsStr, result: io::Result<()>) {
        let Err(cause) = result else { return };
        let levels = self.levels.iter().take(NAMED_LEVELS).map(|level| level.name.as_os_str());
        let path = levels.chain((self.levels.len() > NAMED_LEVELS).then_some(OsStr::new("..."))).chain([name]).collect();
        match cause.kind() {
            io::ErrorKind::NotFound => {}
            io::ErrorKind::DirectoryNotEmpty if !self.mount_points.is_empty() => {}
            io::ErrorKind::ResourceBusy => self.mount_points.push(path),
            _ => _ = self.failure.get_or_insert(Error::Io { path, cause }),
        }
    }
}
