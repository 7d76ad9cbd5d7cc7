//! Patterns of host names: a whole name, `.example.com` for every name below it, nothing for all names. Pure.

/// `*.Example.com` is `.example.com`.
pub fn pattern(text: &str) -> String {
    text.strip_prefix('*').unwrap_or(text).to_ascii_lowercase()
}

/// The inverse of [`pattern`].
pub fn display(pattern: &str) -> String {
    format!("{}{pattern}", if pattern.starts_with('.') { "*" } else { "" })
}

/// The patterns that hold for a host, the nearest first.
pub fn patterns(host: &str) -> impl Iterator<Item = &str> {
    let below = host.match_indices('.').filter(|(at, _)| *at > 0).map(|(at, _)| &host[at..]);
    std::iter::once(host).chain(below).chain((!host.is_empty()).then_some(""))
}

/// Whether one of a host's `patterns` also matches as an Ingress host, whose wildcard stands for a single label.
pub fn is_near(host: &str, pattern: &str) -> bool {
    !pattern.starts_with('.') || !host[..host.len() - pattern.len()].contains('.')
}

/// The names for which both hold.
pub fn common<'a>(one: &'a str, other: &'a str) -> Option<&'a str> {
    let (near, wide) = if one.len() >= other.len() { (one, other) } else { (other, one) };
    let holds = near == wide || wide.is_empty() || (wide.starts_with('.') && near.ends_with(wide));
    holds.then_some(near)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_holds_for_a_host() {
        assert_eq!(pattern("*.Example.com"), ".example.com");
        assert_eq!(patterns("a.b.com").collect::<Vec<_>>(), ["a.b.com", ".b.com", ".com", ""]);
        assert_eq!(patterns("").collect::<Vec<_>>(), [""]);
        for (one, other, both) in [
            ("a.b.com", ".b.com", Some("a.b.com")),
            ("", ".b.com", Some(".b.com")),
            (".a.b.com", ".b.com", Some(".a.b.com")),
            ("b.com", ".b.com", None),
            ("xb.com", "b.com", None),
            (".b.com", ".c.com", None),
        ] {
            assert_eq!((common(one, other), common(other, one)), (both, both), "{one} {other}");
        }
    }
}
