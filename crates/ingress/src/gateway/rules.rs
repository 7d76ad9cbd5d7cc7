//! One route of the Gateway API: its rules as matchers and actions. Pure.

use std::sync::Arc;
use std::time::Duration;

use http::header::{HeaderName, HeaderValue};
use http::{Method, StatusCode};
use regex::Regex;

use super::types::{self, Compared, Match, Reference, Rule};
use crate::action::{Action, Filters, Headers, Mirror, NewPath, Redirect, Share, Turn};
use crate::paths;
use crate::routes::{Backend, Matcher, PathMatch, Text};
use crate::upstream::{Deadline, Protocol, Transport};

/// A reason of upstream's and a text.
pub type Fault = (&'static str, String);

#[derive(Default)]
pub struct Compiled {
    pub rules: Vec<(Arc<Matcher>, Arc<Action>)>,
    /// Rules that are left out, and why.
    pub dropped: Vec<String>,
    pub unresolved: Option<Fault>,
}

pub struct Compiler<'a> {
    pub is_grpc: bool,
    /// The Service behind a reference.
    pub backend: &'a dyn Fn(&Reference) -> Result<Backend, Fault>,
    pub compiled: Compiled,
}

impl Compiler<'_> {
    pub fn rule(&mut self, number: usize, rule: &Rule) {
        let matchers: Result<Vec<Matcher>, String> = match rule.matches.as_slice() {
            [] => Ok(vec![Matcher::path(PathMatch::Prefix("/".into()))]),
            matches => matches.iter().map(matcher).collect(),
        };
        match matchers.and_then(|matchers| Ok((matchers, Arc::new(self.action(rule)?)))) {
            Ok((matchers, action)) => {
                self.compiled.rules.extend(matchers.into_iter().map(|matcher| (Arc::new(matcher), action.clone())));
            }
            Err(fault) => self.compiled.dropped.push(format!("rules[{number}]: {fault}")),
        }
    }

    fn action(&mut self, rule: &Rule) -> Result<Action, String> {
        let filters = self.filters(&rule.filters)?;
        let mut shares = Vec::new();
        for reference in &rule.backend_refs {
            let filters = self.filters(&reference.filters)?;
            let backend = self.resolve(&reference.reference);
            // What a gRPC client takes for UNAVAILABLE.
            let code = if self.is_grpc { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::INTERNAL_SERVER_ERROR };
            shares.push(Share { backend: backend.ok_or(code), weight: reference.weight.unwrap_or(1), filters });
        }
        let timeouts = [&rule.timeouts.request, &rule.timeouts.backend_request].map(|text| text.as_deref().map(duration));
        let deadline = match timeouts {
            // Streams may be silent for long.
            [None, None] if self.is_grpc => Deadline::None,
            [None, None] => Transport::default().deadline,
            given => {
                let mut found = Vec::new();
                for timeout in given.into_iter().flatten() {
                    found.push(timeout?);
                }
                // 0 is no limit.
                found.into_iter().filter(|timeout| !timeout.is_zero()).min().map_or(Deadline::None, Deadline::Total)
            }
        };
        let protocol = self.is_grpc.then_some(Protocol::Http2);
        Ok(Action { transport: Transport { protocol, deadline, ..Transport::default() }, filters, shares, ..Action::default() })
    }

    fn resolve(&mut self, reference: &Reference) -> Option<Backend> {
        let found = (self.backend)(reference);
        found
            .inspect_err(|fault| {
                self.compiled.unresolved.get_or_insert_with(|| fault.clone());
            })
            .ok()
    }

    fn filters(&mut self, list: &[types::Filter]) -> Result<Filters, String> {
        let mut filters = Filters::default();
        for filter in list {
            if let Some(changes) = &filter.request_header_modifier {
                filters.request = headers(changes)?;
            }
            if let Some(changes) = &filter.response_header_modifier {
                filters.answer = headers(changes)?;
            }
            if let Some(rewrite) = &filter.url_rewrite {
                filters.host = rewrite.hostname.as_deref().map(value).transpose()?;
                filters.path = rewrite.path.as_ref().and_then(new_path);
            }
            if let Some(redirect) = &filter.request_redirect {
                let code = StatusCode::from_u16(redirect.status_code.unwrap_or(302)).map_err(|error| error.to_string())?;
                let (scheme, host) = (redirect.scheme.clone(), redirect.hostname.clone());
                filters.redirect = Some(Redirect {
                    scheme,
                    host,
                    path: redirect.path.as_ref().and_then(new_path),
                    port: redirect.port,
                    code,
                    keeps_client_port: false,
                });
            }
            if let Some(mirror) = &filter.request_mirror {
                let (part, of) = match &mirror.fraction {
                    Some(fraction) => (fraction.numerator, fraction.denominator.unwrap_or(100).max(1)),
                    None => (mirror.percent.unwrap_or(100), 100),
                };
                let backend = self.resolve(&mirror.backend_ref);
                filters.mirrors.extend(backend.filter(|_| part > 0).map(|backend| Mirror { backend, part, of, turn: Turn::default() }));
            }
            match filter.kind.as_str() {
                "RequestHeaderModifier" | "ResponseHeaderModifier" | "URLRewrite" | "RequestRedirect" | "RequestMirror" => {}
                "ExtensionRef" => {
                    // It must not be passed over, says the reference.
                    filters.is_unknown = true;
                    let text = "there is no filter for extensionRef here; its requests are answered with 500".to_owned();
                    self.compiled.unresolved.get_or_insert(("InvalidKind", text));
                }
                other => return Err(format!("the filter {other:?} is unknown")),
            }
        }
        Ok(filters)
    }
}

