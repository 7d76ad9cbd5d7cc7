//! What `-v` tells of requests, in the form of upstream's log.

use base::clock;
use bytes::Bytes;
use http::{HeaderMap, Request, Response};

use crate::changes::logged;
use crate::output::go;

/// A request that is under way.
pub struct Trace {
    verbosity: i64,
    /// What the line about the answer begins with, where nothing was said before.
    about: String,
    started: tokio::time::Instant,
}

impl Trace {
    pub fn of<T>(verbosity: i64, server: &str, request: &Request<T>) -> Self {
        let mut about = format!("verb={:?} url=\"{server}{}\" ", request.method().as_str(), request.uri());
        if verbosity >= 7 {
            logged('I', "round_trippers.go:527", &format!("\"Request\" {about}headers={}", headers(request.headers())));
            about.clear();
        }
        Self { verbosity, about, started: clock::monotonic() }
    }

    /// A request that failed without a response has an empty status.
    pub fn answered<T>(self, response: Option<&Response<T>>) {
        if self.verbosity < 6 {
            return;
        }
        let status = response.map(|response| response.status().to_string()).unwrap_or_default();
        let time = (clock::monotonic() - self.started).as_millis();
        let detailed = response.filter(|_| self.verbosity >= 8);
        let headers = detailed.map(|response| format!("headers={} ", headers(response.headers()))).unwrap_or_default();
        let text = format!("\"Response\" {}status=\"{status}\" {headers}milliseconds={time}", self.about);
        logged('I', "round_trippers.go:632", &text);
    }
}

/// Reports that a setting comes from the pod that kubectl runs in.
pub fn in_cluster(verbosity: i64, setting: &str) {
    if verbosity >= 4 {
        logged('I', "merged_client_builder.go:121", &format!("Using in-cluster {setting}"));
    }
}

/// Secrets are not for logs.
fn headers(headers: &HeaderMap) -> String {
    let shown = |(name, value): (&http::HeaderName, &http::HeaderValue)| {
        let value = if name == http::header::AUTHORIZATION { "<masked>" } else { value.to_str().unwrap_or("<binary>") };
        format!("\t{name}: {value}\n")
    };
    format!("<\n{} >", headers.iter().map(shown).collect::<String>())
}

/// The answer itself, the first characters of it at least.
pub fn body(verbosity: i64, body: &Bytes) {
    let limit = match verbosity {
        ..8 => return,
        8 => 1024,
        9 => 10240,
        _ => usize::MAX,
    };
    let text = String::from_utf8_lossy(&body[..body.len().min(limit)]);
    let cut = if body.len() > limit { format!(" [truncated {} chars]", body.len() - limit) } else { String::new() };
    logged('I', "helper.go:105", &format!("\"Response Body\" body={}", go::quote(&format!("{text}{cut}"))));
}
