//! Networks for several test hosts: a namespace with a bridge for each, which routes between them. It has no way to this machine or further.

use anyhow::Result;
use namespaces::{Handle, Switch};

use crate::host::run;

/// Ends with its namespace.
pub struct Lans {
    switch: Switch,
}

impl Lans {
    pub fn new(count: u8) -> Result<Self> {
        let switch = Switch::new()?;
        switch.enable_routing()?;
        for lan in 0..count {
            let addresses = [format!("{}/24", Self::gateway(lan)).parse()?, format!("{}/64", Self::gateway_v6(lan)).parse()?];
            switch.add_bridge(&format!("lan{lan}"), &addresses)?;
        }
        Ok(Self { switch })
    }

    pub fn address(lan: u8, number: u8) -> String {
        format!("198.19.{lan}.{number}")
    }

    pub fn gateway(lan: u8) -> String {
        Self::address(lan, 254)
    }

    /// Hosts have one of each family.
    pub(crate) fn address_v6(lan: u8, number: u8) -> String {
        format!("fd19:{lan}::{number}")
    }

    pub(crate) fn gateway_v6(lan: u8) -> String {
        Self::address_v6(lan, 254)
    }

    /// Gives a host its `eth0`.
    pub(crate) fn plug(&self, host: Handle, lan: u8, number: u8) -> Result<()> {
        // A stable MAC address keeps the neighbours' caches valid when a host is plugged in again.
        let mac = host::Mac::of_ip(Self::address(lan, number).parse()?);
        Ok(self.switch.plug(&format!("port{lan}-{number}"), &format!("lan{lan}"), host, Some(mac))?)
    }

    /// Runs `work` on the router. Its sockets, and those of threads that it starts, reach every host and nothing else.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        self.switch.handle().enter_network(work)?
    }

    /// Runs an nftables script on the router, which is also the switch.
    pub fn nft(&self, script: &str) -> Result<()> {
        run(self.switch.handle().command("nft").arg(script))
    }
}
