//! kube-proxy: Services and their endpoints become rules of the packet filter.
//!
//! `feed` follows objects, `model` keeps what rules read of them. For the mode nftables `sets` has most Services and `compile` makes a ruleset value of
//! the others (KEP-3866); `iptables` makes chains for the older mode. `host` keeps either in the kernel, `flows` finds connections that lead nowhere,
//! `complaints` tells what a Service cannot have, `service` is the loop around them. Must never touch rules that are not its own, nor write to the API,
//! except for events and the `guard`'s annotation of its own Node.

#![forbid(unsafe_code)]

mod changes;
pub mod compile;
mod complaints;
mod feed;
pub mod flows;
mod guard;
pub mod health;
mod idle;
pub mod iptables;
mod limits;
pub mod metrics;
pub mod model;
pub mod options;
pub mod service;
pub mod sets;
mod unreachable;
pub mod writer;

pub use guard::GuardOptions;
pub use options::{Config, Options};
pub use service::{Error, Proxy, cleanup, prepare};
