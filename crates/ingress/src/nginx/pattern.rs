//! Regular expressions as nginx has them, including look-around, with bounded cost. Pure.

use std::str::FromStr;
use std::sync::Arc;

use fancy_regex::{Regex, RegexBuilder};
use hashbrown::HashMap;
use parking_lot::Mutex;

const MAX_BACKTRACKS: usize = 10_000;
const MAX_COMPILED_BYTES: usize = 1 << 20;
/// nginx's limit for a request line.
const MAX_INPUT: usize = 8 * 1024;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPattern(String);

/// Whether the input matches is unknown.
#[derive(Debug, PartialEq)]
pub struct TooCostly;

#[derive(Clone, Debug)]
pub struct Pattern(Arc<Regex>);

impl FromStr for Pattern {
    type Err = InvalidPattern;

    fn from_str(text: &str) -> Result<Self, InvalidPattern> {
        let regex = RegexBuilder::new(text).backtrack_limit(MAX_BACKTRACKS).delegate_size_limit(MAX_COMPILED_BYTES).build();
        regex.map(|regex| Self(Arc::new(regex))).map_err(|error| InvalidPattern(error.to_string()))
    }
}

impl Pattern {
    pub fn matches(&self, input: &str) -> Result<bool, TooCostly> {
        self.0.is_match(bounded(input)?).map_err(|_| TooCostly)
    }

    /// `$0` to `$9`; `None` without a definite match.
    pub fn captures(&self, input: &str) -> Option<Vec<String>> {
        let groups = self.0.captures(bounded(input).ok()?).ok()??;
        Some((0..10).map(|group| groups.get(group).map_or("", |found| found.as_str()).to_owned()).collect())
    }
}

fn bounded(input: &str) -> Result<&str, TooCostly> {
    if input.len() > MAX_INPUT { Err(TooCostly) } else { Ok(input) }
}

/// The compiled paths of one Ingress, kept because the routing table is rebuilt whenever an endpoint changes.
#[derive(Default)]
pub struct Patterns(Mutex<HashMap<String, Result<Pattern, InvalidPattern>>>);

impl Patterns {
    /// Case-insensitive and anchored at the start.
    pub fn regex(&self, path: &str) -> Result<Pattern, InvalidPattern> {
        self.0.lock().entry(path.to_owned()).or_insert_with(|| format!("(?i)^{path}").parse()).clone()
    }
}
