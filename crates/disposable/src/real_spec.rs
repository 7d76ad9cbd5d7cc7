//! The part of a spec that only real nodes have, with the syntax of its flags.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use node_state::config::Values;
use node_state::layout;
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// A mount must not hide these: the node would write its keys and data into the host's directory, or lose its programs.
const RESERVED: [&str; 7] = ["/etc/kubernetes/pki", layout::DATA, layout::RUN, "/var/run/oxikube", "/opt/oxikube", "/proc", "/usr/bin"];

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RealSpec {
    pub control_planes: u32,
    pub ports: Vec<PortMapping>,
    pub mounts: Vec<OnNodes<Mount>>,
    pub labels: Vec<OnNodes<Label>>,
    /// Settings of `oxikube up`. The files that they name are in the nodes, unlike those of `--config`.
    pub settings: Vec<OnNodes<Values>>,
    /// The text of `registries.yaml`.
    pub registries_text: Option<String>,
    /// A drop-in for containerd's configuration.
    pub containerd_config: Option<String>,
    /// The loopback port of the cluster's own registry.
    pub registry: Option<u16>,
    /// TCP ports of the host's loopback that the nodes reach on their own.
    pub host_ports: Vec<u16>,
    /// The names of the containers in this Docker or Podman network resolve in the cluster.
    pub container_network: Option<String>,
    /// Replaces the host's search domains.
    pub dns_search: Option<Vec<String>>,
    /// The default StorageClass is `standard` instead of `local-path`.
    pub standard_is_default: bool,
}

impl RealSpec {
    /// As in kind, without the cluster's prefix. Control planes come first.
    pub fn node_name(&self, index: usize) -> String {
        let worker = index.checked_sub(self.control_planes as usize);
        let (role, number) = worker.map_or(("control-plane", index + 1), |worker| ("worker", worker + 1));
        if number == 1 { role.to_owned() } else { format!("{role}{number}") }
    }

    pub(crate) fn check(&self, nodes: u32) -> Result<(), Error> {
        let known: Vec<String> = (0..nodes as usize).map(|index| self.node_name(index)).collect();
        let ports = self.ports.iter().map(|port| &port.target);
        let named = ports.chain(self.mounts.iter().map(|mount| &mount.node)).chain(self.labels.iter().map(|label| &label.node));
        match named.flatten().find(|name| !known.contains(name)) {
            Some(name) => Err(Error::UnknownNode { name: name.clone(), known: known.join(", ") }),
            None => Ok(()),
        }
    }
}

/// `VALUE[@NODE]`.
#[derive(Clone, Serialize, Deserialize)]
pub struct OnNodes<T> {
    pub value: T,
    /// `None`: all nodes.
    pub node: Option<String>,
}

pub fn on_node<'a, T>(all: &'a [OnNodes<T>], node: &'a str) -> impl Iterator<Item = &'a T> {
    all.iter().filter(move |entry| entry.node.as_ref().is_none_or(|only| only == node)).map(|entry| &entry.value)
}

fn split_node(text: &str) -> (&str, Option<String>) {
    // A path may contain '@' too.
    text.rsplit_once('@').filter(|(_, node)| !node.contains(['/', ':'])).map_or((text, None), |(rest, node)| (rest, Some(node.to_owned())))
}

impl<T: FromStr> FromStr for OnNodes<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        let (text, node) = split_node(text);
        Ok(Self { value: text.parse()?, node })
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortMapping {
    /// Port 0 is a free one.
    pub host: SocketAddr,
    pub node: u16,
    #[serde(default)]
    pub protocol: Protocol,
    /// The node's name. `None`: any node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
}

