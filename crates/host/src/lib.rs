//! Everything that touches the Linux kernel: links, addresses, routes, packet filters, sysctls, namespaces; and the programs that the host has.
//!
//! Decides nothing: callers say what they want as values, this crate does it or answers with an error that names the
//! thing that failed, the cause and, where there is one, the remedy. All calls block (a netlink request is answered within the
//! system call); from async code the slow ones, those that start `nft`, belong on a blocking thread.

pub mod cgroups;
pub mod cpus;
pub mod entries;
pub mod error;
pub mod fake;
pub mod filter;
mod fingerprint;
pub mod flows;
pub mod iptables;
pub mod linux;
pub mod mounts;
pub mod net;
mod netfilter;
mod netlink;
pub mod netns;
pub mod packet;
pub mod programs;
pub mod reconciler;
pub mod ruleset;
pub mod scratch;
mod sockets;
pub mod systemd;
pub mod turns;
mod watch;
pub mod wireguard;

pub use entries::{Entry, Words};
pub use error::{Error, Result};
pub use fake::FakeNet;
pub use fingerprint::Fingerprint;
pub use flows::Flow;
pub use linux::LinuxNet;
pub use net::{Address, Change, Link, LinkKind, Mac, Neighbour, Net, Route};
pub use reconciler::TableReconciler;
pub use sockets::{Listener, Port, holder as port_holder};
