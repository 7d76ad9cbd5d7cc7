//! Gives components the applied version of a file that has been edited or deleted since.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use node_state::config::{arg_name, input_file};
use node_state::{Installation, layout};
use sha2::{Digest, Sha256};

/// An unchanged file keeps its path, so that errors name it and its component can reload it.
pub fn args(node: &Installation, args: &[String]) -> Result<Vec<String>> {
    let redirect = |arg: &String| match input_file(arg).and_then(|path| node.sources.files.get_key_value(path)) {
        Some((path, applied)) if !fs::read(path).is_ok_and(|present| present == applied.as_bytes()) => {
            Ok(format!("{}={}", arg_name(arg), private_copy(node, path, applied)?.display()))
        }
        _ => Ok(arg.clone()),
    };
    args.iter().map(redirect).collect()
}

fn private_copy(node: &Installation, path: &Path, text: &str) -> Result<PathBuf> {
    let digest = Sha256::new().chain_update(path.as_os_str().as_encoded_bytes()).chain_update(text).finalize();
    let directory = node.layout.applied_files().join(hex::encode(&digest[..8]));
    let (parent, name) = path.parent().zip(path.file_name()).context("a referenced file has no name")?;
    layout::write_private(&directory.join(name), text.as_bytes())?;
    // Admission configurations and kubeconfigs name other files by relative paths.
    for sibling in fs::read_dir(parent).into_iter().flatten().flatten() {
        let link = directory.join(sibling.file_name());
        if text.contains(&*sibling.file_name().to_string_lossy()) && link.symlink_metadata().is_err() {
            std::os::unix::fs::symlink(sibling.path(), &link).with_context(|| format!("linking {}", link.display()))?;
        }
    }
    Ok(directory.join(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_applied_and_reloaded_edits_reach_a_component() {
        let root = tempfile::tempdir().unwrap();
        let [admission, authentication, plugin] = ["admission", "authentication", "plugin"].map(|name| root.path().join(name));
        let write_all = |text| [&admission, &authentication, &plugin].iter().for_each(|path| fs::write(path, text).unwrap());
        let flags = format!(
            "kube-apiserver-arg: [admission-control-config-file={}, authentication-config={}]",
            admission.display(),
            authentication.display()
        );
        let mut node = Installation::example(root.path(), &flags);
        write_all("path: plugin");
        node.sources.read_files().unwrap();
        write_all("edited");
        node.sources.read_reloaded_files().unwrap();
        let given = args(&node, &node.config.kube_apiserver_arg).unwrap();
        let copy = input_file(&given[0]).unwrap();
        assert_eq!(fs::read_to_string(copy).unwrap(), "path: plugin");
        assert!(copy.with_file_name("plugin").exists());
        assert_eq!(input_file(&given[1]), Some(&*authentication));
    }
}
