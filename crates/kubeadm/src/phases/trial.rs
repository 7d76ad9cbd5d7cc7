//! `--dry-run`: phases write below another root, and what they have written is shown.

use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::root::{KUBERNETES, Root};
use crate::settings::Settings;
use crate::text::say;

/// Its files go when it is dropped.
pub struct Trial(tempfile::TempDir);

impl Trial {
    /// Has the certificates that are there: phases go on from them.
    pub fn new(command: &str, settings: &Settings) -> Result<Self> {
        let trial = Self(tempfile::Builder::new().prefix(&format!("kubeadm-{command}-dryrun")).tempdir()?);
        for place in [settings.cluster.certificates_dir.clone(), settings.pki("etcd"), KUBERNETES.to_owned()] {
            for entry in std::fs::read_dir(&place).into_iter().flatten().flatten().filter(|entry| entry.path().is_file()) {
                let path = entry.path();
                match std::fs::read_to_string(&path) {
                    Ok(text) => trial.root().write(&path, &text, pki::files::KEY_MODE)?,
                    // A file of somebody else's.
                    Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {}
                    Err(error) => return Err(error).with_context(|| format!("reading {}", path.display())),
                }
            }
        }
        Ok(trial)
    }

    pub fn root(&self) -> Root {
        Root(self.0.path().to_owned())
    }

    fn files(&self) -> Result<Vec<PathBuf>> {
        let (mut folders, mut files) = (vec![self.0.path().to_owned()], Vec::new());
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(&folder)? {
                let path = entry?.path();
                if path.is_dir() { folders.push(path) } else { files.push(path) }
            }
        }
        files.sort();
        Ok(files)
    }

    /// Keys only by their names.
    pub fn show(&self) -> Result<()> {
        for file in self.files()? {
            let name = format!("/{}", file.strip_prefix(self.0.path())?.display());
            if [".yaml", ".env"].iter().any(|ending| name.ends_with(ending)) {
                let text = std::fs::read_to_string(&file)?;
                say!(
                    "[dryrun] Would write file {name:?} with content:\n{}",
                    text.lines().map(|line| format!("\t{line}\n")).collect::<String>().trim_end()
                );
            } else {
                say!("[dryrun] Would write file {name:?}");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Flags;

    #[test]
    fn files_of_others_do_not_matter() {
        let folder = tempfile::tempdir().unwrap();
        let (ours, theirs) = (folder.path().join("ca.crt"), folder.path().join("store.p12"));
        std::fs::write(&ours, "x").unwrap();
        std::fs::write(&theirs, [0xff, 0xfe]).unwrap();
        let mut settings = Flags::default().settings().unwrap();
        settings.cluster.certificates_dir = folder.path().display().to_string();
        let root = Trial::new("init", &settings).unwrap();
        assert!(root.root().has(&ours) && !root.root().has(&theirs));
    }
}
