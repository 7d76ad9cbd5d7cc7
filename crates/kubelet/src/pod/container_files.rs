//! The files that the kubelet gives a container beside its volumes: /etc/hosts, the termination message, bound sub-paths. What is to be done is
//! a value; doing it blocks.

use std::path::{Path, PathBuf};

use api::core::v1::Pod;

use super::spec;
use crate::volumes::subpath;

/// One thing to be there on the host before the container is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileJob {
    Write {
        path: PathBuf,
        bytes: Vec<u8>,
        mode: u32,
    },
    /// The node's own hosts file with the pod's aliases, for pods in the host's network.
    HostsOfNode {
        path: PathBuf,
        aliases: String,
    },
    /// Binds a part of a volume; `what` begins the error.
    SubPath {
        volume: PathBuf,
        relative: String,
        target: PathBuf,
        what: String,
    },
}

impl FileJob {
    pub fn run(self) -> Result<(), String> {
        match self {
            Self::Write { path, bytes, mode } => write(&path, &bytes, mode),
            Self::HostsOfNode { path, aliases } => {
                let node = std::fs::read_to_string("/etc/hosts").map_err(|error| format!("open /etc/hosts: {error}"))?;
                write(&path, hosts_of_node(&node, &aliases).as_bytes(), 0o644)
            }
            Self::SubPath { volume, relative, target, what } => {
                subpath::prepare(&volume, &relative, &target).map(drop).map_err(|cause| format!("{what}: {cause}"))
            }
        }
    }
}

/// In place, because the pod's other containers have this inode mounted.
fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("{}: {error}", path.display());
    if let Some(parent) = path.parent() {
        crate::files::create_dir(parent).map_err(failed)?;
    }
    crate::files::write(path, bytes, mode).map_err(failed)
}

pub fn host_aliases(pod: &Pod) -> String {
    let aliases = spec(pod).host_aliases.as_deref().unwrap_or_default();
    if aliases.is_empty() {
        return String::new();
    }
    let mut out = String::from("\n# Entries added by HostAliases.\n");
    for alias in aliases {
        out.push_str(&format!("{}\t{}\n", alias.ip, alias.hostnames.iter().flatten().cloned().collect::<Vec<_>>().join("\t")));
    }
    out
}

fn hosts_of_node(node: &str, aliases: &str) -> String {
    format!("# Kubernetes-managed hosts file (host network).\n{node}{aliases}")
}

pub fn hosts_of_pod(ips: &[String], host: &str, domain: &str, pod: &Pod) -> String {
    let mut out = String::from("# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n");
    out.push_str("fe00::0\tip6-localnet\nfe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n");
    for ip in ips {
        match domain.is_empty() {
            true => out.push_str(&format!("{ip}\t{host}\n")),
            false => out.push_str(&format!("{ip}\t{host}.{domain}\t{host}\n")),
        }
    }
    out + &host_aliases(pod)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn running_containers_never_see_an_empty_hosts_file() {
        let directory = tempfile::tempdir().unwrap();
        let (path, mounted) = (directory.path().join("etc-hosts"), directory.path().join("mounted"));
        let start_container = |hosts: &str| FileJob::Write { path: path.clone(), bytes: hosts.into(), mode: 0o644 }.run().unwrap();
        start_container("127.0.0.1 localhost\n");
        std::fs::hard_link(&path, &mounted).unwrap();
        std::thread::scope(|scope| {
            let starts = scope.spawn(|| (0..2000).for_each(|_| start_container("127.0.0.1 localhost\n")));
            while !starts.is_finished() {
                assert_eq!(std::fs::read_to_string(&mounted).unwrap(), "127.0.0.1 localhost\n");
            }
        });
        start_container("::1 shorter\n");
        assert_eq!(std::fs::read_to_string(&mounted).unwrap(), "::1 shorter\n");
    }

    #[test]
    fn hosts_files() {
        let pod: Pod =
            serde_json::from_value(json!({"spec": {"containers": [], "hostAliases": [{"ip": "1.2.3.4", "hostnames": ["a", "b"]}]}}))
                .unwrap();
        let text = hosts_of_pod(&["10.0.0.2".into()], "h", "s.n.svc.cluster.local", &pod);
        assert!(text.contains("10.0.0.2\th.s.n.svc.cluster.local\th\n"), "{text}");
        assert!(text.ends_with("\n# Entries added by HostAliases.\n1.2.3.4\ta\tb\n"), "{text}");
        let node = hosts_of_node("127.0.0.1 x\n", &host_aliases(&pod));
        assert!(node.starts_with("# Kubernetes-managed hosts file (host network).\n127.0.0.1 x\n") && node.ends_with("1.2.3.4\ta\tb\n"));
    }
}
