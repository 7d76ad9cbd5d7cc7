//! Stops pods from exchanging frames directly across the bridge, where policies do not see them.
//!
//! Bridge port isolation would also drop what br_netfilter translates and bridges, such as Service traffic. The rules apply
//! only while a pod of this node is isolated, so that multicast between pods works on the other nodes.

use std::collections::BTreeMap;

use host::ruleset::{Chain, Family, Table, removal};
use host::{Net, TableReconciler};

use crate::TABLE;

#[derive(Default)]
pub enum BridgeFilter {
    #[default]
    Unknown,
    Absent,
    Present(TableReconciler),
    Unsupported,
}

impl BridgeFilter {
    pub fn write(&mut self, net: &dyn Net, is_needed: bool) -> Result<(), host::Error> {
        match self {
            Self::Unsupported => {}
            Self::Absent if !is_needed => {}
            _ if !is_needed => {
                remove(net)?;
                *self = Self::Absent;
            }
            Self::Present(keeper) => _ = keeper.write(net, vec![table()])?,
            Self::Unknown | Self::Absent => {
                let mut keeper = TableReconciler::default();
                *self = match keeper.write(net, vec![table()]) {
                    Ok(_) => Self::Present(keeper),
                    // Failing here would leave all other policy rules unwritten.
                    Err(host::Error::Program { message, .. }) if message.contains("not supported") || message.contains("No such file") => {
                        tracing::error!(
                            message,
                            "the kernel lacks CONFIG_NF_TABLES_BRIDGE: datagrams between pods of this node can bypass network policies"
                        );
                        Self::Unsupported
                    }
                    Err(error) => return Err(error),
                };
            }
        }
        Ok(())
    }
}

pub fn remove(net: &dyn Net) -> Result<(), host::Error> {
    match net.filter_contents(Family::Bridge, TABLE)? {
        Some(_) => net.nft(&removal(Family::Bridge, TABLE)),
        None => Ok(()),
    }
}

/// The host ends of pods' interfaces are named `oxi` and a hash.
fn table() -> Table {
    let chain = |hook, rule: &str| Chain { hook: Some(hook), rules: vec![format!("iifname \"oxi*\" {rule} drop")] };
    let chains = BTreeMap::from([
        // Before br_netfilter (priority 0) rewrites the destination of translated packets.
        ("unicast".to_owned(), chain("type filter hook prerouting priority -200", "meta pkttype other")),
        // Not in prerouting: the node itself must still receive ARP and neighbour discovery.
        ("multicast".to_owned(), chain("type filter hook forward priority -200", "meta pkttype { broadcast, multicast }")),
    ]);
    Table { family: Family::Bridge, name: TABLE.into(), chains, sets: BTreeMap::new() }
}
