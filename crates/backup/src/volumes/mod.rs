//! Copies local-path volumes into an archive while pods write to them. A pod can replace any path with a symbolic link at any moment, so every
//! file is pinned by a descriptor before it is examined: no host file can end up in a tenant's volume. What cannot be read is left out and
//! reported, so that one volume never fails the backup of the others.

pub(crate) mod extract;
mod sparse;
mod xattrs;

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};
use tar::{Builder, EntryType, Header};

use crate::Progress;
use crate::catalog::Name;
use crate::format::VOLUMES;
use crate::progress::Counted;

/// Each level holds two descriptors and stack frames.
const MAX_DEPTH: usize = 200;
/// A longer path would exceed PATH_MAX when it is restored, and fail the whole restore.
const MAX_PATH_BYTES: usize = 3500;
/// The PAX record that holds the `VolumeReport`. Every tar reader ignores it.
const REPORT_KEY: &str = "comment";

/// What a backup has of the volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeReport {
    pub count: usize,
    /// Files that were written to while they were copied.
    pub changed_files: u64,
    /// By volume, the first path that is missing from the backup, and why.
    pub incomplete: BTreeMap<String, String>,
}

impl VolumeReport {
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.incomplete.iter().map(|(volume, cause)| format!("volume {volume} is incomplete: {cause}").replace(char::is_control, "?"))
    }
}

/// The backup that is being written, which may itself be on the volumes' disk.
pub(crate) struct Output {
    pub file: Metadata,
    pub directory: Metadata,
}

