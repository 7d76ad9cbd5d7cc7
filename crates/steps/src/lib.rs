//! Checks of a host and idempotent changes to it. The commands and the daemon decide which ones run.

#![forbid(unsafe_code)]

/// Prints a line for the user. A closed pipe (`oxikube status | head`) is not an error.
#[macro_export]
macro_rules! say {
    ($($text:tt)*) => { $crate::print_line(&format!($($text)*)) };
}

pub mod agent;
pub mod backups;
pub mod binary;
pub mod ca_rotation;
pub mod cleanup;
pub mod cluster_settings;
pub mod cluster_version;
pub mod components;
pub mod credentials;
pub mod drain;
pub mod encryption_check;
pub mod epoch;
pub mod erase;
pub mod etcd_config;
pub mod external_cni;
pub mod external_runtime;
pub mod fingerprints;
pub mod ha_request;
pub mod hints;
mod host_files;
pub mod join;
pub mod kubeconfigs;
pub mod labels;
pub mod managed_runtime;
pub mod neighbors;
mod network_settings;
pub mod objects;
pub mod permissions;
pub mod preflight;
pub mod probe;
pub mod process;
pub mod progress;
pub mod secrets_encryption;
pub mod shared_dashboard;
pub mod shortcut;
pub mod standard_paths;
pub mod stop_pods;
pub mod stored_objects;
pub mod teardown;
pub mod unit;

pub fn print_line(text: &str) {
    use std::io::Write;
    if let Err(error) = writeln!(std::io::stdout(), "{text}") {
        tracing::debug!(%error, "cannot write to standard output");
    }
}
