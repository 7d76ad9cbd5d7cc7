//! The registry's files. Blobs and manifests are stored once by digest, for all repositories. Every call blocks.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::route::{Failure, is_digest};

pub struct Storage(PathBuf);

/// What a tag or digest of a repository refers to.
#[derive(Serialize, Deserialize)]
pub struct Descriptor {
    pub media_type: String,
    pub digest: String,
}

impl Storage {
    /// Discards unfinished uploads.
    pub fn open(root: PathBuf) -> io::Result<Self> {
        ["blobs", "uploads", "repositories"].iter().try_for_each(|name| fs::create_dir_all(root.join(name)))?;
        fs::read_dir(root.join("uploads"))?.try_for_each(|entry| fs::remove_file(entry?.path()))?;
        Ok(Self(root))
    }

    pub fn blob(&self, digest: &str) -> PathBuf {
        self.0.join("blobs").join(digest)
    }

    pub fn upload(&self, id: &str) -> PathBuf {
        self.0.join("uploads").join(id)
    }

    fn repository(&self, name: &str) -> PathBuf {
        self.0.join("repositories").join(name.replace('/', "+"))
    }

    pub fn begin_upload(&self) -> io::Result<String> {
        let id = format!("{:032x}", rand::random::<u128>());
        File::create_new(self.upload(&id)).map(|_| id)
    }

    pub fn commit(&self, id: &str, digest: &str) -> Result<(), Failure> {
        let (mut file, mut hash) = (File::open(self.upload(id))?, Sha256::new());
        io::copy(&mut file, &mut hash)?;
        if digest != format!("sha256:{:x}", hash.finalize()) {
            fs::remove_file(self.upload(id))?;
            return Err(Failure::Digest);
        }
        file.sync_all()?;
        Ok(fs::rename(self.upload(id), self.blob(digest))?)
    }

    /// Returns the digest.
    pub fn put_manifest(&self, repository: &str, reference: &str, media_type: &str, bytes: &[u8]) -> Result<String, Failure> {
        let digest = format!("sha256:{:x}", Sha256::digest(bytes));
        if is_digest(reference) && reference != digest {
            return Err(Failure::Digest);
        }
        let manifest = serde_json::from_slice(bytes).ok().filter(Value::is_object).ok_or(Failure::Manifest)?;
        let parts = manifest["layers"].as_array().into_iter().flatten().chain([&manifest["config"]]);
        let mut needed = parts.filter(|part| part["urls"].is_null()).filter_map(|part| part["digest"].as_str());
        if let Some(missing) = needed.find(|digest| !is_digest(digest) || !self.blob(digest).exists()) {
            return Err(Failure::MissingBlob(missing.to_owned()));
        }
        let write = |path: PathBuf, bytes: &[u8]| pki::files::write(&path, bytes, 0o600).map_err(io::Error::other);
        write(self.blob(&digest), bytes)?;
        let descriptor = serde_json::json!(Descriptor { media_type: media_type.to_owned(), digest: digest.clone() }).to_string();
        [digest.as_str(), reference].iter().try_for_each(|name| write(self.repository(repository).join(name), descriptor.as_bytes()))?;
        Ok(digest)
    }

    pub fn manifest(&self, repository: &str, reference: &str) -> Result<Descriptor, Failure> {
        let bytes = fs::read(self.repository(repository).join(reference)).map_err(missing("MANIFEST_UNKNOWN"))?;
        Ok(serde_json::from_slice(&bytes).map_err(io::Error::other)?)
    }

    pub fn tags(&self, repository: &str) -> Result<Vec<String>, Failure> {
        names(&self.repository(repository)).map_err(missing("NAME_UNKNOWN"))
    }

    pub fn repositories(&self) -> io::Result<Vec<String>> {
        names(&self.0.join("repositories"))
    }
}

pub fn missing(code: &'static str) -> impl Fn(io::Error) -> Failure {
    move |error| if error.kind() == io::ErrorKind::NotFound { Failure::NotFound(code) } else { error.into() }
}

fn names(directory: &Path) -> io::Result<Vec<String>> {
    let all = fs::read_dir(directory)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<String> = all.filter(|name| !name.starts_with('.') && !is_digest(name)).map(|name| name.replace('+', "/")).collect();
    names.sort();
    Ok(names)
}
