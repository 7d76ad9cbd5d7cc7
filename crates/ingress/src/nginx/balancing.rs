//! Which backend and pod get a request: canaries, cookie affinity and consistent hashing. Stateless, so that all nodes agree.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use jiff::fmt::rfc2822::DateTimePrinter;
use ring::digest::{SHA256, digest};

use super::Pattern;
use super::reader::Reader;
use super::template::Template;
use crate::exchange::Exchange;
use crate::headers;
use crate::routes::Backend;
use crate::targets::Targets;

pub struct Canary {
    pub weight: u32,
    pub total: u32,
    /// Whether the affinity cookie keeps a client on the canary.
    pub(super) is_sticky: bool,
    header: Option<HeaderName>,
    value: Option<String>,
    pattern: Option<Pattern>,
    cookie: Option<String>,
}

impl Canary {
    pub fn parse(reader: &mut Reader<'_>) -> Option<Self> {
        if !reader.is_set("canary") {
            return None;
        }
        let total = reader.parsed("canary-weight-total").filter(|total| *total > 0).unwrap_or(100);
        let weight = reader.with("canary-weight", &format!("0 to {total}"), |text| text.parse().ok().filter(|weight| *weight <= total));
        Some(Self {
            weight: weight.unwrap_or(0),
            total,
            is_sticky: reader.choice("affinity-canary-behavior", &[("sticky", true), ("legacy", false)]).unwrap_or(true),
            header: reader.parsed("canary-by-header"),
            value: reader.parsed("canary-by-header-value"),
            pattern: reader.parsed("canary-by-header-pattern"),
            cookie: reader.parsed("canary-by-cookie"),
        })
    }

    /// `None` leaves the decision to the weight.
    pub(super) fn selects(&self, request: &HeaderMap) -> Option<bool> {
        let keyword = |text: &str| ["always", "never"].contains(&text).then_some(text == "always");
        let header = self.header.as_ref().and_then(|name| request.get(name)?.to_str().ok());
        let by_header = header.and_then(|text| match (&self.value, &self.pattern) {
            (Some(value), _) => (value == text).then_some(true),
            (None, Some(pattern)) => (pattern.matches(text) == Ok(true)).then_some(true),
            (None, None) => keyword(text),
        });
        by_header.or_else(|| keyword(headers::cookie(request, self.cookie.as_ref()?)?))
    }
}

pub enum Balancing {
    RoundRobin,
    Hash(Template),
    Cookie(Affinity),
}

/// The cookie's value is `KEY|BACKEND`. A persistent key identifies a pod; a balanced one is hashed over the current pods.
pub struct Affinity {
    name: String,
    path: Option<String>,
    attributes: String,
    expires: Option<u32>,
    is_secure: bool,
    is_persistent: bool,
    changes_on_failure: bool,
}

impl Balancing {
    pub fn parse(reader: &mut Reader<'_>) -> Self {
        reader.choice("load-balance", &[("round_robin", ())]);
        match reader.choice("affinity", &[("cookie", ())]) {
            Some(()) => Self::Cookie(Affinity::parse(reader)),
            None => reader.parsed("upstream-hash-by").map_or(Self::RoundRobin, Self::Hash),
        }
    }

    pub fn is_bound_to(&self, backend: &Backend, request: &HeaderMap) -> bool {
        matches!(self, Self::Cookie(affinity) if affinity.key(backend, request).is_some())
    }

    /// The pod that the request belongs to, and whether others may replace it if it fails.
    pub fn preferred(&self, backend: &Backend, targets: &Targets, request: &Exchange<'_>) -> Option<(SocketAddr, bool)> {
        match self {
            Self::RoundRobin => None,
            Self::Hash(key) => Some((rendezvous(hash(&key.expand(request)), targets)?, true)),
            Self::Cookie(affinity) => {
                let key = affinity.key(backend, &request.head.headers)?;
                let pod = match affinity.is_persistent {
                    true => targets.addresses.iter().copied().find(|pod| score(0, *pod) == key),
                    false => rendezvous(key, targets),
                };
                Some((pod?, affinity.changes_on_failure))
            }
        }
    }
}

