//! What one server answers. One program: each would be linked with the server again. What measures time stands beside it, alone.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../common/mod.rs"]
mod common;

mod auth;
mod auth_clients;
mod clients;
mod etcdctl;
mod gateway;
mod http;
mod lines;
mod marks;
mod proxies;
mod refusals;
mod snapshot;
mod suite;
