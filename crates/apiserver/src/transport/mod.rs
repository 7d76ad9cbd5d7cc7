//! HTTP and TLS: bodies, negotiation, responses, the listener. Must not know kinds.

mod batched;
pub mod body;
mod certificates;
pub mod edge;
pub mod gzip;
pub mod held;
pub mod negotiate;
mod own_certificate;
pub mod pretty;
pub mod query;
pub mod response;
pub mod status;
pub mod tls;
mod unread;
pub mod websocket;
