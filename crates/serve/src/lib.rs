//! The health and metrics endpoints of components that serve nothing else: in the clear (`plain`), or over TLS with the API server asked who may read
//! metrics (`secure`).

#![forbid(unsafe_code)]

pub mod flags;
pub mod plain;
pub mod secure;

pub use secure::Secure;
