//! The lifecycle of a node that `oxikube up` or `oxikube join` manages:
//!
//! ```text
//! defaults + file + flags -> Config -> plan(Config, Identity, observed host) -> Steps -> apply -> Supervisor
//! ```

#![forbid(unsafe_code)]

/// Prints a line for the user. A closed pipe (`oxikube status | head`) is not an error.
#[macro_export]
macro_rules! say {
    ($($text:tt)*) => { $crate::print_line(&format!($($text)*)) };
}

pub mod access;
pub mod addons;
pub mod backups;
pub mod ca_rotation;
mod cleanup;
pub mod config;
mod containerd;
pub mod credentials;
pub mod daemon;
mod datastore;
pub mod down;
mod etcd_endpoint;
mod external_cni;
mod external_runtime;
mod ha;
pub mod hints;
pub mod identity;
pub mod image;
mod installation;
mod join;
mod joining;
pub mod kubeadm_host;
pub mod layout;
pub mod leave;
mod legacy;
mod managed_runtime;
mod manifests;
pub mod migrate;
mod networking;
mod node_address;
pub mod notes;
mod observe;
mod obsolete_grants;
mod permissions;
pub mod plan;
mod preflight;
mod probe;
mod progress;
mod run;
pub mod runtime;
pub mod secrets_encryption;
pub mod servers;
pub mod shared_dashboard;
pub mod shortcut;
pub mod signals;
pub mod start;
pub mod status;
pub mod stop_pods;
mod supervisor;
pub mod support_bundle;
pub mod token;
mod unit;
pub mod upgrade;

pub use datastore::{connect_etcd, override_stores};
pub use installation::Installation;
pub use layout::Layout;
pub use unit::notify::notify_ready;

#[doc(hidden)]
pub fn print_line(text: &str) {
    use std::io::Write;
    if let Err(error) = writeln!(std::io::stdout(), "{text}") {
        tracing::debug!(%error, "cannot write to standard output");
    }
}
