//! The whole API server as its clients see it. One program: each would be linked with the server again.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod admission;
mod aggregation;
mod audit;
mod auth;
mod connections;
mod conversion;
mod crds;
mod definitions;
mod encryption;
mod extensions;
mod fairness;
mod flags;
mod formats;
mod grpc;
mod issuers;
mod kms;
mod kubelets;
mod metrics;
mod overrides;
mod policies;
mod quota;
mod reads;
mod requests;
mod resource_metrics;
mod schemas;
mod server;
mod services;
mod stored;
mod traces;
mod verbs;
mod warnings;
mod webhooks;
mod writes;
