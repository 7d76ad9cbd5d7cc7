//! Query strings and path segments, percent-decoded.

use api::StatusError;

/// The parameters of a query string in their order.
#[derive(Clone, Debug, Default)]
pub struct Query(Vec<(String, String)>);

impl Query {
    pub fn parse(query: Option<&str>) -> Self {
        let pairs = query.unwrap_or_default().split('&').filter(|part| !part.is_empty());
        Self(
            pairs
                .map(|part| {
                    let (key, value) = part.split_once('=').unwrap_or((part, ""));
                    (decode(key, true), decode(value, true))
                })
                .collect(),
        )
    }

    /// The first value of a parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The first value, unless it is empty.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    pub fn number(&self, name: &str) -> Result<Option<i64>, StatusError> {
        let parse = |text: &str| text.parse().map_err(|_| StatusError::bad_request(format!("{name}: Invalid value: must be a number")));
        self.text(name).map(parse).transpose()
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Upstream's reading of booleans in queries (apimachinery/pkg/runtime/conversion.go): present and not `false` or `0`.
    pub fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| !matches!(value.to_ascii_lowercase().as_str(), "false" | "0"))
    }
}

/// Decodes `%41`; `plus`: also `+` as a space. Bad escapes stay as they are, bad UTF-8 becomes U+FFFD.
pub fn decode(text: &str, plus: bool) -> String {
    let spaced = (plus && text.contains('+')).then(|| text.replace('+', " "));
    percent_encoding::percent_decode_str(spaced.as_deref().unwrap_or(text)).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes() {
        let query = Query::parse(Some("labelSelector=a%3Db%2Cc+in+%28d%29&watch=1&x=%zz&empty=&flag"));
        assert_eq!(query.get("labelSelector"), Some("a=b,c in (d)"));
        assert_eq!(query.get("x"), Some("%zz"));
        assert!(query.flag("watch") && query.flag("flag") && !query.flag("none"));
        assert_eq!(query.text("empty"), None);
    }
}
