//! What the user asks for, checked before anything is created.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use api::release::Release;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::real_spec::RealSpec;

/// They share a /24.
const MAX_REAL_NODES: u32 = 250;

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
    /// Resources of each hollow node, over the defaults.
    pub capacity: Vec<(String, String)>,
    /// Overrides the configuration file.
    pub kubernetes_version: Option<Release>,
    /// Replaces `oxikube-NAME`.
    pub context: Option<String>,
    /// Keep the files if the cluster fails to start.
    pub retain: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub enum Kind {
    Real(Box<RealSpec>),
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
            Self::Real(_) => "real",
            Self::Simulated => "simulated",
            Self::Copy(_) => "copy",
        }
    }

    pub fn default_nodes(&self) -> u32 {
        match self {
            Self::Real(real) => real.control_planes,
            Self::Simulated => 1,
            Self::Copy(_) => 0,
        }
    }

    pub(crate) fn is_real(&self) -> bool {
        matches!(self, Self::Real(_))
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
        if let Kind::Real(real) = &self.kind { real.check(self.nodes) } else { Ok(()) }
    }
}
