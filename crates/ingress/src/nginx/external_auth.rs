//! `auth-url`: asks another server whether a request may pass. `subrequest` decides which servers can be reached.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use http::header::{CACHE_CONTROL, CONTENT_LENGTH, EXPECT, SET_COOKIE, WWW_AUTHENTICATE};
use http::response::Parts;
use http::{HeaderMap, HeaderName, Method, Request, StatusCode};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::time::Instant;

use super::guards::Scope;
use super::reader::{Reader, boolean, list, scaled};
use super::template::Template;
use crate::body::RequestBody;
use crate::exchange::Exchange;
use crate::headers;
use crate::response::{Reply, plain, redirect};
use crate::subrequest::{self, Origin};

const MAX_CACHED: usize = 1024;
const MAX_CACHED_BYTES: usize = 16 * 1024;

/// By the hash of the cache key, with the time of the response.
type Cache = HashMap<Vec<u8>, (Arc<Parts>, Instant)>;

pub struct ExternalAuth {
    pub origin: Origin,
    pub(super) always_sets_cookie: bool,
    target: Template,
    method: Method,
    sign_in: Option<Template>,
    request_headers: Vec<(HeaderName, Template)>,
    response_headers: Vec<HeaderName>,
    cache_key: Option<Template>,
    lifetimes: Vec<(StatusCode, Duration)>,
    cache: Mutex<Cache>,
}