/// An error is the archive's.
pub(crate) fn append(
    archive: &mut Builder<&mut dyn Write>,
    root: &File,
    output: &Output,
    progress: &mut Progress,
) -> io::Result<VolumeReport> {
    progress.begin("Saving volumes", None);
    let mut walk = Walk { archive, output, progress, hard_links: HashMap::new(), report: VolumeReport::default() };
    let visited = walk.visit(root, Path::new(VOLUMES));
    walk.settle(Path::new(VOLUMES), visited)?;
    // A repeated directory, because earlier releases reject entries with other names.
    walk.archive.append_pax_extensions([(REPORT_KEY, &serde_json::to_vec(&walk.report)?[..])])?;
    walk.archive.append_data(&mut header(&root.metadata()?), VOLUMES, io::empty())?;
    Ok(walk.report)
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    /// The archive is intact, and the backup continues.
    #[error(transparent)]
    Source(#[from] io::Error),
    #[error(transparent)]
    Archive(io::Error),
}

struct Walk<'a, 'w> {
    archive: &'a mut Builder<&'w mut dyn Write>,
    output: &'a Output,
    progress: &'a mut Progress,
    /// The first name of each file of the current volume that has several.
    hard_links: HashMap<(u64, u64), PathBuf>,
    report: VolumeReport,
}

fn reopen_path(pinned: &File) -> String {
    format!("/proc/self/fd/{}", pinned.as_raw_fd())
}

fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

fn header(metadata: &Metadata) -> Header {
    let mut header = Header::new_gnu();
    header.set_metadata(metadata);
    header.set_mtime(metadata.mtime().max(0).unsigned_abs());
    header.set_size(0);
    header
}

/// Whether an entry of the volumes directory belongs to the node or the file system.
fn is_reserved(name: &OsStr) -> bool {
    name == "lost+found" || trash::RESERVED.iter().any(|reserved| name == *reserved)
}

impl Walk<'_, '_> {
    fn settle(&mut self, name: &Path, result: Result<(), Failure>) -> io::Result<()> {
        match result {
            Ok(()) => {}
            Err(Failure::Archive(cause)) => return Err(cause),
            Err(Failure::Source(cause)) if cause.kind() == io::ErrorKind::NotFound => self.report.changed_files += 1,
            Err(Failure::Source(cause)) => {
                let volume = name.iter().nth(1).map_or_else(|| "*".into(), |volume| volume.to_string_lossy().into_owned());
                let path: PathBuf = name.iter().skip(2).collect();
                self.report.incomplete.entry(volume).or_insert_with(|| format!("/{:.80}: {cause}", path.to_string_lossy()));
            }
        }
        Ok(())
    }

    /// Skips sockets, pipes and devices, which hold no data.
    fn visit(&mut self, pinned: &File, name: &Path) -> Result<(), Failure> {
        let (metadata, depth) = (pinned.metadata()?, name.iter().count());
        if depth > MAX_DEPTH || name.as_os_str().len() > MAX_PATH_BYTES {
            return Err(io::Error::other(format!("the path has more than {MAX_DEPTH} levels or {MAX_PATH_BYTES} bytes")).into());
        }
        let is_volume = depth == 2;
        if is_volume {
            // The inode number of a deleted file can reappear in another tenant's volume.
            self.hard_links.clear();
            self.report.count += usize::from(metadata.is_dir());
        }
        if metadata.is_dir() {
            self.append_directory(pinned, &metadata, name)
        } else if metadata.is_symlink() {
            let target = rustix::fs::readlinkat(pinned, "", Vec::new()).map_err(io::Error::from)?;
            self.append_symlink(header(&metadata), name, &target).map_err(Failure::Archive)?;
            if is_volume { Err(io::Error::other("it is a symbolic link, which is not followed").into()) } else { Ok(()) }
        } else if metadata.is_file() && identity(&metadata) != identity(&self.output.file) {
            self.append_file(pinned, &metadata, name)
        } else {
            Ok(())
        }
    }

    fn append_directory(&mut self, pinned: &File, metadata: &Metadata, name: &Path) -> Result<(), Failure> {
        self.append_xattrs(pinned, name).map_err(Failure::Archive)?;
        self.archive.append_data(&mut header(metadata), name, io::empty()).map_err(Failure::Archive)?;
        let has_backups = identity(metadata) == identity(&self.output.directory);
        for entry in fs::read_dir(reopen_path(pinned))? {
            let child = entry?.file_name();
            if (name == Path::new(VOLUMES) && is_reserved(&child)) || (has_backups && child.to_str().and_then(Name::parse).is_some()) {
                continue;
            }
            let path = name.join(&child);
            let visited = match rustix::fs::openat(pinned, &child, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty()) {
                Ok(opened) => self.visit(&opened.into(), &path),
                Err(cause) => Err(Failure::Source(cause.into())),
            };
            self.settle(&path, visited).map_err(Failure::Archive)?;
        }
        Ok(())
    }

    /// They apply to the next entry.
    fn append_xattrs(&mut self, pinned: &File, name: &Path) -> io::Result<()> {
        match xattrs::records(&reopen_path(pinned)) {
            Ok(records) => self.archive.append_pax_extensions(records.iter().map(|(key, value)| (key.as_str(), &value[..]))),
            Err(cause) => self.settle(name, Err(io::Error::other(format!("extended attributes: {cause}")).into())),
        }
    }

    /// `Builder::append_link` would normalize the target, in which some programs keep data.
    fn append_symlink(&mut self, mut header: Header, name: &Path, target: &std::ffi::CStr) -> io::Result<()> {
        if header.set_link_name_literal(target.to_bytes()).is_err() {
            let mut long = header.clone();
            long.set_entry_type(EntryType::GNULongLink);
            long.set_size(target.to_bytes_with_nul().len() as u64);
            self.archive.append_data(&mut long, "@LongLink", target.to_bytes_with_nul())?;
        }
        self.archive.append_data(&mut header, name, io::empty())
    }

    fn append_file(&mut self, pinned: &File, metadata: &Metadata, name: &Path) -> Result<(), Failure> {
        let mut header = header(metadata);
        if let Some(first) = self.hard_links.get(&identity(metadata)).filter(|_| metadata.nlink() > 1) {
            header.set_entry_type(EntryType::Link);
            return self.archive.append_link(&mut header, name, first).map_err(Failure::Archive);
        }
        let mut content = sparse::Content::of(File::open(reopen_path(pinned))?, metadata.len())?;
        let map = content.describe(&mut header);
        self.append_xattrs(pinned, name).map_err(Failure::Archive)?;
        self.archive.append_data(&mut header, name, map.chain(Counted(&mut content, self.progress))).map_err(Failure::Archive)?;
        if metadata.nlink() > 1 {
            self.hard_links.insert(identity(metadata), name.to_owned());
        }
        self.report.changed_files += u64::from(pinned.metadata()?.modified()? != metadata.modified()?);
        Ok(content.finish()?)
    }
}
