//! URLs as Go reads a request's: absolute, or a path from the root.

use std::collections::BTreeMap;

use super::{Entry, entry, text};
use crate::cost::Price;
use crate::error::Error;
use crate::value::{Key, Opaque, Text, Value};

pub const ALL: &[Entry] = &[
    entry("url", &["(string) kubernetes.URL"], |args| Url::parse(text(args, 0)?).map(wrap).map_err(Error::failed), Price::Kept(1)),
    entry("isURL", &["(string) bool"], |args| Ok(Value::Bool(Url::parse(text(args, 0)?).is_ok())), Price::One),
    entry("getScheme", &["kubernetes.URL.() string"], |args| Ok(Value::made(of(args)?.scheme.as_str())), Price::One),
    entry("getHost", &["kubernetes.URL.() string"], |args| Ok(Value::made(of(args)?.host.as_str())), Price::One),
    entry("getHostname", &["kubernetes.URL.() string"], |args| Ok(Value::made(of(args)?.split_host().0)), Price::One),
    entry("getPort", &["kubernetes.URL.() string"], |args| Ok(Value::made(of(args)?.split_host().1)), Price::One),
    entry("getEscapedPath", &["kubernetes.URL.() string"], |args| Ok(Value::made(of(args)?.path.as_str())), Price::One),
    entry("getQuery", &["kubernetes.URL.() map<string, list<string>>"], query, Price::One),
];

#[derive(Debug, PartialEq)]
pub struct Url {
    text: String,
    scheme: String,
    host: String,
    path: String,
    query: String,
}

impl Opaque for Url {
    fn type_name(&self) -> &'static str {
        "kubernetes.URL"
    }

    fn is_equal(&self, other: &dyn Opaque) -> bool {
        (other as &dyn std::any::Any).downcast_ref::<Self>() == Some(self)
    }
}

/// Whether Go's net/url would take the text as that of a request.
pub fn is_url(text: &str) -> bool {
    Url::parse(text).is_ok()
}

fn wrap(url: Url) -> Value<'static> {
    Value::Opaque(std::sync::Arc::new(url))
}

fn of<'v>(args: &'v [Value<'_>]) -> Result<&'v Url, Error> {
    args[0].opaque().ok_or_else(Error::no_overload)
}

impl Url {
    pub fn parse(text: &str) -> Result<Self, String> {
        let fail = |cause: &str| Err(format!("parse {text:?}: {cause}"));
        if text.is_empty() {
            return fail("empty url");
        }
        if text.chars().any(|c| c.is_ascii_control()) {
            return fail("net/url: invalid control character in URL");
        }
        let is_scheme = |scheme: &str| {
            scheme.starts_with(|c: char| c.is_ascii_alphabetic()) && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
        };
        let (scheme, rest) = match text.split_once(':') {
            _ if text.starts_with('/') || text == "*" => ("", text),
            Some((scheme, rest)) if is_scheme(scheme) => (scheme, rest),
            Some(("", _)) => return fail("missing protocol scheme"),
            _ => return fail("invalid URI for request"),
        };
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (host, path) = match rest.strip_prefix("//").filter(|_| !scheme.is_empty()) {
            Some(behind) => behind.split_at(behind.find('/').unwrap_or(behind.len())),
            None if rest.starts_with('/') || scheme.is_empty() => ("", rest),
            // `mailto:a@b` has neither.
            None => ("", ""),
        };
        let (user, host) = host.rsplit_once('@').unwrap_or(("", host));
        // Or `https://a#@b` would be the host `b` to a rule, and `a` to a client.
        if !user.chars().all(|c| c.is_ascii_alphanumeric() || "-._:~!$&'()*+,;=%@".contains(c)) {
            return fail("net/url: invalid userinfo");
        }
        if host.contains([' ', '#', '{', '}', '|', '\\', '^', '`']) {
            return fail("invalid character in host name");
        }
        let behind_address = match host.strip_prefix('[').map(|address| address.rsplit_once(']')) {
            Some(None) => return fail("missing ']' in host"),
            Some(Some((_, behind))) => behind,
            None => host,
        };
        let port = behind_address.rsplit_once(':').map_or("", |(_, port)| port);
        if !port.chars().all(|c| c.is_ascii_digit()) {
            return fail(&format!("invalid port {:?} after host", format!(":{port}")));
        }
        if let Some(escape) = bad_escape(path) {
            return fail(&format!("invalid URL escape {escape:?}"));
        }
        // The fragment is part of neither.
        let (path, query) = match path.split_once('#') {
            Some((path, _)) => (path, ""),
            None => (path, query.split_once('#').map_or(query, |(query, _)| query)),
        };
        Ok(Self { text: text.into(), scheme: scheme.to_lowercase(), host: host.into(), path: escaped(path), query: query.into() })
    }

    /// The name without brackets, and the port.
    fn split_host(&self) -> (&str, &str) {
        let host = self.host.as_str();
        let (name, port) = match host.rsplit_once(':') {
            Some((name, port)) if !port.contains(']') && (!name.contains(':') || name.ends_with(']')) => (name, port),
            _ => (host, ""),
        };
        (name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name), port)
    }
}

fn bad_escape(text: &str) -> Option<&str> {
    let escapes = text.match_indices('%').map(|(at, _)| text.get(at..(at + 3)).unwrap_or(&text[at..at + 1]));
    escapes.into_iter().find(|escape| escape.len() < 3 || !escape[1..].chars().all(|c| c.is_ascii_hexdigit()))
}

/// What may not stand in a path as it is.
fn escaped(path: &str) -> String {
    let mut out = String::with_capacity(path.len());
    for c in path.chars() {
        if c.is_ascii() && !" \"<>\\^`{|}".contains(c) {
            out.push(c);
        } else {
            out.extend(c.encode_utf8(&mut [0; 4]).bytes().map(|byte| format!("%{byte:02X}")));
        }
    }
    out
}

/// A part of a query without its escapes.
fn unescaped(text: &str) -> String {
    percent_encoding::percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

fn query<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let mut found: BTreeMap<String, Vec<Value<'a>>> = BTreeMap::new();
    for pair in of(args)?.query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        found.entry(unescaped(name)).or_default().push(Value::made(unescaped(value)));
    }
    Ok(Value::map(found.into_iter().map(|(name, values)| (Key::Text(Text::Shared(name.into())), Value::list(values))).collect()))
}
