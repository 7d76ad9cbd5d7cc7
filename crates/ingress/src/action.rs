//! What is done with a request that a rule holds for: which backend gets it, what is changed on the way. Ingresses and routes of the Gateway
//! API both become this. Pure.

use std::sync::atomic::{AtomicU32, Ordering};

use http::header::{HeaderMap, HeaderName, HeaderValue};
use http::{StatusCode, Uri};

use crate::nginx::Location;
use crate::routes::Backend;
use crate::upstream::Transport;

#[derive(Default)]
pub struct Action {
    /// For the path of an Ingress, which has no filters.
    pub location: Option<Location>,
    pub transport: Transport,
    pub filters: Filters,
    pub shares: Vec<Share>,
    pub turn: Turn,
}

/// A part of the requests.
#[derive(Debug)]
pub struct Share {
    /// Or what its requests are answered with, where there is no such backend.
    pub backend: Result<Backend, StatusCode>,
    pub weight: u32,
    pub filters: Filters,
}

#[derive(Debug, Default)]
pub struct Filters {
    pub request: Headers,
    pub answer: Headers,
    pub host: Option<HeaderValue>,
    pub path: Option<NewPath>,
    pub redirect: Option<Redirect>,
    pub mirrors: Vec<Mirror>,
    /// One of them is not known here: its requests are answered with an error.
    pub is_unknown: bool,
}

#[derive(Debug, Default)]
pub struct Headers {
    pub set: Vec<(HeaderName, HeaderValue)>,
    pub add: Vec<(HeaderName, HeaderValue)>,
    pub remove: Vec<HeaderName>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NewPath {
    Whole(String),
    /// In place of the part that the rule matched.
    Prefix(String),
}

#[derive(Debug, Default)]
pub struct Redirect {
    pub scheme: Option<String>,
    pub host: Option<String>,
    pub path: Option<NewPath>,
    pub port: Option<u16>,
    /// Without `port` and `scheme`, use the port in the request's `Host` instead of the listener's.
    pub keeps_client_port: bool,
    pub code: StatusCode,
}

/// A copy of some requests, whose answers nobody reads.
#[derive(Debug)]
pub struct Mirror {
    pub backend: Backend,
    pub part: u32,
    pub of: u32,
    pub turn: Turn,
}

/// Draws numbers that are spread evenly, also over a few draws.
#[derive(Debug, Default)]
pub struct Turn(AtomicU32);

impl Turn {
    /// Below `count`, which is not 0.
    fn draw(&self, count: u64) -> u64 {
        // Multiples of the golden ratio leave no gaps (Weyl's sequence).
        let point = self.0.fetch_add(1, Ordering::Relaxed).wrapping_mul(2_654_435_769);
        (u64::from(point) * count) >> 32
    }
}

impl Action {
    pub fn share(&self) -> Option<&Share> {
        if let [only] = self.shares.as_slice() {
            return (only.weight > 0).then_some(only);
        }
        let total: u64 = self.shares.iter().map(|share| u64::from(share.weight)).sum();
        let mut point = if total == 0 { return None } else { self.turn.draw(total) };
        self.shares.iter().find(|share| {
            let weight = u64::from(share.weight);
            let is_it = point < weight;
            point = point.saturating_sub(weight);
            is_it
        })
    }

