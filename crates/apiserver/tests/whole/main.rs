//! The whole API server as its clients see it. One program: each would be linked with the server again.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod admission;
mod aggregation;
mod audit;
mod auth;
mod conversion;
mod crds;
mod encryption;
mod fairness;
mod flags;
mod formats;
mod issuers;
mod kubelets;
mod metrics;
mod overrides;
mod policies;
mod quota;
mod reads;
mod resource_metrics;
mod server;
mod services;
mod stored;
mod verbs;
mod warnings;
mod webhooks;
mod writes;
