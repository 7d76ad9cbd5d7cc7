//! `enable-cors` and the `cors-*` annotations. Pure.

use http::header::{self, HeaderMap, HeaderName, HeaderValue};

use super::reader::{Reader, list};

const METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
const HEADERS: &str = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
const MAX_AGE: u32 = 1_728_000;

pub struct Cors {
    /// In lower case; `None` allows all.
    origins: Option<Vec<String>>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl Cors {
    pub fn parse(reader: &mut Reader<'_>) -> Option<Self> {
        if !reader.is_set("enable-cors") {
            return None;
        }
        let origins: Vec<String> = list(reader.text("cors-allow-origin").unwrap_or("*")).map(str::to_ascii_lowercase).collect();
        for origin in origins.iter().filter(|origin| !["*", "null"].contains(&origin.as_str())) {
            if origin.split_once("://").is_none_or(|(_, host)| host.contains(['/', '$'])) {
                reader.warn("cors-allow-origin", format_args!("{origin:?} matches no origin; expected scheme://host[:port]"));
            }
        }
        let mut headers = vec![
            (header::ACCESS_CONTROL_ALLOW_METHODS, reader.parsed("cors-allow-methods").unwrap_or(HeaderValue::from_static(METHODS))),
            (header::ACCESS_CONTROL_ALLOW_HEADERS, reader.parsed("cors-allow-headers").unwrap_or(HeaderValue::from_static(HEADERS))),
            (header::ACCESS_CONTROL_MAX_AGE, reader.parsed("cors-max-age").unwrap_or(MAX_AGE).into()),
        ];
        headers.extend(reader.parsed("cors-expose-headers").map(|names| (header::ACCESS_CONTROL_EXPOSE_HEADERS, names)));
        if reader.flag("cors-allow-credentials").unwrap_or(true) {
            headers.push((header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true")));
        }
        Some(Self { origins: origins.iter().all(|origin| origin != "*").then_some(origins), headers })
    }

    /// The value for `Access-Control-Allow-Origin`, if the request's origin is allowed.
    pub fn allowed_origin(&self, request: &HeaderMap) -> Option<HeaderValue> {
        let Some(origins) = &self.origins else { return Some(HeaderValue::from_static("*")) };
        let origin = request.get(header::ORIGIN)?;
        let text = origin.to_str().ok()?.to_ascii_lowercase();
        origins.iter().any(|allowed| matches(allowed, &text)).then(|| origin.clone())
    }

    pub fn apply(&self, request: &HeaderMap, response: &mut HeaderMap) {
        if self.origins.is_some() {
            response.append(header::VARY, HeaderValue::from_static("Origin"));
        }
        let Some(origin) = self.allowed_origin(request) else { return };
        response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        for (name, value) in &self.headers {
            response.insert(name, value.clone());
        }
    }
}

/// `*` stands for one DNS label.
fn matches(allowed: &str, origin: &str) -> bool {
    let Some((before, after)) = allowed.split_once("*.") else { return allowed == origin };
    let label = origin.strip_prefix(before).and_then(|rest| rest.strip_suffix(after)?.strip_suffix('.'));
    label.is_some_and(|label| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-'))
}