impl Affinity {
    fn parse(reader: &mut Reader<'_>) -> Self {
        let mut word = |name| {
            let is_valid = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic() && !b";=,".contains(&byte));
            reader.with(name, "text without spaces or any of ;=,", |text| is_valid(text).then(|| text.to_owned()))
        };
        let (name, path, domain) = (word("session-cookie-name"), word("session-cookie-path"), word("session-cookie-domain"));
        let same_site = reader.choice("session-cookie-samesite", &["None", "Lax", "Strict"].map(|word| (word, word)));
        let attributes = [
            reader.parsed::<u32>("session-cookie-max-age").map(|seconds| format!("; Max-Age={seconds}")),
            domain.map(|domain| format!("; Domain={domain}")),
            same_site.map(|mode| format!("; SameSite={mode}")),
        ];
        Self {
            name: name.unwrap_or_else(|| "INGRESSCOOKIE".into()),
            path,
            attributes: attributes.into_iter().flatten().collect(),
            expires: reader.parsed("session-cookie-expires"),
            is_secure: reader.is_set("session-cookie-secure"),
            is_persistent: reader.choice("affinity-mode", &[("balanced", false), ("persistent", true)]).unwrap_or(false),
            changes_on_failure: reader.is_set("session-cookie-change-on-failure"),
        }
    }

    fn key(&self, backend: &Backend, request: &HeaderMap) -> Option<u64> {
        let suffix = backend_suffix(backend);
        // Paths with different backends each set a cookie of this name.
        headers::cookies(request, &self.name).find_map(|value| u64::from_str_radix(value.strip_suffix(&suffix)?, 16).ok())
    }

    /// The `Set-Cookie` value that binds the client to `pod`.
    pub fn cookie(&self, backend: &Backend, targets: &Targets, pod: SocketAddr, request: &Exchange<'_>) -> Option<HeaderValue> {
        let mut keys = std::iter::repeat_with(rand::random).take(targets.addresses.len() * 32);
        let key = if self.is_persistent { score(0, pod) } else { keys.find(|key| rendezvous(*key, targets) == Some(pod))? };
        let own =
            Some(request.route.source.path.as_str()).filter(|path| !path.is_empty() && !path.contains(['(', '[', '*', '+', '$', ';']));
        let path = self.path.as_deref().or(own).unwrap_or("/");
        let mut cookie = format!("{}={key:016x}{}; Path={path}{}; HttpOnly", self.name, backend_suffix(backend), self.attributes);
        if self.is_secure || request.is_tls {
            cookie.push_str("; Secure");
        }
        if let Some(seconds) = self.expires {
            let time = base::clock::now().checked_add(Duration::from_secs(seconds.into())).ok()?;
            cookie = format!("{cookie}; Expires={}", DateTimePrinter::new().timestamp_to_rfc9110_string(&time).ok()?);
        }
        cookie.parse().ok()
    }
}

/// Without the port, so that two paths to the same Service share a session.
fn backend_suffix(backend: &Backend) -> String {
    format!("|{:016x}", hash(&format!("{}/{}", backend.namespace, backend.service)))
}

/// Stable across releases, unlike the standard library's.
fn hash(text: &str) -> u64 {
    digest(&SHA256, text.as_bytes()).as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// Adding or removing a pod moves only the keys that it gains or loses.
fn rendezvous(key: u64, targets: &Targets) -> Option<SocketAddr> {
    targets.addresses.iter().copied().max_by_key(|pod| score(key, *pod))
}

fn score(key: u64, pod: SocketAddr) -> u64 {
    const GOLDEN_RATIO: u128 = 0x9e37_79b9_7f4a_7c15;
    let bits = match pod.ip() {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    };
    [pod.port().into(), bits as u64, (bits >> 64) as u64, 0].into_iter().fold(key, |state, word: u64| {
        let product = u128::from(state ^ word) * GOLDEN_RATIO;
        product as u64 ^ (product >> 64) as u64
    })
}
