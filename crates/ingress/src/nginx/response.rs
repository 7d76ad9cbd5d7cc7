//! Annotations that change responses: extra headers, `Location` and cookie rewriting, and error pages.

use http::header::{HOST, LOCATION, SET_COOKIE};
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode};
use http_body_util::Either;

use super::reader::{Reader, list};
use super::template::Template;
use crate::body::RequestBody;
use crate::exchange::Exchange;
use crate::headers;
use crate::response::Reply;
use crate::routes::{Backend, Port};
use crate::upstream::{Transport, UpstreamRequest};

pub struct ResponseRules {
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// Serves error pages, and requests for a Service without ready pods.
    pub default_backend: Option<Backend>,
    intercepted: Vec<StatusCode>,
    location: Option<Replacement>,
    cookie_domain: Option<Replacement>,
    cookie_path: Option<Replacement>,
}

struct Replacement {
    from: Template,
    to: Template,
}

impl Replacement {
    fn new(from: &str, to: &str) -> Option<Self> {
        Some(Self { from: from.parse().ok().filter(|_| !from.starts_with('~'))?, to: to.trim().trim_matches('"').parse().ok()? })
    }

    fn of_prefix(&self, text: &str, request: &Exchange<'_>) -> Option<String> {
        text.strip_prefix(&self.from.expand(request)).map(|rest| self.to.expand(request) + rest)
    }
}

impl ResponseRules {
    pub fn parse(reader: &mut Reader<'_>) -> Self {
        const EXPECTED: &str = "text and its replacement, without regular expressions";
        let namespace = reader.namespace().to_owned();
        let default_backend = reader.parsed("default-backend").map(|service| Backend { namespace, service, port: Port::First });
        let codes = |text| list(text).map(|code| code.parse().ok()).collect();
        let intercepted = default_backend.as_ref().and_then(|_| reader.with("custom-http-errors", "status codes", codes));
        let to = reader.text("proxy-redirect-to").filter(|to| *to != "off");
        let mut replacement = |name, to: Option<&str>| {
            reader.text(name).filter(|text| !["off", "default"].contains(text))?;
            reader.with(name, EXPECTED, |text| {
                to.map(|to| (text, to)).or(text.split_once(' ')).and_then(|(from, to)| Replacement::new(from, to))
            })
        };
        Self {
            location: replacement("proxy-redirect-from", to),
            cookie_domain: replacement("proxy-cookie-domain", None),
            cookie_path: replacement("proxy-cookie-path", None),
            headers: reader.headers("custom-headers", None),
            intercepted: intercepted.unwrap_or_default(),
            default_backend,
        }
    }

    /// For a backend's response.
    pub fn rewrite(&self, request: &Exchange<'_>, response: &mut HeaderMap) {
        if self.location.is_none() && self.cookie_domain.is_none() && self.cookie_path.is_none() {
            return;
        }
        for (name, value) in response.iter_mut() {
            let Ok(text) = value.to_str() else { continue };
            let new = match &self.location {
                Some(rule) if name == LOCATION => rule.of_prefix(text, request),
                Some(rule) if name == "refresh" => {
                    text.split_once("url=").and_then(|(delay, url)| Some(format!("{delay}url={}", rule.of_prefix(url, request)?)))
                }
                _ if name == SET_COOKIE => text.split_once(';').map(|(pair, attributes)| {
                    let attributes = attributes.split(';').map(|old| self.cookie_attribute(old, request).unwrap_or_else(|| old.to_owned()));
                    format!("{pair};{}", attributes.collect::<Vec<_>>().join(";"))
                }),
                _ => None,
            };
            if let Some(Ok(new)) = new.map(HeaderValue::try_from) {
                *value = new;
            }
        }
    }

    fn cookie_attribute(&self, attribute: &str, request: &Exchange<'_>) -> Option<String> {
        let (name, old) = attribute.split_once('=')?;
        let is_domain =
            |rule: &&Replacement| rule.from.expand(request).trim_start_matches('.').eq_ignore_ascii_case(old.trim_start_matches('.'));
        let new = match name.trim().to_ascii_lowercase().as_str() {
            "path" => self.cookie_path.as_ref()?.of_prefix(old, request)?,
            "domain" => self.cookie_domain.as_ref().filter(is_domain)?.to.expand(request),
            _ => return None,
        };
        Some(format!("{name}={new}"))
    }

    pub fn intercepts(&self, status: StatusCode) -> bool {
        self.intercepted.contains(&status)
    }

    /// The default backend's page for an error. The request may have been rejected, so neither its method nor its path is used.
    pub async fn error_page(&self, request: &Exchange<'_>, status: StatusCode) -> Option<Reply> {
        let targets = request.view.targets.get(self.default_backend.as_ref()?)?;
        let (mut head, body) = Request::new(RequestBody::empty()).into_parts();
        head.headers = error_headers(request, status);
        let transport = Transport::default();
        let upstream = UpstreamRequest { head: &head, body, transport: &transport, upgrades: false, identity: request.identity() };
        let (mut page, _) = upstream.send(targets.ways(&request.state.backends)?, targets.in_turn(), targets.protocol).await.ok()?;
        headers::remove_hop_by_hop(page.headers_mut(), false);
        Some(page.map(Either::Right))
    }
}

/// Tells a default backend what failed.
pub fn error_headers(request: &Exchange<'_>, status: StatusCode) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers::set(&mut headers, HOST, request.authority.as_str());
    let backend = request.route.action.backends().next();
    for (name, value) in [
        ("x-code", status.as_str()),
        ("x-format", &request.header("accept")),
        ("x-original-uri", request.target()),
        ("x-namespace", &request.route.source.namespace),
        ("x-ingress-name", &request.route.source.name),
        ("x-service-name", backend.map_or("", |backend| &backend.service)),
        ("x-service-port", &backend.map(|backend| backend.port.to_string()).unwrap_or_default()),
        ("x-request-id", &request.header("x-request-id")),
        ("x-forwarded-for", &request.header("x-forwarded-for")),
    ] {
        headers::set(&mut headers, name, value);
    }
    headers
}
