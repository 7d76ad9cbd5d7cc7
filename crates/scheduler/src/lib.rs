//! kube-scheduler: chooses a node for each pod that has none. `framework` names the extension points, `plugins` has a file per plugin, `state` is the
//! cluster as the plugins see it, `cycle` is one decision as a pure function of it, `placer` takes events and decides, `scheduler` runs it against the API.

#![forbid(unsafe_code)]

pub mod advice;
mod changes;
pub mod config;
pub mod cycle;
#[cfg(test)]
mod differential;
mod eviction;
mod extender;
pub mod filter_cache;
mod follow;
pub mod framework;
pub mod gangs;
pub mod no_fit;
mod outcome;
pub mod placer;
pub mod plugins;
mod pod_resources;
mod prebind;
pub mod preemption;
pub mod profile;
mod scheduler;
pub mod score_cache;
mod server;
pub mod state;
pub mod timings;
mod waiting;

pub use config::Options;
pub use scheduler::{Scheduler, SchedulerError};
