//! The proxy that a kubeconfig names.

use anyhow::{Result, anyhow};
use outbound::Proxy;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kubeconfig_must_say_what_kind_of_proxy() {
        assert!(named("socks5://localhost:1080", "c").is_ok());
        assert_eq!(
            named("ftp://a", "c").unwrap_err().to_string(),
            "invalid 'proxy-url' \"ftp://a\" for cluster \"c\": unsupported scheme \"ftp\", must be http, https, or socks5"
        );
    }
}
