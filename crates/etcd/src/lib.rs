//! etcd's v3 gRPC protocol, both ends: `server` puts it over the embedded store, `EtcdKv` is a store somewhere else. Must decide nothing about keys or
//! revisions: that is the store's.

#![forbid(unsafe_code)]

mod bootstrap;
mod client;
mod convert;
mod errors;
#[cfg(any(test, feature = "fuzz"))]
#[doc(hidden)]
pub mod fuzz;
mod options;
pub mod pb;
mod peer;
mod proxy;
mod server;
pub mod snapshot;

pub use bootstrap::{SrvError, client_urls, urls::check_url};
pub use client::{ClientTls as EtcdTls, ConnectError, Dial, EtcdKv, Transport};
pub use options::{Asked, Options, OptionsError, command_line};
pub use proxy::{Proxy, ProxyError};
pub use server::{Error, Frontend, Server};

/// The version of etcd whose behaviour this is. Upstream's kubeadm takes no external etcd before 3.5.24.
pub const ETCD_VERSION: &str = "3.5.29";

/// The cluster's version: that of its members without the patch.
pub(crate) fn cluster_version() -> String {
    ETCD_VERSION.rsplit_once('.').map_or_else(|| ETCD_VERSION.to_owned(), |(minor, _)| format!("{minor}.0"))
}
