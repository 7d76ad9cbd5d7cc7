//! Annotation values with nginx variables, such as `https://$host/$1`. Pure.

use std::borrow::Cow;
use std::str::FromStr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::exchange::Exchange;
use crate::{headers, paths};

/// Everything but RFC 3986's unreserved characters.
pub const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Bounds the memory that a template with many variables can make a request use.
const MAX_PARTS: usize = 64;

#[derive(Debug, thiserror::Error)]
pub enum InvalidTemplate {
    #[error("the variable ${0} is not supported")]
    Variable(String),
    #[error("it has too many variables")]
    TooLong,
}

#[derive(Clone)]
pub struct Template(Vec<Part>);

#[derive(Clone)]
enum Part {
    Text(String),
    Capture(usize),
    Header(String),
    /// As the client sent it.
    ClientHeader(String),
    /// Defined by a snippet.
    Custom(String),
    Path,
    Cookie(String),
    Argument(String),
    Variable(for<'e> fn(&'e Exchange<'_>) -> Cow<'e, str>),
}

impl FromStr for Template {
    type Err = InvalidTemplate;

    fn from_str(text: &str) -> Result<Self, InvalidTemplate> {
        Self::parse(text, variable)
    }
}

impl Template {
    pub fn in_snippet(text: &str, declared: &[String]) -> Result<Self, InvalidTemplate> {
        Self::parse(text, |name| match variable(name) {
            Some(Part::Header(header)) => Some(Part::ClientHeader(header)),
            known => known.or_else(|| declared.iter().find(|own| *own == name).cloned().map(Part::Custom)),
        })
    }

    /// Whether it is just `$uri`.
    pub fn is_path(&self) -> bool {
        matches!(&self.0[..], [Part::Text(before), Part::Path, Part::Text(after)] if before.is_empty() && after.is_empty())
    }

    pub fn expand(&self, request: &Exchange<'_>) -> String {
        self.0.iter().map(|part| part.value(request)).collect()
    }

    fn parse(text: &str, variable: impl Fn(&str) -> Option<Part>) -> Result<Self, InvalidTemplate> {
        let mut pieces = text.split('$');
        let mut parts = vec![Part::Text(pieces.next().unwrap_or_default().into())];
        for piece in pieces {
            let (name, rest) = match piece.strip_prefix('{').and_then(|braced| braced.split_once('}')) {
                Some(braced) => braced,
                None if piece.starts_with(|first: char| first.is_ascii_digit()) => piece.split_at(1),
                None => piece.split_at(piece.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count()),
            };
            parts.extend([variable(name).ok_or_else(|| InvalidTemplate::Variable(name.into()))?, Part::Text(rest.into())]);
        }
        if parts.len() > MAX_PARTS { Err(InvalidTemplate::TooLong) } else { Ok(Self(parts)) }
    }
}

fn variable(name: &str) -> Option<Part> {
    Some(match name {
        "scheme" | "pass_access_scheme" => Part::Variable(|request| request.scheme().into()),
        "host" | "server_name" => Part::Variable(|request| request.host.as_str().into()),
        "http_host" | "best_http_host" => Part::Variable(|request| request.authority.as_str().into()),
        "server_port" | "pass_port" => Part::Variable(|request| request.downstream.port.to_string().into()),
        "request_uri" => Part::Variable(|request| request.target().into()),
        "escaped_request_uri" => Part::Variable(|request| utf8_percent_encode(request.target(), COMPONENT).into()),
        "uri" | "document_uri" => Part::Path,
        "https" => Part::Variable(|request| if request.is_tls { "on" } else { "" }.into()),
        "content_type" => Part::Header("content-type".into()),
        "proxy_add_x_forwarded_for" => Part::Variable(|request| match client_header(request, "x-forwarded-for") {
            hops if hops.is_empty() => request.client.to_string().into(),
            hops => format!("{hops}, {}", request.client).into(),
        }),
        "service_port" => {
            Part::Variable(|request| request.route.action.backends().next().map_or("".into(), |to| to.port.to_string().into()))
        }
        "args" | "query_string" => Part::Variable(|request| request.head.uri.query().unwrap_or_default().into()),
        "is_args" => Part::Variable(|request| request.head.uri.query().map_or("", |_| "?").into()),
        "request_method" => Part::Variable(|request| request.head.method.as_str().into()),
        "remote_addr" | "binary_remote_addr" => Part::Variable(|request| request.client.to_string().into()),
        "remote_user" => Part::Variable(|request| headers::basic_credentials(&request.head.headers).unwrap_or_default().0.into()),
        "req_id" | "request_id" => Part::Variable(|request| request.header("x-request-id")),
        "namespace" => Part::Variable(|request| request.route.source.namespace.as_str().into()),
        "ingress_name" => Part::Variable(|request| request.route.source.name.as_str().into()),
        "service_name" => Part::Variable(|request| request.route.action.backends().next().map_or("", |to| &to.service).into()),
        _ => match name.split_once('_') {
            Some(("http", header)) => Part::Header(header.replace('_', "-")),
            Some(("cookie", cookie)) => Part::Cookie(cookie.into()),
            Some(("arg", argument)) => Part::Argument(argument.into()),
            _ => Part::Capture(name.parse().ok()?),
        },
    })
}

fn client_header(request: &Exchange<'_>, name: &str) -> String {
    request.variables.as_ref().map(|variables| headers::joined(&variables.headers, name)).unwrap_or_default()
}

impl Part {
    fn value<'a>(&'a self, request: &'a Exchange<'_>) -> Cow<'a, str> {
        match self {
            Self::Text(text) => text.into(),
            Self::Capture(group) => request.captures.get(*group).map_or("", String::as_str).into(),
            Self::Header(name) => request.header(name),
            Self::ClientHeader(name) => client_header(request, name).into(),
            Self::Custom(name) => {
                request.variables.as_ref().and_then(|variables| variables.values.get(name)).map_or("", String::as_str).into()
            }
            Self::Path => paths::plain(request.head.uri.path()).0,
            Self::Cookie(name) => headers::cookie(&request.head.headers, name).unwrap_or_default().into(),
            Self::Argument(name) => {
                let mut pairs = request.head.uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
                pairs.find(|(key, _)| key.eq_ignore_ascii_case(name)).unwrap_or_default().1.into()
            }
            Self::Variable(value) => value(request),
        }
    }
}
