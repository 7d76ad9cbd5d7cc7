//! The HTTP client for every server other than the Kubernetes API. Proxy variables, redirects and error messages follow Go's `net/http`, because
//! operators configure and debug those as they do upstream.

#![forbid(unsafe_code)]

mod blocking;
mod client;
mod connector;
mod environment;
mod error;
mod proxy;
mod redirect;
#[cfg(test)]
mod tests;
mod tls;

pub use self::blocking::{Blocking, BodyReader};
pub use self::client::{Body, Builder, Client, Executor};
pub use self::environment::Environment;
pub use self::error::{Cause, Error, describe_io};
pub use self::proxy::{Proxies, Proxy, tunnel};
pub use self::redirect::Redirects;
pub use self::tls::{system_roots, system_tls};