fn value(text: &str) -> Result<HeaderValue, String> {
    HeaderValue::from_str(text).map_err(|_| format!("{text:?} is not a valid header value"))
}

fn name(text: &str) -> Result<HeaderName, String> {
    text.parse().map_err(|_| format!("{text:?} is not a valid header name"))
}

fn headers(changes: &types::Headers) -> Result<Headers, String> {
    let pairs = |list: &[Compared]| list.iter().map(|pair| Ok((name(&pair.name)?, value(&pair.value)?))).collect::<Result<_, String>>();
    let remove = changes.remove.iter().map(|text| name(text)).collect::<Result<_, _>>()?;
    Ok(Headers { set: pairs(&changes.set)?, add: pairs(&changes.add)?, remove })
}

fn new_path(path: &types::NewPath) -> Option<NewPath> {
    let whole = path.replace_full_path.clone().map(NewPath::Whole);
    whole.or_else(|| path.replace_prefix_match.clone().map(NewPath::Prefix))
}

fn expression(text: &str) -> Result<Regex, String> {
    // The whole text must fit, as with Envoy's and nginx's implementations of this API.
    Regex::new(&format!("^(?:{text})$")).map_err(|_| format!("{text:?} is not a regular expression"))
}

fn text(compared: &Compared) -> Result<Text, String> {
    match compared.kind.as_deref() {
        None | Some("Exact") => Ok(Text::Exact(compared.value.clone())),
        Some("RegularExpression") => expression(&compared.value).map(Text::Expression),
        Some(other) => Err(format!("the type {other:?} is unknown")),
    }
}

fn matcher(wanted: &Match) -> Result<Matcher, String> {
    let (method, path) = match (&wanted.method, &wanted.path) {
        (Some(types::Method::Grpc { kind, service, method }), _) => {
            (None, grpc_path(kind.as_deref() == Some("RegularExpression"), service.as_deref(), method.as_deref())?)
        }
        (method, path) => {
            let method = method.as_ref().and_then(|method| match method {
                types::Method::Http(name) => Some(name.parse::<Method>().map_err(|_| format!("{name:?} is not a method"))),
                types::Method::Grpc { .. } => None,
            });
            (method.transpose()?, http_path(path.as_ref())?)
        }
    };
    // Of several with one name the first one counts.
    let mut headers: Vec<(HeaderName, Text)> = Vec::new();
    for header in &wanted.headers {
        let name = name(&header.name)?;
        if headers.iter().all(|(known, _)| *known != name) {
            headers.push((name, text(header)?));
        }
    }
    let query = wanted.query_params.iter().map(|param| Ok((param.name.clone(), text(param)?))).collect::<Result<_, String>>()?;
    Ok(Matcher { path, method, headers, query })
}

fn http_path(path: Option<&Compared>) -> Result<PathMatch, String> {
    let value = path.map(|path| path.value.clone()).filter(|value| !value.is_empty()).unwrap_or_else(|| "/".into());
    match path.and_then(|path| path.kind.as_deref()) {
        None | Some("PathPrefix") => Ok(PathMatch::Prefix(paths::plain(&value).0.into())),
        Some("Exact") => Ok(PathMatch::Exact(paths::plain(&value).0.into())),
        Some("RegularExpression") => expression(&value).map(PathMatch::Expression),
        Some(other) => Err(format!("the type {other:?} is unknown")),
    }
}

/// gRPC asks for `/package.Service/Method`.
fn grpc_path(is_expression: bool, service: Option<&str>, method: Option<&str>) -> Result<PathMatch, String> {
    let given = |text: Option<&str>| text.filter(|text| !text.is_empty()).map(str::to_owned);
    match (given(service), given(method)) {
        (None, None) => Ok(PathMatch::Prefix("/".into())),
        (Some(service), Some(method)) if !is_expression => Ok(PathMatch::Exact(format!("/{service}/{method}"))),
        (Some(service), None) if !is_expression => Ok(PathMatch::Prefix(format!("/{service}"))),
        (service, method) => {
            let part = |text: Option<String>| match text {
                Some(text) if is_expression => format!("(?:{text})"),
                Some(text) => regex::escape(&text),
                None => "[^/]+".into(),
            };
            expression(&format!("/{}/{}", part(service), part(method))).map(PathMatch::Expression)
        }
    }
}

/// Of the form 1h30m, 500ms (GEP-2257).
fn duration(text: &str) -> Result<Duration, String> {
    let (mut total, mut rest) = (Duration::ZERO, text);
    let fault = || format!("{text:?} is not a duration");
    while !rest.is_empty() {
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let number: u64 = rest[..digits].parse().map_err(|_| fault())?;
        rest = &rest[digits..];
        let unit = rest.bytes().take_while(u8::is_ascii_alphabetic).count();
        total = total.saturating_add(match &rest[..unit] {
            "h" => Duration::from_secs(number.saturating_mul(3600)),
            "m" => Duration::from_secs(number.saturating_mul(60)),
            "s" => Duration::from_secs(number),
            "ms" => Duration::from_millis(number),
            _ => return Err(fault()),
        });
        rest = &rest[unit..];
    }
    if text.is_empty() { Err(fault()) } else { Ok(total) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        for (text, ms) in
            [("0s", Some(0)), ("1h30m", Some(5_400_000)), ("1s500ms", Some(1500)), ("", None), ("5", None), ("5d", None), ("é", None)]
        {
            assert_eq!(duration(text).ok(), ms.map(Duration::from_millis), "{text}");
        }
    }
}
