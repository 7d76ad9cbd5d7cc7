//! Recognizes annotations that restrict access and that this controller cannot enforce, so that their routes fail closed. Pure.

use std::sync::LazyLock;

use regex::Regex;

/// What an annotation protects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    Paths,
    /// nginx applies it to the `server` block, which also holds the paths of other Ingresses for the host.
    Host,
}

/// Annotation domains of other controllers, subdomains included. Their Ingresses reach this one when they name no class.
const DOMAINS: [&str; 6] = ["ingress.kubernetes.io", "nginx.org", "nginx.com", "haproxy.org", "haproxy-ingress.github.io", "konghq.com"];
const NAMES: [&str; 17] = [
    "allow-list",
    "auth-secret",
    "auth-type",
    "auth-url",
    "basic-auth-secret",
    "blacklist",
    "deny-list",
    "enable-modsecurity",
    "enable-owasp-core-rules",
    "inbound-cidrs",
    "jwt-key",
    "oauth",
    "plugins",
    "proxy-ssl-verify",
    "router.middlewares",
    "router.tls.options",
    "whitelist",
];

/// A snippet that consists only of comments and of nginx directives that cannot restrict access.
static HARMLESS_SNIPPET: LazyLock<Regex> = LazyLock::new(|| {
    let directive = concat!(
        r"add_header|more_set_headers|expires|charset|access_log|gzip\w*|proxy_buffer\w*|proxy_\w+_timeout|proxy_http_version",
        r"|client_max_body_size|proxy_set_header\s+(Upgrade|Connection)"
    );
    let argument = r##"(?u:"[^"\\]*"|'[^'\\]*'|[^\s;{}"'#\\]+)"##;
    Regex::new(&format!(r"(?-u)^(\s|#(?u:.*)(\n|$)|({directive})(\s+{argument})*\s*;)*$")).expect("the expression is constant")
});

/// For an annotation that this controller does not implement.
pub fn scope(key: &str, value: &str) -> Option<Scope> {
    let (domain, name) = key.split_once('/')?;
    let is_disabled = ["", "false", "off", "none"].iter().any(|word| value.trim().eq_ignore_ascii_case(word));
    if is_disabled || !DOMAINS.iter().any(|known| domain.ends_with(known)) {
        return None;
    }
    match name {
        _ if name.contains("snippet") && HARMLESS_SNIPPET.is_match(value) => None,
        "server-snippet" | "server-snippets" | "auth-tls-secret" | "auth-tls-verify-client" | "auth-tls-match-cn" => Some(Scope::Host),
        _ => (name.contains("snippet") || name.contains("source-range") || NAMES.contains(&name)).then_some(Scope::Paths),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snippet_is_a_guard_unless_it_is_known_to_be_harmless() {
        let closes = |snippet: &str| scope("nginx.ingress.kubernetes.io/configuration-snippet", snippet).is_some();
        for snippet in ["deny all;", "gzip on; return 403;", "# x\ninternal;", "if ($a) { }", "proxy_set_header X-User '';", "gzip \"a"] {
            assert!(closes(snippet), "{snippet}");
        }
        for snippet in [" ", "# deny all;", "more_set_headers \"Content-Security-Policy: a 'self'; b\";\nexpires 1d;\n"] {
            assert!(!closes(snippet), "{snippet}");
        }
    }

    #[test]
    fn other_guards() {
        assert_eq!(scope("nginx.ingress.kubernetes.io/server-snippet", "deny all;"), Some(Scope::Host));
        assert_eq!(scope("nginx.ingress.kubernetes.io/whitelist-source-ranges", "10.0.0.0/8"), Some(Scope::Paths));
        assert_eq!(scope("traefik.ingress.kubernetes.io/router.middlewares", "login@file"), Some(Scope::Paths));
        assert_eq!(scope("nginx.ingress.kubernetes.io/enable-modsecurity", "false"), None);
        assert_eq!(scope("example.com/snippet", "deny all;"), None);
    }
}
