//! Which proxy leads to a server: the one that its kubeconfig names, else the environment's, which is read as Go's programs read it.

use std::net::IpAddr;

use anyhow::{Result, anyhow};
use client::proxy::Proxy;
use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;

/// The `proxy-url` of a cluster.
pub fn named(url: &str, cluster: &str) -> Result<Proxy> {
    let scheme = url.split_once("://").map_or("", |(scheme, _)| scheme).to_ascii_lowercase();
    let why = if matches!(scheme.as_str(), "http" | "https" | "socks5") {
        match Proxy::parse(url) {
            Some(proxy) => return Ok(proxy),
            None => format!("could not parse: {url}"),
        }
    } else {
        format!("unsupported scheme {scheme:?}, must be http, https, or socks5")
    };
    Err(anyhow!("invalid 'proxy-url' {url:?} for cluster {cluster:?}: {why}"))
}

/// What cannot be read as a proxy is none.
pub fn of_environment(server: &Uri) -> Option<Proxy> {
    let variable =
        |name: &str| [name, &name.to_lowercase()].into_iter().find_map(|name| std::env::var(name).ok().filter(|text| !text.is_empty()));
    let url = variable(if server.scheme_str() == Some("http") { "HTTP_PROXY" } else { "HTTPS_PROXY" })?;
    Proxy::parse(&url).filter(|_| !is_direct(server, &variable("NO_PROXY").unwrap_or_default()))
}

/// This machine always is. `exceptions` has names, addresses and ranges.
fn is_direct(server: &Uri, exceptions: &str) -> bool {
    let host = server.host().unwrap_or_default().to_lowercase();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    if host == "localhost" || address.is_some_and(|address| address.is_loopback()) {
        return true;
    }
    let port = format!(":{}", server.port_u16().unwrap_or(if server.scheme_str() == Some("http") { 80 } else { 443 }));
    exceptions.to_lowercase().split(',').map(str::trim).any(|entry| {
        // With another port it matches nothing. In an IPv6 address without brackets the last part is none.
        let name = entry.strip_suffix(&port).filter(|name| name.ends_with(']') || !name.contains(':')).unwrap_or(entry);
        if entry == "*" {
            true
        } else if address.is_some() {
            Matcher::builder().all("any").no(name.trim_matches(['[', ']'])).build().intercept(server).is_none()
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
    fn exceptions_are_gos() {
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

    #[test]
    fn a_kubeconfig_must_say_what_kind_of_proxy() {
        assert!(named("socks5://localhost:1080", "c").is_ok());
        assert_eq!(
            named("ftp://a", "c").unwrap_err().to_string(),
            "invalid 'proxy-url' \"ftp://a\" for cluster \"c\": unsupported scheme \"ftp\", must be http, https, or socks5"
        );
    }
}
