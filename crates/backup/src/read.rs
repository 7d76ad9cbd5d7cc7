//! Reads an archive to its last byte, checks it, and optionally extracts it into scratch directories. Writes nowhere else.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Component, Path, PathBuf};

use flate2::read::MultiGzDecoder;
use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::encryption::AGE_MAGIC;
use crate::format::{FILES, FORMAT, MANIFEST, SNAPSHOT, VOLUMES};
use crate::progress::Counted;
use crate::volumes::extract::Extractor;
use crate::{AtPath, Error, Files, Identities, Manifest, Progress, Result, SavedFile, VolumeReport};

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
const MAX_MANIFEST_BYTES: u64 = 1 << 20;
const SHA256_BYTES: usize = 32;

pub struct Scratch {
    pub path: PathBuf,
    /// What must stay free on its disk.
    pub reserve: trash::Amount,
}

/// Where the large parts of an archive go.
pub struct Destination {
    /// An existing, empty directory. It needs room for the snapshot, and for the datastore that is built from it.
    pub datastore: Scratch,
    /// Created if the backup has volumes. Extracting them needs root, because their files keep their owners.
    pub volumes: Option<Scratch>,
}

impl Destination {
    pub fn without_volumes(path: PathBuf) -> Self {
        Self { datastore: Scratch { path, reserve: trash::Amount::default() }, volumes: None }
    }

    pub fn snapshot(&self) -> PathBuf {
        self.datastore.path.join(SNAPSHOT)
    }

    /// The directory of the extracted volumes, if there are any.
    pub fn extracted_volumes(&self) -> Option<PathBuf> {
        Some(self.volumes.as_ref()?.path.join(VOLUMES)).filter(|path| path.exists())
    }
}

/// What an intact archive contains.
pub struct Contents {
    pub manifest: Manifest,
    pub files: Files,
    pub snapshot_bytes: u64,
    pub volumes: VolumeReport,
    pub volume_bytes: u64,
}

fn damaged(cause: impl ToString) -> Error {
    // tar quotes the bytes that it could not parse.
    Error::Damaged(cause.to_string().chars().filter(|c| !c.is_control()).take(200).collect())
}

/// `bytes` is the length of `input`, for progress. After an error, the contents of `destination` must be discarded.
pub fn read(
    input: &mut dyn Read,
    bytes: Option<u64>,
    identities: &Identities,
    destination: Option<&Destination>,
    progress: &mut Progress,
) -> Result<Contents> {
    progress.begin("Reading the backup", bytes);
    let mut magic = Vec::new();
    input.take(AGE_MAGIC.len() as u64).read_to_end(&mut magic).map_err(damaged)?;
    let mut input = BufReader::new(magic.as_slice().chain(Counted(input, progress)));
    if magic == AGE_MAGIC {
        read_archive(&mut identities.decrypt(input)?, destination)
    } else if magic.starts_with(GZIP_MAGIC) {
        read_archive(&mut input, destination)
    } else {
        Err(Error::NotABackup)
    }
}

fn read_archive(input: &mut dyn Read, destination: Option<&Destination>) -> Result<Contents> {
    let mut archive = tar::Archive::new(MultiGzDecoder::new(input));
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(true);
    archive.set_overwrite(false);
    let mut entries = archive.entries().map_err(damaged)?;
    let first = entries.next().ok_or(Error::NotABackup)?.map_err(damaged)?;
    if *first.path_bytes() != *MANIFEST.as_bytes() {
        return Err(Error::NotABackup);
    }
    let mut contents = Contents {
        manifest: read_manifest(first)?,
        files: Files::default(),
        snapshot_bytes: 0,
        volumes: VolumeReport::default(),
        volume_bytes: 0,
    };
    let mut volumes = Extractor::new(destination.and_then(|destination| destination.volumes.as_ref()));
    for entry in entries {
        read_entry(entry.map_err(damaged)?, &mut contents, &mut volumes, destination)?;
    }
    (contents.volumes, contents.volume_bytes) = volumes.finish();
    // gzip's checksum and age's final tag follow the end of the tar file.
    io::copy(&mut archive.into_inner(), &mut io::sink()).map_err(damaged)?;
    if contents.snapshot_bytes == 0 {
        return Err(damaged("it has no datastore snapshot"));
    }
    Ok(contents)
}

fn read_manifest(entry: impl Read) -> Result<Manifest> {
    #[derive(Deserialize)]
    struct Versioned {
        format: u32,
    }
    let text = io::read_to_string(entry.take(MAX_MANIFEST_BYTES)).map_err(damaged)?;
    match serde_json::from_str(&text).map_err(damaged)? {
        Versioned { format } if format > FORMAT => Err(Error::Newer(format)),
        _ => serde_json::from_str(&text).map_err(damaged),
    }
}

fn read_entry(
    mut entry: tar::Entry<'_, impl Read>,
    contents: &mut Contents,
    volumes: &mut Extractor<'_>,
    destination: Option<&Destination>,
) -> Result<()> {
    let name = entry.path().map_err(damaged)?.into_owned();
    let kind = entry.header().entry_type();
    let unexpected = || Err(damaged(format!("unexpected entry {name:?}")));
    if !name.components().all(|part| matches!(part, Component::Normal(_))) || (name == Path::new(VOLUMES) && !kind.is_dir()) {
        return unexpected();
    }
    if name.starts_with(VOLUMES) {
        volumes.entry(entry, &name)?;
    } else if kind.is_file() && name == Path::new(SNAPSHOT) {
        contents.snapshot_bytes = entry.size();
        if let Some(Destination { datastore, .. }) = destination {
            crate::require_space(&datastore.path, entry.size().saturating_mul(2), datastore.reserve)?;
        }
        read_snapshot(&mut entry, contents.snapshot_bytes, destination.map(Destination::snapshot))?;
    } else if let (true, Ok(path)) = (kind.is_file(), name.strip_prefix(FILES)) {
        contents.files.check_room(path, entry.size())?;
        let mut file = SavedFile { mode: entry.header().mode().map_err(damaged)? & 0o777, content: Vec::new() };
        entry.read_to_end(&mut file.content).map_err(damaged)?;
        contents.files.0.insert(Path::new("/").join(path), file);
    } else {
        return unexpected();
    }
    Ok(())
}

fn read_snapshot(entry: &mut dyn Read, bytes: u64, copy_to: Option<PathBuf>) -> Result<()> {
    let mut copy: Box<dyn Write> = match &copy_to {
        Some(path) => Box::new(File::options().write(true).create_new(true).mode(0o600).open(path).at(path)?),
        None => Box::new(io::sink()),
    };
    let path = copy_to.unwrap_or_default();
    let (mut digest, mut buffer) = (Sha256::new(), vec![0; 128 << 10]);
    let mut pages = entry.take(bytes.saturating_sub(SHA256_BYTES as u64));
    while let length @ 1.. = pages.read(&mut buffer).map_err(damaged)? {
        digest.update(&buffer[..length]);
        copy.write_all(&buffer[..length]).at(&path)?;
    }
    let mut expected = [0; SHA256_BYTES];
    entry.read_exact(&mut expected).map_err(damaged)?;
    if digest.finalize()[..] != expected {
        return Err(damaged("the datastore snapshot does not match its SHA-256"));
    }
    copy.write_all(&expected).at(&path)
}
