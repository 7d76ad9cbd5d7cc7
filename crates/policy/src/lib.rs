//! NetworkPolicies, enforced by the packet filter of the node on which a pod runs.
//!
//! `model` reads objects, `wide` those of policies for the whole cluster, which `definitions` follows where their kinds are installed, `cluster` keeps what they say and notes each change once, `rules` makes a ruleset value of it, which `host`
//! keeps in the kernel, `judge` finds open connections that are no longer allowed, `writer` does both, `gate` holds a new pod back until its rules are
//! there, `agent` is the loop around them. Must never touch a table that is not its own, nor write to the API.
//!
//! Every packet between pods is routed through the node (`bridge` enforces that), so all of it passes the hook `forward`. What the node itself sends to its pods and
//! gets from them does not, and is always allowed, as the documentation of network policies has it.

#![forbid(unsafe_code)]

pub mod agent;
mod bridge;
pub mod cluster;
mod definitions;
pub mod gate;
mod ingress_controller;
mod judge;
pub mod model;
pub mod ranges;
mod rules;
#[cfg(test)]
mod tests;
pub mod wide;
mod writer;

pub use agent::{Agent, check, cleanup};
pub use cluster::Cluster;
pub use judge::{Denial, DeniedBy};
pub use writer::Writer;

/// The tables of the packet filter, one for each address family.
pub const TABLE: &str = "oxikube-policy";
