//! A node's configuration, identity, directories and health report. Starts nothing and does not use the network.

#![forbid(unsafe_code)]

pub mod backup_ledger;
pub mod config;
pub mod identity;
pub mod installation;
pub mod layout;
pub mod logs;
pub mod networking;
pub mod node_address;
pub mod notes;
pub mod ownership;
pub mod report;
pub mod servers;

pub use installation::{Installation, epoch};
pub use layout::Layout;
