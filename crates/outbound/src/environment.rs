//! `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`, with Go's matching rules. hyper-util's matcher has curl's, which differ for loopback, ports and wildcards.

use std::net::IpAddr;
use std::sync::LazyLock;

use http::Uri;
use ipnet::IpNet;
use parking_lot::RwLock;

use crate::Proxy;
use crate::connector::{endpoint, is_https};

pub(crate) static CURRENT: LazyLock<RwLock<Environment>> = LazyLock::new(|| RwLock::new(Environment::inherited()));

/// The values of the proxy variables. Empty means unset.
#[derive(Clone)]
pub struct Environment {
    pub http_proxy: String,
    pub https_proxy: String,
    pub no_proxy: String,
}

impl Environment {
    /// The variables that this process was started with.
    pub fn inherited() -> Self {
        let read = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let variable = |name: &str| read(name).or_else(|| read(&name.to_lowercase())).unwrap_or_default();
        Self { http_proxy: variable("HTTP_PROXY"), https_proxy: variable("HTTPS_PROXY"), no_proxy: variable("NO_PROXY") }
    }

    /// Overrides the inherited variables for every client of this process.
    pub fn install(self) {
        *CURRENT.write() = self;
    }

    /// As in Go, a value that is not a proxy URL is ignored.
    pub(crate) fn proxy_for(&self, server: &Uri) -> Option<Proxy> {
        let url = if is_https(server) { &self.https_proxy } else { &self.http_proxy };
        if url.is_empty() || is_direct(server, &self.no_proxy) { None } else { Proxy::parse(url) }
    }
}

fn is_direct(server: &Uri, no_proxy: &str) -> bool {
    let (host, port) = endpoint(server);
    let (host, port) = (host.to_lowercase(), format!(":{port}"));
    let address = host.parse::<IpAddr>().ok();
    if host == "localhost" || address.is_some_and(|address| address.is_loopback()) {
        return true;
    }
    no_proxy.to_lowercase().split(',').map(str::trim).any(|entry| {
        // An entry with another port matches nothing. The last group of an IPv6 address without brackets is not a port.
        let name = entry.strip_suffix(&port).filter(|name| name.ends_with(']') || !name.contains(':')).unwrap_or(entry);
        if entry == "*" {
            true
        } else if let Some(address) = address {
            name.trim_matches(['[', ']']).parse() == Ok(address) || name.parse::<IpNet>().is_ok_and(|cidr| cidr.contains(&address))
        } else if name.starts_with('.') || name.starts_with("*.") {
            host.ends_with(name.trim_start_matches('*'))
        } else {
            !name.is_empty() && format!(".{host}").ends_with(&format!(".{name}"))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_follows_go() {
        for (server, exceptions, wanted) in [
            ("localhost:6443", "", true),
            ("127.0.0.2", "", true),
            ("[::1]:6443", "", true),
            ("a.corp", "", false),
            ("10.0.0.1", "*", true),
            ("a.corp", "x, A.corp", true),
            ("a.corp", "corp", true),
            ("a.corp", "orp,,", false),
            ("a.corp", "*.corp", true),
            ("a.corp", ".a.corp", false),
            ("a.corp", "corp:443", true),
            ("a.corp:6443", "corp:443", false),
            ("10.1.2.3:6443", "10.0.0.0/8", true),
            ("10.1.2.3:6443", "10.1.2.3:6443", true),
            ("10.1.2.3:6443", "10.1.2.3:443,10.2.0.0/16,3", false),
            ("[fd00::1]", "fd00::/8", true),
            ("[fd00::1]", "[fd00::1]:443", true),
        ] {
            assert_eq!(is_direct(&format!("https://{server}").parse().unwrap(), exceptions), wanted, "{server} {exceptions}");
        }
    }
}
