//! Reading and sanitizing the heads of HTTP messages. Pure.

use std::net::IpAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use http::header::{
    AUTHORIZATION, AsHeaderName, CONNECTION, CONTENT_LENGTH, COOKIE, Entry, IntoHeaderName, TE, TRANSFER_ENCODING, UPGRADE,
};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};

pub const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
static HOP_BY_HOP: [HeaderName; 6] =
    [CONNECTION, TE, TRANSFER_ENCODING, UPGRADE, HeaderName::from_static("keep-alive"), HeaderName::from_static("proxy-connection")];

/// The headers that tell a backend who sent the request, and how.
pub fn origin(client: IpAddr, port: u16, is_tls: bool) -> [(HeaderName, HeaderValue); 4] {
    let from = HeaderValue::try_from(client.to_string()).unwrap_or(HeaderValue::from_static(""));
    [
        (HeaderName::from_static("x-forwarded-for"), from.clone()),
        (HeaderName::from_static("x-real-ip"), from),
        (HeaderName::from_static("x-forwarded-port"), port.into()),
        (HeaderName::from_static("x-forwarded-proto"), HeaderValue::from_static(if is_tls { "https" } else { "http" })),
    ]
}

/// An empty or invalid value removes the header, so that the client's never survives.
pub fn set(headers: &mut HeaderMap, name: impl IntoHeaderName + AsHeaderName, value: &str) {
    match HeaderValue::from_str(value) {
        Ok(value) if !value.is_empty() => headers.insert(name, value),
        _ => headers.remove(name),
    };
}

/// Setting one of these could desynchronize a shared connection.
pub fn is_framing(name: &HeaderName) -> bool {
    [CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING, UPGRADE].contains(name)
}

/// All values of a header as one.
pub fn joined(headers: &HeaderMap, name: &str) -> String {
    let values: Vec<_> = headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes())).collect();
    values.join(if name == COOKIE { "; " } else { ", " })
}

pub fn parse_target(target: &str) -> Option<Uri> {
    target.parse::<PathAndQuery>().ok().map(Uri::from)
}

pub fn cookies<'h>(headers: &'h HeaderMap, name: &str) -> impl Iterator<Item = &'h str> {
    let pairs = headers.get_all(COOKIE).into_iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(move |pair| str::from_utf8(pair).ok()?.trim().strip_prefix(name)?.strip_prefix('='))
}

pub fn cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    cookies(headers, name).next()
}

/// The user name and password.
pub fn basic_credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let (_, encoded) =
        headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
    decoded.split_once(':').map(|(name, password)| (name.to_owned(), password.to_owned()))
}

/// What the `Connection` header lists.
pub fn tokens(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(',')).map(str::trim)
}

/// Removes what is said of one connection only (RFC 9110, 7.6.1).
pub fn remove_hop_by_hop(headers: &mut HeaderMap, upgrades: bool) {
    // Most messages have none, and one pass is cheaper than a lookup for each name.
    if !headers.keys().any(|name| HOP_BY_HOP.contains(name)) {
        return;
    }
    let listed: Vec<HeaderName> = tokens(headers).filter_map(|token| token.parse().ok()).collect();
    let protocol = headers.get(UPGRADE).cloned().filter(|_| upgrades);
    let takes_trailers = headers.get(TE).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"trailers"));
    // Transfer-Encoding overrides Content-Length (RFC 9112, 6.3); forwarding the length would truncate the body.
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    for name in listed.iter().chain(&HOP_BY_HOP) {
        headers.remove(name);
    }
    if takes_trailers {
        // gRPC servers want to see it.
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if let Some(protocol) = protocol {
        headers.insert(UPGRADE, protocol);
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    }
}

/// Only chunking is decoded here; without the header, any other coding would pass for content.
pub fn has_unsupported_coding(headers: &HeaderMap) -> bool {
    let is_supported =
        |value: &HeaderValue| [&b"chunked"[..], b"identity"].iter().any(|known| value.as_bytes().eq_ignore_ascii_case(known));
    !headers.get_all(TRANSFER_ENCODING).iter().all(is_supported)
}

/// Removes request headers that a backend could mistake for the proxy's own. CGI-style servers turn `Proxy` into `HTTP_PROXY`, and
/// map `X_Real_IP` and `X.Real.IP` to the variable of `X-Real-IP`, which is why nginx also drops such names.
pub fn drop_untrusted(headers: &mut HeaderMap) {
    const NAMES: [&str; 7] =
        ["proxy", "forwarded", "x-forwarded-protocol", "x-forwarded-scheme", "x-forwarded-ssl", "x-scheme", "x-original-forwarded-for"];
    let is_untrusted = |name: &str| {
        NAMES.contains(&name) || name.starts_with("ssl-client-") || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let untrusted: Vec<HeaderName> = headers.keys().filter(|name| is_untrusted(name.as_str())).cloned().collect();
    untrusted.iter().for_each(|name| drop(headers.remove(name)));
}

/// In HTTP/2 browsers send a header for each cookie; servers of HTTP/1.1 read only one (RFC 9113, 8.2.3).
pub fn join_cookies(headers: &mut HeaderMap) {
    let Entry::Occupied(mut cookies) = headers.entry(COOKIE) else { return };
    let all: Vec<&[u8]> = cookies.iter().map(HeaderValue::as_bytes).collect();
    if all.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&all.join(&b"; "[..]))
    {
        cookies.insert(joined);
    }
}
