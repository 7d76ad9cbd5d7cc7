//! A cluster's name.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;

/// Leaves room for `-control-plane2` in the 63 bytes of the hostname label.
const MAX_LENGTH: usize = 48;

/// Valid as a file name and as the prefix of node names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Name(String);

#[derive(Debug, thiserror::Error)]
#[error(
    "a cluster name has 1 to {MAX_LENGTH} lowercase letters, digits, '-' and '.', and each part starts and ends with a letter or digit"
)]
pub struct InvalidName;

impl FromStr for Name {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        let is_label = |part: &str| {
            !part.is_empty() && part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-')) && part.trim_matches('-') == part
        };
        (text.len() <= MAX_LENGTH && text.split('.').all(is_label)).then(|| Self(text.to_owned())).ok_or(InvalidName)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_dns_subdomains() {
        assert!(["ci-42", "e2e-v1.36.2"].iter().all(|text| text.parse::<Name>().is_ok()));
        for text in ["", ".", "..", "a.", "a.-b", "a/b", "-a", "a-", "A", "a b", "é", &"a".repeat(49)] {
            assert!(text.parse::<Name>().is_err(), "{text}");
        }
    }
}
