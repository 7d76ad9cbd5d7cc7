//! Writes an archive. The file gets its name only when it is complete and synced.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use etcd::snapshot::{Freshness, Sink, SnapshotError, Source};
use flate2::Compression;
use flate2::write::GzEncoder;
use rustix::fs::{Mode, OFlags};
use tar::{Builder, EntryType, Header};

use crate::format::{FILES, MANIFEST, SNAPSHOT, TAR_BLOCK};
use crate::space::Guarded;
use crate::{AtPath, Error, Files, Manifest, Progress, Recipients, Result, VolumeReport, volumes};

pub(crate) const PARTIAL: &str = "partial";
const BUFFER_BYTES: usize = 128 << 10;

/// What goes into a backup.
pub struct Request {
    pub manifest: Manifest,
    pub files: Files,
    pub datastore: Source,
    /// The directory of local-path volumes, if they are included.
    pub volumes: Option<PathBuf>,
    pub recipients: Recipients,
    /// What must stay free on the disk that receives the backup.
    pub reserve: trash::Amount,
}

#[derive(Debug)]
pub struct Saved {
    pub bytes: u64,
    pub freshness: Freshness,
    pub volumes: VolumeReport,
}

/// Creates or replaces `path`, with mode 0600.
pub fn save(request: &Request, path: &Path, progress: &mut Progress) -> Result<Saved> {
    let partial = path.with_added_extension(PARTIAL);
    remove_abandoned(&partial)?;
    // Never an existing file: in a shared directory it could be another user's, or a link.
    let file = File::options().write(true).create_new(true).mode(0o600).open(&partial).at(path)?;
    file.lock().at(path)?;
    let saved = write_file(request, &file, path, progress).and_then(|saved| fs::rename(&partial, path).at(path).map(|()| saved));
    if saved.is_err() {
        let _ = fs::remove_file(&partial);
    }
    let dir = parent(path);
    saved.and_then(|saved| File::open(dir).and_then(|dir| dir.sync_all()).at(dir).map(|()| saved))
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Removes what an interrupted `save` left. A running one holds a lock on its file.
pub(crate) fn remove_abandoned(partial: &Path) -> Result<()> {
    let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match rustix::fs::open(partial, flags, Mode::empty()) {
        Err(rustix::io::Errno::NOENT) => return Ok(()),
        opened => File::from(opened.map_err(io::Error::from).at(partial)?),
    };
    file.try_lock().map_err(|_| Error::Busy(partial.to_owned()))?;
    fs::remove_file(partial).at(partial)
}

fn write_file(request: &Request, file: &File, path: &Path, progress: &mut Progress) -> Result<Saved> {
    let own = volumes::Output { file: file.metadata().at(path)?, directory: parent(path).metadata().at(path)? };
    let mut guarded = Guarded::new(file, path, request.reserve);
    let written = if request.recipients.is_empty() {
        write_archive(request, &mut guarded, &own, path, progress)
    } else {
        request.recipients.encrypt(&mut guarded).and_then(|mut encrypted| {
            let written = write_archive(request, &mut encrypted, &own, path, progress)?;
            encrypted.finish().at(path).map(|_| written)
        })
    };
    let (freshness, volumes) = guarded.refusal.map_or(written, Err)?;
    file.sync_all().at(path)?;
    Ok(Saved { bytes: file.metadata().at(path)?.len(), freshness, volumes })
}

fn write_archive(
    request: &Request,
    output: &mut dyn Write,
    own: &volumes::Output,
    path: &Path,
    progress: &mut Progress,
) -> Result<(Freshness, VolumeReport)> {
    let mut compressed = BufWriter::with_capacity(BUFFER_BYTES, GzEncoder::new(output, Compression::new(2)));
    let mut archive = Builder::new(&mut compressed as &mut dyn Write);
    append_files(&mut archive, request).at(path)?;
    let mut entry = SnapshotEntry { output: &mut **archive.get_mut(), bytes: 0, progress };
    let freshness = match request.datastore.write_to(&mut entry) {
        Err(SnapshotError::Stream(cause)) => return Err(cause).at(path),
        written => written?,
    };
    entry.finish().at(path)?;
    let volumes = match request.volumes.as_ref().filter(|dir| dir.symlink_metadata().is_ok()) {
        Some(dir) => volumes::append(&mut archive, &File::open(dir).at(dir)?, own, progress).at(path)?,
        None => VolumeReport::default(),
    };
    archive.into_inner().at(path)?;
    compressed.into_inner().map_err(io::IntoInnerError::into_error).and_then(GzEncoder::finish).at(path)?;
    Ok((freshness, volumes))
}

fn append_files(archive: &mut Builder<&mut dyn Write>, request: &Request) -> io::Result<()> {
    let manifest = serde_json::to_vec_pretty(&request.manifest)?;
    archive.append_data(&mut header(0o600, manifest.len() as u64), MANIFEST, &manifest[..])?;
    for (path, file) in &request.files.0 {
        let name = Path::new(FILES).join(path.strip_prefix("/").unwrap_or(path));
        archive.append_data(&mut header(file.mode, file.content.len() as u64), name, &file.content[..])?;
    }
    Ok(())
}

fn header(mode: u32, bytes: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::Regular);
    header.set_mode(mode);
    header.set_size(bytes);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(base::clock::now().as_second().unsigned_abs());
    header
}

/// A tar entry that the datastore pushes; `Builder` can only pull from a reader.
struct SnapshotEntry<'a> {
    output: &'a mut dyn Write,
    bytes: u64,
    progress: &'a mut Progress,
}

impl SnapshotEntry<'_> {
    fn finish(self) -> io::Result<()> {
        self.output.write_all(&vec![0; (self.bytes.next_multiple_of(TAR_BLOCK) - self.bytes) as usize])
    }
}

impl Sink for SnapshotEntry<'_> {
    fn begin(&mut self, bytes: u64) -> io::Result<()> {
        self.bytes = bytes;
        self.progress.begin("Saving the datastore", Some(bytes));
        let mut header = header(0o600, bytes);
        header.set_path(SNAPSHOT)?;
        header.set_cksum();
        self.output.write_all(header.as_bytes())
    }
}

impl Write for SnapshotEntry<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.output.write(bytes).inspect(|written| self.progress.advance(*written))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
