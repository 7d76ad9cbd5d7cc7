//! A worker's certificates after the CA, the clock or the node's name has changed. The kubelet itself looks only at their age.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use node_state::{Installation, layout};
use pki::Certificate;
use pki::files::read_required;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Client,
    Server,
}

fn current(node: &Installation, purpose: Purpose) -> PathBuf {
    node.layout.kubelet().join(if purpose == Purpose::Client { "pki/kubelet-client-current.pem" } else { "pki/kubelet-server-current.pem" })
}

fn is_usable(node: &Installation, path: &Path, purpose: Purpose, ca_pem: &str) -> bool {
    let Ok(pem) = read_required(path) else { return false };
    let is_own = Certificate::from_pem(&pem).is_ok_and(|own| own.common_name.strip_prefix("system:node:") == Some(node.name()));
    is_own && pki::verify::check_chain(&pem, ca_pem, purpose == Purpose::Server, base::clock::now()).is_ok()
}

pub fn is_valid(node: &Installation, purpose: Purpose) -> bool {
    read_required(&node.layout.pki().join("ca.crt")).is_ok_and(|ca_pem| is_usable(node, &current(node, purpose), purpose, &ca_pem))
}

/// The newest of the client certificates that the kubelet has kept which `ca_pem` accepts now.
pub fn usable_client(node: &Installation, ca_pem: &str) -> Option<PathBuf> {
    let entries = std::fs::read_dir(node.layout.kubelet().join("pki")).ok()?.flatten();
    let files = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("kubelet-client-")).map(|entry| entry.path());
    files.filter(|path| !path.is_symlink() && is_usable(node, path, Purpose::Client, ca_pem)).max()
}

/// Before the kubelet starts: returns to an earlier client certificate, or makes the kubelet request what it lacks.
pub fn repair(node: &Installation) -> Result<()> {
    let (client, ca_pem) = (current(node, Purpose::Client), read_required(&node.layout.pki().join("ca.crt"))?);
    if !is_valid(node, Purpose::Client) {
        match usable_client(node, &ca_pem).as_deref().and_then(Path::file_name) {
            Some(earlier) => {
                layout::remove(&client)?;
                std::os::unix::fs::symlink(earlier, &client).with_context(|| format!("linking {}", client.display()))?;
            }
            None if node.layout.bootstrap_conf().exists() => layout::remove(&client)?,
            // The clock may be wrong now, and nothing could be requested anyway.
            None => return Ok(()),
        }
    }
    if is_valid(node, Purpose::Server) { Ok(()) } else { layout::remove(&current(node, Purpose::Server)) }
}

/// Makes the worker trust `bundle`. A start repeats the update of its kubeconfigs.
pub fn trust(node: &Installation, bundle: &str) -> Result<()> {
    // First under the previous CA, by which a kubeconfig of release 0.3.0 is recognized.
    crate::kubeconfigs::refresh_worker(node)?;
    pki::files::write(&node.layout.pki().join("ca.crt"), bundle.as_bytes(), pki::files::CERTIFICATE_MODE)?;
    crate::kubeconfigs::refresh_worker(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_from_the_future_are_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let node = Installation::example(directory.path(), "");
        let ca = crate::credentials::ensure(&node).unwrap().ca.unwrap();
        let issue = |path: PathBuf, hours| {
            let leaf = pki::Leaf { server: true, ..pki::Leaf::client("system:node:one", None) };
            let (pem, _) = ca.issue(&leaf, base::clock::now() + jiff::SignedDuration::from_hours(hours)).unwrap();
            layout::write(&path, pem.as_bytes()).unwrap();
        };
        issue(current(&node, Purpose::Client), 7500);
        issue(current(&node, Purpose::Server), 7500);
        repair(&node).unwrap();
        assert!(current(&node, Purpose::Client).exists() && current(&node, Purpose::Server).exists(), "there is no replacement");
        issue(node.layout.kubelet().join("pki/kubelet-client-2026.pem"), 0);
        repair(&node).unwrap();
        assert!(is_valid(&node, Purpose::Client) && !current(&node, Purpose::Server).exists());
    }
}
