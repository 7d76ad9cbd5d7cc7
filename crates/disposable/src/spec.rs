//! What the user asks for, checked before anything is created.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::error::Error;

/// They share a /24.
const MAX_REAL_NODES: u32 = 250;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortMapping {
    pub host: SocketAddr,
    pub node: u16,
}

impl FromStr for PortMapping {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let mut parts = text.strip_suffix("/tcp").unwrap_or(text).rsplitn(3, ':');
        let mut port = || parts.next().and_then(|port| port.parse().ok()).map(NonZeroU16::get).ok_or(Error::InvalidPort);
        let (node, host) = (port()?, port()?);
        let address: IpAddr = match parts.next() {
            Some(address) => address.trim_matches(['[', ']']).parse().map_err(|_| Error::InvalidPort)?,
            None => Ipv4Addr::LOCALHOST.into(),
        };
        Ok(Self { host: (address, host).into(), node })
    }
}

/// All paths are absolute. Earlier releases read it too, so a new field needs a default.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Spec {
    /// Includes the control planes, but not the nodes of a backup.
    pub nodes: u32,
    pub kind: Kind,
    /// A configuration file of `oxikube up`.
    pub config: Option<PathBuf>,
    /// Its text, if the command has read it. The path is then only for messages.
    pub config_text: Option<String>,
    /// Where the host serves the API. Port 0 is a free one.
    pub api_address: Option<SocketAddr>,
    /// Replaces `oxikube-NAME`.
    pub context: Option<String>,
    /// Keep the files if the cluster fails to start.
    pub retain: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub enum Kind {
    Real {
        control_planes: u32,
        ports: Vec<PortMapping>,
        registries: Option<PathBuf>,
    },
    #[default]
    Simulated,
    Copy(Backup),
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Backup {
    pub file: PathBuf,
    /// The age private key.
    pub identity: Option<PathBuf>,
}

impl Kind {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Real { .. } => "real",
            Self::Simulated => "simulated",
            Self::Copy(_) => "copy",
        }
    }

    pub fn default_nodes(&self) -> u32 {
        match self {
            Self::Real { control_planes, .. } => *control_planes,
            Self::Simulated => 1,
            Self::Copy(_) => 0,
        }
    }

    pub(crate) fn is_real(&self) -> bool {
        matches!(self, Self::Real { .. })
    }
}

impl Spec {
    pub(crate) fn api_address(&self) -> SocketAddr {
        self.api_address.unwrap_or((Ipv4Addr::LOCALHOST, 0).into())
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        let (min, max) = if self.kind.is_real() { (self.kind.default_nodes(), MAX_REAL_NODES) } else { (0, kubelet::hollow::MAX_NODES) };
        if !(min..=max).contains(&self.nodes) {
            return Err(Error::NodeCount { min, max });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_published_on_loopback_by_default() {
        for (text, host) in [("8080:80", "127.0.0.1:8080"), ("0.0.0.0:1:80/tcp", "0.0.0.0:1"), ("[::1]:2:80", "[::1]:2")] {
            assert_eq!(text.parse::<PortMapping>().unwrap(), PortMapping { host: host.parse().unwrap(), node: 80 });
        }
        for text in ["", "80", "0:80", "80:65536", "53:53/udp", "name:1:2", ":1:2"] {
            assert!(text.parse::<PortMapping>().is_err(), "{text}");
        }
    }
}
