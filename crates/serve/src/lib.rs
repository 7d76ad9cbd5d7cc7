//! The health and metrics endpoints of components that serve nothing else: in the clear (`plain`), or over TLS with the API server asked who may read
//! metrics (`secure`). Also the diagnostic pages that all components share.

#![forbid(unsafe_code)]

mod accept;
mod changes;
mod command_line;
mod delegated;
mod diagnostics;
mod exposition;
pub mod flags;
pub mod plain;
pub mod relay;
pub mod secure;
pub mod traces;

pub use command_line::CommandLine;
pub use diagnostics::Diagnostics;
pub use exposition::{Exposition, histogram};
pub use secure::Secure;
