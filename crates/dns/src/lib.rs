//! Cluster DNS: answers names of Services and pods from the API's objects, forwards all others.
//! Source: kubernetes/dns docs/specification.md (1.1.0); where it is silent, CoreDNS's kubernetes plugin.
//!
//! `records` is the index of what can be asked, `answer` looks a question up in it, `wire` reads and writes messages, `forward` asks
//! other servers, `cache` keeps their answers, `corefile` says which of them do what, `chain` leads a question through them, `reload` takes a
//! changed Corefile, `sending` sends answers, `server` is sockets and loops. Must never write to the API, but for events.

#![forbid(unsafe_code)]

pub mod answer;
pub mod cache;
pub mod chain;
mod clients;
pub mod corefile;
pub mod forward;
pub mod metrics;
pub mod ready;
mod records;
mod reload;
mod sending;
pub mod server;
pub mod wire;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

pub use clients::Clients;
pub use reload::usual_corefile;
pub use server::{Dns, Error};

fn listened_at(text: &str) -> Result<SocketAddr, String> {
    let alone = |_| text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, 53));
    text.parse().or_else(alone).map_err(|_| "must be IP or IP:port".into())
}

#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Corefile to use; reloaded when it changes. Defaults to the one in ConfigMap kube-system/coredns, or else to the flags.
    #[arg(long)]
    pub conf: Option<PathBuf>,
    /// UDP and TCP listen addresses, on port 53 by default. Not a wildcard: responses must come from the queried address.
    #[arg(long = "dns-listen", value_delimiter = ',', default_value = "127.0.0.1:53", value_parser = listened_at)]
    pub listen: Vec<SocketAddr>,
    /// The cluster's domain.
    #[arg(long = "dns-domain", default_value = "cluster.local")]
    pub domain: String,
    /// TTL of cluster records, in seconds.
    #[arg(long = "dns-ttl", default_value_t = 5)]
    pub ttl: u32,
    /// Upstream nameservers (IP or IP:port); if unset, those of the resolv.conf file.
    #[arg(long = "dns-upstream", value_delimiter = ',')]
    pub upstreams: Vec<String>,
    /// File that lists the upstream nameservers; reloaded when it changes.
    #[arg(long = "dns-resolv-conf", default_value = "/etc/resolv.conf")]
    pub resolv_conf: PathBuf,
    /// Serves /health; unset: not served. CoreDNS's is 0.0.0.0:8080.
    #[arg(long = "dns-health-address")]
    pub health: Option<SocketAddr>,
    /// Serves /ready; unset: not served. CoreDNS's is 0.0.0.0:8181.
    #[arg(long = "dns-ready-address")]
    pub ready: Option<SocketAddr>,
    /// Serves /metrics; unset: not served. CoreDNS's is 0.0.0.0:9153.
    #[arg(long = "dns-metrics-address")]
    pub metrics: Option<SocketAddr>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_with_and_without_a_port() {
        for (text, address) in
            [("10.0.0.2", Some("10.0.0.2:53")), ("fd00::2", Some("[fd00::2]:53")), ("[fd00::2]:5", Some("[fd00::2]:5")), ("x:1", None)]
        {
            assert_eq!(listened_at(text).ok(), address.map(|address| address.parse().unwrap()), "{text}");
        }
    }
}
