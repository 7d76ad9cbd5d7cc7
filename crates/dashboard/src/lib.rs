//! The web dashboard: serves the bundled front end (`web/`) and relays its API requests with the user's own credentials.
//! Must not hold permissions of its own.

#![forbid(unsafe_code)]

mod assets;
mod diagnosis;
mod error;
mod guard;
mod login;
mod relay;
mod routes;
mod server;
mod sessions;
#[cfg(test)]
mod tests;
mod tls;

pub use error::StartError;
pub use login::{Login, OneTimeCode};
pub use server::Dashboard;
pub use tls::Tls;

type Body = client::kube::client::Body;
type Request = http::Request<hyper::body::Incoming>;
type Response = http::Response<Body>;
