//! Responses in upstream's shapes: Status, plain texts, 404 pages.

use api::{Reason, StatusError};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use http::{Response, StatusCode};

use super::body::Body;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const CACHE: (HeaderName, HeaderValue) = (http::header::CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));

pub fn respond(code: u16, content_type: HeaderValue, body: impl Into<Body>) -> Response<Body> {
    let mut response = Response::new(body.into());
    // Others follow: for the audit log, for fairness, the length.
    response.headers_mut().reserve(6);
    *response.status_mut() = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response.headers_mut().insert(CACHE.0, CACHE.1);
    response
}

pub fn json(code: u16, body: impl Into<Body>) -> Response<Body> {
    respond(code, JSON, body)
}

pub fn text(code: u16, body: impl Into<Bytes>) -> Response<Body> {
    let mut response = respond(code, TEXT, body.into());
    response.headers_mut().insert(http::header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// What Go's mux answers for a path that nobody serves.
pub fn no_such_page() -> Response<Body> {
    text(404, "404 page not found\n")
}

/// For a path below a group that names nothing. Clients of built-in groups read a Status from it.
pub fn not_in_group(group: &str) -> Response<Body> {
    if kinds::rows().iter().any(|row| row.info().group == group) { status(&no_such_resource()) } else { no_such_page() }
}

pub fn no_such_resource() -> StatusError {
    StatusError::new(Reason::NotFound, "the server could not find the requested resource").with_object("", "", "")
}

/// A Status to embed in a watch event.
pub fn status_json(error: &StatusError) -> Bytes {
    let line = super::status::encode(&error.0);
    line.slice_ref(line.trim_ascii_end())
}

/// Indents an error of our own. Other responses are indented when they are encoded.
pub fn indent_error(response: &mut Response<Body>) {
    if response.status().as_u16() >= 400
        && let Body::Full(Some(bytes)) = response.body_mut()
        && bytes.starts_with(br#"{"kind":"Status","#)
    {
        *bytes = super::pretty::pretty(bytes).into();
    }
}

pub fn status(error: &StatusError) -> Response<Body> {
    let mut response = json(error.code(), super::status::encode(&error.0));
    let after = error.0.details.as_ref().and_then(|d| d.retry_after_seconds).filter(|s| *s > 0);
    if let Some(seconds) = after {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

pub fn method_not_allowed() -> StatusError {
    StatusError::new(Reason::MethodNotAllowed, "the server does not allow this method on the requested resource").with_object("", "", "")
}

pub fn not_acceptable() -> StatusError {
    let message = "only the following media types are accepted: application/json, application/yaml, application/vnd.kubernetes.protobuf";
    StatusError::new(Reason::NotAcceptable, message)
}

/// Together the texts of warnings may have so many characters; if they have more, each has at most so many.
const WARNINGS_LENGTH: usize = 4096;
const WARNING_LENGTH: usize = 256;

/// Adds each text as a `Warning` header, once, and no more than clients read (apiserver/pkg/endpoints/filters/warning.go).
pub fn warn<'a>(response: &mut Response<Body>, texts: impl Iterator<Item = &'a str>) {
    let mut list: Vec<&str> = Vec::new();
    let mut seen = std::collections::HashSet::new();
    list.extend(texts.filter(|text| !text.is_empty() && seen.insert(*text)));
    let length = |text: &str| text.chars().count();
    let is_too_long = list.iter().map(|text| length(text)).sum::<usize>() > WARNINGS_LENGTH;
    let mut written = 0;
    for text in list {
        let end = text.char_indices().nth(WARNING_LENGTH).filter(|_| is_too_long).map_or(text.len(), |(end, _)| end);
        if written >= WARNINGS_LENGTH {
            return;
        }
        written += length(&text[..end]);
        if let Some(value) = warning(&text[..end]) {
            response.headers_mut().append(http::header::WARNING, value);
        }
    }
}

/// `299 - "text"` (apimachinery/pkg/util/net/http.go).
fn warning(text: &str) -> Option<HeaderValue> {
    let clean: String = text.chars().filter(|c| !c.is_control()).collect();
    let quoted = clean.replace('\\', "\\\\").replace('"', "\\\"");
    HeaderValue::from_bytes(format!("299 - \"{quoted}\"").as_bytes()).ok()
}