/// An annotation's name, and what is wrong with it.
struct Invalid(&'static str, String);

fn parse<T: FromStr<Err: ToString>>(name: &'static str, text: &str) -> Result<T, Invalid> {
    text.parse().map_err(|error: T::Err| Invalid(name, error.to_string()))
}

impl ExternalAuth {
    pub fn parse(reader: &mut Reader<'_>) -> Option<Self> {
        Self::try_parse(reader).map_err(|Invalid(name, cause)| reader.close(name, Scope::Paths, cause)).ok()?
    }

    fn try_parse(reader: &mut Reader<'_>) -> Result<Option<Self>, Invalid> {
        let inherits = reader.flag("enable-global-auth").unwrap_or(true) && reader.own("auth-url").is_none();
        let global = reader.global.filter(|_| inherits);
        let mut get = |name| global.map_or_else(|| reader.own(name), |global| global.auth(name));
        let Some(url) = get("auth-url") else { return Ok(None) };
        let (origin, target) = Origin::split(url).map_err(|error| Invalid("auth-url", error.to_string()))?;
        let parameter = get("auth-signin-redirect-param").unwrap_or("rd");
        let return_to = parse("auth-request-redirect", get("auth-request-redirect").unwrap_or("$request_uri"))?;
        let response_headers = list(get("auth-response-headers").unwrap_or_default()).map(|name| parse("auth-response-headers", name));
        let lifetimes = lifetimes(get("auth-cache-duration").unwrap_or("200 202 401 5m"));
        let mut auth = Self {
            origin,
            always_sets_cookie: get("auth-always-set-cookie").and_then(boolean).unwrap_or(false),
            target: parse("auth-url", target)?,
            method: parse("auth-method", get("auth-method").unwrap_or("GET"))?,
            sign_in: get("auth-signin").map(|url| parse("auth-signin", &sign_in_url(url, parameter))).transpose()?,
            request_headers: vec![(HeaderName::from_static("x-auth-request-redirect"), return_to)],
            response_headers: response_headers.collect::<Result<_, _>>()?,
            cache_key: get("auth-cache-key").map(|key| parse("auth-cache-key", key)).transpose()?,
            lifetimes: lifetimes.ok_or_else(|| Invalid("auth-cache-duration", "it is not of the form \"200 202 10m, 401 5m\"".into()))?,
            cache: Mutex::default(),
        };
        auth.response_headers.retain(|name| !headers::is_framing(name));
        for (name, value) in reader.headers("auth-proxy-set-headers", Some(Scope::Paths)) {
            auth.request_headers.push((name, parse("auth-proxy-set-headers", &String::from_utf8_lossy(value.as_bytes()))?));
        }
        Ok(Some(auth))
    }

    /// The backend trusts these headers, so the client's must not reach it, even where the server is not asked.
    pub fn drop_forged(&self, request: &mut HeaderMap) {
        self.response_headers.iter().for_each(|name| drop(request.remove(name)));
    }

    /// The response for a request that may not pass; otherwise the headers for the backend are added to `granted`.
    pub async fn check(&self, request: &mut Exchange<'_>, granted: &mut HeaderMap) -> Option<Reply> {
        let verdict = match self.verdict(request).await {
            Ok(verdict) => verdict,
            Err(error) => return Some(plain(StatusCode::INTERNAL_SERVER_ERROR, &format!("external authentication failed: {error}"))),
        };
        request.variables.iter_mut().for_each(|variables| variables.auth_response = Some(verdict.clone()));
        request.auth_cookies.extend(verdict.headers.get_all(SET_COOKIE).iter().cloned());
        let copy = |name: &HeaderName, to: &mut HeaderMap| {
            to.extend(verdict.headers.get_all(name).iter().map(|value| (name.clone(), value.clone())))
        };
        match (verdict.status, &self.sign_in) {
            (status, _) if status.is_success() => {
                self.response_headers.iter().for_each(|name| copy(name, granted));
                None
            }
            (StatusCode::UNAUTHORIZED, Some(page)) => Some(redirect(StatusCode::FOUND, &page.expand(request))),
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => {
                let mut response = plain(verdict.status, "the authentication server rejected the request");
                copy(&WWW_AUTHENTICATE, response.headers_mut());
                Some(response)
            }
            (status, _) => Some(plain(StatusCode::INTERNAL_SERVER_ERROR, &format!("external authentication failed with status {status}"))),
        }
    }

    async fn verdict(&self, request: &Exchange<'_>) -> Result<Arc<Parts>, subrequest::Error> {
        let key = self.cache_key.as_ref().map(|key| format!("{}\n{}\n{}", request.host, request.route.source.path, key.expand(request)));
        let key = key.map(|key| digest(&SHA256, key.as_bytes()).as_ref().to_vec());
        let cached = key.as_ref().and_then(|key| self.cache.lock().get(key).cloned());
        if let Some((verdict, _)) = cached.filter(|(verdict, since)| self.lifetime(verdict).is_some_and(|limit| since.elapsed() < limit)) {
            return Ok(verdict);
        }
        let verdict = Arc::new(self.origin.send(request, self.subrequest(request)?).await?);
        if let Some(key) = key.filter(|_| self.lifetime(&verdict).is_some()) {
            let mut cache = self.cache.lock();
            if cache.len() >= MAX_CACHED {
                cache.clear();
            }
            cache.insert(key, (verdict.clone(), base::clock::monotonic()));
        }
        Ok(verdict)
    }

    /// Like nginx, never caches a response that sets a cookie or forbids caching.
    fn lifetime(&self, Parts { status, headers, .. }: &Parts) -> Option<Duration> {
        let mut directives = headers.get_all(CACHE_CONTROL).iter().flat_map(|value| list(value.to_str().unwrap_or_default()));
        let is_cacheable = !headers.contains_key(SET_COOKIE)
            && !directives.any(|word| ["no-cache", "no-store", "private", "max-age=0"].contains(&word))
            && headers.values().map(|value| value.len()).sum::<usize>() <= MAX_CACHED_BYTES;
        self.lifetimes.iter().find(|(code, _)| is_cacheable && code == status).map(|(_, lifetime)| *lifetime)
    }

    fn subrequest(&self, request: &Exchange<'_>) -> Result<Request<RequestBody>, subrequest::Error> {
        let target = self.target.expand(request);
        let builder = Request::builder().method(&self.method).uri(if target.starts_with('/') { target } else { format!("/{target}") });
        let mut subrequest = builder.body(RequestBody::empty()).map_err(|_| subrequest::Error::Url)?;
        // These determine the case of header names.
        (*subrequest.version_mut(), *subrequest.extensions_mut()) = (request.head.version, request.head.extensions.clone());
        let headers = subrequest.headers_mut();
        headers.clone_from(&request.head.headers);
        headers::remove_hop_by_hop(headers, false);
        headers.remove(CONTENT_LENGTH);
        headers.remove(EXPECT);
        headers::set(headers, "x-original-url", &format!("{}://{}{}", request.scheme(), request.authority, request.target()));
        headers::set(headers, "x-sent-from", "nginx-ingress-controller");
        // Authentication servers base their rules on either spelling, so the client must control neither.
        for (method, uri) in [("x-original-method", "x-original-uri"), ("x-forwarded-method", "x-forwarded-uri")] {
            headers::set(headers, method, request.head.method.as_str());
            headers::set(headers, uri, request.target());
        }
        self.request_headers.iter().for_each(|(name, value)| headers::set(headers, name, &value.expand(request)));
        Ok(subrequest)
    }
}

/// Adds the parameter that leads back to the requested page, unless the URL has it.
fn sign_in_url(url: &str, parameter: &str) -> String {
    let query = url.split_once('?').map(|(_, query)| query);
    if query.is_some_and(|query| query.split('&').any(|pair| pair.split('=').next() == Some(parameter))) {
        return url.to_owned();
    }
    format!("{url}{}{parameter}=$scheme://$http_host$escaped_request_uri", if query.is_some() { '&' } else { '?' })
}

fn lifetimes(text: &str) -> Option<Vec<(StatusCode, Duration)>> {
    const MILLISECONDS: [(&str, u64); 6] = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000), ("w", 604_800_000)];
    let mut lifetimes = Vec::new();
    for entry in list(text) {
        let (codes, time) = entry.rsplit_once(' ').unwrap_or(("200", entry));
        for code in codes.split_whitespace() {
            lifetimes.push((code.parse().ok()?, Duration::from_millis(scaled(time, &MILLISECONDS)?)));
        }
    }
    Some(lifetimes)
}
