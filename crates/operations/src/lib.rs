//! The commands that inspect or change a node. Each observes the host once, plans, and applies steps.

#![forbid(unsafe_code)]

pub mod capabilities;
mod fallback;
pub mod install;
pub mod kubeadm_host;
pub mod migrate;
mod observe;
pub mod plan;
mod portability;
pub mod restore;
pub mod rollback;
pub mod rotate_ca;
pub mod secrets_encrypt;
pub mod start;
pub mod status;
pub mod stop;
pub mod support_bundle;
pub mod take_over;
pub mod token;
pub mod upgrade;
