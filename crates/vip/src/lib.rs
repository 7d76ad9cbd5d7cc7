//! Virtual IPs on a LAN, for the API server, LoadBalancer Services and Gateways.
//!
//! A virtual IP is never assigned to an interface. Its owner answers ARP and NDP for it, and DNAT rules deliver the packets. So it
//! exposes none of the node's other ports, and a node that hangs stops answering. `agent` finds the addresses that this node could
//! serve, and runs a `candidate` for each, which competes for the address's Lease by the rules in `election`.

mod agent;
mod candidate;
mod election;
mod frames;
mod lan;
mod redirect;
#[cfg(test)]
mod simulation;

pub use agent::{Options, run};
pub use lan::{AddressError, check};
pub use redirect::cleanup;
