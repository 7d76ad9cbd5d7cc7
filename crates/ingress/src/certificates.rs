//! The certificate that a host shows: from Secrets, changed while connections go on.

use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::RwLock;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::ownership::{HostMap, Owners};

/// How long the certificate for hosts that have none holds; it is made anew at each start.
const OWN_DAYS: i64 = 365;

/// By pattern (`hosts`).
pub type ByHost = HostMap<Arc<CertifiedKey>>;

#[derive(Debug, Default)]
pub struct ByPort {
    pub ports: HashMap<u16, ByHost>,
    /// The administrator's certificate for hosts without one, and its port.
    pub default: Option<(u16, Arc<CertifiedKey>)>,
}

#[derive(Debug)]
pub struct Certificates {
    /// Those of each port.
    ports: RwLock<(ByPort, Arc<Owners>)>,
    /// Nobody believes it, but it lets those in who do not ask.
    own: Arc<CertifiedKey>,
}

impl Certificates {
    pub fn new() -> Result<Self, pki::Error> {
        let leaf = pki::Leaf::server("oxikube ingress", vec!["ingress.local".into()], Vec::new());
        let (certificate, key) = pki::authority::self_signed(&leaf, OWN_DAYS, base::clock::now())?;
        let own = Arc::new(pki::tls::certified_key(&certificate, &key.to_pem())?);
        Ok(Self { ports: RwLock::default(), own })
    }

    pub fn without_hosts(&self) -> Self {
        Self { ports: RwLock::default(), own: self.own.clone() }
    }

    pub fn set(&self, ports: ByPort, owners: Arc<Owners>) {
        *self.ports.write() = (ports, owners);
    }

    /// One that names the host, not one for whoever comes.
    pub fn has(&self, port: u16, host: &str) -> bool {
        self.find(port, host).is_some_and(|(pattern, _)| !pattern.is_empty())
    }

    fn find<'h>(&self, port: u16, host: &'h str) -> Option<(&'h str, Arc<CertifiedKey>)> {
        let (ByPort { ports, default }, owners) = &*self.ports.read();
        let default = default.as_ref().filter(|(own, _)| *own == port).map(|(_, key)| ("", key));
        ports.get(&port)?.find(host, owners.of(port, host)).or(default).map(|(pattern, key)| (pattern, key.clone()))
    }
}

/// What connections to one port are shown.
#[derive(Debug)]
pub struct AtPort {
    pub port: u16,
    pub all: Arc<Certificates>,
}

impl ResolvesServerCert for AtPort {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let host = hello.server_name().unwrap_or_default().to_ascii_lowercase();
        Some(self.all.find(self.port, &host).map_or_else(|| self.all.own.clone(), |(_, key)| key))
    }
}
