//! The `Accept` header.

use http::HeaderMap;
use http::header::ACCEPT;

/// A media range with its parameters.
#[derive(Clone, Copy)]
pub struct Clause<'a>(&'a str);

impl<'a> Clause<'a> {
    pub fn media_type(self) -> &'a str {
        self.0.split(';').next().unwrap_or_default().trim()
    }

    pub fn parameter(self, name: &str) -> Option<&'a str> {
        self.0.split(';').filter_map(|pair| pair.split_once('=')).find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
    }

    fn quality(self) -> f32 {
        self.parameter("q").and_then(|text| text.parse().ok()).unwrap_or(1.0)
    }

    pub fn accepts_text(self) -> bool {
        matches!(self.media_type(), "" | "*/*" | "text/*" | "text/plain")
    }
}

/// In the client's order of preference.
pub fn clauses(headers: &HeaderMap) -> Vec<Clause<'_>> {
    let header = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut clauses: Vec<_> = header.split(',').map(Clause).collect();
    clauses.sort_by(|a, b| b.quality().total_cmp(&a.quality()));
    clauses
}