impl FromStr for PortMapping {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (text, target) = split_node(text);
        let (text, protocol) = match text.split_once('/').unwrap_or((text, "tcp")) {
            (text, "tcp") => (text, Protocol::Tcp),
            (text, "udp") => (text, Protocol::Udp),
            _ => return Err(Error::InvalidPort),
        };
        let mut parts = text.rsplitn(3, ':');
        let mut port = || parts.next().and_then(|port| port.parse().ok()).map(NonZeroU16::get).ok_or(Error::InvalidPort);
        let (node, host) = (port()?, port()?);
        let address: IpAddr = match parts.next() {
            Some(address) => address.trim_matches(['[', ']']).parse().map_err(|_| Error::InvalidPort)?,
            None => Ipv4Addr::LOCALHOST.into(),
        };
        Ok(Self { host: (address, host).into(), node, protocol, target })
    }
}

impl fmt::Display for PortMapping {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}->{}{}", self.host, self.node, if self.protocol == Protocol::Udp { "/udp" } else { "" })?;
        self.target.iter().try_for_each(|node| write!(formatter, "@{node}"))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    pub host: PathBuf,
    pub node: PathBuf,
    pub read_only: bool,
    /// What the host mounts below it later appears in the node too.
    pub propagate: bool,
}

impl Mount {
    pub fn new(host: PathBuf, node: &Path, read_only: bool, propagate: bool) -> Result<Self, Error> {
        if !node.is_absolute() || node.iter().any(|part| part == "..") {
            return Err(Error::MountPath(node.to_owned()));
        }
        match RESERVED.into_iter().find(|reserved| Path::new(reserved).starts_with(node)) {
            Some(reserved) => Err(Error::ReservedMount(reserved)),
            None => Ok(Self { host, node: node.components().collect(), read_only, propagate }),
        }
    }
}

impl FromStr for Mount {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (host, node, options) = match text.split(':').collect::<Vec<_>>()[..] {
            [host, node] => (host, node, Vec::new()),
            [host, node, options] => (host, node, options.split(',').collect()),
            _ => return Err(Error::InvalidMount),
        };
        if options.iter().any(|option| !matches!(*option, "ro" | "rw" | "rslave")) {
            return Err(Error::InvalidMount);
        }
        let host =
            std::fs::metadata(host).and_then(|_| std::path::absolute(host)).map_err(|cause| Error::MountSource(host.into(), cause))?;
        Self::new(host, Path::new(node), options.contains(&"ro"), options.contains(&"rslave"))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label(pub String, pub String);

impl FromStr for Label {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (key, value) = text.split_once('=').map_or((text, ""), |(key, value)| (key.trim(), value.trim()));
        match api::names::qualified_name(key).into_iter().chain(api::names::label_value(value)).next() {
            Some(problem) => Err(Error::InvalidLabel(text.to_owned(), problem.to_string())),
            None => Ok(Self(key.to_owned(), value.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_published_on_loopback_by_default() {
        let cases =
            [("8080:80", "127.0.0.1:8080->80"), ("0.0.0.0:1:80/tcp", "0.0.0.0:1->80"), ("[::1]:2:53/udp@worker", "[::1]:2->53/udp@worker")];
        for (text, expected) in cases {
            assert_eq!(text.parse::<PortMapping>().unwrap().to_string(), expected);
        }
        for text in ["", "80", "0:80", "80:65536", "53:53/sctp", "name:1:2", ":1:2"] {
            assert!(text.parse::<PortMapping>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_mount_cannot_hide_the_files_of_the_node() {
        let OnNodes { value, node } = "/:/a@b/c/:ro@worker2".parse::<OnNodes<Mount>>().unwrap();
        assert_eq!(value, Mount { host: "/".into(), node: "/a@b/c".into(), read_only: true, propagate: false });
        assert_eq!(node.unwrap(), "worker2");
        for text in ["/", "/:a", "/:/", "/:/var/lib", "/:/etc/kubernetes/", "/:/a/../etc", "/:/a:z", "/absent/path:/a"] {
            assert!(text.parse::<Mount>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_record_of_0_3_0_is_read() {
        let text = r#"{"control_planes": 1, "ports": [{"host": "127.0.0.1:1", "node": 2}], "registries": "/r.yaml"}"#;
        assert_eq!(serde_json::from_str::<RealSpec>(text).unwrap().ports, ["1:2".parse().unwrap()]);
    }
}