    pub fn backends(&self) -> impl Iterator<Item = &Backend> {
        let filters = std::iter::once(&self.filters).chain(self.shares.iter().map(|share| &share.filters));
        let mirrors = filters.flat_map(|filters| &filters.mirrors).map(|mirror| &mirror.backend);
        self.shares.iter().filter_map(|share| share.backend.as_ref().ok()).chain(mirrors)
    }
}

impl Mirror {
    pub fn is_due(&self) -> bool {
        self.part >= self.of || self.turn.draw(u64::from(self.of)) < u64::from(self.part)
    }
}

impl Headers {
    pub fn apply(&self, headers: &mut HeaderMap) {
        for name in &self.remove {
            headers.remove(name);
        }
        for (name, value) in &self.set {
            headers.insert(name, value.clone());
        }
        for (name, value) in &self.add {
            headers.append(name, value.clone());
        }
    }
}

impl NewPath {
    /// `matched`: the prefix that the rule names, with or without a slash at its end.
    pub fn of(&self, matched: &str, path: &str) -> String {
        match self {
            Self::Whole(whole) => whole.clone(),
            Self::Prefix(new) => {
                let rest = path.get(matched.trim_end_matches('/').len()..).unwrap_or_default();
                let joined = format!("{}{rest}", new.trim_end_matches('/'));
                if joined.is_empty() { "/".into() } else { joined }
            }
        }
    }
}

impl Redirect {
    /// `port`: the default. `path`: the new one.
    pub fn location(&self, is_tls: bool, host: &str, port: u16, path: &str, uri: &Uri) -> String {
        let own = if is_tls { "https" } else { "http" };
        let scheme = self.scheme.as_deref().unwrap_or(own);
        let known = if scheme == "https" { 443 } else { 80 };
        let port = self.port.unwrap_or(if self.scheme.is_some() { known } else { port });
        let port = if port == known { String::new() } else { format!(":{port}") };
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        format!("{scheme}://{}{port}{path}{query}", self.host.as_deref().unwrap_or(host))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table of HTTPPathModifier's reference.
    #[test]
    fn a_new_prefix() {
        for (path, matched, new, expected) in [
            ("/foo/bar", "/foo", "/xyz", "/xyz/bar"),
            ("/foo/bar", "/foo", "/xyz/", "/xyz/bar"),
            ("/foo/bar", "/foo/", "/xyz", "/xyz/bar"),
            ("/foo/bar", "/foo/", "/xyz/", "/xyz/bar"),
            ("/foo", "/foo", "/xyz", "/xyz"),
            ("/foo/", "/foo", "/xyz", "/xyz/"),
            ("/foo/bar", "/foo", "", "/bar"),
            ("/foo/", "/foo", "", "/"),
            ("/foo", "/foo", "", "/"),
            ("/foo/", "/foo", "/", "/"),
            ("/foo", "/foo", "/", "/"),
        ] {
            assert_eq!(NewPath::Prefix(new.into()).of(matched, path), expected, "{path} {matched} {new}");
        }
    }

    #[test]
    fn redirects() {
        let check = |redirect: Redirect, is_tls, port, expected: &str| {
            let uri = "/foo/a?b=c".parse().unwrap();
            assert_eq!(redirect.location(is_tls, "h", port, "/foo/a", &uri), expected);
        };
        check(Redirect::default(), false, 80, "http://h/foo/a?b=c");
        check(Redirect::default(), false, 8080, "http://h:8080/foo/a?b=c");
        check(Redirect { scheme: Some("https".into()), ..Redirect::default() }, false, 8080, "https://h/foo/a?b=c");
        check(Redirect { host: Some("x".into()), port: Some(444), ..Redirect::default() }, true, 443, "https://x:444/foo/a?b=c");
    }

    #[test]
    fn shares_by_weight() {
        let share = |name: &str, weight| Share {
            backend: Ok(Backend { namespace: "n".into(), service: name.into(), port: crate::routes::Port::Number(80) }),
            weight,
            filters: Filters::default(),
        };
        let action = Action { shares: vec![share("a", 9), share("none", 0), share("b", 1)], ..Action::default() };
        let names: Vec<String> = (0..1000).map(|_| action.share().unwrap().backend.as_ref().unwrap().service.clone()).collect();
        let count = |name: &str, of: &[String]| of.iter().filter(|found| *found == name).count();
        assert!((895..=905).contains(&count("a", &names)) && count("none", &names) == 0, "{}", count("a", &names));
        assert!((1..=3).contains(&count("b", &names[..20])), "a few requests are spread as well");
        assert!(Action { shares: vec![share("a", 0)], ..Action::default() }.share().is_none());
    }
}
