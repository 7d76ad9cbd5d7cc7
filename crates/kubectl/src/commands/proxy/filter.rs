//! Which requests the proxy lets through: pages of other sites could use it otherwise.

use anyhow::Result;
use regex::Regex;

use crate::commands::cp::clean;
use crate::flags::Given;

pub struct Filter {
    accept_hosts: Vec<Regex>,
    accept_paths: Vec<Regex>,
    reject_methods: Vec<Regex>,
    reject_paths: Vec<Regex>,
}

impl Filter {
    pub fn new(given: &Given) -> Result<Self> {
        let patterns = |flag: &str| -> Result<Vec<Regex>> {
            let text = given.text(flag);
            text.split(',').filter(|_| !text.is_empty()).map(|pattern| Ok(Regex::new(pattern)?)).collect()
        };
        Ok(Self {
            accept_hosts: patterns("accept-hosts")?,
            accept_paths: patterns("accept-paths")?,
            reject_methods: patterns("reject-methods")?,
            reject_paths: patterns("reject-paths")?,
        })
    }

    pub fn accepts(&self, method: &str, path: &str, host: &str) -> bool {
        let is = |patterns: &[Regex], text: &str| patterns.iter().any(|pattern| pattern.is_match(text));
        // Servers read `//api/x/../v1` as `/api/v1`.
        let shortest = clean(path) + if path.len() > 1 && path.ends_with('/') { "/" } else { "" };
        [path, &shortest].iter().all(|path| !is(&self.reject_paths, path) && is(&self.accept_paths, path))
            && !is(&self.reject_methods, method)
            && is(&self.accept_hosts, without_port(host))
    }
}

/// `localhost` of `localhost:8001`, `::1` of `[::1]:8001`; an address without port keeps its brackets.
fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) && (!name.contains(':') || name.ends_with(']')) => {
            name.trim_matches(['[', ']'])
        }
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::proxy::FLAGS;

    #[test]
    fn who_is_let_through() {
        let given =
            |words: &[&str]| Given::read(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>(), FLAGS.iter().collect()).unwrap();
        let usual = Filter::new(&given(&[])).unwrap();
        for (method, path, host, wanted) in [
            ("GET", "/api/v1/pods", "localhost:8001", true),
            ("GET", "/api/v1/pods", "127.0.0.1", true),
            ("GET", "/api/v1/pods", "[::1]", true),
            ("GET", "/api/v1/pods", "evil.example:8001", false),
            ("POST", "/api/v1/namespaces/a/pods/b/exec", "localhost", false),
            ("POST", "//api/v1/namespaces/a/pods/b/exec", "localhost", false),
            ("POST", "/x/../api/v1/namespaces/a/pods/b/attach", "localhost", false),
            ("POST", "/api/v1/namespaces/a/pods/b/portforward", "localhost", true),
        ] {
            assert_eq!(usual.accepts(method, path, host), wanted, "{path} {host}");
        }
        let reading = Filter::new(&given(&["--reject-methods=POST,PUT", "--accept-paths=^/api"])).unwrap();
        assert!(
            !reading.accepts("PUT", "/api", "localhost")
                && !reading.accepts("GET", "/x", "localhost")
                && reading.accepts("GET", "/api", "localhost")
        );
        assert!(Filter::new(&given(&["--accept-paths=("])).is_err());
    }
}
