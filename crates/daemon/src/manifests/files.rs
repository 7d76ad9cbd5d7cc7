//! Finds and parses the manifest files of a directory.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use kubectl::parse::values;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::complete::{self, Incomplete};
use super::objects::Id;

/// By path below the directory; an error says why the entry is unusable.
pub type Listing = BTreeMap<String, Result<File, String>>;

/// Compares equal while the file is unchanged.
#[derive(PartialEq)]
pub struct File {
    path: PathBuf,
    modified: Timestamp,
    /// Inode, size and ctime: `cp -p` and `mv` can keep the modification time.
    version: (u64, u64, i64, i64),
}

pub struct Manifest {
    pub checksum: String,
    pub modified: Timestamp,
    pub objects: Vec<(Id, Value)>,
}

/// A missing directory is empty.
pub fn list(root: &Path) -> Listing {
    let mut listing = Listing::new();
    match walk(root, "", &mut listing) {
        Err(error) if error.kind() != ErrorKind::NotFound => Listing::from([(root.display().to_string(), Err(error.to_string()))]),
        _ => listing,
    }
}

fn walk(directory: &Path, prefix: &str, listing: &mut Listing) -> io::Result<()> {
    trusted_metadata(directory)?;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if name.starts_with('.') || path.with_added_extension("skip").exists() {
            continue;
        }
        let name = format!("{prefix}{name}");
        // Links to directories are not followed, so there are no cycles.
        if entry.file_type()?.is_dir() {
            if let Err(error) = walk(&path, &format!("{name}/"), listing) {
                listing.insert(name, Err(error.to_string()));
            }
        } else if path.extension().is_some_and(|found| ["yaml", "yml", "json"].iter().any(|known| found.eq_ignore_ascii_case(known))) {
            listing.insert(name, File::stat(&path).map_err(|error| error.to_string()));
        }
    }
    Ok(())
}

/// Whoever can write a manifest is a cluster administrator.
fn trusted_metadata(path: &Path) -> io::Result<Metadata> {
    let metadata = fs::metadata(path)?;
    if metadata.mode() & 0o002 == 0 {
        Ok(metadata)
    } else {
        Err(io::Error::other("ignored because it is world-writable; run chmod o-w on it"))
    }
}

impl File {
    fn stat(path: &Path) -> Result<Self> {
        let metadata = trusted_metadata(path)?;
        ensure!(metadata.is_file(), "not a regular file");
        let version = (metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec());
        Ok(Self { path: path.to_owned(), modified: metadata.modified()?.try_into()?, version })
    }

    /// `copy` keeps the last version that was complete, also across a power cut.
    fn load(&self, copy: &Path) -> Result<Manifest> {
        let (bytes, previous) = (fs::read(&self.path)?, fs::read(copy).unwrap_or_default());
        if bytes != previous
            && let Some(pid) = complete::writer(&self.path)
        {
            return Err(Incomplete::BeingWritten(pid).into());
        }
        ensure!(Self::stat(&self.path)? == *self, "the file changed while it was read");
        let objects = parse(&bytes)?;
        ensure!(!complete::is_truncated(&bytes, &previous), Incomplete::Truncated);
        node_state::layout::write_private(copy, &bytes)?;
        Ok(Manifest { checksum: hex::encode(Sha256::digest(&bytes)), modified: self.modified, objects })
    }
}

/// Also returns the text of the files that failed.
pub fn load(listing: Listing, copies: &Path) -> (BTreeMap<String, Result<Manifest>>, Vec<String>) {
    let mut unloaded = Vec::new();
    let mut load = |name: &str, file: File| {
        steps::backups::create_private(copies)?;
        file.load(&copies.join(hex::encode(Sha256::digest(name)))).inspect_err(|_| unloaded.extend(fs::read_to_string(&file.path)))
    };
    let loaded =
        listing.into_iter().map(|(name, file)| (name.clone(), file.map_err(anyhow::Error::msg).and_then(|file| load(&name, file))));
    (loaded.collect(), unloaded)
}

fn parse(bytes: &[u8]) -> Result<Vec<(Id, Value)>> {
    let documents = values(bytes);
    // A failed download or a full disk leaves an empty file, which must not uninstall anything.
    ensure!(!documents.is_empty(), "the file is empty; to delete its objects, write `{{kind: List, items: []}}` to it");
    let mut objects = Vec::new();
    for (number, document) in (1..).zip(documents) {
        document
            .map_err(anyhow::Error::msg)
            .and_then(|value| flatten(value, &mut objects))
            .with_context(|| format!("document {number}"))?;
    }
    Ok(objects)
}

fn flatten(mut value: Value, objects: &mut Vec<(Id, Value)>) -> Result<()> {
    let is_list = value["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
    if let Some(Value::Array(items)) = value.get_mut("items").filter(|_| is_list) {
        return items.drain(..).try_for_each(|item| flatten(item, objects));
    }
    objects.push((Id::of(&value)?, value));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn only_trusted_manifests_are_listed() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        fs::create_dir(at("sub")).unwrap();
        for name in ["a.yaml", "sub/b.JSON", ".hidden.yaml", "a.yaml~", "off.yml", "off.yml.skip", "open.yaml"] {
            fs::write(at(name), "").unwrap();
        }
        fs::set_permissions(at("open.yaml"), fs::Permissions::from_mode(0o666)).unwrap();
        symlink(".", at("cycle")).unwrap();
        symlink("missing", at("dangling.yaml")).unwrap();
        let listing = list(directory.path());
        let found: Vec<_> = listing.iter().map(|(name, file)| (name.as_str(), file.is_ok())).collect();
        assert_eq!(found, [("a.yaml", true), ("dangling.yaml", false), ("open.yaml", false), ("sub/b.JSON", true)]);
        assert!(list(&at("missing")).is_empty());
    }

    #[test]
    fn one_bad_document_rejects_the_file() {
        let good = "apiVersion: v1\nkind: Secret\nmetadata: {name: a}\n";
        assert_eq!(parse(format!("{good}---\nkind: List\nitems: []").as_bytes()).unwrap().len(), 1);
        assert!(parse(b"# nothing\n").is_err());
        for bad in ["a: [hunter2", "hunter2", "kind: Secret", &good.replace("a}", "../a}"), &good.replace("a}", "a, namespace: 7}")] {
            let error = format!("{:#}", parse(format!("{good}---\n{bad}").as_bytes()).unwrap_err());
            assert!(error.starts_with("document 2: ") && !error.contains("hunter2"), "{error}");
        }
    }
}
