//! Copies local-path volumes into an archive while pods write to them. A pod can replace any path with a symbolic link at any moment, so every
//! file is pinned by a descriptor before it is examined: no host file can end up in a tenant's volume.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use tar::{Builder, EntryType, Header};

use crate::format::VOLUMES;
use crate::progress::Counted;
use crate::{AtPath, Progress, Result};

/// Each level holds a descriptor and a stack frame.
const MAX_DEPTH: usize = 200;
/// A longer path would exceed PATH_MAX when it is restored, and fail the whole restore.
const MAX_PATH_BYTES: usize = 3500;

/// Returns how many files changed while they were read.
pub(crate) fn append(archive: &mut Builder<&mut dyn Write>, dir: &Path, progress: &mut Progress) -> Result<u64> {
    let root = match File::open(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        root => root.at(dir)?,
    };
    progress.begin("Saving volumes", None);
    let mut walk = Walk { archive, progress, hard_links: HashMap::new(), changed: 0 };
    walk.visit(&root, Path::new(VOLUMES))?;
    Ok(walk.changed)
}

struct Walk<'a, 'w> {
    archive: &'a mut Builder<&'w mut dyn Write>,
    progress: &'a mut Progress,
    /// The first name of each file that has several, by device and inode.
    hard_links: HashMap<(u64, u64), PathBuf>,
    changed: u64,
}

fn reopen_path(pinned: &File) -> String {
    format!("/proc/self/fd/{}", pinned.as_raw_fd())
}

impl Walk<'_, '_> {
    fn visit(&mut self, pinned: &File, name: &Path) -> Result<()> {
        if name.iter().count() > MAX_DEPTH || name.as_os_str().len() > MAX_PATH_BYTES {
            return Err(io::Error::other("the path is too long to be restored")).at(name);
        }
        let metadata = pinned.metadata().at(name)?;
        self.append(pinned, &metadata, name).at(name)?;
        if !metadata.is_dir() {
            return Ok(());
        }
        for entry in fs::read_dir(reopen_path(pinned)).at(name)? {
            let child = entry.at(name)?.file_name();
            match rustix::fs::openat(pinned, &child, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty()) {
                Err(rustix::io::Errno::NOENT) => self.changed += 1,
                opened => self.visit(&opened.map_err(io::Error::from).at(name)?.into(), &name.join(child))?,
            }
        }
        Ok(())
    }

    /// Skips sockets, pipes and devices, which hold no data.
    fn append(&mut self, pinned: &File, metadata: &Metadata, name: &Path) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_metadata(metadata);
        header.set_mtime(metadata.mtime().max(0).unsigned_abs());
        header.set_size(0);
        if metadata.is_dir() {
            self.archive.append_data(&mut header, name, io::empty())
        } else if metadata.is_symlink() {
            let target = rustix::fs::readlinkat(pinned, "", Vec::new())?;
            self.archive.append_link(&mut header, name, OsStr::from_bytes(target.as_bytes()))
        } else if metadata.is_file() {
            self.append_file(header, pinned, metadata, name)
        } else {
            Ok(())
        }
    }

    fn append_file(&mut self, mut header: Header, pinned: &File, metadata: &Metadata, name: &Path) -> io::Result<()> {
        if metadata.nlink() > 1 {
            let first = self.hard_links.entry((metadata.dev(), metadata.ino())).or_insert_with(|| name.to_owned());
            // Only within one volume: the inode number of a deleted file can reappear in another tenant's.
            if first != name && first.iter().nth(1) == name.iter().nth(1) {
                header.set_entry_type(EntryType::Link);
                return self.archive.append_link(&mut header, name, first);
            }
        }
        header.set_size(metadata.len());
        // Exactly the announced length, even if the file grows or shrinks.
        let content = File::open(reopen_path(pinned))?.chain(io::repeat(0)).take(metadata.len());
        self.archive.append_data(&mut header, name, Counted(content, self.progress))?;
        self.changed += u64::from(pinned.metadata()?.modified()? != metadata.modified()?);
        Ok(())
    }
}
