//! Reads what a kustomization names, and confines it to its directory or repository.

use std::cell::RefCell;
use std::collections::hash_map::{Entry, HashMap};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::Value;
use tokio::runtime::Handle;

use super::fields::{self, Kustomization};
use super::git::Remote;
use super::provenance::Origin;
use crate::files::reason;
use crate::sanitize::redact_url;
use crate::{parse, web};

const NAMES: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];

/// The checkouts of one build, which are removed when it ends.
#[derive(Default)]
pub struct Workspace(RefCell<HashMap<(String, String, bool), tempfile::TempDir>>);

impl Workspace {
    fn checkout(&self, remote: &Remote) -> Result<PathBuf> {
        match self.0.borrow_mut().entry((remote.url.clone(), remote.reference.clone(), remote.has_submodules)) {
            Entry::Occupied(entry) => canonical(entry.get().path()),
            Entry::Vacant(entry) => canonical(entry.insert(Handle::current().block_on(remote.checkout())?).path()),
        }
    }
}

#[derive(Clone)]
pub struct Loader<'a> {
    workspace: &'a Workspace,
    /// The directory of the kustomization, without symlinks.
    pub root: PathBuf,
    pub origin: Origin,
    is_unrestricted: bool,
    checkout: Option<PathBuf>,
    ancestors: Vec<PathBuf>,
}

impl<'a> Loader<'a> {
    pub fn new(workspace: &'a Workspace, target: &str, is_unrestricted: bool) -> Result<Self> {
        let start =
            Self { workspace, root: PathBuf::new(), origin: Origin::default(), is_unrestricted, checkout: None, ancestors: Vec::new() };
        Ok(Self { origin: Origin::default(), ..start.open(target)? })
    }

    pub fn may_be_directory(&self, entry: &str) -> bool {
        let is_manifest = |path: &str| [".yaml", ".yml", ".json"].iter().any(|extension| path.ends_with(extension));
        self.root.join(entry).is_dir() || Remote::parse(entry).is_some() && !entry.split('?').next().is_some_and(is_manifest)
    }

    /// The loader for a base or a component.
    pub fn open(&self, entry: &str) -> Result<Self> {
        let mut child = Self { root: self.root.join(entry), origin: self.origin.join(entry), ..self.clone() };
        if let Some(remote) = Remote::parse(entry).filter(|_| !child.root.exists()) {
            let is_from_network = self.checkout.is_some() && !self.origin.repo.starts_with("file://");
            ensure!(!(is_from_network && remote.url.starts_with("file://")), "security; a remote base may not use a local repository");
            let checkout = self.workspace.checkout(&remote)?;
            (child.root, child.is_unrestricted) = (checkout.join(&remote.directory), false);
            child.origin = Origin::in_repository(redact_url(&remote.url), remote.reference).join(&remote.directory);
            child.checkout = Some(checkout);
        }
        child.root = canonical(&child.root).context("must build at directory: not a valid directory")?;
        let root = child.root.display();
        ensure!(child.root.is_dir(), "must build at directory: '{root}': file is not directory");
        child.check_in_checkout(&child.root)?;
        ensure!(!self.ancestors.contains(&child.root), "cycle detected: candidate root '{root}' contains visited root");
        child.ancestors.push(child.root.clone());
        Ok(child)
    }

    pub fn is_remote(&self) -> bool {
        self.checkout.is_some()
    }

    /// A remote base must stay in its repository. The path need not exist yet.
    pub fn check_in_checkout(&self, path: &Path) -> Result<()> {
        let Some(checkout) = &self.checkout else { return Ok(()) };
        let resolved = clean(path).ancestors().find_map(|ancestor| ancestor.canonicalize().ok());
        ensure!(resolved.is_some_and(|path| path.starts_with(checkout)), "security; '{}' is outside the cloned repository", path.display());
        Ok(())
    }

    /// The file's name and contents.
    pub fn kustomization(&self) -> Result<(&'static str, Kustomization)> {
        let ([first, second, third], root) = (NAMES, self.root.display());
        match NAMES.into_iter().filter(|name| self.root.join(name).is_file()).collect::<Vec<_>>()[..] {
            [name] => Ok((name, fields::read(&self.read(name)?)?)),
            [] => bail!("unable to find one of '{first}', '{second}' or '{third}' in directory '{root}'"),
            _ => bail!("Found multiple kustomization files under: {root}"),
        }
    }

    pub fn read(&self, entry: &str) -> Result<Vec<u8>> {
        if is_url(entry) {
            return Handle::current().block_on(web::read(entry));
        }
        let path = canonical(&self.root.join(entry))?;
        let is_allowed = self.is_unrestricted || path.starts_with(&self.root);
        ensure!(is_allowed, "security; file '{}' is not in or below '{}'", path.display(), self.root.display());
        std::fs::read(&path).map_err(|error| anyhow!("open {}: {}", path.display(), reason(&error)))
    }

    pub fn value(&self, entry: &str) -> Result<Value> {
        parse::one(&self.read(entry)?).map_err(|error| anyhow!("{entry}: {error}"))
    }
}

pub fn is_url(entry: &str) -> bool {
    entry.starts_with("https://") || entry.starts_with("http://")
}

/// Whether an entry is YAML itself rather than a path.
pub fn is_inline(entry: &str) -> bool {
    entry.contains('\n') || entry.trim_start().starts_with('{')
}

fn canonical(path: &Path) -> Result<PathBuf> {
    path.canonicalize().map_err(|error| {
        let absolute = clean(&std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
        anyhow!("evalsymlink failure on '{}' : lstat {}: {}", path.display(), absolute.display(), reason(&error))
    })
}

/// Resolves `.` and `..` without the file system.
pub fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if cleaned.file_name().is_some() => _ = cleaned.pop(),
            part => cleaned.push(part),
        }
    }
    cleaned
}
